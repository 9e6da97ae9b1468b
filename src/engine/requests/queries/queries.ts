/** Read-only calls for tasks, runs, results and logs. Records that are read from the index are not cached. */

import { CarillonError } from '../../../errors.ts'
import { generatedAt, hashedSuffixStart } from '../../../lib/id-generator.ts'
import { isDeadLetterGroup, isQueueFilter } from '../../../model/task/bulk.ts'
import { parseRunId } from '../../../model/task/ids/ids.ts'
import { isHiddenAsEnded, KEY_TTL_MS } from '../../../model/task/pending.ts'
import { isStrict } from '../../../model/task/policy/policy.ts'
import type { Run } from '../../../model/task/record.ts'
import { isBulkHandler } from '../../../model/task/record-kind.ts'
import { calendarsOfTask } from '../../../model/task/schedule/calendars/task-calendars.ts'
import { isRunEnd } from '../../../model/task/states.ts'
import { isExhaustedTombstone } from '../../../model/task/transitions.ts'
import type { RunView, TaskView } from '../../../model/task/views.ts'
import type { TaskFilter } from '../../../model/wire/calls/listings.ts'
import type { CallResponses } from '../../../model/wire/calls.ts'
import { encodeRangeSet } from '../../../model/wire/range-set.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { RecordedEvent } from '../../events/event-types.ts'
import type { EventReader } from '../../events/events.ts'
import { fifoPositionOf } from '../../runs/backlog/fifo-sequence.ts'
import type { LogPosition } from '../../runs/commit-log.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import { withAllowedRetryTime } from '../../runs/schedules/quiet-hours.ts'
import { type TaskCalendarRules, withoutPastSkips } from '../../runs/schedules/schedule-exceptions.ts'
import { endedRunView, openRunView, RESULT_OMITTED, taskView } from '../../runs/views.ts'
import type { RecordKey } from '../../store/indexes/index-reader.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { hasCalendars } from '../controls/calendars.ts'
import { type HistoryQueries, keyPredicate } from './history.ts'
import {
  EndedTasks,
  estimateResponseBytes,
  type ListedTask,
  listedView,
  matchesRecord,
  withLastRuns,
} from './task-lists.ts'

const PAGE_SIZE_MAX = 1000
export const RUNS_MAX = 1000
/**
 * The maximum number of tasks scanned for one response to another node. A longer scan would exceed the call's timeout.
 */
const SCANNED_TASKS_MAX = 50_000
/** The same limit in time. Even an empty range costs a read, which is slow on a busy node. */
const SCAN_MS_MAX = 2000
/**
 * A soft limit on the payloads and errors in one response. Even with one more task, the response stays far below the
 * message limit.
 */
const RESPONSE_BYTES_MAX = 4 * 1024 * 1024
/** The number of tasks loaded at a time from a list of IDs. */
const LOAD_BATCH_SIZE = 100

type IdPages = AsyncIterable<ReadonlyArray<{ readonly id: string }>> | Iterable<readonly RecordKey[]>
/** Returns the IDs that follow `after`, in order. Without `range`, it covers all ranges. */
type IdSource = (range: number | undefined, after: string | undefined) => IdPages

interface RecordPage {
  readonly records: LiveRecord[]
  readonly end: RecordKey | undefined
}

export class Queries {
  readonly #store: TaskStore<LiveRun>
  readonly #history: HistoryQueries
  readonly #exceptions: TaskCalendarRules
  readonly #clock: Pick<Clock, 'monotonic' | 'now'>
  readonly #isCatchingUp: () => boolean

  constructor(
    store: TaskStore<LiveRun>,
    history: HistoryQueries,
    exceptions: TaskCalendarRules,
    clock: Pick<Clock, 'monotonic' | 'now'>,
    isCatchingUp: () => boolean,
  ) {
    this.#isCatchingUp = isCatchingUp
    this.#clock = clock
    this.#exceptions = exceptions
    this.#store = store
    this.#history = history
  }

