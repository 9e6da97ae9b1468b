/**
 * Opens a run when an occurrence becomes due, unless the overlap policy skips it. The misfire policy decides which
 * occurrences still run after a period without a node or worker. Both decisions depend only on the task's record.
 */

import { type FreezeView, wasDelayedByFreeze, wasFrozenText } from '../../../model/task/controls/freeze.ts'
import {
  catchUp,
  isMissed,
  latestOccurrences,
  type MissedOccurrences,
} from '../../../model/task/policy/misfire.ts'
import type { Policy } from '../../../model/task/policy/policy.ts'
import { NEVER } from '../../../model/task/record.ts'
import { type Recurrence, recurrenceOf } from '../../../model/task/schedule/recurrence.ts'
import type { RecurringSchedule } from '../../../model/task/schedule/schedule.ts'
import { isDependencySchedule } from '../../../model/task/schedule/when.ts'
import type { ZoneLookup } from '../../../model/task/schedule/zone.ts'
import { isRunEnd, type RunEnd } from '../../../model/task/states.ts'
import {
  advanceSchedule,
  maxOccurrencesOf,
  openPrecreatedRun,
  openRun,
} from '../../../model/task/transitions.ts'
import { CLOCK_SKEW_TOLERANCE_MS } from '../../../ports/clock.ts'
import type { DueRun } from '../../dispatch/due-run.ts'
import { isUnwritten } from '../../store/record-writer.ts'
import { isQuarantined } from '../crashes/crash-marks.ts'
import { isCreatedEarly, type LiveRecord, LiveRun } from '../live-run.ts'
import { QUEUE_PAUSED_CAUSE } from '../task-pauses.ts'
import type { TaskCalendarRules } from './schedule-exceptions.ts'

interface OccurrenceParts {
  /** Returns the current time in fractional epoch ms. */
  readonly now: () => number
  /** The time zone rules. Defaults to the rules built into Node.js. */
  readonly zones: ZoneLookup | undefined
  /** Returns the most recent freeze, even if it has ended. */
  readonly freeze: () => FreezeView | undefined
  /** Returns when the latest pause of the queue ended or will end. */
  readonly queuePauseEnd: (name: string, tenant: string | undefined) => number
  /** Returns how much longer a 429 or a circuit breaker pauses the handler. */
  readonly limitPauseMs: (name: string, tenant: string | undefined) => number
  readonly exceptions: TaskCalendarRules
  /** Returns true if any worker has this handler. */
  readonly hasWorker: (name: string) => boolean
  /** If the handler's waiting tasks had no worker at `at`, returns when they got one, or Infinity. In epoch ms. */
  readonly withoutWorkerUntil: (name: string, at: number) => number | undefined
  /** Returns when this node acquired the range or began to load its tasks, whichever is later, in epoch ms. */
  readonly ownedSince: (range: number) => number
  /** Returns true if the task has been in the backlog since its last change. */
  readonly isInBacklog: (record: LiveRecord) => boolean
  /** Returns true if the scan of the due-time index has yet to pass the task. */
  readonly isUnscanned: (record: LiveRecord) => boolean
  /** Returns true if no worker allows the run's shell command. */
  readonly isForbidden: (run: LiveRun) => boolean
  /** Returns true if the occurrence has waited for a graceful change of members or schedulers. */
  readonly wasDelayedByHandover: (range: number, instant: number) => boolean
  /** Returns true while the previous scheduler's workers may still be connecting. A handler is then not missing yet. */
  readonly areWorkersReconnecting: () => boolean
  /** Reports occurrences that were missed because no node or worker was available. */
  readonly missed: (record: LiveRecord, missed: MissedOccurrences) => void
  /** Journals the task's schedule position, together with its unwritten runs. */
  readonly journalPosition: (record: LiveRecord) => void
  /** Lets the next engine tell an outage from a short restart (downtime.ts). */
  readonly keepHeartbeat: () => void
  /** Ends a run that never started. `why` is shown to users. */
  readonly end: (run: LiveRun, state: RunEnd, at: number, why: string) => void
  readonly cancelRun: (run: LiveRun, reason: 'overlap') => void
}

export type { MissedOccurrences }

export const OUTAGE_CAUSE = 'no node could run it in time'

