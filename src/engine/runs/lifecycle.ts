/**
 * The life of a run, from top to bottom:
 *
 *   adopt -> settle -> offer -> startAttempt -> applyOutcome -> end -> advanceTask
 *              ^                                     |
 *              +------- lifecycle/retries.ts --------+
 *
 * Each stage changes the record with a transition (model/task/transitions.ts), journals the change, and then updates
 * timers, the dispatcher and events. The side paths are in lifecycle/. Features attach through lifecycle/hooks.ts.
 *
 * An at-least-once run writes as little as possible:
 * - A task with a given or derived ID waits for the commit of its creation (lifecycle/creation-gate.ts).
 * - Opening an occurrence writes nothing, unless the misfire policy could drop it. After a crash, it is due again.
 * - The start of an attempt is written after a few ms, and only if the attempt is still running (lazy-starts.ts).
 * - The end is journaled immediately. Callers receive the result once it is synced.
 *
 * A strict run commits a claim before it starts (lifecycle/claims.ts). In a mesh, its transitions apply to a draft
 * (engine/store/strict/drafts.ts), and their effects wait until the change is published.
 */

import { InvariantError } from '../../errors.ts'
import type { RequestDedupEntry } from '../../model/task/change.ts'
import { runIdOf } from '../../model/task/ids/ids.ts'
import { NEVER, NO_BYTES } from '../../model/task/record.ts'
import { isProtocolState } from '../../model/task/record-kind.ts'
import type { RunEnd } from '../../model/task/states.ts'
import {
  advanceAfterRun,
  endRun,
  isTaskFinished,
  requeue,
  startAttempt,
} from '../../model/task/transitions.ts'
import { wireError } from '../../model/wire/frame.ts'
import { type AbortReason, errorText, type OutcomeMessage } from '../../model/wire/worker-protocol.ts'
import type { RunDispatcher } from '../dispatch/dispatcher.ts'
import { EventsPerSecond } from '../timers/grouping.ts'
import { isPoison } from './crashes/crash-marks.ts'
import { DeferredStartWriter } from './lazy-starts.ts'
import { Attempts } from './lifecycle/attempts.ts'
import { countOutcomeForBreaker } from './lifecycle/breaker-counts.ts'
import { Cancellation } from './lifecycle/cancellation.ts'
import { ClaimGate } from './lifecycle/claims.ts'
import type { LifecycleOptions } from './lifecycle/core.ts'
import { CreationGate } from './lifecycle/creation-gate.ts'
import { Expiry } from './lifecycle/expiry.ts'
import type { FeatureLifecycle } from './lifecycle/feature-lifecycle.ts'
import { createOccurrences, Features } from './lifecycle/features.ts'
import type { RunHooks } from './lifecycle/hooks.ts'
import type { RunContext } from './lifecycle/host.ts'
import { MissedRuns } from './lifecycle/missed-runs.ts'
import { retryAfterFailure, retryAfterTimeout, retryOrFail } from './lifecycle/retries.ts'
import { RunWriter } from './lifecycle/run-writer.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'
import { ActionCorrector } from './repair/action-corrector.ts'
import { ActionRecorder } from './repair/action-recorder.ts'
import { RunEvents } from './run-events.ts'
import { isCoalesced } from './schedules/coalescing.ts'
import { hasDroppableRuns, type Occurrences } from './schedules/occurrences.ts'
import { MajorityGate } from './start-rules/majority-gate.ts'
import { isCleanedUp } from './steps/clean-ups.ts'

export class Lifecycle implements FeatureLifecycle {
  readonly options: LifecycleOptions
  readonly context: RunContext
  readonly hooks: RunHooks
  readonly writer: RunWriter
  readonly events: RunEvents
  readonly occurrences: Occurrences
  readonly attempts: Attempts
  readonly missedRuns: MissedRuns
  readonly creationGate: CreationGate
  readonly claimGate: ClaimGate = new ClaimGate(this)
  readonly cancellation: Cancellation = new Cancellation(this)
  readonly expiry: Expiry = new Expiry(this)
  readonly actions: ActionRecorder
  readonly majority: MajorityGate
  readonly corrector: ActionCorrector = new ActionCorrector(this)
  readonly #lazyStarts: DeferredStartWriter
  readonly #lowCompletions = new EventsPerSecond()

