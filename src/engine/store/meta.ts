/**
 * A store's own data: its id, how often it was started, and where its journal begins. Each start raises the boot number and makes
 * a new start id, synced before anything else is written, so that the actor (store, boot, start id) is never used twice.
 */

import { CarillonError } from '../../errors.ts'
import { CorruptBytes } from '../../lib/bytes.ts'
import { openJson, sealJson } from '../../lib/checksum.ts'
import { RANGES_MAX } from '../../lib/hash.ts'
import { Actors, START_ID_BYTES } from '../../model/task/versions.ts'
import type { Random } from '../../ports/random.ts'
import type { Store, StoreOp } from '../../ports/store.ts'
import { type Actor, STORE_ID_BYTES } from './journal-blob.ts'
import { actorKey, allOf, END_KEY, META_KEY, numberOf, RENEWAL_KEY, SEATS_KEY } from './keys.ts'

/** 2: runs may have steps, and definitions extras. A store of format 1 is one of format 2 without these. */
const FORMAT = 2
/** The format of a store as it is seen without its key (adapters/stores/encrypted-store.ts). */
export const ENCRYPTED = 'encrypted'

export interface Meta {
  readonly format: number
  /** Hex. */
  readonly store: string
  readonly boot: number
  readonly ranges: number
  /** Blobs below this number no longer count: the index has their live records. */
  readonly journalFrom: number
  /** The store has been part of a mesh: other stores rely on its data, which a node alone would not preserve for them. */
  readonly mesh?: true | undefined
}

/** The meta of an opened store, and its actors. */
export interface Identity {
  readonly meta: Meta
  readonly actor: Actor
  /** `store/boot/startId` in hex -> index; of other stores, and of a range's later actors, only the start id is known. */
  readonly actors: ReadonlyMap<string, number>
  /** The same by start ids, as changes name actors. */
  readonly startIds: Actors
  /** The store was created by this start. */
  readonly fresh: boolean
  /** The previous boot did not end in order: its process was killed, or crashed. */
  readonly wasCut: boolean
  /** Clients that may have attempts of the previous boot. */
  readonly seats: readonly StoredSeat[]
}

/** A client with handlers (engine/dispatch/roll-call.ts). */
export interface StoredSeat {
  readonly worker: string
  readonly handlers: readonly string[]
}

interface IdentityOptions {
  readonly ranges: number
  /** After a repair that dropped data the store takes a new id: its copies no longer count as the old store's. */
  readonly renew: boolean
  /** The store is part of a mesh; one without a mesh is converted when it is read. */
  readonly replicated?: boolean
}

/** Reads or creates the meta, raises the boot number, and makes this start's actor; all of it is synced. */
export async function startIdentity(
  ports: { store: Store; random: Random },
  options: IdentityOptions,
): Promise<Identity> {
  const { store, random } = ports
  const bytes = await store.get(META_KEY)
  const known = bytes === undefined ? undefined : decodeMeta(bytes)
  const replicated = options.replicated === true
  if (known?.mesh === true && !replicated) throw meshStore()
  const renew = options.renew || (await store.get(RENEWAL_KEY)) !== undefined
  const id = known === undefined || renew ? hex(random.bytes(STORE_ID_BYTES)) : known.store
  const meta: Meta = {
    format: FORMAT,
    store: id,
    boot: known === undefined ? 1 : known.boot + 1,
    ranges: known?.ranges ?? options.ranges,
    journalFrom: known?.journalFrom ?? 1,
    mesh: (known === undefined && replicated) || known?.mesh === true ? true : undefined,
  }
  const [end, seats] = await store.getMany([END_KEY, SEATS_KEY])
  // Versions that wrote no end leave another value.
  const wasCut =
    known !== undefined && end !== undefined && Buffer.from(end).toString() === openText(known.boot)
  const actors = await readActors(store)
  const startId = random.bytes(START_ID_BYTES)
  const actor: Actor = { index: actors.size, store: unhex(id), boot: meta.boot, startId }
  const name = actorName(actor)
  actors.set(name, actor.index)
  await store.write(
    [
      { type: 'put', key: META_KEY, value: encodeMeta(meta) },
      { type: 'del', key: RENEWAL_KEY },
      { type: 'put', key: END_KEY, value: Buffer.from(openText(meta.boot)) },
      { type: 'put', key: actorKey(actor.index), value: Buffer.from(name) },
    ],
    { sync: true },
  )
  return {
    meta,
    actor,
    actors,
    startIds: startIdsOf(actors),
    fresh: known === undefined,
    wasCut,
    seats: readSeats(seats),
  }
}

export function writeSeats(store: Pick<Store, 'write'>, seats: readonly StoredSeat[]): Promise<void> {
  return store.write([{ type: 'put', key: SEATS_KEY, value: sealJson(seats) }], { sync: true })
}

/** A value that is broken stops no start: without it attempts begin again, as after the death of their client. */
function readSeats(bytes: Uint8Array | undefined): readonly StoredSeat[] {
  try {
    return bytes === undefined
      ? []
      : openJson(bytes, 'the saved list of connected clients', seats => seats as StoredSeat[])
  } catch {
    return []
  }
}

