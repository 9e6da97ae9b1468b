/**
 * Versions order concurrent writes to the same value. This file also maps the ids of actors, which are the writers of
 * changes.
 *
 * In memory and in the local index, an actor is a small number, its position in the store's actor table. These numbers
 * differ between stores. Replicated changes therefore identify an actor by its start id, which is eight random bytes.
 * The start id also breaks ties between versions.
 */

import { type ByteReader, type ByteWriter, CorruptBytes, hexOf } from '../../lib/bytes.ts'

/**
 * A version within one task generation. The higher revision wins, then the hybrid logical clock (`hlc`), then the
 * actor.
 */
export interface Version {
  readonly rev: number
  readonly hlc: number
  readonly actor: number
}

/** Uniquely identifies a change by its actor and the actor's sequence number `n`. */
export interface Dot {
  readonly actor: number
  readonly n: number
}

/** A placeholder that stands for the actor that wrote the enclosing change. */
export const CHANGE_AUTHOR = -1

/**
 * A placeholder for the version of a task's first definition, used once that definition has been replaced. It sorts
 * below all real versions.
 */
export const SUPERSEDED_FIRST_VERSION: Version = Object.freeze({
  rev: 1,
  hlc: Number.NEGATIVE_INFINITY,
  actor: CHANGE_AUTHOR,
})

/** Encodes and decodes references to actors. */
export interface ActorCodec {
  write(out: ByteWriter, actor: number): void
  /** Throws CorruptBytes if there is no such actor. */
  read(reader: ByteReader): number
}

export type CompareActors = (a: number, b: number) => number

export const START_ID_BYTES = 8
/**
 * Each writer of changes has a random start id. All start ids that a node generates between two restarts share a prefix
 * of this length.
 */
export const START_PREFIX_BYTES = 4

/**
 * The table of known actors (writers of changes). It maps each actor's globally unique 8-byte start id to a small
 * number that is valid only in this store.
 */
export class Actors implements ActorCodec {
  readonly #startIds: Uint8Array[] = []
  readonly #hexIds: string[] = []
  readonly #actorByHexId = new Map<string, number>()
  /** Actors by the last four bytes of their start id, so that most lookups need not build a hex string. */
  readonly #actorByIdSuffix = new Map<number, number>()

  /** The codec for changes from other nodes. It registers an unknown actor instead of throwing. */
  readonly learning: ActorCodec = {
    write: (out, actor) => this.write(out, actor),
    read: reader => this.#tryReadKnownActor(reader) ?? this.learn(reader.bytes(START_ID_BYTES).slice()),
  }

  /** `startIds` lists the start ids of all known actors, indexed by actor number. */
  constructor(startIds: readonly Uint8Array[]) {
    for (const startId of startIds) this.learn(startId)
  }

  /** Returns the number of an actor, and assigns a new number if the actor is unknown. */
  learn(startId: Uint8Array): number {
    const text = hexOf(startId)
    const known = this.#actorByHexId.get(text)
    if (known !== undefined) return known
    const actor = this.#startIds.length
    this.#startIds.push(startId)
    this.#hexIds.push(text)
    this.#actorByHexId.set(text, actor)
    this.#actorByIdSuffix.set(startIdSuffixOf(startId, 0), actor)
    return actor
  }

  /** Fast path that reads a start id found in `#actorByIdSuffix`. Otherwise returns undefined without advancing the reader. */
  #tryReadKnownActor(reader: ByteReader): number | undefined {
    if (reader.remaining < START_ID_BYTES) return undefined
    const { source, position } = reader
    const actor = this.#actorByIdSuffix.get(startIdSuffixOf(source, position))
    if (actor === undefined) return undefined
    const startId = this.#startIds[actor] as Uint8Array
    for (let i = 0; i < START_ID_BYTES; i++) if (startId[i] !== source[position + i]) return undefined
    reader.skip(START_ID_BYTES)
    return actor
  }

  /** The number of actors, which are numbered from 0. */
  get count(): number {
    return this.#startIds.length
  }

  startIdOf(actor: number): Uint8Array {
    const startId = this.#startIds[actor]
    if (startId === undefined) throw new RangeError(`there is no actor ${actor}`)
    return startId
  }

  /** Returns the actor's start id in hex. */
  nameOf(actor: number): string {
    const text = this.#hexIds[actor]
    if (text === undefined) throw new RangeError(`there is no actor ${actor}`)
    return text
  }

  write(out: ByteWriter, actor: number): void {
    out.bytes(this.startIdOf(actor))
  }

  read(reader: ByteReader): number {
    const known = this.#tryReadKnownActor(reader)
    if (known !== undefined) return known
    const startId = hexOf(reader.bytes(START_ID_BYTES))
    const actor = this.#actorByHexId.get(startId)
    if (actor === undefined) throw new CorruptBytes(`unknown actor ${startId}`)
    return actor
  }

  compare: CompareActors = (a, b) => {
    const [one, other] = [this.#hexIds[a] ?? '', this.#hexIds[b] ?? '']
    return one === other ? 0 : one < other ? -1 : 1
  }
}

