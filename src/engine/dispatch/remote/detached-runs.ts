/**
 * Keeps forwarded runs executing on this node's own workers when the link to their owner is lost. Toward the other engines, the
 * node acts like a client: it registers, lists its attempts on request, and lets an engine resume them. See "Kept attempts" in
 * docs/internals/failover.md.
 *
 * The node is registered only while it has such attempts or their recent outcomes. A mesh that forwards no runs therefore sends no
 * queries.
 */

import type { ClientRegistration } from '../../../model/wire/attempt-reconciliation.ts'
import {
  type AbortReason,
  type OutcomeMessage,
  outcomeWithoutResult,
} from '../../../model/wire/worker-protocol.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'
import { cloneOutcome } from './attempt-reports.ts'
import type { ForwardedAttempt, ForwardedRun } from './forwarded-run.ts'
import { type AskOwner, KeptAttempts, NO_REMOTE_HANDLE } from './kept-attempts.ts'

const CHECK_INTERVAL_MS = 2000

interface DetachedRunsParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  /** Returns this node's ID. */
  readonly node: () => string
  readonly askOwner: AskOwner
  /** Returns the runs that have a link to their owner, except the runs on clients. */
  readonly linkedRuns: () => readonly ForwardedRun[]
  readonly abort: (run: ForwardedRun, reason: AbortReason) => void
  readonly registrationChanged: () => void
}

export class DetachedRuns {
  readonly #parts: DetachedRunsParts
  readonly #attempts: KeptAttempts<ForwardedAttempt>
  /** The handlers of the runs that have arrived since the node registered. */
  readonly #handlers = new Set<string>()
  #timer: Timer | undefined

  constructor(parts: DetachedRunsParts) {
    this.#parts = parts
    this.#attempts = new KeptAttempts(parts.clock, (attempt, reason) => this.#abandon(attempt, reason))
  }

  /** The number of attempts that wait for an engine to resume them. */
  get size(): number {
    return this.#attempts.detached.size
  }

  /** The `worker` field of this node's registration. */
  get worker(): string {
    return `${this.#parts.node()}#forwarded`
  }

  get registration(): ClientRegistration | undefined {
    if (this.#handlers.size === 0) return undefined
    const left = new Set([...this.#attempts.detached].flatMap(({ run }) => run?.name ?? []))
    return {
      worker: this.worker,
      node: this.#parts.node(),
      isHosted: true,
      session: 0,
      handlers: [...this.#handlers],
      left: left.size > 0 ? [...left] : undefined,
    }
  }

  /** Makes an incoming run outlive its link. */
  keep(run: ForwardedRun): void {
    run.isKept = true
    if (this.#handlers.has(run.name)) return
    this.#handlers.add(run.name)
    this.#parts.registrationChanged()
    this.#timer ??= this.#parts.clock.setTimer(CHECK_INTERVAL_MS, () => this.#check())
  }

  /** Called when the link of a running attempt is lost. */
  detach(run: ForwardedRun): void {
    this.#attempts.detach(run.kept)
    this.#parts.registrationChanged()
  }

  /** Records a run's outcome, whether or not a link has sent it. */
  ended({ kept, isKept }: ForwardedRun, outcome: OutcomeMessage): void {
    kept.run = undefined
    if (!isKept || kept.isAborted) return
    const { detached } = this.#attempts
    const isDetached = detached.size > 0 && detached.has(kept)
    if (isDetached) this.#parts.registrationChanged()
    // An engine declares an unreported attempt lost by itself. If a client had the attempt, that client may still report it.
    if (outcome.kind === 'lost') return void this.#attempts.removeDetached(kept)
    kept.outcome = cloneOutcome(outcome)
    if (!isDetached) this.#attempts.retainOutcome(kept, this.#parts.clock.monotonic())
  }

  /** Returns the response to an engine's query, as JSON. */
  report(): string {
    return this.#attempts.report([
      ...this.#parts.linkedRuns().map(({ kept }) => kept),
      ...this.#attempts.detached,
    ])
  }

  /**
   * Hands a reported attempt to another link, and returns the attempt. It then has either an outcome, or a run without a link.
   * Returns undefined if the attempt is lost or was abandoned.
   */
  reclaim(number: number): ForwardedAttempt | undefined {
    const attempt = this.#attempts.reported(number)
    if (attempt === undefined || attempt.isAborted) return undefined
    const { run, outcome } = attempt
    if (this.#attempts.removeDetached(attempt)) {
      this.#parts.registrationChanged()
      if (outcome !== undefined) this.#attempts.retainOutcome(attempt, this.#parts.clock.monotonic())
    }
    if (run === undefined) return outcome === undefined ? undefined : attempt
    // Free the slot that the previous engine still reserves.
    if (attempt.remoteHandle !== NO_REMOTE_HANDLE)
      run.origin?.reportOutcome(run, outcomeWithoutResult(0, 'lost'))
    return attempt
  }

  stop(): void {
    this.#timer?.cancel()
  }

  #abandon(attempt: ForwardedAttempt, reason: AbortReason): void {
    if (!this.#attempts.removeDetached(attempt)) return
    attempt.isAborted = true
    if (attempt.run !== undefined) this.#parts.abort(attempt.run, reason)
    this.#parts.registrationChanged()
  }

  #check(): void {
    this.#timer = undefined
    this.#attempts.expire()
    this.#attempts.queryOwners(this.#parts.askOwner)
    if (this.#attempts.isEmpty && this.#parts.linkedRuns().length === 0) {
      this.#handlers.clear()
      this.#parts.registrationChanged()
    } else this.#timer = this.#parts.clock.setTimer(CHECK_INTERVAL_MS, () => this.#check())
  }
}
