/**
 * The entry point of the engine thread. It opens the store, runs an engine with the real adapters, and communicates
 * with the application thread over one port. A mesh node on a database uses instance-thread.ts instead.
 *
 * The first message reports whether startup succeeded, and all later messages are frames. An unexpected error stops the
 * engine and is reported to the application thread. Before startup completes, it surfaces as the thread's 'error'
 * event.
 */

import { workerData } from 'node:worker_threads'
import type { Engine } from '../../engine/engine.ts'
import { CarillonError } from '../../errors.ts'
import { dataLossText } from '../../model/task/monitoring/lost-changes.ts'
import { openAlerts } from '../alerts/open-alerts.ts'
import type { OpenMonitor } from '../monitoring/monitor.ts'
import type { OpenedNetwork } from '../network/open-network.ts'
import { type OpenStore, openStore } from '../stores/open-store.ts'
import { slotPath } from '../stores/slots.ts'
import { memoryBudget } from '../system/memory-budget.ts'
import { isClockShifted } from '../system/native-time.ts'
import { SystemClock } from '../system/system-clock.ts'
import { IncidentStore } from '../watchdog/incident-store.ts'
import { Watchdog } from '../watchdog/watchdog.ts'
import { AppChannel } from './app-channel.ts'
import { restoreProcessFlags } from './node-flags.ts'
import { openEngine, startWithStoreTimeout } from './open-engine.ts'
import { type EngineThreadReady, reportStartupFailure, serveRequests, warn } from './parent-thread.ts'
import type { EngineThreadData } from './thread-data.ts'
import { watchThreadPool } from './thread-pool.ts'

async function run(data: EngineThreadData): Promise<void> {
  const { port } = data
  const began = performance.now()
  const clock = new SystemClock()
  let open: OpenStore | undefined
  let monitor: OpenMonitor | undefined
  let engine!: Engine
  let network: OpenedNetwork | undefined
  watchThreadPool(warn)
  try {
    open = await openStore(data, clock)
    if (data.monitor !== undefined) {
      // Load the monitoring server only if it is configured.
      const { openMonitor } = await import('../monitoring/monitor.ts')
      monitor = await openMonitor(data.monitor, open, {
        engine: () => engine,
        hasStopped: () => engine?.state === 'stopped',
        store: () => open?.store,
      })
    }
    ;({ engine, network } = await openEngine(data, open, clock))
    await startWithStoreTimeout(engine, data)
    const { lack } = engine.status
    if (lack !== undefined) warn(dataLossText(lack))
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
  const hasDueTimer = (): boolean => engine.execution.recordTimers.isWakeDue
  engine.attach(new AppChannel(port, memoryBudget(data.maxMemory).unreadEventBytesMax, warn, hasDueTimer))
  const incidents = new IncidentStore(engine)
  const incidentsLoaded = incidents.open()
  const pools = serveRequests({
    attach: worker => engine.attach(worker, { onlyWorks: true }),
    hasDueTimer,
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
  // Ignore the error, because the engine has already reported it to its clients.
  await engine.stopped.catch(() => undefined)
  await pools.stop()
  await endThread(open.close())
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
