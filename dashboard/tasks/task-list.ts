/**
 * The model of the infinitely scrolling task list. Pages load on demand, and only the displayed fields are retained.
 * The server applies the filters and the search text.
 */

import type { QueueState } from '../../src/model/task/controls/queues.ts'
import type { Schedule } from '../../src/model/task/schedule/schedule.ts'
import type { TaskSearchPage } from '../../src/model/task/search.ts'
import type { TaskState } from '../../src/model/task/states.ts'
import type { TaskView } from '../../src/model/task/views.ts'
import type { Mesh, TasksFilter } from '../data/mesh.ts'
import { isFailing } from '../overview/issues.ts'
import { labelOf, payloadBeside } from '../parts/labels.ts'
import { findMatch, type Match } from '../parts/match.tsx'
import { queueStateOfView } from './task-filter.ts'

export interface TaskRow {
  readonly id: string
  readonly label: string
  readonly name: string
  readonly state: TaskState
  readonly schedule: Schedule
  readonly nextAt: number | null
  readonly lastAt: number | null
  readonly queueState: QueueState | undefined
  /** True if the task also counts as queued, because a further run waits. */
  readonly hasQueuedRun: boolean
  /** The shortened payload, or '' if the label shows it. */
  readonly payload: string
  /** Where the task contains the search text. */
  readonly match: Match | undefined
  /** The latest error message, or ''. */
  readonly error: string
  /** The number of consecutive failed runs, up to and including the latest run. */
  readonly failures: number
}

const PAGE_SIZE = 500
/** The page size when more than one normal page of rows is needed. */
const LARGE_PAGE_SIZE = 1000

/** A sorted list needs all its rows in the browser. */
export const SORTED_ROWS_MAX = 50_000

type Comparison = (a: TaskRow, b: TaskRow) => number
const COLLATOR = new Intl.Collator('en', { numeric: true })
export const TASK_ORDERS: Readonly<Record<string, Comparison>> = {
  'next run': byNextRun,
  task: (a, b) => COLLATOR.compare(a.label, b.label),
  handler: (a, b) => COLLATOR.compare(a.name, b.name) || byNextRun(a, b),
  state: (a, b) => COLLATOR.compare(a.queueState ?? a.state, b.queueState ?? b.state) || byNextRun(a, b),
}

export class TaskList {
  readonly #mesh: Pick<Mesh, 'tasks' | 'searchTasks'>
  readonly #filter: TasksFilter
  readonly #onChange: () => void
  readonly #stopController = new AbortController()
  #nextPageCursor: string | undefined
  #pageRequest: Promise<void> | undefined
  readonly search: string
  rows: TaskRow[] = []
  /** The number of tasks examined, including those that do not match the search. */
  seen = 0
  /** The fraction of all tasks that the search has covered. */
  progress = 0
  /** True once the last page has been loaded. */
  isWhole = false
  error: unknown
  /** The time from which a reload keeps the nodes busy for at most a tenth of the time. */
  reloadableAt = 0
  #loadingMs = 0
  readonly #order: Comparison | undefined

  constructor(
    mesh: Pick<Mesh, 'tasks' | 'searchTasks'>,
    filter: TasksFilter,
    part: string,
    changed: () => void,
    order?: Comparison,
  ) {
    this.#order = order
    this.#mesh = mesh
    this.#filter = filter
    this.search = part.trim()
    this.#onChange = changed
  }

  /** Loads pages until the list has `wanted` rows or no tasks remain. A sorted list loads more. */
  fill(wanted: number): Promise<void> {
    const count = this.#order === undefined ? wanted : Math.max(wanted, SORTED_ROWS_MAX)
    if (this.#pageRequest !== undefined) return this.#pageRequest.then(() => this.fill(count))
    if (this.isWhole || this.rows.length >= count || this.#stopController.signal.aborted)
      return Promise.resolve()
    this.#pageRequest = this.#readPage(
      count - this.rows.length > PAGE_SIZE ? LARGE_PAGE_SIZE : PAGE_SIZE,
    ).finally(() => {
      this.#pageRequest = undefined
    })
    return this.#pageRequest.then(() => (this.error === undefined ? this.fill(count) : undefined))
  }

  /** Updates a task's row. Removes the row if `task` is null or no longer matches the state filter. */
  put(id: string, task: TaskView | null): void {
    const at = this.rows.findIndex(row => row.id === id)
    // A late update of a stopped list would make the view show that list again.
    if (at < 0 || this.#stopController.signal.aborted) return
    const row = task === null ? undefined : rowOf(task, this.search)
    const { state = row?.state, queueState = row?.queueState } = this.#filter
    const isCounted =
      row?.queueState === queueState || (queueState === 'queued' && row?.hasQueuedRun === true)
    if (row === undefined || row.state !== state || !isCounted) this.rows = this.rows.toSpliced(at, 1)
    else this.rows = this.rows.with(at, row)
    this.#sort()
    this.#onChange()
  }

  stop(): void {
    this.#stopController.abort()
  }

  /** Without a chosen order, only a list that fits in one page is sorted. Other lists keep the server's order. */
  #sort(): void {
    const isNewestFirst = this.search !== ''
    if (this.#order !== undefined) this.rows.sort(this.#order)
    else if (this.isWhole && this.seen <= PAGE_SIZE && !isNewestFirst) this.rows.sort(byNextRun)
  }

  async #fetchPage(limit: number, signal: AbortSignal): Promise<TaskSearchPage> {
    const cursor = this.#nextPageCursor
    if (this.search !== '')
      return await this.#mesh.searchTasks({ ...this.#filter, text: this.search, limit, cursor, signal })
    const { items, after } = await this.#mesh.tasks(this.#filter, limit, cursor, signal)
    return { tasks: items, cursor: after, scanned: items.length, progress: 0 }
  }

  async #readPage(limit: number): Promise<void> {
    const { signal } = this.#stopController
    const startedAt = Date.now()
    try {
      const { tasks, cursor, scanned, progress } = await this.#fetchPage(limit, signal)
      this.rows = [...this.rows, ...tasks.map(task => rowOf(task, this.search))]
      this.#loadingMs += Date.now() - startedAt
      this.reloadableAt = Date.now() + 9 * this.#loadingMs
      this.seen += scanned
      this.progress = progress
      this.#nextPageCursor = cursor ?? undefined
      this.isWhole = cursor === null
      this.error = undefined
      this.#sort()
    } catch (error) {
      if (signal.aborted) return
      this.error = error
    }
    this.#onChange()
  }
}

function byNextRun(a: TaskRow, b: TaskRow): number {
  const [first, second] = [a.nextAt ?? Number.POSITIVE_INFINITY, b.nextAt ?? Number.POSITIVE_INFINITY]
  return first === second ? a.id.localeCompare(b.id) : first - second
}

function rowOf(task: TaskView, search: string): TaskRow {
  const { id, name, state, schedule, nextAt, lastAt, open, lastRun } = task
  const failures = isFailing(lastRun) ? (lastRun?.failures ?? 0) : 0
  const label = labelOf(task)
  const error = task.errorMessage ?? open.at(-1)?.error?.message ?? lastRun?.errorMessage ?? ''
  const texts = { label, payload: payloadBeside(label, task.payload), error }
  return {
    id,
    name,
    state,
    queueState: queueStateOfView(task, Date.now()),
    hasQueuedRun: state !== 'paused' && open.some(run => run.state === 'queued'),
    schedule,
    nextAt,
    lastAt,
    failures,
    match: findMatch({ key: task.key, payload: task.payload, meta: task.meta, error, id }, search),
    ...texts,
  }
}
