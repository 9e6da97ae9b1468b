/**
 * Hash functions. Task IDs use MurmurHash3 (x86, 32 bits; Appleby, public domain). The hash determines a task's range,
 * which is persisted, so it must never change. Tests pin it to published vectors. It is not cryptographic: crafted IDs
 * can all fall into one range.
 */

import { GENERATED_ID_LENGTH, hashedSuffixStart } from './id-generator.ts'

/**
 * The separator in the ID of a notice, which is an internal message to a task: `<target task ID>/><suffix>`.
 * User-supplied IDs cannot contain a slash.
 */
export const NOTICE_ID_SEPARATOR = '/>'

/** Hashes `text` from index `from` to an unsigned 32-bit integer. Only the low 8 bits of each character are used. */
export function hash32(text: string, seed = 0, from = 0): number {
  return finishHash(text, seed, from, text.length - from)
}

/** Returns a function that computes `hash32(prefix + suffix)`, and that reads the prefix only once. */
export function hashAfter(prefix: string): (suffix: string) => number {
  const cut = prefix.length & ~3
  const [state, rest] = [mixWords(prefix, 0, 0, cut), prefix.slice(cut)]
  return suffix => finishHash(rest + suffix, state, 0, prefix.length + suffix.length)
}

function mixWords(text: string, state: number, from: number, to: number): number {
  let h = state | 0
  for (let i = from; i < to; i += 4) {
    h ^= scrambleWord(
      (text.charCodeAt(i) & 255) |
        ((text.charCodeAt(i + 1) & 255) << 8) |
        ((text.charCodeAt(i + 2) & 255) << 16) |
        (text.charCodeAt(i + 3) << 24),
    )
    h = (h << 13) | (h >>> 19)
    h = (Math.imul(h, 5) + 0xe6546b64) | 0
  }
  return h
}

function finishHash(text: string, state: number, from: number, length: number): number {
  const end = text.length
  const tail = from + ((end - from) & ~3)
  let h = mixWords(text, state, from, tail)
  if (end > tail) {
    let k = 0
    for (let i = end - 1; i >= tail; i--) k = (k << 8) | (text.charCodeAt(i) & 255)
    h ^= scrambleWord(k)
  }
  h ^= length
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b)
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35)
  return (h ^ (h >>> 16)) >>> 0
}

/** Maximum number of ranges. Stores encode a range number in two bytes. */
export const RANGES_MAX = 65_536

/**
 * Returns the range (shard) of a task ID, by dividing the hash space into `ranges` equal parts. For a generated ID,
 * only the suffix is hashed, so tasks that are created together can share a range. An internal message to a task
 * (model/task/steps/notices.ts) belongs to that task's range.
 */
export function rangeOf(id: string, ranges: number): number {
  const mark = id.length > GENERATED_ID_LENGTH ? id.indexOf(NOTICE_ID_SEPARATOR) : -1
  if (mark >= 0) return rangeOf(id.slice(0, mark), ranges)
  return Math.floor((hash32(id, 0, hashedSuffixStart(id)) * ranges) / 0x1_0000_0000)
}

function scrambleWord(word: number): number {
  const k = Math.imul(word, 0xcc9e2d51)
  return Math.imul((k << 15) | (k >>> 17), 0x1b873593)
}

// --- 64-bit hash: the first two lanes of MurmurHash3 x86_128 (Appleby, public domain). This variant needs only 32-bit
// arithmetic, unlike the x64 variant and xxh64. It determines ring positions and view IDs, which all nodes must agree
// on, so it must never change. It is not cryptographic.

export interface Hash64 {
  /** The upper 32 bits, 0 to 2^32-1. */
  readonly hi: number
  /** The lower 32 bits, 0 to 2^32-1. */
  readonly lo: number
}

/** Hashes bytes, or a string encoded as UTF-8. */
export function hash64(input: Uint8Array | string, seed = 0): Hash64 {
  const [hi, lo] = hash128(input, seed)
  return { hi, lo }
}

