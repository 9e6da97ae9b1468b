/**
 * Computes the occurrences of tasks with an extended schedule: calendars, skips, an RRULE or Quartz day syntax
 * (model/task/compatibility-codec.ts).
 *
 * A record's stored `next` can only increase, but a calendar can change at any time. For these tasks, `next` is
 * therefore the time of the next check, and due occurrences are computed from the last processed one. Changing a
 * calendar writes only the records whose next check would be too late (calendar-edits.ts).
 *
 * Invariants:
 * 1. An occurrence that the node's calendars exclude never runs. A task waits while its calendar is missing or not yet
 *    loaded.
 * 2. An occurrence is not lost if a calendar later allows it. To keep `next` from passing it, a task is checked even at
 *    excluded occurrences. A task that moves excluded occurrences is also checked in between.
 * 3. Nothing is caught up during excluded time. If a node comes back on a holiday, the occurrence stays pending, and
 *    `misfire` applies after the holiday.
 * 4. Data from versions before 0.3.0 can contain a run of the placeholder interval. That run executes only if its time
 *    is an occurrence.
 */

import type { Definition } from '../../../model/task/definition.ts'
import { elapsedOccurrences, type MissedOccurrences } from '../../../model/task/policy/misfire.ts'
import type { TaskCalendars } from '../../../model/task/policy/policy.ts'
import { BEFORE_ALL_TIMES, NEVER } from '../../../model/task/record.ts'
import type { CalendarsByName } from '../../../model/task/schedule/calendars/calendar.ts'
import {
  MOVE_MS_MAX,
  ScheduleExceptions,
  SKIPPED_TEXT,
} from '../../../model/task/schedule/calendars/exceptions.ts'
import { missingCalendar } from '../../../model/task/schedule/calendars/names.ts'
import type { Recurrence } from '../../../model/task/schedule/recurrence.ts'
import { calendarsOf, type RecurringSchedule } from '../../../model/task/schedule/schedule.ts'
import { INSTANT_MAX, type ZoneLookup } from '../../../model/task/schedule/zone.ts'
import { advanceSchedule, maxOccurrencesOf } from '../../../model/task/transitions.ts'
import type { Reason } from '../../../model/task/views.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { isCreatedEarly, type LiveRecord, type LiveRun } from '../live-run.ts'

/** This node's cache of the mesh's calendars. */
export interface NodeCalendars {
  /** Returns the calendars. If they are not loaded yet, returns undefined and starts fetching them. */
  known(): CalendarsByName | undefined
  /** Fetches the calendars from their owner. Rejects if the owner does not respond and nothing is cached. */
  refresh(): Promise<void>
  /** Calls `act` once, when the calendars are next loaded or changed. */
  whenKnown(act: () => void): void
  /** Reports that a due task refers to a calendar that does not exist. */
  missing(name: string, task: string): void
  /** Logs a warning if one of the task's calendars does not exist. */
  warnIfMissing(definition: Definition): void
}

interface ExceptionParts {
  readonly store: TaskStore<LiveRun>
  readonly calendars: NodeCalendars
  readonly zones: ZoneLookup | undefined
  /** Returns the current time in fractional epoch ms. */
  readonly now: () => number
  /** Returns the task's recurrence before calendars and skips are applied. */
  readonly baseRecurrence: (definition: Definition) => Recurrence
  readonly settle: (record: LiveRecord) => void
  /**
   * Called when the schedule advanced without opening a run. `passed` describes excluded occurrences to record in the
   * history.
   */
  readonly onAdvanced: (record: LiveRecord, passed: MissedOccurrences | undefined) => void
  /** Ends a run as skipped before it starts. `why` is shown to users. */
  readonly skipRun: (run: LiveRun, why: string, code?: 'calendar' | 'skip') => void
  /** Moves a run that was created early to hold a message, because the task's next occurrence has changed. */
  readonly moveEarlyRun: (run: LiveRun) => void
}

/** The fields of a record that determine its occurrences. */
export type TaskTimes = Pick<LiveRecord, 'definition' | 'next' | 'lastAt' | 'closed'>

/** The minimum interval between checks of a task during excluded time. Each check costs a write. */
const RECHECK_INTERVAL_MS = 10_000
/**
 * Bounds the check interval of a task that moves excluded occurrences. The interval is a quarter of the time to the
 * next occurrence.
 */
export const MOVED_RECHECK_MS = { least: 300_000, most: 6 * 3_600_000 }
/** Consecutive excluded occurrences get a history entry at most this often. */
const HISTORY_INTERVAL_MS = 3_600_000
const NO_CALENDARS: CalendarsByName = new Map()

