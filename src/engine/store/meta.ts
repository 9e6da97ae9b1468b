/**
 * The store's metadata: its ID, its boot number and the start of its journal. Each startup increments the boot number
 * and generates a start ID. Both are synced before any other write, so an actor (store, boot, start ID) is never
 * reused.
 */

import { CarillonError } from '../../errors.ts'
import { CorruptBytes, hexOf } from '../../lib/bytes.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../lib/checksum.ts'
import { RANGES_MAX } from '../../lib/hash.ts'
import { Actors, START_ID_BYTES } from '../../model/task/versions.ts'
import type { Random } from '../../ports/random.ts'
import type { Store, StoreOp } from '../../ports/store.ts'
import { type Actor, STORE_ID_BYTES } from './journal/journal-blob.ts'
import {
  ABSENCES_KEY,
  AUDIT_MARKER_KEY,
  actorKey,
  keysWithPrefix,
  META_KEY,
  numberFromKey,
  RATE_USAGE_MARKER_KEY,
  REGISTRATIONS_KEY,
  RENEW_STORE_ID_KEY,
  SHUTDOWN_MARKER_KEY,
  SLOT_STOPPED_AT_KEY,
} from './keys.ts'

/** Format 2 added workflow steps to runs and extras to definitions. Data in format 1 is also valid in format 2. */
const FORMAT = 2
/**
 * The format value that an encrypted store shows when it is read without its key (adapters/stores/encrypted-store.ts).
 */
export const ENCRYPTED_FORMAT = 'encrypted'

export interface StoreMeta {
  readonly format: number
  /** The store ID, in hex. */
  readonly store: string
  readonly boot: number
  readonly ranges: number
  /** The first journal blob to replay. The index has the live records of all earlier blobs. */
  readonly journalFrom: number
  /**
   * Set once the store has joined a mesh. It cannot be opened standalone then, because other members rely on its data.
   */
  readonly mesh?: true | undefined
  /**
   * The first boot whose due summaries are valid (due-summary.ts). Versions before 0.5.0 change records without updating
   * their summaries or the task counts, and drop this field.
   */
  readonly summariesFrom?: number | undefined
  /** The first boot whose reports of late steps are valid. Versions up to 0.5.0 ignore the reports, and drop this field. */
  readonly reportsFrom?: number | undefined
  /** The first boot of the current lane index. Versions up to 0.6.0 do not update that index, and drop this field. */
  readonly lanesFrom?: number | undefined
}

/** The metadata and the actors of an open store. */
export interface Identity {
  readonly meta: StoreMeta
  readonly actor: Actor
  /**
   * Maps `store/boot/startId` (hex) to the actor index. For remote actors and additional local actors, the key is only
   * the start ID.
   */
  readonly actors: ReadonlyMap<string, number>
  /** The actors by start ID, which is how changes refer to them. */
  readonly startIds: Actors
  /** True if this startup created the store. */
  readonly fresh: boolean
  /** True if the previous process crashed or was killed instead of shutting down cleanly. */
  readonly wasUncleanShutdown: boolean
  /** The time up to which the previous engine started its occurrences, in epoch ms. Undefined after a crash or release 0.5.0. */
  readonly servedUntil?: number | undefined
  /** When an engine last stored that time, in epoch ms. Version 0.6.1 does not update it. */
  readonly stoppedAt?: number | undefined
  /** The clients that may still be running attempts from the previous boot. */
  readonly registrations: readonly StoredRegistration[]
  /** The value of AUDIT_MARKER_KEY at startup. */
  readonly auditMarker?: Uint8Array | undefined
  /** True if an earlier boot has stored the usage of a rate limit. */
  readonly hasRateUsage?: boolean | undefined
  /** The value of RETAINED_RANGES_KEY at startup, unless a repair has deleted it. */
  readonly retainedRanges?: Uint8Array | undefined
  /** The value of ABSENCES_KEY at startup, unless a repair has deleted it. */
  readonly absences?: Uint8Array | undefined
  /** The value of INHERITED_RANGES_KEY at startup, unless this start is a repair. */
  readonly inheritedRanges?: Uint8Array | undefined
}

