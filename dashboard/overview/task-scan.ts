/**
 * Finds the failing recurring tasks and the next upcoming tasks among all tasks. No index lists them, so the nodes read
 * every task. They send only the recurring tasks, and the one-off tasks that are earlier than those already found.
 */

import type { TaskView } from '../../src/model/task/views.ts'
import type { Page } from '../data/mesh.ts'
import { failingTasks } from './issues.ts'

export interface ScannedTasks {
  readonly failing: readonly TaskView[]
  /** The tasks that run next, earliest first. */
  readonly upcoming: readonly TaskView[]
}

type ListTasks = (horizon: number, after: string | undefined) => Promise<Page<TaskView>>

const UPCOMING_MAX = 1000
const HORIZON_MAX = Date.UTC(10_000, 0)
/** A scan is followed by a pause of this many times its duration, which limits the load on the nodes. */
const PAUSE_FACTOR = 10

export class TaskScan {
  #latest: Promise<ScannedTasks> | undefined
  #pausedUntil = 0

  /** Returns the previous outcome during the pause after a scan. */
  async load(list: ListTasks, signal: AbortSignal): Promise<ScannedTasks> {
    const startedAt = Date.now()
    if (this.#latest !== undefined && startedAt < this.#pausedUntil) return this.#latest
    this.#latest = scanTasks(list, startedAt)
    try {
      return await this.#latest
    } finally {
      if (!signal.aborted) this.#pausedUntil = Date.now() + PAUSE_FACTOR * (Date.now() - startedAt)
    }
  }

  endPause(): void {
    this.#pausedUntil = 0
  }
}

export async function scanTasks(list: ListTasks, now: number): Promise<ScannedTasks> {
  const failing: TaskView[] = []
  let upcoming: TaskView[] = []
  let after: string | undefined
  do {
    const horizon = Math.min(HORIZON_MAX, Math.ceil(upcoming[UPCOMING_MAX - 1]?.nextAt ?? HORIZON_MAX))
    const page: Page<TaskView> = await list(horizon, after)
    failing.push(...failingTasks(page.items))
    const found = page.items.filter(({ nextAt, state }) => (nextAt ?? 0) > now && state !== 'paused')
    upcoming = [...upcoming, ...found].sort((a, b) => (a.nextAt ?? 0) - (b.nextAt ?? 0))
    upcoming.splice(UPCOMING_MAX)
    after = page.after ?? undefined
  } while (after !== undefined)
  return { failing, upcoming }
}
