/**
 * A scheduled instant is reached: its run opens, unless the overlap policy skips it. Of instants that passed without a node or
 * a worker the misfire policy says which are still carried out. All of it is decided from the record.
 */

import { type FreezeView, wasFrozenText, wasHeldBy } from '../../model/task/freeze.ts'
import { catchUp, isMissed, latestUpTo, type Missed } from '../../model/task/misfire.ts'
import type { Policy } from '../../model/task/policy.ts'
import { NEVER } from '../../model/task/record.ts'
import { type Recurrence, recurrenceOf } from '../../model/task/schedule/recurrence.ts'
import type { RecurringSchedule } from '../../model/task/schedule/schedule.ts'
import type { Zones } from '../../model/task/schedule/zone.ts'
import { isRunEnd, type RunEnd } from '../../model/task/states.ts'
import { maxOf, openEarly, openRun, passOver } from '../../model/task/transitions.ts'
import { CLOCKS_APART_MS } from '../../ports/clock.ts'
import type { TaskExceptions } from './exceptions.ts'
import { isEarly, type LiveRecord, LiveRun } from './live-run.ts'

interface OccurrenceParts {
  /** Epoch ms with a fraction. */
  readonly now: () => number
  /** Undefined: those of this Node. */
  readonly zones: Zones | undefined
  /** The latest one. */
  readonly freeze: () => FreezeView | undefined
  readonly exceptions: TaskExceptions
  /** A worker has this handler. */
  readonly isServed: (name: string) => boolean
  /** Instants of the record were passed over, as `why` says: no node, or no worker. */
  readonly missed: (record: LiveRecord, missed: Missed) => void
  /** An instant was reached, and the record has its run already. */
  readonly passed: (record: LiveRecord) => void
  /** `why`, for people: it never began. */
  readonly end: (run: LiveRun, state: RunEnd, at: number, why: string) => void
  readonly cancelRun: (run: LiveRun, reason: 'overlap') => void
}

export type { Missed }

/** A clock that was ahead by less than this only delays a schedule, ms. */
export const REWIND_MS_MIN = 10_000

export class Occurrences {
  readonly #openRunsMax: number
  readonly #parts: OccurrenceParts
  readonly #recurrences = new WeakMap<object, Recurrence>()
  /** Records with an instant that is due, whose handler no worker has: since when this node has waited for one with it. */
  readonly #held = new WeakMap<LiveRecord, number>()
  /** Runs of recurring tasks that opened while no worker had the handler. */
  readonly #unserved = new WeakSet<LiveRun>()

  /** `openRunsMax`: most open runs of one task; further ones are skipped. */
  constructor(openRunsMax: number, parts: OccurrenceParts) {
    this.#openRunsMax = openRunsMax
    this.#parts = parts
  }

