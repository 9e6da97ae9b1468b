/**
 * Wire and disk encoding of version vectors, former replica sets and range states. Actors are encoded as start IDs,
 * which are the same on every member. Dots and vectors accompany every batch, so their codecs are hand-written for
 * speed.
 */

import {
  type ByteReader,
  type ByteWriter,
  CorruptBytes,
  hexOf,
  readCount,
  toLatin1,
} from '../../lib/bytes.ts'
import {
  bool,
  checked,
  constant,
  decode,
  encode,
  f64,
  hex,
  type Layout,
  list,
  mapped,
  struct,
  upTo,
  type ValueOf,
} from '../../lib/layout.ts'
import { type ActorCodec, type Dot, START_ID_BYTES } from '../../model/task/versions.ts'
import { FormerReplicaSets } from './former-replica-sets.ts'
import { VersionVector } from './version-vector.ts'

export interface ActorNames {
  /** Encodes actors as start IDs. Reading an unknown start ID assigns it a new local number. */
  readonly learning: ActorCodec
  /** Replaces the plain encoding of version vectors on a connection (vector-deltas.ts). */
  readonly vectors?: Layout<VersionVector>
}

const MEMBER_ID_BYTES = 16
const NO_DOTS: readonly Dot[] = []
/** Only the input's length limits a list that grows with the mesh's age. A fixed limit would make old data unreadable. */
const ANY_COUNT = Number.MAX_SAFE_INTEGER
const MEMBERS_MAX = 1000
const QUORUM_MAX = 1000
const STATE_FORMAT = 1

export function writeDots(out: ByteWriter, dots: readonly Dot[], names: ActorNames): void {
  out.varuint(dots.length)
  for (const { actor, n } of dots) writeDot(out, actor, n, names)
}

export function writeDot(out: ByteWriter, actor: number, n: number, names: ActorNames): void {
  names.learning.write(out, actor)
  out.varuint(n)
}

export function readDots(reader: ByteReader, names: ActorNames): readonly Dot[] {
  const count = readCount(reader, ANY_COUNT, START_ID_BYTES + 1)
  if (count === 0) return NO_DOTS
  const dots: Dot[] = []
  for (let i = 0; i < count; i++) dots.push(readDot(reader, names))
  return dots
}

export function readDot(reader: ByteReader, names: ActorNames): Dot {
  const actor = names.learning.read(reader)
  const n = reader.varuint()
  if (n === 0) throw new CorruptBytes('a change ID has the number 0 (change numbers start at 1)')
  return { actor, n }
}

export function writeVector(out: ByteWriter, vector: VersionVector, names: ActorNames): void {
  const { actors, ns } = vector
  out.varuint(actors.length)
  for (let i = 0; i < actors.length; i++) writeDot(out, actors[i] as number, ns[i] as number, names)
  writeVectorEnd(out, vector, names)
}

/** Writes the fields that follow a vector's entries. */
export function writeVectorEnd(out: ByteWriter, vector: VersionVector, names: ActorNames): void {
  writeDots(out, vector.holes, names)
  out.f64(vector.life)
}

export function readVector(reader: ByteReader, names: ActorNames): VersionVector {
  return readVectorEnd(reader, VersionVector.EMPTY.withEntries(readDots(reader, names)), names)
}

/** Reads the fields that follow a vector's entries, and validates the vector. */
export function readVectorEnd(
  reader: ByteReader,
  { actors, ns }: VersionVector,
  names: ActorNames,
): VersionVector {
  for (let i = 1; i < actors.length; i++)
    if (actors[i] === actors[i - 1]) throw new CorruptBytes(`a version vector lists actor ${actors[i]} twice`)
  const holes = readDots(reader, names)
  const life = reader.f64()
  if (Number.isNaN(life)) throw new CorruptBytes('the task generation in a version vector is NaN')
  const vector = new VersionVector(actors, ns, holes, life)
  for (const { actor, n } of holes)
    if (vector.of(actor) < n)
      throw new CorruptBytes(
        `a version vector lists change ${n} as missing, but ends at change ${vector.of(actor)}`,
      )
  return vector
}