export class TaskCalendarRules {
  readonly #parts: ExceptionParts
  readonly calendars: NodeCalendars
  /** Due records that are waiting for the calendars to load. */
  readonly #recordsAwaitingCalendars = new Set<LiveRecord>()
  readonly #cache = new WeakMap<Definition, readonly [CalendarsByName, ScheduleExceptions]>()
  readonly #oneOffCache = new WeakMap<TaskCalendars, readonly [CalendarsByName, ScheduleExceptions]>()
  /** The most recently found excluded interval of each rule set, so that many postponed tasks share one search. */
  readonly #closedIntervals = new WeakMap<ScheduleExceptions, readonly [from: number, to: number]>()

  constructor(parts: ExceptionParts) {
    this.#parts = parts
    this.calendars = parts.calendars
  }

  /** Returns the task's calendar and skip rules, or undefined if one of its calendars is missing or not loaded. */
  of(definition: Definition): ScheduleExceptions | undefined {
    const schedule = scheduleOf(definition)
    const calendars = this.#calendarsFor(definition)
    if (calendars === undefined || missingCalendar(schedule, calendars) !== undefined) return undefined
    const [before, known] = this.#cache.get(definition) ?? []
    if (before === calendars) return known
    const made = new ScheduleExceptions(
      schedule,
      this.#parts.baseRecurrence(definition),
      calendars,
      this.#parts.zones,
    )
    this.#cache.set(definition, [calendars, made])
    return made
  }

