/**
 * The RecordDriver for MongoDB (../records/driver.ts). It uses one collection and only the `_id` index.
 *
 *   _id 'lease 1', 'head 1', 'mesh 1'   a record, with `version` and `value`
 *   _id '1 data 6a00…'                  an entry of a slot, with `value`
 *
 * Keys are hex strings, because MongoDB sorts binary values by length first.
 *
 * A swap with entry changes is a transaction, so a replica set is required. It consists of one update command, an
 * optional delete command and the commit. Only the commit waits for a majority to sync.
 *
 * The open transaction of a dead or suspended node would lock the slot's head record for a minute. The head therefore
 * stores its holder's session ID, and a blocked writer kills that session.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { CarillonError } from '../../../../errors.ts'
import type { CursorOptions, Space } from '../../../../ports/store.ts'
import type { PasswordSource } from '../password.ts'
import type {
  Entry,
  EntryOp,
  RecordDriver,
  RecordName,
  SlotArea,
  VersionedRecord,
} from '../records/driver.ts'
import { bytesOf } from '../records/entry-ops.ts'
import { type ClientSession, type MongoHandles, Server, type StoredDocument } from './server.ts'
import { spaceMeter } from './space.ts'

const MAJORITY = { w: 'majority', j: true } as const
const PRIMARY_ONLY = { w: 1 } as const
/** These transaction options override the URL. */
const TRANSACTION = {
  writeConcern: { w: 'majority', journal: true },
  readConcern: { level: 'local' },
  readPreference: 'primary',
} as const
/**
 * How long an update of a slot's head record may wait before the previous holder's session is killed to release its
 * lock. A shorter time causes needless checks on a slow server, and a longer time delays takeover.
 */
const KILL_BLOCKING_SESSION_AFTER_MS = 200
/** The retry limit and delay for a transaction that hits a write conflict. */
const CONFLICT_TRIES = 100
const CONFLICT_RETRY_DELAY_MS = 20
/** The server's cost per operation, expressed in bytes for the timeout calculation. */
const OP_COST_BYTES = 1000

const NAMESPACE_EXISTS = 48
const WRITE_CONFLICT = 112
const DUPLICATE_KEY = 11_000

