/**
 * Leases runs to workers that poll over HTTP. Heartbeats renew the leases. When a lease expires, its attempt is
 * reported as lost so that the run can be reassigned.
 *
 * Invariant: each lease accepts only one outcome. Removing the lease from `#leases` enforces this.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
import { NAME_PATTERN } from '../../model/task/ids/ids.ts'
import { parseHandlerDefaults } from '../../model/task/options/options.ts'
import { invalid } from '../../model/task/options/schema.ts'
import { checkName } from '../../model/task/options/validate.ts'
import { isQueueName } from '../../model/task/policy/policy-text.ts'
import { resultErrorText } from '../../model/task/run-result.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import type { WireError } from '../../model/wire/frame.ts'
import { errorText } from '../../model/wire/worker-protocol.ts'
import type { Timer } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import { WAIT_MS_MAX } from '../contracts/constants.ts'
import type {
  EndResponse,
  FetchedRun,
  FetchOptions,
  RevokedLease,
  RunEnd,
  RunHeartbeat,
  WorkerCalls,
} from '../contracts/workers.ts'
import type { ChildDefinitions } from '../handlers/child-definitions.ts'
import { serializeResult } from '../handlers/inline-executor.ts'
import { RateLimitError } from '../limits/rate-limit-error.ts'
import { fetchedRun, type LeasedRun, PullWorker } from './pull-worker.ts'
import type { WorkerClock } from './worker.ts'

interface LeasedRunsParts {
  readonly clock: WorkerClock
  readonly random: Random
  readonly tasks: ChildDefinitions
  /** Opens a channel to the engine for a new worker. */
  readonly connect: () => WorkerChannel
}

const DEFAULT_WAIT = '30s'
const DEFAULT_LEASE = '30s'
const LEASE_MS_MIN = 1000
const LEASE_MS_MAX = 86_400_000
/** How often leases are checked for expiry while any worker exists. */
const EXPIRY_CHECK_MS = 500
/**
 * An idle worker is removed after this long. With a lower value, its handlers would appear to be missing between polls.
 */
const IDLE_MS_MAX = 30_000
const WORKERS_MAX = 1000
/** How many finished leases are remembered, because a worker resends an outcome if the response was lost. */
const FINISHED_LEASES_MAX = 10_000
const RESULT_ERROR_LENGTH_MAX = 1000

interface ActiveLease {
  readonly worker: PullWorker
  readonly leased: LeasedRun
}

export class LeasedRuns implements WorkerCalls {
  readonly #parts: LeasedRunsParts
  readonly #workers = new Map<string, PullWorker>()
  readonly #leases = new Map<string, ActiveLease>()
  /** Leases whose outcome was accepted, oldest first. */
  readonly #finishedLeases = new Set<string>()
  readonly #leaseIdPrefix: string
  #leaseCount = 0
  #timer: Timer | undefined
  #isClosing = false

  constructor(parts: LeasedRunsParts) {
    this.#parts = parts
    this.#leaseIdPrefix = Buffer.from(parts.random.bytes(6)).toString('hex')
  }

  async fetch(options: FetchOptions, signal: AbortSignal): Promise<readonly FetchedRun[]> {
    const { worker: name, handlers, limit = 1 } = options
    for (const [i, handler] of handlers.entries())
      if (!isQueueName(handler, part => NAME_PATTERN.test(part))) checkName(handler, `handlers[${i}]`)
    const defaults = new Map(options.defaults?.map(each => [each.handler, parseHandlerDefaults(each)]))
    for (const handler of defaults.keys())
      if (!handlers.includes(handler)) throw invalid('defaults', handler, 'only the names in `handlers`')
    const waitMs = parseBoundedDuration(options.wait ?? DEFAULT_WAIT, 'wait', 0, WAIT_MS_MAX)
    const leaseMs = parseBoundedDuration(options.lease ?? DEFAULT_LEASE, 'lease', LEASE_MS_MIN, LEASE_MS_MAX)
    if (this.#isClosing)
      throw new CarillonError('CLOSED', 'The node is closing. Fetch runs from another node.')
    const worker = this.#getOrCreateWorker(name)
    const timeout = new AbortController()
    const timer = this.#parts.clock.setTimer(waitMs, () => timeout.abort())
    const leasedRuns = await worker.fetch(
      { handlers, defaults, limit, leaseMs },
      AbortSignal.any([signal, timeout.signal]),
    )
    timer.cancel()
    for (const leased of leasedRuns) this.#leases.set(leased.lease, { worker, leased })
    const returnUnstarted = (): void => {
      // Do not requeue the runs if the signal aborted because the node is closing. The worker may have received them.
      if (isCarillonError(signal.reason, 'CLOSED')) return
      for (const { lease } of leasedRuns) this.#finishLease(lease, 'unstarted')
    }
    // Return the runs if the worker disconnects before it receives the response.
    if (leasedRuns.length > 0) signal.addEventListener('abort', returnUnstarted, { once: true })
    if (!signal.aborted) return leasedRuns.map(fetchedRun)
    returnUnstarted()
    throw signal.reason
  }

  heartbeat(runs: readonly RunHeartbeat[]): readonly RevokedLease[] {
    const over: RevokedLease[] = []
    for (const { lease, log = [], progress } of runs) {
      const leased = this.#leases.get(lease)?.leased
      if (leased === undefined) {
        over.push({ lease, reason: 'lost' })
        continue
      }
      leased.expiresAt = this.#parts.clock.monotonic() + leased.leaseMs
      if (leased.abortReason !== undefined) over.push({ lease, reason: leased.abortReason })
      for (const line of log) leased.run.log('%s', line)
      if (progress !== undefined) leased.run.progress(progress)
    }
    return over
  }

  end(runs: readonly RunEnd[]): EndResponse {
    const refused: EndResponse['refused'][number][] = []
    for (const end of runs) {
      const error = this.#applyOutcome(end)
      if (error !== undefined) refused.push({ lease: end.lease, code: error.code, message: error.message })
    }
    return { done: runs.length - refused.length, refused }
  }

  /** True while any HTTP worker holds a lease. */
  get hasActiveLeases(): boolean {
    return this.#leases.size > 0
  }

  /** Stops leasing new runs, because the node is closing. */
  drain(): void {
    this.#isClosing = true
    for (const worker of this.#workers.values()) worker.drain()
  }

  /** Applies a worker's outcome. Returns an error if the outcome is rejected. */
  #applyOutcome({
    lease,
    result,
    resultError,
    error,
    returned = false,
    log = [],
  }: RunEnd): CarillonError | undefined {
    const leased = this.#leases.get(lease)?.leased
    if (leased === undefined)
      return this.#finishedLeases.has(lease) ? undefined : leaseLost(lease, 'the lease expired')
    for (const line of log) leased.run.log('%s', line)
    const { abortReason } = leased
    if (returned) this.#finishLease(lease, 'unstarted')
    else if (error !== undefined) this.#failAttempt(leased, error)
    else if (resultError === undefined) this.#finishLease(lease, 'completed', serializeResult(result))
    else
      this.#finishLease(
        lease,
        'completed',
        resultErrorText(`result cannot be stored: ${resultError.slice(0, RESULT_ERROR_LENGTH_MAX)}`),
      )
    if (abortReason !== undefined) return leaseLost(lease, ABORT_REASON_TEXT[abortReason] ?? abortReason)
    this.#finishedLeases.add(lease)
    if (this.#finishedLeases.size > FINISHED_LEASES_MAX)
      this.#finishedLeases.delete(this.#finishedLeases.values().next().value as string)
    return undefined
  }