  /** Like `of`, for the calendars of a one-off task. */
  ofOneOff(names: TaskCalendars): ScheduleExceptions | undefined {
    const calendars = this.calendars.known()
    const [before, known] = this.#oneOffCache.get(names) ?? []
    if (before === calendars) return known
    if (calendars === undefined || this.missingIn(names) !== undefined) return undefined
    const made = new ScheduleExceptions(names, { next: () => undefined }, calendars, this.#parts.zones)
    this.#oneOffCache.set(names, [calendars, made])
    return made
  }

  /** Returns the first allowed time from `at` on, or NEVER. Returns undefined if a calendar is unavailable. */
  opensAt(names: TaskCalendars, at: number): number | undefined {
    const rules = this.ofOneOff(names)
    if (rules === undefined) return undefined
    const [from = NEVER, to = NEVER] = this.#closedIntervals.get(rules) ?? []
    if (from <= at && at < Math.min(to, from + MOVE_MS_MAX)) return to
    const opensAt = at > INSTANT_MAX ? NEVER : rules.opensAt(at)
    if (opensAt > at) this.#closedIntervals.set(rules, [at, opensAt])
    return opensAt
  }

  /** Returns when the first attempt of a one-off task can start, or NEVER if that time is unknown or has passed. */
  nextStartAt(
    names: TaskCalendars,
    nextAt: number,
    runs: ReadonlyArray<Pick<LiveRun, 'state' | 'attempt'>>,
  ): number {
    const now = Math.floor(this.#parts.now())
    const isDue = runs.some(
      ({ state, attempt }) => attempt === 0 && (state === 'queued' || state === 'retrying'),
    )
    return this.opensAt(names, isDue ? now : Math.max(now, nextAt)) ?? NEVER
  }

  /** Returns the name of a calendar that is known not to exist. */
  missingIn(names: TaskCalendars): string | undefined {
    const known = this.calendars.known()
    return known && missingCalendar(names, known)
  }

  /** Explains why the rules for these calendars are unavailable. */
  unavailableReason(names: TaskCalendars): Reason {
    const name = this.missingIn(names)
    const text =
      name === undefined
        ? 'The task cannot run until the node responsible for it has loaded the calendars.'
        : `The task cannot run because the calendar "${name}" does not exist. Create it with \`carillon calendar set ${name}\`.`
    return { code: 'no-calendar', text }
  }

  #calendarsFor({ schedule }: Definition): CalendarsByName | undefined {
    return calendarsOf(schedule).length === 0 ? NO_CALENDARS : this.calendars.known()
  }

  /** Returns the recurrence with calendars and skips applied, or the base recurrence if a calendar is unavailable. */
  recurrence(times: TaskTimes): Recurrence {
    return (
      this.of(times.definition)?.recurrence(lastReachedAt(times)) ??
      this.#parts.baseRecurrence(times.definition)
    )
  }

  /** Returns the next occurrence to run, which may be in the past, or NEVER if none is known. */
  upcoming(times: TaskTimes): number {
    const { definition, next, lastAt } = times
    const exceptions = this.of(definition)
    if (next === NEVER || next <= lastAt || exceptions === undefined) return NEVER
    const schedule = scheduleOf(definition)
    if (isFromCompletion(schedule)) return nextRunAfterCompletion(exceptions, schedule, next)
    const isFirst = schedule.first !== undefined && lastAt === BEFORE_ALL_TIMES && next <= definition.madeAt
    if (isFirst && exceptions.opensAt(next) === next && exceptions.skipAt(next) === undefined) return next
    return exceptions.recurrence(lastReachedAt(times)).next(lastProcessedAt(times)) ?? NEVER
  }

  /** Returns the next run time to show to users, which is never earlier than the task's next check. */
  nextRunAt(times: TaskTimes): number {
    return Math.max(this.upcoming(times), times.next)
  }

  /** Resolves when the calendars are loaded or the fetch has failed. */
  async loadCalendars(): Promise<void> {
    if (this.calendars.known() === undefined) await this.calendars.refresh().catch(() => undefined)
  }

  /** Initializes a new version of the task, whose occurrences start after `since`. */
  startVersion(record: LiveRecord, since: number): void {
    const { definition, next } = record
    if (next === NEVER || isFromCompletion(scheduleOf(definition))) return
    // Store the time from which this version's occurrences count. Use `closed`, because `lastAt` would appear to users
    // as a run time.
    record.closed = Math.min(since, next - 1)
    if (scheduleOf(definition).otherwise !== undefined)
      record.next = Math.min(next, this.nextCheckAt(record, lastProcessedAt(record)))
  }

  /**
   * Returns when to check the task next, given that occurrences up to `after` are processed. Returns NEVER if none
   * remain.
   */
  nextCheckAt(times: TaskTimes, after: number): number {
    const { definition } = times
    const { otherwise } = scheduleOf(definition)
    const now = Math.max(after, Math.floor(this.#parts.now()))
    const exceptions = this.of(definition)
    if (exceptions === undefined) return after + 1
    const own = this.#parts.baseRecurrence(definition)
    const ownNext = own.next(after) ?? NEVER
    const next = exceptions.recurrence(lastReachedAt(times)).next(after) ?? NEVER
    // With `otherwise: 'previous'`, the final occurrences may have been moved to before `after`.
    const isOver =
      ownNext === NEVER || (otherwise === 'previous' && own.next(after + MOVE_MS_MAX) === undefined)
    if (next === NEVER && isOver) return NEVER
    const at = Math.min(next, Math.max(ownNext, now + RECHECK_INTERVAL_MS))
    return otherwise === undefined ? at : Math.min(at, now + recheckDelayMs(at - now))
  }

  /** Returns when a recurring task can run, if a calendar edit has moved that time to before the task's next check. */
  earlierCheckAt(times: TaskTimes): number | undefined {
    const { definition, next } = times
    if (!definition.hasExtendedSchedule || isFromCompletion(scheduleOf(definition))) return undefined
    const now = Math.floor(this.#parts.now())
    if (next <= now + RECHECK_INTERVAL_MS) return undefined
    const due = this.upcoming(times)
    const isMisfire = now - due > definition.policy.misfire.afterMs
    const at = isMisfire ? (this.of(definition)?.opensAt(now) ?? NEVER) : Math.max(due, now)
    return at < next ? at : undefined
  }

  /** Starts fetching a loaded record's calendars, so that they are ready if this node takes the task over. */
  prefetchCalendars({ definition }: LiveRecord): void {
    this.#calendarsFor(definition)
  }

  /**
   * Updates the schedule position of a record that this node owns. Returns true if the lifecycle must not process the
   * record now.
   */
  tryHandleRecord(record: LiveRecord, now: number, wasOnTime: boolean): boolean {
    this.#endSkippedRuns(record)
    if (record.gone) return true
    const { definition, next, lastAt, paused } = record
    const unstarted = next <= lastAt ? latestUnstartedRun(record) : undefined
    const needsRepair =
      next <= lastAt && (unstarted !== undefined || !isFromCompletion(scheduleOf(definition)))
    if (!needsRepair && (paused || record.nextAt > now)) return false
    if (this.#calendarsFor(definition) === undefined) return this.#waitForCalendars(record)
    if (needsRepair) this.#repairLegacyRun(record, unstarted)
    if (!record.gone && !paused && record.nextAt <= now) this.isDue(record, now, wasOnTime)
    return record.gone
  }

  #endSkippedRuns(record: LiveRecord): void {
    if (scheduleOf(record.definition).skips === undefined) return
    for (const run of [...record.runs]) {
      const waits =
        run.state === 'queued' && run.attempt === 0 && (run.place === 'idle' || run.place === 'queued')
      if (waits && !record.gone && record.isOpen(run) && wasSkipped(run))
        this.#parts.skipRun(run, SKIPPED_TEXT, 'skip')
    }
  }

  #waitForCalendars(record: LiveRecord): true {
    const { store, settle } = this.#parts
    const isFirst = this.#recordsAwaitingCalendars.size === 0
    this.#recordsAwaitingCalendars.add(record)
    if (!isFirst) return true
    this.calendars.whenKnown(() => {
      const waiting = [...this.#recordsAwaitingCalendars]
      this.#recordsAwaitingCalendars.clear()
      for (const each of waiting) if (store.recordIn(each.range, each.id) === each) settle(each)
    })
    return true
  }

  /**
   * Repairs a record written by a release before 0.3.0. Those releases saw a placeholder interval instead of the real
   * schedule, and may have created a run at a wrong time.
   */
  #repairLegacyRun(record: LiveRecord, run: LiveRun | undefined): void {
    const { definition, lastAt } = record
    const schedule = scheduleOf(definition)
    const exceptions = this.of(definition)
    const isAnyTime = isFromCompletion(schedule) || (schedule.first !== undefined && record.fired === 1)
    const isOccurrence = isAnyTime || exceptions?.recurrence().next(lastAt - 1) === lastAt
    const against = exceptions?.exclusionAt(lastAt)?.text
    const isWrong = run !== undefined && (exceptions === undefined || against !== undefined || !isOccurrence)
    if (!isFromCompletion(schedule)) {
      const isCounted = record.fired - Number(isWrong) >= maxOccurrencesOf(schedule)
      record.next = isCounted ? NEVER : this.nextCheckAt(record, lastAt)
      this.#parts.onAdvanced(record, undefined)
    }
    if (isWrong)
      this.#parts.skipRun(
        run,
        against ?? "an older node created this run at a time that is not in the task's schedule",
      )
  }

  /**
   * Checks a task whose `next` time has arrived. If an occurrence is due, sets `next` to it and returns true.
   * Otherwise, sets `next` to the next check. An occurrence that `wasOnTime` is no misfire, however late it is now.
   */
  isDue(record: LiveRecord, exactly: number, wasOnTime = false): boolean {
    const now = Math.floor(exactly)
    const { definition } = record
    const schedule = scheduleOf(definition)
    const exceptions = this.of(definition)
    if (exceptions === undefined) {
      const calendars = this.#calendarsFor(definition)
      const name = calendars && missingCalendar(schedule, calendars)
      if (name !== undefined) this.calendars.missing(name, record.id)
      return this.#postpone(record, now + RECHECK_INTERVAL_MS)
    }
    const due = this.upcoming(record)
    if (due > now && isFromCompletion(schedule)) {
      // For this schedule, `next` is the occurrence itself. Postpone it in small increments, and never past a skipped
      // occurrence.
      const opensAt = exceptions.opensAt(record.next)
      const isSkipped = (exceptions.skipAt(opensAt)?.to ?? NEVER) <= now
      const at = isSkipped ? due : Math.min(due, now + RECHECK_INTERVAL_MS, opensAt > now ? opensAt : NEVER)
      return this.#postpone(record, now >= (schedule.end ?? NEVER) ? NEVER : at)
    }
    if (due > now) return this.#skipExcluded(record, exceptions, now)
    const isMisfire = !wasOnTime && now - due > definition.policy.misfire.afterMs
    const opensAt = isMisfire ? exceptions.opensAt(now) : now
    if (opensAt > now) return this.#postpone(record, Math.min(opensAt, now + recheckDelayMs(opensAt - now)))
    record.next = due
    this.#moveEarlyRunIfNeeded(record)
    return true
  }

  /** Skips all occurrences up to `now`, because they are excluded. */
  #skipExcluded(record: LiveRecord, exceptions: ScheduleExceptions, now: number): false {
    const { definition, lastAt } = record
    const isMoved = scheduleOf(definition).otherwise !== undefined
    const all = isMoved ? exceptions.unskipped(lastReachedAt(record)) : this.#parts.baseRecurrence(definition)
    const first = all.next(lastProcessedAt(record)) ?? NEVER
    const next = this.nextCheckAt(record, now)
    if (first > now) return this.#postpone(record, next)
    const passed = elapsedOccurrences(all, first, now)
    const { code, text: why } = exceptions.exclusionAt(passed.to) ?? {
      code: 'calendar',
      text: 'a calendar excludes this time',
    }
    const shouldRecord =
      passed.to - lastAt >= HISTORY_INTERVAL_MS ||
      exceptions.exclusionAt(lastAt) === undefined ||
      next === NEVER
    advanceSchedule(record, passed.to, next)
    return this.#postpone(record, next, shouldRecord ? { ...passed, why, code } : undefined)
  }

  #postpone(record: LiveRecord, at: number, passed?: MissedOccurrences): false {
    record.next = at
    this.#parts.onAdvanced(record, passed)
    if (!record.gone) this.#moveEarlyRunIfNeeded(record)
    return false
  }

