/**
 * The entry point of a dedicated handler thread or process. It loads one handler file and speaks the worker protocol.
 * It executes one run at a time and reports each start, so a crash can be attributed to exactly one run.
 */

import { Socket } from 'node:net'
import { parentPort, workerData } from 'node:worker_threads'
import { SystemClock } from '../../adapters/system/system-clock.ts'
import { SystemRandom } from '../../adapters/system/system-random.ts'
import { createSyncSender, StreamChannel } from '../../adapters/threads/channels.ts'
import { type RetainedMemoryEvents, RetainedMemoryMonitor } from '../../adapters/workers/retained-memory.ts'
import { ThreadChannel } from '../../adapters/workers/shared-frames.ts'
import {
  MEMORY_ALLOWANCE_TAG,
  REPLACEMENT_REQUEST_FRAME,
  type WorkerReady,
  type WorkerSpec,
} from '../../adapters/workers/started-worker.ts'
import type { ThreadWorkerData } from '../../adapters/workers/worker-launch.ts'
import { CarillonError } from '../../errors.ts'
import { idOfKey } from '../../model/task/ids/derived-ids.ts'
import { parseHandlerDefaults } from '../../model/task/options/options.ts'
import { wireError } from '../../model/wire/frame.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import { EngineCalls } from '../calls/calls.ts'
import { EngineLink } from '../calls/engine-link.ts'
import { localBackoff, remoteBackoff } from '../handlers/backoff.ts'
import { ChildDefinitions, createTaskDefaults } from '../handlers/child-definitions.ts'
import { getHandlerMetadata, sourceOf } from '../handlers/define-handler.ts'
import { loadHandler, loadMiddleware } from '../handlers/handler-file.ts'
import type { Middleware } from '../handlers/handler-types.ts'
import { type AnyHandler, InlineExecutor, withConsoleCapture } from '../handlers/inline-executor.ts'
import { callThrough } from '../handlers/middleware.ts'
import type { Executor, ExecutorHost } from '../handlers/run.ts'
import { tracingLoaded } from '../handlers/tracing.ts'
import { CostGate, remoteCosts } from '../limits/cost-gate.ts'
import { Permits, sharingSlots } from '../limits/permits.ts'
import { Worker, type WorkerOptions } from './worker.ts'

/**
 * Maximum number of runs that the engine may send to this worker ahead of time. More saves messages for fast handlers,
 * but prefetched runs are stuck while a run blocks the thread.
 */
const ASSIGNED_RUNS_MAX = 256
/** The limit for engine calls, which a handler makes through `run.assertOwned()`. */
const PENDING_ENGINE_CALLS_MAX = 100
/** The file descriptors on which a child process receives and sends frames. */
const INPUT_FD = 3
const OUTPUT_FD = 4

interface HostParts {
  readonly channel: WorkerChannel
  /** Records a run's start in shared memory, where the engine can read it after this thread dies. */
  readonly noteStart?: WorkerOptions['noteStart']
  /** Callbacks for the monitor of memory that finished runs retain. */
  readonly memoryEvents: Omit<RetainedMemoryEvents, 'full'>
  /** Exits the worker, after all messages have been sent. */
  readonly end: () => void
}

