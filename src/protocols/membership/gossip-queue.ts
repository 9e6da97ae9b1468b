/**
 * A bounded queue of gossip updates. A new update replaces an earlier one with the same key. The least-sent updates go
 * first (SWIM, section 4.1), and each is removed after O(log N) sends. A full queue drops the most-sent update. Members
 * that missed it catch up in a full state exchange.
 */

interface Item {
  readonly bytes: Uint8Array
  sent: number
}

export class GossipQueue {
  readonly #itemsMax: number
  readonly #onAdded: () => void
  /** Updates grouped by send count. Each group is in insertion order. */
  readonly #rounds: Map<string, Item>[] = []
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
    if (this.#sendCounts.size >= this.#itemsMax) this.#dropOne()
    this.#round(0).set(key, { bytes, sent: 0 })
    this.#sendCounts.set(key, 0)
    this.#onAdded()
  }

  delete(key: string): void {
    const sendCount = this.#sendCounts.get(key)
    if (sendCount === undefined) return
    this.#rounds[sendCount]?.delete(key)
    this.#sendCounts.delete(key)
  }

  /** Returns the updates for one frame, up to `bytesMax`, and increments their send counts. */
  take(bytesMax: number, countMax: number, transmissionsMax: number): Uint8Array[] {
    const taken: [string, Item][] = []
    let left = bytesMax
    for (const round of this.#rounds) {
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
      this.#round(item.sent).set(key, item)
      this.#sendCounts.set(key, item.sent)
    }
    return taken.map(([, item]) => item.bytes)
  }

  #round(sent: number): Map<string, Item> {
    while (this.#rounds.length <= sent) this.#rounds.push(new Map())
    return this.#rounds[sent] as Map<string, Item>
  }

  #dropOne(): void {
    const round = this.#rounds.findLast(round => round.size > 0)
    for (const key of round?.keys() ?? []) {
      this.delete(key)
      return
    }
  }
}
