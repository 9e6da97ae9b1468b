/**
 * Adds finished tasks to task listings. Most finished tasks have no record, and only their last run is retained
 * (store/history). They are merged with the records in one order, so a cursor works for both.
 */

import { isQueueFilter } from '../../../model/task/bulk.ts'
import { failureGroupOf } from '../../../model/task/failures/failed-run.ts'
import type { Run } from '../../../model/task/record.ts'
import { CONSECUTIVE_FAILURES_MAX, type RunEnd } from '../../../model/task/states.ts'
import { deadRunOf, isExhaustedTombstone } from '../../../model/task/transitions.ts'
import type { LastRun, RunView, TaskView } from '../../../model/task/views.ts'
import type { TaskFilter } from '../../../model/wire/calls/listings.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import { referencedChunkIds } from '../../runs/steps/result-chunks.ts'
import { endedTaskView, errorMessageField, openRunView, taskView } from '../../runs/views.ts'
import { isCountedAs } from '../../store/counts/group.ts'
import type { RecordKey } from '../../store/indexes/index-reader.ts'
import { encodeExport } from '../../store/record-codec.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { HistoryQueries } from './history.ts'

/** A task that is listed if it matches the filter. */
interface ListCandidate extends RecordKey {
  readonly view: () => TaskView
  /** The scheduled times of the recent results that the task's record lists. */
  readonly kept: readonly number[]
  readonly life: number
  readonly times?: LiveRecord
  /** Estimates the task's size in a response. */
  readonly bytes: () => number
}

interface CandidatePage {
  readonly found: readonly ListCandidate[]
  /** Where the next page begins, or undefined on the last page. */
  readonly end: RecordKey | undefined
}

/** The maximum number of tasks without a record to read per page. */
const FINISHED_TASKS_PER_PAGE_MAX = 1000

export class EndedTasks {
  readonly #store: TaskStore<LiveRun>
  /** The keys of the finished tasks, in listing order. */
  readonly #finishedKeys: readonly RecordKey[]

  readonly #isExport: boolean
  /** Whether to include records that only prevent a finished task from being recreated. Backups need them. */
  readonly #includesTombstones: boolean

  constructor(store: TaskStore<LiveRun>, filter: TaskFilter) {
    const { state, whole } = filter
    this.#store = store
    this.#isExport = whole === true
    this.#includesTombstones = this.#isExport && state === undefined
    const isEnd = state === 'completed' || state === 'cancelled' || state === 'missed'
    this.#finishedKeys =
      isEnd && !isQueueFilter(filter) ? [...store.history.finishedTasksIn(state)].sort(compareKeys) : []
  }

