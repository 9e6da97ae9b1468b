/**
 * The kinds of schedules, in their stored form: instants and lengths are numbers in milliseconds, and nothing is relative.
 * The caller's library converts users' notations ('10m', a Date) into these once (task/validate), so that a repeated request
 * means the same.
 */

import { parseCron } from './cron.ts'

/** How a schedule handles local times that a daylight saving transition skips (a gap) or repeats (an overlap). */
export interface DstPolicy {
  /**
   * What happens to a run whose local time does not exist because clocks move forward. `'skip'` drops the
   * run, and `'shift'` delays it by the clock change, so 02:30 usually becomes 03:30. `'auto'` skips for
   * interval-like patterns such as `0 * * * *`, and shifts for fixed times of day.
   * @default 'auto'
   */
  readonly gap: 'auto' | 'skip' | 'shift'
  /**
   * When clocks move back and a local time occurs twice, whether the task runs the first time, the second
   * time or both times. `'auto'` means `'both'` for interval-like patterns such as `0 * * * *`, and `'first'`
   * for fixed times of day.
   * @default 'auto'
   */
  readonly overlap: 'auto' | 'first' | 'second' | 'both'
}

/** The schedule of a task that runs once. */
interface AtSchedule {
  /** Always `'at'` for a task that runs once. */
  readonly kind: 'at'
  /** When the task is due, in epoch milliseconds. */
  readonly at: number
}

/** The settings that all recurring schedules share. */
export interface Recurring {
  /**
   * When the schedule begins, in epoch milliseconds. A run scheduled before this time is omitted, even if the
   * `jitter` option would delay it past this time.
   */
  readonly start?: number | undefined
  /**
   * When the schedule ends, in epoch milliseconds. The `jitter` option can delay the last run past this time.
   */
  readonly end?: number | undefined
  /** The maximum number of scheduled occurrences over the task's lifetime. */
  readonly max?: number | undefined
  /**
   * The upper limit of the delay that is added to runs to spread load, in milliseconds. Every run of the task
   * gets the same delay, which is derived from the task's id.
   */
  readonly jitterMs?: number | undefined
  /**
   * The delay that `jitter: 'auto'` chose to move the task's runs to a less busy minute. Absent if the task
   * does not use that option.
   */
  readonly autoJitter?:
    | {
        /** The delay added to every scheduled run, in milliseconds. */
        readonly byMs?: number
      }
    | undefined
  /** Present if the task also runs immediately when it is created. */
  readonly first?: 'now' | undefined
  /** The names of the calendars whose dates and hours are excluded from the schedule. */
  readonly except?: readonly string[] | undefined
  /** The name of the calendar whose dates and hours the schedule is restricted to. */
  readonly only?: string | undefined
  /**
   * Whether a run that falls on an excluded date or time, such as a holiday, moves to the next or the
   * previous allowed time. If this property is absent, the run is skipped.
   */
  readonly otherwise?: 'next' | 'previous' | undefined
}

/**
 * A period in which a recurring task does not run because you called `node.skip()`. If you skipped a single
 * run, `from` equals `to`.
 */
export interface Skip {
  /** The start of the skipped period, inclusive, in epoch milliseconds. */
  readonly from: number
  /** The end of the skipped period, inclusive, in epoch milliseconds. */
  readonly to: number
}

/** The part of a recurring schedule that records which run times you excluded with `node.skip()`. */
interface Skipping {
  /** The periods in which the task does not run because you called `node.skip()`, earliest first. */
  readonly skips?: readonly Skip[] | undefined
}

/** The schedule of a task that runs at an interval, or after other tasks. */
export interface EverySchedule extends Recurring, Skipping {
  /** Always `'every'` for a task scheduled with the `every` or `when` option. */
  readonly kind: 'every'
  /** The interval in milliseconds. */
  readonly everyMs: number
  /**
   * How the interval is measured. With `'phase'`, the task runs at a fixed rate, regardless of how long each
   * run takes. The intervals are counted from the schedule's `anchor` time. With `'completion'`, the interval
   * starts when the previous run ends.
   */
  readonly from: 'phase' | 'completion'
  /**
   * The reference time for the interval, in epoch milliseconds. Runs are scheduled at this time plus
   * multiples of `everyMs`.
   */
  readonly anchor: number
  /**
   * The ids of the tasks that this task depends on. If present, the task runs when all of them have completed, instead of at an
   * interval.
   */
  readonly when?: { readonly all: readonly string[] } | undefined
  /**
   * The IANA time zone for calendars that have no time zone of their own.
   * @default 'UTC'
   */
  readonly tz?: string | undefined
}

/** The schedule of a task that follows a cron pattern or an iCalendar recurrence rule in local time. */
export interface CronSchedule extends Recurring, Skipping {
  /** Always `'cron'` for a task scheduled with the `cron` or `rrule` option. */
  readonly kind: 'cron'
  /** The cron pattern, or the recurrence rule if `isRrule` is set. */
  readonly pattern: string
  /** Present if `pattern` is an iCalendar recurrence rule. DTSTART, RDATE and EXDATE are on separate lines of `pattern`. */
  readonly isRrule?: true | undefined
  /** The IANA time zone in which the pattern is evaluated. */
  readonly tz: string
  /** How the schedule handles daylight saving transitions. */
  readonly dst: DstPolicy
}

export type RecurringSchedule = EverySchedule | CronSchedule
/** The schedule of a task in its stored form, with all times and durations in milliseconds. */
export type Schedule = AtSchedule | RecurringSchedule

export interface Recurrence {
  /** The jitter that each occurrence includes, in ms. */
  readonly delayMs?: number
  /**
   * The first occurrence after `after`, or undefined if there is none. Within `start` and `end`, which bound the schedule
   * before its jitter; the caller counts `max`. With `from: 'completion'`, `after` is the instant at which the run before
   * ended (at first: the task's creation).
   */
  next(after: number): number | undefined
}

export function zoneNameOf(schedule: RecurringSchedule): string {
  return schedule.tz ?? 'UTC'
}

/** The names of the calendars that it has. */
export function calendarsOf(schedule: Schedule | Recurring): readonly string[] {
  const { except = [], only } = schedule as Recurring
  return only === undefined ? except : [...except, only]
}

// --- Stores the meaning of `auto` for nights when the clocks change. For cron a star in the minutes or in the hours makes a
// line an interval. Version 0.1.0 looked at the hours alone, and its stored tasks keep that meaning. So a new schedule has
// its policy spelled out if the two rules differ: every version reads it the same way.

export function keptDst(
  pattern: string,
  tz: string,
  {
    gap = 'auto',
    overlap = 'auto',
  }: { readonly [Field in keyof DstPolicy]?: DstPolicy[Field] | undefined } = {},
): DstPolicy {
  // UTC has no such nights: there the same definition stays the same text.
  const { byElapsedTime, everyHour } = parseCron(pattern)
  if (tz === 'UTC' || byElapsedTime === everyHour) return { gap, overlap }
  return { gap: gap === 'auto' ? 'skip' : gap, overlap: overlap === 'auto' ? 'both' : overlap }
}
