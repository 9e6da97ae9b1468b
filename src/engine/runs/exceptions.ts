/**
 * The occurrences of tasks with an extended schedule: calendars, skips, an RRULE or Quartz day syntax (model/task/compatibility-codec.ts).
 *
 * The stored `next` of a record only grows, and a calendar may change at any time. So here `next` is when to look at the task again, and
 * what is due then is computed from the latest instant that is dealt with. No record is written when a calendar changes.
 *
 * What holds, what would break it, and what prevents that:
 * 1. No instant runs that the calendars of its node close. A node that has just started knows none: its tasks wait until it does. So do
 *    those whose calendar is missing.
 * 2. No instant is lost that a calendar opens later. Its `next` could lie behind it: so a task is looked at at each of its own instants,
 *    closed or not, and one that moves instants also in between.
 * 3. Nothing is caught up in closed time. The node was down until a holiday: the instant stays owed, and `misfire` decides once it is over.
 * 4. Data from versions before 0.3.0 can contain a run of the placeholder interval. That run executes only if its time is an occurrence.
 */

import type { Definition } from '../../model/task/definition.ts'
import { type Missed, passedUpTo } from '../../model/task/misfire.ts'
import { NEVER, NOT_YET } from '../../model/task/record.ts'
import type { CalendarsByName } from '../../model/task/schedule/calendars/calendar.ts'
import { Exceptions, MOVE_MS_MAX, SKIPPED_TEXT } from '../../model/task/schedule/calendars/exceptions.ts'
import { missingCalendar } from '../../model/task/schedule/calendars/names.ts'
import type { Recurrence } from '../../model/task/schedule/recurrence.ts'
import { calendarsOf, type RecurringSchedule } from '../../model/task/schedule/schedule.ts'
import type { Zones } from '../../model/task/schedule/zone.ts'
import { maxOf, passOver } from '../../model/task/transitions.ts'
import type { TaskStore } from '../store/task-store.ts'
import { isEarly, type LiveRecord, type LiveRun } from './live-run.ts'

/** What this node knows of the mesh's calendars. */
export interface NodeCalendars {
  /** Undefined: it has not heard of them yet, and asks from now on. */
  known(): CalendarsByName | undefined
  /** Asks their owner now. Rejects if that does not answer, and none are known. */
  refresh(): Promise<void>
  /** Calls it once they are known. */
  whenKnown(act: () => void): void
  /** A task is due whose calendar is not there. */
  missing(name: string, task: string): void
}

interface ExceptionParts {
  readonly store: TaskStore<LiveRun>
  readonly calendars: NodeCalendars
  readonly zones: Zones | undefined
  /** Epoch ms with a fraction. */
  readonly now: () => number
  /** Without calendars and skips. */
  readonly own: (definition: Definition) => Recurrence
  readonly settle: (record: LiveRecord) => void
  /** The times of the record have changed, and no run has opened. `passed`: instants that are worth a line in its history. */
  readonly looked: (record: LiveRecord, passed: Missed | undefined) => void
  /** The run never begins; `why`, for people. */
  readonly leaveOut: (run: LiveRun, why: string, code?: 'calendar' | 'skip') => void
  /** The run was made for a message, and the next instant is another one now. */
  readonly moveEarly: (run: LiveRun) => void
}

/** The part of a record that its instants follow from. */
export type TaskTimes = Pick<LiveRecord, 'definition' | 'next' | 'lastAt' | 'closed'>

/** Between two looks at a task whose instants are closed, at least, ms. Less: more writes in the night. */
const LOOK_MS = 10_000
/** Between two looks at a task that moves instants: a quarter of the time to its next one, within these, ms. */
const MOVING_MS = { least: 300_000, most: 6 * 3_600_000 }
/** Instants that are left out get a line in the history this often at most, ms. */
const NOTED_MS = 3_600_000
const NO_CALENDARS: CalendarsByName = new Map()

export class TaskExceptions {
  readonly #parts: ExceptionParts
  readonly calendars: NodeCalendars
  /** Due, while no calendars are known. */
  readonly #waiting = new Set<LiveRecord>()
  readonly #made = new WeakMap<Definition, readonly [CalendarsByName, Exceptions]>()

  constructor(parts: ExceptionParts) {
    this.#parts = parts
    this.calendars = parts.calendars
  }

