/**
 * A worker of a handler, in a thread or a process of its own: what it needs, what is said to it beside runs, and
 * StartedWorker, its channel for an engine.
 */

import { extname } from 'node:path'
import { CarillonError } from '../../errors.ts'
import type { Profile } from '../../model/task/policy.ts'
import { rebuiltError, type WireError } from '../../model/wire/frame.ts'
import type { WorkerChannel, WorkerChannelEvents } from '../../ports/worker-channel.ts'

/** What a worker needs to carry out the runs of one handler. It crosses to it as it is. */
export interface WorkerSpec {
  readonly run: 'thread' | 'process'
  /** The handler's name. */
  readonly name: string
  /** URL of the file whose default export is the handler. */
  readonly file: string
  /** How many workers there are; each carries out one run at a time. */
  readonly count: number
  readonly version: number
  readonly labels: readonly string[] | undefined
  readonly broadcast: boolean | undefined
  readonly capture: 'console' | undefined
  /** From the abort of a run to the end of a worker that is still at it, ms. */
  readonly graceMs: number
  /** Undefined: as much as Node takes. */
  readonly memoryMb: number | undefined
  /** Of the node: for the tasks that the handler makes. */
  readonly profile: Profile
  /** The name of the user's process among all workers. */
  readonly worker: string
}

/** The first frame of a worker, as JSON: it has its handler, or why not. */
export type WorkerReady = { readonly ready: true } | { readonly ready: false; readonly error: WireError }

/** A frame without bytes tells a worker to begin no more runs, and to end after those that it has. */
export const LEAVE: Uint8Array = new Uint8Array(0)

/** A frame without bytes from a process: another worker is to take its place. */
export const REPLACE: Uint8Array = new Uint8Array(0)
/** The same from a thread, as a message of its own. */
export const REPLACE_THREAD = 'replace'
/** A frame from a process that begins so is not for the engine: the process may have so many bytes from now on, as a double. */
export const ALLOW = 0

/** The program of workers. It has the user's side of the worker protocol in it, which this room does not import. */
export function workerHost(): URL {
  return new URL(`../../api/workers/worker-host${extname(import.meta.url)}`, import.meta.url)
}

/**
 * The flags of Node for that program: this process's, less those that are about its own one: its text, its debugger,
 * its tests.
 */
export function plainFlags(): string[] {
  const flags = process.execArgv
  // Of `node -e TEXT` the text stands among them.
  if (flags.some(flag => /^(-e|-p|-pe|--eval|--print|--input-type)\b/.test(flag))) return []
  return flags.filter(flag => !/^--(inspect|test|watch)\b/.test(flag))
}

/** The thread or process, with frames to and from it. Its `closed` says how it ended, and comes after its last frame. */
export interface WorkerBody {
  start(events: Required<WorkerChannelEvents> & { replace(): void }): void
  send(bytes: Uint8Array): void
  /** Ends it at once, with all that it has started. */
  kill(): void
}

/**
 * The first frame says whether the worker has its handler; what comes between that and the engine's start() waits. To
 * close the channel ends the worker.
 */
export class StartedWorker implements WorkerChannel {
  /** Resolves once its handler is loaded; rejects with why it is not. */
  readonly ready: Promise<void>
  /** Resolves once nothing is left of it. */
  readonly ended: Promise<void>
  /** Resolves once another is to take its place, as runs have left too much in it. */
  readonly isFull: Promise<void>
  readonly #body: WorkerBody
  #events: WorkerChannelEvents | undefined
  #waiting: Uint8Array[] = []
  #death: string | undefined
  #isReady = false
  #isClosed = false

  constructor(body: WorkerBody) {
    this.#body = body
    const ready = Promise.withResolvers<void>()
    const ended = Promise.withResolvers<void>()
    this.ready = ready.promise
    this.ready.catch(() => undefined)
    this.ended = ended.promise
    const full = Promise.withResolvers<void>()
    this.isFull = full.promise
    body.start({
      replace: full.resolve,
      frame: bytes => {
        if (this.#isReady) return this.#frame(bytes)
        const answer = JSON.parse(Buffer.from(bytes).toString()) as WorkerReady
        this.#isReady = true
        if (answer.ready) ready.resolve()
        else ready.reject(rebuiltError(answer.error))
      },
      closed: (death = 'the worker ended') => {
        this.#death = death
        ready.reject(new CarillonError('INVALID', `Cannot load the handler: ${death}`, { field: 'handler' }))
        ended.resolve()
        if (!this.#isClosed) this.#events?.closed(death)
        this.#isClosed = true
      },
    })
  }

  start(events: WorkerChannelEvents): void {
    this.#events = events
    for (const bytes of this.#waiting.splice(0)) events.frame(bytes)
    if (this.#death === undefined || this.#isClosed) return
    this.#isClosed = true
    events.closed(this.#death)
  }

  send(bytes: Uint8Array): void {
    if (this.#death === undefined) this.#body.send(bytes)
  }

  close(): void {
    this.#isClosed = true
    this.#body.kill()
  }

  #frame(bytes: Uint8Array): void {
    if (this.#isClosed) return
    if (this.#events === undefined) this.#waiting.push(bytes)
    else this.#events.frame(bytes)
  }
}
