/**
 * The engine's thread: opens the store, runs one engine over the real clock, disk and randomness, and talks to the user's
 * thread over one port. LevelDB is loaded here only.
 *
 * The first message says whether the engine could start; all later ones are the channel's frames. An unexpected error ends
 * the engine, and the user's thread is told why; if it comes before the start, by the thread's 'error' event.
 */

import { setImmediate as nextTurn } from 'node:timers/promises'
import { parentPort, workerData } from 'node:worker_threads'
import type { Engine } from '../../engine/engine.ts'
import { CarillonError, isPassing } from '../../errors.ts'
import { lackText } from '../../model/task/lost-changes.ts'
import { type WireError, wireError } from '../../model/wire/frame.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import { openAlerts } from '../alerts/open-alerts.ts'
import type { Failover } from '../failover/failover.ts'
import type { OpenMonitor } from '../monitoring/monitor.ts'
import { OTHERS_IN_DATABASE } from '../network/addresses.ts'
import type { OpenedNetwork } from '../network/open-network.ts'
import { StartRefusal } from '../stores/databases/database-server.ts'
import { type OpenDatabase, type OpenStore, openStore } from '../stores/open-store.ts'
import { slotPath } from '../stores/slots.ts'
import { SystemClock } from '../system/system-clock.ts'
import {
  type AttachRequest,
  type PoolRequest,
  type SaveRequest,
  WorkerPools,
} from '../workers/worker-pools.ts'
import { MessagePortChannel } from './channels.ts'
import { openEngine, STORE_WAIT_MS, startInTime } from './open-engine.ts'
import type { EngineThreadData, LogLine } from './thread-data.ts'
import { watchThreadPool } from './thread-pool.ts'

/** The first message: the engine runs, or why it does not. */
export type EngineThreadReady =
  | {
      readonly ready: true
      readonly slot?: number | undefined
      /** The address for other nodes. */
      readonly address?: string | undefined
      readonly monitor?: OpenMonitor | undefined
    }
  | {
      readonly ready: false
      readonly error: WireError
      /** Another start in a moment may succeed. */
      readonly mayPass?: boolean
    }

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
    for (;;) {
      open = await openStore(data, clock)
      const { shared } = open
      if (data.monitor !== undefined && monitor === undefined) {
        // Its code is loaded for those who have one.
        const { openMonitor } = await import('../monitoring/monitor.ts')
        const observed = { engine: () => engine, store: () => open?.store }
        monitor = await openMonitor(data.monitor, open, observed)
      }
      ;({ engine, network } = await openEngine(data, open, clock))
      await startInTime(engine, data)
      const { lack } = engine.status
      if (lack !== undefined) warn(lackText(lack))
      if (shared === undefined || network === undefined) break
      await shared.announce(network.network.addresses)
      const { mesh } = engine
      const joins = network.join.includes(OTHERS_IN_DATABASE)
      if (!joins || (await shared.letsIn(() => mesh?.membership.isAdmitted === true))) break
      // All members of its mesh are gone, so no new store can join it: the node goes on in the slot of one of them.
      await engine.stop(0)
      await open.close()
    }
  } catch (error) {
    await network?.network.stop().catch(() => undefined)
    const closed = open?.close() ?? Promise.resolve()
    await closed.catch(() => undefined)
    const isQuick = performance.now() - began < STORE_WAIT_MS
    const mayPass =
      data.store !== undefined && isQuick && isPassing(error) && !(error instanceof StartRefusal)
    port.postMessage({ ready: false, error: wireError(error), mayPass } satisfies EngineThreadReady)
    port.close()
    return endThread(closed)
  }
  // A thread that ends during a write may crash the process, as LevelDB has threads of its own.
  process.on('uncaughtException', error => engine.failed(error))
  const address = network?.listensAt()
  port.postMessage({ ready: true, slot: open.slot, address, monitor } satisfies EngineThreadReady)
  engine.attach(new MessagePortChannel(port))
  const attach = (worker: WorkerChannel): void => engine.attach(worker, { onlyWorks: true })
  const pools = new WorkerPools({
    attach,
    log: warn,
  })
  parentPort?.on('message', (request: PoolRequest | AttachRequest | SaveRequest) => {
    if ('saved' in request) void saveLines(engine, request.saved)
    else if ('attach' in request) attach(new MessagePortChannel(request.attach))
    else pools.request(request)
  })
  const { slot } = open
  const dataDir =
    data.dataDir === undefined || slot === undefined ? data.dataDir : slotPath(data.dataDir, slot)
  await openAlerts(engine, clock, { commands: data.commands, log: warn, dataDir })
  if ('openBeside' in open) failover = await failoverOf(data, engine, open, clock)
  // The clients know already why it stopped.
  await engine.stopped.catch(() => undefined)
  await pools.stop()
  await failover?.stop()
  await endThread(open.close())
}

/** The user's thread waits for it, as the process is about to end. */
async function saveLines(engine: Engine, saved: Int32Array): Promise<void> {
  // What that thread has said before comes by another port.
  await nextTurn()
  await nextTurn()
  await engine.saveLines().catch(() => undefined)
  Atomics.store(saved, 0, 1)
  Atomics.notify(saved, 0)
}

/** The code is loaded for those whose tasks are in a database. */
async function failoverOf(
  data: EngineThreadData,
  engine: Engine,
  open: OpenDatabase,
  clock: SystemClock,
): Promise<Failover> {
  const [{ Failover }, { startFailoverEngine }] = await Promise.all([
    import('../failover/failover.ts'),
    import('../failover/failover-engine.ts'),
  ])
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
  return failover
}

function warn(line: string): void {
  parentPort?.postMessage(line)
}

/** Exits at once, as timers of libp2p would keep the thread and the user's process alive; but never during a write, see above. */
async function endThread(closed: Promise<void>): Promise<void> {
  await closed.then(
    () => process.exit(),
    () => undefined,
  )
}

if (workerData === null)
  throw new CarillonError('UNSUPPORTED', 'engine-thread cannot be run directly. Use createNode().')
run(workerData as EngineThreadData).catch((error: unknown) => {
  throw error
})
