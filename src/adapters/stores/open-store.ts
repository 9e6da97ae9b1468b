/** Opens the store of an engine: a data directory, a slot of one, a slot in a database, or memory; encrypted, if the node has keys. */

import { parentPort } from 'node:worker_threads'
import { META_KEY } from '../../engine/store/keys.ts'
import { noKeys } from '../../engine/store/meta.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Store } from '../../ports/store.ts'
import { DATABASE } from '../network/addresses.ts'
import type { EngineThreadData, LogLine } from '../threads/thread-data.ts'
import { openDataDir, openSlot } from './data-dir.ts'
import type { DatabaseStore } from './databases/database-store.ts'
import { databaseStore } from './databases/kinds.ts'
import { type SharedDatabase, SLOTS_MAX } from './databases/shared-database.ts'
import type { KnownSlot } from './databases/slots.ts'
import { MemoryStore } from './memory-store.ts'

/** Others take a slot over once its holder is silent (adapters/failover/failover.ts). */
const ADOPTABLE_RENEW_MS = 500

export interface OpenStore {
  readonly store: Store
  /** Undefined: in memory. */
  readonly path?: string
  readonly slot?: number
  readonly shared?: SharedDatabase
  close(): Promise<void>
}

/** That of a node of a mesh. */
export interface OpenDatabase extends OpenStore {
  readonly shared: SharedDatabase
  /** Takes the slot of a node that is gone, over the same connections. Rejects with STORE_LOCKED if another node was faster. */
  openBeside(deadSlot: KnownSlot): Promise<OpenDatabase>
}

export async function openStore(data: EngineThreadData, clock: Clock): Promise<OpenStore | OpenDatabase> {
  const { dataDir, store: url, slots, keys } = data
  if (url !== undefined) return withKeys(await openDatabase(url, data), keys)
  if (dataDir !== undefined && slots !== undefined)
    return withKeys(await openSlot(dataDir, slots, { clock }), keys)
  if (dataDir !== undefined) return withKeys(await openDataDir(dataDir, { clock }), keys)
  const store = new MemoryStore()
  await store.open()
  return { store, close: () => store.close() }
}

/** Closes the store if it rejects. An encrypted store without keys is refused when its meta record is read. */
async function withKeys<Open extends OpenStore | OpenDatabase>(
  open: Open,
  keys: readonly string[] | undefined,
): Promise<Open> {
  try {
    const { shared } = open
    if (keys === undefined) {
      // A new store would copy the tasks of the others, and write them into the same database as they are.
      const isNew = shared !== undefined && (await open.store.get(META_KEY)) === undefined
      if (isNew && (await shared.slots()).some(({ key }) => key !== undefined))
        throw noKeys('The data of other nodes in this database is')
      return open
    }
    const slots = (await shared?.slots()) ?? []
    const { encrypted } = await import('./encrypted-store.ts')
    const store = await encrypted(open.store, keys, { slots, tell })
    if (!('openBeside' in open)) return { ...open, store }
    const openBeside = async (deadSlot: KnownSlot): Promise<OpenDatabase> =>
      withKeys(await open.openBeside(deadSlot), keys)
    return { ...open, store, openBeside }
  } catch (error) {
    await open.close().catch(() => undefined)
    throw error
  }
}

function tell(line: string): void {
  parentPort?.postMessage({ line } satisfies LogLine)
}

type DatabaseData = Pick<EngineThreadData, 'slots' | 'durability' | 'mesh'>

/** Its code is loaded for those who have one. */
async function openDatabase(
  url: string,
  { slots, durability, mesh }: DatabaseData,
): Promise<OpenStore | OpenDatabase> {
  const options = {
    slots: slots ?? (mesh === undefined ? 1 : SLOTS_MAX),
    asMesh: mesh !== undefined,
    mayFound: mesh !== undefined && (mesh.join.length === 0 || mesh.expect !== undefined),
    tell: (line: string) => parentPort?.postMessage(line),
    ...(mesh?.replicas === 1 ? { renewMs: ADOPTABLE_RENEW_MS } : {}),
  }
  // Before a slot is taken: while code is loaded, which takes seconds on a busy machine, no lease is renewed, and calls about the slot's tasks wait.
  if (mesh !== undefined) await loadMesh(mesh.listen)
  const store = await databaseStore(url, { ...options, isLax: durability === 'interval' })
  await store.open()
  const open = mesh === undefined ? { store, close: () => store.close() } : ofMesh(store)
  return slots === undefined ? open : { ...open, slot: store.slot }
}

function ofMesh(store: DatabaseStore): OpenDatabase {
  return {
    store,
    shared: store.shared,
    openBeside: async deadSlot => {
      const other = store.beside({ deadSlot, renewMs: ADOPTABLE_RENEW_MS })
      await other.open()
      return ofMesh(other)
    },
    close: () => store.close(),
  }
}

async function loadMesh(listen: unknown): Promise<void> {
  await Promise.all([
    listen === DATABASE ? import('../network/database/network.ts') : import('../network/libp2p-network.ts'),
    import('../../engine/mesh/mesh.ts'),
  ])
}