/** Clock corrections smaller than this do not rewind a schedule. They only delay its next run. */
export const REWIND_MS_MIN = 10_000

export class Occurrences {
  readonly #openRunsMax: number
  readonly #parts: OccurrenceParts
  readonly #recurrences = new WeakMap<object, Recurrence>()
  /** For each due record whose handler has no worker, the time when this node started waiting for one. */
  readonly #waitingSince = new WeakMap<LiveRecord, number>()
  /** The occurrence with which a task entered the backlog. A new definition or an earlier run's end takes the task out. */
  readonly #deferredOccurrence = new WeakMap<LiveRecord, number>()
  /** Runs of recurring tasks that opened while no worker had the handler. */
  readonly #openedWithoutWorker = new WeakSet<DueRun>()

  /** `openRunsMax` is the maximum number of open runs per task. Further runs are skipped. */
  constructor(openRunsMax: number, parts: OccurrenceParts) {
    this.#openRunsMax = openRunsMax
    this.#parts = parts
  }

  /** Returns the task's recurrence without calendars and skips, or undefined for a one-off task. */
  recurrence({ definition }: Pick<LiveRecord, 'definition'>): Recurrence | undefined {
    if (!definition.recurring) return undefined
    let known = this.#recurrences.get(definition)
    if (known === undefined) {
      known = recurrenceOf(definition.schedule as RecurringSchedule, definition.id, this.#parts.zones)
      this.#recurrences.set(definition, known)
    }
    return known
  }

  /**
   * Returns true if the task's due runs may open. While no worker has the handler, at most one run opens, or none with
   * `misfire: 'skip'`. When a worker appears, the misfire policy applies as if the node had been down.
   */
  mayOpen(record: LiveRecord, now: number): boolean {
    const { queue, recurring, policy } = record.definition
    const isSkipped = policy.misfire.kind === 'skip'
    if (!recurring && !isSkipped) return true
    if (record.paused || record.nextAt > now || this.#parts.hasWorker(queue)) return true
    if (!isSkipped && this.#runsAwaitingWorker(record).length === 0) return true
    // Record when the wait for a worker began. Overwrite a time left over from an earlier occurrence, which another
    // node has handled since.
    if ((this.#waitingSince.get(record) ?? 0) < record.next) this.#waitingSince.set(record, now)
    return false
  }

  /**
   * Returns true if `misfire: 'skip'` drops the task's only due occurrence for being late. Such a task must not enter the
   * backlog, where it would count as having arrived on time.
   */
  isTooLate(record: LiveRecord, now: number): boolean {
    const { misfire } = record.definition.policy
    if (misfire.kind !== 'skip' || record.paused || now - record.nextAt <= misfire.afterMs) return false
    const following = this.#followingOf(record)
    return following === record.next || following > now
  }

  /**
   * Returns true if a task with `misfire: 'skip'` is in the backlog, and a queue with room would have opened its next
   * occurrence in time. The start rules then apply freezes and pauses to the run, as they do to any queued run.
   */
  wasOnTime(record: LiveRecord): boolean {
    const { definition, next } = record
    const { misfire } = definition.policy
    if (misfire.kind !== 'skip') return false
    const hasWaited = this.#parts.isInBacklog(record) || this.#deferredOccurrence.get(record) === next
    if (!hasWaited && !this.#isLateOnlyByScan(record)) return false
    const arrivedAt = Math.max(next, definition.madeAt, this.#parts.ownedSince(record.range))
    const servedAt = this.#parts.withoutWorkerUntil(definition.queue, arrivedAt)
    return (servedAt ?? next) - next <= misfire.afterMs
  }

  /** Returns true if the occurrence was on time at the restart or the takeover, and has waited for the scan since. */
  #isLateOnlyByScan(record: LiveRecord): boolean {
    const { now, ownedSince, isUnscanned } = this.#parts
    const { definition, next, range } = record
    const lastAt = next + definition.policy.misfire.afterMs
    if (now() <= lastAt || !isUnscanned(record)) return false
    const since = ownedSince(range)
    return Math.max(next, definition.madeAt) <= since && since <= lastAt
  }

  /** Returns true if the task's due runs open before the task enters the backlog, so that they can be stored. */
  opensWithoutRoom(record: LiveRecord, now: number): boolean {
    const { name, tenant, policy } = record.definition
    if (policy.misfire.kind !== 'skip') return false
    // The occurrences that a long pause drops are reported together when it ends.
    const pausedUntil = Math.max(this.#parts.freeze()?.until ?? 0, this.#parts.queuePauseEnd(name, tenant))
    return pausedUntil - now <= policy.misfire.afterMs && this.mayOpen(record, now)
  }

  /**
   * Stores the new runs that the misfire policy could drop. Otherwise, the next owner would open them again, and would
   * count their wait in the queue as downtime.
   */
  storeDroppableRuns(record: LiveRecord): void {
    if (!hasDroppableRuns(record)) return
    // The next owner may not know this pause, which is downtime.
    const { name, tenant, policy } = record.definition
    if (this.#parts.limitPauseMs(name, tenant) > policy.misfire.afterMs) return
    if (record.runs.some(isUnwritten)) this.#parts.journalPosition(record)
    this.#parts.keepHeartbeat()
  }

  /** Called when the task enters the backlog. */
  deferred(record: LiveRecord, now: number): void {
    if (record.runs.length > 0 && record.nextAt <= now) this.#deferredOccurrence.set(record, record.next)
  }

  /** Called before the task gets a new definition, which the backlog would not recognize. */
  redefining(record: LiveRecord): void {
    if (this.wasOnTime(record)) this.#deferredOccurrence.set(record, record.next)
  }

  #followingOf(record: LiveRecord): number {
    const recurrence = this.#effectiveRecurrence(record)
    return recurrence === undefined ? NEVER : this.#nextAfter(record, recurrence, record.next)
  }

  #effectiveRecurrence(record: LiveRecord): Recurrence | undefined {
    const { exceptions } = this.#parts
    return record.definition.hasExtendedSchedule ? exceptions.recurrence(record) : this.recurrence(record)
  }

  /** Opens or skips the task's occurrences that are due by `now`. If the task `wasOnTime`, its wait is not downtime. */
  openDueRuns(record: LiveRecord, now: number, wasOnTime: boolean): void {
    const { policy, hasExtendedSchedule } = record.definition
    const { exceptions } = this.#parts
    if (hasExtendedSchedule && !exceptions.isDue(record, now, wasOnTime)) return
    if (wasOnTime && this.isTooLate(record, now)) {
      this.#waitingSince.delete(record)
      return this.#openRun(record, record.next, this.#followingOf(record))
    }
    const recurrence = this.#effectiveRecurrence(record)
    // If an earlier run is still queued because no worker was up, apply the misfire policy to it together with the
    // occurrences missed since.
    const mayHaveWaited = recurrence !== undefined || policy.misfire.kind === 'skip'
    let waitingSince = mayHaveWaited ? this.#waitingSince.get(record) : undefined
    if (waitingSince !== undefined) this.#waitingSince.delete(record)
    if (waitingSince !== undefined && this.#parts.areWorkersReconnecting() && this.#mayRunLate(record, now))
      waitingSince = undefined
    if (recurrence !== undefined && waitingSince !== undefined && this.#runsAwaitingWorker(record).length > 0)
      return this.#catchUp(record, recurrence, now, waitingSince)
    if (recurrence === undefined) {
      const late = now - record.next
      if (late > policy.misfire.afterMs && policy.misfire.kind === 'skip' && !hasMessageForNext(record))
        return this.#missOneShot(record, now, waitingSince)
      this.#openRun(record, record.next, NEVER)
      return
    }
    while (record.nextAt <= now && !record.gone) {
      const instant = record.next
      const following = this.#nextAfter(record, recurrence, instant)
      if (
        isMissed(instant, following, now, policy) &&
        !hasMessageForNext(record) &&
        (waitingSince !== undefined || !this.#mayRunLate(record, now))
      )
        return this.#catchUp(record, recurrence, now, waitingSince)
      this.#openRun(record, instant, following)
      if (hasExtendedSchedule && record.nextAt <= now && !record.gone && !exceptions.isDue(record, now))
        return
    }
  }

  /** A handover is not downtime, so an occurrence that it has delayed runs even if the next one is due too. */
  #mayRunLate({ definition, range, next }: LiveRecord, now: number): boolean {
    const { freeze, queuePauseEnd, wasDelayedByHandover } = this.#parts
    return (
      !isMissed(next, NEVER, now, definition.policy) &&
      wasDelayedByHandover(range, next) &&
      !wasDelayedByFreeze(freeze(), next, now) &&
      queuePauseEnd(definition.name, definition.tenant) <= next
    )
  }

  /** Opens the run of a one-off task, however late it is. */
  openOneOff(record: LiveRecord): void {
    this.#openRun(record, record.next, NEVER)
  }

  /** Opens the run of a `when` task with the given scheduled time. */
  open(record: LiveRecord, instant: number): void {
    this.#openRun(record, instant, this.#nextAfter(record, this.recurrence(record) as Recurrence, instant))
  }

  /**
   * Returns the value to store as the record's `next`: the following occurrence, or the next check for an extended
   * schedule.
   */
  #nextToStore(record: LiveRecord, instant: number, following: number, opened = 0): number {
    const { definition, fired } = record
    const storesCheckTime =
      definition.hasExtendedSchedule &&
      following > instant &&
      fired + opened < maxOccurrencesOf(definition.schedule)
    return storesCheckTime ? this.#parts.exceptions.nextCheckAt(record, instant) : following
  }

  /**
   * Returns the occurrence after `instant`. An interval from completion returns `instant`, because its next time is
   * unknown until the run ends.
   */
  #nextAfter(record: LiveRecord, recurrence: Recurrence, instant: number): number {
    const { schedule } = record.definition
    if (schedule.kind === 'at') return NEVER
    if (schedule.max !== undefined && record.fired + 1 >= schedule.max) return NEVER
    if (schedule.kind === 'every' && schedule.from === 'completion') return instant
    return recurrence.next(instant) ?? NEVER
  }

  #catchUp(record: LiveRecord, recurrence: Recurrence, now: number, waitingSince: number | undefined): void {
    const { policy, schedule } = record.definition
    const why = this.#whyMissed(record, this.#nextAfter(record, recurrence, record.next), waitingSince)
    if (schedule.kind === 'every' && schedule.from === 'completion') {
      // At most one occurrence can be missed, because the next one depends on its completion.
      if (policy.misfire.kind !== 'skip')
        return this.#openRun(record, record.next, this.#nextAfter(record, recurrence, record.next))
      const first = record.next
      advanceSchedule(record, record.lastAt, recurrence.next(now) ?? NEVER)
      return this.#parts.missed(record, { count: 1, from: first, to: first, why })
    }
    const first = record.next
    const plan = catchUp(recurrence, first, now, policy)
    const most = policy.misfire.kind === 'all' ? policy.misfire.max : 1
    const awaitingWorker = this.#runsAwaitingWorker(record).filter(run => !hasMessage(run))
    for (const run of awaitingWorker.slice(0, Math.max(0, awaitingWorker.length + plan.run.length - most)))
      this.#parts.end(run, 'missed', now, why)
    for (const instant of plan.run) {
      if (record.gone || record.next === NEVER) return
      this.#openRun(record, instant, this.#nextAfter(record, recurrence, instant))
    }
    if (record.next === NEVER) return
    advanceSchedule(record, plan.lastAt, this.#nextToStore(record, plan.lastAt, plan.next))
    if (plan.missed <= 0) return
    const [firstRun] = plan.run
    const lastWithoutRun =
      firstRun === undefined ? undefined : latestOccurrences(recurrence, first, firstRun - 1, 1)[0]
    const until = plan.next - first > REWIND_MS_MIN ? (firstRun ?? plan.lastAt) : undefined
    this.#parts.missed(record, {
      count: plan.missed,
      from: first,
      to: plan.lastAt,
      lastWithoutRun,
      until,
      why,
    })
  }

  #missOneShot(record: LiveRecord, now: number, waitingSince: number | undefined): void {
    const run = new LiveRun(record, record.next, false)
    const why = this.#whyMissed(record, NEVER, waitingSince)
    advanceSchedule(record, run.instant, NEVER)
    record.addRun(run)
    this.#parts.end(run, 'missed', now, why)
  }

  /**
   * Explains a misfire. If this node saw the occurrence on time, the handler was missing. Otherwise, the mesh was
   * frozen or no node was available.
   */
  #whyMissed({ definition, next }: LiveRecord, following: number, waitingSince: number | undefined): string {
    const { queue, policy } = definition
    const wasInTime =
      waitingSince !== undefined && waitingSince >= next && !isMissed(next, following, waitingSince, policy)
    const freeze = this.#parts.freeze()
    const wasPaused = this.#parts.queuePauseEnd(definition.name, definition.tenant) > next
    const downtime = wasPaused ? QUEUE_PAUSED_CAUSE : OUTAGE_CAUSE
    const otherwise = wasDelayedByFreeze(freeze, next, this.#parts.now()) ? wasFrozenText(freeze) : downtime
    const cause = wasInTime ? `no process with a handler "${queue}" was up` : otherwise
    return `${cause}, and misfire is "${policy.misfire.kind}"`
  }

  /** Opens a run for the occurrence, or skips it if the overlap policy requires. */
  #openRun(record: LiveRecord, instant: number, following: number): void {
    const { hasWorker, journalPosition } = this.#parts
    const next = record.definition.hasExtendedSchedule
      ? this.#nextToStore(record, instant, following, 1)
      : following
    const early = record.runs.length === 0 ? undefined : earlyRun(record, instant)
    const run = early ?? new LiveRun(record, instant, false)
    if (early !== undefined) openPrecreatedRun(record, early, next)
    else if (!openRun(record, run, next)) return journalPosition(record)
    const { recurring, queue } = record.definition
    if (recurring && !hasWorker(queue)) this.#openedWithoutWorker.add(run)
    if (record.runs.length <= 1) return
    if (this.#followsForbiddenRun(record, run))
      this.#parts.end(
        run,
        'skipped',
        this.#parts.now(),
        'an earlier run was waiting for a process that allows the command',
      )
    else this.#applyOverlapPolicy(record, run)
  }

  /** Only one run waits for a process that allows its command. Otherwise, a returning host would start them all together. */
  #followsForbiddenRun({ definition, runs }: LiveRecord, run: LiveRun): boolean {
    return (
      definition.policy.misfire.kind !== 'all' &&
      this.#parts.isForbidden(run) &&
      runs.some(other => other !== run && other.state === 'queued')
    )
  }

  /** Applies the overlap policy to a run that opened while the task had other runs. */
  #applyOverlapPolicy(record: LiveRecord, run: LiveRun): void {
    const { now, end, cancelRun } = this.#parts
    const { policy } = record.definition
    const open = record.runs.filter(each => each !== run && !isRunEnd(each.state))
    if (open.length === 0) return
    // A queued run with an earlier attempt counts as in flight, because it only lost its worker or process.
    const waiting = open.some(each => each.state === 'queued' && each.attempt === 0)
    const isSkipped =
      policy.overlap === 'skip' ||
      (policy.overlap === 'queue-one' && waiting) ||
      // Cancelling a quarantined run would discard the evidence that the task crashes its process.
      (policy.overlap === 'cancel-old' && open.some(isQuarantined)) ||
      open.length >= this.#openRunsMax
    if (isSkipped) end(run, 'skipped', now(), whySkipped(policy, open))
    else if (policy.overlap === 'cancel-old') for (const old of open) cancelRun(old, 'overlap')
  }

