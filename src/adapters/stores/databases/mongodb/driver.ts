/**
 * Records and entries on MongoDB (../records/driver.ts): documents of one collection, which needs no index but that of `_id`.
 *
 *   _id 'lease 1', 'head 1', 'mesh 1'   a record: `version`, `value`
 *   _id '1 data 6a00…'                  an entry of a slot: `value`. Keys are in hex, as MongoDB sorts bytes by their length first
 *
 * A record with parts is a transaction: one command that sets the record and puts, one that deletes if there is something to delete, and the commit,
 * which alone waits for the disks of a majority. So it needs a replica set.
 *
 * The transaction of a node that has died, or stands still, keeps the head locked until the server ends it, a minute later. So a head names the session
 * in which its holder's transactions run, and whoever has to wait for the head kills that session.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { CarillonError } from '../../../../errors.ts'
import type { CursorOptions } from '../../../../ports/store.ts'
import type { Area, Entry, Part, RecordDriver, RecordName, Versioned } from '../records/driver.ts'
import { bytesOf } from '../records/parts.ts'
import { type ClientSession, type Connected, Server, type Stored } from './server.ts'

const MAJORITY = { w: 'majority', j: true } as const
const PRIMARY_ALONE = { w: 1 } as const
/** Whatever the URL says. */
const TRANSACTION = {
  writeConcern: { w: 'majority', journal: true },
  readConcern: { level: 'local' },
  readPreference: 'primary',
} as const
/** A head that is not set after so long may be locked. Less: a slow server is asked in vain more often. More: a take-over waits longer. */
const LOCKED_MS = 200
/** How often, and after how long, a transaction is begun again that has met another one. */
const CONFLICT_TRIES = 100
const CONFLICT_MS = 20
/** A part takes the server as long as so many bytes take a slow line. */
const PART_BYTES = 1000

const NAMESPACE_EXISTS = 48
const WRITE_CONFLICT = 112
const DUPLICATE_KEY = 11_000

/** Rejects with UNSUPPORTED for a server that is of no replica set. */
export async function connect(url: string): Promise<RecordDriver> {
  const server = await Server.of(url)
  try {
    await server.run(async ({ db, collection }) => {
      const hello = await db.command({ hello: 1 })
      if (hello.setName === undefined && hello.msg !== 'isdbgrid') throw standsAlone(server.name)
      await db.command({ create: collection.collectionName }).catch((error: unknown) => {
        if (codeOf(error) !== NAMESPACE_EXISTS) throw error
      })
    })
  } catch (error) {
    await server.close()
    throw error
  }
  return new MongoDriver(server)
}

class MongoDriver implements RecordDriver {
  /** A command has 16 MB at most, and keys are twice as long there. */
  readonly limits = { valueBytes: 4 * 1024 * 1024, bytes: 6 * 1024 * 1024, parts: 10_000 }
  /** A transaction has to fit into the server's cache. */
  readonly clearsRanges = false
  readonly #server: Server
  /** By slot: the session that its head names, while it is not in use. It goes with its client. */
  readonly #sessions = new WeakMap<Connected, Map<number, ClientSession>>()

  constructor(server: Server) {
    this.#server = server
  }

  get name(): string {
    return this.#server.name
  }

  async record(name: RecordName): Promise<Versioned | undefined> {
    const found = await this.#server.run(({ collection }) => collection.findOne({ _id: idOf(name) }))
    return found === null ? undefined : recordIn(found)
  }

