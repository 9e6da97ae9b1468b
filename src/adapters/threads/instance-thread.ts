/**
 * The entry point of the thread of a node or client on a shared database. It runs an instance (engine/instance), and
 * loads the engine only if the instance may become a scheduler. Its first message reports whether startup succeeded.
 */

import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import { workerData } from 'node:worker_threads'
import { CarillonError, isCarillonError } from '../../errors.ts'
import { type InstanceData, type OpenedInstance, openInstance } from '../instance/open-instance.ts'
import type { OpenMonitor } from '../monitoring/monitor.ts'
import { memoryBudget } from '../system/memory-budget.ts'
import { isClockShifted } from '../system/native-time.ts'
import type { WatchdogRequest } from '../watchdog/messages.ts'
import { Watchdog } from '../watchdog/watchdog.ts'
import { AppChannel } from './app-channel.ts'
import { restoreProcessFlags } from './node-flags.ts'
import { type EngineThreadReady, reportStartupFailure, serveRequests, warn } from './parent-thread.ts'

/** How long an exiting process gives its last log lines to reach a scheduler in another process. */
const LOG_DELIVERY_MS = 100
/** How long a failed startup waits for its connections to other instances to close. */
const GOODBYE_MS_MAX = 500
/** An unreachable database must not keep a stopped instance's process alive. */
const DISCONNECT_MS_MAX = 5000

async function run(data: InstanceData): Promise<void> {
  const { port } = data
  const began = performance.now()
  let opened: OpenedInstance | undefined
  let monitor: OpenMonitor | undefined
  const startMonitor = async (place: { readonly slot?: number }): Promise<void> => {
    if (data.monitor === undefined || monitor !== undefined) return
    const { openMonitor } = await import('../monitoring/monitor.ts')
    monitor = await openMonitor(data.monitor, place, {
      engine: () => opened?.instance,
      hasStopped: () => opened?.instance.isStopped === true,
      store: () => undefined,
    })
  }
  try {
    opened = await openInstance(data, startMonitor)
    // With the `slots` option, the monitor's port depends on the slot.
    if (data.slots === undefined) await startMonitor({})
    await (opened.launcher?.start(opened.instance) ?? opened.instance.start())
  } catch (error) {
    // A scheduler must not choose this instance as its successor.
    if (isCarillonError(error)) opened?.instance.fail(error)
    await Promise.race([opened?.instance.stopped, sleep(GOODBYE_MS_MAX)])
    await disconnect(opened)
    reportStartupFailure(port, error, began)
    process.exit()
  }
  const slot = opened.launcher?.running?.slot
  const address = opened.launcher?.address ?? data.mesh.listen
  port.postMessage({ ready: true, isClockShifted, slot, address, monitor } satisfies EngineThreadReady)
  await serve(opened, data)
  await disconnect(opened)
  process.exit()
}

/** Resolves when the instance and the handlers' workers have stopped. */
async function serve(opened: OpenedInstance, { port, maxMemory }: InstanceData): Promise<void> {
  const { instance } = opened
  const hasDueTimer = (): boolean => instance.engine?.execution.recordTimers.isWakeDue === true
  process.on('uncaughtException', cause => {
    if (instance.engine !== undefined) instance.engine.failed(cause)
    else instance.fail(new CarillonError('ENGINE_STOPPED', String(cause), { cause }))
  })
  instance.attach(new AppChannel(port, memoryBudget(maxMemory).unreadEventBytesMax, warn, hasDueTimer))
  const pools = serveRequests({
    attach: worker => instance.attachWorker(worker),
    hasDueTimer,
    startWatchdog: request => startWatchdog(opened, request),
    saveLogs: () => nextTurn().then(() => instance.engine?.saveAttemptLogs() ?? sleep(LOG_DELIVERY_MS)),
  })
  await instance.closing
  pools.stopReplacing()
  await instance.stopped
  await pools.stop()
}

/** A scheduler stores its own incidents. The application thread of any other instance sends them to the scheduler. */
function startWatchdog({ launcher }: OpenedInstance, request: WatchdogRequest): void {
  new Watchdog(request, {
    blocked: (incident, isOver) => {
      if (launcher?.running !== undefined) launcher.running.incidents.blocked(incident, isOver)
      else if (isOver) request.watchdog.postMessage(incident)
    },
    setCrashReport: report => launcher?.running?.incidents.setCrashReport(report),
  }).start()
}

async function disconnect(opened: OpenedInstance | undefined): Promise<void> {
  await Promise.race([opened?.close().catch(() => undefined), sleep(DISCONNECT_MS_MAX)])
}

if (workerData === null)
  throw new CarillonError('UNSUPPORTED', 'instance-thread cannot be run directly. Use createNode().')
restoreProcessFlags(workerData.flags)
run(workerData as InstanceData).catch((error: unknown) => {
  throw error
})