  /** Fails the attempt, and starts the pause that `retryAfter` requests. */
  #failAttempt({ lease, run }: LeasedRun, error: NonNullable<RunEnd['error']>): void {
    const { retryable = true, retryAfter, ...rest } = typeof error === 'string' ? { message: error } : error
    const pauseMs =
      retryAfter === undefined ? undefined : run.backOffAfter(new RateLimitError({ retryAfter }))
    const name = rest.name ?? (retryAfter === undefined ? 'Error' : 'RateLimitError')
    const hint = retryable && pauseMs !== undefined && { pauseMs }
    const text = errorText({ ...hint, ...rest, name } satisfies WireError)
    this.#finishLease(lease, retryable ? 'failed' : 'fatal', text)
  }

  #finishLease(lease: string, ...[kind, body]: Parameters<LeasedRun['end']>): void {
    const held = this.#leases.get(lease)
    if (held === undefined) return
    this.#leases.delete(lease)
    held.worker.end(held.leased, kind, body)
  }

  #getOrCreateWorker(name: string): PullWorker {
    const known = this.#workers.get(name)
    if (known !== undefined) return known
    if (this.#workers.size >= WORKERS_MAX)
      throw new CarillonError(
        'TOO_MANY',
        `This node already serves ${WORKERS_MAX} HTTP workers, the maximum. Fetch runs from another node.`,
      )
    const { connect, ...parts } = this.#parts
    const worker = new PullWorker(name, {
      ...parts,
      channel: connect(),
      mintLease: () => `${this.#leaseIdPrefix}-${(++this.#leaseCount).toString(36)}`,
      closed: () => {
        for (const { lease } of worker.runs) this.#leases.delete(lease)
        this.#workers.delete(name)
        if (this.#workers.size > 0) return
        this.#timer?.cancel()
        this.#timer = undefined
      },
    })
    this.#workers.set(name, worker)
    this.#timer ??= this.#parts.clock.setTimer(EXPIRY_CHECK_MS, () => this.#expireLeases())
    return worker
  }

  #expireLeases(): void {
    const now = this.#parts.clock.monotonic()
    for (const [lease, { leased }] of this.#leases)
      if (leased.expiresAt <= now) this.#finishLease(lease, 'lost')
    for (const worker of this.#workers.values())
      if (now - (worker.idleSince ?? now) > IDLE_MS_MAX) worker.close()
    if (this.#workers.size > 0)
      this.#timer = this.#parts.clock.setTimer(EXPIRY_CHECK_MS, () => this.#expireLeases())
  }
}

const ABORT_REASON_TEXT: Readonly<Record<string, string>> = {
  cancelled: 'the run was cancelled',
  timeout: 'the run timed out',
  replaced: 'the task was replaced',
  overlap: 'the next occurrence of the task was due',
  closing: 'the node is closing',
  elsewhere: 'the attempt has lost its node, or another node has taken over the run',
}

function leaseLost(lease: string, why: string): CarillonError {
  return new CarillonError(
    'LEASE_LOST',
    `Lease ${lease} is no longer valid, because ${why}. Stop working on this run.`,
  )
}

function parseBoundedDuration(value: string | number, field: string, min: number, max: number): number {
  const ms = parseDuration(value, field)
  if (ms >= min && ms <= max) return ms
  throw invalid(field, value, `a duration from ${min / 1000} s to ${max / 1000} s`)
}
