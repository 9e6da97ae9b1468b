/** Validates the pages of `run.each()`, and finds a loop's position in a page that was fetched again. */

import { CarillonError } from '../../errors.ts'
import { hashText } from '../../model/task/derived-ids.ts'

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
   * Identifies an item, so that a resumed loop finds its position in a page that has changed.
   * @default the item's `id` or `_id`, or else the whole item as JSON
   */
  readonly key?: ((item: Item) => unknown) | undefined
}

/** A position in a page, with the hashes of the items on both sides and of the page's end. */
export interface Bookmark {
  readonly index: number
  readonly previous: string
  readonly next: string
  readonly end: string
}

const CURSOR_BYTES_MAX = 64 * 1024

export function loopError(loop: string, problem: string): CarillonError {
  return Object.assign(new CarillonError('INVALID', `run.each("${loop}") ${problem}`), { retryable: false })
}

export class LoopPage<Item> {
  readonly items: readonly Item[]
  /** The next page's cursor as JSON, or undefined on the last page. */
  readonly cursor: string | undefined
  /** Identifies the page's length and its last item. */
  readonly end: string
  readonly #key: (item: Item) => unknown

  constructor(loop: string, page: EachPage<Item>, key: (item: Item) => unknown = defaultKey) {
    if (!Array.isArray(page?.items))
      throw loopError(loop, 'received a page without an `items` array. Return { items, cursor }.')
    this.items = page.items
    this.#key = key
    this.end = `${this.items.length} ${this.#hashAt(this.items.length - 1)}`
    if (page.cursor === undefined || page.cursor === null) return
    this.cursor = toJson(page.cursor) ?? 'null'
    if (this.cursor === 'null' || Buffer.byteLength(this.cursor) > CURSOR_BYTES_MAX)
      throw loopError(
        loop,
        `cannot store the cursor. Return a JSON value of at most ${CURSOR_BYTES_MAX} bytes.`,
      )
  }

  bookmark(index: number): Bookmark {
    return { index, previous: this.#hashAt(index - 1), next: this.#hashAt(index), end: this.end }
  }

  /**
   * Returns where to resume, and whether the bookmarked item is there. Returns undefined if the position is lost. If
   * the neighbours disagree, the earlier position wins, because repeating an item is safer than skipping an item.
   */
  find({ index, previous, next, end }: Bookmark): { index: number; isSameItem: boolean } | undefined {
    if (this.#hashAt(index) === next) return { index, isSameItem: true }
    const hashes = this.items.map((_, i) => this.#hashAt(i))
    const nextAt = hashes.indexOf(next)
    const previousAt = hashes.indexOf(previous)
    if (nextAt >= 0 && (previousAt < 0 || nextAt <= previousAt + 1))
      return { index: nextAt, isSameItem: true }
    // The page has not shifted, so an item without an ID was edited in place.
    const item = this.items[index]
    if (nextAt < 0 && end === this.end && item && typeof item === 'object' && this.#key(item) === item)
      return { index, isSameItem: true }
    return previousAt >= 0 || index === 0 ? { index: previousAt + 1, isSameItem: false } : undefined
  }

  #hashAt(index: number): string {
    const item = this.items[index]
    if (item === undefined) return ''
    const json = toJson(this.#key(item), (_, value) => (typeof value === 'bigint' ? String(value) : value))
    return hashText(json ?? '').slice(0, 12)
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
