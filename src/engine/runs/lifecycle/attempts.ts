/**
 * Connects the dispatcher to the lifecycle. It encodes a run for its worker, and passes on the reports about the attempt.
 * A report is held back or diverted if another node may have taken over the run.
 */

import type { ByteWriter } from '../../../lib/bytes.ts'
import { mayRetry } from '../../../model/task/policy/retry.ts'
import { calendarsOfTask } from '../../../model/task/schedule/calendars/task-calendars.ts'
import { startAttempt } from '../../../model/task/transitions.ts'
import { fenceText } from '../../../model/task/versions.ts'
import type { ClientAttemptState } from '../../../model/wire/attempt-reconciliation.ts'
import { splitRetryHint } from '../../../model/wire/retry-hint.ts'
import { encodeRecordedSteps } from '../../../model/wire/steps.ts'
import { type OutcomeMessage, writeRun } from '../../../model/wire/worker-protocol.ts'
import type { OwnRunsHost } from '../../dispatch/due-run.ts'
import type { AttemptLog } from '../attempt-log.ts'
import { isPoison } from '../crashes/crash-marks.ts'
import { HeldOutcomes } from '../held-outcomes.ts'
import { awaitsFirstAttempt, continueRunning, isAtLeastOnceWorkflow, type LiveRun } from '../live-run.ts'
import { setProgress } from '../progress-rate.ts'
import { countForBreaker } from './breaker-counts.ts'
import type { LifecycleCore } from './core.ts'
import type { RunContext } from './host.ts'
import { requeueUnstarted, retryAfterTimeout, retryLostAttempt } from './retries.ts'

const MINUTE_MS = 60_000
/** A handler that starts this long after its journaled start has its start journaled again. */
const START_CORRECTION_MS_MIN = 1000

export class Attempts implements OwnRunsHost<LiveRun> {
  readonly heldOutcomes: HeldOutcomes
  readonly #lifecycle: LifecycleCore
  readonly #context: RunContext
  readonly #attemptLog: AttemptLog
  /** The runs with `startWithin` whose handler has never been called. Their deadline still applies if a worker returns them. */
  readonly #uncalled = new WeakSet<LiveRun>()
  /** The resumed runs whose handler had already returned without ending its attempt. */
  #resumedAfterReturn: WeakSet<LiveRun> | undefined
  /** The run whose held failure is being applied. */
  #releasedFailure: LiveRun | undefined

  constructor(lifecycle: LifecycleCore, attemptLog: AttemptLog) {
    this.#lifecycle = lifecycle
    this.#context = lifecycle.context
    this.#attemptLog = attemptLog
    const { clock, host, ownership } = lifecycle.context
    this.heldOutcomes = new HeldOutcomes({
      clock,
      // Also hold outcomes during startup, because the node has not yet loaded which `when` tasks depend on them.
      isInDoubt: run =>
        !host.recordCache.hasMarkers ||
        ownership().isInDoubt(run.record.range) ||
        lifecycle.steps.barrier.holdsOutcome(run),
      onReleased: (run, attempt, outcome) => this.#applyHeldOutcome(run, attempt, outcome),
    })
  }

  queued(run: LiveRun): void {
    if (run.record.definition.policy.startWithinMs === undefined) return
    if (awaitsFirstAttempt(run)) this.#uncalled.add(run)
    else this.#uncalled.delete(run)
  }

  starting(run: LiveRun): void {
    this.#resumedAfterReturn?.delete(run)
    // Skip runs whose start had to be committed before dispatch, because their attempt has already been started.
    if (!run.strict) this.#lifecycle.startAttempt(run)
  }

