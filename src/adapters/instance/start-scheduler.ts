/** Starts an instance's engine in a vacant slot. A standby imports this module only when it may need an engine. */

import type { Engine } from '../../engine/engine.ts'
import type { HostedScheduler } from '../../engine/instance/ports.ts'
import { type CarillonError, isCarillonError } from '../../errors.ts'
import { dataLossText } from '../../model/task/monitoring/lost-changes.ts'
import { loadAlerts, openAlerts } from '../alerts/open-alerts.ts'
import { Failover } from '../failover/failover.ts'
import { startFailoverEngine } from '../failover/failover-engine.ts'
import { drainIfSurplus } from '../failover/surplus-slots.ts'
import { DATABASE, OTHERS_IN_DATABASE } from '../network/addresses.ts'
import type { SharedServer } from '../stores/databases/database-server.ts'
import {
  type Database,
  DatabaseStore,
  type DatabaseStoreOptions,
} from '../stores/databases/database-store.ts'
import type { DatabaseSlots } from '../stores/databases/slots.ts'
import { type OpenDatabase, openMeshDatabase } from '../stores/open-store.ts'
import { cpuMsOutsideThisThread } from '../system/cpu-time.ts'
import type { SystemClock } from '../system/system-clock.ts'
import { type OpenedEngine, openEngine, startWithStoreTimeout } from '../threads/open-engine.ts'
import { log, warn } from '../threads/parent-thread.ts'
import type { EngineThreadData } from '../threads/thread-data.ts'
import { IncidentStore } from '../watchdog/incident-store.ts'
import { CheapRuns } from './cheap-runs.ts'
import { waitForAdmission } from './slot-admission.ts'
import type { SlotWatcher, Vacancy } from './slot-watcher.ts'
import type { TcpPort } from './tcp-port.ts'

export interface SchedulerHost {
  readonly data: EngineThreadData
  readonly clock: SystemClock
  readonly server: SharedServer<Database>
  readonly storeOptions: DatabaseStoreOptions
  readonly databaseSlots: DatabaseSlots
  readonly watcher: SlotWatcher
  readonly port: TcpPort | undefined
  readonly standbyAddresses: () => readonly string[]
  /** Called when a slot has been acquired, before its engine starts. */
  readonly opened: (open: OpenDatabase) => Promise<void>
}

export interface RunningScheduler extends HostedScheduler {
  readonly incidents: IncidentStore
  readonly address: string | undefined
  /** Set if the node has the `slots` option. */
  readonly slot: number | undefined
}

/** Loads the code that an engine imports lazily. Calls would otherwise wait for it during a handover. */
export async function loadScheduler({ mesh, keys }: EngineThreadData): Promise<void> {
  await import('../../engine/mesh/mesh.ts')
  await loadAlerts()
  if (keys !== undefined) await import('../stores/encrypted-store.ts')
  if (mesh?.listen !== DATABASE) await import('../network/libp2p-network.ts')
}

/** Resolves to undefined if another instance has acquired the slot, or if the slot cannot join the mesh yet. */
export async function startScheduler(
  host: SchedulerHost,
  vacancy: Vacancy,
): Promise<RunningScheduler | undefined> {
  const { data, clock, watcher, port, standbyAddresses } = host
  const { servedSince } = watcher
  const open = await acquire(host, vacancy)
  if (open === undefined) return undefined
  const { shared } = open
  shared.watchSlots((slots, queriedAt) => watcher.observe(slots, queriedAt))
  watcher.refresh()
  let opened: OpenedEngine | undefined
  const release = async (): Promise<void> => {
    await opened?.network?.network.stop().catch(() => undefined)
    await open.close().catch(() => undefined)
  }
  try {
    await host.opened(open)
    await port?.release()
    opened = await openEngine({ ...data, mesh: port?.settings ?? data.mesh }, open, clock, {
      standbyAddresses,
    })
    const { engine, network } = opened
    const wasReleased = vacancy !== 'any' && vacancy.held === undefined
    engine.execution.dispatcher.reconciler.expectsHosted = wasReleased
    if (wasReleased) engine.slotHandover.servedSince = servedSince
    await startWithStoreTimeout(engine, data, { until: 'serving' })
    if (network !== undefined) port?.bound(network)
    const { lack } = engine.status
    if (lack !== undefined) warn(dataLossText(lack))
    // The database network announces its own address.
    if (data.mesh?.listen !== DATABASE) await shared.publishAddresses(() => network?.network.addresses ?? [])
    const joins = network?.join.includes(OTHERS_IN_DATABASE) === true
    if (joins && !(await waitForAdmission(host, shared, () => engine.mesh?.membership.isAdmitted === true))) {
      await engine.stop(0)
      await release()
      return undefined
    }
    if (vacancy !== 'any' && vacancy.held !== undefined)
      log(
        `The scheduler on ${vacancy.held.holder.name ?? vacancy.held.holder.host} stopped without a graceful shutdown. This instance has taken over.`,
      )
    return {
      ...(await supervise(host, open, engine, release)),
      address: network?.listensAt(),
      slot: open.slot,
    }
  } catch (error) {
    opened?.engine.failed(error)
    await release()
    if (isCarillonError(error, 'STORE_LOCKED')) return undefined
    throw error
  }
}