  /** Undefined: a calendar of the task is not known here, or not there. */
  of(definition: Definition): Exceptions | undefined {
    const schedule = scheduleOf(definition)
    const calendars = this.#calendarsFor(definition)
    if (calendars === undefined || missingCalendar(schedule, calendars) !== undefined) return undefined
    const [before, known] = this.#made.get(definition) ?? []
    if (before === calendars) return known
    const made = new Exceptions(schedule, this.#parts.own(definition), calendars, this.#parts.zones)
    this.#made.set(definition, [calendars, made])
    return made
  }

  #calendarsFor({ schedule }: Definition): CalendarsByName | undefined {
    return calendarsOf(schedule).length === 0 ? NO_CALENDARS : this.calendars.known()
  }

  /** The instants that are run; without calendars the task's own. */
  recurrence(times: TaskTimes): Recurrence {
    return this.of(times.definition)?.recurrence(ranAt(times)) ?? this.#parts.own(times.definition)
  }

  /** The next instant that is run, which may be past; NEVER: there is none, as far as is known. */
  upcoming(times: TaskTimes): number {
    const { definition, next, lastAt } = times
    const exceptions = this.of(definition)
    if (next === NEVER || next <= lastAt || exceptions === undefined) return NEVER
    const schedule = scheduleOf(definition)
    if (isFromCompletion(schedule)) return afterCompletion(exceptions, schedule, next)
    const isFirst = schedule.first !== undefined && lastAt === NOT_YET && next <= definition.madeAt
    if (isFirst && exceptions.opensAt(next) === next && exceptions.skipAt(next) === undefined) return next
    return exceptions.recurrence(ranAt(times)).next(doneUpTo(times)) ?? NEVER
  }

  /** The same as it is told: not before the task is looked at. */
  nextRunAt(times: TaskTimes): number {
    return Math.max(this.upcoming(times), times.next)
  }

  /** Resolves once the calendars are known here, or can't be for now. */
  async learn(): Promise<void> {
    if (this.calendars.known() === undefined) await this.calendars.refresh().catch(() => undefined)
  }

  /** The record has a new version, whose instants are those after `since`. */
  begin(record: LiveRecord, since: number): void {
    const { definition, next } = record
    if (next === NEVER || isFromCompletion(scheduleOf(definition))) return
    // It is true of the new version, and unlike `lastAt` no user sees it.
    record.closed = Math.min(since, next - 1)
    if (scheduleOf(definition).otherwise !== undefined)
      record.next = Math.min(next, this.lookAfter(record, doneUpTo(record)))
  }

