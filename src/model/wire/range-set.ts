/** The wire format of a set of ranges. */

import { CorruptBytes } from '../../lib/bytes.ts'
import { check, isString } from './calls/fields.ts'

/** The length of a base64 bitmap of 65,536 ranges. */
const RANGE_BITMAP_LENGTH_MAX = 10_924
export const isRangeBitmap = check<string>(
  text => isString(text) && text.length <= RANGE_BITMAP_LENGTH_MAX && /^[A-Za-z0-9+/]*={0,2}$/.test(text),
)

/** Encodes a set of ranges as a base64 bitmap. */
export function encodeRangeSet(ranges: Iterable<number>): string {
  const bits: number[] = []
  for (const range of ranges) bits[range >> 3] = (bits[range >> 3] ?? 0) | (1 << (range & 7))
  return Buffer.from(Array.from(bits, bit => bit ?? 0)).toString('base64')
}

/** Decodes a base64 bitmap of ranges. Throws CorruptBytes. */
export function decodeRangeSet(text: unknown): Set<number> {
  if (!isRangeBitmap(text))
    throw new CorruptBytes(
      `a set of ranges is not a base64 bitmap of at most ${RANGE_BITMAP_LENGTH_MAX} characters`,
    )
  const ranges = new Set<number>()
  for (const [i, bits] of Buffer.from(text, 'base64').entries())
    for (let bit = 0; bit < 8; bit++) if ((bits & (1 << bit)) !== 0) ranges.add(i * 8 + bit)
  return ranges
}
