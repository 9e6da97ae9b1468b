/**
 * Tracks the stored size of the run history, including its attempt notes.
 *
 * A write adds its size without reading the value that it may replace, so the sizes can be too high. They are measured
 * again before much is deleted because of them.
 */

import { toChecksummedJson, tryParseChecksummedJson } from '../../../lib/checksum.ts'
import type { KeyRange, Store, StoreOp } from '../../../ports/store.ts'
import { pagesOf, type StoreEntry } from '../pages.ts'
import { historyKeysOlderThan, isNotesKey, NOTES_KEYS, NOTES_SIZE_KEY } from './history-format.ts'

/** The sizes are trusted until this share of the size limit has been written. */
const UNMEASURED_SHARE_MAX = 1 / 8

type StoredSize = [notesBytes: number, unmeasuredBytes: number]

export class HistorySize {
  /** The size of each retention class, in bytes. */
  readonly classes = new Map<number, number>()
  notesBytes = 0
  /** The bytes written since the last measurement. */
  #unmeasuredBytes = 0
  /** False if the store may have notes from an earlier release, which did not count them. */
  #isKnown = true

  /** `value` is stored under NOTES_SIZE_KEY. */
  open(value: Uint8Array | undefined, isFreshStore: boolean): void {
    const stored = tryParseChecksummedJson<StoredSize>(value)
    this.#isKnown = stored !== undefined || isFreshStore
    if (stored !== undefined) [this.notesBytes, this.#unmeasuredBytes] = stored
  }

  get total(): number {
    return [...this.classes.values()].reduce((sum, bytes) => sum + bytes, this.notesBytes)
  }

  /** `bytes` is negative for a deletion. */
  addRuns(kind: number, bytes: number): void {
    this.classes.set(kind, Math.max(0, (this.classes.get(kind) ?? 0) + bytes))
    this.#unmeasuredBytes += Math.max(0, bytes)
  }

  addNotes(bytes: number): void {
    this.notesBytes = Math.max(0, this.notesBytes + bytes)
    this.#unmeasuredBytes += Math.max(0, bytes)
  }

  /** Counts the notes that `ops` write, and returns a batch that also stores the new size. */
  counted(ops: readonly StoreOp[]): readonly StoreOp[] {
    for (const op of ops)
      if (op.type === 'put' && isNotesKey(op.key)) this.addNotes(sizeOf([op.key, op.value]))
    if (!this.#isKnown) return ops
    const stored: StoredSize = [this.notesBytes, this.#unmeasuredBytes]
    return [...ops, { type: 'put', key: NOTES_SIZE_KEY, value: toChecksummedJson(stored) }]
  }

  needsMeasuring(bytesMax: number): boolean {
    return (
      !this.#isKnown || (this.total > bytesMax && this.#unmeasuredBytes > bytesMax * UNMEASURED_SHARE_MAX)
    )
  }

  /** Reads the whole history. Concurrent writes stay counted. */
  async measure(store: Pick<Store, 'cursor'>): Promise<void> {
    const unmeasured = this.#unmeasuredBytes
    for (const [kind, assumed] of this.classes) {
      const error = assumed - (await measureKeys(store, historyKeysOlderThan(kind)))
      this.classes.set(kind, Math.max(0, (this.classes.get(kind) ?? 0) - error))
    }
    const error = this.notesBytes - (await measureKeys(store, NOTES_KEYS))
    this.notesBytes = Math.max(0, this.notesBytes - error)
    this.#unmeasuredBytes -= unmeasured
    this.#isKnown = true
  }
}

/** The approximate stored size of notes or of a run. A run has a second key, in the index by task. */
export function sizeOf([key, value]: StoreEntry): number {
  return value.length + (isNotesKey(key) ? 1 : 2) * (key.length + 4)
}

async function measureKeys(store: Pick<Store, 'cursor'>, keys: KeyRange): Promise<number> {
  let bytes = 0
  for await (const page of pagesOf(store, keys)) for (const entry of page) bytes += sizeOf(entry)
  return bytes
}
