/**
 * Tasks as a list that grows while somebody scrolls: pages are read as they are needed, and of each task only what a row shows is kept.
 * The server filters by state, handler and tag; a part of an id or a command is looked for here, in all pages.
 */

import type { Schedule } from '../src/model/task/schedule/schedule.ts'
import type { TaskState } from '../src/model/task/states.ts'
import type { TaskView } from '../src/model/task/views.ts'
import { labelOf } from './labels.ts'
import type { Mesh, TasksFilter } from './mesh.ts'
import { isFailing } from './needs.ts'
import { outcomeOf } from './outcomes.ts'

export interface TaskRow {
  readonly id: string
  readonly label: string
  readonly name: string
  readonly state: TaskState
  readonly schedule: Schedule
  readonly nextAt: number | null
  readonly lastAt: number | null
  /** Of the newest run that goes on. */
  readonly open: ReturnType<typeof outcomeOf> | null
  /** Runs of a recurring task that failed in a row, the latest included. */
  readonly failures: number
}

const PAGE = 500
/** While many are asked for. */
const LARGE_PAGE = 1000

export class TaskList {
  readonly #mesh: Pick<Mesh, 'tasks'>
  readonly #filter: TasksFilter
  readonly #given: string
  readonly #part: string
  readonly #changed: () => void
  readonly #ended = new AbortController()
  #after: string | undefined
  /** With that idempotency key: its task has another id. */
  #keyed: readonly TaskView[] | undefined
  #reading: Promise<void> | undefined
  rows: TaskRow[] = []
  /** Tasks that were read, also those that do not fit. */
  seen = 0
  isWhole = false
  error: unknown

  constructor(mesh: Pick<Mesh, 'tasks'>, filter: TasksFilter, part: string, changed: () => void) {
    this.#mesh = mesh
    this.#filter = filter
    this.#given = part
    this.#part = part.toLowerCase()
    this.#changed = changed
  }

  /** Reads until there are so many rows, or no more tasks. */
  fill(count: number): Promise<void> {
    if (this.#reading !== undefined) return this.#reading.then(() => this.fill(count))
    if (this.isWhole || this.rows.length >= count || this.#ended.signal.aborted) return Promise.resolve()
    this.#reading = this.#readPage(count - this.rows.length > PAGE ? LARGE_PAGE : PAGE).finally(() => {
      this.#reading = undefined
    })
    return this.#reading.then(() => (this.error === undefined ? this.fill(count) : undefined))
  }

  /** A task that has changed since it was read; null: it has ended. */
  put(id: string, task: TaskView | null): void {
    const at = this.rows.findIndex(row => row.id === id)
    if (at < 0) return
    const { state } = this.#filter
    if (task === null || (state !== undefined && task.state !== state)) this.rows = this.rows.toSpliced(at, 1)
    else this.rows = this.rows.with(at, rowOf(task))
    this.#order()
    this.#changed()
  }

  stop(): void {
    this.#ended.abort()
  }

  /** Few tasks are seen at once, and what comes soonest is what people look for; many stay in the order of the mesh. */
  #order(): void {
    if (this.isWhole && this.seen <= PAGE) this.rows.sort(soonest)
  }

  async #readPage(limit: number): Promise<void> {
    const { signal } = this.#ended
    try {
      if (this.#keyed === undefined) {
        const key = this.#given.trim()
        this.#keyed =
          key === '' ? [] : (await this.#mesh.tasks({ ...this.#filter, key }, PAGE, undefined, signal)).items
        this.rows = this.#keyed.map(rowOf)
      }
      const known = new Set(this.#keyed.map(({ id }) => id))
      const { items, after } = await this.#mesh.tasks(this.#filter, limit, this.#after, signal)
      const fits = (task: TaskView): boolean =>
        [task.id, labelOf(task)].some(text => text.toLowerCase().includes(this.#part))
      const fitting = items.filter(task => !known.has(task.id) && fits(task))
      this.rows = [...this.rows, ...fitting.map(rowOf)]
      this.seen += items.length
      this.#after = after ?? undefined
      this.isWhole = after === null
      this.error = undefined
      this.#order()
    } catch (error) {
      if (signal.aborted) return
      this.error = error
    }
    this.#changed()
  }
}

function soonest(a: TaskRow, b: TaskRow): number {
  const [first, second] = [a.nextAt ?? Number.POSITIVE_INFINITY, b.nextAt ?? Number.POSITIVE_INFINITY]
  return first === second ? a.id.localeCompare(b.id) : first - second
}

function rowOf(task: TaskView): TaskRow {
  const { id, name, state, schedule, nextAt, lastAt, open, lastRun } = task
  const newest = open.at(-1)
  const failures = isFailing(lastRun) ? (lastRun?.failures ?? 0) : 0
  const outcome = newest === undefined ? null : outcomeOf(newest)
  return { id, label: labelOf(task), name, state, schedule, nextAt, lastAt, open: outcome, failures }
}
