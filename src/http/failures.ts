/**
 * Groups permanently failed runs by error, because thousands of failures usually have only a few causes. The runs come
 * from the run history, including those of recurring tasks. A run is no longer listed once it has been retried
 * manually. Errors are grouped by handler, name, code and message, ignoring numbers and IDs.
 */

import type { CallOptions, RetryChange } from '../api/contracts/common-calls.ts'
import { ignoresStepChanges } from '../api/contracts/retry.ts'
import { isCarillonError } from '../errors.ts'
import { inParallel } from '../lib/in-parallel.ts'
import { type Fields, type ObjectOf, type Static, Type } from '../lib/json-schema.ts'
import { hashText } from '../model/task/derived-ids.ts'
import type { RunView, TaskView } from '../model/task/views.ts'
import { errorPattern } from './contract.ts'
import { collectRejections, type NodeCalls } from './route.ts'
import {
  CURSOR,
  HANDLER_FILTER_PARAM,
  HANDLER_NAME_SCHEMA,
  REJECTED_IDS,
  TAG_FILTER_PARAM,
  text,
  timestampSchema,
} from './schemas/shared.ts'

type Calls = Pick<NodeCalls, 'taskPage' | 'end' | 'task' | 'runs' | 'retry'>

export const FAILURE_FILTER = {
  since: text(40, 'a timestamp or a duration before now, such as 24h: only runs that failed since then'),
  name: HANDLER_FILTER_PARAM,
  tag: TAG_FILTER_PARAM,
}
export type FailureFilter = ObjectOf<typeof FAILURE_FILTER>

/** A group of runs that failed with the same error. */
const FAILURE_GROUP_SCHEMA = Type.Object({
  id: Type.String('identifies this group of errors'),
  name: HANDLER_NAME_SCHEMA,
  error: Type.Object({
    name: Type.String(),
    message: Type.String('the error message with numbers and ids removed'),
    code: Type.Optional(Type.String()),
  }),
  // Optional because older nodes do not send this field.
  message: Type.Optional(Type.String('the original message of the latest failure')),
  count: Type.Integer(),
  firstAt: timestampSchema('time of the first failure'),
  lastAt: timestampSchema('time of the latest failure'),
  tasks: Type.Array(Type.String(), 'ids of up to 5 affected tasks'),
})
type FailureGroup = Static<typeof FAILURE_GROUP_SCHEMA>

export const FAILURES_SCHEMA = Type.Object({
  failures: Type.Array(FAILURE_GROUP_SCHEMA),
  isWhole: Type.Boolean('false if the scan stopped at its limit of 100,000 runs'),
})
export type Failures = Static<typeof FAILURES_SCHEMA>

export const RETRY_FILTER = {
  failure: text(40, 'the id of an error group from GET /v1/failures (default: all groups)'),
  name: HANDLER_FILTER_PARAM,
  tag: TAG_FILTER_PARAM,
  after: text(300, 'the cursor from the previous response'),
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
    asItIs: Type.Optional(Type.Boolean('a boolean (deprecated alias of ignoreStepChanges)')),
  } satisfies Fields<RetryChange>,
  'an object with any of payload, merge, from and ignoreStepChanges',
)

/** Maximum number of runs scanned per request, which bounds the response time. */
const SCANNED_RUNS_MAX = 100_000
const PAGE_SIZE = 500
const SAMPLE_TASKS_PER_GROUP = 5
const MESSAGE_LENGTH_MAX = 300
/** Runs with an unknown outcome also count as failures. */
const FAILED_STATES = ['failed', 'unknown'] as const

export async function groupFailures(
  node: Pick<Calls, 'runs'>,
  filter: FailureFilter,
  { signal }: CallOptions = {},
): Promise<Failures> {
  const groups = new Map<string, { -readonly [Field in keyof FailureGroup]: FailureGroup[Field] }>()
  let scanned = 0
  for (const state of FAILED_STATES) {
    for await (const run of node.runs({ ...filter, state, retried: false, signal })) {
      if (++scanned > SCANNED_RUNS_MAX) return { failures: sorted(groups.values()), isWhole: false }
      const { id, name, error } = failureGroupOf(run)
      const at = run.endedAt ?? run.scheduledAt
      const known = groups.get(id)
      if (known === undefined) {
        groups.set(id, {
          ...{ id, name, error, count: 1, firstAt: at, lastAt: at, tasks: [run.task] },
          message: truncatedMessage(run),
        })
        continue
      }
      known.count++
      // Keep the message of the latest failure. The first run seen is not always the latest, because the two states are
      // scanned separately.
      if (at > known.lastAt) known.message = truncatedMessage(run)
      known.firstAt = Math.min(known.firstAt, at)
      known.lastAt = Math.max(known.lastAt, at)
      // The history is scanned newest first, so this collects the most recent tasks.
      if (known.tasks.length < SAMPLE_TASKS_PER_GROUP && !known.tasks.includes(run.task))
        known.tasks = [...known.tasks, run.task]
    }
  }
  return { failures: sorted(groups.values()), isWhole: true }
}

