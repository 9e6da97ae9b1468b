/** Starts the thread of a node or a client, and waits until it is up. */

import { availableParallelism } from 'node:os'
import {
  MessageChannel,
  type MessagePort,
  receiveMessageOnPort,
  type Worker as Thread,
} from 'node:worker_threads'
import type { OpenMonitor } from '../adapters/monitoring/monitor.ts'
import { DATABASE } from '../adapters/network/addresses.ts'
import { memoryBudget } from '../adapters/system/memory-budget.ts'
import { ignoreClockShift, isClockShifted, NATIVE_TIME } from '../adapters/system/native-time.ts'
import { assertNodeRuntime, assertPosix, runtimeName } from '../adapters/system/platform.ts'
import { MessagePortChannel } from '../adapters/threads/channels.ts'
import type { ClientThreadData } from '../adapters/threads/client-thread.ts'
import { createThread, preloadFlags, processFlags, threadFlags } from '../adapters/threads/node-flags.ts'
import type { EngineThreadReady } from '../adapters/threads/parent-thread.ts'
import { type Program, threadProgram } from '../adapters/threads/programs.ts'
import {
  type PasswordRequest,
  passwordResponder,
  type StorePassword,
} from '../adapters/threads/store-password.ts'
import type { EngineThreadData, LogLine } from '../adapters/threads/thread-data.ts'
import type { WorkerSpec } from '../adapters/workers/started-worker.ts'
import type {
  AttachRequest,
  ExitRequest,
  PoolRequest,
  PoolResponse,
} from '../adapters/workers/worker-pools.ts'
import { CarillonError } from '../errors.ts'
import { printable } from '../lib/text.ts'
import { tryAgain } from '../lib/time/try-again.ts'
import { fromWireError } from '../model/wire/frame.ts'
import type { WorkerChannel } from '../ports/worker-channel.ts'

/** The `workerData` type for each thread entry file. */
interface ThreadData {
  readonly 'engine-thread': EngineThreadData
  readonly 'instance-thread': EngineThreadData
  readonly 'client-thread': ClientThreadData
}

type StartupFailure = EngineThreadReady & { readonly ready: false }

interface StartedThread {
  readonly channel: WorkerChannel
  readonly thread: Thread
  /** The slot that the node claimed, if the `slots` option is set. */
  readonly slot: number | undefined
  /** The address at which other nodes reach this node. */
  readonly address: string | undefined
  /** The URL and token of the metrics and health server, if it is enabled. */
  readonly monitor: OpenMonitor | undefined
  /** Rejects when the thread exits. */
  readonly died: Promise<never>
}

interface StartOptions {
  readonly storePassword?: StorePassword | undefined
  readonly signal?: AbortSignal | undefined
  /** Receives the reason for a delayed startup, and later the thread's log lines. */
  readonly log?: ((line: string) => void) | undefined
}

/** How long startup is retried while the database is starting or full. */
const RETRY_MS_MAX = 5000
const STARTUP_RETRY_DELAY_MS = 200

/**
 * Starts the thread, or rejects with the startup error or ABORTED. Transient failures are retried in a new thread, so
 * no state survives a failed try. After a rejection, the thread has exited or is about to exit.
 */
export function startThread<File extends keyof ThreadData>(
  file: File,
  dataWith: (port: MessagePort) => ThreadData[File],
  { signal, log, storePassword }: StartOptions = {},
): Promise<StartedThread> {
  let transientError: unknown
  const start = async (): Promise<StartedThread> => {
    const started = await startWithNeededPreloads(withPreloads =>
      startOnce(file, dataWith, withPreloads, { signal, log, storePassword }),
    )
    if (!('error' in started)) return started
    const error = fromWireError(started.error)
    if (started.mayPass === true) transientError = error
    throw error
  }
  return tryAgain(NATIVE_TIME, start, {
    pauseMs: STARTUP_RETRY_DELAY_MS,
    forMs: RETRY_MS_MAX,
    isTransient: error => error === transientError,
    onFirstRetry: ({ message }) => log?.(`Startup is delayed and will be retried: ${message}`),
  })
}

/** Matches the errors of a thread that cannot find or compile one of its modules. */
const MODULE_ERROR = /Cannot find (module|package)|Unknown file extension|npm install/

