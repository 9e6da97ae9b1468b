/**
 * Groups permanently failed runs by error, because thousands of failures usually have only a few causes. Dead tasks
 * are read directly, because the run history has a size limit. The other runs, such as those of recurring tasks, come
 * from the history. A run is no longer listed once it has been retried manually.
 *
 * Errors are grouped by handler, name, code and message, ignoring numbers and IDs.
 */

import type { CallOptions, RetryChange } from '../api/contracts/common-calls.ts'
import { ignoresStepChanges } from '../api/contracts/retry.ts'
import { isCarillonError } from '../errors.ts'
import { inParallel } from '../lib/in-parallel.ts'
import { type Fields, type ObjectOf, type Static, Type } from '../lib/json-schema.ts'
import { hashText } from '../model/task/derived-ids.ts'
import { readPastInstant } from '../model/task/schedule/instant.ts'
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
type Reads = Omit<Calls, 'retry'>

export const FAILURE_FILTER = {
  since: text(40, 'a timestamp or a duration before now, such as 24h: only runs that failed since then'),
  name: HANDLER_FILTER_PARAM,
  tag: TAG_FILTER_PARAM,
  after: text(500, 'the cursor from the previous response'),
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
  after: Type.Optional(Type.String('if the scan stopped, the cursor that counts the remaining runs')),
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

/** Counts one part of the failures. The parts do not overlap, so their counts can be added. */
export async function groupFailures(
  node: Reads,
  { after: from, since, ...filter }: FailureFilter,
  { signal }: CallOptions = {},
  scannedMax = SCANNED_RUNS_MAX,
): Promise<Failures> {
  const sinceAt = since === undefined ? 0 : readPastInstant(since, 'since', { now: Date.now() })
  const groups = new Map<string, FailureGroup>()
  /** The runs of the dead tasks that this request has read. */
  const deadRuns = new Set<string>()
  let after: string | null | undefined = from
  for (let scanned = 0; after !== null; ) {
    if (scanned >= scannedMax) return { failures: sorted(groups.values()), isWhole: false, after }
    const position = historyPositionOf(after)
    const page: FailedPage =
      position === undefined
        ? await deadTasksPage(node, filter, after, { signal })
        : await historyPage(node, { ...filter, since }, position, { signal })
    let runs = page.runs.filter(({ id }) => !deadRuns.has(id))
    scanned += runs.length
    if (position === undefined) for (const { id } of runs) deadRuns.add(id)
    else if (from !== undefined) runs = await withoutDeadRuns(node, runs, { signal })
    for (const run of runs) {
      const at = run.endedAt ?? run.scheduledAt
      if (at < sinceAt) continue
      addGroup(groups, {
        ...failureGroupOf(run),
        count: 1,
        firstAt: at,
        lastAt: at,
        tasks: [run.task],
        message: truncatedMessage(run),
      })
    }
    after = page.after
  }
  return { failures: sorted(groups.values()), isWhole: true }
}

/** Requests all parts of the failures, and adds them up. An older node returns only the first part. */
export async function allFailures(readPart: (after?: string) => Promise<Failures>): Promise<Failures> {
  const groups = new Map<string, FailureGroup>()
  for (let part = await readPart(); ; part = await readPart(part.after)) {
    for (const group of part.failures) addGroup(groups, group)
    if (part.after === undefined) return { failures: sorted(groups.values()), isWhole: part.isWhole }
  }
}

function addGroup(groups: Map<string, FailureGroup>, added: FailureGroup): void {
  const known = groups.get(added.id)
  if (known === undefined) return void groups.set(added.id, added)
  const [newer, older] = added.lastAt > known.lastAt ? [added, known] : [known, added]
  groups.set(added.id, {
    ...newer,
    count: newer.count + older.count,
    firstAt: Math.min(newer.firstAt, older.firstAt),
    tasks: [...new Set([...newer.tasks, ...older.tasks])].slice(0, SAMPLE_TASKS_PER_GROUP),
  })
}

/** Removes the last runs of dead tasks, which an earlier request has counted. */
async function withoutDeadRuns(
  node: Reads,
  runs: readonly RunView[],
  options: CallOptions,
): Promise<RunView[]> {
  const others: RunView[] = []
  await inParallel(runs, async run => {
    const task = await node.task(run.task, options)
    const [last] = task?.state === 'dead' ? await lastFailures(node, [task], options) : []
    if (last?.id !== run.id) others.push(run)
  })
  return others
}

interface HistoryPosition {
  readonly state: (typeof FAILED_STATES)[number]
  readonly cursor: string
}

/** Parses a cursor. Returns undefined if it points into the list of dead tasks, which comes first. */
function historyPositionOf(after = ''): HistoryPosition | undefined {
  const state = FAILED_STATES.find(each => after.startsWith(`${each}:`))
  return state && { state, cursor: after.slice(state.length + 1) }
}

async function historyPage(
  node: Reads,
  filter: Omit<FailureFilter, 'after'>,
  { state, cursor }: HistoryPosition,
  { signal }: CallOptions,
): Promise<FailedPage> {
  const query = { ...filter, state, retried: false, limit: PAGE_SIZE, signal }
  const page = await node.runs(cursor === '' ? query : { ...query, cursor }).page()
  const next = state === 'failed' ? 'unknown:' : null
  return { runs: page.runs, after: page.cursor === null ? next : `${state}:${page.cursor}` }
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
  const position = historyPositionOf(after)
  const page =
    ignoresStepChanges(change) === true
      ? await mismatchedRunsPage(node, filter, after, options)
      : position === undefined
        ? await deadTasksPage(node, filter, after, options)
        : await failedRecurringTasksPage(node, filter, position, options)
  const selected = page.runs.filter(run => failure === undefined || failureGroupOf(run).id === failure)
  const refused = await collectRejections(
    selected.map(({ id, task, held }) => (held === undefined ? task : id)),
    id => node.retry(id, { ...change, ...options }),
    options.signal,
  )
  return { retried: selected.length - refused.length, refused, after: page.after }
}

interface FailedPage {
  readonly runs: readonly RunView[]
  readonly after: string | null
}

/** Returns a page of runs that are blocked by a replay mismatch, or that failed because of one. */
async function mismatchedRunsPage(
  node: Calls,
  filter: Pick<FailureFilter, 'name' | 'tag'>,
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
  node: Reads,
  filter: Pick<FailureFilter, 'name' | 'tag'>,
  after: string | undefined,
  options: CallOptions,
): Promise<FailedPage> {
  const page = await node.taskPage({ ...filter, state: 'dead' }, { after, limit: PAGE_SIZE }, options)
  return { runs: await lastFailures(node, page.tasks, options), after: page.after ?? `${FAILED_STATES[0]}:` }
}

async function lastFailures(
  node: Reads,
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
  filter: Pick<FailureFilter, 'name' | 'tag'>,
  position: HistoryPosition,
  { signal }: CallOptions,
): Promise<FailedPage> {
  const page = await historyPage(node, filter, position, { signal })
  const latest = [...new Map(page.runs.toReversed().map(run => [run.task, run])).values()]
  const runs: RunView[] = []
  await inParallel(latest, async run => {
    const task = await node.task(run.task, { signal })
    // Dead tasks were handled by the earlier pages, so do not retry them twice.
    if (task === null || task.schedule.kind === 'at' || task.state === 'dead') return
    const [last] = await node.runs(run.task, { limit: 1, signal })
    if (last?.id === run.id && isFailed(last)) runs.push(run)
  })
  return { runs, after: page.after }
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