/** Rejects with UNSUPPORTED if the server is not part of a replica set. */
export async function connect(url: string, password?: PasswordSource): Promise<RecordDriver> {
  const server = await Server.of(url, password)
  try {
    await server.run(async ({ db, collection }) => {
      const hello = await db.command({ hello: 1 })
      if (hello.setName === undefined && hello.msg !== 'isdbgrid') throw notReplicaSetError(server.name)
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
  /** MongoDB limits a command to 16 MB, and hex encoding doubles the size of keys. */
  readonly limits = { valueBytes: 4 * 1024 * 1024, bytes: 6 * 1024 * 1024, parts: 10_000 }
  /**
   * Ranges are deleted key by key, because one large range deletion could make a transaction too big for the server's
   * cache.
   */
  readonly clearsRanges = false
  readonly space: () => Promise<Space>
  readonly #server: Server
  /** The MongoDB session for each slot's transactions, cached between writes, by client and slot number. */
  readonly #sessions = new WeakMap<MongoHandles, Map<number, ClientSession>>()

  constructor(server: Server) {
    this.#server = server
    this.space = spaceMeter(server)
  }

  get name(): string {
    return this.#server.name
  }

  async record(name: RecordName): Promise<VersionedRecord | undefined> {
    const found = await this.#server.run(({ collection }) => collection.findOne({ _id: idOf(name) }))
    return found === null ? undefined : toVersionedRecord(found)
  }

  async leases(): Promise<ReadonlyMap<number, VersionedRecord>> {
    const found = await this.#server.run(({ collection }) =>
      collection.find({ _id: { $gt: 'lease ', $lt: 'lease!' } }).toArray(),
    )
    return new Map(found.map(each => [Number(each._id.slice('lease '.length)), toVersionedRecord(each)]))
  }

  async swap(
    name: RecordName,
    before: string | undefined,
    next: VersionedRecord,
    parts: readonly EntryOp[] = [],
  ): Promise<boolean> {
    const change = { name, before, next, parts }
    const isSet = await this.#server.run(
      connected =>
        name.kind === 'head'
          ? this.#swapHead(connected, change)
          : updateRecord(
              connected,
              buildConditionalUpdate(change),
              next.mayBeLost === true ? PRIMARY_ONLY : MAJORITY,
            ),
      parts.reduce((sum, part) => sum + bytesOf(part) + OP_COST_BYTES, 0),
    )
    if (isSet) this.#server.noteWriteSucceeded()
    return isSet
  }

  async apply(slot: number, parts: readonly EntryOp[]): Promise<void> {
    const writeConcern = parts[0]?.area === 'inbox' ? MAJORITY : PRIMARY_ONLY
    await this.#server.run(
      async connected => {
        for (const command of buildWriteCommands(connected, slot, parts, []))
          await write(connected, { ...command, writeConcern })
      },
      parts.reduce((sum, part) => sum + bytesOf(part), 0),
    )
  }

  async get(
    slot: number,
    area: SlotArea,
    keys: readonly Uint8Array[],
  ): Promise<Array<Uint8Array | undefined>> {
    const ids = keys.map(key => entryId(slot, area, key))
    const found = await this.#server.run(
      ({ collection }) => collection.find({ _id: { $in: ids } }, { batchSize: ids.length + 1 }).toArray(),
      ids.length * OP_COST_BYTES,
    )
    const values = new Map(found.map(({ _id, value }) => [_id, value]))
    return ids.map(id => values.get(id)).map(value => value && new Uint8Array(value))
  }

  async page(
    slot: number,
    area: SlotArea,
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

  /** Identifies the database by collection UUID. Replica set members share it, but a restored dump gets a new one. */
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

  /**
   * Updates a slot's head record with compare-and-set, together with any entry changes. The head stores the ID of the
   * writing session before that session starts a transaction, so that the next holder can kill the session if it
   * blocks.
   */
  async #swapHead(connected: MongoHandles, change: RecordSwap): Promise<boolean> {
    const slot = change.name.id
    const sessions = this.#sessions.get(connected) ?? new Map<number, ClientSession>()
    this.#sessions.set(connected, sessions)
    const cached = sessions.get(slot)
    sessions.delete(slot)
    const session = cached ?? connected.client.startSession({ causalConsistency: false })
    let isSet = false
    try {
      const update = buildConditionalUpdate(change, { session: session.id })
      // Store the new session's ID in the slot's head record before starting a transaction. After a reconnect, the
      // record still names the old session.
      if (change.parts.length > 0 && cached === undefined && change.before !== undefined)
        await recordSession(connected, change, session)
      isSet = await (change.parts.length === 0
        ? withLockBreaker(connected, change, updateRecord(connected, update))
        : runTransaction(connected, session, buildWriteCommands(connected, slot, change.parts, [update])))
      return isSet
    } finally {
      if (isSet && !sessions.has(slot)) sessions.set(slot, session)
      // Ending the session aborts its transaction.
      else session.endSession().catch(() => undefined)
    }
  }
}

const NO_BYTES = new Uint8Array(0)

interface RecordSwap {
  readonly name: RecordName
  readonly before: string | undefined
  readonly next: VersionedRecord
  readonly parts: readonly EntryOp[]
}

type Command = { readonly updates?: readonly object[] } & Record<string, unknown>

/** Builds the conditional update. Creating a record that already exists fails with a duplicate key error. */
function buildConditionalUpdate({ name, before, next }: RecordSwap, more = {}): object {
  const q = { _id: idOf(name), version: before ?? { $exists: false } }
  return { q, u: { version: next.version, value: next.body, ...more }, upsert: before === undefined }
}