  /** Merges a page of records with the finished tasks between `after` and `end`, optionally within one range. */
  async join(
    all: readonly LiveRecord[],
    {
      after,
      end,
      range,
    }: { after: RecordKey | undefined; end: RecordKey | undefined; range: number | undefined },
  ): Promise<CandidatePage> {
    const records = all.filter(
      record => (this.#includesTombstones || !isExhaustedTombstone(record)) && isListed(record),
    )
    const found = records.map(record => ({
      range: record.range,
      id: record.id,
      view: () => listedView(this.#store, record, this.#isExport),
      kept: record.kept,
      times: record,
      life: record.life,
      bytes: () => estimateResponseBytes(record, this.#isExport),
    }))
    if (this.#finishedKeys.length === 0) return { found, end }
    // A record takes precedence over a retained result, because the task may have been recreated.
    const known = new Set(records.map(({ id }) => id))
    const isInPage = (place: RecordKey): boolean =>
      (range === undefined || place.range === range) &&
      (after === undefined || compareKeys(place, after) > 0) &&
      (end === undefined || compareKeys(place, end) <= 0) &&
      !known.has(place.id)
    const places = this.#finishedKeys.filter(isInPage)
    const last =
      places.length > FINISHED_TASKS_PER_PAGE_MAX ? places[FINISHED_TASKS_PER_PAGE_MAX - 1] : undefined
    const kept = await this.#store.lastRuns(places.slice(0, FINISHED_TASKS_PER_PAGE_MAX).map(({ id }) => id))
    const gone = kept.map(ended => ({
      range: ended.range,
      id: ended.taskId,
      view: () => endedTaskView(ended),
      kept: [],
      life: ended.life,
      bytes: () => (ended.task?.definition.payload.length ?? 0) + ended.run.body.length,
    }))
    const both = [...found, ...gone].sort(compareKeys)
    if (last === undefined) return { found: both, end }
    return { found: both.filter(place => compareKeys(place, last) <= 0), end: last }
  }
}

export function isListed({ definition }: LiveRecord): boolean {
  return definition.kind === 'task'
}

/** Applies the fields that need the record. Checking `name` here saves building most views. */
export function matchesRecord(
  record: LiveRecord,
  { name, queueState, failure, horizon }: TaskFilter,
  now: number,
): boolean {
  if (name !== undefined && record.definition.name !== name) return false
  if (horizon !== undefined && !record.definition.recurring)
    if (record.paused || record.nextAt <= now || record.nextAt >= horizon) return false
  if (queueState !== undefined && !isCountedAs(record, queueState, now)) return false
  if (failure === undefined) return true
  if (queueState === 'retrying') return retryingRunsOf(record).some(run => failureGroupOf(run).id === failure)
  const run = deadRunOf(record)
  return run !== undefined && failureGroupOf(openRunView(record, run, undefined)).id === failure
}

export function retryingRunsOf(record: LiveRecord): RunView[] {
  return record.runs
    .filter(run => run.state === 'retrying' && record.isOpen(run))
    .map(run => openRunView(record, run, undefined))
}

export function compareKeys(a: RecordKey, b: RecordKey): number {
  return a.range - b.range || (a.id < b.id ? -1 : a.id > b.id ? 1 : 0)
}

export function estimateResponseBytes(record: LiveRecord, isWhole: boolean): number {
  let bytes = record.definition.payload.length
  for (const run of record.runs)
    bytes += run.body.length + (run.progress?.length ?? 0) + (run.steps?.recordBytes ?? 0)
  // An export contains the data a second time, in base64.
  return isWhole ? bytes * 2.4 : bytes
}

/** With `isWhole`, the view includes the encoded record for an export. */
export function listedView(store: TaskStore<LiveRun>, record: LiveRecord, isWhole: boolean): TaskView {
  const view = taskView(isWhole ? record : store.visible(record), store.node)
  if (!isWhole) return view
  const pieces = record.runs.flatMap(referencedChunkIds)
  return {
    ...view,
    record: Buffer.from(encodeExport(record)).toString('base64'),
    ...(pieces.length > 0 ? { pieces } : {}),
  }
}

// --- The last run, consecutive failures and last success of recurring tasks
//
// Usually, one run is read per task. More runs are read only for tasks that keep failing.

/**
 * A task in a listing. `kept` holds the scheduled times of its recent results, with the most recently finished last.
 */
export interface ListedTask {
  readonly view: TaskView
  readonly kept: readonly number[]
  readonly life: number
  /** The task's record, or undefined if the task has finished. */
  readonly times?: LiveRecord | undefined
}

/** The number of runs to read per task in each pass, newest first. The sizes add up to FAILURES_MAX. */
const READ_BATCH_SIZES = [1, 4, 15]
/** Concurrent reads of the run history. */
const HISTORY_READ_CONCURRENCY = 32

export async function withLastRuns(
  store: TaskStore<LiveRun>,
  history: HistoryQueries,
  tasks: readonly ListedTask[],
): Promise<TaskView[]> {
  const found = new Map<string, Run[]>()
  const recurring = tasks.filter(({ view }) => view.schedule.kind !== 'at')
  let left = recurring.filter(({ kept }) => kept.length > 0)
  let from = 0
  for (const step of READ_BATCH_SIZES) {
    if (left.length === 0) break
    const wanted = left.flatMap(({ view: { id }, kept }) =>
      kept
        .slice(Math.max(0, kept.length - from - step), kept.length - from)
        .reverse()
        .map(instant => ({ id, instant })),
    )
    for (const { taskId, run } of await store.endedAt(wanted)) {
      const runs = found.get(taskId)
      if (runs === undefined) found.set(taskId, [run])
      else runs.push(run)
    }
    from += step
    left = left.filter(({ view, kept }) => kept.length > from && !hasCompleted(found.get(view.id)))
  }
  // Fall back to the run history for tasks that may have run but list no recent results, as after a range copy or a
  // restore. A task that was only triggered manually has no `lastAt`, so any change to its record counts too.
  const unlisted = recurring.filter(
    ({ view, kept, times }) =>
      kept.length === 0 && (view.lastAt !== null || hasChangedSinceDefinition(times)),
  )
  for (let at = 0; at < unlisted.length; at += HISTORY_READ_CONCURRENCY)
    await Promise.all(
      unlisted.slice(at, at + HISTORY_READ_CONCURRENCY).map(async ({ view, life }) => {
        const runs = (await history.entriesOf(view.id, CONSECUTIVE_FAILURES_MAX))
          .filter(
            ({ ended }) => view.lastAt !== null || ended.life === life || ended.run.endedAt > view.createdAt,
          )
          .map(({ ended }) => ended.run)
          .filter(run => run.startedAt > 0)
        if (runs.length > 0) found.set(view.id, runs)
      }),
    )
  const places = recurring.map(({ view: { id }, life }) => ({ range: store.rangeOf(id), id, life }))
  const known = (await store.history.runHistory?.successes.of(places)) ?? []
  const successes = new Map(recurring.map(({ view }, i) => [view.id, known[i]]))
  return tasks.map(({ view }) => {
    const runs = found.get(view.id)
    const success = successes.get(view.id)
    return {
      ...view,
      ...(runs === undefined ? {} : { lastRun: lastRunOf(runs) }),
      ...(success === undefined
        ? {}
        : { lastSuccess: { startedAt: success.startedAt, endedAt: success.endedAt } }),
    }
  })
}

function hasChangedSinceDefinition(record: LiveRecord | undefined): boolean {
  return record !== undefined && (record.rev > 1 || record.dots.length > 1 || record.dotN !== record.definedN)
}

function hasCompleted(runs: readonly Run[] = []): boolean {
  return runs.some(({ state }) => state === 'completed')
}

/** Summarizes `runs`, which are ordered newest first. Cancelled and skipped runs do not affect the failure count. */
function lastRunOf(runs: readonly Run[]): LastRun {
  const [last] = runs as readonly [Run, ...Run[]]
  const completed = runs.findIndex(({ state }) => state === 'completed')
  const since = completed < 0 ? runs : runs.slice(0, completed)
  const failures = since.filter(({ state }) => state === 'failed' || state === 'unknown').length
  return { state: last.state as RunEnd, endedAt: last.endedAt, failures, ...errorMessageField(last) }
}
