/**
 * Tracks the recurring `broadcast()` calls of this process that have no `id` or `key`. Equal calls share one task.
 *
 * A program for version 0.4.0 cancels its broadcasts when it shuts down, and expects those of its other processes to
 * continue. A program for 0.5.0 expects a cancellation to end the task everywhere. The cancellation therefore takes effect,
 * but a process that closes right afterwards schedules the task again if another process has made the same call.
 *
 * A process announces each call as a handler that accepts broadcasts and gets no runs. The announcement thus appears in
 * `status().processes`, and ends with the process.
 */

import { printable } from '../../lib/text.ts'
import { BROADCAST_ID_PREFIX, broadcastCallHandlerOf } from '../../model/task/record-kind.ts'
import type { StatusView, TaskView } from '../../model/task/views.ts'
import type { Timer } from '../../ports/clock.ts'
import type { Worker, WorkerClock } from '../workers/worker.ts'

interface RecurringBroadcastsParts {
  readonly clock: WorkerClock
  readonly worker: Pick<Worker, 'addIdle' | 'removeIdle'>
  /** This process's label in `status().processes`. */
  readonly label: string
  status(signal?: AbortSignal): Promise<StatusView>
  tasksOf(name: string): AsyncIterable<TaskView>
  warn(line: string): void
}

type Reschedule = (signal: AbortSignal) => Promise<unknown>

interface BroadcastCall {
  readonly reschedule: Reschedule
  /** When this process cancelled the task, in epoch ms. */
  cancelledAt?: number
}

/** A cancellation this long before `close()` counts as part of the shutdown. */
const SHUTDOWN_MS = 60_000
const RESCHEDULE_TIMEOUT_MS = 5000
/** Further calls are not tracked, because every hello message lists the announcements. */
export const TRACKED_CALLS_MAX = 100
/** The first check waits for the other calls of the startup. Later checks wait for the end of a rolling deploy. */
const CHECK = { firstMs: 3000, intervalMs: 60_000, countMax: 30 }
const CHECKED_TASKS_MAX = 1000
const NAMED_TASKS_MAX = 10

export class RecurringBroadcasts {
  readonly #parts: RecurringBroadcastsParts
  readonly #calls = new Map<string, BroadcastCall>()
  /** The timer of the latest check, by handler name. */
  readonly #checks = new Map<string, Timer>()
  #isStopped = false

  constructor(parts: RecurringBroadcastsParts) {
    this.#parts = parts
  }

  scheduled(id: string, name: string, reschedule: Reschedule): void {
    if (this.#isStopped || (this.#calls.size >= TRACKED_CALLS_MAX && !this.#calls.has(id))) return
    this.#calls.set(id, { reschedule })
    this.#parts.worker.addIdle(broadcastCallHandlerOf(id))
    if (!this.#checks.has(name)) this.#checkAfter(CHECK.firstMs, name, new Set(), CHECK.countMax)
  }

  /** `hadEffect` is false if the task had already ended. */
  cancelled(id: string, hadEffect: boolean): void {
    const call = this.#calls.get(id)
    if (call === undefined) return
    if (hadEffect) call.cancelledAt = this.#parts.clock.now()
    this.#parts.worker.removeIdle(broadcastCallHandlerOf(id))
  }

  /** Ensures that this process does not schedule the task again. */
  forget(id: string): void {
    if (this.#calls.delete(id)) this.#parts.worker.removeIdle(broadcastCallHandlerOf(id))
  }

  /** Schedules the tasks again that the shutdown has cancelled for other processes. Returns undefined if there are none. */
  close(): Promise<void> | undefined {
    const { clock, warn } = this.#parts
    this.stop()
    const since = clock.now() - SHUTDOWN_MS
    const cancelled = [...this.#calls].filter(([, { cancelledAt }]) => (cancelledAt ?? -Infinity) >= since)
    if (cancelled.length === 0) return undefined
    const timeout = new AbortController()
    const timer = clock.setTimer(RESCHEDULE_TIMEOUT_MS, () => timeout.abort())
    return this.#reschedule(cancelled, timeout.signal)
      .catch(({ message }: Error) =>
        warn(
          printable(
            `This process has cancelled the recurring broadcasts ${cancelled.map(([id]) => id).join(', ')} for all processes, and could not schedule them again. ${message}`,
          ),
        ),
      )
      .finally(() => timer.cancel())
  }

  stop(): void {
    this.#isStopped = true
    for (const timer of this.#checks.values()) timer.cancel()
  }

  async #reschedule(calls: ReadonlyArray<[string, BroadcastCall]>, signal: AbortSignal): Promise<void> {
    const status = await this.#parts.status(signal)
    for (const [id, { reschedule }] of calls) if (this.#isUsedElsewhere(status, id)) await reschedule(signal)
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
