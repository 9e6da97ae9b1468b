/**
 * Tracks the recurring `broadcast()` calls of this process that have no `id` or `key`. Equal calls share one task, so a
 * deploy that changes a call leaves the earlier task running. This class warns about tasks that no process has scheduled.
 *
 * A process announces each call as a handler that accepts broadcasts and gets no runs. The announcement thus appears in
 * `status().processes`, and ends with the process.
 */

import { BROADCAST_ID_PREFIX, broadcastCallHandlerOf } from '../../model/task/record-kind.ts'
import type { StatusView, TaskView } from '../../model/task/views.ts'
import type { Timer } from '../../ports/clock.ts'
import type { Worker, WorkerClock } from '../workers/worker.ts'

interface RecurringBroadcastsParts {
  readonly clock: WorkerClock
  readonly worker: Pick<Worker, 'addIdle' | 'removeIdle'>
  /** This process's label in `status().processes`. */
  readonly label: string
  status(): Promise<StatusView>
  tasksOf(name: string): AsyncIterable<TaskView>
  warn(line: string): void
}

/** Further calls are not tracked, because every hello message lists the announcements. */
export const TRACKED_CALLS_MAX = 100
/** The first check waits for the other calls of the startup. Later checks wait for the end of a rolling deploy. */
const CHECK = { firstMs: 3000, intervalMs: 60_000, countMax: 30 }
const CHECKED_TASKS_MAX = 1000
const NAMED_TASKS_MAX = 10

export class RecurringBroadcasts {
  readonly #parts: RecurringBroadcastsParts
  /** The IDs of the tasks that this process has scheduled. */
  readonly #calls = new Set<string>()
  /** The timer of the latest check, by handler name. */
  readonly #checks = new Map<string, Timer>()
  #isStopped = false

  constructor(parts: RecurringBroadcastsParts) {
    this.#parts = parts
  }

  scheduled(id: string, name: string): void {
    if (this.#isStopped || (this.#calls.size >= TRACKED_CALLS_MAX && !this.#calls.has(id))) return
    this.#calls.add(id)
    this.#parts.worker.addIdle(broadcastCallHandlerOf(id))
    if (!this.#checks.has(name)) this.#checkAfter(CHECK.firstMs, name, new Set(), CHECK.countMax)
  }

  cancelled(id: string): void {
    if (this.#calls.delete(id)) this.#parts.worker.removeIdle(broadcastCallHandlerOf(id))
  }

  stop(): void {
    this.#isStopped = true
    for (const timer of this.#checks.values()) timer.cancel()
  }

  #isUsedElsewhere({ processes = [] }: StatusView, id: string): boolean {
    return processes.some(
      ({ label, handlers }) => label !== this.#parts.label && handlers.includes(broadcastCallHandlerOf(id)),
    )
  }

  #checkAfter(ms: number, name: string, reported: Set<string>, checksLeft: number): void {
    if (this.#isStopped || checksLeft === 0) return
    const again = (): void => this.#checkAfter(CHECK.intervalMs, name, reported, checksLeft - 1)
    const check = (): void =>
      void this.#warnOfOldTasks(name, reported).then(isFinal => isFinal || again(), again)
    this.#checks.set(name, this.#parts.clock.setTimer(ms, check))
  }

  /** Names the handler's broadcasts that no running process has scheduled. Returns false if more may follow. */
  async #warnOfOldTasks(name: string, reported: Set<string>): Promise<boolean> {
    const { tasksOf, status, warn } = this.#parts
    const others: string[] = []
    let count = 0
    for await (const { id, policy } of tasksOf(name)) {
      const isBroadcast = id.startsWith(BROADCAST_ID_PREFIX) && policy.on === 'broadcast'
      if (isBroadcast && !this.#calls.has(id) && !reported.has(id)) others.push(id)
      if (++count === CHECKED_TASKS_MAX) break
    }
    // At the limit, the other tasks may be this process's untracked calls.
    if (others.length === 0 || this.#calls.size >= TRACKED_CALLS_MAX) return true
    const current = await status()
    const old = others.filter(id => !this.#isUsedElsewhere(current, id))
    for (const id of old) reported.add(id)
    if (old.length > 0 && !this.#isStopped) warn(oldTasksText(name, old))
    return old.length === others.length
  }
}

function oldTasksText(name: string, ids: readonly string[]): string {
  const more = ids.length > NAMED_TASKS_MAX ? ` and ${ids.length - NAMED_TASKS_MAX} more` : ''
  return `Handler "${name}" also has recurring broadcasts with other options or payloads, which keep running: ${ids.slice(0, NAMED_TASKS_MAX).join(', ')}${more}. If an earlier deploy has left them, cancel them. Give the broadcast an id, so that each deploy replaces the task.`
}