  /** Without calendars and skips; undefined for a one-shot. */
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
   * The runs that are due may open. While no worker has the handler at most one of them waits, or none if the policy skips late
   * ones: the misfire policy decides once a worker comes, as after a time in which the node was down.
   */
  mayOpen(record: LiveRecord, now: number): boolean {
    const { queue, recurring, policy } = record.definition
    const isSkipped = policy.misfire.kind === 'skip'
    if (!recurring && !isSkipped) return true
    if (record.paused || record.nextAt > now || this.#parts.isServed(queue)) return true
    if (!isSkipped && this.#unseenOf(record).length === 0) return true
    // Of an earlier instant, which another node has taken up meanwhile, it says nothing.
    if ((this.#held.get(record) ?? 0) < record.next) this.#held.set(record, now)
    return false
  }

  /** The scheduled instant has come. */
  reached(record: LiveRecord, now: number): void {
    const { policy, hasExtendedSchedule } = record.definition
    const { exceptions } = this.#parts
    if (hasExtendedSchedule && !exceptions.isDue(record, now)) return
    const recurrence = hasExtendedSchedule ? exceptions.recurrence(record) : this.recurrence(record)
    // A run waited for its handler: it is one of those that were missed.
    const heldAt = this.#held.get(record)
    if (heldAt !== undefined) this.#held.delete(record)
    if (recurrence !== undefined && heldAt !== undefined && this.#unseenOf(record).length > 0)
      return this.#catchUp(record, recurrence, now, heldAt)
    if (recurrence === undefined) {
      const late = now - record.next
      if (late > policy.misfire.afterMs && policy.misfire.kind === 'skip')
        return this.#missOneShot(record, now, heldAt)
      this.#open(record, record.next, NEVER)
      return
    }
    while (record.nextAt <= now && !record.gone) {
      const instant = record.next
      const following = this.#nextAfter(record, recurrence, instant)
      if (isMissed(instant, following, now, policy)) return this.#catchUp(record, recurrence, now, heldAt)
      this.#open(record, instant, following)
      if (hasExtendedSchedule && record.nextAt <= now && !record.gone && !exceptions.isDue(record, now))
        return
    }
  }

  /** What a task with `when` waits for has come, at that instant. */
  open(record: LiveRecord, instant: number): void {
    this.#open(record, instant, this.#nextAfter(record, this.recurrence(record) as Recurrence, instant))
  }

  /** What is stored as the record's `next`, where `following` comes after `instant`. */
  #stored(record: LiveRecord, instant: number, following: number, opened = 0): number {
    const { definition, fired } = record
    const isLook =
      definition.hasExtendedSchedule && following > instant && fired + opened < maxOf(definition.schedule)
    return isLook ? this.#parts.exceptions.lookAfter(record, instant) : following
  }

  /** The instant after `instant`; for a schedule from completion it is not known before the run has ended. */
  #nextAfter(record: LiveRecord, recurrence: Recurrence, instant: number): number {
    const { schedule } = record.definition
    if (schedule.kind === 'at') return NEVER
    if (schedule.max !== undefined && record.fired + 1 >= schedule.max) return NEVER
    if (schedule.kind === 'every' && schedule.from === 'completion') return instant
    return recurrence.next(instant) ?? NEVER
  }

  #catchUp(record: LiveRecord, recurrence: Recurrence, now: number, heldAt: number | undefined): void {
    const { policy, schedule } = record.definition
    const why = this.#whyMissed(record, this.#nextAfter(record, recurrence, record.next), heldAt)
    if (schedule.kind === 'every' && schedule.from === 'completion') {
      // At most one instant is missed: the next one depends on its end.
      if (policy.misfire.kind !== 'skip')
        return this.#open(record, record.next, this.#nextAfter(record, recurrence, record.next))
      const first = record.next
      passOver(record, record.lastAt, recurrence.next(now) ?? NEVER)
      return this.#parts.missed(record, { count: 1, from: first, to: first, why })
    }
    const first = record.next
    const plan = catchUp(recurrence, first, now, policy)
    const most = policy.misfire.kind === 'all' ? policy.misfire.max : 1
    const unseen = this.#unseenOf(record)
    for (const run of unseen.slice(0, Math.max(0, unseen.length + plan.run.length - most)))
      this.#parts.end(run, 'missed', now, why)
    for (const instant of plan.run) {
      if (record.gone || record.next === NEVER) return
      this.#open(record, instant, this.#nextAfter(record, recurrence, instant))
    }
    if (record.next === NEVER) return
    passOver(record, plan.lastAt, this.#stored(record, plan.lastAt, plan.next))
    if (plan.missed <= 0) return
    const [firstRun] = plan.run
    const lastWithoutRun =
      firstRun === undefined ? undefined : latestUpTo(recurrence, first, firstRun - 1, 1)[0]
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

  #missOneShot(record: LiveRecord, now: number, heldAt: number | undefined): void {
    const run = new LiveRun(record, record.next, false)
    const why = this.#whyMissed(record, NEVER, heldAt)
    passOver(record, run.instant, NEVER)
    record.addRun(run)
    this.#parts.end(run, 'missed', now, why)
  }

  /** Where this node looked at the instant in time, only the handler was missing: before its own start, or a takeover, no node did. */
  #whyMissed({ definition, next }: LiveRecord, following: number, heldAt: number | undefined): string {
    const { queue, policy } = definition
    const wasInTime = heldAt !== undefined && heldAt >= next && !isMissed(next, following, heldAt, policy)
    const freeze = this.#parts.freeze()
    const otherwise = wasHeldBy(freeze, next, this.#parts.now())
      ? wasFrozenText(freeze)
      : 'no node could run it in time'
    const who = wasInTime ? `no process with a handler "${queue}" was up` : otherwise
    return `${who}, and misfire is "${policy.misfire.kind}"`
  }

  /** Opens a run for the instant, or skips it, as the task's overlap policy says. */
  #open(record: LiveRecord, instant: number, following: number): void {
    const { isServed, passed } = this.#parts
    const next = record.definition.hasExtendedSchedule
      ? this.#stored(record, instant, following, 1)
      : following
    const early = record.runs.length === 0 ? undefined : earlyRun(record, instant)
    const run = early ?? new LiveRun(record, instant, false)
    if (early !== undefined) openEarly(record, early, next)
    else if (!openRun(record, run, next)) return passed(record)
    const { recurring, queue } = record.definition
    if (recurring && !isServed(queue)) this.#unserved.add(run)
    if (record.runs.length > 1) this.#overlap(record, run)
  }

  /** The run was opened beside others. */
  #overlap(record: LiveRecord, run: LiveRun): void {
    const { now, end, cancelRun } = this.#parts
    const { policy } = record.definition
    const open = record.runs.filter(each => each !== run && !isRunEnd(each.state))
    if (open.length === 0) return
    // A run that was started before, and lost its worker or its process, is the one under way.
    const waiting = open.some(each => each.state === 'queued' && each.attempt === 0)
    const isSkipped =
      policy.overlap === 'skip' ||
      (policy.overlap === 'queue-one' && waiting) ||
      open.length >= this.#openRunsMax
    if (isSkipped) end(run, 'skipped', now(), whySkipped(policy, open))
    else if (policy.overlap === 'cancel-old') for (const old of open) cancelRun(old, 'overlap')
  }

  /** The next instant of the task, now that the run has ended: a schedule from completion is known only then. */
  nextAfterEnd({ record, manual }: LiveRun, at: number): number {
    const { definition, next, lastAt, cancelled } = record
    if (!definition.recurring || manual || next > lastAt || cancelled) return next
    // `at` comes from the worker, whose clock may be fast.
    const now = this.#parts.now()
    const endedAt = at > now + CLOCKS_APART_MS ? now : at
    return this.recurrence(record)?.next(Math.max(lastAt, Math.floor(endedAt))) ?? NEVER
  }

  /** Runs that opened while no worker had the handler, and that have not been started since. */
  #unseenOf({ runs }: LiveRecord): LiveRun[] {
    return runs.filter(run => run.state === 'queued' && run.attempt === 0 && this.#unserved.has(run))
  }
}

/** One that was made for a message before its instant. */
function earlyRun({ runs }: LiveRecord, instant: number): LiveRun | undefined {
  return runs.find(each => each.instant === instant && isEarly(each))
}

// --- The overlap policy of a run that could be queued.

/** Another run of the task has to end first. */
export function mustWait(run: LiveRun): boolean {
  const { runs, definition } = run.record
  const { overlap } = definition.policy
  if (overlap === 'allow') return false
  // A strict attempt that is running while its run is idle has outlived its epoch.
  const isActive = ({ place, isFenced, state }: LiveRun): boolean =>
    place !== 'idle' || (isFenced && state === 'running')
  const others = runs.filter(other => other !== run && isActive(other))
  if (overlap === 'queue-one') return others.length > 0
  // A definition with another policy may have left it. Runs that a user asked for neither wait nor are waited for.
  return !isAsked(run) && others.some(other => !isAsked(other))
}

/** Why a run was left out, for people: `open` are those of its task that have not ended, oldest first. */
function whySkipped({ overlap }: Policy, open: readonly LiveRun[]): string {
  const [first] = open as readonly [LiveRun, ...LiveRun[]]
  const due = new Date(first.instant).toISOString()
  const before = `the run scheduled for ${due} ${WHERE[first.state] ?? 'had not finished'}`
  if (overlap === 'skip' || overlap === 'queue-one') return `${before}, and overlap is "${overlap}"`
  return `${open.length} runs of the task had not finished, the oldest scheduled for ${due}`
}

const WHERE: Readonly<Partial<Record<LiveRun['state'], string>>> = {
  queued: 'had not started',
  running: 'was still running',
  waiting: 'was waiting in a step',
  retrying: 'was waiting for a retry',
}

function isAsked({ manual, retryRound }: LiveRun): boolean {
  return manual || retryRound > 0
}
