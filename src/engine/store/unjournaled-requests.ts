/**
 * Remembers the commands that found their task already finished. A request is journaled with a task's record, and such a
 * task has none. These requests are therefore journaled when the ID is used again. Otherwise, a cancel that is repeated
 * after a crash or a failover would cancel the new task.
 */

import type { RequestDedupEntry } from '../../model/task/change.ts'

const NO_REQUESTS: readonly RequestDedupEntry[] = []

export class UnjournaledRequests {
  readonly #windowMs: number
  /** The requests by task ID. Each map collects for one window, and is retained for another. */
  #current = new Map<string, RequestDedupEntry[]>()
  #previous = new Map<string, RequestDedupEntry[]>()
  #rotatedAt = Number.NEGATIVE_INFINITY

  constructor(windowMs: number) {
    this.#windowMs = windowMs
  }

  add(taskId: string, request: RequestDedupEntry, now: number): void {
    this.#rotate(now)
    const requests = this.#current.get(taskId)
    if (requests === undefined) this.#current.set(taskId, [request])
    else requests.push(request)
  }

  /** Removes and returns the task's requests. */
  take(taskId: string, now: number): readonly RequestDedupEntry[] {
    if (this.#current.size + this.#previous.size === 0) return NO_REQUESTS
    this.#rotate(now)
    return [this.#previous, this.#current].flatMap(byTask => {
      const requests = byTask.get(taskId) ?? NO_REQUESTS
      byTask.delete(taskId)
      return requests
    })
  }

  #rotate(now: number): void {
    const elapsedMs = Math.abs(now - this.#rotatedAt)
    if (elapsedMs < this.#windowMs) return
    this.#previous = elapsedMs < 2 * this.#windowMs ? this.#current : new Map()
    this.#current = new Map()
    this.#rotatedAt = now
  }
}