  /** When to look at the task again, once all up to `after` is dealt with; NEVER: it has no further instant. */
  lookAfter(times: TaskTimes, after: number): number {
    const { definition } = times
    const { otherwise } = scheduleOf(definition)
    const now = Math.max(after, Math.floor(this.#parts.now()))
    const exceptions = this.of(definition)
    if (exceptions === undefined) return after + 1
    const own = this.#parts.own(definition)
    const ownNext = own.next(after) ?? NEVER
    const next = exceptions.recurrence(ranAt(times)).next(after) ?? NEVER
    // Its last instants have been moved before this one.
    const isOver =
      ownNext === NEVER || (otherwise === 'previous' && own.next(after + MOVE_MS_MAX) === undefined)
    if (next === NEVER && isOver) return NEVER
    const at = Math.min(next, Math.max(ownNext, now + LOOK_MS))
    return otherwise === undefined ? at : Math.min(at, now + pauseBefore(at - now))
  }

  /** A record has come into memory: should this node take it over, it has the calendars by then. */
  prepare({ definition }: LiveRecord): void {
    this.#calendarsFor(definition)
  }

  /** Brings the times of a record that this node owns up to date. True: nothing more is to be done with it for now. */
  holds(record: LiveRecord, now: number): boolean {
    this.#leaveOutSkipped(record)
    if (record.gone) return true
    const { definition, next, lastAt, paused } = record
    const unstarted = next <= lastAt ? unstartedOf(record) : undefined
    const isLeft = next <= lastAt && (unstarted !== undefined || !isFromCompletion(scheduleOf(definition)))
    if (!isLeft && (paused || record.nextAt > now)) return false
    if (this.#calendarsFor(definition) === undefined) return this.#wait(record)
    if (isLeft) this.#takeBack(record, unstarted)
    if (!record.gone && !paused && record.nextAt <= now) this.isDue(record, now)
    return record.gone
  }

  #leaveOutSkipped(record: LiveRecord): void {
    if (scheduleOf(record.definition).skips === undefined) return
    for (const run of [...record.runs]) {
      const waits =
        run.state === 'queued' && run.attempt === 0 && (run.place === 'idle' || run.place === 'queued')
      if (waits && !record.gone && record.isOpen(run) && wasSkipped(run))
        this.#parts.leaveOut(run, SKIPPED_TEXT, 'skip')
    }
  }

  #wait(record: LiveRecord): true {
    const { store, settle } = this.#parts
    const isFirst = this.#waiting.size === 0
    this.#waiting.add(record)
    if (!isFirst) return true
    this.calendars.whenKnown(() => {
      const waiting = [...this.#waiting]
      this.#waiting.clear()
      for (const each of waiting) if (store.recordIn(each.range, each.id) === each) settle(each)
    })
    return true
  }

  /** Repairs a stored record for which a version before 0.3.0 opened a run of the placeholder interval. */
  #takeBack(record: LiveRecord, run: LiveRun | undefined): void {
    const { definition, lastAt } = record
    const schedule = scheduleOf(definition)
    const exceptions = this.of(definition)
    const isAnyTime = isFromCompletion(schedule) || (schedule.first !== undefined && record.fired === 1)
    const isInstant = isAnyTime || exceptions?.recurrence().next(lastAt - 1) === lastAt
    const against = exceptions?.against(lastAt)?.text
    const isWrong = run !== undefined && (exceptions === undefined || against !== undefined || !isInstant)
    if (!isFromCompletion(schedule)) {
      const isCounted = record.fired - Number(isWrong) >= maxOf(schedule)
      record.next = isCounted ? NEVER : this.lookAfter(record, lastAt)
      this.#parts.looked(record, undefined)
    }
    if (isWrong)
      this.#parts.leaveOut(
        run,
        against ?? "an older node created this run at a time that is not in the task's schedule",
      )
  }

  /** Its `next` has come. True: that is an instant now, which is to be run. Else it is when to look again. */
  isDue(record: LiveRecord, exactly: number): boolean {
    const now = Math.floor(exactly)
    const { definition } = record
    const schedule = scheduleOf(definition)
    const exceptions = this.of(definition)
    if (exceptions === undefined) {
      const calendars = this.#calendarsFor(definition)
      const name = calendars && missingCalendar(schedule, calendars)
      if (name !== undefined) this.calendars.missing(name, record.id)
      return this.#later(record, now + LOOK_MS)
    }
    const due = this.upcoming(record)
    if (due > now && isFromCompletion(schedule)) {
      // Its instant is its `next`, which is put off little by little, and not past one that is skipped.
      const opensAt = exceptions.opensAt(record.next)
      const isSkipped = (exceptions.skipAt(opensAt)?.to ?? NEVER) <= now
      const at = isSkipped ? due : Math.min(due, now + LOOK_MS, opensAt > now ? opensAt : NEVER)
      return this.#later(record, now >= (schedule.end ?? NEVER) ? NEVER : at)
    }
    if (due > now) return this.#leaveOut(record, exceptions, now)
    const opensAt = now - due > definition.policy.misfire.afterMs ? exceptions.opensAt(now) : now
    if (opensAt > now) return this.#later(record, Math.min(opensAt, now + pauseBefore(opensAt - now)))
    record.next = due
    this.#checkEarly(record)
    return true
  }