/** The persisted registration of a client that runs handlers (engine/dispatch/remote/attempt-reconciler.ts). */
export interface StoredRegistration {
  readonly worker: string
  readonly handlers: readonly string[]
  readonly isHosted?: true | undefined
  readonly node?: string | undefined
  readonly processIdentity?: string | undefined
  readonly limits?: readonly string[] | undefined
}

/** The key `mc` lists the ranges whose new replicas have lost tasks (engine/mesh/ranges/retained-ranges.ts). */
export const RETAINED_RANGES_KEY = Uint8Array.of(0x6d, 0x63)
/** The key `mn` lists the ranges whose copies descend from a confirmed owner (engine/mesh/ranges/inherited-ranges.ts). */
export const INHERITED_RANGES_KEY = Uint8Array.of(0x6d, 0x6e)

interface IdentityOptions {
  readonly ranges: number
  /** Gives the store a new ID. After a repair has discarded data, the store must not count as the same replica. */
  readonly renew: boolean
  /** True if the store is opened as a mesh member. A standalone store is converted during replay. */
  readonly replicated?: boolean
}

/**
 * Reads or creates the metadata, increments the boot number and creates this boot's actor. Resolves once that is
 * synced.
 */
export async function registerBoot(
  ports: { store: Store; random: Random },
  options: IdentityOptions,
): Promise<Identity> {
  const { store, random } = ports
  const bytes = await store.get(META_KEY)
  const known = bytes === undefined ? undefined : decodeMeta(bytes)
  const replicated = options.replicated === true
  if (known?.mesh === true && !replicated) throw meshStoreError()
  const renew = options.renew || (await store.get(RENEW_STORE_ID_KEY)) !== undefined
  const id = known === undefined || renew ? hexOf(random.bytes(STORE_ID_BYTES)) : known.store
  const meta: StoreMeta = {
    format: FORMAT,
    store: id,
    boot: known === undefined ? 1 : known.boot + 1,
    ranges: known?.ranges ?? options.ranges,
    journalFrom: known?.journalFrom ?? 1,
    mesh: (known === undefined && replicated) || known?.mesh === true ? true : undefined,
    summariesFrom: known?.summariesFrom ?? (known?.boot ?? 0) + 1,
    reportsFrom: known?.reportsFrom ?? (known?.boot ?? 0) + 1,
    lanesFrom: known?.lanesFrom ?? (known?.boot ?? 0) + 1,
  }
  const [
    end,
    registrations,
    auditMarker,
    retainedRanges,
    absences,
    inheritedRanges,
    rateUsageMarker,
    stoppedAt,
  ] = await store.getMany([
    SHUTDOWN_MARKER_KEY,
    REGISTRATIONS_KEY,
    AUDIT_MARKER_KEY,
    RETAINED_RANGES_KEY,
    ABSENCES_KEY,
    INHERITED_RANGES_KEY,
    RATE_USAGE_MARKER_KEY,
    SLOT_STOPPED_AT_KEY,
  ])
  // Older versions do not update the marker, so it counts only if it names the previous boot.
  const wasUncleanShutdown =
    known !== undefined && end !== undefined && Buffer.from(end).toString() === runningMarker(known.boot)
  const actors = await readActors(store)
  const startId = random.bytes(START_ID_BYTES)
  const actor: Actor = { index: actors.size, store: unhex(id), boot: meta.boot, startId }
  const name = actorName(actor)
  actors.set(name, actor.index)
  await store.write(
    [
      { type: 'put', key: META_KEY, value: encodeMeta(meta) },
      { type: 'del', key: RENEW_STORE_ID_KEY },
      ...(options.renew && retainedRanges ? [{ type: 'del', key: RETAINED_RANGES_KEY } as const] : []),
      ...(options.renew && absences ? [{ type: 'del', key: ABSENCES_KEY } as const] : []),
      ...(options.renew && inheritedRanges ? [{ type: 'del', key: INHERITED_RANGES_KEY } as const] : []),
      { type: 'put', key: SHUTDOWN_MARKER_KEY, value: Buffer.from(runningMarker(meta.boot)) },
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
    wasUncleanShutdown,
    servedUntil: readServedUntil(end),
    stoppedAt: stoppedAt && Number(Buffer.from(stoppedAt).toString()),
    registrations: readRegistrations(registrations),
    auditMarker,
    hasRateUsage: rateUsageMarker !== undefined,
    retainedRanges: options.renew ? undefined : retainedRanges,
    absences: options.renew ? undefined : absences,
    inheritedRanges: options.renew ? undefined : inheritedRanges,
  }
}

export function writeRegistrations(
  store: Pick<Store, 'write'>,
  registrations: readonly StoredRegistration[],
): Promise<void> {
  return store.write([{ type: 'put', key: REGISTRATIONS_KEY, value: toChecksummedJson(registrations) }], {
    sync: true,
  })
}

/**
 * Decodes the saved list of connected clients. A corrupt list is treated as empty, so their attempts are retried as if
 * the clients had died.
 */
function readRegistrations(bytes: Uint8Array | undefined): readonly StoredRegistration[] {
  try {
    return bytes === undefined
      ? []
      : parseChecksummedJson(
          bytes,
          'the saved list of connected clients',
          registrations => registrations as StoredRegistration[],
        )
  } catch {
    return []
  }
}

/** Records a clean shutdown, which means that no attempt from this boot is still running. */
export function markCleanShutdown(
  store: Pick<Store, 'write'>,
  now: number,
  servedUntil?: number,
): Promise<void> {
  const value = Buffer.from(servedUntil === undefined ? 'ended' : `ended ${Math.floor(servedUntil)}`)
  const stoppedAt = {
    type: 'put',
    key: SLOT_STOPPED_AT_KEY,
    value: Buffer.from(`${Math.floor(now)}`),
  } as const
  const marker = { type: 'put', key: SHUTDOWN_MARKER_KEY, value } as const
  return store.write(servedUntil === undefined ? [marker] : [marker, stoppedAt], { sync: true })
}

function readServedUntil(marker: Uint8Array | undefined): number | undefined {
  const digits = marker && /^ended (\d+)$/.exec(Buffer.from(marker).toString())?.[1]
  return digits === undefined ? undefined : Number(digits)
}

function runningMarker(boot: number): string {
  return `open ${boot}`
}

export function meshStoreError(): CarillonError {
  return new CarillonError(
    'MESH_STORE',
    'The stored data belongs to a mesh. Start the node with `listen` or `join` (`carillon up --listen`), or use another directory or database.',
  )
}

/** Returns the writes that persist the actor table from index `from`, for a batch that may refer to those actors. */
export function actorOps(startIds: Actors, from: number): StoreOp[] {
  const ops: StoreOp[] = []
  for (let actor = from; actor < startIds.count; actor++) {
    ops.push({ type: 'put', key: actorKey(actor), value: Buffer.from(startIds.nameOf(actor)) })
  }
  return ops
}

/** The value of RENEW_STORE_ID_KEY if the node key must change too. Otherwise the value is empty. */
const RENEW_NODE_KEY = 1

/**
 * Makes the next startup take a new store ID and keep all data. With `withNodeKey`, that startup also takes a new node
 * key. Resolves once the marker is on disk.
 */
export function renewStoreIdAtNextStart(store: Pick<Store, 'write'>, withNodeKey = false): Promise<void> {
  const value = withNodeKey ? Uint8Array.of(RENEW_NODE_KEY) : new Uint8Array(0)
  return store.write([{ type: 'put', key: RENEW_STORE_ID_KEY, value }], { sync: true })
}

/** Returns true if this startup needs a new node key. Call it before `registerBoot`, which deletes the marker. */
export async function needsNewNodeKey(store: Pick<Store, 'get'>): Promise<boolean> {
  return (await store.get(RENEW_STORE_ID_KEY))?.[0] === RENEW_NODE_KEY
}

function startIdsOf(actors: ReadonlyMap<string, number>): Actors {
  const startIds: Uint8Array[] = []
  for (const [name, index] of actors) startIds[index] = unhex(name.slice(name.lastIndexOf('/') + 1))
  return new Actors(startIds)
}

export function actorName(actor: Pick<Actor, 'store' | 'boot' | 'startId'>): string {
  return `${hexOf(actor.store)}/${actor.boot}/${hexOf(actor.startId)}`
}

export function encodeMeta(meta: StoreMeta): Uint8Array {
  return toChecksummedJson(meta)
}

/** Reads the store ID and the encryption key ID from the value of META_KEY. */
export function readStoreIds(meta: Uint8Array): { readonly store: string; readonly key?: string } {
  return parseChecksummedJson(meta, META_ERROR_LABEL, value => {
    const { format, store, key } = value as { format: unknown; store: string; key: string }
    return format === ENCRYPTED_FORMAT ? { store, key } : { store: validateMeta(value).store }
  })
}

/** The error for encrypted data on a node that has no encryption keys. */
export function missingKeysError(what: string): CarillonError {
  return new CarillonError(
    'STORE_ENCRYPTED',
    `${what} encrypted, but no key is configured. Start the node with \`encryption: { keys }\` (--encryption-keys, CARILLON_ENCRYPTION_KEYS). Nothing was changed.`,
  )
}

/** Reads the number of the first journal blob from the value of META_KEY. */
export function readJournalStart(meta: Uint8Array): number {
  return decodeMeta(meta).journalFrom
}

const META_ERROR_LABEL = "the store's meta record"

function decodeMeta(bytes: Uint8Array): StoreMeta {
  return parseChecksummedJson(bytes, META_ERROR_LABEL, validateMeta)
}

function validateMeta(value: unknown): StoreMeta {
  const { format, store, boot, ranges, journalFrom } = value as Partial<StoreMeta>
  if (String(format) === ENCRYPTED_FORMAT) throw missingKeysError('The stored data is')
  if (format !== FORMAT && format !== 1) {
    throw new CarillonError(
      'STORE_FORMAT',
      `The stored data has format ${String(format)}, but this Carillon version supports format ${FORMAT}. Use the version that wrote the data.`,
    )
  }
  const arePositiveIntegers = [boot, ranges, journalFrom].every(
    n => Number.isSafeInteger(n) && (n as number) > 0,
  )
  if (!arePositiveIntegers || (ranges as number) > RANGES_MAX)
    throw new CorruptBytes(
      `a counter is not a positive integer, or the number of ranges (${ranges}) exceeds ${RANGES_MAX}`,
    )
  if (typeof store !== 'string' || !/^[0-9a-f]{32}$/.test(store))
    throw new CorruptBytes('the store id is missing')
  return value as StoreMeta
}

async function readActors(store: Store): Promise<Map<string, number>> {
  const actors = new Map<string, number>()
  const cursor = store.cursor(keysWithPrefix('a'))
  try {
    for (;;) {
      const page = await cursor.next(1000)
      if (page.length === 0) return actors
      for (const [key, value] of page) actors.set(Buffer.from(value).toString(), numberFromKey(key))
    }
  } finally {
    await cursor.close()
  }
}

function unhex(text: string): Uint8Array {
  return Uint8Array.from(Buffer.from(text, 'hex'))
}

// --- The version vector of a standalone store's index, as of the last flush

/** For each actor and range, the number of the last change that the index includes. */
export type IndexVector = Map<number, Float64Array>

/**
 * The number of recent boots whose vectors are stored. Replay needs only the boots that are still in the journal. A mesh
 * needs all boots, and rebuilds the earlier vectors from the records (early-boots.ts).
 */
export const STORED_BOOT_VECTORS_MAX = 64

export function encodeVector(vector: IndexVector): Uint8Array {
  const latest = [...vector].sort(([a], [b]) => a - b).slice(-STORED_BOOT_VECTORS_MAX)
  return toChecksummedJson(latest.map(([actor, ns]) => [actor, [...ns]]))
}

/** Decodes the stored version vector of the index. Throws STORE_CORRUPT. */
export function decodeVector(bytes: Uint8Array | undefined, ranges: number): IndexVector {
  if (bytes === undefined) return new Map()
  return parseChecksummedJson(bytes, "the index's context", value => {
    const vector: IndexVector = new Map()
    for (const [actor, ns] of value as Array<[number, number[]]>) {
      if (!Number.isSafeInteger(actor) || ns.length !== ranges)
        throw new CorruptBytes(
          `actor ${actor} is invalid or lacks a change number for each of the ${ranges} ranges`,
        )
      vector.set(actor, Float64Array.from(ns))
    }
    return vector
  })
}
