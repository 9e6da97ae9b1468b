/**
 * A bounded queue of gossip updates. A new update replaces an earlier one with the same key. The least-sent updates go
 * first (SWIM, section 4.1), and each is removed after O(log N) sends. A full queue drops the most-sent update. Members
 * that missed it catch up in a full state exchange.
 */

interface QueuedUpdate {
  readonly bytes: Uint8Array
  sent: number
}

export class GossipQueue {
  readonly #itemsMax: number
  readonly #onAdded: () => void
  /** Updates grouped by send count. Each group is in insertion order. */
  readonly #updatesBySendCount: Map<string, QueuedUpdate>[] = []
  readonly #sendCounts = new Map<string, number>()

  /** `onAdded` is called for every added update. */
  constructor(itemsMax: number, onAdded: () => void = () => {}) {
    this.#itemsMax = itemsMax
    this.#onAdded = onAdded
  }

  get size(): number {
    return this.#sendCounts.size
  }

  put(key: string, bytes: Uint8Array): void {
    this.delete(key)
    if (this.#sendCounts.size >= this.#itemsMax) this.#dropMostSent()
    this.#updatesWithSendCount(0).set(key, { bytes, sent: 0 })
    this.#sendCounts.set(key, 0)
    this.#onAdded()
  }

  delete(key: string): void {
    const sendCount = this.#sendCounts.get(key)
    if (sendCount === undefined) return
    this.#updatesBySendCount[sendCount]?.delete(key)
    this.#sendCounts.delete(key)
  }

  /** Returns the updates for one frame, up to `bytesMax`, and increments their send counts. */
  take(bytesMax: number, countMax: number, transmissionsMax: number): Uint8Array[] {
    const taken: [string, QueuedUpdate][] = []
    let left = bytesMax
    for (const round of this.#updatesBySendCount) {
      for (const [key, item] of round) {
        if (taken.length >= countMax) break
        if (item.bytes.length > left) continue
        left -= item.bytes.length
        taken.push([key, item])
      }
    }
    for (const [key, item] of taken) {
      this.delete(key)
      item.sent++
      if (item.sent >= transmissionsMax) continue
      this.#updatesWithSendCount(item.sent).set(key, item)
      this.#sendCounts.set(key, item.sent)
    }
    return taken.map(([, item]) => item.bytes)
  }

  #updatesWithSendCount(sent: number): Map<string, QueuedUpdate> {
    while (this.#updatesBySendCount.length <= sent) this.#updatesBySendCount.push(new Map())
    return this.#updatesBySendCount[sent] as Map<string, QueuedUpdate>
  }

  #dropMostSent(): void {
    const round = this.#updatesBySendCount.findLast(round => round.size > 0)
    for (const key of round?.keys() ?? []) {
      this.delete(key)
      return
    }
  }
}