  /**
   * Returns the task's next occurrence after a run ends. An interval from completion can be computed only at this
   * point.
   */
  nextAfterEnd({ record, manual }: LiveRun, at: number): number {
    const { definition, next, lastAt, cancelled } = record
    if (!definition.recurring || manual || next > lastAt || cancelled) return next
    // `at` comes from the worker, whose clock may be fast.
    const now = this.#parts.now()
    const endedAt = at > now + CLOCK_SKEW_TOLERANCE_MS ? now : at
    return this.recurrence(record)?.next(Math.max(lastAt, Math.floor(endedAt))) ?? NEVER
  }

  /** Runs that opened while no worker had the handler, and that have not been started since. */
  wasOpenedWithoutWorker(run: DueRun): boolean {
    return this.#openedWithoutWorker.has(run)
  }

  #runsAwaitingWorker({ runs }: LiveRecord): LiveRun[] {
    return runs.filter(
      run => run.state === 'queued' && run.attempt === 0 && this.#openedWithoutWorker.has(run),
    )
  }
}

/** Policies other than `skip` drop an occurrence only in favour of a later one. */
export function hasDroppableRuns({ runs, definition }: LiveRecord): boolean {
  if (definition.policy.misfire.kind === 'skip') return true
  return runs.length > 1 && runs.filter(({ state }) => state === 'queued').length > 1
}

