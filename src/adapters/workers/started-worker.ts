/**
 * The configuration, control messages and engine-side channel of a worker that runs a handler in its own thread or
 * process.
 */

import { CarillonError } from '../../errors.ts'
import type { HandlerDefaults } from '../../model/task/policy/handler-defaults.ts'
import type { Profile } from '../../model/task/policy/policy.ts'
import { fromWireError, type WireError } from '../../model/wire/frame.ts'
import type { WorkerChannel, WorkerChannelEvents } from '../../ports/worker-channel.ts'
import { preloadFlags } from '../threads/node-flags.ts'

/** The configuration of a handler's workers. It is sent to each worker, so it must be serializable. */
export interface WorkerSpec {
  /** True if each run must ask the application thread for its cost before it starts. */
  readonly hasCostFunction?: boolean | undefined
  /** The application thread has a `backoff` function for the handler. */
  readonly hasBackoff?: boolean | undefined
  readonly hasBreaker?: boolean | undefined
  readonly hasLimit?: boolean | undefined
  /** These values override the options in the handler's file. */
  readonly defaults?: HandlerDefaults | undefined
  readonly run: 'thread' | 'process'
  /** The handler's name. */
  readonly name: string
  /** URL of the file whose default export is the handler. */
  readonly file: string
  /** URLs of other files whose `middleware` export wraps the handler. */
  readonly middlewareFiles?: readonly string[] | undefined
  /** The number of workers. Each executes one run at a time. */
  readonly count: number
  readonly version: number
  readonly labels: readonly string[] | undefined
  readonly broadcast: boolean | undefined
  readonly capture: 'console' | undefined
  /** How long an aborted run may continue before its worker is killed. */
  readonly graceMs: number
  /** The worker's memory limit. If undefined, Node's default applies. */
  readonly memoryMb: number | undefined
  /** The node's profile, which applies to tasks that the handler creates. */
  readonly profile: Profile
  /** The worker name of the application's process. */
  readonly worker: string
}

/** A worker's first frame, as JSON. It reports whether the handler was loaded. */
export type WorkerReady = { readonly ready: true } | { readonly ready: false; readonly error: WireError }

/** An empty frame to a worker asks it to finish its current runs and exit. */
export const DRAIN_FRAME: Uint8Array = new Uint8Array(0)

/** An empty frame from a worker process requests a replacement. */
export const REPLACEMENT_REQUEST_FRAME: Uint8Array = new Uint8Array(0)
/** The message with which a worker thread requests a replacement. */
export const REPLACEMENT_REQUEST_MESSAGE = 'replace'
/**
 * The first byte of a worker process's control frame that sets its memory allowance. A double with the byte count
 * follows.
 */
export const MEMORY_ALLOWANCE_TAG = 0

/** A handle to a worker thread or process. `closed` follows the last frame and describes how the worker exited. */
export interface WorkerHandle {
  start(events: Required<WorkerChannelEvents> & { replace(): void }): void
  send(bytes: Uint8Array): void
  /** Kills the worker and everything that it started. */
  kill(): void
}

/**
 * The engine's channel to a worker. Frames that arrive after the ready message are buffered until `start` is called.
 * Closing the channel kills the worker.
 */
export class StartedWorker implements WorkerChannel {
  /** Resolves once the handler is loaded, or rejects with the load error. */
  readonly ready: Promise<void>
  /** Resolves once the worker has exited. */
  readonly ended: Promise<void>
  /** Resolves when the worker has retained too much memory and should be replaced. */
  readonly needsReplacement: Promise<void>
  readonly #handle: WorkerHandle
  #events: WorkerChannelEvents | undefined
  #bufferedFrames: Uint8Array[] = []
  #exitReason: string | undefined
  #isReady = false
  #isClosed = false

  constructor(handle: WorkerHandle) {
    this.#handle = handle
    const ready = Promise.withResolvers<void>()
    const ended = Promise.withResolvers<void>()
    this.ready = ready.promise
    this.ready.catch(() => undefined)
    this.ended = ended.promise
    const full = Promise.withResolvers<void>()
    this.needsReplacement = full.promise
    handle.start({
      replace: full.resolve,
      frame: bytes => {
        if (this.#isReady) return this.#onFrame(bytes)
        const message = JSON.parse(Buffer.from(bytes).toString()) as WorkerReady
        this.#isReady = true
        if (message.ready) ready.resolve()
        else ready.reject(fromWireError(message.error))
      },
      closed: (exitReason = 'the worker ended') => {
        this.#exitReason = exitReason
        ready.reject(
          new CarillonError('INVALID', `Cannot load the handler: ${exitReason}${preloadHint()}`, {
            field: 'handler',
          }),
        )
        ended.resolve()
        if (!this.#isClosed) this.#events?.closed(exitReason)
        this.#isClosed = true
      },
    })
  }

  start(events: WorkerChannelEvents): void {
    this.#events = events
    for (const bytes of this.#bufferedFrames.splice(0)) events.frame(bytes)
    if (this.#exitReason === undefined || this.#isClosed) return
    this.#isClosed = true
    events.closed(this.#exitReason)
  }

  send(bytes: Uint8Array): void {
    if (this.#exitReason === undefined) this.#handle.send(bytes)
  }

  close(): void {
    this.#isClosed = true
    this.#handle.kill()
  }

  #onFrame(bytes: Uint8Array): void {
    if (this.#isClosed) return
    if (this.#events === undefined) this.#bufferedFrames.push(bytes)
    else this.#events.frame(bytes)
  }
}

/** Names the preloaded files, because one of them may have crashed the worker before it loaded the handler. */
function preloadHint(): string {
  const flags = preloadFlags().join(', ')
  if (flags === '') return ''
  return `. Each worker also runs the preloaded files (${flags}). Skip code that must run only once, such as opening a port, when CARILLON_IS_WORKER is set in the environment.`
}
