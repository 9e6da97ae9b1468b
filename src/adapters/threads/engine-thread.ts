/**
 * The entry point of the engine thread. It opens the store, runs an engine with the real adapters, and communicates
 * with the application thread over one port.
 *
 * The first message reports whether startup succeeded, and all later messages are frames. An unexpected error stops the
 * engine and is reported to the application thread. Before startup completes, it surfaces as the thread's 'error'
 * event.
 */

import { parentPort, workerData } from 'node:worker_threads'
import type { Engine } from '../../engine/engine.ts'
import { CarillonError } from '../../errors.ts'
import { dataLossText } from '../../model/task/lost-changes.ts'
import { loadAlerts, openAlerts } from '../alerts/open-alerts.ts'
import type { Failover } from '../failover/failover.ts'
import type { OpenMonitor } from '../monitoring/monitor.ts'
import { OTHERS_IN_DATABASE } from '../network/addresses.ts'
import type { OpenedNetwork } from '../network/open-network.ts'
import { type OpenDatabase, type OpenStore, openStore } from '../stores/open-store.ts'
import { slotPath } from '../stores/slots.ts'
import { isClockShifted } from '../system/native-time.ts'
import { SystemClock } from '../system/system-clock.ts'
import { IncidentStore } from '../watchdog/incident-store.ts'
import { Watchdog } from '../watchdog/watchdog.ts'
import { MessagePortChannel } from './channels.ts'
import { restoreProcessFlags } from './node-flags.ts'
import { openEngine, startWithStoreTimeout } from './open-engine.ts'
import { type EngineThreadReady, reportStartupFailure, serveRequests, warn } from './parent-thread.ts'
import type { EngineThreadData, LogLine } from './thread-data.ts'
import { watchThreadPool } from './thread-pool.ts'

async function run(data: EngineThreadData): Promise<void> {
  const { port } = data
  const began = performance.now()
  const clock = new SystemClock()
  let open: OpenStore | OpenDatabase | undefined
  let monitor: OpenMonitor | undefined
  let engine!: Engine
  let network: OpenedNetwork | undefined
  let failover: Failover | undefined
  watchThreadPool(warn)
  try {
    // Calls from other nodes wait while a slot changes hands, so load the code that follows startup in advance.
    if (data.store !== undefined && data.mesh !== undefined) await Promise.all([loadAlerts(), loadFailover()])
    for (;;) {
      open = await openStore(data, clock)
      const { shared } = open
      if (data.monitor !== undefined && monitor === undefined) {
        // Load the monitoring server only if it is configured.
        const { openMonitor } = await import('../monitoring/monitor.ts')
        const observed = {
          engine: () => engine,
          hasStopped: () => engine?.state === 'stopped',
          store: () => open?.store,
        }
        monitor = await openMonitor(data.monitor, open, observed)
      }
      ;({ engine, network } = await openEngine(data, open, clock))
      await startWithStoreTimeout(engine, data)
      const { lack } = engine.status
      if (lack !== undefined) warn(dataLossText(lack))
      if (shared === undefined || network === undefined) break
      await shared.announce(network.network.addresses)
      const { mesh } = engine
      const joins = network.join.includes(OTHERS_IN_DATABASE)
      if (!joins || (await shared.waitForAdmission(() => mesh?.membership.isAdmitted === true))) break
      // This node took an empty database slot, but no live member remains to admit it to the mesh. Start over and take
      // a stopped member's slot instead.
      await engine.stop(0)
      await open.close()
    }
  } catch (error) {
    await network?.network.stop().catch(() => undefined)
    const closed = open?.close() ?? Promise.resolve()
    await closed.catch(() => undefined)
    reportStartupFailure(port, error, data.store === undefined ? undefined : began)
    return endThread(closed)
  }
  // Stop the engine instead of the thread. Ending the thread during a LevelDB write can crash the process.
  process.on('uncaughtException', error => engine.failed(error))
  const address = network?.listensAt()
  port.postMessage({
    ready: true,
    isClockShifted,
    slot: open.slot,
    address,
    monitor,
  } satisfies EngineThreadReady)
  engine.attach(new MessagePortChannel(port))
  const incidents = new IncidentStore(engine)
  const incidentsLoaded = incidents.open()
  const pools = serveRequests({
    attach: worker => engine.attach(worker, { onlyWorks: true }),
    startWatchdog: request => void incidentsLoaded.then(() => new Watchdog(request, incidents).start()),
    saveLogs: () => engine.saveAttemptLogs(),
  })
  // The engine kills its workers before it closes the store. The pools must not replace those workers meanwhile.
  engine.events.subscribe({
    read: ({ type }) => {
      if (type === 'stopped') void pools.stop()
    },
  })
  const { slot } = open
  const dataDir =
    data.dataDir === undefined || slot === undefined ? data.dataDir : slotPath(data.dataDir, slot)
  await openAlerts(engine, clock, { commands: data.commands, log: warn, dataDir, copiedAt: open.copiedAt })
  if ('openBeside' in open) failover = await startFailover(data, engine, open, clock)
  // Ignore the error, because the engine has already reported it to its clients.
  await engine.stopped.catch(() => undefined)
  await pools.stop()
  await failover?.stop()
  await endThread(open.close())
}

/** Only mesh nodes with a database need this code. */
function loadFailover(): Promise<
  [typeof import('../failover/failover.ts'), typeof import('../failover/failover-engine.ts')]
> {
  return Promise.all([import('../failover/failover.ts'), import('../failover/failover-engine.ts')])
}

async function startFailover(
  data: EngineThreadData,
  engine: Engine,
  open: OpenDatabase,
  clock: SystemClock,
): Promise<Failover> {
  const [{ Failover }, { startFailoverEngine }] = await loadFailover()
  const failover = new Failover({
    shared: open.shared,
    view: () => (engine.isLeaving ? undefined : engine.mesh?.membership.view),
    log: line => parentPort?.postMessage({ line } satisfies LogLine),
    named: member => engine.mesh?.names.named(member) ?? member,
    start: target => startFailoverEngine({ data, open, engine, clock, log: warn }, target),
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

/**
 * Exits once the store is closed, so that no write is in flight. Otherwise, libp2p's timers would keep the process
 * alive.
 */
async function endThread(closed: Promise<void>): Promise<void> {
  await closed.then(
    () => process.exit(),
    () => undefined,
  )
}

if (workerData === null)
  throw new CarillonError('UNSUPPORTED', 'engine-thread cannot be run directly. Use createNode().')
restoreProcessFlags(workerData.flags)
run(workerData as EngineThreadData).catch((error: unknown) => {
  throw error
})
