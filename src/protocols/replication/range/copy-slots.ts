/**
 * Paces the ranges that a member copies from one sender (docs/internals/replication.md, rule 8). Chunks share a
 * connection with calls and probes, so every queued chunk delays those. The limit is per sender, so that an unreachable
 * sender delays no other copies.
 *
 * The number of concurrent copies follows the queueing delay. It grows with each chunk that arrives promptly, and
 * shrinks with each late chunk. Small ranges therefore move in batches that share frames and syncs, while a slow link or
 * a busy sender gets only a few requests.
 */

import type { CopyOptions, CopyReceiver } from './range-copy.ts'

export const WINDOW_MIN = 1
export const WINDOW_MAX = 32
/** The additional slots for urgent copies, because a copy of a large range holds its slot for a long time. */
export const URGENT_SLOTS = 1
/** A chunk is late if it takes this much longer than the sender's fastest chunk. */
const QUEUEING_MS_MAX = 200
/** How long a sender's other data keeps its copies alive without any chunk, as a multiple of `patienceMs`. */
const BUSY_SENDER_PATIENCE = 6

/**
 * `urgent` means that a caller waits for the copy. `ownerless` means that the range starts no runs until the copy ends.
 * The order is that of the queue.
 */
const PRIORITIES = ['urgent', 'ownerless', 'normal'] as const
export type CopyPriority = (typeof PRIORITIES)[number]

class SenderSlots {
  readonly active = new Set<CopyReceiver>()
  /** For each priority, the function that starts each waiting copy, in order of arrival. */
  readonly waiting = PRIORITIES.map(() => new Map<CopyReceiver, () => void>())
  window = WINDOW_MIN
  fastestChunkMs = Number.POSITIVE_INFINITY
  /** In monotonic ms. */
  lastChunkAt = Number.NEGATIVE_INFINITY
  lastFrameAt = Number.NEGATIVE_INFINITY

  /** Removes a copy from the queues from `rank` on. Returns the function that starts it, if it was waiting there. */
  dequeue(copy: CopyReceiver, rank = 0): (() => void) | undefined {
    const queue = this.waiting.find((each, i) => i >= rank && each.has(copy))
    const start = queue?.get(copy)
    queue?.delete(copy)
    return start
  }
}

export class CopySlots {
  readonly #concurrency: number
  readonly #senders = new Map<string, SenderSlots>()

  /** `concurrency` is the limit that memory allows. Each copy holds a chunk and a page of records on both sides. */
  constructor(concurrency = Number.POSITIVE_INFINITY) {
    this.#concurrency = concurrency
  }

  /** Calls `start` when the copy has a slot, which may be immediately. */
  acquire(copy: CopyReceiver, start: () => void): void {
    const slots = this.#senders.get(copy.from) ?? new SenderSlots()
    this.#senders.set(copy.from, slots)
    slots.waiting.at(-1)?.set(copy, start)
    this.#startWaiting(slots)
  }

  /** Raises the priority of a waiting copy. */
  prioritize(copy: CopyReceiver, priority: CopyPriority): void {
    const slots = this.#senders.get(copy.from)
    const rank = PRIORITIES.indexOf(priority)
    const start = slots?.dequeue(copy, rank + 1)
    if (slots === undefined || start === undefined) return
    slots.waiting[rank]?.set(copy, start)
    this.#startWaiting(slots)
  }

  /** Starts a waiting copy although no slot is free. */
  expedite(copy: CopyReceiver): void {
    const slots = this.#senders.get(copy.from)
    const start = slots?.dequeue(copy)
    if (start === undefined) return
    slots?.active.add(copy)
    start()
  }

  /** Call this when an active or waiting copy ends for any reason. */
  release(copy: CopyReceiver): void {
    const slots = this.#senders.get(copy.from)
    if (slots === undefined) return
    slots.active.delete(copy)
    slots.dequeue(copy)
    this.#startWaiting(slots)
    if (slots.active.size === 0 && slots.waiting.every(({ size }) => size === 0))
      this.#senders.delete(copy.from)
  }

  /** Adjusts the sender's window to the time that a requested chunk took. */
  chunkArrived({ from, firstRequestedAt }: CopyReceiver, now: number): void {
    const slots = this.#senders.get(from)
    if (slots === undefined) return
    const tookMs = now - firstRequestedAt
    slots.lastChunkAt = now
    slots.lastFrameAt = now
    slots.fastestChunkMs = Math.min(slots.fastestChunkMs, tookMs)
    if (tookMs > slots.fastestChunkMs + QUEUEING_MS_MAX) slots.window = Math.max(WINDOW_MIN, slots.window - 1)
    else if (slots.active.size >= slots.window) slots.window = Math.min(WINDOW_MAX, slots.window + 1)
    this.#startWaiting(slots)
  }

  /** Records a frame on the sender's `bulk` channel. The requested chunks may be queued behind it, or be part of it. */
  frameArrived(from: string, now: number): void {
    const slots = this.#senders.get(from)
    if (slots !== undefined) slots.lastFrameAt = now
  }

  /** Returns when the copy is abandoned. If a sender fails, all of its copies time out together. */
  timeoutOf({ from, lastProgressAt }: CopyReceiver, { patienceMs }: CopyOptions): number {
    const { lastChunkAt = lastProgressAt, lastFrameAt = lastProgressAt } = this.#senders.get(from) ?? {}
    return Math.min(
      Math.max(lastProgressAt, lastFrameAt) + patienceMs,
      Math.max(lastProgressAt, lastChunkAt) + BUSY_SENDER_PATIENCE * patienceMs,
    )
  }

  /**
   * Returns when the copy should repeat its request. While other chunks arrive, its chunk is probably queued behind them.
   * The request is still repeated in time to keep the sender from abandoning the copy.
   */
  retryTimeOf({ from, requestedAt }: CopyReceiver, { retryMs, patienceMs }: CopyOptions): number {
    const lastChunkAt = this.#senders.get(from)?.lastChunkAt ?? requestedAt
    return Math.max(requestedAt, Math.min(lastChunkAt, requestedAt + patienceMs / 2)) + retryMs
  }

  #startWaiting(slots: SenderSlots): void {
    for (const [rank, queue] of slots.waiting.entries()) {
      const limit = Math.min(this.#concurrency, slots.window + (rank === 0 ? URGENT_SLOTS : 0))
      for (const [copy, start] of queue) {
        if (slots.active.size >= limit) return
        queue.delete(copy)
        slots.active.add(copy)
        start()
      }
    }
  }
}
