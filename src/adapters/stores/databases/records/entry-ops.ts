/**
 * Splits a batch's operations to fit a driver's limits. Also encodes a large batch as a write-ahead record, called an
 * intent (see head.ts).
 */

import { ByteReader, ByteWriter, CorruptBytes } from '../../../../lib/bytes.ts'
import type { KeyRange } from '../../../../ports/store.ts'
import { keyAfter } from '../database-store.ts'
import type { EntryOp, Limits, RecordDriver, SlotArea } from './driver.ts'

/** Operation types and storage areas are encoded by their index in these arrays, so the order must not change. */
const OP_TYPES = ['put', 'del', 'clear'] as const
const AREAS = ['data', 'pieces'] as const
/** The bytes that each encoded operation needs besides its key and value. */
const OP_OVERHEAD_BYTES = 12

/** Covers every key of an area other than `data`. None of those keys starts with byte 255. */
const WHOLE_AREA: KeyRange = { gte: Uint8Array.of(0), lt: Uint8Array.of(255) }

export function bytesOf(part: EntryOp): number {
  if (part.type === 'clear') return part.gte.length + part.lt.length
  return part.key.length + (part.type === 'put' ? part.value.length : 0)
}

/** Splits the operations, in order, into groups that each fit into one driver call. */
export function splitIntoCalls(parts: readonly EntryOp[], limits: Limits): EntryOp[][] {
  const calls: EntryOp[][] = []
  let call: EntryOp[] = []
  let bytes = Number.POSITIVE_INFINITY
  for (const part of parts) {
    if (call.length === limits.parts || bytes + bytesOf(part) > limits.bytes) {
      call = []
      calls.push(call)
      bytes = 0
    }
    call.push(part)
    bytes += bytesOf(part)
  }
  return calls
}

/** Splits a buffer into views of at most `size` bytes. */
export function splitIntoChunks(bytes: Uint8Array, size: number): Uint8Array[] {
  return Array.from({ length: Math.ceil(bytes.length / size) }, (_, at) =>
    bytes.subarray(at * size, (at + 1) * size),
  )
}

/** Reads any number of keys, using as many driver calls as needed. */
export async function readValues(
  driver: RecordDriver,
  slot: number,
  area: SlotArea,
  keys: readonly Uint8Array[],
): Promise<Array<Uint8Array | undefined>> {
  const { parts, bytes, valueBytes } = driver.limits
  // Outside `data`, values are full-size chunks, so the byte limit applies too.
  const count = area === 'data' ? parts : Math.min(parts, Math.floor(bytes / valueBytes))
  const calls = Array.from({ length: Math.ceil(keys.length / count) }, (_, at) =>
    keys.slice(at * count, (at + 1) * count),
  )
  if (area === 'data') return (await Promise.all(calls.map(some => driver.get(slot, area, some)))).flat()
  const values: Array<Uint8Array | undefined> = []
  for (const some of calls) values.push(...(await driver.get(slot, area, some)))
  return values
}

/** Lists all keys of an area other than `data`. */
export async function listKeys(driver: RecordDriver, slot: number, area: SlotArea): Promise<Uint8Array[]> {
  const keys: Uint8Array[] = []
  for (let { gte } = WHOLE_AREA; ; ) {
    const range = { ...WHOLE_AREA, gte, reverse: false, values: false }
    const page = await driver.page(slot, area, range, driver.limits.parts)
    if (page.length === 0) return keys
    for (const [key] of page) keys.push(key)
    gte = keyAfter(keys.at(-1) as Uint8Array)
  }
}

/** Encodes each operation as a u8 type and a u8 area, followed by its length-prefixed key and value or range bounds. */
export function encodeEntryOps(parts: readonly EntryOp[]): Uint8Array {
  const out = new ByteWriter(
    parts.reduce((sum, part) => sum + bytesOf(part) + OP_OVERHEAD_BYTES, OP_OVERHEAD_BYTES),
  )
  for (const part of parts) {
    out.u8(OP_TYPES.indexOf(part.type))
    out.u8(AREAS.indexOf(part.area as 'data'))
    out.lenBytes(part.type === 'clear' ? part.gte : part.key)
    if (part.type !== 'del') out.lenBytes(part.type === 'put' ? part.value : part.lt)
  }
  return out.view()
}

/** Decodes the operations of a write-ahead record. Throws CorruptBytes if the record is malformed. */
export function decodeEntryOps(bytes: Uint8Array): EntryOp[] {
  const reader = new ByteReader(bytes)
  const next = (): Uint8Array => reader.lenBytes(bytes.length)
  const parts: EntryOp[] = []
  while (reader.remaining > 0) {
    const [type, area] = [OP_TYPES[reader.u8()], AREAS[reader.u8()]]
    if (type === undefined || area === undefined)
      throw new CorruptBytes(
        `a stored operation has an unknown type or key area at byte ${reader.position - 2}`,
      )
    if (type === 'put') parts.push({ type, area, key: next(), value: next() })
    else if (type === 'del') parts.push({ type, area, key: next() })
    else parts.push({ type, area, gte: next(), lt: next() })
  }
  return parts
}
