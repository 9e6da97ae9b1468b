/**
 * The executing side of attempt reconciliation (attempt-reconciler.ts). A process keeps an attempt running when it loses the engine
 * that dispatched the attempt, and lists the attempt for any engine that asks. Clients and nodes both use this class.
 *
 * Outcomes are not acknowledged, so they are retained for a while after they are sent.
 */

import { Deque } from '../../../lib/collections/deque.ts'
import { runIdOf } from '../../../model/task/ids/ids.ts'
import type { AttemptReportEntry, ClientAttemptState } from '../../../model/wire/attempt-reconciliation.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import { splitRetryHint } from '../../../model/wire/retry-hint.ts'
import { areCleanUpSteps } from '../../../model/wire/steps.ts'
import {
  type AbortReason,
  type AttemptFields,
  attemptName,
  type OutcomeMessage,
  type RunMessage,
} from '../../../model/wire/worker-protocol.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { AttemptReports } from './attempt-reports.ts'

/** How long a process keeps an attempt that no engine tracks. The time must be longer than a failover takes. */
export const DETACHED_RETENTION_MS = 20_000
/** The value of `remoteHandle` while no engine tracks the attempt. */
export const NO_REMOTE_HANDLE = 0
/** Higher limits on the retained outcomes use more memory, but fewer runs of a busy process repeat when an owner dies. */
const RETAINED_OUTCOMES_MAX = 10_000
const RETAINED_BYTES_MAX = 32 * 1024 * 1024
/** How long an attempt is detached before its owner is polled. Most attempts are resumed sooner. */
const OWNER_QUERY_DELAY_MS = 1000
/** The maximum number of concurrent queries about detached attempts. */
const OWNER_QUERIES_MAX = 1000

export class KeptAttempt implements AttemptFields {
  /** Identifies the attempt in this process. Two engines may use the same handle for different attempts. */
  readonly number: number
  readonly taskId: string
  readonly life: number
  readonly firstLife: boolean
  readonly scheduledAt: number
  readonly attempt: number
  readonly fence: string | undefined
  readonly isCleanUp: boolean
  /** The attempt's handle at the engine that tracks it. */
  remoteHandle: number
  /** When the attempt was detached or its outcome was sent, in monotonic ms. */
  since = 0
  isAborted = false
  /** True if the task's owner has already replied once that it does not recognize this attempt. */
  wasDenied = false
  reports: AttemptReports | undefined = undefined
  outcome: OutcomeMessage | undefined = undefined
  /** The size of the retained outcome and reports. */
  bytes = 0

  constructor(number: number, message: RunMessage) {
    this.number = number
    this.remoteHandle = message.handle
    this.taskId = message.taskId
    this.life = message.life
    this.firstLife = message.firstLife
    this.scheduledAt = message.scheduledAt
    this.attempt = message.attempt
    this.fence = message.fence
    this.isCleanUp = message.steps !== undefined && areCleanUpSteps(message.steps)
  }

  get state(): ClientAttemptState {
    const { outcome, remoteHandle } = this
    if (outcome === undefined) return remoteHandle === NO_REMOTE_HANDLE ? 'left' : 'held'
    if (outcome.kind === 'failed' && splitRetryHint(outcome.body).pauseMs !== undefined) return 'returned'
    return outcome.kind === 'unstarted' || outcome.kind === 'waiting' ? 'returned' : 'ended'
  }
}

/** Calls the owner of a task. `then` receives undefined if the call fails. */
export type AskOwner = (request: CallRequest<'owned' | 'end'>, then: (response: unknown) => void) => void

export class KeptAttempts<A extends KeptAttempt> {
  /** This object's fraction of the process's bytes for retained outcomes. */
  retentionShare = 1
  /** When an engine was last known to be loading its tasks, in monotonic ms. It resumes the attempts afterwards. */
  engineLoadingAt = Number.NEGATIVE_INFINITY
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #abandon: (attempt: A, reason: AbortReason) => void
  readonly #detached = new Set<A>()
  readonly #retainedOutcomes = new Deque<A>()
  #retainedBytes = 0
  /** The attempts of the latest reports, by number. They are exempt from eviction until an engine has had time to resume them. */
  readonly #reported = new Map<number, A>()
  #reportedAt = 0
  /** The detached attempts with an owner query in flight. */
  readonly #queried = new Set<A>()

  /** `abandon` is called for a detached attempt that no engine will resume. */
  constructor(clock: Pick<Clock, 'monotonic'>, abandon: (attempt: A, reason: AbortReason) => void) {
    this.#clock = clock
    this.#abandon = abandon
  }

  /** The attempts that no engine tracks, oldest first. */
  get detached(): ReadonlySet<A> {
    return this.#detached
  }

