/**
 * Executes the deferred calls in the database's inbox, in the order of their rows (docs/internals/inbox.md).
 *
 * Each call is sent to its task's owner under its original request ID. The request log therefore recognizes a row that
 * is read twice, and a call that a scheduler has also received directly.
 */

import { createHash } from 'node:crypto'
import { CarillonError, type ErrorCode, isCarillonError } from '../../../errors.ts'
import { printable } from '../../../lib/text.ts'
import { tryAgain, waitUntil } from '../../../lib/try-again.ts'
import { CALLER_BYTES, Definition, withRequest } from '../../../model/task/definition.ts'
import { APP_PREFIX, type AuditChange } from '../../../model/wire/audit.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import {
  DEFERRED_ROW_PREFIX,
  type DeferredCall,
  type DeferredCancel,
  type DeferredRow,
  decodeDeferredRow,
  isPlainTask,
} from '../../../model/wire/inbox-row.ts'
import type { InboxTable } from '../../../ports/inbox.ts'
import { isCoalesced } from '../../runs/coalescing.ts'
import type { EngineContext } from '../../runs/context.ts'
import { fifoQueueOf } from '../call-order.ts'
import { toTaskId } from '../change-tasks.ts'
import type { ScheduleResults } from '../schedule.ts'
import { InboxPasses, type InboxPassesParts } from './passes.ts'

export interface DeferredCallsParts
  extends InboxPassesParts,
    Pick<EngineContext, 'store' | 'requestTurnEnd'> {
  readonly schedule: (tasks: readonly Definition[], mark: number) => Promise<ScheduleResults>
  readonly cancel: (request: CallRequest<'cancel'>) => Promise<CallResponses['cancel']>
  readonly audit: (changes: readonly AuditChange[]) => Promise<void>
  /** Whether the range's owner can execute deferred calls. Undefined while the owner or its version is unknown. */
  readonly isSupportedIn: (range: number) => boolean | undefined
}

interface Entry {
  readonly process: string
  readonly call: DeferredCall
  /** Whether the call has a new request ID, because its own was too old. */
  readonly isRenewed?: true
}

type Outcome = 'created' | 'replaced' | 'exists' | 'cancelled' | 'finished' | CarillonError

const POLL_MS_MAX = 10_000
const READ_RETRY_MS = 100
const OWNER_WAIT = { pauseMs: 20, forMs: 10_000 }
/** A repetition would be rejected again, so the call is dropped. */
const PERMANENT_CODES: readonly ErrorCode[] = ['INVALID', 'CONFLICT', 'UNSUPPORTED']

export class DeferredCalls {
  readonly passes: InboxPasses<DeferredRow>
  /** True until the calls from before this engine's start have been executed. They may cancel or replace overdue runs. */
  blocksRuns = true
  readonly #parts: DeferredCallsParts

  constructor(parts: DeferredCallsParts) {
    this.#parts = parts
    const { store, inbox } = parts
    store.requests.agesUntil = Number.NEGATIVE_INFINITY
    const table = {
      ...inbox.table,
      page: this.#page,
      delete: (ids: readonly string[]) => inbox.table.delete(ids),
    }
    this.passes = new InboxPasses(
      { ...parts, inbox: { ...inbox, table } },
      {
        after: DEFERRED_ROW_PREFIX,
        pollMsMax: POLL_MS_MAX,
        decode: decodeDeferredRow,
        execute: rows =>
          this.#execute(rows.flatMap(({ process, calls }) => calls.map(call => ({ process, call })))),
        caughtUp: beganAt => {
          store.requests.agesUntil = beganAt
          this.#allowRuns()
        },
        stuck: () => this.#allowRuns(),
      },
    )
  }