  async leases(): Promise<ReadonlyMap<number, Versioned>> {
    const found = await this.#server.run(({ collection }) =>
      collection.find({ _id: { $gt: 'lease ', $lt: 'lease!' } }).toArray(),
    )
    return new Map(found.map(each => [Number(each._id.slice('lease '.length)), recordIn(each)]))
  }

  async swap(
    name: RecordName,
    before: string | undefined,
    next: Versioned,
    parts: readonly Part[] = [],
  ): Promise<boolean> {
    const change = { name, before, next, parts }
    const isSet = await this.#server.run(
      connected =>
        name.kind === 'head'
          ? this.#swapHead(connected, change)
          : setAlone(connected, updateOf(change), next.mayBeLost === true ? PRIMARY_ALONE : MAJORITY),
      parts.reduce((sum, part) => sum + bytesOf(part) + PART_BYTES, 0),
    )
    if (isSet) this.#server.serves()
    return isSet
  }

  async apply(slot: number, parts: readonly Part[]): Promise<void> {
    await this.#server.run(
      async connected => {
        for (const command of commandsOf(connected, slot, parts, []))
          await write(connected, { ...command, writeConcern: PRIMARY_ALONE })
      },
      parts.reduce((sum, part) => sum + bytesOf(part), 0),
    )
  }

  async get(slot: number, area: Area, keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    const ids = keys.map(key => entryId(slot, area, key))
    const found = await this.#server.run(
      ({ collection }) => collection.find({ _id: { $in: ids } }, { batchSize: ids.length + 1 }).toArray(),
      ids.length * PART_BYTES,
    )
    const values = new Map(found.map(({ _id, value }) => [_id, value]))
    return ids.map(id => values.get(id)).map(value => value && new Uint8Array(value))
  }

  async page(
    slot: number,
    area: Area,
    { gte, lt, reverse, values }: Required<CursorOptions>,
    max: number,
  ): Promise<Entry[]> {
    const limit = Math.min(max, this.limits.parts)
    const found = await this.#server.run(async ({ collection }) => {
      const cursor = collection.find(
        { _id: { $gte: entryId(slot, area, gte), $lt: entryId(slot, area, lt) } },
        {
          sort: { _id: reverse ? -1 : 1 },
          limit,
          batchSize: limit + 1,
          ...(values ? {} : { projection: { _id: 1 } }),
        },
      )
      try {
        // One batch bounds the memory. `hasNext` skips empty batches, which do not mean that the range has ended.
        return (await cursor.hasNext()) ? cursor.readBufferedDocuments() : []
      } finally {
        await cursor.close()
      }
    })
    const from = `${slot} ${area} `.length
    return found.map(({ _id, value = NO_BYTES }) => [
      new Uint8Array(Buffer.from(_id.slice(from), 'hex')),
      new Uint8Array(value),
    ])
  }

  /** The id of the collection, which members of a replica set share, and a dump that is restored does not. */
  home(): Promise<string> {
    return this.#server.run(async ({ db, collection }) => {
      const [found] = await db
        .listCollections({ name: collection.collectionName }, { nameOnly: false })
        .toArray()
      return JSON.stringify(found?.info?.uuid ?? null)
    })
  }

  close(): Promise<void> {
    return this.#server.close()
  }

  /** After a failure the frame sets the head without parts, and so names the next session before any transaction runs in it. */
  async #swapHead(connected: Connected, change: Change): Promise<boolean> {
    const slot = change.name.id
    const sessions = this.#sessions.get(connected) ?? new Map<number, ClientSession>()
    this.#sessions.set(connected, sessions)
    const kept = sessions.get(slot)
    sessions.delete(slot)
    const session = kept ?? connected.client.startSession({ causalConsistency: false })
    let isSet = false
    try {
      const update = updateOf(change, { session: session.id })
      // With a new client the head names a session of the old one.
      if (change.parts.length > 0 && kept === undefined && change.before !== undefined)
        await nameSession(connected, change, session)
      isSet = await (change.parts.length === 0
        ? unlocking(connected, change, setAlone(connected, update))
        : setWithParts(connected, session, commandsOf(connected, slot, change.parts, [update])))
      return isSet
    } finally {
      if (isSet && !sessions.has(slot)) sessions.set(slot, session)
      // That aborts its transaction.
      else session.endSession().catch(() => undefined)
    }
  }
}

const NO_BYTES = new Uint8Array(0)

interface Change {
  readonly name: RecordName
  readonly before: string | undefined
  readonly next: Versioned
  readonly parts: readonly Part[]
}

type Command = { readonly updates?: readonly object[] } & Record<string, unknown>

