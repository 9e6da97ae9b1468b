/**
 * Delta encoding of version vectors on one direction of one connection. A vector has an entry for every process that
 * has written to its range, but only the entries of running processes change. A long vector is therefore sent as its
 * difference from the previous long vector of the same range.
 *
 * Layout of a delta: the bytes 0 and 1, varuint range, varuint count, the changed entries (start ID, varuint n, where 0
 * removes the entry), the holes, f64 life, and the varuint sum of all entries. A plain vector cannot begin with those
 * two bytes, because they would declare a hole in an empty vector.
 */

import { type ByteReader, type ByteWriter, CorruptBytes, readCount } from '../../lib/bytes.ts'
import { RANGES_MAX } from '../../lib/hash.ts'
import type { Layout } from '../../lib/layout.ts'
import { START_ID_BYTES } from '../../model/task/versions.ts'
import {
  type ActorNames,
  readVector,
  readVectorEnd,
  writeDots,
  writeVector,
  writeVectorEnd,
} from './state-codec.ts'
import { VersionVector } from './version-vector.ts'

/** A vector with at most this many entries is sent whole. */
export const PLAIN_VECTOR_ENTRIES_MAX = 16
const DELTA_MARKER = Uint8Array.of(0, 1)

export class VectorDeltas implements Layout<VersionVector> {
  readonly #names: ActorNames
  readonly #previousByRange = new Map<number, VersionVector>()
  /** The range of the message that is being written, or undefined if the receiver cannot read deltas. */
  range: number | undefined

  constructor(names: ActorNames) {
    this.#names = names
  }

  readonly write = (out: ByteWriter, vector: VersionVector): void => {
    const { range } = this
    if (range === undefined || vector.actors.length <= PLAIN_VECTOR_ENTRIES_MAX)
      return writeVector(out, vector, this.#names)
    out.bytes(DELTA_MARKER)
    out.varuint(range)
    writeDots(out, vector.changedSince(this.#previousByRange.get(range) ?? VersionVector.EMPTY), this.#names)
    writeVectorEnd(out, vector, this.#names)
    out.varuint(vector.total)
    this.#previousByRange.set(range, vector)
  }

  readonly read = (reader: ByteReader): VersionVector => {
    const { source, position } = reader
    if (source[position] !== DELTA_MARKER[0] || source[position + 1] !== DELTA_MARKER[1])
      return readVector(reader, this.#names)
    reader.skip(DELTA_MARKER.length)
    const range = readCount(reader, RANGES_MAX - 1, 0)
    const changed = Array.from({ length: readCount(reader, reader.remaining, START_ID_BYTES + 1) }, () => ({
      actor: this.#names.learning.read(reader),
      n: reader.varuint(),
    }))
    const previous = this.#previousByRange.get(range) ?? VersionVector.EMPTY
    const vector = readVectorEnd(reader, previous.withEntries(changed), this.#names)
    const total = reader.varuint()
    if (vector.total !== total)
      throw new CorruptBytes(
        `the version vector of range ${range} covers ${vector.total} changes, expected ${total}`,
      )
    this.#previousByRange.set(range, vector)
    return vector
  }
}