/** Notes that this boot ends in order: no attempt of it is under way. */
export function endInOrder(store: Pick<Store, 'write'>): Promise<void> {
  return store.write([{ type: 'put', key: END_KEY, value: Buffer.from('ended') }], { sync: true })
}

function openText(boot: number): string {
  return `open ${boot}`
}

export function meshStore(): CarillonError {
  return new CarillonError(
    'MESH_STORE',
    'This data directory belongs to a mesh. Start the node with `listen` or `join` (`carillon up --listen`), or use another directory.',
  )
}

/** Writes the numbers of other stores' actors from the given one on, for a batch that may name them. */
export function actorOps(startIds: Actors, from: number): StoreOp[] {
  const ops: StoreOp[] = []
  for (let actor = from; actor < startIds.count; actor++) {
    ops.push({ type: 'put', key: actorKey(actor), value: Buffer.from(startIds.nameOf(actor)) })
  }
  return ops
}

/** Has the next start take a new store id, and keep all data; resolves when that is on disk. */
export function renewAtNextStart(store: Pick<Store, 'write'>): Promise<void> {
  return store.write([{ type: 'put', key: RENEWAL_KEY, value: new Uint8Array(0) }], { sync: true })
}

function startIdsOf(actors: ReadonlyMap<string, number>): Actors {
  const startIds: Uint8Array[] = []
  for (const [name, index] of actors) startIds[index] = unhex(name.slice(name.lastIndexOf('/') + 1))
  return new Actors(startIds)
}

export function actorName(actor: Pick<Actor, 'store' | 'boot' | 'startId'>): string {
  return `${hex(actor.store)}/${actor.boot}/${hex(actor.startId)}`
}

export function encodeMeta(meta: Meta): Uint8Array {
  return sealJson(meta)
}

/** The id of a store, and of the key that it is encrypted by, from the value of META_KEY. */
export function storeIn(meta: Uint8Array): { readonly store: string; readonly key?: string } {
  return openJson(meta, META_NAME, value => {
    const { format, store, key } = value as { format: unknown; store: string; key: string }
    return format === ENCRYPTED ? { store, key } : { store: checkedMeta(value).store }
  })
}

/** The refusal of a node without keys. */
export function noKeys(what: string): CarillonError {
  return new CarillonError(
    'STORE_ENCRYPTED',
    `${what} encrypted, but no key is configured. Start the node with \`encryption: { keys }\` (--encryption-keys, CARILLON_ENCRYPTION_KEYS). Nothing was changed.`,
  )
}

/** Where the journal begins. */
export function journalFromIn(meta: Uint8Array): number {
  return decodeMeta(meta).journalFrom
}

const META_NAME = "the store's meta record"

function decodeMeta(bytes: Uint8Array): Meta {
  return openJson(bytes, META_NAME, checkedMeta)
}

function checkedMeta(value: unknown): Meta {
  const { format, store, boot, ranges, journalFrom } = value as Partial<Meta>
  if (String(format) === ENCRYPTED) throw noKeys('The stored data is')
  if (format !== FORMAT && format !== 1) {
    throw new CarillonError(
      'STORE_FORMAT',
      `The stored data has format ${String(format)}, but this Carillon version supports format ${FORMAT}. Use the version that wrote the data.`,
    )
  }
  const whole = [boot, ranges, journalFrom].every(n => Number.isSafeInteger(n) && (n as number) > 0)
  if (!whole || (ranges as number) > RANGES_MAX) throw new CorruptBytes('a number is out of bounds')
  if (typeof store !== 'string' || !/^[0-9a-f]{32}$/.test(store))
    throw new CorruptBytes('the store id is missing')
  return value as Meta
}

async function readActors(store: Store): Promise<Map<string, number>> {
  const actors = new Map<string, number>()
  const cursor = store.cursor(allOf('a'))
  try {
    for (;;) {
      const page = await cursor.next(1000)
      if (page.length === 0) return actors
      for (const [key, value] of page) actors.set(Buffer.from(value).toString(), numberOf(key))
    }
  } finally {
    await cursor.close()
  }
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('hex')
}

function unhex(text: string): Uint8Array {
  return Uint8Array.from(Buffer.from(text, 'hex'))
}

// --- The version vector of the index of a store without a mesh: by actor and range the n up to which the index has all changes, as of the
// last spill.

/** By actor and range, the last n whose effect the index has. */
export type IndexVector = Map<number, Float64Array>

/** Vectors are kept for the actors of so many last boots. */
const VECTORS_MAX = 64

export function encodeVector(vector: IndexVector): Uint8Array {
  const latest = [...vector].sort(([a], [b]) => a - b).slice(-VECTORS_MAX)
  return sealJson(latest.map(([actor, ns]) => [actor, [...ns]]))
}

/** Throws STORE_CORRUPT. */
export function decodeVector(bytes: Uint8Array | undefined, ranges: number): IndexVector {
  if (bytes === undefined) return new Map()
  return openJson(bytes, "the index's context", value => {
    const vector: IndexVector = new Map()
    for (const [actor, ns] of value as Array<[number, number[]]>) {
      if (!Number.isSafeInteger(actor) || ns.length !== ranges)
        throw new CorruptBytes('the record is incomplete')
      vector.set(actor, Float64Array.from(ns))
    }
    return vector
  })
}
