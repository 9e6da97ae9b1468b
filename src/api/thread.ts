/** Starts the thread of a node or a client, and waits until it is up. */

import { existsSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { extname } from 'node:path'
import { MessageChannel, type MessagePort, receiveMessageOnPort, Worker as Thread } from 'node:worker_threads'
import type { OpenMonitor } from '../adapters/monitoring/monitor.ts'
import { DATABASE } from '../adapters/network/addresses.ts'
import { REAL_TIME } from '../adapters/system/real-time.ts'
import { MessagePortChannel } from '../adapters/threads/channels.ts'
import type { ClientThreadData } from '../adapters/threads/client-thread.ts'
import type { EngineThreadReady } from '../adapters/threads/engine-thread.ts'
import type { EngineThreadData, LogLine } from '../adapters/threads/thread-data.ts'
import type { WorkerSpec } from '../adapters/workers/started-worker.ts'
import type { AttachRequest, PoolAnswer, PoolRequest, SaveRequest } from '../adapters/workers/worker-pools.ts'
import { CarillonError } from '../errors.ts'
import { printable } from '../lib/text.ts'
import { tryAgain } from '../lib/try-again.ts'
import { rebuiltError } from '../model/wire/frame.ts'
import type { WorkerChannel } from '../ports/worker-channel.ts'

/** By the file that a thread runs. */
interface ThreadData {
  readonly 'engine-thread': EngineThreadData
  readonly 'client-thread': ClientThreadData
}

type NotStarted = EngineThreadReady & { readonly ready: false }

interface StartedThread {
  readonly channel: WorkerChannel
  readonly thread: Thread
  /** The slot of the data directory, if it has slots. */
  readonly slot: number | undefined
  /** The address for other nodes. */
  readonly address: string | undefined
  /** The address of metrics and health, if it is open. */
  readonly monitor: OpenMonitor | undefined
  /** Rejects when the thread has ended. */
  readonly died: Promise<never>
}

interface StartOptions {
  readonly signal?: AbortSignal | undefined
  /** The log of the node: told once why the start waits, and later what its thread has to say. */
  readonly tell?: ((line: string) => void) | undefined
}

/** A database that is starting, or full, is waited for so long: as long as a call waits for it later. */
const RETRY_MS_MAX = 5000
const PAUSE_MS = 200

/**
 * Rejects with the reason why it is not up, or with ABORTED; the thread has ended then, or is about to. What may pass is waited for: each try is a
 * thread of its own, so nothing of the one before is left.
 */
export function startThread<File extends keyof ThreadData>(
  file: File,
  dataWith: (port: MessagePort) => ThreadData[File],
  { signal, tell }: StartOptions = {},
): Promise<StartedThread> {
  let passing: unknown
  const start = async (): Promise<StartedThread> => {
    const started = await startOnce(file, dataWith, { signal, tell })
    if (!('error' in started)) return started
    const error = rebuiltError(started.error)
    if (started.mayPass === true) passing = error
    throw error
  }
  return tryAgain(REAL_TIME, start, {
    ...{ pauseMs: PAUSE_MS, forMs: RETRY_MS_MAX },
    mayPass: error => error === passing,
    waits: ({ message }) => tell?.(`Startup is delayed and will be retried: ${message}`),
  })
}

async function startOnce<File extends keyof ThreadData>(
  file: File,
  dataWith: (port: MessagePort) => ThreadData[File],
  { signal, tell }: StartOptions,
): Promise<StartedThread | NotStarted> {
  const { port1, port2 } = new MessageChannel()
  const thread = newThread(file, dataWith(port2), port2)
  // Errors of users are in some, and Node prints them as they are.
  thread.on('message', (said: string | LogLine | object) => {
    if (typeof said === 'string') process.emitWarning(printable(said), 'CarillonWarning')
    // Under `node --watch` Node itself sends a message for each module that the thread loads.
    else if ('line' in said) tell?.(printable(said.line))
  })
  const started = ready(port1, thread)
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
    const { slot, address, monitor } = answer
    return { channel: new MessagePortChannel(port1), thread, slot, address, monitor, died }
  } catch (error) {
    if (signal?.aborted === true) void thread.terminate()
    throw error
  } finally {
    signal?.removeEventListener('abort', abort)
  }
}

export function abortError(signal: AbortSignal): CarillonError {
  return new CarillonError('ABORTED', 'Startup was cancelled by its AbortSignal.', { cause: signal.reason })
}

/**
 * The limit for new objects in the thread's heap, MB. It grows to that only under load, and then has to hold the tasks that are under way many
 * times over: else they survive its collections, which costs a third of the CPU.
 */
