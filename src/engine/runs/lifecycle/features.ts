/**
 * Attaches calendars, FIFO order, quarantine, workflow steps, `when`, `onFailure` and history to the lifecycle's hooks. The features
 * are called directly and in a fixed order, so a task that does not use a feature pays only for one check.
 *
 * Freezes and limits need no hook, because they hold runs back in the dispatcher's queues.
 */

import {
  encodeFailureHook,
  type Failure,
  mayHaveFailureHook,
} from '../../../model/task/failures/failure-hook.ts'
import { NEVER, NO_BYTES } from '../../../model/task/record.ts'
import type { RunEnd } from '../../../model/task/states.ts'
import type { AttemptNote } from '../../store/history/attempt-notes.ts'
import { eraseCrashMark } from '../crashes/crash-marks.ts'
import { countPoisonRuns } from '../crashes/poison-schedules.ts'
import { isCreatedEarly, type LiveRecord, type LiveRun } from '../live-run.ts'
import { Occurrences } from '../schedules/occurrences.ts'
import { QuietHours } from '../schedules/quiet-hours.ts'
import { TaskCalendarRules } from '../schedules/schedule-exceptions.ts'
import type { MajorityGate } from '../start-rules/majority-gate.ts'
import { createStartRules, isUnrestricted } from '../start-rules/rules.ts'
import { StartRules } from '../start-rules/start-rules.ts'
import { StepRecorder } from '../steps/steps.ts'
import { parseStoredJson } from '../views.ts'
import { TaskDependencies } from '../when/when.ts'
import type { FeatureLifecycle } from './feature-lifecycle.ts'
import type { RunHooks } from './hooks.ts'
import type { RunContext } from './host.ts'
import { RunReporter } from './reporter.ts'

export class Features implements RunHooks {
  readonly reporter: RunReporter
  readonly steps: StepRecorder
  readonly when: TaskDependencies
  readonly exceptions: TaskCalendarRules
  readonly quietHours: QuietHours
  readonly startRules: StartRules
  readonly #context: RunContext
  readonly #majority: MajorityGate

  constructor(lifecycle: FeatureLifecycle) {
    const { context, options } = lifecycle
    this.#context = context
    this.#majority = lifecycle.majority
    this.reporter = new RunReporter(lifecycle)
    this.steps = new StepRecorder(lifecycle, context, options.deadMs)
    this.when = new TaskDependencies(lifecycle, context)
    this.quietHours = new QuietHours(lifecycle)
    this.startRules = new StartRules(lifecycle, createStartRules(lifecycle, this.quietHours))
    this.exceptions = createExceptions(lifecycle, this.steps)
  }

  unownedTaskLoaded(record: LiveRecord): void {
    const { host, now, ownership } = this.#context
    if (record.definition.hasExtendedSchedule) this.exceptions.prefetchCalendars(record)
    else if (record.definition.policy.calendars !== undefined) host.calendars.known()
    // An at-most-once or exactly-once task cannot run until Raft confirms the new owner. Reserve its FIFO position now,
    // so that later tasks do not overtake it.
    if (record.definition.policy.inOrder === true && ownership().owns(record.range))
      host.recordCache.admitOrdered(record, now())
  }

