/** Creates the engine and network for an open store, using the system's clock and randomness. */

import { DEFAULT_OPTIONS, type EngineOptions, type EnginePorts } from '../../engine/config.ts'
import { Engine } from '../../engine/engine.ts'
import { RUN_HISTORY_DEFAULTS } from '../../engine/store/history/options.ts'
import { needsNewNodeKey } from '../../engine/store/meta.ts'
import { readMeshId } from '../../protocols/membership/persistence.ts'
import { addressOfSlot, DATABASE } from '../network/addresses.ts'
import { DatabaseCredentials, FileCredentials } from '../network/credentials.ts'
import { type NetworkStorage, type OpenedNetwork, openNetwork } from '../network/open-network.ts'
import { databaseName } from '../stores/databases/database-server.ts'
import type { OpenStore } from '../stores/open-store.ts'
import { memoryBudget } from '../system/memory-budget.ts'
import type { SystemClock } from '../system/system-clock.ts'
import { SystemRandom } from '../system/system-random.ts'
import { log, STORE_WAIT_MS } from './parent-thread.ts'
import type { EngineThreadData, MeshSettings } from './thread-data.ts'

/** Number of ranges loaded concurrently from a database, to hide its round-trip latency. */
const RANGE_LOAD_CONCURRENCY = 16
/**
 * Above 1, all ranges share one wait for the flush in flight (engine/timers/due-loader.ts). Under heavy writes, a wait
 * for each range would make a scan last longer than its lookahead.
 */
const LOCAL_RANGE_LOAD_CONCURRENCY = 2
/**
 * The pause between the failure detector's pings when nodes communicate through the database. It is long, because each
 * ping costs four statements and leases already detect failures. An even longer pause would show a dead node as live
 * for longer.
 */
const PROBE_PAUSE_MS = 10_000
/**
 * How long a completion that nobody awaits may wait to share a commit on a database. A commit there costs a statement,
 * and a `schedule()` call that arrives meanwhile has to wait for it.
 */
const DATABASE_LAZY_COMMIT_MS = 20
/**
 * The longest pause between retries of a call when each range is stored once. A moving range rejects calls until it is
 * copied, and nothing announces the end of the copy. A growing pause could therefore double the caller's wait.
 */
const UNREPLICATED_RETRY_MS_MAX = 40

const STORE_CHECK_INTERVAL_MS = 200

export interface OpenedEngine {
  /** The engine, which has not been started yet. */
  readonly engine: Engine
  /** Undefined for a standalone node. */
  readonly network: OpenedNetwork | undefined
}

export async function openEngine(
  data: Pick<
    EngineThreadData,
    | 'nodeName'
    | 'startupFreeze'
    | 'store'
    | 'mesh'
    | 'durability'
    | 'repair'
    | 'past'
    | 'deadMax'
    | 'maxMemory'
    | 'sql'
    | 'keys'
  >,
  open: OpenStore,
  clock: SystemClock,
  { isStandIn, standbyAddresses }: Pick<EnginePorts, 'isStandIn' | 'standbyAddresses'> = {},
): Promise<OpenedEngine> {
  const { mesh } = data
  const startMirror = await prepareMirror(data, open)
  let engine!: Engine
  const onRejected: Engine['refused'] = (...rejection) => engine.refused(...rejection)
  const network = mesh === undefined ? undefined : await openMeshNetwork(mesh, open, onRejected)
  engine = new Engine(
    {
      clock,
      random: new SystemRandom(),
      store: open.store,
      inbox: open.inbox && { table: open.inbox, log },
      lease: open.lease,
      log,
      startMirror,
      network: network?.network,
      Mesh: network && (await import('../../engine/mesh/mesh.ts')).Mesh,
      makeToken: network && ((ttlMs, meshId) => network.makeToken(ttlMs, meshId, standbyAddresses?.())),
      isStandIn,
      standbyAddresses,
    },
    // A failover engine keeps the name of the node that it replaces.
    {
      ...buildEngineOptions(data, open, network, (await open.store.space()).totalBytes),
      name: isStandIn ? undefined : data.nodeName,
      startupFreeze: data.startupFreeze,
    },
  )
  return { engine, network }
}

/**
 * Starts the engine, but rejects if its database stays unavailable. The engine itself would wait forever without
 * reporting the error. With `until: 'serving'`, this resolves while the engine is still loading its tasks.
 */
export async function startWithStoreTimeout(
  engine: Engine,
  { store }: Pick<EngineThreadData, 'store'>,
  { until }: { readonly until: 'serving' | 'loaded' } = { until: 'loaded' },
): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  let healthyAt = performance.now()
  const checkTimer = setInterval(() => {
    const why = engine.storeWriteError
    if (why === undefined || store === undefined) healthyAt = performance.now()
    else if (performance.now() - healthyAt >= STORE_WAIT_MS) reject(why)
  }, STORE_CHECK_INTERVAL_MS)
  try {
    const started = engine.start(until === 'serving' ? resolve : undefined)
    await Promise.race([started, promise])
    started.catch((error: unknown) => engine.failed(error))
  } finally {
    clearInterval(checkTimer)
  }
}