/** Sorts the groups by frequency, highest first. */
function sorted(groups: Iterable<FailureGroup>): FailureGroup[] {
  return [...groups].sort((a, b) => b.count - a.count || b.lastAt - a.lastAt)
}

/**
 * Retries one page of failed tasks. Dead tasks come first, then recurring tasks whose latest run failed. Older failures
 * of a recurring task are skipped, but can be retried by run ID.
 */
export async function retryFailures(
  node: Calls,
  { failure, after, ...filter }: RetryFilter,
  change: RetryChange = {},
  options: CallOptions = {},
): Promise<Retried> {
  const position = /^(failed|unknown):(.*)$/s.exec(after ?? '')
  const page =
    ignoresStepChanges(change) === true
      ? await mismatchedRunsPage(node, filter, after, options)
      : position === null
        ? await deadTasksPage(node, filter, after, options)
        : await failedRecurringTasksPage(
            node,
            filter,
            position[1] as (typeof FAILED_STATES)[number],
            position[2] as string,
            options,
          )
  const selected = page.runs.filter(run => failure === undefined || failureGroupOf(run).id === failure)
  const refused = await collectRejections(
    selected.map(({ id, task, held }) => (held === undefined ? task : id)),
    id => node.retry(id, { ...change, ...options }),
    options.signal,
  )
  return { retried: selected.length - refused.length, refused, after: page.after }
}

interface FailedPage {
  /** The run to retry for each task. */
  readonly runs: readonly RunView[]
  readonly after: string | null
}

/** Returns a page of runs that are blocked by a replay mismatch, or that failed because of one. */
async function mismatchedRunsPage(
  node: Calls,
  filter: Omit<FailureFilter, 'since'>,
  after: string | undefined,
  options: CallOptions,
): Promise<FailedPage> {
  const page = await node.taskPage(filter, { after, limit: PAGE_SIZE }, options)
  const held = page.tasks.flatMap(({ open }) => open.filter(run => run.held !== undefined))
  const failed = await lastFailures(
    node,
    page.tasks.filter(({ state }) => state === 'dead'),
    options,
  )
  return {
    runs: [...held, ...failed.filter(({ error }) => error?.code === 'STEPS_CHANGED')],
    after: page.after,
  }
}

async function deadTasksPage(
  node: Calls,
  filter: Omit<FailureFilter, 'since'>,
  after: string | undefined,
  options: CallOptions,
): Promise<FailedPage> {
  const page = await node.taskPage({ ...filter, state: 'dead' }, { after, limit: PAGE_SIZE }, options)
  return { runs: await lastFailures(node, page.tasks, options), after: page.after ?? `${FAILED_STATES[0]}:` }
}

async function lastFailures(
  node: Calls,
  tasks: readonly TaskView[],
  options: CallOptions,
): Promise<RunView[]> {
  const runs: RunView[] = []
  await inParallel(tasks, async task => {
    const run = await node.end(task.id, { ...options, wait: false }).catch((error: unknown) => {
      // The task was retried or cancelled after it was listed.
      if (isCarillonError(error, 'NOT_FOUND') || isCarillonError(error, 'NO_RESULT')) return null
      throw error
    })
    if (run !== null && isFailed(run)) runs.push(run)
  })
  return runs
}

async function failedRecurringTasksPage(
  node: Calls,
  filter: Omit<FailureFilter, 'since'>,
  state: (typeof FAILED_STATES)[number],
  cursor: string,
  { signal }: CallOptions,
): Promise<FailedPage> {
  const query = { ...filter, state, retried: false, limit: PAGE_SIZE, signal }
  const page = await node.runs(cursor === '' ? query : { ...query, cursor }).page()
  const latest = [...new Map(page.runs.toReversed().map(run => [run.task, run])).values()]
  const runs: RunView[] = []
  await inParallel(latest, async run => {
    const task = await node.task(run.task, { signal })
    // Dead tasks were handled by the earlier pages, so do not retry them twice.
    if (task === null || task.schedule.kind === 'at' || task.state === 'dead') return
    const [last] = await node.runs(run.task, { limit: 1, signal })
    if (last?.id === run.id && isFailed(last)) runs.push(run)
  })
  const next = state === 'failed' ? 'unknown:' : null
  return { runs, after: page.cursor === null ? next : `${state}:${page.cursor}` }
}

function isFailed({ state }: RunView): boolean {
  return state === 'failed' || state === 'unknown'
}

const UNKNOWN_OUTCOME_ERROR: NonNullable<RunView['error']> = {
  name: 'RunLost',
  message: 'the outcome of the run is unknown',
}

function truncatedMessage({ error = UNKNOWN_OUTCOME_ERROR }: RunView): string {
  return error.message.slice(0, MESSAGE_LENGTH_MAX)
}

function failureGroupOf({
  name,
  error = UNKNOWN_OUTCOME_ERROR,
}: RunView): Pick<FailureGroup, 'id' | 'name' | 'error'> {
  const message = errorPattern(error.message.slice(0, MESSAGE_LENGTH_MAX))
  const id = hashText([name, error.name, error.code ?? '', message].join('\0')).slice(0, 12)
  const { name: kind, code } = error
  return { id, name, error: { name: kind, message, ...(code === undefined ? {} : { code }) } }
}