/** A record that is there already is a duplicate key. */
function updateOf({ name, before, next }: Change, more = {}): object {
  const q = { _id: idOf(name), version: before ?? { $exists: false } }
  return { q, u: { version: next.version, value: next.body, ...more }, upsert: before === undefined }
}

function commandsOf(
  { collection }: Connected,
  slot: number,
  parts: readonly Part[],
  updates: object[],
): Command[] {
  const gone: string[] = []
  for (const part of parts) {
    if (part.type === 'del') gone.push(entryId(slot, part.area, part.key))
    else if (part.type === 'put')
      updates.push({ q: { _id: entryId(slot, part.area, part.key) }, u: { value: part.value }, upsert: true })
  }
  const commands: Command[] = []
  if (updates.length > 0) commands.push({ update: collection.collectionName, updates })
  if (gone.length > 0)
    commands.push({ delete: collection.collectionName, deletes: [{ q: { _id: { $in: gone } }, limit: 0 }] })
  return commands
}

/** False: a record has another version. */
async function write({ db }: Connected, command: Command, session?: ClientSession): Promise<boolean> {
  const { n, writeErrors, writeConcernError } = await db.command(command, session && { session })
  const refusal = writeErrors?.[0] ?? writeConcernError
  if (refusal?.code === DUPLICATE_KEY) return false
  if (refusal !== undefined) throw Object.assign(new Error(refusal.errmsg), { code: refusal.code })
  return command.updates === undefined || n === command.updates.length
}

function setAlone(connected: Connected, update: object, writeConcern: object = MAJORITY): Promise<boolean> {
  return write(connected, { update: connected.collection.collectionName, updates: [update], writeConcern })
}

/** Leaves the transaction open unless it resolves to true. */
async function setWithParts(
  connected: Connected,
  session: ClientSession,
  commands: readonly Command[],
): Promise<boolean> {
  for (let tries = 1; ; tries++) {
    session.startTransaction(TRANSACTION)
    try {
      for (const command of commands) if (!(await write(connected, command, session))) return false
      break
    } catch (error) {
      if (codeOf(error) !== WRITE_CONFLICT || tries === CONFLICT_TRIES) throw error
      await session.abortTransaction()
      await sleep(CONFLICT_MS)
    }
  }
  await session.commitTransaction()
  return true
}

async function nameSession(connected: Connected, change: Change, session: ClientSession): Promise<void> {
  const update = {
    q: { _id: idOf(change.name), version: change.before },
    u: { $set: { session: session.id } },
  }
  await unlocking(connected, change, setAlone(connected, update, PRIMARY_ALONE))
}

/** While `set` waits, the session of the version that it replaces is killed. Another user's can't be: that one ends by itself. */
async function unlocking(
  { client, collection }: Connected,
  { name, before }: Change,
  set: Promise<boolean>,
): Promise<boolean> {
  if (before === undefined) return set
  const kill = async (): Promise<void> => {
    const head = await collection.findOne({ _id: idOf(name), version: before }, { promoteBuffers: false })
    if (head?.session !== undefined) await client.db('admin').command({ killSessions: [head.session] })
  }
  const timer = setInterval(() => kill().catch(() => undefined), LOCKED_MS).unref()
  return set.finally(() => clearInterval(timer))
}

function idOf({ kind, id }: RecordName): string {
  return `${kind} ${id}`
}

function entryId(slot: number, area: Area, key: Uint8Array): string {
  return `${slot} ${area} ${Buffer.from(key.buffer, key.byteOffset, key.length).toString('hex')}`
}

function recordIn({ version = '', value }: Stored): Versioned {
  return { version, body: new Uint8Array(value) }
}

function codeOf(error: unknown): unknown {
  return (error as { readonly code?: unknown }).code
}

function standsAlone(name: string): CarillonError {
  return new CarillonError(
    'UNSUPPORTED',
    `The database ${name} is not a replica set, which MongoDB requires for transactions. One member is enough: start mongod with --replSet rs0, and run rs.initiate() once in mongosh.`,
    { field: 'store' },
  )
}