/** {@link hash64} as 16 lower-case hex digits. */
export function hash64Hex(input: Uint8Array | string, seed = 0): string {
  const [hi, lo] = hash128(input, seed)
  return hi.toString(16).padStart(8, '0') + lo.toString(16).padStart(8, '0')
}

/**
 * Computes the full 128-bit MurmurHash3 as four 32-bit words. Tests compare the result with the published test vectors.
 */
export function hash128(
  input: Uint8Array | string,
  seed = 0,
): [h1: number, h2: number, h3: number, h4: number] {
  const bytes = typeof input === 'string' ? Buffer.from(input) : input
  const length = bytes.length
  const tail = length & ~15
  let h1 = seed | 0
  let h2 = h1
  let h3 = h1
  let h4 = h1
  for (let i = 0; i < tail; i += 16) {
    h1 = (Math.imul(rotateLeft(h1 ^ scrambleLane1(word(bytes, i)), 19) + h2, 5) + 0x561ccd1b) | 0
    h2 = (Math.imul(rotateLeft(h2 ^ scrambleLane2(word(bytes, i + 4)), 17) + h3, 5) + 0x0bcaa747) | 0
    h3 = (Math.imul(rotateLeft(h3 ^ scrambleLane3(word(bytes, i + 8)), 15) + h4, 5) + 0x96cd1c35) | 0
    h4 = (Math.imul(rotateLeft(h4 ^ scrambleLane4(word(bytes, i + 12)), 13) + h1, 5) + 0x32ac3b17) | 0
  }
  // Hash the last, incomplete block. Its missing bytes are read as zeros, which do not change the hash.
  if (length > tail) {
    h1 ^= scrambleLane1(word(bytes, tail))
    h2 ^= scrambleLane2(word(bytes, tail + 4))
    h3 ^= scrambleLane3(word(bytes, tail + 8))
    h4 ^= scrambleLane4(word(bytes, tail + 12))
  }
  h1 ^= length
  h2 ^= length
  h3 ^= length
  h4 ^= length
  h1 = (h1 + h2 + h3 + h4) | 0
  h2 = murmurFinalize32(h2 + h1)
  h3 = murmurFinalize32(h3 + h1)
  h4 = murmurFinalize32(h4 + h1)
  h1 = murmurFinalize32(h1)
  h1 = (h1 + h2 + h3 + h4) >>> 0
  return [h1, (h2 + h1) >>> 0, (h3 + h1) >>> 0, (h4 + h1) >>> 0]
}

/** The final step of MurmurHash3: every bit of a 32-bit word affects all others. One to one; 0 stays 0. */
export function murmurFinalize32(word: number): number {
  let h = word
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b)
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35)
  return (h ^ (h >>> 16)) >>> 0
}

/** Four bytes from `at` on, little-endian; those past the end are 0. */
function word(bytes: Uint8Array, at: number): number {
  return (
    (bytes[at] as number) |
    ((bytes[at + 1] as number) << 8) |
    ((bytes[at + 2] as number) << 16) |
    ((bytes[at + 3] as number) << 24)
  )
}

function rotateLeft(value: number, bits: number): number {
  return (value << bits) | (value >>> (32 - bits))
}

const MURMUR_C1 = 0x239b961b
const MURMUR_C2 = 0xab0e9789
const MURMUR_C3 = 0x38b34ae5
const MURMUR_C4 = 0xa1e38b93

function scrambleLane1(k: number): number {
  return Math.imul(rotateLeft(Math.imul(k, MURMUR_C1), 15), MURMUR_C2)
}

function scrambleLane2(k: number): number {
  return Math.imul(rotateLeft(Math.imul(k, MURMUR_C2), 16), MURMUR_C3)
}

function scrambleLane3(k: number): number {
  return Math.imul(rotateLeft(Math.imul(k, MURMUR_C3), 17), MURMUR_C4)
}

function scrambleLane4(k: number): number {
  return Math.imul(rotateLeft(Math.imul(k, MURMUR_C4), 18), MURMUR_C1)
}
