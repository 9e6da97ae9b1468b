/**
 * Persists the Raft group's state under the store's key prefix `g` (engine/store/keys.ts):
 *
 *   gs           the writing member's ID, the group's generation, the term and the vote
 *   gb           the snapshot, which replaces all entries up to the log's base
 *   ge<index>    a log entry after the snapshot
 *
 * Every value has a checksum. Entries, term and vote are synced before they are acknowledged. A compaction needs no
 * sync, because it only has to precede later writes.
 */

import { CarillonError } from '../../errors.ts'
import { ByteReader } from '../../lib/bytes.ts'
import { addChecksum, parseChecksummedJson, toChecksummedJson, verifyChecksum } from '../../lib/checksum.ts'
import { encode, hex, type Layout, lenBytes, struct, type ValueOf, varuint } from '../../lib/layout.ts'
import type { Store, StoreOp } from '../../ports/store.ts'
import { type Entry, LOG_BASE_LAYOUT, LOG_ENTRY_LAYOUT, type LogBase } from './raft/messages.ts'
import type { HardState, RaftOutput } from './raft/output.ts'

export const GENERATION_BYTES = 8
/**
 * Recovery from the loss of a voter majority starts a new generation of the group. The higher generation wins. The
 * random ID breaks ties between concurrent recoveries.
 */
export const GENERATION = struct({ number: varuint, id: hex(GENERATION_BYTES) })
export type Generation = ValueOf<typeof GENERATION>

export const FIRST_GENERATION: Generation = { number: 0, id: '0000000000000000' }

export function compareGenerations(a: Generation, b: Generation): number {
  if (a.number !== b.number) return a.number - b.number
  return a.id === b.id ? 0 : a.id > b.id ? 1 : -1
}

interface StoredRaftState {
  readonly generation: Generation
  readonly hard: HardState
  readonly base: LogBase | undefined
  /** The snapshot at `base`. */
  readonly state: Uint8Array | undefined
  readonly entries: readonly Entry[]
}

const GROUP_PREFIX = 0x67
const STATE_KEY = Uint8Array.of(GROUP_PREFIX, 0x73)
const SNAPSHOT_KEY = Uint8Array.of(GROUP_PREFIX, 0x62)
const ENTRY_PREFIX = 0x65
const LOG_KEY_RANGE = {
  gte: Uint8Array.of(GROUP_PREFIX, ENTRY_PREFIX),
  lt: Uint8Array.of(GROUP_PREFIX, ENTRY_PREFIX + 1),
}
const PAGE_SIZE = 500
const SNAPSHOT_LAYOUT = struct({ base: LOG_BASE_LAYOUT, state: lenBytes(Number.MAX_SAFE_INTEGER) })

export class RaftStorage {
  readonly #store: Pick<Store, 'getMany' | 'cursor' | 'write'>
  readonly #self: string
  #generation = FIRST_GENERATION
  /** The log entries on disk start after `#snapshotIndex` and end at `#lastIndex`. */
  #snapshotIndex = 0
  #lastIndex = 0

  constructor(store: Pick<Store, 'getMany' | 'cursor' | 'write'>, self: string) {
    this.#store = store
    this.#self = self
  }

