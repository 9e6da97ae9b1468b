/** Opens an engine's store in a data directory, a database or memory. Adds encryption if keys are configured. */

import { META_KEY } from '../../engine/store/keys.ts'
import { missingKeysError, readStoreIds } from '../../engine/store/meta.ts'
import type { Clock } from '../../ports/clock.ts'
import type { InboxTable } from '../../ports/inbox.ts'
import type { Store } from '../../ports/store.ts'
import type { StoreLease } from '../../ports/store-lease.ts'
import { memoryBudget } from '../system/memory-budget.ts'
import { log, warn } from '../threads/parent-thread.ts'
import { requestPassword } from '../threads/store-password.ts'
import type { EngineThreadData } from '../threads/thread-data.ts'
import { openDataDir, openSlot } from './data-dir.ts'
import type { DatabaseStore, SlotSqlViews } from './databases/database-store.ts'
import { databaseStore } from './databases/kinds.ts'
import { PreloadedStore } from './databases/preloaded-store.ts'
import type { SharedDatabase } from './databases/shared-database.ts'
import { FAILOVER_RENEW_MS, type KnownSlot } from './databases/slots.ts'
import { MemoryStore } from './memory-store.ts'

export interface OpenStore {
  readonly store: Store
  /** The data directory, or undefined for a database or in-memory store. */
  readonly path?: string
  readonly slot?: number
  /** Set if the store is in a copy of a database (databases/mesh-record.ts). */
  readonly copiedAt?: number | undefined
  readonly shared?: SharedDatabase
  /** Set for a database. */
  readonly inbox?: InboxTable | undefined
  /** Set for a database. */
  readonly lease?: StoreLease | undefined
  /** Set for PostgreSQL. */
  readonly sql?: SlotSqlViews | undefined
  close(): Promise<void>
}

/** The database store of a mesh node. */
export interface OpenDatabase extends OpenStore {
  readonly shared: SharedDatabase
  /**
   * Opens a stopped node's slot over the same connections. Rejects with STORE_LOCKED if another node acquires it first.
   */
  openBeside(deadSlot: KnownSlot): Promise<OpenDatabase>
}

export async function openStore(data: EngineThreadData, clock: Clock): Promise<OpenStore> {
  const { dataDir, store: url, slots, keys, repair } = data
  if (url !== undefined) return applyEncryption(await openDatabase(url, data), keys)
  const options = { clock, repair, bufferBytes: memoryBudget(data.maxMemory).levelBufferBytes }
  if (dataDir !== undefined && slots !== undefined)
    return applyEncryption(await openSlot(dataDir, slots, options), keys)
  if (dataDir !== undefined) return applyEncryption(await openDataDir(dataDir, options), keys)
  const store = new MemoryStore()
  await store.open()
  return { store, close: () => store.close() }
}

/**
 * Adds encryption if there are keys, and closes the store on failure. Without keys, an encrypted store fails later,
 * when its metadata record is read.
 */
async function applyEncryption<Open extends OpenStore | OpenDatabase>(
  open: Open,
  keys: readonly string[] | undefined,
): Promise<Open> {
  try {
    const { shared } = open
    if (keys === undefined) {
      // A new member without keys would replicate other members' tasks into the same database as plaintext.
      const isNew = shared !== undefined && (await open.store.get(META_KEY)) === undefined
      if (isNew && (await shared.slots()).some(({ key }) => key !== undefined))
        throw missingKeysError('The data of other nodes in this database is')
      return open
    }
    const slots = (await shared?.slots()) ?? []
    const { withEncryption } = await import('./encrypted-store.ts')
    const inbox = open.inbox && (await encryptInbox(open.inbox, open.store, keys, slots))
    const store = await withEncryption(open.store, keys, { slots, tell: log })
    if (!('openBeside' in open)) return { ...open, store, inbox }
    const openBeside = async (deadSlot: KnownSlot): Promise<OpenDatabase> =>
      applyEncryption(await open.openBeside(deadSlot), keys)
    return { ...open, store, inbox, openBeside }
  } catch (error) {
    await open.close().catch(() => undefined)
    throw error
  }
}

/** Call this before the store is encrypted. */
async function encryptInbox(
  table: InboxTable,
  store: Store,
  keys: readonly string[],
  slots: readonly KnownSlot[],
): Promise<InboxTable> {
  const [{ encryptedInbox }, { Keyring }, meta] = await Promise.all([
    import('../instance/encrypted-inbox.ts'),
    import('../instance/keyring.ts'),
    store.get(META_KEY),
  ])
  const acceptsPlaintext = (meta === undefined ? slots : [readStoreIds(meta)]).every(
    ({ key }) => key === undefined,
  )
  return encryptedInbox(table, { keyring: new Keyring(keys), slots: () => slots, acceptsPlaintext })
}

/** Loads the database backend and opens a standalone node's slot. */
async function openDatabase(
  url: string,
  { durability, hasStorePassword, maxMemory, sql }: EngineThreadData,
): Promise<OpenStore> {
  const password = hasStorePassword ? requestPassword : undefined
  const { recentWritesBytesMax } = memoryBudget(maxMemory)
  const store = await databaseStore(
    url,
    { tell: warn, recentWritesBytesMax, isLax: durability === 'interval' },
    { password, sql },
  )
  await store.open()
  const { inbox, lease, copiedAt } = store
  return { store, inbox, lease, sql: store.sql, copiedAt, close: () => store.close() }
}

/** Opens an instance's slot. The store must not be open yet. */
export async function openMeshDatabase(
  store: DatabaseStore,
  { keys, slots }: Pick<EngineThreadData, 'keys' | 'slots'>,
): Promise<OpenDatabase> {
  await store.open()
  return applyEncryption({ ...asMeshDatabase(store), ...(slots !== undefined && { slot: store.slot }) }, keys)
}

function asMeshDatabase(database: DatabaseStore): OpenDatabase {
  const store = new PreloadedStore(database)
  return {
    store,
    shared: database.shared,
    inbox: database.inbox,
    lease: database.lease,
    sql: database.sql,
    copiedAt: database.copiedAt,
    openBeside: async deadSlot => {
      const other = database.createSibling({ deadSlot, renewMs: FAILOVER_RENEW_MS })
      await other.open()
      return asMeshDatabase(other)
    },
    close: () => store.close(),
  }
}
