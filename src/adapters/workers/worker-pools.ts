/**
 * Manages each handler's pool of worker threads or processes. The engine thread owns the pools, because it never runs
 * handlers and can therefore kill a hung worker on time.
 */

import type { MessagePort } from 'node:worker_threads'
import { backoffMs, sleep } from '../../lib/time/try-again.ts'
import { type WireError, wireError } from '../../model/wire/frame.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import { exitGuardsEnded } from '../shell/exit-guard.ts'
import { REAL_TIME } from '../system/real-time.ts'
import { DRAIN_FRAME, StartedWorker, type WorkerHandle, type WorkerSpec } from './started-worker.ts'
import { startWorkerProcess, startWorkerThread } from './worker-launch.ts'

/** A request from the application thread to replace a handler's pool. The response is sent to `port`. */
export interface PoolRequest {
  readonly port: MessagePort
  /** The handler's name. If `spec` is omitted, its pool is removed. */
  readonly name: string
  readonly spec?: WorkerSpec | undefined
}

/** A request from the application thread to attach a worker whose frames that thread forwards. */
export interface AttachRequest {
  readonly attach: MessagePort
}

/** Announces that the process is exiting. The application thread blocks until `saved` is set to 1. */
export interface ExitRequest {
  readonly saved: Int32Array
  readonly hasLogs: boolean
}

export interface PoolResponse {
  readonly error: WireError | undefined
}

interface PoolsParts {
  readonly attach: (worker: WorkerChannel) => void
  readonly log: (line: string) => void
}

export class WorkerPools {
  readonly #parts: PoolsParts
  /** All pools that may still have workers, including replaced pools. */
  readonly #pools = new Set<WorkerPool>()
  readonly #activePoolByHandler = new Map<string, WorkerPool>()
  /** The last queued request of each handler. Requests for one handler run sequentially. */
  readonly #requestQueues = new Map<string, Promise<void>>()
  #isStopped = false

  constructor(parts: PoolsParts) {
    this.#parts = parts
  }

  request({ port, name, spec }: PoolRequest): void {
    const respond = (error: WireError | undefined): void => {
      port.postMessage({ error } satisfies PoolResponse)
      port.close()
    }
    const before = this.#requestQueues.get(name) ?? Promise.resolve()
    const turn = before.then(() => this.#replace(name, spec))
    this.#requestQueues.set(
      name,
      turn.catch(() => undefined),
    )
    turn.then(
      () => respond(undefined),
      (error: unknown) => respond(wireError(error)),
    )
  }

  /** Starts no more workers, because the node is closing. */
  stopReplacing(): void {
    for (const pool of this.#pools) pool.stopReplacing()
  }

  /** Kills all workers and resolves once they have exited. */
  async stop(): Promise<void> {
    this.#isStopped = true
    await Promise.all([...this.#pools].map(pool => pool.stop()))
    await exitGuardsEnded()
  }

  /** Replaces a handler's pool. The old pool keeps working until the new one has loaded the handler. */
  async #replace(name: string, spec: WorkerSpec | undefined): Promise<void> {
    if (this.#isStopped) return
    const former = this.#activePoolByHandler.get(name)
    if (spec !== undefined) {
      const pool = new WorkerPool(name, {
        ...this.#parts,
        start: () => new StartedWorker(launchWorker(spec)),
      })
      this.#pools.add(pool)
      await pool.start(spec.count)
      this.#activePoolByHandler.set(name, pool)
    } else this.#activePoolByHandler.delete(name)
    former?.drain()
  }
}

function launchWorker(spec: WorkerSpec): WorkerHandle {
  return spec.run === 'thread' ? startWorkerThread(spec) : startWorkerProcess(spec)
}

interface PoolParts {
  readonly start: () => StartedWorker
  /** Connects a worker to the engine. */
  readonly attach: (worker: WorkerChannel) => void
  readonly log: (line: string) => void
}

/** Backoff for a worker that fails to load its handler, for example while a deploy replaces the file. */
const RESTART_BACKOFF = { firstMs: 500, maxMs: 30_000 }

/**
 * The workers of one handler. A dead worker is replaced immediately, or after a backoff if it never loaded the handler.
 * The engine decides what happens to its run (runs/recovery). A worker that retains too much memory keeps working until
 * its replacement is ready.
 */
class WorkerPool {
  readonly #parts: PoolParts
  readonly #name: string
  readonly #workers = new Set<StartedWorker>()
  readonly #shutdown = new AbortController()

  constructor(name: string, parts: PoolParts) {
    this.#name = name
    this.#parts = parts
  }

  /**
   * Resolves once the first worker has loaded the handler, and starts the others in the background. Rejects with the
   * load error.
   */
  async start(count: number): Promise<void> {
    const first = this.#launch()
    await first.ready
    this.#supervise(first)
    for (let i = 1; i < count; i++) void this.#startWithRetry()
  }

  stopReplacing(): void {
    this.#shutdown.abort()
  }

  /** Lets each worker finish its current run and exit. */
  drain(): void {
    this.#shutdown.abort()
    for (const worker of this.#workers) worker.send(DRAIN_FRAME)
  }

  /** Kills all workers and resolves once they have exited. */
  async stop(): Promise<void> {
    this.#shutdown.abort()
    const workers = [...this.#workers]
    for (const worker of workers) worker.close()
    await Promise.all(workers.map(({ ended }) => ended))
  }

  #launch(): StartedWorker {
    const worker = this.#parts.start()
    this.#workers.add(worker)
    void worker.ended.then(() => this.#workers.delete(worker))
    return worker
  }

  #supervise(worker: StartedWorker): void {
    this.#parts.attach(worker)
    void Promise.race([worker.ended, worker.needsReplacement]).then(() => this.#startWithRetry(worker))
  }

  async #startWithRetry(former?: StartedWorker): Promise<void> {
    for (let pauses = 0; !this.#shutdown.signal.aborted; pauses++) {
      const worker = this.#launch()
      try {
        await worker.ready
        if (this.#shutdown.signal.aborted) worker.send(DRAIN_FRAME)
        this.#supervise(worker)
        return former?.send(DRAIN_FRAME)
      } catch (error) {
        if (this.#shutdown.signal.aborted) return
        this.#parts.log(
          `A worker for handler "${this.#name}" failed to start and will be restarted: ${(error as Error).message}`,
        )
        await sleep(REAL_TIME, backoffMs(RESTART_BACKOFF, pauses), this.#shutdown.signal)
      }
    }
  }
}
