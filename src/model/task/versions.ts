/**
 * Versions of values that a user may change in two places at once, and the ids of the actors that write them.
 *
 * In memory and in a store's own index an actor is a small number, its index in the store's table. Changes that go to other
 * stores have its start id instead, eight random bytes, which mean the same everywhere. Ties are broken by the start id too,
 * since the numbers differ from store to store.
 */

import { type ByteReader, type ByteWriter, CorruptBytes, hexOf } from '../../lib/bytes.ts'

/** The greater rev wins, then the greater hlc, then the greater actor. For versions of one life. */
export interface Version {
  readonly rev: number
  readonly hlc: number
  readonly actor: number
}

/** The name of a change: the `n`-th of its actor. */
export interface Dot {
  readonly actor: number
  readonly n: number
}

/** The actor of the change itself, which its dot names. */
export const WRITER = -1

/** Any replaced first version of the life: below all others, and not told apart. */
export const SOME_FIRST: Version = Object.freeze({ rev: 1, hlc: Number.NEGATIVE_INFINITY, actor: WRITER })

/** The encoding of actors. */
export interface ActorCodec {
  write(out: ByteWriter, actor: number): void
  /** Throws CorruptBytes if there is no such actor. */
  read(reader: ByteReader): number
}

export type CompareActors = (a: number, b: number) => number

export const START_ID_BYTES = 8
/** The common part of the start ids of one start of a store. */
export const START_PREFIX_BYTES = 4

/** The actors that a store knows. */
export class Actors implements ActorCodec {
  readonly #startIds: Uint8Array[] = []
  readonly #texts: string[] = []
  readonly #byText = new Map<string, number>()
  /** By the four bytes that differ within one start: most are found without making a text. */
  readonly #byTail = new Map<number, number>()

  /** For changes of others: an unknown actor gets a number. */
  readonly learning: ActorCodec = {
    write: (out, actor) => this.write(out, actor),
    read: reader => this.#lookUp(reader) ?? this.learn(reader.bytes(START_ID_BYTES).slice()),
  }

  /** `startIds`: those of all actors, in the order of their numbers. */
  constructor(startIds: readonly Uint8Array[]) {
    for (const startId of startIds) this.learn(startId)
  }

  /** The number of an actor; a new one if it was not known. */
  learn(startId: Uint8Array): number {
    const text = hexOf(startId)
    const known = this.#byText.get(text)
    if (known !== undefined) return known
    const actor = this.#startIds.length
    this.#startIds.push(startId)
    this.#texts.push(text)
    this.#byText.set(text, actor)
    this.#byTail.set(tailOf(startId, 0), actor)
    return actor
  }

  /** Reads the start id if its tail is known; otherwise nothing is read. */
  #lookUp(reader: ByteReader): number | undefined {
    if (reader.remaining < START_ID_BYTES) return undefined
    const { source, position } = reader
    const actor = this.#byTail.get(tailOf(source, position))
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

  /** Its start id in hex. */
  nameOf(actor: number): string {
    const text = this.#texts[actor]
    if (text === undefined) throw new RangeError(`there is no actor ${actor}`)
    return text
  }

  write(out: ByteWriter, actor: number): void {
    out.bytes(this.startIdOf(actor))
  }

  read(reader: ByteReader): number {
    const known = this.#lookUp(reader)
    if (known !== undefined) return known
    const startId = hexOf(reader.bytes(START_ID_BYTES))
    const actor = this.#byText.get(startId)
    if (actor === undefined) throw new CorruptBytes(`unknown actor ${startId}`)
    return actor
  }

  compare: CompareActors = (a, b) => {
    const [one, other] = [this.#texts[a] ?? '', this.#texts[b] ?? '']
    return one === other ? 0 : one < other ? -1 : 1
  }
}

function tailOf(source: Uint8Array, at: number): number {
  const b = at + START_PREFIX_BYTES
  return (
    (((source[b] as number) << 24) |
      ((source[b + 1] as number) << 16) |
      ((source[b + 2] as number) << 8) |
      (source[b + 3] as number)) >>>
    0
  )
}

/** The encoding within one store: actors by their number. */
export const BY_NUMBER: ActorCodec = {
  write: (out, actor) => out.varuint(actor),
  read: reader => reader.varuint(),
}

export function compareVersions(a: Version, b: Version, compareActors: CompareActors): number {
  if (a.rev !== b.rev) return a.rev - b.rev
  if (a.hlc !== b.hlc) return a.hlc < b.hlc ? -1 : 1
  return a.actor === b.actor ? 0 : compareActors(a.actor, b.actor)
}

/** varuint rev, f64 hlc, actor; for SOME_FIRST a 0. */
export function writeVersion(out: ByteWriter, version: Version, actors: ActorCodec): void {
  if (version.actor === WRITER) return out.varuint(0)
  out.varuint(version.rev)
  out.f64(version.hlc)
  actors.write(out, version.actor)
}

export function readVersion(reader: ByteReader, actors: ActorCodec): Version {
  const rev = reader.varuint()
  if (rev === 0) return SOME_FIRST
  const hlc = readHlc(reader)
  return { rev, hlc, actor: actors.read(reader) }
}

export function readHlc(reader: ByteReader): number {
  const hlc = reader.f64()
  if (Number.isNaN(hlc)) throw new CorruptBytes('a version whose hlc is not a number')
  return hlc
}

// --- Fences: each attempt of a strict run has one, and a later attempt of the task has a greater one. At a node that is alone it is the place of
// the claim in the journal of this boot. In a mesh it begins with the epoch of the range, so that it is greater than all that were given
// before the store had others.

const PER_EPOCH = 2 ** 32
/** Before the epoch in the text: above each boot. */
const EPOCHS_FROM = 1_000_000_000

export function meshFence(epoch: number, n: number): number {
  return epoch * PER_EPOCH + n
}

/** 0 for one that was given while the store was alone. */
export function epochOf(fence: number): number {
  return Math.floor(fence / PER_EPOCH)
}

/** As handlers get it: text that sorts as fences grow. */
export function fenceText(fence: number, boot: number): string {
  const epoch = epochOf(fence)
  const first = epoch > 0 ? EPOCHS_FROM + epoch : boot
  return `${String(first).padStart(10, '0')}-${String(fence % PER_EPOCH).padStart(16, '0')}`
}