  /** Returns the scheduled time for a run that is created early to hold a message. */
  earlyRunAt(record: LiveRecord): number {
    const at = this.nextRunAt(record)
    return at === NEVER ? record.nextAt : at
  }

  #moveEarlyRunIfNeeded(record: LiveRecord): void {
    const early = record.runs.find(run => isCreatedEarly(run) && record.isOpen(run))
    if (early !== undefined && early.instant !== this.earlyRunAt(record)) this.#parts.moveEarlyRun(early)
  }

  /** Skips the occurrences that passed while the task was paused, and returns their span. */
  skipPausedOccurrences(record: LiveRecord, now: number): Omit<MissedOccurrences, 'why'> | undefined {
    const recurrence = this.recurrence(record)
    const first = recurrence.next(lastProcessedAt(record)) ?? NEVER
    if (first > now) return undefined
    const passed = elapsedOccurrences(recurrence, first, now)
    advanceSchedule(record, passed.to, this.nextCheckAt(record, now))
    return passed
  }
}

function scheduleOf({ schedule }: Definition): RecurringSchedule {
  return schedule as RecurringSchedule
}

/**
 * Returns true if the run must not start, because an owner opened it without knowing that its occurrence was skipped.
 */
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

/**
 * Returns the time up to which all occurrences are processed. `closed` marks the start of the version only for extended
 * schedules.
 */