  /** No instant up to now is run. */
  #leaveOut(record: LiveRecord, exceptions: Exceptions, now: number): false {
    const { definition, lastAt } = record
    const isMoved = scheduleOf(definition).otherwise !== undefined
    const all = isMoved ? exceptions.unskipped(ranAt(record)) : this.#parts.own(definition)
    const first = all.next(doneUpTo(record)) ?? NEVER
    const next = this.lookAfter(record, now)
    if (first > now) return this.#later(record, next)
    const passed = passedUpTo(all, first, now)
    const { code, text: why } = exceptions.against(passed.to) ?? {
      code: 'calendar',
      text: 'a calendar excludes this time',
    }
    const isNoted =
      passed.to - lastAt >= NOTED_MS || exceptions.against(lastAt) === undefined || next === NEVER
    passOver(record, passed.to, next)
    return this.#later(record, next, isNoted ? { ...passed, why, code } : undefined)
  }

  #later(record: LiveRecord, at: number, passed?: Missed): false {
    record.next = at
    this.#parts.looked(record, passed)
    if (!record.gone) this.#checkEarly(record)
    return false
  }

  /** The instant of the run that a message is kept for. */
  earlyAt(record: LiveRecord): number {
    const at = this.nextRunAt(record)
    return at === NEVER ? record.nextAt : at
  }

  #checkEarly(record: LiveRecord): void {
    const early = record.runs.find(run => isEarly(run) && record.isOpen(run))
    if (early !== undefined && early.instant !== this.earlyAt(record)) this.#parts.moveEarly(early)
  }

  /** The instants that a pause has let pass, which are dealt with from now on. */
  passPause(record: LiveRecord, now: number): Omit<Missed, 'why'> | undefined {
    const recurrence = this.recurrence(record)
    const first = recurrence.next(doneUpTo(record)) ?? NEVER
    if (first > now) return undefined
    const passed = passedUpTo(recurrence, first, now)
    passOver(record, passed.to, this.lookAfter(record, now))
    return passed
  }
}

function scheduleOf({ schedule }: Definition): RecurringSchedule {
  return schedule as RecurringSchedule
}

/** An owner that had not heard of a skip has opened its run, which is not to get a first attempt. */
export function wasSkipped({ record, instant, version, manual, retryRound, steps }: LiveRun): boolean {
  if (
    version === undefined ||
    !record.definition.hasExtendedSchedule ||
    manual ||
    retryRound > 0 ||
    steps !== undefined
  )
    return false
  return (
    scheduleOf(record.definition).skips?.some(({ from, to }) => from <= instant && instant <= to) === true
  )
}

export function isFromCompletion(schedule: RecurringSchedule): boolean {
  return schedule.kind === 'every' && schedule.from === 'completion'
}

/** All instants up to this one are dealt with. Only of an extended schedule does `closed` say where its version begins. */
export function doneUpTo({ definition, next, lastAt, closed }: TaskTimes): number {
  if (!definition.hasExtendedSchedule) return Math.max(lastAt, next - 1)
  return Math.max(lastAt, closed === NOT_YET ? Math.min(Math.floor(definition.madeAt), next - 1) : closed)
}

/** The schedule as lists show it. */
export function withoutPastSkips(times: TaskTimes): RecurringSchedule {
  const { skips: all, ...schedule } = scheduleOf(times.definition)
  const skips = all?.filter(({ to }) => to > doneUpTo(times)) ?? []
  return skips.length === 0 ? schedule : { ...schedule, skips }
}

/** The latest instant of this schedule that was reached. */
function ranAt({ lastAt, closed }: TaskTimes): number | undefined {
  return lastAt > NOT_YET && lastAt >= closed ? lastAt : undefined
}

/** The run that was opened last, if nobody has it yet. */
function unstartedOf(record: LiveRecord): LiveRun | undefined {
  const run = record.runs.find(({ instant, manual }) => instant === record.lastAt && !manual)
  return run?.state === 'queued' && run.attempt === 0 && run.place === 'idle' && record.isOpen(run)
    ? run
    : undefined
}

function pauseBefore(ms: number): number {
  return Math.floor(Math.min(MOVING_MS.most, Math.max(MOVING_MS.least, ms / 4)))
}

/** What counts from an end has no instants to choose from: it comes once it may, and a skip is as a run that took no time. */
function afterCompletion(exceptions: Exceptions, schedule: RecurringSchedule, next: number): number {
  const everyMs = schedule.kind === 'every' ? schedule.everyMs : 0
  let at = exceptions.opensAt(next)
  for (let skip = exceptions.skipAt(at); skip !== undefined; skip = exceptions.skipAt(at))
    at = exceptions.opensAt(Math.max(at + everyMs, skip.to + 1))
  return at > (schedule.end ?? NEVER) + (schedule.jitterMs ?? 0) ? NEVER : at
}
