/**
 * Limits the ranges that a member copies from one sender concurrently. Each copy holds a chunk and a page of records on
 * both sides, and a new member would otherwise copy all of its ranges at once. The limit is per sender, so that an
 * unreachable sender delays no other copies.
 */

import type { CopyOptions, CopyReceiver } from './range-copy.ts'

interface SenderSlots {
  readonly active: Set<CopyReceiver>
  /** The function that starts each waiting copy, in order of arrival. */
  readonly waiting: Map<CopyReceiver, () => void>
  /** In monotonic ms. */
  lastChunkAt: number
}

export class CopySlots {
  readonly #concurrency: number
  readonly #senders = new Map<string, SenderSlots>()

  constructor(concurrency = Number.POSITIVE_INFINITY) {
    this.#concurrency = concurrency
  }

  /** Calls `start` when the copy has a slot, which may be immediately. */
  acquire(copy: CopyReceiver, start: () => void): void {
    if (this.#concurrency === Number.POSITIVE_INFINITY) return start()
    const slots = this.#senders.get(copy.from) ?? {
      active: new Set(),
      waiting: new Map(),
      lastChunkAt: Number.NEGATIVE_INFINITY,
    }
    this.#senders.set(copy.from, slots)
    slots.waiting.set(copy, start)
    this.#startWaiting(slots)
  }

  /** Starts a waiting copy without a slot. */
  expedite(copy: CopyReceiver): void {
    const waiting = this.#senders.get(copy.from)?.waiting
    const start = waiting?.get(copy)
    waiting?.delete(copy)
    start?.()
  }

  /** Call this when an active or waiting copy ends for any reason. */
  release(copy: CopyReceiver): void {
    const slots = this.#senders.get(copy.from)
    if (slots === undefined) return
    slots.active.delete(copy)
    slots.waiting.delete(copy)
    this.#startWaiting(slots)
    if (slots.active.size + slots.waiting.size === 0) this.#senders.delete(copy.from)
  }

  /** Keeps the waiting copies from timing out while their sender delivers chunks. If it fails, they all time out together. */
  progressed(from: string, now: number): void {
    const slots = this.#senders.get(from)
    if (slots === undefined) return
    slots.lastChunkAt = now
    for (const copy of slots.waiting.keys()) copy.lastProgressAt = now
  }

  /**
   * Returns when the copy should repeat its request. While other chunks arrive, its chunk is probably queued behind them,
   * and a duplicate would only lengthen that queue.
   */
  retryTimeOf({ from, requestedAt }: CopyReceiver, { retryMs, patienceMs }: CopyOptions): number {
    const lastChunkAt = this.#senders.get(from)?.lastChunkAt ?? requestedAt
    return Math.max(requestedAt, Math.min(lastChunkAt, requestedAt + patienceMs / 2)) + retryMs
  }

  #startWaiting({ active, waiting }: SenderSlots): void {
    for (const [copy, start] of waiting) {
      if (active.size >= this.#concurrency) return
      waiting.delete(copy)
      active.add(copy)
      start()
    }
  }
}