function startIdSuffixOf(source: Uint8Array, at: number): number {
  const b = at + START_PREFIX_BYTES
  return (
    (((source[b] as number) << 24) |
      ((source[b + 1] as number) << 16) |
      ((source[b + 2] as number) << 8) |
      (source[b + 3] as number)) >>>
    0
  )
}

/** Encodes actors as local numbers. Use it only for data that never leaves this store. */
export const LOCAL_ACTOR_CODEC: ActorCodec = {
  write: (out, actor) => out.varuint(actor),
  read: reader => reader.varuint(),
}

export function compareVersions(a: Version, b: Version, compareActors: CompareActors): number {
  if (a.rev !== b.rev) return a.rev - b.rev
  if (a.hlc !== b.hlc) return a.hlc < b.hlc ? -1 : 1
  return a.actor === b.actor ? 0 : compareActors(a.actor, b.actor)
}

/** Writes varuint rev, f64 hlc and the actor. SUPERSEDED_FIRST_VERSION is written as a single 0. */
export function writeVersion(out: ByteWriter, version: Version, actors: ActorCodec): void {
  if (version.actor === CHANGE_AUTHOR) return out.varuint(0)
  out.varuint(version.rev)
  out.f64(version.hlc)
  actors.write(out, version.actor)
}

export function readVersion(reader: ByteReader, actors: ActorCodec): Version {
  const rev = reader.varuint()
  if (rev === 0) return SUPERSEDED_FIRST_VERSION
  const hlc = readHlc(reader)
  return { rev, hlc, actor: actors.read(reader) }
}

export function readHlc(reader: ByteReader): number {
  const hlc = reader.f64()
  if (Number.isNaN(hlc)) throw new CorruptBytes('the timestamp of a version is NaN')
  return hlc
}

// --- Fencing tokens. Each attempt of a strict run has a fence, and later attempts of the task have higher fences. On a
// standalone node, the fence is the claim's position in the current boot's journal. In a mesh, its high bits hold the
// range's epoch, so it exceeds every fence that was issued before the node joined.

const FENCES_PER_EPOCH = 2 ** 32
/**
 * A formatted fencing token starts with the boot count on a standalone node, and with the range's ownership epoch in a
 * mesh. This offset is added to the epoch, so that tokens keep increasing when a standalone node joins a mesh.
 */
const FORMATTED_EPOCH_OFFSET = 1_000_000_000

export function meshFence(epoch: number, n: number): number {
  return epoch * FENCES_PER_EPOCH + n
}

/**
 * The fence of a cancelled at-least-once run whose steps are rolled back. Its epoch makes the cancellation win the merge
 * against a concurrent completion.
 */
export const ROLLED_BACK_FENCE: number = meshFence(1, 0)

/** Returns the epoch in a fence, or 0 if a standalone node issued the fence. */
export function epochOf(fence: number): number {
  return Math.floor(fence / FENCES_PER_EPOCH)
}

/** Formats a fence for `run.fence`, as a string that sorts in the order in which fences were issued. */
export function fenceText(fence: number, boot: number): string {
  const epoch = epochOf(fence)
  const first = epoch > 0 ? FORMATTED_EPOCH_OFFSET + epoch : boot
  return `${String(first).padStart(10, '0')}-${String(fence % FENCES_PER_EPOCH).padStart(16, '0')}`
}
