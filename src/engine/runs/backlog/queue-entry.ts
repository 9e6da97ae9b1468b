/** A waiting task's entry in a sorted list (engine/store/sorted-lists.ts). Entries sort by time, and then by arrival. */

import { sortableF64At, writeSortableF64 } from '../../../lib/bytes.ts'
import type { ByteString } from '../../store/sorted-lists.ts'

const STAMP_OFFSET = 8
const WEIGHT_OFFSET = 16
const ID_OFFSET = 18
const WEIGHT_MAX = 0xffff

let scratch = Buffer.alloc(256)

/** `at` is in epoch ms, and `stamp` is the timestamp of the task's definition. */
export function queueEntry(at: number, stamp: number, weight: number, id: string): ByteString {
  if (scratch.length < ID_OFFSET + id.length) scratch = Buffer.alloc(ID_OFFSET + id.length)
  writeSortableF64(scratch, 0, at)
  writeSortableF64(scratch, STAMP_OFFSET, stamp)
  scratch.writeUInt16BE(Math.min(weight, WEIGHT_MAX), WEIGHT_OFFSET)
  for (let i = 0; i < id.length; i++) scratch[ID_OFFSET + i] = id.charCodeAt(i)
  return scratch.toString('latin1', 0, ID_OFFSET + id.length)
}

export function timeOfEntry(entry: ByteString): number {
  return sortableF64At(entry, 0)
}

export function stampOfEntry(entry: ByteString): number {
  return sortableF64At(entry, STAMP_OFFSET)
}

export function weightOfEntry(entry: ByteString): number {
  return entry.charCodeAt(WEIGHT_OFFSET) * 256 + entry.charCodeAt(WEIGHT_OFFSET + 1)
}

export function idOfEntry(entry: ByteString): string {
  return entry.slice(ID_OFFSET)
}
