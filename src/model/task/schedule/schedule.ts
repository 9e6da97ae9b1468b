/**
 * The stored form of schedules, in which all timestamps are absolute and all values are in milliseconds. The calling
 * process converts user input such as '10m' once (options/validate.ts), so a retried request means the same times.
 */

import { parseCron } from './cron.ts'
import type { Period } from './period.ts'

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
  /**
   * Set if the period replaces several past skips, because the task had more than 50. It then includes times that
   * you did not skip.
   */
  readonly isMerged?: true | undefined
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
   * The ids of the tasks that this task depends on. If present, the task runs after those tasks, instead of at an
   * interval.
   */
  readonly when?:
    | {
        /** The tasks that must all complete. Empty if `any` is set. */
        readonly all: readonly string[]
        /** The tasks of which one must complete. */
        readonly any?: readonly string[] | undefined
        /** The period by which completions are paired. */
        readonly per?: Period | undefined
      }
    | undefined
  /**
   * The IANA time zone for `when.per`, and for calendars that have no time zone of their own.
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

/** The fields of a schedule that exclude times. A one-off task has some of these fields in its policy. */
export type Exclusions = Recurring & Skipping & Pick<EverySchedule, 'tz'>

export type RecurringSchedule = EverySchedule | CronSchedule
/** The schedule of a task in its stored form, with all times and durations in milliseconds. */
export type Schedule = AtSchedule | RecurringSchedule

export interface Recurrence {
  /** The jitter that each occurrence includes, in ms. */
  readonly delayMs?: number
  /**
   * Returns the first occurrence after `after`, or undefined if there is none. `start` and `end` apply before jitter is
   * added, and the caller must enforce `max`. With `from: 'completion'`, `after` is the end time of the previous run,
   * or the task's creation time for the first run.
   */
  next(after: number): number | undefined
}

export function zoneNameOf(schedule: Exclusions): string {
  return schedule.tz ?? 'UTC'
}

/** Returns the names of all calendars that the schedule uses. */
export function calendarsOf(schedule: Schedule | Recurring): readonly string[] {
  const { except = [], only } = schedule as Recurring
  return only === undefined ? except : [...except, only]
}

// --- The stored daylight saving policy. A pattern is an interval if its minute or hour field starts with a star, or
// if it matches every hour. Version 0.1.0 checked only the hour field, and a stored `auto` keeps that meaning. Where the two rules differ,
// a new schedule stores an explicit policy, so that every release interprets it the same way.

export function storedDstPolicy(
  pattern: string,
  tz: string,
  {
    gap = 'auto',
    overlap = 'auto',
  }: { readonly [Field in keyof DstPolicy]?: DstPolicy[Field] | undefined } = {},
): DstPolicy {
  // UTC has no transitions, so `auto` is left in place and the stored definition stays unchanged.
  const { isIntervalLike: byElapsedTime, everyHour } = parseCron(pattern)
  if (tz === 'UTC' || byElapsedTime === everyHour) return { gap, overlap }
  return { gap: gap === 'auto' ? 'skip' : gap, overlap: overlap === 'auto' ? 'both' : overlap }
}