async function runWorkerHost(
  spec: WorkerSpec,
  { channel, noteStart, memoryEvents, end }: HostParts,
): Promise<void> {
  const { name, profile, worker: of, graceMs, version, labels, capture } = spec
  const reportStartup = (answer: WorkerReady): void =>
    channel.send(Uint8Array.from(Buffer.from(JSON.stringify(answer))))
  let handle: AnyHandler
  let middleware: readonly Middleware[]
  try {
    handle = await loadHandler(spec.file)
    middleware = await loadMiddleware([...(spec.middlewareFiles ?? []), spec.file])
  } catch (error) {
    reportStartup({ ready: false, error: wireError(error) })
    return end()
  }
  reportStartup({ ready: true })
  const clock = new SystemClock()
  const link = new EngineLink({
    start: ({ frame, closed }) =>
      channel.start({ frame: bytes => (bytes.length === 0 ? void shutDown() : frame(bytes)), closed }),
    send: bytes => channel.send(bytes),
    close: () => channel.close(),
  })
  // `mintId` can return a placeholder, because follow-up IDs are derived from the run ID.
  const now = (): number => clock.now()
  const defaults = createTaskDefaults(profile, { mintId: () => name, idOfKey, now })
  const random = new SystemRandom()
  const engineCalls = new EngineCalls(
    { link, random, now },
    { outstandingMax: PENDING_ENGINE_CALLS_MAX },
    () => undefined,
  )
  const permits = new Permits({ engineCalls, now, mayHaveLimit: () => true })
  const worker = new Worker(
    { link, clock, random, permits },
    { worker: of, window: ASSIGNED_RUNS_MAX, concurrency: 1, labels, tellsStarts: true, noteStart, graceMs },
    new ChildDefinitions(defaults, 'node', engineCalls),
  )
  const shutDown = async (): Promise<void> => {
    worker.release(name)
    await worker.idle()
    link.flush()
    end()
  }
  await tracingLoaded()
  link.start(engineCalls, worker)
  const call: AnyHandler = run => callThrough(middleware, handle, run)
  const wrapped: AnyHandler = spec.hasLimit === true ? sharingSlots(call) : call
  const executor = new InlineExecutor(
    capture === 'console' ? withConsoleCapture(wrapped) : wrapped,
    sourceOf(handle),
  )
  const memoryMonitor = new RetainedMemoryMonitor(spec.memoryMb, spec.run === 'process', {
    ...memoryEvents,
    full: () => worker.setCapacity(gated, 0),
  })
  const monitored = (host: ExecutorHost): ExecutorHost => ({
    started: run => host.started(run),
    ended(run, ...end) {
      // Check memory first, because `ended` starts the next run immediately.
      memoryMonitor.check()
      host.ended(run, ...end)
    },
  })
  const measured: Executor = {
    source: executor.source,
    start: (run, host) => executor.start(run, monitored(host)),
    abort: (run, reason) => executor.abort(run, reason),
  }
  if (spec.hasCostFunction === true) worker.costsOf = remoteCosts(engineCalls)
  const gated = worker.costsOf === undefined ? measured : new CostGate(measured, permits, worker.costsOf)
  const { backoff, circuitBreaker, ...others } = getHandlerMetadata(handle)?.options ?? {}
  const ofFile = parseHandlerDefaults(others)
  worker.defaults.set(name, ofFile === undefined ? spec.defaults : { ...ofFile, ...spec.defaults })
  worker.backoffs.set(
    name,
    spec.hasBackoff === true
      ? remoteBackoff(query => engineCalls.call({ method: 'cost', ...query }), name)
      : localBackoff(backoff),
  )
  if (spec.hasBreaker ?? circuitBreaker) worker.limit(name, { breaker: true })
  worker.add(name, gated, 1, version, spec.broadcast)
}

if (parentPort !== null) {
  const { spec, memory } = workerData as ThreadWorkerData
  const channel = new ThreadChannel(parentPort, memory)
  const noteStart = (handle: number, at: number): void => channel.noteStart(handle, at)
  const memoryEvents = { replace: () => channel.replace(), allow: () => undefined }
  void runWorkerHost(spec, { channel, noteStart, memoryEvents, end: () => process.exit() })
} else {
  const [, , spec] = process.argv
  if (spec === undefined)
    throw new CarillonError(
      'UNSUPPORTED',
      'worker-host cannot be run directly. A node starts it automatically.',
    )
  const input = new Socket({ fd: INPUT_FD, readable: true, writable: false })
  // The node has exited or no longer needs this worker.
  input.once('close', () => process.exit())
  const send = createSyncSender(OUTPUT_FD)
  const memoryEvents = {
    replace: () => send(REPLACEMENT_REQUEST_FRAME),
    allow(bytes: number) {
      const frame = Buffer.alloc(9, MEMORY_ALLOWANCE_TAG)
      frame.writeDoubleLE(bytes, 1)
      send(frame)
    },
  }
  void runWorkerHost(JSON.parse(spec) as WorkerSpec, {
    channel: new StreamChannel(input, send),
    memoryEvents,
    end: () => process.exit(),
  })
}
