/**
 * An in-memory Store for nodes without persistent storage. All data is lost when the process exits.
 *
 * Keys, and values up to 1 KB, are stored as latin1 strings, whose overhead is 16 bytes instead of about 200 for a
 * typed array. Larger values are copied outside the JavaScript heap.
 */

import { CarillonError } from '../../errors.ts'
import { fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { OrderedMap } from '../../lib/collections/ordered-map.ts'
import type { CursorOptions, KeyRange, Store, StoreCursor, StoreOp } from '../../ports/store.ts'

const stringBytesMax = 1024

export class MemoryStore implements Store {
  readonly durable = false
  #map = new OrderedMap<string | Uint8Array>()
  #open = false

  async open(): Promise<void> {
    this.#open = true
  }

  async write(ops: readonly StoreOp[], _options: { readonly sync: boolean }): Promise<void> {
    this.#assertOpen()
    for (const op of ops) {
      if (op.type === 'put') this.#map.set(toLatin1(op.key), pack(op.value))
      else this.#map.delete(toLatin1(op.key))
    }
  }

  async get(key: Uint8Array): Promise<Uint8Array | undefined> {
    this.#assertOpen()
    return unpack(this.#map.get(toLatin1(key)))
  }

  async getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    this.#assertOpen()
    return keys.map(key => unpack(this.#map.get(toLatin1(key))))
  }

  cursor(options: CursorOptions): StoreCursor {
    this.#assertOpen()
    const snapshot = this.#map.snapshot()
    const { reverse = false, values = true } = options
    let gte = toLatin1(options.gte)
    let lt = toLatin1(options.lt)
    return {
      next: async max => {
        this.#assertOpen()
        const entries = reverse ? snapshot.descending(gte, lt, max) : snapshot.ascending(gte, lt, max)
        const last = entries.at(-1)?.[0]
        // The smallest key after `last` is `last` followed by a zero byte.
        if (last !== undefined && reverse) lt = last
        else if (last !== undefined) gte = `${last}\0`
        return entries.map(([key, value]) => [
          fromLatin1(key),
          values ? (unpack(value) as Uint8Array) : new Uint8Array(0),
        ])
      },
      close: async () => snapshot.close(),
    }
  }

  async clear(range: KeyRange): Promise<void> {
    this.#assertOpen()
    this.#map.deleteRange(toLatin1(range.gte), toLatin1(range.lt))
  }

  async reopen(): Promise<void> {
    this.#assertOpen()
  }

  async space(): Promise<{ freeBytes: number; totalBytes: number }> {
    return { freeBytes: Infinity, totalBytes: Infinity }
  }

  /** Retains the entries, so that the store can be opened again like a store on disk. */
  async close(): Promise<void> {
    this.#open = false
  }

  #assertOpen(): void {
    if (!this.#open) throw new CarillonError('CLOSED', 'The memory store is not open.')
  }
}

function pack(value: Uint8Array): string | Uint8Array {
  return value.byteLength <= stringBytesMax ? toLatin1(value) : Uint8Array.from(value)
}

function unpack(value: string | Uint8Array | undefined): Uint8Array | undefined {
  if (value === undefined) return undefined
  return typeof value === 'string' ? fromLatin1(value) : Uint8Array.from(value)
}