  async task(id: string): Promise<CallResponses['task']> {
    const record = await this.#load(id)
    if (record === undefined) return { task: null }
    const { kept, life } = record
    const visible = this.#store.visible(record)
    const view = taskView(visible, this.#store.node)
    const entry = {
      view:
        visible.definition.policy.inOrder === true
          ? { ...view, fifoPosition: fifoPositionOf(visible) }
          : view,
      kept: [...kept],
      life,
      times: record,
    }
    const exists = !isExhaustedTombstone(record)
    this.#store.release(record)
    if (!exists) return { task: null }
    const [task = null] = await this.withLastRuns([entry])
    return { task }
  }

  /** A page may end before `limit` if it grows large. Only a null `after` marks the last page. */
  async tasks(filter: TaskFilter, after: string | undefined, limit: number): Promise<CallResponses['tasks']> {
    const max = Math.min(Math.max(1, limit), PAGE_SIZE_MAX)
    const tasks: ListedTask[] = []
    const matches = taskPredicate(filter)
    let bytes = 0
    let at = after === undefined ? undefined : parseTaskCursor(after)
    const listed = this.#idsInState(filter)
    if (listed !== undefined) return this.#pageFromIds(listed(undefined, at?.id), filter, max)
    const ended = new EndedTasks(this.#store, filter)
    const scanEndsAt = this.#clock.monotonic() + SCAN_MS_MAX
    for (;;) {
      const page = await this.#store.page(at, PAGE_SIZE_MAX)
      const { found, end } = await ended.join(page.records, { after: at, end: page.end, range: undefined })
      for (const each of found) {
        if (each.times !== undefined && !this.#matchesRecord(each.times, filter)) continue
        const view = each.view()
        if (!matches(view)) continue
        tasks.push({ view, kept: [...each.kept], life: each.life, times: each.times })
        bytes += each.bytes()
        if (tasks.length >= max || bytes >= RESPONSE_BYTES_MAX)
          return { tasks: await this.withLastRuns(tasks), after: cursorOf(each) }
      }
      if (end === undefined) return { tasks: await this.withLastRuns(tasks), after: null }
      if (isQueueFilter(filter) && this.#clock.monotonic() >= scanEndsAt)
        return { tasks: await this.withLastRuns(tasks), after: cursorOf(end) }
      at = end
    }
  }

  /**
   * Returns a page of tasks from the requested ranges that this node owns, and lists those ranges. A range that moves
   * during the read is omitted. A long scan ends the page early, so that the caller does not time out.
   */
  async tasksOf(
    requested: ReadonlySet<number>,
    owns: (range: number) => boolean,
    filter: TaskFilter,
    after: string | undefined,
    limit: number,
  ): Promise<CallResponses['tasks']> {
    const from = after === undefined ? undefined : parseTaskCursor(after)
    const covered = new Set([...requested].filter(range => range >= (from?.range ?? 0) && owns(range)))
    const max = Math.min(Math.max(1, limit), PAGE_SIZE_MAX)
    const listed = this.#idsInState(filter)
    const ended = new EndedTasks(this.#store, filter)
    const tasks: ListedTask[] = []
    const matches = taskPredicate(filter)
    let bytes = 0
    let scanned = 0
    const scanEndsAt = this.#clock.monotonic() + SCAN_MS_MAX
    for (const range of [...covered].sort((a, b) => a - b)) {
      const here: ListedTask[] = []
      let at: RecordKey | undefined = from?.range === range ? from : undefined
      const pages =
        listed === undefined ? this.#scanPages(range, () => at) : this.#loadPages(listed(range, at?.id))
      for await (const page of pages) {
        const { found, end } = await ended.join(page.records, { after: at, end: page.end, range })
        if (!owns(range)) break
        scanned += found.length
        let stop: RecordKey | undefined
        for (const each of found) {
          if (each.times !== undefined && !this.#matchesRecord(each.times, filter)) continue
          const view = each.view()
          if (!matches(view)) continue
          here.push({ view, kept: [...each.kept], life: each.life, times: each.times })
          bytes += each.bytes()
          if (tasks.length + here.length < max && bytes < RESPONSE_BYTES_MAX) continue
          stop = { range, id: each.id }
          break
        }
        if (listed !== undefined) for (const record of page.records) this.#store.release(record)
        if (scanned >= SCANNED_TASKS_MAX || this.#clock.monotonic() >= scanEndsAt)
          stop ??= end ?? { range, id: LAST_ID }
        if (stop !== undefined) {
          tasks.push(...here)
          const ranges = encodeRangeSet([...covered].filter(owns))
          return { tasks: await this.withLastRuns(tasks), after: cursorOf(stop), ranges }
        }
        if (end === undefined) break
        at = end
      }
      if (owns(range)) tasks.push(...here)
      else covered.delete(range)
    }
    // A range that was lost during the read stays omitted even if it came back, because tasks may have been missed.
    const ranges = encodeRangeSet(covered)
    return { tasks: await this.withLastRuns(tasks), after: null, ranges }
  }

  withLastRuns(tasks: readonly ListedTask[]): Promise<TaskView[]> {
    const addLastRuns = (all: readonly ListedTask[]): Promise<TaskView[]> =>
      withLastRuns(this.#store, this.#history, all)
    return tasks.some(({ times }) => times?.definition.hasExtendedSchedule || hasCalendars(times?.definition))
      ? withNextRuns(this.#exceptions, tasks).then(addLastRuns)
      : addLastRuns(tasks)
  }

  #matchesRecord(record: LiveRecord, filter: TaskFilter): boolean {
    return matchesRecord(this.#store.visible(record), filter, this.#clock.now())
  }

  /** Returns a source of the IDs in a state that needs no full scan, or undefined for other states. */
  #idsInState({ state, queueState, failure }: TaskFilter): IdSource | undefined {
    if (state === 'dead' || queueState === 'dead' || isDeadLetterGroup({ failure, queueState }))
      return (range, after) => this.#store.deadLetterPages(range, after)
    if (state !== 'running' && queueState !== 'running') return undefined
    // Running tasks are in memory, unless the scan after a restart or a takeover has yet to find them.
    if (this.#isCatchingUp()) return undefined
    const running: RecordKey[] = []
    for (const { range, id, runs } of this.#store.records())
      if (runs.some(isRunning)) running.push({ range, id })
    running.sort((a, b) => (a.id < b.id ? -1 : 1))
    return (range, after = '') => [
      running.filter(task => task.range === (range ?? task.range) && task.id > after),
    ]
  }

  /** Yields the page after the caller's current position, until the caller stops. */
  async *#scanPages(range: number, position: () => RecordKey | undefined): AsyncGenerator<RecordPage> {
    for (;;) yield await this.#store.page(position(), PAGE_SIZE_MAX, range)
  }

  async *#loadPages(pages: IdPages): AsyncGenerator<RecordPage> {
    for await (const page of pages) {
      for (let from = 0; from < page.length; from += LOAD_BATCH_SIZE) {
        const ids = page.slice(from, from + LOAD_BATCH_SIZE).map(({ id }) => id)
        const records = (await this.#store.loadStored(ids)).filter(record => record !== undefined)
        const id = ids.at(-1) as string
        yield { records, end: { range: this.#store.rangeOf(id), id } }
      }
    }
  }

  /**
   * Lists a task's runs. Skipped periods appear only in the history, because existing callers treat every entry here as
   * a run.
   */
  async runs(id: string, limit: number): Promise<CallResponses['runs']> {
    const record = await this.#load(id)
    const max = Math.min(Math.max(1, limit), RUNS_MAX)
    const open =
      record === undefined
        ? []
        : this.#store
            .visible(record)
            .runs.filter(run => !isRunEnd(run.state))
            .reverse()
    const calendars = record && calendarsOfTask(record.definition)
    const runs = open.map(run =>
      withAllowedRetryTime(this.#exceptions, calendars, this.#view(record as LiveRecord, run)),
    )
    const seen = new Set(runs.map(run => run.id))
    const kept = (await this.#store.endedRuns(id, record, max)).map(each => endedRunView(each, record))
    const life = record?.life ?? this.#store.lastGenerationOf(id)
    // Prefer history entries, which have more detail. Runs that the history only counts appear briefly in the recent
    // results.
    const past = (await this.#history.ofTask(id, life, max)).filter(isRun)
    const ended = withoutOverriddenEnds([...past, ...kept])
    for (const view of ended) {
      if (seen.has(view.id)) continue
      seen.add(view.id)
      const recent = kept.find(each => each.id === view.id && each.state === view.state)
      runs.push(view.steps === undefined ? this.#withSteps(withStepsOf(view, recent), record) : view)
    }
    runs.sort(
      (a, b) => Number(isRunEnd(a.state)) - Number(isRunEnd(b.state)) || b.scheduledAt - a.scheduledAt,
    )
    if (runs.length === 0 && record === undefined) throw notFound(id)
    if (record !== undefined) this.#store.release(record)
    return { runs: runs.slice(0, max) }
  }

  /** Adds the steps that the record retains for a failed run, so that users can see what a retry would skip. */
  #withSteps(view: RunView, record: LiveRecord | undefined): RunView {
    const run = record?.runs.find(each => each.steps !== undefined && each.instant === view.scheduledAt)
    if (record === undefined || run === undefined) return view
    const retained = this.#view(record, run)
    return retained.id === view.id ? withStepsOf(view, retained) : view
  }

  /** Returns the result of a task or run, or undefined if it has not finished. Throws NOT_FOUND or NO_RESULT. */
  async result(id: string, position: LogPosition): Promise<RunView | undefined> {
    const parsedRunId = parseRunId(id)
    const taskId = parsedRunId?.taskId ?? id
    const record = await this.#load(taskId)
    // Add the run's final change to `position`, so that the caller can wait for its commit before responding. Runs that
    // were already pruned from the record need no wait, because all replicas have them.
    for (const run of (record ?? this.#store.stored(this.#store.rangeOf(taskId), taskId))?.runs ?? [])
      if (parsedRunId === undefined || run.instant === parsedRunId.instant) position.addEnd(run)
    if (parsedRunId === undefined && record !== undefined) {
      if (record.nextAt !== Number.POSITIVE_INFINITY || record.hasOpenRun) return undefined
      const last = decidingRunOf(record.runs.toReversed(), run => run)
      if (last !== undefined) return this.#view(record, last)
    }
    if (parsedRunId !== undefined && record !== undefined) {
      const run = record.findRun(parsedRunId.instant)
      if (run !== undefined) return isRunEnd(run.state) ? this.#view(record, run) : undefined
      if (record.nextAt <= parsedRunId.instant) return undefined
    }
    const strict = record === undefined ? this.#finishedStrictResult(taskId, parsedRunId?.instant) : undefined
    // Compare the whole run ID, because it also identifies the generation.
    if (strict !== undefined && (parsedRunId === undefined || strict.id === id)) return strict
    const ended = await this.#store.endedRuns(taskId, record, RUNS_MAX)
    const found =
      parsedRunId === undefined
        ? decidingRunOf(ended, ({ run }) => run)
        : ended.find(each => each.run.instant === parsedRunId.instant)
    if (found !== undefined) return endedRunView(found, record)
    const all = await this.#history.ofTask(taskId, parsedRunId?.life ?? record?.life, RUNS_MAX)
    const past = withoutOverriddenEnds(all.filter(isRun))
    const last = parsedRunId === undefined ? past[0] : past.find(run => run.id === id)
    const whole = last?.resultError === RESULT_OMITTED ? await this.#history.withLargeResult(last) : last
    if (whole !== undefined && !(await this.isOutdated(id, whole))) return whole
    // A generated ID implies that the task once existed, so it gets NO_RESULT instead.
    if (last === undefined && record === undefined && hashedSuffixStart(taskId) === 0) throw notFound(id)
    throw new CarillonError('NO_RESULT', `"${id}" has finished, and its result is no longer retained.`)
  }

  /** Whether a run from a node's history belongs to an earlier task than the latest task with this ID. */
  async isOutdated(id: string, run: RunView): Promise<boolean> {
    return id === run.task && this.#history.isSuperseded(run)
  }

  /**
   * Returns the result of an at-most-once or exactly-once task whose finished record is still in memory. Call this
   * before the asynchronous history lookup, during which the record could be evicted.
   */
  #finishedStrictResult(taskId: string, instant: number | undefined): RunView | undefined {
    const record = this.#store.stored(this.#store.rangeOf(taskId), taskId)
    if (record === undefined || !isStrict(record.definition.policy)) return undefined
    const run = instant === undefined ? record.runs.at(-1) : record.findRun(instant)
    return run !== undefined && isRunEnd(run.state) ? this.#view(record, run) : undefined
  }

  async #pageFromIds(listed: IdPages, filter: TaskFilter, limit: number): Promise<CallResponses['tasks']> {
    const tasks: ListedTask[] = []
    const matches = taskPredicate(filter)
    let bytes = 0
    let last: LiveRecord | undefined
    for await (const { records } of this.#loadPages(listed)) {
      for (const record of records) {
        const isFull = tasks.length >= limit || bytes >= RESPONSE_BYTES_MAX
        const isCandidate = !isFull && this.#matchesRecord(record, filter)
        const view = isCandidate ? listedView(this.#store, record, filter.whole === true) : undefined
        if (view !== undefined && matches(view)) {
          tasks.push({ view, kept: [...record.kept], life: record.life, times: record })
          bytes += estimateResponseBytes(record, filter.whole === true)
          last = record
        }
        this.#store.release(record)
      }
      if (last !== undefined && (tasks.length >= limit || bytes >= RESPONSE_BYTES_MAX))
        return { tasks: await this.withLastRuns(tasks), after: cursorOf(last) }
    }
    return { tasks: await this.withLastRuns(tasks), after: null }
  }

  async #load(id: string): Promise<LiveRecord | undefined> {
    return (await this.#store.loadStored([id]))[0]
  }

  #view(record: LiveRecord, run: LiveRun): RunView {
    return openRunView(record, run, this.#store.node)
  }
}

/** Copies the fields that the run history does not store from another view of the same run. */
function withStepsOf(view: RunView, other: RunView | undefined): RunView {
  const { steps, children, rollbackTask } = other ?? {}
  return steps === undefined
    ? view
    : {
        ...view,
        steps,
        ...(children && { children }),
        ...(rollbackTask === undefined ? {} : { rollbackTask }),
      }
}

/**
 * Computes the real next run time of tasks with calendars or skips. Their stored `next` is only the time of the next
 * check (engine/runs/schedules/schedule-exceptions.ts).
 */
export async function withNextRuns<T extends Pick<ListedTask, 'view' | 'times'>>(
  exceptions: TaskCalendarRules,
  tasks: readonly T[],
): Promise<T[]> {
  if (tasks.some(({ times }) => hasCalendars(times?.definition))) await exceptions.loadCalendars()
  return tasks.map(task => {
    const { view, times } = task
    const open = view.open.map(run => withAllowedRetryTime(exceptions, calendarsOfTask(view), run))
    if (view.policy.calendars !== undefined) {
      const at = exceptions.nextStartAt(
        view.policy.calendars,
        view.nextAt ?? Number.POSITIVE_INFINITY,
        view.open,
      )
      return { ...task, view: { ...view, open, nextAt: Number.isFinite(at) ? at : null } }
    }
    if (times?.definition.hasExtendedSchedule !== true) return task
    const nextAt = exceptions.nextRunAt(times)
    return {
      ...task,
      view: {
        ...view,
        open,
        schedule: withoutPastSkips(times),
        nextAt: Number.isFinite(nextAt) ? nextAt : null,
      },
    }
  })
}

/** Returns the cursor that continues after a task. */
export function cursorOf({ range, id }: RecordKey): string {
  return `${range}/${id}`
}

/** Parses a task cursor. Throws INVALID. */
export function parseTaskCursor(after: string): RecordKey {
  const [, range, id] = /^(\d{1,5})\/(.{1,255})$/.exec(after) ?? []
  if (range === undefined || id === undefined) {
    throw new CarillonError(
      'INVALID',
      `after is "${after}". Expected the cursor returned with the previous page.`,
      { field: 'after' },
    )
  }
  return { range: Number(range), id }
}

/** A sentinel that sorts after every task ID. */
export const LAST_ID = '~~'

export function notFound(id: string): CarillonError {
  const what = parseRunId(id) === undefined ? 'task' : 'run'
  return new CarillonError(
    'NOT_FOUND',
    `Cannot find ${what} "${id}". It never existed, or it has finished and is no longer retained.`,
  )
}

/** Returns false for history entries that record skipped occurrences, for which no run existed. */
function isRun({ error }: RunView): boolean {
  return error === undefined || !('from' in error)
}

/**
 * Removes the other outcomes of runs that have completed. Both sides of a partition can end an at-least-once run. The
 * completion wins the merge, although the other outcome may be the newer history entry.
 */
function withoutOverriddenEnds(ends: readonly RunView[]): RunView[] {
  const completedIds = new Set(ends.filter(({ state }) => state === 'completed').map(({ id }) => id))
  return ends.filter(({ id, state }) => state === 'completed' || !completedIds.has(id))
}

function isRunning({ state }: Pick<RunView, 'state'>): boolean {
  return state === 'running'
}

/**
 * Whether a workflow run is waiting or blocked. The task's own state does not show this if the task is paused or
 * recurring.
 */
function hasWaitingWorkflow({ open }: TaskView): boolean {
  return open.some(
    ({ state, startedAt, held }) => (state === 'waiting' && startedAt !== null) || held !== undefined,
  )
}

export function taskPredicate({
  state,
  name,
  tag,
  tenant,
  key,
  whole,
}: TaskFilter): (task: TaskView) => boolean {
  const isKeyed = key === undefined ? undefined : keyPredicate(key)
  // Hide finished tasks that are retained only for deduplication. Tasks with a long `keyTtl` stay visible, because
  // earlier releases listed them.
  const isDone = (task: TaskView): boolean =>
    isHiddenAsEnded(task, { state, tag, key }) &&
    (task.policy.backfill !== undefined ||
      (task.keyTtlMs === undefined ? generatedAt(task.id) !== undefined : task.keyTtlMs <= KEY_TTL_MS))
  return task =>
    !isBulkHandler(task.name) &&
    (whole === true || !isDone(task)) &&
    (state === undefined ||
      task.state === state ||
      (state === 'waiting' && hasWaitingWorkflow(task)) ||
      (state === 'running' && task.open.some(isRunning))) &&
    (name === undefined || task.name === name) &&
    (tag === undefined || task.policy.tags.includes(tag)) &&
    (tenant === undefined || task.tenant === tenant) &&
    isKeyed?.(task) !== false
}

// --- An in-memory LRU buffer of recent `run.log()` lines

interface LogLine {
  readonly run: string
  readonly at: number
  readonly line: string
}

/** The limit on all buffered lines together, in characters. */
const RECENT_LOG_CHARS_MAX = 1024 * 1024
/** The memory of a line's object and run ID, expressed in characters. */
const LOG_LINE_OVERHEAD = 100

export class RecentLogs implements EventReader {
  readonly #tasksMax: number
  readonly #linesMax: number
  /** Ordered from least to most recently written. */
  readonly #byTask = new Map<string, LogLine[]>()
  #chars = 0

  constructor(tasksMax: number, linesMax: number) {
    this.#tasksMax = tasksMax
    this.#linesMax = linesMax
  }

  read(event: RecordedEvent): void {
    if (event.type !== 'log') return
    const { task, run, at, line } = event
    const lines = this.#byTask.get(task) ?? []
    this.#byTask.delete(task)
    lines.push({ run, at, line })
    this.#chars += LOG_LINE_OVERHEAD + line.length
    if (lines.length > this.#linesMax) this.#subtract(lines.splice(0, 1))
    this.#byTask.set(task, lines)
    while (this.#byTask.size > this.#tasksMax || this.#chars > RECENT_LOG_CHARS_MAX) {
      const [oldest, evicted] = this.#byTask.entries().next().value as [string, LogLine[]]
      this.#byTask.delete(oldest)
      this.#subtract(evicted)
    }
  }

  #subtract(lines: readonly LogLine[]): void {
    for (const { line } of lines) this.#chars -= LOG_LINE_OVERHEAD + line.length
  }

  /** Returns the lines of a task or of one run, oldest first. */
  of(taskId: string, runId: string | undefined): LogLine[] {
    const lines = this.#byTask.get(taskId) ?? []
    return runId === undefined ? [...lines] : lines.filter(each => each.run === runId)
  }
}

/**
 * Returns the run that decides a task's result. `newestFirst` is sorted by scheduled time. If a task has moved to an earlier
 * time, its unstarted run was cancelled, but the run that has ended since then is the outcome.
 */
function decidingRunOf<T>(
  newestFirst: readonly T[],
  runOf: (each: T) => Pick<Run, 'state' | 'endedAt' | 'instant'>,
): T | undefined {
  const [newest] = newestFirst
  if (newest === undefined) return undefined
  const { state, endedAt, instant } = runOf(newest)
  if (state !== 'cancelled' || endedAt >= instant) return newest
  return newestFirst.find(each => runOf(each).endedAt > endedAt && runOf(each).instant >= endedAt) ?? newest
}