  /**
   * Adopts a running attempt that another engine dispatched. The attempt is journaled under this node's name, so that a
   * later owner does not restart it while this node is alive.
   */
  resume(run: LiveRun, reported: ClientAttemptState): void {
    run.dispatchedFence = run.fence
    if (run.state === 'running') continueRunning(run)
    else startAttempt(run, this.#context.now())
    this.#resumedAfterReturn ??= new WeakSet()
    if (reported === 'returned' && !run.isFenced) this.#resumedAfterReturn.add(run)
    else this.#resumedAfterReturn.delete(run)
    this.#lifecycle.writer.writeRunAndTimes(run)
  }

  write(run: LiveRun, out: ByteWriter, handle: number, handler: number, isTimed: boolean): void {
    const { record } = run
    run.dispatchedStartCount = run.startCount
    run.dispatchedN = run.n
    // Send the handler only committed state. The working copy may already contain an uncommitted definition or message.
    const stored = this.#committedState(run)
    const { definition } = stored.record
    stored.by = run.by
    // A cleanup task compensates a cancelled run, so give the handler that run's identity instead of the task's own.
    const former = definition.extras?.cleansUp
    if (isTimed) this.#lifecycle.events.markRateLimited(run)
    const policy = this.#context.host.dispatcher.defaults.policyOf(definition)
    const isLast = !mayRetry(run.roundAttempts, policy)
    const steps = stored.steps?.isOnlyPayload === true ? undefined : stored.steps
    const message = {
      handle,
      handler,
      taskId: former?.task ?? record.id,
      life: (former ?? record).life,
      firstLife: (former ?? record).firstLife,
      scheduledAt: (former ?? run).instant,
      attempt: run.attempt,
      wantsStarted:
        isTimed ||
        policy.timeoutMs > 0 ||
        definition.policy.startWithinMs !== undefined ||
        run.precaution !== 'none',
      fence: run.isFenced
        ? fenceText(run.dispatchedFence, this.#context.store.identity.meta.boot)
        : undefined,
      priority: run.priority,
      steps: steps && encodeRecordedSteps(steps, this.#context.now(), isLast && mayRetry(1, policy)),
      isLast,
      wantsCarrier: run.by !== undefined && run.by.node !== '',
      isOnce: definition.policy.guarantee === 'at-most-once',
    }
    const kept = stored.steps?.keptPayload
    if (kept !== undefined) writeRun(out, message, kept, 0, kept.length)
    else writeRun(out, message, definition.source, definition.payloadStart, definition.end)
  }

  defaultTimeoutOf({ record }: LiveRun): number {
    return this.#context.host.dispatcher.defaults.policyOf(record.definition).timeoutMs
  }

  startByOf(run: LiveRun): number | undefined {
    const { definition } = run.record
    const { startWithinMs } = definition.policy
    const deadline =
      startWithinMs !== undefined && this.#uncalled.has(run) ? run.instant + startWithinMs : undefined
    if (calendarsOfTask(definition) === undefined) return deadline
    // A calendar can close only at the start of a minute.
    const nextMinute = (Math.floor(this.#context.now() / MINUTE_MS) + 1) * MINUTE_MS
    return Math.min(deadline ?? nextMinute, nextMinute)
  }

  #committedState(run: LiveRun): LiveRun {
    const { tenure, range, id } = run.record
    return (tenure && this.#context.store.stored(range, id)?.findRun(run.instant)) ?? run
  }

  started(run: LiveRun, at: number): void {
    this.#uncalled.delete(run)
    // A crash suspect keeps its journaled start time, which is compared with its steps to detect progress.
    if (run.precaution !== 'none') this.#context.host.recovery.onHandlerStarted(run)
    else this.#setStartTime(run, run.steps?.attemptStartedAt || at)
  }

  /** A start time that the replicas already have changes only with another write, so that a failover does not change it. */
  #setStartTime(run: LiveRun, at: number): void {
    const { ownership, now } = this.#context
    const { record } = run
    // A strict run's draft reaches all replicas together, with its next commit.
    if (!ownership().isShared || record.tenure !== undefined || run.journaledAttempts < run.attempt) {
      run.startedAt = at
      return
    }
    if (Math.min(at, now()) - run.startedAt < START_CORRECTION_MS_MIN) return
    const { writer } = this.#lifecycle
    if (record.gone || run.state !== 'running' || writer.isAttemptSuperseded(run)) return
    if (!ownership().ownsTask(record)) return
    run.startedAt = at
    writer.writeRunAndTimes(run)
  }

  outcome(run: LiveRun, outcome: OutcomeMessage): void {
    if (run.record.tenure !== undefined && this.#context.host.diverts(run, { kind: 'outcome', outcome }))
      return
    if (outcome.kind === 'unstarted') {
      if (this.#uncalled.has(run)) run.startedAt = 0
      return requeueUnstarted(this.#lifecycle, run)
    }
    if (!this.#tryHold(run, outcome)) this.#lifecycle.applyOutcome(run, outcome)
  }

  /** `outcome` is undefined for a timeout. */
  #tryHold(run: LiveRun, outcome: OutcomeMessage | undefined): boolean {
    const { barrier } = this.#lifecycle.steps
    const needsMajority = this.#needsMajority(run, outcome)
    if (needsMajority)
      barrier.confirmEnd(run, outcome?.kind === 'completed', () => {
        this.heldOutcomes.releaseIfResolved(run)
        this.#context.requestTurnEnd()
      })
    if (this.heldOutcomes.hold(run, outcome)) {
      // The failure may be held for a whole partition, and the breaker must open in the meantime.
      if (isCountedFailure(outcome)) countForBreaker(this.#lifecycle, run, true)
      return true
    }
    if (needsMajority) barrier.outcomeReleased(run)
    return false
  }

  /** Returns true for a final failure, and for the completion of a workflow. */
  #needsMajority(run: LiveRun, outcome: OutcomeMessage | undefined): boolean {
    if (outcome?.kind === 'completed') return isAtLeastOnceWorkflow(run)
    // Holding the failure of a poison run would let it crash the remaining nodes after a restart.
    if (outcome?.kind === 'fatal') return !isPoison(run, outcome.body)
    if (!isCountedFailure(outcome)) return false
    return !mayRetry(
      run.roundAttempts,
      this.#context.host.dispatcher.defaults.policyOf(run.record.definition),
    )
  }

  #applyHeldOutcome(run: LiveRun, attempt: number, outcome: OutcomeMessage | undefined): void {
    this.#lifecycle.steps.barrier.outcomeReleased(run)
    const { record } = run
    const isOver = record.gone || !record.isOpen(run) || run.place !== 'idle'
    if (isOver || this.isRestartedElsewhere(run)) return this.lateEnd(run, this.label(run), attempt, outcome)
    // Another attempt has ended without ending the run. This outcome is newer, so it applies.
    if (run.state !== 'running') continueRunning(run)
    if (isCountedFailure(outcome)) this.#releasedFailure = run
    if (outcome === undefined) retryAfterTimeout(this.#lifecycle, run)
    else this.#lifecycle.applyOutcome(run, outcome)
    this.#releasedFailure = undefined
  }

  /** True while a failure is applied that the circuit breaker counted when the failure was held. */
  isCountedForBreaker(run: LiveRun): boolean {
    return run === this.#releasedFailure
  }

  /** True if another node may be running a newer attempt than the one that this node dispatched. */
  isRestartedElsewhere(run: LiveRun): boolean {
    if (run.isFenced) return run.fence !== run.dispatchedFence
    const { takeover } = this.#context.host
    return (
      run.state === 'running' && run.startCount > run.dispatchedStartCount && takeover.mayRunElsewhere(run)
    )
  }

  timedOut(run: LiveRun): void {
    if (run.record.tenure !== undefined && this.#context.host.diverts(run, { kind: 'timeout' })) return
    if (!this.#tryHold(run, undefined)) retryAfterTimeout(this.#lifecycle, run)
  }

  /** Aborts the local attempt, or discards its held outcome. Returns false if the run has no local attempt. */
  abandon(run: LiveRun): boolean {
    const held = this.heldOutcomes.take(run)
    this.#lifecycle.steps.barrier.outcomeReleased(run)
    if (held !== undefined) this.lateEnd(run, this.label(run), held.attempt, held.outcome)
    else if (run.place === 'sent') this.#lifecycle.withdrawRun(run, 'elsewhere')
    else return false
    return true
  }

  lost(run: LiveRun, death?: string, disconnectedNode?: string): void {
    const { host } = this.#context
    // A worker also reports an attempt as lost when another engine has resumed it.
    if (host.hasPassedOn(run)) return
    // The worker has left since its report. No handler was running, so no attempt is lost.
    if (this.#resumedAfterReturn?.delete(run)) return requeueUnstarted(this.#lifecycle, run)
    if (run.record.tenure !== undefined && host.diverts(run, { kind: 'lost', death })) return
    retryLostAttempt(this.#lifecycle, run, {
      why: death ?? 'the worker disconnected while this attempt was running',
      process: host.recovery.processAt(disconnectedNode),
      hasWorkerDied: death !== undefined,
    })
    if (!run.record.gone) this.#lifecycle.settle(run.record)
  }

  /** Retries an attempt that was started by a node that is now gone. */
  lostWithNode(
    run: LiveRun,
    why = 'the node that was running this attempt stopped or became unreachable',
  ): void {
    retryLostAttempt(this.#lifecycle, run, {
      why,
      process: this.#context.host.recovery.processThatStarted(run),
    })
  }

  /** A graceful shutdown aborted the attempt, which then does not count. An at-most-once run ends as `unknown`. */
  interrupted(run: LiveRun): void {
    if (run.record.definition.policy.guarantee === 'at-most-once') return this.lost(run)
    if (run.record.tenure !== undefined && this.#context.host.diverts(run, { kind: 'interrupted' })) return
    this.#lifecycle.hooks.attemptEnded(run, 'returned', this.#context.now())
    if (run.steps !== undefined && run.steps.version > 0) run.steps.attemptStartedAt = run.startedAt
    requeueUnstarted(this.#lifecycle, run)
  }

  label(run: LiveRun): string {
    return this.#lifecycle.runId(run)
  }

  lateEnd(run: LiveRun, label: string, attempt: number, outcome: OutcomeMessage | undefined): void {
    this.#lifecycle.events.endedLate(run, label, attempt, outcome)
    // Without an outcome, the handler may still be running in a worker that has disconnected.
    if (outcome !== undefined) this.#lifecycle.steps.late.attemptEnded(run, attempt)
    this.#lifecycle.steps.cleanUps.attemptEnded(run)
    this.#lifecycle.hooks.attemptReleased(run)
  }

  onStepMessage(run: LiveRun, bytes: Uint8Array, isLate: boolean): void {
    this.#lifecycle.steps.onStepMessage(run, bytes, isLate)
  }

  onSupersededSteps(run: LiveRun, bytes: Uint8Array): void {
    this.#lifecycle.steps.onSupersededSteps(run, bytes)
  }

  progress(run: LiveRun, json: string): void {
    const at = this.#context.clock.now()
    const committed = this.#committedState(run)
    setProgress(run, json, at)
    if (committed !== run) setProgress(committed, json, at)
  }

  log(run: LiveRun, json: string): void {
    const { at, line } = JSON.parse(json) as { at: number; line: string }
    this.#attemptLog.line(run, { at, line })
    this.#context.events.record({ type: 'log', task: run.record.id, run: this.label(run), at, line })
  }

  noWorker(name: string, waiting: number): void {
    this.#context.events.record({ type: 'no-worker', name, waiting })
  }
}

/** True for a timeout (`undefined`) or a retryable error. An attempt that has hit a rate limit does not count. */
function isCountedFailure(outcome: OutcomeMessage | undefined): boolean {
  return (
    outcome === undefined || (outcome.kind === 'failed' && splitRetryHint(outcome.body).pauseMs === undefined)
  )
}
