/**
 * Proxies one HTTP polling worker, so that the engine sees an ordinary worker. Its flow-control windows match the
 * pending fetch requests, so the engine sends runs only while a request is waiting.
 */

import type { AbortReason, OutcomeKind } from '../../model/wire/worker-protocol.ts'
import type { Random } from '../../ports/random.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import type { FetchedRun } from '../contracts/workers.ts'
import { EngineLink } from '../engine-link.ts'
import type { ChildDefinitions } from '../handlers/child-definitions.ts'
import type { Executor, ExecutorHost, HandlerRun } from '../handlers/run.ts'
import { Worker, type WorkerClock } from './worker.ts'

/** A run that is leased to an HTTP worker. */
export interface LeasedRun {
  readonly lease: string
  readonly run: HandlerRun
  readonly leaseMs: number
  /** When the lease expires unless a heartbeat renews it, in monotonic ms. */
  until: number
  /** Set once the engine has aborted the attempt. */
  over: AbortReason | undefined
  readonly end: (kind: OutcomeKind, body?: string) => void
}

interface Fetch {
  readonly handlers: readonly string[]
  readonly limit: number
  readonly leaseMs: number
}

interface Waiting extends Fetch {
  readonly runs: LeasedRun[]
  readonly answer: (runs: readonly LeasedRun[]) => void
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
  readonly #waiting = new Set<Waiting>()
  readonly #runs = new Set<LeasedRun>()
  /** The number of leased and requested runs, by handler. */
  readonly #capacities = new Map<string, number>()
  #window = 0
  readonly #executor: Executor = {
    start: (run, host) => this.#start(run, host),
    abort: (run, reason) => {
      for (const leased of this.#runs) if (leased.run === run) leased.over = reason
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
        this.#answerAll()
        parts.closed()
      },
    })
  }

  get runs(): ReadonlySet<LeasedRun> {
    return this.#runs
  }

  /** When the worker became idle, in monotonic ms. Undefined while it has a run or a pending fetch. */
  get idleSince(): number | undefined {
    return this.#waiting.size === 0 && this.#runs.size === 0 ? this.#idleSince : undefined
  }

  /** Resolves with one run or more, or with none once the signal aborts. */
  fetch(fetch: Fetch, signal: AbortSignal): Promise<readonly LeasedRun[]> {
    if (signal.aborted) return Promise.resolve([])
    return new Promise(resolve => {
      const leave = (): void => this.#answer(waiting)
      const waiting: Waiting = {
        ...fetch,
        runs: [],
        answer: runs => {
          signal.removeEventListener('abort', leave)
          resolve(runs)
        },
      }
      this.#waiting.add(waiting)
      signal.addEventListener('abort', leave, { once: true })
      for (const name of fetch.handlers)
        if (!this.#capacities.has(name)) this.#worker.add(name, this.#executor, 0)
      this.#ask(new Set(fetch.handlers), fetch.limit)
    })
  }

  end(leased: LeasedRun, kind: OutcomeKind, body?: string): void {
    if (!this.#runs.delete(leased)) return
    // Shrink the window first, so that the freed slot does not start a run that nobody requested.
    this.#ask([leased.run.name], -1)
    leased.end(kind, body)
    this.#idleSince = this.#parts.clock.monotonic()
  }

  /** Completes the pending fetches and accepts no more runs. Leased runs may still finish. */
  leave(): void {
    this.#answerAll()
    this.#worker.drain()
  }

  close(): void {
    this.#link.close()
  }

  #start(run: HandlerRun, host: ExecutorHost): void {
    const waiting = [...this.#waiting].find(
      ({ handlers, limit, runs }) => runs.length < limit && handlers.includes(run.name),
    )
    if (waiting === undefined) return host.ended(run, 'unstarted', undefined, false)
    const { clock, mintLease } = this.#parts
    const { leaseMs, runs } = waiting
    const leased: LeasedRun = {
      lease: mintLease(),
      run,
      leaseMs,
      until: clock.monotonic() + leaseMs,
      over: undefined,
      end: (kind, body) => host.ended(run, kind, body, true),
    }
    this.#runs.add(leased)
    runs.push(leased)
    // The fetch offered this slot to all of its handlers, so withdraw it from the others.
    for (const name of new Set(waiting.handlers)) if (name !== run.name) this.#add(name, -1)
    host.started(run)
    // Defer the response, because more runs may arrive in this event-loop turn.
    if (runs.length === 1) clock.defer(() => this.#answer(waiting))
  }

  #answer(waiting: Waiting): void {
    if (!this.#waiting.delete(waiting)) return
    this.#idleSince = this.#parts.clock.monotonic()
    this.#ask(new Set(waiting.handlers), waiting.runs.length - waiting.limit)
    waiting.answer(waiting.runs)
  }

  #answerAll(): void {
    for (const waiting of [...this.#waiting]) this.#answer(waiting)
  }

  /** Changes the capacity of these handlers by `delta`, and announces the new windows to the engine. */
  #ask(handlers: Iterable<string>, more: number): void {
    this.#window += more
    for (const name of handlers) this.#add(name, more)
    this.#worker.allow(this.#window, this.#capacities)
  }

  #add(name: string, more: number): void {
    this.#capacities.set(name, (this.#capacities.get(name) ?? 0) + more)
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
  }
}