  // API calls use these features directly.
  readonly reporter: Features['reporter']
  readonly exceptions: Features['exceptions']
  readonly steps: Features['steps']
  readonly when: Features['when']
  readonly quietHours: Features['quietHours']
  readonly startRules: Features['startRules']

  constructor(options: LifecycleOptions, context: RunContext) {
    this.options = options
    this.context = context
    this.actions = new ActionRecorder(context)
    this.majority = new MajorityGate(context)
    this.creationGate = new CreationGate(context)
    this.writer = new RunWriter(context)
    this.events = new RunEvents(
      context.events,
      () => context.host.freeze.latest,
      ({ definition }) => context.host.limits.queuePauses.endOf(definition.name, definition.tenant),
    )
    const features = new Features(this)
    this.hooks = features
    this.reporter = features.reporter
    this.exceptions = features.exceptions
    this.steps = features.steps
    this.when = features.when
    this.quietHours = features.quietHours
    this.startRules = features.startRules
    this.attempts = new Attempts(this, this.reporter.attemptLog)
    this.missedRuns = new MissedRuns(this, this.reporter.attemptLog)
    this.occurrences = createOccurrences(this)
    const clock = { monotonic: context.monotonic, setTimer: context.clock.setTimer.bind(context.clock) }
    this.#lazyStarts = new DeferredStartWriter(options, clock, runs => {
      this.writer.writeRunning(runs)
      context.store.flush()
    })
  }

  get dispatcher(): RunDispatcher<LiveRun> {
    return this.context.host.dispatcher
  }

  runId({ record, instant }: LiveRun): string {
    return runIdOf(record.id, record.life, record.firstLife, instant)
  }

  stop(): void {
    this.#lazyStarts.stop()
    this.attempts.heldOutcomes.stop()
    this.steps.stop()
    this.when.stop()
  }

  // --- 1. A task becomes due

  /** Takes charge of a record that was loaded, or whose range moved here. Retries the attempts that an earlier owner or process lost. */
  adopt(given: LiveRecord): void {
    if (given.outbox) return
    const { store, ownership, host } = this.context
    const record = store.workingCopyOf(given)
    if (record !== given && isTaskFinished(given)) this.expiry.update(given)
    this.steps.held.adopted(record)
    if (!ownership().ownsTask(record)) {
      // Compute a finished task's expiry even on a replica, because this node may be the owner by then.
      if (isTaskFinished(record) && record.expiresAt === NEVER) this.expiry.update(record)
      this.hooks.unownedTaskLoaded(record)
      return host.recordCache.rearm(record)
    }
    if (record.actions !== undefined) this.corrector.check(record)
    if (record.runs.length > 0 && hasDroppableRuns(record)) host.downtime.keepHeartbeat()
    for (const run of [...record.runs]) {
      if (record.gone) return
      if (run.place !== 'idle' || run.state !== 'running' || !record.isOpen(run)) continue
      if (host.takeover.mayRunElsewhere(run)) continue
      this.attempts.lostWithNode(run, 'the node stopped while this attempt was running')
    }
    this.settle(record)
  }

  /** Opens the task's due occurrences, queues its due runs, and sets its timer for the next due time. */
  settle(given: LiveRecord): void {
    const { store, ownership, host } = this.context
    const record = store.workingCopyOf(given)
    const now = this.context.now()
    // A follow-up in the outbox starts only after delivery to its own range.
    if (record.gone || record.outbox) return
    const wasOnTime = this.occurrences.wasOnTime(record)
    host.recordCache.backlog.remove(record)
    if (isProtocolState(record.definition.kind)) return host.recordCache.rearm(record)
    if (!ownership().ownsTask(record)) return host.takeover.notOwned(record)
    if (this.hooks.tryHandleRecord(record, now, wasOnTime)) return
    if (isTaskFinished(record)) return this.expiry.dropWhenExpired(record, now)
    // A replayed or replicated retry reopens a finished task without clearing its expiry.
    record.expiresAt = NEVER

    const { startWithinMs } = record.definition.policy
    // An occurrence past its deadline opens even if it could not run, so that it ends as missed.
    const isPastDeadline =
      startWithinMs !== undefined && !record.paused && record.nextAt + startWithinMs <= now
    this.startRules.endExpired(record, now)
    if (record.gone) return
    const dueBy = this.hooks.dueBy(record, now, isPastDeadline)
    if (dueBy === undefined) return
    const isMissed = isPastDeadline || (!wasOnTime && this.occurrences.isTooLate(record, dueBy))
    const mustWait = record.dueAt <= dueBy && !isMissed && !this.#canCreateRun(record, dueBy)
    const mayOpen = !mustWait || this.occurrences.opensWithoutRoom(record, dueBy)

    if (mayOpen && !record.paused && record.nextAt <= dueBy) {
      this.occurrences.openDueRuns(record, dueBy, wasOnTime)
      if (isPastDeadline || record.runs.length > 1) this.startRules.endExpired(record, now)
      if (record.gone) return
      if (isTaskFinished(record)) return this.expiry.dropWhenExpired(record, now)
      this.occurrences.storeDroppableRuns(record)
    }
    if (!mustWait || record.dueAt > dueBy) return this.#queueDueRuns(record, now)
    this.occurrences.deferred(record, dueBy)
    host.recordCache.defer(record)
  }

  /** Clears the timer of a record that a new record with the same ID has replaced. */
  disarm(record: LiveRecord): void {
    this.context.host.recordCache.rearm(record)
  }

  #canCreateRun(record: LiveRecord, now: number): boolean {
    return this.occurrences.mayOpen(record, now) && this.context.host.recordCache.mayQueue(record, now)
  }

  // --- 2. A run waits for a worker

  /** Queues new runs, runs whose retry delay has passed, and suspended runs whose wait is over. */
  #queueDueRuns(record: LiveRecord, now: number): void {
    for (const run of record.runs) {
      if (run.place !== 'idle' || !record.isOpen(run)) continue
      if (run.state === 'retrying' && record.resumeTimeOf(run) <= now) requeue(run)
      const isWaitOver =
        run.state === 'waiting' &&
        record.resumeTimeOf(run) <= now &&
        !this.steps.cleanUps.postponeIfBlocked(run)
      if (isWaitOver && !this.steps.wake(run, now)) {
        retryAfterTimeout(this, run)
        if (record.gone) return
      } else if (run.state === 'queued') this.#queueIfAllowed(run)
    }
    this.context.host.recordCache.rearm(record)
  }

  #queueIfAllowed(run: LiveRun): void {
    const isOwned = this.context.ownership().ownsTask(run.record)
    if (!isOwned || !this.hooks.mayStart(run)) return
    this.attempts.queued(run)
    this.claimGate.expectClaim(run)
    this.dispatcher.offer(run)
  }

  /** Removes the run from its queue, or aborts it at its worker. */
  withdrawRun(run: LiveRun, reason: AbortReason): void {
    if (run.place === 'sent') this.dispatcher.abort(run, reason)
    else if (run.place !== 'idle') this.dispatcher.withdraw(run)
  }

  // --- 3. A worker runs an attempt

  /** Starts an ordinary at-least-once attempt, whose start does not have to be committed first. */
  startAttempt(run: LiveRun): void {
    const { record } = run
    if (!this.context.ownership().ownsTask(record))
      throw new InvariantError(
        `a run of task "${record.id}" was started on a node that does not own range ${record.range}`,
      )
    if (!record.isOpen(run))
      throw new InvariantError(
        `the finished run of task "${record.id}" scheduled for ${run.instant} was started again (its state is ${run.state})`,
      )
    startAttempt(run, this.context.now())
    this.#lazyStarts.add(run)
    this.events.started(run)
  }

  /** Suspends, retries or ends the run, depending on the outcome that its worker reported. */
  applyOutcome(run: LiveRun, outcome: OutcomeMessage): void {
    const { followUps, kind, endedAt } = outcome
    this.steps.barrier.release(run)
    const wasResumed = (run.steps?.attemptStartedAt ?? 0) > 0
    if (!wasResumed) run.startedAt = outcome.startedAt
    if (run.strict) this.claimGate.expectClaim(run)
    else this.#lazyStarts.ended(run)
    this.events.recordTiming(run, outcome, wasResumed)
    countOutcomeForBreaker(this, run, kind)
    if (kind === 'waiting') {
      this.hooks.attemptSuspended(run)
      return this.settle(run.record)
    }
    const body = outcome.body.length === 0 ? NO_BYTES : outcome.body.slice()
    if (kind === 'failed') return retryAfterFailure(this, run, endedAt, body)
    const rejection =
      followUps.length === 0 ? undefined : this.context.host.followUps.followUpRefusal(followUps)
    if (rejection !== undefined)
      retryOrFail(this, run, endedAt, Buffer.from(errorText(wireError(rejection))), true)
    else if (kind === 'fatal' && isCleanedUp(run) && !isPoison(run, body))
      this.end(run, 'cancelled', endedAt, NO_BYTES)
    else if (kind !== 'completed') retryOrFail(this, run, endedAt, body, kind === 'fatal')
    else if (followUps.length > 0) this.#completeWithFollowUps(followUps, run, endedAt, body)
    else this.#complete(run, endedAt, body)
  }

  // --- 4. The run ends

  #complete(run: LiveRun, at: number, body: Uint8Array): void {
    const { store, ownership } = this.context
    const isGrouped = run.record.definition.policy.precision === 'low' && this.#groupsCompletionOf(run)
    if ((run.strict && !isGrouped) || !ownership().ownsTask(run.record) || this.hooks.isAwaited(run.record))
      return this.end(run, 'completed', at, body)
    // This write is not urgent. If a crash loses it, an at-least-once run repeats and an at-most-once run becomes unknown.
    const before = store.journal.beginLazy(isGrouped ? this.options.groupedCommitMs : undefined)
    this.end(run, 'completed', at, body)
    store.journal.endLazy(before)
  }

  /** Counts the completion of a low-precision run, and returns true if it may wait for others (timers/grouping.ts). */
  #groupsCompletionOf({ record, precaution }: LiveRun): boolean {
    // A query could report an exactly-once result that a crash then replaces. A suspect must be cleared promptly.
    if (record.definition.policy.guarantee === 'exactly-once' || precaution !== 'none') return false
    this.#lowCompletions.add(1, this.context.monotonic())
    return this.#lowCompletions.rate >= this.options.groupedFromRate
  }

  /**
   * Completes the run and creates its follow-up tasks atomically. This and `#endWithFollowUps` are separate methods so that
   * their closures cause no allocation for runs without follow-ups.
   */
  #completeWithFollowUps(followUps: readonly Uint8Array[], run: LiveRun, at: number, body: Uint8Array): void {
    this.writer.writeWithFollowUps(run, followUps, () => this.end(run, 'completed', at, body))
  }

  /** Gives the run its final state. `body` is the result or the error. */
  end(run: LiveRun, state: RunEnd, at: number, body: Uint8Array, request?: RequestDedupEntry): void {
    const followUps = this.hooks.runEnding(run, state, at, body)
    if (followUps.length === 0) this.#applyEnd(run, state, at, body, request)
    else this.#endWithFollowUps(followUps, run, state, at, body, request)
  }

  #endWithFollowUps(followUps: readonly Uint8Array[], ...end: Parameters<Lifecycle['end']>): void {
    const [run] = end
    this.writer.writeWithFollowUps(run, followUps, () => this.#applyEnd(...end))
  }

  #applyEnd(run: LiveRun, state: RunEnd, at: number, body: Uint8Array, request?: RequestDedupEntry): void {
    this.writer.stampEpoch(run)
    endRun(run, state, at, body)
    // A failed run keeps its step results for a manual retry.
    if (run.steps !== undefined && state !== 'failed' && state !== 'unknown')
      this.steps.summarize(run, run.steps)
    if (run.record.tenure === undefined) this.events.count(state)
    this.advanceTask(run, this.occurrences.nextAfterEnd(run, at), request)
  }

  /** Journals the ended run together with the task's `next` occurrence, and offers a run that was waiting for this one. */
  advanceTask(run: LiveRun, next: number, request?: RequestDedupEntry): void {
    const { record } = run
    const { store, host } = this.context
    const update = advanceAfterRun(record, run, next, this.options.deadMs)
    const isLast = isTaskFinished(record)
    this.writer.journal(record, update, request)
    this.hooks.runEnded(run, isLast)
    if (!record.gone) store.closed(record)
    host.recordCache.rearm(record)
    if (isLast || (record.definition.policy.overlap === 'allow' && !isCoalesced(record.definition))) return
    const waiting = record.runs.find(
      each => each.state === 'queued' && each.place === 'idle' && !record.isRunPaused(each),
    )
    if (waiting !== undefined) this.#queueIfAllowed(waiting)
  }
}