/**
 * Starts a thread without the application's preloaded files, unless they set the process's clock or the user asks for
 * them. If the thread then lacks a module, one of the files may be a module loader, so a second try includes them.
 */
async function startWithNeededPreloads(
  start: (withPreloads: boolean) => Promise<StartedThread | StartupFailure>,
): Promise<StartedThread | StartupFailure> {
  if (isClockShifted || process.env.CARILLON_THREAD_PRELOAD === '1') return start(true)
  const first = start(false)
  const outcome = await first.catch((error: Error) => ({ error }))
  const lacksModule = 'error' in outcome && MODULE_ERROR.test(outcome.error.message)
  return lacksModule && preloadFlags().length > 0 ? start(true).catch(() => first) : first
}

async function startOnce<File extends keyof ThreadData>(
  file: File,
  dataWith: (port: MessagePort) => ThreadData[File],
  withPreloads: boolean,
  { signal, log, storePassword }: StartOptions,
): Promise<StartedThread | StartupFailure> {
  const program = await threadProgram(file)
  if (signal?.aborted) throw abortError(signal)
  const { port1, port2 } = new MessageChannel()
  const thread = newThread(program, dataWith(port2), port2, withPreloads)
  const sendPassword = storePassword && passwordResponder(storePassword, log)
  // Sanitize these messages, because they may contain user-supplied text that Node.js would print verbatim.
  thread.on('message', (message: string | LogLine | PasswordRequest | object) => {
    if (typeof message === 'string') process.emitWarning(printable(message), 'CarillonWarning')
    // Under `node --watch` Node itself sends a message for each module that the thread loads.
    else if ('line' in message) log?.(printable(message.line))
    else if ('passwordPort' in message) void sendPassword?.(message)
  })
  const started = waitForStartup(port1, thread)
  const died = new Promise<never>((_, reject) => {
    thread.once('error', error => reject(threadDied(file, error)))
    thread.once('exit', code => reject(threadDied(file, new Error(`its thread exited with code ${code}`))))
  })
  died.catch(() => undefined)
  let abort: () => void = () => undefined
  const aborted = new Promise<never>((_, reject) => {
    abort = () => reject(abortError(signal as AbortSignal))
  })
  signal?.addEventListener('abort', abort)
  try {
    const answer = await Promise.race([started, died, aborted])
    if (!answer.ready) return answer
    if (!answer.isClockShifted) ignoreClockShift()
    const { slot, address, monitor } = answer
    return { channel: new MessagePortChannel(port1), thread, slot, address, monitor, died }
  } catch (error) {
    if (signal?.aborted) void thread.terminate()
    throw error
  } finally {
    signal?.removeEventListener('abort', abort)
  }
}

export function abortError(signal: AbortSignal): CarillonError {
  return new CarillonError('ABORTED', 'Startup was cancelled by its AbortSignal.', { cause: signal.reason })
}

/** A client's thread only forwards messages, so it has the smallest young generation. */
const CLIENT_YOUNG_GENERATION_MB = 3

function youngGenerationMbOf(data: ThreadData[keyof ThreadData]): number {
  const { mesh } = data
  const { youngGenerationMb, instanceYoungGenerationMb } = memoryBudget(
    'maxMemory' in data ? data.maxMemory : undefined,
  )
  if (mesh === undefined || !('listen' in mesh) || mesh.listen !== DATABASE) return youngGenerationMb
  return mesh.schedulers === 0 ? CLIENT_YOUNG_GENERATION_MB : instanceYoungGenerationMb
}

function newThread(
  program: Program,
  workerData: ThreadData[keyof ThreadData],
  port: MessagePort,
  withPreloads: boolean,
): Thread {
  return createThread(program, {
    workerData: { ...workerData, flags: processFlags() },
    transferList: [port],
    name: 'carillon',
    resourceLimits: { maxYoungGenerationSizeMb: youngGenerationMbOf(workerData) },
    ...threadFlags(withPreloads),
  })
}

/**
 * Resolves with the thread's startup result. A thread that fails exits immediately, and its exit event can arrive
 * first. The message is then read directly from the port.
 */
function waitForStartup(port: MessagePort, thread: Thread): Promise<EngineThreadReady> {
  return new Promise(resolve => {
    const ended = (): void => {
      const left = receiveMessageOnPort(port) as { message: EngineThreadReady } | undefined
      if (left !== undefined) resolve(left.message)
    }
    thread.once('exit', ended)
    port.once('message', (message: EngineThreadReady) => {
      thread.off('exit', ended)
      resolve(message)
    })
  })
}