  tryHandleRecord(record: LiveRecord, now: number, wasOnTime: boolean): boolean {
    const { definition } = record
    if (definition.hasExtendedSchedule || definition.policy.calendars !== undefined)
      this.exceptions.calendars.warnIfMissing(definition)
    // Also release the run of a task whose new definition has no calendars.
    if (record.runs.length > 0) this.quietHours.release(record, now)
    return (
      // Other tasks may wait in the held queues and in the backlog, because no policy ends their runs.
      (!isUnrestricted(record) && this.#majority.tryPostpone(record, now)) ||
      this.steps.barrier.tryPostpone(record, now) ||
      this.steps.tryHandleRecord(record) ||
      (record.definition.hasExtendedSchedule && this.exceptions.tryHandleRecord(record, now, wasOnTime))
    )
  }

  dueBy(record: LiveRecord, now: number, isPastDeadline: boolean): number | undefined {
    if (record.definition.policy.inOrder !== true) return now
    const { recordCache } = this.#context.host
    if (!isPastDeadline && !recordCache.admitOrdered(record, now)) return undefined
    // Usually this returns `now`. If the clock was set back, it returns a later time so that an already due task stays
    // due.
    return recordCache.orderedTasks.dueCheckTimeFor(record, now)
  }

  mayStart(run: LiveRun): boolean {
    const { takeover, recovery, recordCache } = this.#context.host
    const { inOrder, startWithinMs } = run.record.definition.policy
    // `dueBy` lets a task past its deadline skip its FIFO sequence, but only to end the missed occurrence.
    const mayBeOutOfTurn = inOrder === true && startWithinMs !== undefined
    if (mayBeOutOfTurn && !recordCache.admitOrdered(run.record, this.#context.now())) return false
    return !takeover.mayHaveBegun(run) && !this.startRules.tryHold(run) && recovery.prepare(run)
  }

  attemptEnded(run: LiveRun, end: AttemptNote['end'], at: number, error?: string): void {
    this.reporter.attemptLog.attemptEnded(run, end, at, error)
  }

  attemptSuspended(run: LiveRun): void {
    eraseCrashMark(run)
    this.steps.suspendRun(run)
  }

  attemptCancelling(run: LiveRun): void {
    if (run.record.definition.policy.inOrder === true)
      this.#context.host.recordCache.orderedTasks.awaitAttempt(run)
  }

  attemptReleased(run: LiveRun): void {
    if (run.record.definition.policy.inOrder === true)
      this.#context.host.recordCache.orderedTasks.attemptReleased(run)
  }

  isAwaited(record: LiveRecord): boolean {
    return this.when.isAwaited(record)
  }

  runEnding(run: LiveRun, state: RunEnd, at: number, body: Uint8Array): readonly Uint8Array[] {
    let followUps = this.steps.noticesOf(run, state, body)
    if (state === 'failed' || state === 'unknown')
      followUps = [...followUps, ...this.#failureHookOf(run, state, body)]
    return this.isAwaited(run.record)
      ? [...followUps, ...this.when.markersForEnd(run, state, at, body)]
      : followUps
  }

  #failureHookOf(run: LiveRun, state: Failure['state'], body: Uint8Array): Uint8Array[] {
    const { definition } = run.record
    const hook = this.#context.host.dispatcher.defaults.failureHookOf(definition)
    if (hook === undefined || !mayHaveFailureHook(definition)) return []
    const error = parseStoredJson(body) as Failure['error']
    return [encodeFailureHook(hook, run.record, run, { state, error }, this.#context.now())]
  }

  runEnded(run: LiveRun, isLast: boolean): void {
    this.reporter.runEnded(run, isLast)
    if (!isLast) countPoisonRuns(this.#context, run)
  }

  taskReplacing(record: LiveRecord): void {
    if (record.definition.policy.inOrder === true) this.#context.host.recordCache.orderedTasks.remove(record)
  }

  taskCancelling(record: LiveRecord): void {
    // Cancelling records a run at `next`. For tasks with calendars, `next` is only the time of the next check, so
    // replace it with the real occurrence first.
    if (record.definition.hasExtendedSchedule && record.nextAt !== NEVER)
      record.next = this.exceptions.earlyRunAt(record)
  }

  taskCancelled(record: LiveRecord, runs: readonly LiveRun[]): readonly Uint8Array[] {
    const marks = this.when.unsubscribeMarkers(record)
    return [...marks, ...runs.flatMap(run => this.steps.noticesOf(run, 'cancelled', NO_BYTES))]
  }
}

/** Connects the misfire and overlap policies to the lifecycle. */
export function createOccurrences(lifecycle: FeatureLifecycle): Occurrences {
  const { context, exceptions, missedRuns, cancellation } = lifecycle
  return new Occurrences(lifecycle.options.openRunsMax, {
    ...context,
    exceptions,
    freeze: () => context.host.freeze.latest,
    queuePauseEnd: (name, tenant) => context.host.limits.queuePauses.endOf(name, tenant),
    limitPauseMs: (name, tenant) => context.host.limits.pauseEndMs(name, tenant),
    hasWorker: name => lifecycle.dispatcher.hasWorker(name),
    withoutWorkerUntil: (name, at) => lifecycle.dispatcher.queues.withoutWorkerUntil(name, at),
    ownedSince: range =>
      Math.max(context.now() - context.ownership().ownedForMs(range), context.host.recordCache.startedAt),
    isUnscanned: record => context.host.recordCache.isUnscanned(record),
    isInBacklog: record => context.host.recordCache.backlog.hasWaited(record),
    isForbidden: run => lifecycle.dispatcher.isForbidden(run),
    wasDelayedByHandover: (range, instant) =>
      context.ownership().wasDelayedByRebalancing(context.now() - instant) &&
      !context.host.recovery.possibleStarts.wasOwnerLostSince(range, instant),
    areWorkersReconnecting: () => context.ownership().areWorkersReconnecting,
    missed: (record, missed) => missedRuns.recordMisfires(record, missed),
    journalPosition: record => context.store.updated(record, { times: true }),
    keepHeartbeat: () => context.host.downtime.keepHeartbeat(),
    end: (run, state, at, why) => missedRuns.endUnstarted(run, state, at, why),
    cancelRun: (run, reason) => cancellation.cancelRun(run, reason),
  })
}

function createExceptions(lifecycle: FeatureLifecycle, steps: StepRecorder): TaskCalendarRules {
  const { context } = lifecycle
  return new TaskCalendarRules({
    ...context,
    calendars: context.host.calendars,
    baseRecurrence: definition => lifecycle.occurrences.recurrence({ definition })!,
    settle: record => lifecycle.settle(record),
    onAdvanced: (record, excluded) => lifecycle.missedRuns.recordExcluded(record, excluded),
    skipRun: (run, why, code = 'calendar') =>
      lifecycle.missedRuns.endUnstarted(run, 'skipped', context.now(), why, code),
    moveEarlyRun: run => {
      const messages = steps.movableMessagesOf(run.record.runs.filter(isCreatedEarly))
      lifecycle.cancellation.cancelRun(run, 'replaced')
      if (!run.record.gone) steps.transferMessages(run.record, messages)
    },
  })
}
