/** Makes the engine of an open store, with its network, over the real clock and randomness. */

import { DEFAULT_OPTIONS, type EngineOptions } from '../../engine/config.ts'
import { Engine } from '../../engine/engine.ts'
import { PAST_RUNS_DEFAULTS } from '../../engine/store/history/options.ts'
import { MESH_KEY } from '../../protocols/membership/persistence.ts'
import { DATABASE, endpointText, parseAddress } from '../network/addresses.ts'
import { DatabaseCredentials, MeshFiles } from '../network/credentials.ts'
import { type NetworkKeeping, type OpenedNetwork, openNetwork } from '../network/open-network.ts'
import { databaseName } from '../stores/databases/database-server.ts'
import type { OpenStore } from '../stores/open-store.ts'
import { portOfSlot } from '../stores/slots.ts'
import type { SystemClock } from '../system/system-clock.ts'
import { SystemRandom } from '../system/system-random.ts'
import type { EngineThreadData, MeshSettings } from './thread-data.ts'

/** A database answers after a while, however little is asked of it. */
const RANGES_AT_ONCE = 16
/** Through a database a probe takes four statements, and leases say who is dead. More: a node whose slot nobody takes is shown as live for longer. */
const PROBE_REST_MS = 10_000

/** How long a start waits for a store that has opened. One that takes longer to fail is not worth another one. */
export const STORE_WAIT_MS = 5000
const LOOK_MS = 200

export interface OpenedEngine {
  /** Not started. */
  readonly engine: Engine
  /** Undefined: the node is alone. */
  readonly network: OpenedNetwork | undefined
}

export async function openEngine(
  data: Pick<EngineThreadData, 'nodeName' | 'store' | 'mesh' | 'durability' | 'repair' | 'past'>,
  open: OpenStore,
  clock: SystemClock,
  isStandIn?: true,
): Promise<OpenedEngine> {
  const { mesh } = data
  let engine!: Engine
  const refused: Engine['refused'] = (...refusal) => engine.refused(...refusal)
  const network = mesh === undefined ? undefined : await networkOf(mesh, open, refused)
  engine = new Engine(
    {
      clock,
      random: new SystemRandom(),
      store: open.store,
      network: network?.network,
      Mesh: network && (await import('../../engine/mesh/mesh.ts')).Mesh,
      makeToken: network?.makeToken,
      isStandIn,
    },
    // A stand-in keeps the name by which the others know its node.
    {
      ...optionsOf(data, open, network, (await open.store.space()).totalBytes),
      name: isStandIn ? undefined : data.nodeName,
    },
  )
  return { engine, network }
}

/** An engine waits for a database however long it takes, and whoever starts it hears of nothing before it has started. */
export async function startInTime(engine: Engine, { store }: Pick<EngineThreadData, 'store'>): Promise<void> {
  const { promise: tooLong, reject } = Promise.withResolvers<never>()
  let wellAt = performance.now()
  const look = setInterval(() => {
    const why = engine.storeWaits
    if (why === undefined || store === undefined) wellAt = performance.now()
    else if (performance.now() - wellAt >= STORE_WAIT_MS) reject(why)
  }, LOOK_MS)
  try {
    await Promise.race([engine.start(), tooLong])
  } finally {
    clearInterval(look)
  }
}

async function networkOf(
  mesh: MeshSettings,
  open: OpenStore,
  refused: Engine['refused'],
): Promise<OpenedNetwork> {
  const { shared, store, slot } = open
  if (mesh.listen !== DATABASE || shared === undefined)
    return openNetwork(meshOfSlot(mesh, slot), await keepingOf(open), refused)
  const { openDatabaseNetwork } = await import('../network/database/network.ts')
  return openDatabaseNetwork(new DatabaseCredentials(store, shared), shared)
}

async function keepingOf({ path, store, shared }: OpenStore): Promise<NetworkKeeping> {
  if (shared !== undefined) {
    const isOfMesh = (await store.get(MESH_KEY)) !== undefined
    return { credentials: new DatabaseCredentials(store, shared), database: shared, isOfMesh }
  }
  return path === undefined ? {} : { credentials: new MeshFiles(path) }
}

function meshOfSlot(mesh: MeshSettings, slot: number | undefined): MeshSettings {
  const { listen, advertise } = mesh
  if (slot === undefined) return mesh
  return {
    ...mesh,
    listen: addressOfSlot('listen', listen, slot),
    advertise: addressOfSlot('advertise', advertise, slot),
  }
}

function addressOfSlot(field: string, address: string | undefined, slot: number): string | undefined {
  if (address === undefined) return undefined
  const { host, port } = parseAddress(address, field)
  return endpointText({ host, port: portOfSlot(port, slot) })
}

function optionsOf(
  data: Pick<EngineThreadData, 'store' | 'mesh' | 'durability' | 'repair' | 'past'>,
  { shared }: OpenStore,
  network: OpenedNetwork | undefined,
  diskBytes: number,
): Partial<EngineOptions> {
  const { store, mesh } = DEFAULT_OPTIONS
  const { replicas, zone, weight, profile, ownership, forgetAfterMs } = data.mesh ?? mesh
  // Moving a segment to the index takes its space a second time.
  const segmentBytesMax = Math.min(store.journal.segmentBytesMax, diskBytes / 64)
  const journal = { ...store.journal, durability: data.durability, segmentBytesMax }
  const { join = [], foundsAlone, expect } = network ?? {}
  const isAdoptable = shared !== undefined
  const probeRestMs = data.mesh?.listen === DATABASE ? PROBE_REST_MS : undefined
  const remote = data.store && {
    database: databaseName(data.store),
    dueLoader: { ...DEFAULT_OPTIONS.dueLoader, rangesAtOnce: RANGES_AT_ONCE },
  }
  return {
    ...remote,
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
      forgetAfterMs,
      isAdoptable,
      probeRestMs,
    },
    store: {
      ...store,
      ...{
        ranges: ownership === 'single' ? 1 : store.ranges,
        repair: data.repair,
        isInDatabase: data.store !== undefined,
        journal,
      },
      past: { ...PAST_RUNS_DEFAULTS, ...data.past },
    },
  }
}
