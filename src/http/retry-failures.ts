/**
 * Implements `POST /v1/failures/retry`, which retries the tasks that a bulk retry would select, one part per request. As in
 * a bulk operation, the `inOrder` tasks follow all others. The cursor holds the whole state.
 */

import { type FifoMark, FifoTargets, isFifoTarget, markOf, throwIfBlocked } from '../api/bulk/fifo-targets.ts'
import type { CallOptions, RetryChange } from '../api/contracts/common-calls.ts'
import { type Fields, type ObjectOf, type Static, Type } from '../lib/json-schema.ts'
import { parseRunId } from '../model/task/ids/ids.ts'
import { invalid } from '../model/task/options/invalid-input.ts'
import { type Cutoff, SCAN_CURSOR_LENGTH_MAX, type Selection, type Target } from '../model/wire/bulk.ts'
import { changeTargets } from './each.ts'
import { SCAN_MS_MAX } from './failures.ts'
import type { NodeCalls } from './route.ts'
import { CURSOR, HANDLER_FILTER_PARAM, REJECTED_IDS, TAG_FILTER_PARAM, text } from './schemas/shared.ts'

type Calls = Pick<NodeCalls, 'retry' | 'bulk'>

const PAGE_SIZE = 500
const FIFO_SCAN_LIMIT = 10_000
/** Precedes the scan's cursor once the scan has passed an `inOrder` task. */
const FIFO_FOUND = 'fifo-found,'
/** Precedes the cutoff and the position of the last `inOrder` task that was retried. */
const FIFO_DONE = 'fifo-done,'

export const RETRY_FILTER = {
  failure: text(40, 'the id of an error group from GET /v1/failures (default: all groups)'),
  name: HANDLER_FILTER_PARAM,
  tag: TAG_FILTER_PARAM,
  after: text(FIFO_FOUND.length + SCAN_CURSOR_LENGTH_MAX, 'the cursor from the previous response'),
}
export type RetryFilter = ObjectOf<typeof RETRY_FILTER>

export const RETRY_RESULT_SCHEMA = Type.Object({
  retried: Type.Integer(),
  refused: REJECTED_IDS,
  after: CURSOR,
})
export type Retried = Static<typeof RETRY_RESULT_SCHEMA>

export const RETRY_BODY_SCHEMA = Type.Closed(
  {
    payload: Type.Optional(Type.Unknown()),
    merge: Type.Optional(Type.Unknown()),
    from: Type.Optional(text(300, 'the name of a finished step to rerun, together with all later steps')),
    ignoreStepChanges: Type.Optional(
      Type.Boolean('a boolean: true ignores recorded steps that the handler no longer calls'),
    ),
  } satisfies Fields<RetryChange>,
  'an object with any of payload, merge, from and ignoreStepChanges',
)

export async function retryFailures(
  node: Calls,
  { after, ...filter }: RetryFilter,
  change: RetryChange = {},
  options: CallOptions = {},
  durationMsMax = SCAN_MS_MAX,
): Promise<Retried> {
  const request = new RetryRequest(node, filter, change, options, performance.now() + durationMsMax)
  const next = await (after?.startsWith(FIFO_DONE)
    ? request.retryInOrder(...parseFifoCursor(after))
    : request.retryPage(after))
  return { retried: request.retried, refused: request.refused, after: next }
}

class RetryRequest {
  retried = 0
  readonly refused: Array<Retried['refused'][number]> = []
  readonly #node: Calls
  readonly #selection: Selection
  readonly #change: RetryChange
  readonly #options: CallOptions
  readonly #endsAt: number

  constructor(
    node: Calls,
    filter: Selection['filter'],
    change: RetryChange,
    options: CallOptions,
    endsAt: number,
  ) {
    this.#endsAt = endsAt
    this.#node = node
    this.#selection = { action: 'retry', filter, ignoreStepChanges: change.ignoreStepChanges }
    this.#change = change
    this.#options = options
  }

  /** Retries the other tasks of one page, and returns the next cursor. */
  async retryPage(cursor: string | undefined): Promise<string | null> {
    const { bulk } = this.#node
    const selection = this.#selection
    const hadFifoTasks = cursor?.startsWith(FIFO_FOUND) === true
    const after = hadFifoTasks ? cursor.slice(FIFO_FOUND.length) : cursor
    const page = await bulk.scan({ selection, output: 'targets', after, limit: PAGE_SIZE }, this.#options)
    await this.#retry(page.targets.filter(target => !isFifoTarget(target)))
    if (!hadFifoTasks && !page.targets.some(isFifoTarget)) return page.after
    if (page.after !== null) return FIFO_FOUND + page.after
    const { now } = await bulk.scan({ selection, output: 'clock', limit: 0 }, this.#options)
    return this.retryInOrder(now, undefined)
  }

  /** Retries the `inOrder` tasks that follow `done`. The cutoff excludes a corrected task that has failed again. */
  async retryInOrder(cutoff: Cutoff, done: FifoMark | undefined): Promise<string | null> {
    const { filter, ignoreStepChanges } = this.#selection
    // An `inOrder` task runs once, so it is a dead letter unless its workflow is blocked.
    const selection = {
      ...this.#selection,
      cutoff,
      filter: ignoreStepChanges ? filter : { ...filter, queueState: 'dead' as const },
    }
    const pass = new FifoTargets('retry', done)
    while (pass.after !== null) {
      const request = { selection, output: 'targets', after: pass.after, limit: FIFO_SCAN_LIMIT } as const
      const { targets, after } = await this.#node.bulk.scan(request, this.#options)
      pass.add(targets, after)
    }
    let targets: Target[]
    do {
      targets = pass.take(PAGE_SIZE)
      const refused = await this.#retry(targets)
      if (!pass.isLast) throwIfBlocked(refused)
    } while (!pass.isEmpty && performance.now() < this.#endsAt)
    return pass.isLast
      ? null
      : FIFO_DONE + [cutoff.hlc, cutoff.at, ...markOf(targets.at(-1) as Target)].join(',')
  }

  async #retry(targets: readonly Target[]): Promise<Retried['refused']> {
    const retry = (id: string): Promise<unknown> =>
      this.#node.retry(id, { ...this.#change, ...this.#options })
    const refused = await changeTargets(targets, retry, this.#options.signal)
    this.retried += targets.length - refused.length
    this.refused.push(...refused.map(each => ({ ...each, id: parseRunId(each.id)?.taskId ?? each.id })))
    return refused
  }
}

/** Throws INVALID. */
function parseFifoCursor(cursor: string): [Cutoff, FifoMark] {
  const [, ...fields] = cursor.split(',')
  const numbers = fields.slice(0, 4).map(Number.parseFloat)
  if (fields.length !== 5 || !numbers.every(Number.isFinite))
    throw invalid('after', cursor, 'the cursor from the previous response')
  const [hlc, cutoffAt, at, stamp] = numbers as [number, number, number, number]
  return [{ hlc, at: cutoffAt }, [at, stamp, fields[4] as string]]
}
