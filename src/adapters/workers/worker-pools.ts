/**
 * The workers that this node has beside the user's thread, by their handlers. They belong to the engine's thread: that is never busy with a
 * handler, so a worker that hangs is ended in time.
 */

import type { MessagePort } from 'node:worker_threads'
import { backoffMs, sleep } from '../../lib/try-again.ts'
import { type WireError, wireError } from '../../model/wire/frame.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import { exitGuardsEnded } from '../shell/exit-guard.ts'
import { REAL_TIME } from '../system/real-time.ts'
import { LEAVE, StartedWorker, type WorkerBody, type WorkerSpec } from './started-worker.ts'
import { startWorkerProcess, startWorkerThread } from './worker-launch.ts'

/** From the user's thread. The answer, undefined or an error, comes over the port. */
export interface PoolRequest {
  readonly port: MessagePort
  /** Without `spec` the handler has no workers any more. */
  readonly name: string
  readonly spec?: WorkerSpec | undefined
}

/** From the user's thread: another worker, for which that speaks. */
export interface AttachRequest {
  readonly attach: MessagePort
}

/** From the user's thread, which waits until this is 1: the process ends, and what runs have logged is to be written. */
export interface SaveRequest {
  readonly saved: Int32Array
}

export interface PoolAnswer {
  readonly error: WireError | undefined
}

interface PoolsParts {
  readonly attach: (worker: WorkerChannel) => void
  readonly log: (line: string) => void
}

export class WorkerPools {
  readonly #parts: PoolsParts
  /** All that may have workers. */
  readonly #pools = new Set<WorkerPool>()
  readonly #current = new Map<string, WorkerPool>()
  /** Requests about a handler are carried out one after the other. */
  readonly #turns = new Map<string, Promise<void>>()
  #isStopped = false

  constructor(parts: PoolsParts) {
    this.#parts = parts
  }

  request({ port, name, spec }: PoolRequest): void {
    const answer = (error: WireError | undefined): void => {
      port.postMessage({ error } satisfies PoolAnswer)
      port.close()
    }
    const before = this.#turns.get(name) ?? Promise.resolve()
    const turn = before.then(() => this.#replace(name, spec))
    this.#turns.set(
      name,
      turn.catch(() => undefined),
    )
    turn.then(
      () => answer(undefined),
      (error: unknown) => answer(wireError(error)),
    )
  }

  /** Ends all workers. Resolves once nothing is left of them. */
  async stop(): Promise<void> {
    this.#isStopped = true
    await Promise.all([...this.#pools].map(pool => pool.stop()))
    await exitGuardsEnded()
  }

  /** The workers before go on until the new ones have their handler. */
  async #replace(name: string, spec: WorkerSpec | undefined): Promise<void> {
    if (this.#isStopped) return
    const former = this.#current.get(name)
    if (spec !== undefined) {
      const pool = new WorkerPool(name, {
        ...this.#parts,
        start: () => new StartedWorker(startBody(spec)),
      })
      this.#pools.add(pool)
      await pool.start(spec.count)
      this.#current.set(name, pool)
    } else this.#current.delete(name)
    former?.leave()
  }
}

function startBody(spec: WorkerSpec): WorkerBody {
  return spec.run === 'thread' ? startWorkerThread(spec) : startWorkerProcess(spec)
}

interface PoolParts {
  readonly start: () => StartedWorker
  /** Gives it to the engine. */
  readonly attach: (worker: WorkerChannel) => void
  readonly log: (line: string) => void
}

/** Before a worker that can't load its handler any more is tried again, ms: a deploy may be replacing the file. */
const AGAIN = { firstMs: 500, mostMs: 30_000 }

/**
 * The workers of one handler. One that dies is replaced at once; if it had not come so far as to load its file, after a
 * while. The engine decides what becomes of its run (runs/recovery). One in which runs have left too much is replaced,
 * too: it goes on until the other is there.
 */
class WorkerPool {
  readonly #parts: PoolParts
  readonly #name: string
  readonly #workers = new Set<StartedWorker>()
  readonly #over = new AbortController()

  constructor(name: string, parts: PoolParts) {
    this.#name = name
    this.#parts = parts
  }

  /** Resolves once one has its handler, and the others are on their way. Rejects with why it has not; nothing is left then. */
  async start(count: number): Promise<void> {
    const first = this.#launch()
    await first.ready
    this.#take(first)
    for (let i = 1; i < count; i++) void this.#keepOne()
  }

  /** No run begins here any more; each worker ends after the one that it has. */
  leave(): void {
    this.#over.abort()
    for (const worker of this.#workers) worker.send(LEAVE)
  }

  /** Ends all at once. Resolves once nothing is left of them. */
  async stop(): Promise<void> {
    this.#over.abort()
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

  #take(worker: StartedWorker): void {
    this.#parts.attach(worker)
    void Promise.race([worker.ended, worker.isFull]).then(() => this.#keepOne(worker))
  }

  async #keepOne(former?: StartedWorker): Promise<void> {
    for (let pauses = 0; !this.#over.signal.aborted; pauses++) {
      const worker = this.#launch()
      try {
        await worker.ready
        if (this.#over.signal.aborted) worker.send(LEAVE)
        this.#take(worker)
        return former?.send(LEAVE)
      } catch (error) {
        if (this.#over.signal.aborted) return
        this.#parts.log(
          `A worker for handler "${this.#name}" failed to start and will be restarted: ${(error as Error).message}`,
        )
        await sleep(REAL_TIME, backoffMs(AGAIN, pauses), this.#over.signal)
      }
    }
  }
}