  /** Other calls wait for this read, so it outlasts a brief outage like their own reads. */
  readonly #page: InboxTable['page'] = (after, max) =>
    tryAgain(this.#parts.clock, () => this.#parts.inbox.table.page(after, max), {
      pauseMs: READ_RETRY_MS,
      forMs: this.#parts.store.options.journal.fullPatienceMs,
      isTransient: error => isCarillonError(error, 'STORE_UNREACHABLE'),
    })

  #allowRuns(): void {
    if (!this.blocksRuns) return
    this.blocksRuns = false
    this.#parts.requestTurnEnd()
  }

  async #execute(entries: readonly Entry[]): Promise<void> {
    const changes: AuditChange[] = []
    try {
      await this.#executeInOrder(entries, changes)
    } finally {
      if (changes.length > 0) this.#parts.audit(changes).catch(() => undefined)
    }
  }

  async #executeInOrder(entries: readonly Entry[], changes: AuditChange[]): Promise<void> {
    for (const requests of independentRequests(entries)) {
      await this.#checkOwners(requests.flat())
      const outcomes = (await Promise.all(requests.map(request => this.#send(request)))).flat()
      const tooOld: Entry[] = []
      let failure: CarillonError | undefined
      for (const [i, entry] of requests.flat().entries()) {
        const outcome = outcomes[i] as Outcome
        if (!isCarillonError(outcome)) changes.push(...auditChangeOf(entry, outcome))
        else if (PERMANENT_CODES.includes(outcome.code)) this.#logRejection(entry.call, outcome)
        else if (outcome.code !== 'TOO_OLD') failure ??= outcome
        else if (entry.isRenewed !== true) tooOld.push(renewed(entry))
      }
      if (failure !== undefined) throw failure
      await this.#executeInOrder(tooOld, changes)
    }
  }

  /** An owner of version 0.5.0 would mistake a deferred task for a plain one, and could drop it. */
  async #checkOwners(entries: readonly Entry[]): Promise<void> {
    const { clock, store, isSupportedIn } = this.#parts
    const ranges = [...new Set(entries.map(({ call }) => store.rangeOf(toTaskId(call.id))))]
    const areKnown = (): boolean => ranges.every(range => isSupportedIn(range) !== undefined)
    await waitUntil(clock, areKnown, OWNER_WAIT)
    if (!areKnown())
      throw new CarillonError(
        'NOT_OWNER',
        'An earlier deferred call is waiting for the scheduler of its task.',
      )
    if (!ranges.every(isSupportedIn))
      throw new CarillonError('OTHER_VERSION', 'Deferred calls wait until every scheduler has been upgraded.')
  }

  /** Sends one cancellation, or the tasks of one caller. Returns an outcome for each entry. */
  async #send(entries: readonly Entry[]): Promise<readonly Outcome[]> {
    const { clock, schedule, cancel } = this.#parts
    const calls = entries.map(({ call }) => call)
    const madeAt = clock.now()
    try {
      if (!(calls[0] instanceof Definition)) {
        const { cancelled } = await cancel({ ...(calls[0] as DeferredCancel), method: 'cancel', madeAt })
        return [cancelled ? 'cancelled' : 'finished']
      }
      // The owner needs the time of the call to order the replacements of a task (schedule/waited-calls.ts).
      const tasks = (calls as Definition[]).map(task =>
        withRequest(task, { isFromInbox: true, ...(isPlainTask(task) && { madeAt }) }),
      )
      // The mark 0 lets the owner forget none of the caller's requests.
      const results = await schedule(tasks, 0)
      return tasks.map((_, i) => results[i] ?? 'created')
    } catch (error) {
      if (!isCarillonError(error)) throw error
      return calls.map(() => (error.code === 'NOT_FOUND' ? 'finished' : error))
    }
  }

  #logRejection(call: DeferredCall, { message }: CarillonError): void {
    const method = call instanceof Definition ? 'schedule' : 'cancel'
    this.#parts.inbox.log(
      printable(
        `The deferred ${method}() call for task "${call.id}" was rejected, and has no effect. ${message}`,
      ),
    )
  }
}

/**
 * Splits the entries into groups of requests that can be in flight together. Two requests of a group never concern the
 * same task or FIFO queue, because one could succeed while the other has to be repeated.
 */
function* independentRequests(entries: readonly Entry[]): Generator<Entry[][]> {
  let requests = new Map<unknown, Entry[]>()
  const requestByKey = new Map<string, unknown>()
  for (const entry of entries) {
    const { call } = entry
    const isTask = call instanceof Definition
    const request = isTask ? call.caller : call
    const keys = [toTaskId(call.id), ...(isTask ? [fifoQueueOf(call) ?? []].flat() : [])]
    if (keys.some(key => (requestByKey.get(key) ?? request) !== request)) {
      yield [...requests.values()]
      requests = new Map()
      requestByKey.clear()
    }
    for (const key of keys) requestByKey.set(key, request)
    const same = requests.get(request)
    if (same === undefined) requests.set(request, [entry])
    else same.push(entry)
  }
  if (requests.size > 0) yield [...requests.values()]
}

/**
 * Derives a new request ID for a call whose own ID the owner can no longer check, because a repeated call is better than
 * a lost one. Only this call uses the new caller ID, so a second TOO_OLD proves that the call was executed.
 */
function renewed({ process, call }: Entry): Entry {
  const isTask = call instanceof Definition
  const hash = createHash('sha256').update(`${call.caller} ${isTask ? call.requestNumber : call.n}`)
  const request = { caller: hash.digest('hex').slice(0, 2 * CALLER_BYTES), n: 0 }
  return { process, call: isTask ? withRequest(call, request) : { ...call, ...request }, isRenewed: true }
}

/** Lists the change if the caller would have recorded it, had the caller known the outcome. */
function auditChangeOf({ process, call }: Entry, outcome: string): AuditChange[] {
  const change = { at: call.madeAt, by: APP_PREFIX + process, id: call.id, task: toTaskId(call.id) }
  if (!(call instanceof Definition)) return outcome === 'cancelled' ? [{ ...change, call: 'cancel' }] : []
  const isChange = outcome === 'created' ? call.recurring : outcome === 'replaced' && !isCoalesced(call)
  return isChange ? [{ ...change, call: 'schedule', detail: outcome }] : []
}