  /** Returns undefined if this member has no Raft state. State that was written under another member ID is deleted. */
  async load(): Promise<StoredRaftState | undefined> {
    const [state, base] = await this.#store.getMany([STATE_KEY, SNAPSHOT_KEY])
    if (state === undefined) return undefined
    const { self, generation, term, vote } = parseChecksummedJson(state, 'the Raft vote', known => {
      return known as { self: string; generation: Generation; term: number; vote: string | null }
    })
    const snapshot = base === undefined ? undefined : decodeStored(base, 'the Raft snapshot', SNAPSHOT_LAYOUT)
    const entries: Entry[] = []
    let next = (snapshot?.base.index ?? 0) + 1
    const keys: Uint8Array[] = []
    const cursor = this.#store.cursor(LOG_KEY_RANGE)
    try {
      for (let page = await cursor.next(PAGE_SIZE); page.length > 0; page = await cursor.next(PAGE_SIZE)) {
        for (const [key, value] of page) {
          keys.push(key)
          const index = indexOf(key)
          if (index < next) continue
          if (index > next) throw missingEntryError(next)
          entries.push(decodeStored(value, `Raft log entry ${index}`, LOG_ENTRY_LAYOUT))
          next++
        }
      }
    } finally {
      await cursor.close()
    }
    if (self !== this.#self) {
      await this.#store.write(
        [STATE_KEY, SNAPSHOT_KEY, ...keys].map(key => ({ type: 'del', key })),
        { sync: true },
      )
      return undefined
    }
    this.#generation = generation
    this.#snapshotIndex = snapshot?.base.index ?? 0
    this.#lastIndex = next - 1
    return {
      generation,
      hard: { term, vote: vote ?? undefined },
      base: snapshot?.base,
      state: snapshot?.state,
      entries,
    }
  }

  /** Writes and syncs the term, vote and new entries of one Raft output. */
  write(generation: Generation, hard: HardState, { from, entries }: RaftOutput): Promise<void> {
    const ops: StoreOp[] = [this.#putHardStateOp(generation, hard)]
    // Delete the old generation's log. Otherwise, a crash before the new snapshot arrives would make it part of the new
    // generation.
    if (compareGenerations(generation, this.#generation) !== 0) {
      ops.push({ type: 'del', key: SNAPSHOT_KEY }, ...this.#deleteEntryOps(this.#lastIndex))
      this.#generation = generation
      this.#snapshotIndex = 0
      this.#lastIndex = 0
    }
    const last = from + entries.length - 1
    if (entries.length > 0) {
      for (const [i, entry] of entries.entries())
        ops.push({
          type: 'put',
          key: entryKey(from + i),
          value: addChecksum(encode(LOG_ENTRY_LAYOUT, entry)),
        })
      for (let index = last + 1; index <= this.#lastIndex; index++)
        ops.push({ type: 'del', key: entryKey(index) })
      this.#lastIndex = last
    }
    return this.#store.write(ops, { sync: true })
  }

  /** Replaces all entries up to `base` with the snapshot `state`. */
  async compact(base: LogBase, state: Uint8Array): Promise<void> {
    const ops: StoreOp[] = [putSnapshotOp(base, state), ...this.#deleteEntryOps(base.index)]
    this.#snapshotIndex = base.index
    await this.#store.write(ops, { sync: false })
  }

  /** Replaces the log with a snapshot. With `keepsLater`, the entries after its base remain. */
  async replace(
    generation: Generation,
    hard: HardState,
    base: LogBase,
    state: Uint8Array,
    keepsLater = false,
  ): Promise<void> {
    const ops = [
      this.#putHardStateOp(generation, hard),
      putSnapshotOp(base, state),
      ...this.#deleteEntryOps(keepsLater ? base.index : this.#lastIndex),
    ]
    this.#generation = generation
    this.#snapshotIndex = base.index
    if (!keepsLater) this.#lastIndex = base.index
    await this.#store.write(ops, { sync: true })
  }

  #deleteEntryOps(upTo: number): StoreOp[] {
    const indexes = Array.from(
      { length: Math.max(0, upTo - this.#snapshotIndex) },
      (_, i) => this.#snapshotIndex + 1 + i,
    )
    return indexes.map(index => ({ type: 'del', key: entryKey(index) }))
  }

  #putHardStateOp(generation: Generation, { term, vote }: HardState): StoreOp {
    const value = toChecksummedJson({ self: this.#self, generation, term, vote: vote ?? null })
    return { type: 'put', key: STATE_KEY, value }
  }
}

function putSnapshotOp(base: LogBase, state: Uint8Array): StoreOp {
  return { type: 'put', key: SNAPSHOT_KEY, value: addChecksum(encode(SNAPSHOT_LAYOUT, { base, state })) }
}

function decodeStored<T>(sealed: Uint8Array, what: string, layout: Layout<T>): T {
  try {
    return layout.read(new ByteReader(verifyChecksum(sealed)))
  } catch (cause) {
    const why = cause instanceof Error ? cause.message : String(cause)
    throw new CarillonError('STORE_CORRUPT', `Cannot read ${what}: ${why}`, { cause })
  }
}

function missingEntryError(index: number): CarillonError {
  return new CarillonError('STORE_CORRUPT', `The Raft log has a gap: entry ${index} is missing.`)
}

function entryKey(index: number): Uint8Array {
  const key = new Uint8Array(10)
  key[0] = GROUP_PREFIX
  key[1] = ENTRY_PREFIX
  new DataView(key.buffer).setBigUint64(2, BigInt(index))
  return key
}

function indexOf(key: Uint8Array): number {
  return Number(new DataView(key.buffer, key.byteOffset).getBigUint64(2))
}
