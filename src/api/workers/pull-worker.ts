/**
 * Proxies one HTTP polling worker, so that the engine sees an ordinary worker. Its flow-control windows match the
 * pending fetch requests, so the engine sends runs only while a request is waiting.
 */

import type { HandlerDefaults } from '../../model/task/policy/handler-defaults.ts'
import { metaField } from '../../model/task/policy/meta.ts'
import type { AbortReason, OutcomeKind } from '../../model/wire/worker-protocol.ts'
import type { Random } from '../../ports/random.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import { EngineLink } from '../calls/engine-link.ts'
import type { FetchedRun } from '../contracts/workers.ts'
import type { ChildDefinitions } from '../handlers/child-definitions.ts'
import type { Executor, ExecutorHost, HandlerRun } from '../handlers/run.ts'
import { Worker, type WorkerClock } from './worker.ts'

/** A run that is leased to an HTTP worker. */
export interface LeasedRun {
  readonly lease: string
  readonly run: HandlerRun
  readonly leaseMs: number
  /** When the lease expires unless a heartbeat renews it, in monotonic ms. */
  expiresAt: number
  /** Set once the engine has aborted the attempt. */
  abortReason: AbortReason | undefined
  readonly end: (kind: OutcomeKind, body?: string) => void
}

interface Fetch {
  readonly handlers: readonly string[]
  readonly defaults: ReadonlyMap<string, HandlerDefaults | undefined>
  readonly limit: number
  readonly leaseMs: number
}

interface PendingFetch extends Fetch {
  readonly runs: LeasedRun[]
  readonly respond: (runs: readonly LeasedRun[]) => void
}

interface PullWorkerParts {
  readonly clock: WorkerClock
  readonly random: Random
  readonly tasks: ChildDefinitions
  readonly channel: WorkerChannel
  readonly mintLease: () => string
  /** Called when the channel to the engine closes, which ends all of the worker's leases. */
  readonly closed: () => void
}

export class PullWorker {
  readonly #parts: PullWorkerParts
  readonly #link: EngineLink
  readonly #worker: Worker
  readonly #pendingFetches = new Set<PendingFetch>()
  readonly #runs = new Set<LeasedRun>()
  /** The number of leased and requested runs, by handler. */
  readonly #capacities = new Map<string, number>()
  #totalCapacity = 0
  readonly #executor: Executor = {
    start: (run, host) => this.#start(run, host),
    abort: (run, reason) => {
      for (const leased of this.#runs) if (leased.run === run) leased.abortReason = reason
    },
  }
  /** When the worker last finished a run or a fetch, in monotonic ms. */
  #idleSince: number

  constructor(name: string, parts: PullWorkerParts) {
    const { clock, random, tasks, channel } = parts
    this.#parts = parts
    this.#idleSince = clock.monotonic()
    this.#link = new EngineLink(channel)
    this.#worker = new Worker(
      { link: this.#link, clock, random },
      { worker: name, window: 0, concurrency: 0 },
      tasks,
    )
    this.#link.start(this.#worker, {
      message: () => false,
      flush: () => undefined,
      closed: () => {
        this.#respondToAll()
        parts.closed()
      },
    })
  }

  get runs(): ReadonlySet<LeasedRun> {
    return this.#runs
  }

  /** When the worker became idle, in monotonic ms. Undefined while it has a run or a pending fetch. */
  get idleSince(): number | undefined {
    return this.#pendingFetches.size === 0 && this.#runs.size === 0 ? this.#idleSince : undefined
  }

  /** Resolves with one run or more, or with none once the signal aborts. */
  fetch(fetch: Fetch, signal: AbortSignal): Promise<readonly LeasedRun[]> {
    if (signal.aborted) return Promise.resolve([])
    return new Promise(resolve => {
      const drain = (): void => this.#respond(waiting)
      const waiting: PendingFetch = {
        ...fetch,
        runs: [],
        respond: runs => {
          signal.removeEventListener('abort', drain)
          resolve(runs)
        },
      }
      this.#pendingFetches.add(waiting)
      signal.addEventListener('abort', drain, { once: true })
      for (const name of fetch.handlers) {
        this.#worker.defaults.set(name, fetch.defaults.get(name))
        if (!this.#capacities.has(name)) this.#worker.add(name, this.#executor, 0)
      }
      this.#adjustWindows(new Set(fetch.handlers), fetch.limit)
    })
  }

  end(leased: LeasedRun, kind: OutcomeKind, body?: string): void {
    if (!this.#runs.delete(leased)) return
    // Shrink the window first, so that the freed slot does not start a run that nobody requested.
    this.#adjustWindows([leased.run.name], -1)
    leased.end(kind, body)
    this.#idleSince = this.#parts.clock.monotonic()
  }

  /** Completes the pending fetches and accepts no more runs. Leased runs may still finish. */
  drain(): void {
    this.#respondToAll()
    this.#worker.drain()
  }

  close(): void {
    this.#link.close()
  }

  #start(run: HandlerRun, host: ExecutorHost): void {
    const waiting = [...this.#pendingFetches].find(
      ({ handlers, limit, runs }) => runs.length < limit && handlers.includes(run.name),
    )
    if (waiting === undefined) return host.ended(run, 'unstarted', undefined, false)
    const { clock, mintLease } = this.#parts
    const { leaseMs, runs } = waiting
    const leased: LeasedRun = {
      lease: mintLease(),
      run,
      leaseMs,
      expiresAt: clock.monotonic() + leaseMs,
      abortReason: undefined,
      end: (kind, body) => host.ended(run, kind, body, true),
    }
    this.#runs.add(leased)
    runs.push(leased)
    // A fetch request adds its capacity to every handler that it lists. This run has used one unit, so remove that unit
    // from the other handlers.
    for (const name of new Set(waiting.handlers)) if (name !== run.name) this.#addCapacity(name, -1)
    host.started(run)
    // Defer the response, because more runs may arrive in this event-loop turn.
    if (runs.length === 1) clock.defer(() => this.#respond(waiting))
  }

  #respond(waiting: PendingFetch): void {
    if (!this.#pendingFetches.delete(waiting)) return
    this.#idleSince = this.#parts.clock.monotonic()
    this.#adjustWindows(new Set(waiting.handlers), waiting.runs.length - waiting.limit)
    waiting.respond(waiting.runs)
  }

  #respondToAll(): void {
    for (const waiting of [...this.#pendingFetches]) this.#respond(waiting)
  }

  /** Changes the capacity of these handlers by `delta`, and announces the new windows to the engine. */
  #adjustWindows(handlers: Iterable<string>, delta: number): void {
    this.#totalCapacity += delta
    for (const name of handlers) this.#addCapacity(name, delta)
    this.#worker.setWindows(this.#totalCapacity, this.#capacities)
  }

  #addCapacity(name: string, delta: number): void {
    this.#capacities.set(name, (this.#capacities.get(name) ?? 0) + delta)
  }
}

export function fetchedRun({ lease, run }: LeasedRun): FetchedRun {
  const { idempotencyKey, taskId: task, name, payload, attempt, scheduledAt, fence, tenant } = run
  return {
    lease,
    run: idempotencyKey,
    task,
    name,
    payload,
    attempt,
    scheduledAt,
    ...(run.backfilled && { backfilled: true }),
    ...(fence && { fence }),
    ...(tenant && { tenant }),
    ...metaField(run.message.meta),
  }
}