function buildWriteCommands(
  { collection }: MongoHandles,
  slot: number,
  parts: readonly EntryOp[],
  updates: object[],
): Command[] {
  const deletedIds: string[] = []
  for (const part of parts) {
    if (part.type === 'del') deletedIds.push(entryId(slot, part.area, part.key))
    else if (part.type === 'put')
      updates.push({ q: { _id: entryId(slot, part.area, part.key) }, u: { value: part.value }, upsert: true })
  }
  const commands: Command[] = []
  if (updates.length > 0) commands.push({ update: collection.collectionName, updates })
  if (deletedIds.length > 0)
    commands.push({
      delete: collection.collectionName,
      deletes: [{ q: { _id: { $in: deletedIds } }, limit: 0 }],
    })
  return commands
}

/** Runs a write command. Returns false if the record's version does not match. */
async function write({ db }: MongoHandles, command: Command, session?: ClientSession): Promise<boolean> {
  const { n, writeErrors, writeConcernError } = await db.command(command, session && { session })
  const failure = writeErrors?.[0] ?? writeConcernError
  if (failure?.code === DUPLICATE_KEY) return false
  if (failure !== undefined) throw Object.assign(new Error(failure.errmsg), { code: failure.code })
  return command.updates === undefined || n === command.updates.length
}

function updateRecord(
  connected: MongoHandles,
  update: object,
  writeConcern: object = MAJORITY,
): Promise<boolean> {
  return write(connected, { update: connected.collection.collectionName, updates: [update], writeConcern })
}

/**
 * Runs the commands in a transaction and retries on write conflicts. On a version mismatch (false) or an error, the
 * transaction stays open, so the caller must end the session.
 */
async function runTransaction(
  connected: MongoHandles,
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
      await sleep(CONFLICT_RETRY_DELAY_MS)
    }
  }
  await session.commitTransaction()
  return true
}

async function recordSession(
  connected: MongoHandles,
  change: RecordSwap,
  session: ClientSession,
): Promise<void> {
  const update = {
    q: { _id: idOf(change.name), version: change.before },
    u: { $set: { session: session.id } },
  }
  await withLockBreaker(connected, change, updateRecord(connected, update, PRIMARY_ONLY))
}

/**
 * Awaits `set` and kills the previous holder's session if it blocks. A session of another database user cannot be
 * killed and must time out.
 */
async function withLockBreaker(
  { client, collection }: MongoHandles,
  { name, before }: RecordSwap,
  set: Promise<boolean>,
): Promise<boolean> {
  if (before === undefined) return set
  const kill = async (): Promise<void> => {
    const head = await collection.findOne({ _id: idOf(name), version: before }, { promoteBuffers: false })
    if (head?.session !== undefined) await client.db('admin').command({ killSessions: [head.session] })
  }
  const timer = setInterval(() => kill().catch(() => undefined), KILL_BLOCKING_SESSION_AFTER_MS).unref()
  return set.finally(() => clearInterval(timer))
}

function idOf({ kind, id }: RecordName): string {
  return `${kind} ${id}`
}

function entryId(slot: number, area: SlotArea, key: Uint8Array): string {
  return `${slot} ${area} ${Buffer.from(key.buffer, key.byteOffset, key.length).toString('hex')}`
}

function toVersionedRecord({ version = '', value }: StoredDocument): VersionedRecord {
  return { version, body: new Uint8Array(value) }
}

function codeOf(error: unknown): unknown {
  return (error as { readonly code?: unknown }).code
}

function notReplicaSetError(name: string): CarillonError {
  return new CarillonError(
    'UNSUPPORTED',
    `The database ${name} is not a replica set, which MongoDB requires for transactions. One member is enough: start mongod with --replSet rs0, and run rs.initiate() once in mongosh.`,
    { field: 'store' },
  )
}
