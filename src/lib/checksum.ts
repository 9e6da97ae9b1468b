/**
 * Adds and verifies checksums on small stored values. JSON needs a checksum too, because corrupted digits would still
 * parse.
 * Layout: u32 CRC-32 of the payload (little endian), then the payload (raw bytes or UTF-8 JSON).
 */

import { crc32 as zlibCrc32 } from 'node:zlib'
import { CarillonError } from '../errors.ts'
import { ByteReader, CorruptBytes, tryDecode, utf8Of } from './bytes.ts'

const CHECKSUM_BYTES = 4

export function toChecksummedJson(value: unknown): Uint8Array {
  return addChecksum(Buffer.from(JSON.stringify(value)))
}

/** Joins the parts, and prefixes them with their checksum. */
export function addChecksum(...parts: readonly Uint8Array[]): Uint8Array {
  const sealed = Buffer.allocUnsafeSlow(parts.reduce((sum, { length }) => sum + length, CHECKSUM_BYTES))
  let position = CHECKSUM_BYTES
  for (const part of parts) {
    sealed.set(part, position)
    position += part.length
  }
  sealed.writeUInt32LE(crc32(sealed.subarray(CHECKSUM_BYTES)))
  return sealed
}

/** Returns the payload. Throws CorruptBytes if the checksum does not match. */
export function verifyChecksum(sealed: Uint8Array): Uint8Array {
  const sum = new ByteReader(sealed).u32le()
  const bytes = sealed.subarray(CHECKSUM_BYTES)
  if (sum !== crc32(bytes)) throw new CorruptBytes('the data does not match its checksum')
  return bytes
}

/** Returns the parsed JSON, or undefined if the value is missing or does not match its checksum. */
export function tryParseChecksummedJson<T = unknown>(bytes: Uint8Array | undefined): T | undefined {
  return bytes && tryDecode(() => JSON.parse(utf8Of(verifyChecksum(bytes))) as T)
}

/**
 * Verifies and parses the JSON, then passes it to `read`. Failures throw STORE_CORRUPT, with `what` naming the value.
 */
export function parseChecksummedJson<T>(bytes: Uint8Array, what: string, read: (value: unknown) => T): T {
  try {
    return read(JSON.parse(utf8Of(verifyChecksum(bytes), 0)))
  } catch (cause) {
    if (cause instanceof CarillonError) throw cause
    const why = cause instanceof Error ? cause.message : String(cause)
    throw new CarillonError('STORE_CORRUPT', `Cannot read ${what}: ${why}`, { cause })
  }
}

/**
 * CRC-32 as in zlib (IEEE 802.3), 0 to 2^32-1, continuing from `seed`: synchronous, and over 1 GB/s. It detects damage, not
 * forgery.
 */
export function crc32(bytes: Uint8Array, seed = 0): number {
  return zlibCrc32(bytes, seed)
}