/**
 * Interns decoded member lists. Every `tail` message repeats the same few lists, and former-replica-sets.ts caches their keys
 * by array identity.
 */
const INTERNED_LISTS = new Map<string, readonly string[]>()
const INTERNED_LISTS_MAX = 2000

function readMemberIds(reader: ByteReader): readonly string[] {
  const count = readCount(reader, MEMBERS_MAX, MEMBER_ID_BYTES)
  const bytes = reader.bytes(count * MEMBER_ID_BYTES)
  const key = toLatin1(bytes)
  const known = INTERNED_LISTS.get(key)
  if (known !== undefined) return known
  const stores = Array.from({ length: count }, (_, i) =>
    hexOf(bytes.subarray(i * MEMBER_ID_BYTES, (i + 1) * MEMBER_ID_BYTES)),
  )
  if (new Set(stores).size < count)
    throw new CorruptBytes(`a replica set lists a member twice (${stores.join(', ')})`)
  if (INTERNED_LISTS.size === INTERNED_LISTS_MAX) INTERNED_LISTS.clear()
  INTERNED_LISTS.set(key, stores)
  return stores
}

export const store = hex(MEMBER_ID_BYTES)
const stores: Layout<readonly string[]> = { write: list(store, MEMBERS_MAX).write, read: readMemberIds }
/** The infinite quorum of a member that is not admitted is encoded as 0. */
const quorum = mapped(
  upTo(QUORUM_MAX),
  n => (n === 0 ? Number.POSITIVE_INFINITY : n),
  n => (n === Number.POSITIVE_INFINITY ? 0 : n),
)
const formerReplicaSetLayout = checked(
  struct({ members: stores, quorum, formerAt: f64, retiredAt: f64 }),
  ({ formerAt, retiredAt }) => Number.isFinite(formerAt) && !Number.isNaN(retiredAt),
  'a former replica set has an invalid timestamp',
)
export const lists = mapped(
  list(formerReplicaSetLayout, ANY_COUNT),
  all => FormerReplicaSets.from(all),
  ({ all }) => all,
)

/** Memoizes a layout that encodes actors, creating one instance per actor table. */
export function memoizeByActorTable<T>(
  make: (vector: Layout<VersionVector>, names: ActorNames) => Layout<T>,
): (names: ActorNames) => Layout<T> {
  const layouts = new WeakMap<ActorNames, Layout<T>>()
  return names => {
    const known = layouts.get(names)
    if (known !== undefined) return known
    const layout = make(
      names.vectors ?? {
        write: (out, vector) => writeVector(out, vector, names),
        read: reader => readVector(reader, names),
      },
      names,
    )
    layouts.set(names, layout)
    return layout
  }
}

const rangeStateLayout = memoizeByActorTable(vector =>
  struct(constant('state format', STATE_FORMAT), {
    /** True if this member has caught up since it entered the replica set, or has been in it since bootstrap. */
    ready: bool,
    vector,
    lists,
    /**
     * The range's replicas and write quorum when the state was saved. If they differ after a restart, these members are
     * recorded as a former replica set.
     */
    list: stores,
    quorum,
  }),
)
/** A range's persistent replication state, excluding its records. */
export type RangeState = ValueOf<ReturnType<typeof rangeStateLayout>>

/** Encodes a range's state for the journal and the index. */
export function encodeState(state: RangeState, names: ActorNames): Uint8Array {
  return encode(rangeStateLayout(names), state)
}

/** Decodes a range's stored replication state. Throws CorruptBytes. */
export function decodeState(bytes: Uint8Array, names: ActorNames): RangeState {
  return decode(rangeStateLayout(names), bytes)
}
