/**
 * A journal blob is one commit, stored as one value under `j/<seq>`. Its header holds the writer, a sequence number,
 * the length and a checksum, so that torn, corrupt and missing blobs are detected.
 *
 * Layout: u32 magic, u8 version, u32 total length, u32 crc32 of everything that follows, f64 seq, 16 bytes store, u32
 * boot, 8 bytes start id, then entries: u8 kind, u16 range, varuint n, u32 length, body.
 */

import { ByteReader, type ByteWriter, CorruptBytes } from '../../../lib/bytes.ts'
import { crc32 } from '../../../lib/checksum.ts'
import { START_ID_BYTES } from '../../../model/task/versions.ts'

const MAGIC = 0x6e_6c_72_63 // 'crln', little endian
const VERSION = 1
const CHECKSUMMED_DATA_OFFSET = 13
const BLOB_HEADER_BYTES = CHECKSUMMED_DATA_OFFSET + 8 + 16 + 4 + 8
const BLANK_HEADER = new Uint8Array(BLOB_HEADER_BYTES)

/**
 * The types of journal entries. A standalone store writes only `change`. The `strict*` and `roster` numbers are
 * reserved.
 *
 * - `change`: a change by this boot's actor.
 * - `remoteChange`: another actor's start ID, followed by its change.
 * - `remoteBatch`: another actor's changes from number `n` on, each prefixed with its length.
 * - `record`, `extras`: a record, or the request IDs, from a range copy. In `extras`, `n` is the time of the copy, or 0.
 * - `state`, `stateDeleted`: a range's replication state, or its deletion.
 * - `recordsDeleted`, `dropped`: the deletion of all records of a range, or of one record (id, f64 life).
 */
export const JOURNAL_ENTRY_KIND = {
  change: 1,
  remoteChange: 2,
  strictEntry: 3,
  strictPromise: 4,
  strictAccepted: 5,
  strictDecided: 6,
  roster: 7,
  record: 8,
  state: 9,
  stateDeleted: 10,
  recordsDeleted: 11,
  dropped: 12,
  extras: 13,
  remoteBatch: 14,
} as const

/**
 * A `dropped` entry with this generation drops only the record's finished runs. Versions before 0.5.0 ignore the entry,
 * because no record has such a generation.
 */
export const FINISHED_RUNS_ONLY = Number.NEGATIVE_INFINITY

export const STORE_ID_BYTES = 16

/**
 * The writer of changes: one boot of one store. Each boot is a new actor, so a change number that was lost in a crash
 * is never reused.
 */
export interface Actor {
  /** The index in this store's actor table. */
  readonly index: number
  readonly store: Uint8Array
  readonly boot: number
  readonly startId: Uint8Array
}

/** Leaves room for the header, which sealBlob fills in after the entries. */
export function beginBlob(out: ByteWriter): void {
  out.reset()
  out.bytes(BLANK_HEADER)
}

/** Opens an entry; returns the position of its length, for endEntry. */
export function beginEntry(out: ByteWriter, kind: number, range: number, n: number): number {
  out.u8(kind)
  out.u8(range & 255)
  out.u8(range >> 8)
  out.varuint(n)
  const at = out.position
  out.u32le(0)
  return at
}

export function endEntry(out: ByteWriter, at: number): void {
  out.patchU32(at, out.position - at - 4)
}

/** Fills in the header. The returned view is the blob until the writer is reset. */
export function sealBlob(out: ByteWriter, seq: number, actor: Actor): Uint8Array {
  const blob = out.view()
  const header = new DataView(blob.buffer, blob.byteOffset, BLOB_HEADER_BYTES)
  header.setUint32(0, MAGIC, true)
  header.setUint8(4, VERSION)
  header.setUint32(5, blob.length, true)
  header.setFloat64(CHECKSUMMED_DATA_OFFSET, seq, true)
  blob.set(actor.store, CHECKSUMMED_DATA_OFFSET + 8)
  header.setUint32(CHECKSUMMED_DATA_OFFSET + 24, actor.boot, true)
  blob.set(actor.startId, CHECKSUMMED_DATA_OFFSET + 28)
  header.setUint32(9, crc32(blob.subarray(CHECKSUMMED_DATA_OFFSET)), true)
  return blob
}

export interface Blob {
  readonly seq: number
  readonly store: Uint8Array
  readonly boot: number
  readonly startId: Uint8Array
  /** Yields the entries in order. Throws CorruptBytes at a truncated entry. */
  entries(): Generator<BlobEntry>
}

export interface BlobEntry {
  readonly kind: number
  readonly range: number
  readonly n: number
  /** A reader that covers exactly the entry's body. */
  readonly body: ByteReader
}

/** Reads a blob's header and checks its checksum; throws CorruptBytes. */
export function openBlob(bytes: Uint8Array): Blob {
  const reader = new ByteReader(bytes)
  if (bytes.length < BLOB_HEADER_BYTES) throw new CorruptBytes(`truncated blob of ${bytes.length} bytes`)
  const magic = reader.u32le()
  if (magic !== MAGIC) throw new CorruptBytes(`not a journal blob: magic ${magic.toString(16)}`)
  const version = reader.u8()
  if (version !== VERSION) throw new CorruptBytes(`unsupported blob version ${version}, expected ${VERSION}`)
  const length = reader.u32le()
  if (length !== bytes.length) throw new CorruptBytes(`blob has ${bytes.length} bytes, expected ${length}`)
  const sum = reader.u32le()
  const actual = crc32(bytes.subarray(CHECKSUMMED_DATA_OFFSET))
  if (sum !== actual)
    throw new CorruptBytes(`blob has checksum ${actual.toString(16)}, expected ${sum.toString(16)}`)
  const seq = reader.f64()
  const store = reader.bytes(STORE_ID_BYTES)
  const boot = reader.u32le()
  const startId = reader.bytes(START_ID_BYTES)
  return { seq, store, boot, startId, entries: () => entriesOf(bytes) }
}

function* entriesOf(bytes: Uint8Array): Generator<BlobEntry> {
  const reader = new ByteReader(bytes, BLOB_HEADER_BYTES)
  while (reader.remaining > 0) {
    const kind = reader.u8()
    const range = reader.u8() | (reader.u8() << 8)
    const n = reader.varuint()
    const length = reader.u32le()
    if (length > reader.remaining)
      throw new CorruptBytes(`a journal entry declares ${length} bytes, but only ${reader.remaining} remain`)
    const start = reader.position
    yield { kind, range, n, body: new ByteReader(bytes, start, start + length) }
    reader.position = start + length
  }
}