function threadDied(file: keyof ThreadData, cause: unknown): CarillonError {
  const why = cause instanceof Error ? cause.message : String(cause)
  const what = file === 'client-thread' ? 'client' : 'engine'
  return new CarillonError('ENGINE_STOPPED', `The ${what} crashed: ${why}`, { cause })
}

/** By default, a handler gets one worker per CPU up to this limit, because even idle workers use memory. */
const DEFAULT_WORKERS_MAX = 4
/** How long process exit waits for the engine to write pending run logs. */
const EXIT_LOG_FLUSH_TIMEOUT_MS = 1000

/** Callbacks for the process's 'exit' event, such as after `process.exit()` or an uncaught exception. */
const exitHooks = new Set<() => void>()

/**
 * Starts and stops a handler's dedicated threads or processes, which the engine thread manages (see adapters/workers).
 */
export class HandlerWorkers {
  readonly #thread: Thread

  constructor(thread: Thread) {
    this.#thread = thread
  }

  static get defaultCount(): number {
    return Math.min(DEFAULT_WORKERS_MAX, availableParallelism())
  }

  /** Resolves once the handler's workers have started. Any previous workers keep running until then. */
  async start(spec: WorkerSpec): Promise<void> {
    if (spec.run === 'process') assertPosix('process')
    else if (spec.memoryMb !== undefined && runtimeName() === 'Bun')
      assertNodeRuntime("memoryMb with run: 'thread'", "V8's heap limits for threads", "Use run: 'process'")
    else if (spec.memoryMb !== undefined) warnIfHeapLimitIsOverridden(spec.name)
    return this.#request({ name: spec.name, spec })
  }

  /**
   * Saves run logs and pauses the engine when the process exits. `flush` sends pending messages and returns whether
   * there are logs to save. Returns a function that removes the hook.
   */
  saveAtExit(flush: () => boolean): () => void {
    const onExit = (): void => {
      const hasLogs = flush()
      if (this.#thread.threadId === -1) return
      const saved = new Int32Array(new SharedArrayBuffer(4))
      this.#thread.postMessage({ saved, hasLogs } satisfies ExitRequest)
      Atomics.wait(saved, 0, 0, EXIT_LOG_FLUSH_TIMEOUT_MS)
    }
    if (exitHooks.size === 0) process.on('exit', runExitHooks)
    exitHooks.add(onExit)
    return () => {
      exitHooks.delete(onExit)
      if (exitHooks.size === 0) process.off('exit', runExitHooks)
    }
  }

  /** Opens another channel to the engine, for an HTTP worker that this thread proxies. */
  connect(): WorkerChannel {
    const { port1, port2 } = new MessageChannel()
    this.#thread.postMessage({ attach: port2 } satisfies AttachRequest, [port2])
    return new MessagePortChannel(port1)
  }

  /** Stops the handler's dedicated workers. */
  end(name: string): Promise<void> {
    return this.#request({ name })
  }

  #request(request: Omit<PoolRequest, 'port'>): Promise<void> {
    const { port1, port2 } = new MessageChannel()
    return new Promise((resolve, reject) => {
      port1.once('message', ({ error }: PoolResponse) => {
        if (error === undefined) resolve()
        else reject(fromWireError(error))
      })
      port1.once('close', () => reject(new CarillonError('CLOSED', 'The node was closed.')))
      this.#thread.postMessage({ ...request, port: port2 } satisfies PoolRequest, [port2])
    })
  }
}

function runExitHooks(): void {
  for (const onExit of exitHooks) onExit()
}

/** A heap flag of the process also applies to its threads, and V8 then ignores a thread's own limit. */
function warnIfHeapLimitIsOverridden(handler: string): void {
  const flags = [...process.execArgv, process.env.NODE_OPTIONS].join(' ')
  const [flag] = /--max[-_](?:old[-_]space|heap)[-_]size[\w-]*/.exec(flags) ?? []
  if (flag === undefined) return
  process.emitWarning(
    `memoryMb cannot stop a run of the handler "${handler}", because ${flag} overrides the heap limit of every thread. Remove the flag, or use run: 'process'.`,
    'CarillonWarning',
  )
}