async function acquire(
  { data, server, storeOptions, databaseSlots }: SchedulerHost,
  vacancy: Vacancy,
): Promise<OpenDatabase | undefined> {
  const vacantSlot = vacancy === 'any' ? undefined : vacancy
  // Only the first slot may create the mesh.
  if ((vacantSlot?.slot ?? 1) > 1 && !(await databaseSlots.isBootstrapped('all'))) return undefined
  try {
    return await openMeshDatabase(new DatabaseStore(server, { ...storeOptions, vacantSlot }), data)
  } catch (error) {
    if (vacantSlot !== undefined && isCarillonError(error, 'STORE_LOCKED')) return undefined
    throw error
  }
}

/** Starts the services that accompany a running engine, and stops them with the engine. */
async function supervise(
  host: SchedulerHost,
  open: OpenDatabase,
  engine: Engine,
  release: () => Promise<void>,
): Promise<Omit<RunningScheduler, 'address' | 'slot'>> {
  const { data, clock, databaseSlots } = host
  const { shared, copiedAt } = open
  const cheapRuns = new CheapRuns(() => clock.monotonic(), cpuMsOutsideThisThread)
  engine.execution.dispatcher.workers.shouldKeep = () => cheapRuns.shouldKeep()
  const incidents = new IncidentStore(engine)
  await incidents.open()
  await openAlerts(engine, clock, { commands: data.commands, log: warn, copiedAt })
  drainIfSurplus(engine, shared, data.mesh?.schedulers ?? Number.POSITIVE_INFINITY)
  const failover = startFailover(host, open, engine)
  const ended = engine.stopped
    .then(
      () => undefined,
      (error: CarillonError) => error,
    )
    .finally(() => failover.stop().then(release))
  const reserve = async (): Promise<void> => {
    if (engine.mesh?.hasFailoverNode !== true) return
    const held = (await databaseSlots.held(shared.slot)).find(({ slot }) => slot === shared.slot)
    if (held !== undefined) await databaseSlots.requestHandover(held)
  }
  return { engine, incidents, ended, reserveForStandby: () => reserve().catch(() => undefined) }
}

function startFailover(
  { data, clock, watcher }: SchedulerHost,
  open: OpenDatabase,
  engine: Engine,
): Failover {
  const failover = new Failover({
    shared: open.shared,
    // A draining or lingering engine needs the other members to run.
    view: () =>
      engine.shutdown.hasBegun && !engine.shutdown.isLingering ? undefined : engine.mesh?.membership.view,
    log,
    named: member => engine.mesh?.names.named(member) ?? member,
    start: target =>
      startFailoverEngine({ data, open, engine, clock, log: warn, servedSince: watcher.servedSince }, target),
  })
  engine.events.subscribe({
    read: ({ type }) => {
      if (type === 'view') failover.viewChanged()
    },
  })
  if (engine.mesh !== undefined)
    engine.mesh.forwarder.onForwarded = (node, part) => failover.callForwarded(node, part)
  return failover
}