export function lastProcessedAt({ definition, next, lastAt, closed }: TaskTimes): number {
  if (!definition.hasExtendedSchedule) return Math.max(lastAt, next - 1)
  return Math.max(
    lastAt,
    closed === BEFORE_ALL_TIMES ? Math.min(Math.floor(definition.madeAt), next - 1) : closed,
  )
}

/** Returns the schedule as shown in task lists, without the skips that have passed. */
export function withoutPastSkips(times: TaskTimes): RecurringSchedule {
  const { skips: all, ...schedule } = scheduleOf(times.definition)
  const skips = all?.filter(({ to }) => to > lastProcessedAt(times)) ?? []
  return skips.length === 0 ? schedule : { ...schedule, skips }
}

/** Returns the latest occurrence reached under the current version of the schedule. */
function lastReachedAt({ lastAt, closed }: TaskTimes): number | undefined {
  return lastAt > BEFORE_ALL_TIMES && lastAt >= closed ? lastAt : undefined
}

/** Returns the most recently opened run, if it has not been offered to a worker yet. */
function latestUnstartedRun(record: LiveRecord): LiveRun | undefined {
  const run = record.runs.find(({ instant, manual }) => instant === record.lastAt && !manual)
  return run?.state === 'queued' && run.attempt === 0 && run.place === 'idle' && record.isOpen(run)
    ? run
    : undefined
}

function recheckDelayMs(ms: number): number {
  return Math.floor(Math.min(MOVED_RECHECK_MS.most, Math.max(MOVED_RECHECK_MS.least, ms / 4)))
}

/**
 * Returns the next run time of an interval that counts from completion. Such a task has no fixed occurrences, so it
 * runs as soon as its calendars allow. A skip counts as a run that took no time.
 */
function nextRunAfterCompletion(
  exceptions: ScheduleExceptions,
  schedule: RecurringSchedule,
  next: number,
): number {
  const everyMs = schedule.kind === 'every' ? schedule.everyMs : 0
  let at = exceptions.opensAt(next)
  for (let skip = exceptions.skipAt(at); skip !== undefined; skip = exceptions.skipAt(at))
    at = exceptions.opensAt(Math.max(at + everyMs, skip.to + 1))
  return at > (schedule.end ?? NEVER) + (schedule.jitterMs ?? 0) ? NEVER : at
}
