/** Validates the pages of `run.each()`, and finds a loop's position in a page that was fetched again. */

import { inspect } from 'node:util'
import { CarillonError } from '../../errors.ts'
import { hash64Hex } from '../../lib/hash.ts'
import { serializeJson } from '../../model/task/json-value.ts'

/** One page of a `run.each()` loop. */
export interface EachPage<Item, Cursor = unknown> {
  /** The page's items, in a stable order. The array may be empty. */
  readonly items: readonly Item[]
  /** The cursor of the next page, as a JSON value of up to 64 KiB. `undefined` or `null` ends the loop. */
  readonly cursor?: Cursor | null | undefined
}

/** Options for `run.each()`. */
export interface EachOptions<Item> {
  /**
   * Identifies an item, so that a resumed loop finds its position in a page that has changed. `once()` and
   * `fetchOnce()` derive their idempotency keys from this value.
   * @default the item's `id` or `_id`, or else the whole item as JSON
   */
  readonly key?: ((item: Item) => unknown) | undefined
}

/** A position in a page, with checksums of the finished items, the current item and the later items. */
export interface Bookmark {
  readonly index: number
  readonly finished: number
  readonly current: number
  readonly later: number
  readonly laterCount: number
}

/** An item in a checkpoint. */
export interface StoredItem {
  readonly json: string
  /** What the `key` option returned. That function may not accept the item's JSON form. */
  readonly keyText?: string
}

const CHECKSUM_MODULUS = 2 ** 48
const CURSOR_BYTES_MAX = 64 * 1024
const ITEM_BYTES_MAX = 64 * 1024

export function loopError(loop: string, problem: string): CarillonError {
  return Object.assign(new CarillonError('INVALID', `run.each("${loop}") ${problem}`), { retryable: false })
}

export class LoopPage<Item> {
  readonly items: readonly Item[]
  /** The next page's cursor as JSON, or undefined on the last page. */
  readonly cursor: string | undefined
  /** Identifies the page's first item. */
  readonly start: string
  /** Identifies the page's length and its last item. */
  readonly end: string
  readonly #key: (item: Item) => unknown
  readonly #restored: { readonly index: number; readonly keyText?: string | undefined } | undefined
  /** The checksum of each prefix of the page. Most pages finish without a bookmark and never need these. */
  #prefixSums: number[] | undefined
  #identities: string[] | undefined