/** Finds the run that was created ahead of this occurrence to hold a message. */
function earlyRun({ runs }: LiveRecord, instant: number): LiveRun | undefined {
  return runs.find(each => each.instant === instant && isCreatedEarly(each))
}

/** The misfire policy spares such an unstarted run, because a later occurrence would not receive the message. */
function hasMessage({ steps }: LiveRun): boolean {
  return steps !== undefined
}

function hasMessageForNext(record: LiveRecord): boolean {
  return earlyRun(record, record.next) !== undefined
}

// --- Misfire and overlap policies for queued runs

/** Returns true if the misfire policy drops an unstarted run after downtime that lasted until `until`. */
export function isDroppedByMisfire(run: LiveRun, until: number): boolean {
  const { record, instant } = run
  if (until <= instant || isUserRequested(run) || hasMessage(run)) return false
  const { policy, schedule } = record.definition
  // These runs are expected to start long after their scheduled time.
  if ((policy.backfill ?? policy.calendars) !== undefined || isDependencySchedule(schedule)) return false
  const later = record.runs.filter(
    each =>
      each.instant > instant &&
      each.instant <= until &&
      !each.manual &&
      !isCreatedEarly(each) &&
      record.isOpen(each),
  )
  if (!isMissed(instant, later[0]?.instant ?? NEVER, until, policy)) return false
  return later.length >= { skip: 0, once: 1, all: policy.misfire.max }[policy.misfire.kind]
}