  get isEmpty(): boolean {
    return this.#detached.size + this.#retainedOutcomes.length + this.#reported.size === 0
  }

  detach(attempt: A): void {
    attempt.remoteHandle = NO_REMOTE_HANDLE
    attempt.since = this.#clock.monotonic()
    attempt.wasDenied = false
    this.#detached.add(attempt)
  }

  /** Call this when the attempt is resumed or abandoned. Returns false if the attempt was not detached. */
  removeDetached(attempt: A): boolean {
    return this.#detached.delete(attempt)
  }

  /** Retains an attempt whose outcome has been sent. Beyond the limits, the oldest outcomes are dropped. */
  retainOutcome(attempt: A, now: number): void {
    const { body, followUps } = attempt.outcome as OutcomeMessage
    attempt.since = now
    attempt.bytes = body.length + (attempt.reports?.bytes ?? 0)
    for (const { length } of followUps) attempt.bytes += length
    this.#retainedOutcomes.push(attempt)
    this.#retainedBytes += attempt.bytes
    while (
      this.#retainedOutcomes.length > RETAINED_OUTCOMES_MAX ||
      this.#retainedBytes > RETAINED_BYTES_MAX * this.retentionShare
    )
      this.#evictOldestOutcome()
  }

  #evictOldestOutcome(): void {
    this.#retainedBytes -= this.#retainedOutcomes.shift()?.bytes ?? 0
  }

  /** Returns the response to a query, as JSON. `open` lists the attempts whose outcome has not been sent. */
  report(open: Iterable<A>): string {
    this.#reportedAt = this.#clock.monotonic()
    if (this.#reported.size > 4 * RETAINED_OUTCOMES_MAX) this.#reported.clear()
    const attempts = [...this.#retainedOutcomes, ...open].filter(({ isAborted }) => !isAborted)
    for (const attempt of attempts) this.#reported.set(attempt.number, attempt)
    // If two attempts have the same name, the later attempt wins.
    const byName = new Map<string, AttemptReportEntry>()
    for (const attempt of attempts.sort((a, b) => a.number - b.number)) {
      const name = attemptName(attempt, attempt.isCleanUp)
      byName.set(name, [name, attempt.number, attempt.state])
    }
    return JSON.stringify([...byName.values()])
  }

  reported(number: number): A | undefined {
    return this.#reported.get(number)
  }

  /**
   * Abandons attempts that no engine resumed in time, because their owners will have retried them. Outcomes are kept until the
   * process has been connected for just as long, so that a standalone node still receives them after a long downtime.
   */
  expire(connectedSince = Number.NEGATIVE_INFINITY): void {
    const before = this.#clock.monotonic() - DETACHED_RETENTION_MS
    if (this.engineLoadingAt > before) return
    const mayExpireOutcomes = connectedSince <= before
    for (const attempt of this.#detached)
      if (attempt.since <= before && (mayExpireOutcomes || attempt.outcome === undefined))
        this.#abandon(attempt, 'elsewhere')
    while (mayExpireOutcomes && (this.#retainedOutcomes.peek()?.since ?? Number.POSITIVE_INFINITY) <= before)
      this.#evictOldestOutcome()
    if (this.#reportedAt <= before) this.#reported.clear()
  }

  /** Asks the owners whether the detached attempts are still wanted. This is how a cancellation reaches such an attempt. */
  queryOwners(ask: AskOwner): void {
    const now = this.#clock.monotonic()
    for (const attempt of this.#detached) {
      if (this.#queried.size >= OWNER_QUERIES_MAX || now - attempt.since < OWNER_QUERY_DELAY_MS) return
      // The task ID of a workflow's clean-up attempt is not known here.
      if (!attempt.isCleanUp && !this.#queried.has(attempt)) this.#queryOwner(attempt, ask)
    }
  }

  /** Call this if the pending queries will get no response. */
  forgetQueries(): void {
    this.#queried.clear()
  }

  #queryOwner(detached: A, ask: AskOwner): void {
    const { taskId, life, firstLife, scheduledAt, attempt, fence } = detached
    const id = runIdOf(taskId, life, firstLife, scheduledAt)
    this.#queried.add(detached)
    ask({ method: 'owned', id, attempt, fence }, response => {
      this.#queried.delete(detached)
      if ((response as CallResponses['owned'] | undefined)?.owned !== false) return
      ask({ method: 'end', id }, end => {
        const { state } = (end as CallResponses['end'] | undefined)?.run ?? {}
        // The owner does not recognize the attempt, but the run has not ended. Abandon the attempt only if this happens
        // twice, because a new owner may not have taken over the run yet.
        if (state === undefined && !detached.wasDenied) detached.wasDenied = true
        else this.#abandon(detached, state === 'cancelled' ? 'cancelled' : 'elsewhere')
      })
    })
  }
}
