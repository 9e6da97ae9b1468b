/**
 * Reads a slot's small records in advance, so that the engine starts in a few round trips instead of about thirty.
 * Calls for the slot's tasks wait during that time.
 *
 * Invariant: a read returns the same result as the underlying store. Only the slot's holder can write, and all of its
 * writes pass through this class. A key is no longer served from memory once a write to it has begun.
 */

import { fromLatin1, toLatin1 } from '../../../lib/bytes.ts'
import type { CursorOptions, KeyRange, Space, Store, StoreCursor, StoreOp } from '../../../ports/store.ts'

type Entry = [key: Uint8Array, value: Uint8Array]

/** The key prefixes (engine/store/keys.ts) of the small records that every startup reads. */
const VALUE_PREFIXES = ['a', 'b', 'c', 'g', 'hb', 'hg', 'hm', 'hs', 'hw', 'm', 'n', 'q', 'v']
/** The prefixes of the journal and the recent results. Their values can be large, so only their keys are preloaded. */
const KEY_PREFIXES = ['j', 'r']
/** A prefix with more keys is not preloaded. With a higher limit, PostgreSQL needs several statements to list the keys. */
export const PRELOADED_KEYS_MAX = 1400
/** The preloaded records are discarded after this time. A slower startup reads the rest from the database. */
const KEEP_MS = 2000

/** The records that share a key prefix. Keys are Latin-1 strings, which sort like their bytes. */
interface Section {
  readonly gte: string
  readonly lt: string
  readonly hasValues: boolean
  /** All entries in key order. Undefined if they are not known. */
  entries: Map<string, Uint8Array | undefined> | undefined
  readonly writtenKeys: Set<string>
}

export class PreloadedStore implements Store {
  readonly durable: boolean
  readonly #store: Store
  readonly #loaded: Promise<void>
  readonly #timer: NodeJS.Timeout
  #sections: readonly Section[] = [...VALUE_PREFIXES, ...KEY_PREFIXES].map(sectionOf)

  /** `store` must be open. */
  constructor(store: Store) {
    this.durable = store.durable
    this.#store = store
    // If preloading fails, the engine's own reads report the problem.
    this.#loaded = this.#load(this.#sections).catch(() => this.#discard())
    this.#timer = setTimeout(() => this.#discard(), KEEP_MS).unref()
  }

  open(): Promise<void> {
    return this.#store.open()
  }

  write(ops: readonly StoreOp[], options: { readonly sync: boolean }): Promise<void> {
    if (this.#sections.length > 0)
      for (const op of ops) {
        const key = toLatin1(op.key)
        this.#sectionWith(key)?.writtenKeys.add(key)
      }
    return this.#store.write(ops, options)
  }

  clear(range: KeyRange): Promise<void> {
    const [gte, lt] = [toLatin1(range.gte), toLatin1(range.lt)]
    this.#sections = this.#sections.filter(section => section.lt <= gte || lt <= section.gte)
    return this.#store.clear(range)
  }

  async get(key: Uint8Array): Promise<Uint8Array | undefined> {
    return (await this.getMany([key]))[0]
  }

  getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    return this.#sections.length === 0 ? this.#store.getMany(keys) : this.#getPreloaded(keys)
  }

  cursor(options: CursorOptions): StoreCursor {
    const section = this.#sectionWith(toLatin1(options.gte))
    if (section === undefined || toLatin1(options.lt) > section.lt) return this.#store.cursor(options)
    let cursor: StoreCursor | undefined
    return {
      next: async max => {
        await this.#loaded
        cursor ??= this.#cursorIn(section, options)
        return cursor.next(max)
      },
      close: async () => cursor?.close(),
    }
  }

  reopen(): Promise<void> {
    return this.#store.reopen()
  }

  space(): Promise<Space> {
    return this.#store.space()
  }

  close(): Promise<void> {
    this.#discard()
    return this.#store.close()
  }

  /** Issues all reads of a step concurrently, so that the backend can combine them in one statement. */
  async #load(sections: readonly Section[]): Promise<void> {
    const listings = await Promise.all(sections.map(section => listKeys(this.#store, section)))
    const wanted = sections.flatMap(({ hasValues }, i) => (hasValues ? (listings[i] ?? []) : []))
    const values = await this.#store.getMany(wanted)
    let next = 0
    for (const [i, section] of sections.entries()) {
      const keys = listings[i]
      section.entries =
        keys && new Map(keys.map(key => [toLatin1(key), section.hasValues ? values[next++] : undefined]))
    }
  }

  async #getPreloaded(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    await this.#loaded
    const values: Array<Uint8Array | undefined> = []
    for (const key of keys) {
      const text = toLatin1(key)
      const section = this.#sectionWith(text)
      if (section?.entries === undefined || !section.hasValues || section.writtenKeys.has(text))
        return this.#store.getMany(keys)
      const value = section.entries.get(text)
      values.push(value && new Uint8Array(value))
    }
    return values
  }

  #cursorIn(section: Section, options: CursorOptions): StoreCursor {
    const { entries, writtenKeys, hasValues } = section
    if (entries === undefined || writtenKeys.size > 0 || !this.#sections.includes(section))
      return this.#store.cursor(options)
    const [gte, lt] = [toLatin1(options.gte), toLatin1(options.lt)]
    const found = [...entries].filter(([key]) => key >= gte && key < lt)
    const needsValues = options.values !== false
    if (needsValues && !hasValues) return this.#countedCursor(section, options, found.length)
    if (options.reverse === true) found.reverse()
    return {
      next: async max =>
        found
          .splice(0, max)
          .map(([key, value]): Entry => [fromLatin1(key), new Uint8Array(needsValues ? (value ?? []) : [])]),
      close: async () => undefined,
    }
  }

  /** Reads values from the store, but skips the final read that only finds the end of the range. */
  #countedCursor(section: Section, options: CursorOptions, count: number): StoreCursor {
    const cursor = this.#store.cursor(options)
    let left = count
    const isCounted = (): boolean => section.writtenKeys.size === 0 && this.#sections.includes(section)
    return {
      next: async max => {
        if (!isCounted()) return cursor.next(max)
        const page = left === 0 ? [] : await cursor.next(Math.min(max, left))
        left -= page.length
        // A concurrent write may have added entries, and a short page would then hide them.
        return isCounted() || page.length === max
          ? page
          : [...page, ...(await cursor.next(max - page.length))]
      },
      close: () => cursor.close(),
    }
  }

  #sectionWith(key: string): Section | undefined {
    return this.#sections.find(({ gte, lt }) => key >= gte && key < lt)
  }

  #discard(): void {
    clearTimeout(this.#timer)
    this.#sections = []
  }
}

function sectionOf(prefix: string): Section {
  const lt = prefix.slice(0, -1) + String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1)
  const hasValues = VALUE_PREFIXES.includes(prefix)
  return { gte: prefix, lt, hasValues, entries: undefined, writtenKeys: new Set() }
}

/** Returns all keys of the section, or undefined if there are too many. */
async function listKeys(store: Store, { gte, lt }: Section): Promise<Uint8Array[] | undefined> {
  const cursor = store.cursor({ gte: fromLatin1(gte), lt: fromLatin1(lt), values: false })
  try {
    const keys: Uint8Array[] = []
    while (keys.length <= PRELOADED_KEYS_MAX) {
      const page = await cursor.next(PRELOADED_KEYS_MAX + 1 - keys.length)
      if (page.length === 0) return keys
      for (const [key] of page) keys.push(key)
    }
    return undefined
  } finally {
    await cursor.close()
  }
}
