/** A sorted set of entry keys in memory. ZooKeeper has no range reads, and lists children in no order. */

import { fromLatin1, toLatin1 } from '../../../../lib/bytes.ts'
import { partitionPoint } from '../../../../lib/collections/partition-point.ts'
import type { CursorOptions } from '../../../../ports/store.ts'
import type { SlotArea } from '../records/driver.ts'
import { keyOf } from './layout.ts'

export class SortedKeys {
  /** The first letter of each key's area, followed by the key in Latin-1. These strings sort like the bytes. */
  readonly #items: string[]

  /** `names` are the names of znodes (layout.ts). */
  constructor(names: readonly string[]) {
    this.#items = names.map(name => name[0] + toLatin1(keyOf(name))).sort()
  }

  has(area: SlotArea, key: Uint8Array): boolean {
    const item = itemOf(area, key)
    return this.#items[this.#countBefore(item)] === item
  }

  set(area: SlotArea, key: Uint8Array, exists: boolean): void {
    const item = itemOf(area, key)
    const at = this.#countBefore(item)
    if (exists === (this.#items[at] === item)) return
    if (exists) this.#items.splice(at, 0, item)
    else this.#items.splice(at, 1)
  }

  /** Returns up to `max` keys from the start of the range, or from its end with `reverse`. */
  page(area: SlotArea, { gte, lt, reverse }: CursorOptions, max: number): Uint8Array[] {
    const [from, to] = [this.#countBefore(itemOf(area, gte)), this.#countBefore(itemOf(area, lt))]
    const items = reverse
      ? this.#items.slice(Math.max(from, to - max), to).reverse()
      : this.#items.slice(from, Math.min(to, from + max))
    return items.map(item => fromLatin1(item.slice(1)))
  }

  #countBefore(item: string): number {
    return partitionPoint(this.#items.length, i => (this.#items[i] as string) < item)
  }
}

function itemOf(area: SlotArea, key: Uint8Array): string {
  return area[0] + toLatin1(key)
}
