/**
 * Groups permanently failed runs by error, because thousands of failures usually have only a few causes. Dead tasks
 * are read directly, because the run history has a size limit. The other runs, such as those of recurring tasks, come
 * from the history. A run is no longer listed once it has been retried manually.
 *
 * Errors are grouped by handler, name, code, status and message, ignoring other numbers and IDs.
 */

import type { CallOptions } from '../api/contracts/common-calls.ts'
import { type ObjectOf, Type } from '../lib/json-schema.ts'
import { failureGroupOf } from '../model/task/failures/failed-run.ts'
import {
  type FailureGroup,
  FailureGroups,
  type Failures,
  FIRST_PART,
} from '../model/task/failures/failure-groups.ts'
import { readPastInstant } from '../model/task/schedule/instant.ts'
import type { RunView } from '../model/task/views.ts'
import { SCAN_CURSOR_LENGTH_MAX } from '../model/wire/bulk.ts'
import type { RunFilter } from '../model/wire/history.ts'
import type { NodeCalls } from './route.ts'
import { HANDLER_FILTER_PARAM, TAG_FILTER_PARAM, text } from './schemas/shared.ts'

type Reads = Pick<NodeCalls, 'runs' | 'bulk' | 'historyPage'>

export const FAILURE_FILTER = {
  since: text(40, 'a timestamp or a duration before now, such as 24h: only runs that failed since then'),
  name: HANDLER_FILTER_PARAM,
  tag: TAG_FILTER_PARAM,
  state: Type.Optional(
    Type.Enum(
      ['dead', 'retrying'],
      'dead (only dead tasks) or retrying (the tasks that wait for a retry, instead of permanent failures)',
    ),
  ),
  after: text(
    SCAN_CURSOR_LENGTH_MAX,
    `the word ${FIRST_PART} for the first part, and then the cursor from the previous response`,
  ),
}
export type FailureFilter = ObjectOf<typeof FAILURE_FILTER>

/** Maximum number of runs scanned per request, which bounds the response time. */
const SCANNED_RUNS_MAX = 100_000
const PAGE_SIZE = 500
/** Below the request timeout of the clients. */
export const SCAN_MS_MAX = 10_000
/** Runs with an unknown outcome also count as failures. */
const FAILED_STATES = ['failed', 'unknown'] as const
const HISTORY_START = `${FAILED_STATES[0]}:`

/** Counts one part of the failures. A caller without a cursor reads no further parts, so it always gets the run history. */
export async function groupFailures(
  node: Reads,
  { after, since, state, name, tag }: FailureFilter,
  options: CallOptions = {},
  scannedMax = SCANNED_RUNS_MAX,
): Promise<Failures> {
  const filter = {
    name,
    tag,
    since: since === undefined ? undefined : readPastInstant(since, 'since', { now: Date.now() }),
  }
  const part = await countPart(node, { ...filter, state, after }, options, scannedMax)
  if (part.isWhole || after !== undefined || state !== undefined) return part
  const history = await countHistory(node, filter, options)
  // The two scans overlap, so each group takes its higher count.
  const ascending = [...part.failures, ...history.failures].sort((a, b) => a.count - b.count)
  const groups = new FailureGroups()
  const keyOf = ({ name, error }: FailureGroup): string => JSON.stringify([name, error])
  for (const group of new Map(ascending.map(each => [keyOf(each), each])).values()) groups.add(group)
  return { failures: groups.sorted(), isWhole: history.isWhole }
}

/** Counts the newest failed runs in the history, including those of dead tasks. */
async function countHistory(node: Reads, filter: PageFilter, { signal }: CallOptions): Promise<Failures> {
  const groups = new FailureGroups()
  let scanned = 0
  for (const state of FAILED_STATES) {
    for await (const run of node.runs({ ...filter, state, retried: false, signal })) {
      if (++scanned > SCANNED_RUNS_MAX) return { failures: groups.sorted(), isWhole: false }
      groups.add(failureGroupOf(run))
    }
  }
  return { failures: groups.sorted(), isWhole: true }
}

async function countPart(
  node: Reads,
  { after: from, state, ...filter }: PageFilter & Pick<FailureFilter, 'after' | 'state'>,
  { signal }: CallOptions,
  scannedMax: number,
): Promise<Failures> {
  const endsAt = performance.now() + SCAN_MS_MAX
  const groups = new FailureGroups()
  let after: string | null | undefined = from === FIRST_PART ? undefined : from
  for (let scanned = 0; after !== null; ) {
    const position = historyPositionOf(after)
    if (position !== undefined && state !== undefined) break
    if (scanned >= scannedMax || performance.now() >= endsAt)
      return { failures: groups.sorted(), isWhole: false, after }
    const page: GroupsPage =
      position === undefined
        ? await taskGroups(node, filter, state ?? 'dead', after, { signal })
        : await historyGroups(node, filter, position, { signal })
    for (const group of page.failures) {
      groups.add(group)
      scanned += group.count
    }
    after = page.after
  }
  return { failures: groups.sorted(), isWhole: true }
}

type PageFilter = Pick<RunFilter, 'name' | 'tag' | 'since'>

interface GroupsPage {
  readonly failures: readonly FailureGroup[]
  readonly after: string | null
}

/** The owners group their own tasks. */
async function taskGroups(
  node: Reads,
  { since = 0, ...filter }: PageFilter,
  queueState: NonNullable<FailureFilter['state']>,
  after: string | undefined,
  options: CallOptions,
): Promise<GroupsPage> {
  const selection = { action: 'retry', filter: { ...filter, queueState }, since } as const
  const page = await node.bulk.scan({ selection, output: 'failures', after, limit: PAGE_SIZE }, options)
  return { failures: page.failures, after: page.after ?? HISTORY_START }
}

async function historyGroups(
  node: Reads,
  filter: PageFilter,
  position: HistoryPosition,
  options: CallOptions,
): Promise<GroupsPage> {
  const { runs, after } = await historyPage(node, filter, position, options)
  return { failures: runs.map(failureGroupOf), after }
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
  filter: PageFilter,
  { state, cursor }: HistoryPosition,
  { signal }: CallOptions,
): Promise<FailedPage> {
  const query = { ...filter, state, retried: false, omitsDeadLetters: true }
  const page = await node.historyPage(
    { filter: query, after: cursor || undefined, limit: PAGE_SIZE },
    { signal },
  )
  const next = state === 'failed' ? 'unknown:' : null
  return { runs: page.runs, after: page.after === null ? next : `${state}:${page.after}` }
}

interface FailedPage {
  readonly runs: readonly RunView[]
  readonly after: string | null
}