async function prepareMirror(
  { sql, keys, maxMemory }: Pick<EngineThreadData, 'sql' | 'keys' | 'maxMemory'>,
  open: OpenStore,
): Promise<EnginePorts['startMirror']> {
  if (open.sql === undefined) return undefined
  if (sql !== true) {
    const erase = await open.sql.eraser()
    if (erase === undefined) return undefined
    const { SqlEraser } = await import('../../engine/sql/eraser.ts')
    return context => new SqlEraser(context, erase, log)
  }
  const [{ SqlMirror }, tables] = await Promise.all([import('../../engine/sql/mirror.ts'), open.sql.tables()])
  const changedKeysMax = memoryBudget(maxMemory).loadedMax / 2
  return context => new SqlMirror(context, { tables, isEncrypted: keys !== undefined, changedKeysMax, log })
}

async function openMeshNetwork(
  mesh: MeshSettings,
  open: OpenStore,
  onRejected: Engine['refused'],
): Promise<OpenedNetwork> {
  const { shared, store, slot } = open
  if (mesh.listen !== DATABASE || shared === undefined)
    return openNetwork(withSlotPorts(mesh, slot), await networkStorageOf(open), onRejected)
  const { openDatabaseNetwork } = await import('../network/database/network.ts')
  return openDatabaseNetwork(new DatabaseCredentials(store, shared), shared)
}

async function networkStorageOf({ path, store, shared }: OpenStore): Promise<NetworkStorage> {
  const meshId = await readMeshId(store)
  if (shared !== undefined)
    return { credentials: new DatabaseCredentials(store, shared), database: shared, meshId }
  if (path === undefined) return {}
  const credentials = new FileCredentials(path)
  if (await needsNewNodeKey(store)) await credentials.renewNodeKey()
  return { credentials, meshId }
}

function withSlotPorts(mesh: MeshSettings, slot: number | undefined): MeshSettings {
  const { listen, advertise } = mesh
  if (slot === undefined) return mesh
  return {
    ...mesh,
    listen: addressOfSlot('listen', listen, slot),
    advertise: addressOfSlot('advertise', advertise, slot),
  }
}

function buildEngineOptions(
  data: Pick<EngineThreadData, 'store' | 'mesh' | 'durability' | 'repair' | 'past' | 'deadMax' | 'maxMemory'>,
  { shared }: OpenStore,
  network: OpenedNetwork | undefined,
  diskBytes: number,
): Partial<EngineOptions> {
  const { store, mesh, dispatcher, dueLoader } = DEFAULT_OPTIONS
  const budget = memoryBudget(data.maxMemory)
  const loadedMax = data.mesh === undefined ? budget.loadedMax : budget.meshLoadedMax
  const { payloadUnitBytes, inFlightBytesMax, localCommitBytesMax, replicationLogBytesMax } = budget
  const { replicas, zone, weight, profile, ownership, partitions, forgetAfterMs } = data.mesh ?? mesh
  // Keep segments small on small disks, because an index flush temporarily doubles a segment's space.
  const segmentBytesMax = Math.min(budget.segmentBytesMax, diskBytes / 64)
  const lazyMs = data.store === undefined ? store.journal.lazyMs : DATABASE_LAZY_COMMIT_MS
  // Each commit to a database costs a round trip, so it only has to fit into the reserve of a small database.
  const blobBytesMax = data.store === undefined ? localCommitBytesMax : diskBytes / 64
  const journal = { ...store.journal, durability: data.durability, segmentBytesMax, lazyMs, blobBytesMax }
  const { join = [], foundsAlone, expect } = network ?? {}
  const isAdoptable = shared !== undefined
  const probeRestMs = data.mesh?.listen === DATABASE ? PROBE_PAUSE_MS : undefined
  const { requests, tasks } = mesh
  const ranges = ownership === 'single' ? 1 : store.ranges
  const { log, copy } = tasks.replication
  const logBytesMax = Math.min(log.bytesMax, replicationLogBytesMax / ranges)
  const replication = {
    ...tasks.replication,
    log: { ...log, bytesMax: logBytesMax },
    copy: { ...copy, concurrency: budget.copyConcurrency },
  }
  const again =
    isAdoptable && replicas === 1 ? { ...requests.again, maxMs: UNREPLICATED_RETRY_MS_MAX } : requests.again
  const queueMax = Math.floor(loadedMax * 0.3)
  return {
    database: data.store && databaseName(data.store),
    dueLoader: {
      ...dueLoader,
      loadedMax,
      rangesAtOnce: data.store === undefined ? LOCAL_RANGE_LOAD_CONCURRENCY : RANGE_LOAD_CONCURRENCY,
      readBytesMax: budget.segmentMemoryMax,
    },
    dispatcher: { ...dispatcher, queueMax, inFlightBytesMax },
    backlogMax: Math.floor(loadedMax * 0.25),
    payloadUnitBytes,
    mesh: {
      ...mesh,
      join,
      foundsAlone,
      expect,
      replicas,
      zone,
      weight,
      profile,
      ownership,
      partitions,
      forgetAfterMs,
      isAdoptable,
      probeRestMs,
      requests: { ...requests, again },
      tasks: { ...tasks, replication },
    },
    store: {
      ...store,
      ranges,
      repair: data.repair,
      isInDatabase: data.store !== undefined,
      journal,
      segmentMemoryMax: budget.segmentMemoryMax,
      replayBytesMax: budget.replayBytesMax,
      unflushedBytesMax: budget.unflushedBytesMax,
      snapshotBytesMax: budget.snapshotBytesMax,
      endedBytesMax: budget.endedBytesMax,
      requestLogBytesMax: budget.requestLogBytesMax,
      history: { ...store.history, deadMax: data.deadMax ?? store.history.deadMax },
      past: { ...RUN_HISTORY_DEFAULTS, ...data.past },
    },
  }
}