const YOUNG_MB = 96
/** Of a node that talks through its database: its messages bound its speed, and such instances are small. It saves 16 MB. */
const YOUNG_MB_BY_DATABASE = 3

function newThread(file: string, workerData: ThreadData[keyof ThreadData], port: MessagePort): Thread {
  const entry = entryOf(file)
  // A thread inherits this process's flags, and that for program text (`node -e`) prevents it from starting from a file.
  const isText = process.execArgv.some(flag => flag.startsWith('--input-type'))
  const { mesh } = workerData
  const isByDatabase = mesh !== undefined && 'listen' in mesh && mesh.listen === DATABASE
  return new Thread(entry, {
    workerData,
    transferList: [port],
    name: 'carillon',
    resourceLimits: { maxYoungGenerationSizeMb: isByDatabase ? YOUNG_MB_BY_DATABASE : YOUNG_MB },
    ...(isText ? { execArgv: [] } : {}),
  })
}

function entryOf(file: string): URL {
  // Undefined in some bundles of CommonJS.
  const here = import.meta.url as string | undefined
  const entry = here === undefined ? null : URL.parse(`../adapters/threads/${file}${extname(here)}`, here)
  if (entry !== null && existsSync(entry)) return entry
  throw new CarillonError(
    'UNSUPPORTED',
    'Carillon cannot find its worker thread files, because it was bundled. Exclude it from the bundle (`--external:carillon` in esbuild, `--external carillon` in rolldown) and deploy node_modules.',
  )
}

/**
 * The thread's first message: whether it could start. A thread that could not ends at once, and on a busy machine its exit
 * event comes before that message, which is then still in the port.
 */
function ready(port: MessagePort, thread: Thread): Promise<EngineThreadReady> {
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
  const what = file === 'engine-thread' ? 'engine' : 'client'
  return new CarillonError('ENGINE_STOPPED', `The ${what} crashed: ${why}`, { cause })
}

/** Workers of a handler that says nothing else: as many as there are CPUs, and no more than this. Each takes memory also at rest. */
const COUNT_MAX = 4
/** At the end of the process its engine has so long to write the last lines of runs, ms. */
const SAVE_MS_MAX = 1000

/** Called when the process ends by itself, as by `process.exit` or an error that nothing caught. */
const leaving = new Set<() => void>()

/** Asks the engine's thread for workers of a handler, which live there (adapters/workers). */
export class HandlerWorkers {
  readonly #thread: Thread

  constructor(thread: Thread) {
    this.#thread = thread
  }

  static get countByDefault(): number {
    return Math.min(COUNT_MAX, availableParallelism())
  }

  /** Resolves once the handler has workers; rejects with why it can't. Those that it had before go on until then. */
  start(spec: WorkerSpec): Promise<void> {
    return this.#ask({ name: spec.name, spec })
  }

  /** If the process ends before the returned function is called, what runs have logged is written first. `flush` says it, if there is anything. */
  saveAtExit(flush: () => boolean): () => void {
    const leave = (): void => {
      if (!flush()) return
      const saved = new Int32Array(new SharedArrayBuffer(4))
      this.#thread.postMessage({ saved } satisfies SaveRequest)
      Atomics.wait(saved, 0, 0, SAVE_MS_MAX)
    }
    if (leaving.size === 0) process.on('exit', leaveAll)
    leaving.add(leave)
    return () => {
      leaving.delete(leave)
      if (leaving.size === 0) process.off('exit', leaveAll)
    }
  }

  /** A connection with the engine for a worker that this thread speaks for. */
  connect(): WorkerChannel {
    const { port1, port2 } = new MessageChannel()
    this.#thread.postMessage({ attach: port2 } satisfies AttachRequest, [port2])
    return new MessagePortChannel(port1)
  }

  /** The handler has none any more. */
  end(name: string): Promise<void> {
    return this.#ask({ name })
  }

  #ask(request: Omit<PoolRequest, 'port'>): Promise<void> {
    const { port1, port2 } = new MessageChannel()
    return new Promise((resolve, reject) => {
      port1.once('message', ({ error }: PoolAnswer) => {
        if (error === undefined) resolve()
        else reject(rebuiltError(error))
      })
      port1.once('close', () => reject(new CarillonError('CLOSED', 'The node was closed.')))
      this.#thread.postMessage({ ...request, port: port2 } satisfies PoolRequest, [port2])
    })
  }
}

function leaveAll(): void {
  for (const leave of leaving) leave()
}
