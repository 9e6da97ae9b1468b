/** The messages that Carillon's threads exchange with the application thread, apart from the frames of their channel. */

import { setImmediate as nextTurn } from 'node:timers/promises'
import { type MessagePort, parentPort } from 'node:worker_threads'
import { isTransientStoreError } from '../../errors.ts'
import { type WireError, wireError } from '../../model/wire/frame.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import type { OpenMonitor } from '../monitoring/monitor.ts'
import { DatabaseConfigError } from '../stores/databases/database-server.ts'
import type { WatchdogRequest } from '../watchdog/messages.ts'
import {
  type AttachRequest,
  type ExitRequest,
  type PoolRequest,
  WorkerPools,
} from '../workers/worker-pools.ts'
import { BatchingPortChannel } from './batching-channel.ts'
import type { LogLine } from './thread-data.ts'

/** The thread's first message, which reports the result of startup. */
export type EngineThreadReady =
  | {
      readonly ready: true
      /** Whether a preloaded file has shifted this thread's clock. */
      readonly isClockShifted: boolean
      readonly slot?: number | undefined
      /** The address on which the node listens for peers. */
      readonly address?: string | undefined
      readonly monitor?: OpenMonitor | undefined
    }
  | {
      readonly ready: false
      readonly error: WireError
      /** Whether the error is transient, so that starting again may succeed. */
      readonly mayPass?: boolean
    }

/** How long startup tolerates an unavailable database. A startup that takes longer than this to fail is not retried. */
export const STORE_WAIT_MS = 5000

/** Reports a failed startup. `connectedAt` is when the thread began to connect to its database, if it has one. */
export function reportStartupFailure(
  port: MessagePort,
  error: unknown,
  connectedAt: number | undefined,
): void {
  const isQuick = connectedAt !== undefined && performance.now() - connectedAt < STORE_WAIT_MS
  const mayPass = isQuick && isTransientStoreError(error) && !(error instanceof DatabaseConfigError)
  port.postMessage({ ready: false, error: wireError(error), mayPass } satisfies EngineThreadReady)
  port.close()
}

/** Emits a process warning. */
export function warn(line: string): void {
  parentPort?.postMessage(line)
}

/** Writes a line to the node's log. */
export function log(line: string): void {
  parentPort?.postMessage({ line } satisfies LogLine)
}

interface RequestHandlers {
  readonly attach: (worker: WorkerChannel) => void
  readonly hasDueTimer: () => boolean
  readonly startWatchdog: (request: WatchdogRequest) => void
  /** Persists the log lines of running attempts. */
  readonly saveLogs: () => Promise<void>
}

/** Answers the application thread's requests. Returns the pools of the handlers' workers. */
export function serveRequests({
  attach,
  hasDueTimer,
  startWatchdog,
  saveLogs,
}: RequestHandlers): WorkerPools {
  const pools = new WorkerPools({ attach, log: warn })
  parentPort?.on('message', (request: PoolRequest | AttachRequest | ExitRequest | WatchdogRequest) => {
    if ('saved' in request) void prepareExit(saveLogs, request)
    else if ('attach' in request) attach(new BatchingPortChannel(request.attach, hasDueTimer))
    else if ('watchdog' in request) startWatchdog(request)
    else pools.request(request)
  })
  return pools
}

/** Node.js ends the thread well within this time. The engine continues afterwards if the exit did not happen. */
const EXIT_PAUSE_MS = 1000

/** Persists buffered run logs, and pauses the thread. The application thread blocks on `saved` until then. */
async function prepareExit(saveLogs: () => Promise<void>, { saved, hasLogs }: ExitRequest): Promise<void> {
  if (hasLogs) {
    // Let the application thread's last log lines arrive first, because they use a different port.
    await nextTurn()
    await nextTurn()
    await saveLogs().catch(() => undefined)
  }
  Atomics.store(saved, 0, 1)
  Atomics.notify(saved, 0)
  // The process can crash if the thread is ended inside a call to LevelDB's binding.
  Atomics.wait(saved, 0, 1, EXIT_PAUSE_MS)
}