/** Returns true if another run of the task must end before this one starts. */
export function isBlockedByOverlap(run: LiveRun): boolean {
  const { runs } = run.record
  // Most tasks have one run. The search is a separate function, so that its closures are not allocated for them.
  return !(runs.length === 1 && runs[0] === run) && hasBlockingRun(run)
}

function hasBlockingRun(run: LiveRun): boolean {
  const { runs, definition } = run.record
  const { overlap } = definition.policy
  if (overlap === 'allow') return false
  // An at-most-once or exactly-once run in the `running` state is active even if this node did not dispatch it. It was
  // started under an earlier ownership term.
  const isActive = ({ place, isFenced, state }: LiveRun): boolean =>
    place !== 'idle' || (isFenced && state === 'running')
  // Several runs can be queued under an earlier policy. The first one to leave the queue starts.
  const isBehind = ({ place }: LiveRun): boolean => run.place === 'queued' && place === 'queued'
  // A run with the `on` option is suspended while the handler executes on the hosts.
  const isOnHosts = (other: LiveRun): boolean =>
    definition.policy.on !== undefined && run.attempt === 0 && other.attempt > 0 && run.record.isOpen(other)
  const others = runs.filter(
    other => other !== run && ((isActive(other) && !isBehind(other)) || isOnHosts(other)),
  )
  if (overlap === 'queue-one') return others.length > 0
  // Overlapping runs can remain from a definition with another policy. Manual runs and retries neither wait nor block
  // others.
  return !isUserRequested(run) && others.some(other => !isUserRequested(other))
}

/** Explains to users why a run was skipped. `open` lists the task's unfinished runs, oldest first. */
function whySkipped({ overlap }: Policy, open: readonly LiveRun[]): string {
  const [first] = open as readonly [LiveRun, ...LiveRun[]]
  const due = new Date(first.instant).toISOString()
  const before = `the run scheduled for ${due} ${STATE_TEXT[first.state] ?? 'had not finished'}`
  if (overlap === 'skip' || overlap === 'queue-one') return `${before}, and overlap is "${overlap}"`
  if (overlap === 'cancel-old' && open.some(isQuarantined))
    return 'an earlier run was quarantined after repeated crashes'
  return `${open.length} runs of the task had not finished, the oldest scheduled for ${due}`
}

const STATE_TEXT: Readonly<Partial<Record<LiveRun['state'], string>>> = {
  queued: 'had not started',
  running: 'was still running',
  waiting: 'was waiting in a step',
  retrying: 'was waiting for a retry',
}

export function isUserRequested({ manual, retryRound }: LiveRun): boolean {
  return manual || retryRound > 0
}