  constructor(
    loop: string,
    page: EachPage<Item>,
    key: (item: Item) => unknown = defaultKey,
    restored?: { readonly index: number; readonly keyText?: string | undefined },
  ) {
    this.#restored = restored
    if (!Array.isArray(page?.items))
      throw loopError(loop, 'received a page without an `items` array. Return { items, cursor }.')
    // The body may remove finished items from the original array.
    this.items = [...page.items]
    this.#key = key
    this.start = String(this.#hashAt(0))
    this.end = `${this.items.length} ${this.#hashAt(this.items.length - 1)}`
    if (page.cursor === undefined || page.cursor === null) return
    try {
      this.cursor = serializeJson(page.cursor, 'cursor', CURSOR_BYTES_MAX)
    } catch (error) {
      throw loopError(loop, `cannot store the cursor: ${(error as CarillonError).message}`)
    }
    // The JSON form of an invalid date in some libraries is null.
    if (this.cursor === 'null')
      throw loopError(loop, 'cannot store the cursor, because its toJSON() returns null.')
  }

  /** Identifies an item for its side effects. Equal items are numbered. `number` is the number of this page. */
  identify(index: number, number: number): { identity: string; isStable: boolean } {
    if (this.#identities === undefined) {
      const counts = new Map<string, number>()
      this.#identities = Array.from(this.items.keys(), at => {
        const text = this.#keyTextAt(at)
        counts.set(text, (counts.get(text) ?? 0) + 1)
        return `${counts.get(text)} ${text}`
      })
    }
    const item = this.items[index]
    const hasId = this.#key !== defaultKey || !Object.is(defaultKey(item), item)
    // An ID stays valid if its row moves to another page. A plain value, such as an amount, can occur in many pages.
    return {
      identity: `${hasId ? '' : number} ${this.#identities[index]}`,
      isStable: hasId || Object(item) !== item,
    }
  }

  /** Returns null if the item cannot be stored. */
  serialize(index: number): StoredItem | null {
    try {
      const json = serializeJson(this.items[index], 'item', ITEM_BYTES_MAX)
      return this.#key === defaultKey ? { json } : { json, keyText: this.#keyTextAt(index) }
    } catch {
      return null
    }
  }

  /** Returns the position of the bookmarked item, or -1 if the item is gone. */
  indexOf({ current }: Pick<Bookmark, 'current'>): number {
    return this.items.findLastIndex((_, at) => this.#checksum(at, 1) === current)
  }

  bookmark(index: number): Bookmark {
    const laterCount = this.items.length - index - 1
    return {
      index,
      finished: this.#checksum(0, index),
      current: this.#checksum(index, 1),
      later: this.#checksum(index + 1, laterCount),
      laterCount,
    }
  }

  /**
   * Returns where to resume, and whether the bookmarked item is there. A position is safe if all unfinished items
   * follow it, or if only finished items precede it. Returns undefined if the page must start again.
   */
  find({
    index,
    finished,
    current,
    later,
    laterCount,
  }: Bookmark): { index: number; isSameItem: boolean } | undefined {
    const isCurrent = (at: number): boolean => this.#checksum(at, 1) === current
    const startsLater = (at: number): boolean => this.#checksum(at, laterCount) === later
    const startsUnfinished = (at: number): boolean => isCurrent(at) && startsLater(at + 1)
    const moved = startsUnfinished(index) ? index : this.items.findIndex((_, at) => startsUnfinished(at))
    if (moved >= 0) return { index: moved, isSameItem: true }
    const isGone = this.indexOf({ current }) < 0
    const laterAt = isGone && laterCount > 0 ? this.items.findIndex((_, at) => startsLater(at)) : -1
    const item = this.items[index]
    const isKeyedByContent = typeof item === 'object' && item !== null && this.#key(item) === item
    // The page has not shifted, so an item without an ID was edited in place.
    if (isKeyedByContent && laterAt === index + 1) return { index, isSameItem: true }
    if (this.#checksum(0, index) === finished) return { index, isSameItem: isCurrent(index) }
    if (laterAt === 0 || isCurrent(0)) return { index: 0, isSameItem: isCurrent(0) }
    // Without an ID, an item that seems to be gone may have been edited and moved.
    const hasIds =
      laterAt > 0 && this.items.every(each => typeof each !== 'object' || this.#key(each) !== each)
    return hasIds ? { index: laterAt, isSameItem: false } : undefined
  }

  /** Returns a checksum that ignores the order of the items, or NaN if the page is too short. */
  #checksum(from: number, count: number): number {
    if (this.#prefixSums === undefined) {
      const sums = [0]
      for (const at of this.items.keys()) sums.push(((sums[at] ?? 0) + this.#hashAt(at)) % CHECKSUM_MODULUS)
      this.#prefixSums = sums
    }
    const difference = (this.#prefixSums[from + count] ?? Number.NaN) - (this.#prefixSums[from] ?? Number.NaN)
    return (difference + CHECKSUM_MODULUS) % CHECKSUM_MODULUS
  }

  #hashAt(index: number): number {
    return Number.parseInt(hash64Hex(this.#keyTextAt(index)).slice(0, 12), 16)
  }

  #keyTextAt(index: number): string {
    if (this.#restored?.index === index && this.#restored.keyText !== undefined) return this.#restored.keyText
    const item = this.items[index]
    const key = item === undefined ? undefined : this.#key(item)
    const json = toJson(key, (_, value) => (typeof value === 'bigint' ? String(value) : value))
    // JSON cannot distinguish maps or circular objects.
    return json === undefined || json === '{}' ? inspect(key) : json
  }
}

function defaultKey(item: unknown): unknown {
  if (typeof item !== 'object' || item === null) return item
  return ('id' in item ? item.id : '_id' in item ? item._id : undefined) ?? item
}

function toJson(value: unknown, replacer?: (key: string, value: unknown) => unknown): string | undefined {
  try {
    return JSON.stringify(value, replacer)
  } catch {
    return undefined
  }
}
