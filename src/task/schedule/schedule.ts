/**
 * The kinds of schedules, in their stored form: instants and lengths are numbers in milliseconds, and nothing is relative.
 * The caller's library converts users' notations ('10m', a Date) into these once (task/validate), so that a repeated request
 * means the same.
 */

import { parseCron } from './cron.ts'

/** The stored policy for a local time that does not exist (gap) or exists twice (overlap) on a DST night. */
export interface DstPolicy {
  /** `skip`: it does not fire; `shift`: later by the length of the gap; `auto`: skip if the hour field begins with `*`, else shift. */
  readonly gap: 'auto' | 'skip' | 'shift'
  /** `auto`: both if the hour field begins with `*`, else first. */
  readonly overlap: 'auto' | 'first' | 'second' | 'both'
}

/** Once. */
interface AtSchedule {
  readonly kind: 'at'
  /** Epoch milliseconds. */
  readonly at: number
}

/** Limits that every recurring schedule can have. */
export interface Recurring {
  /** No occurrence before this instant (epoch ms). */
  readonly start?: number | undefined
  /** No occurrence after this instant (epoch ms). */
  readonly end?: number | undefined
  /** At most this many scheduled occurrences in all. */
  readonly max?: number | undefined
  /** Each occurrence is delayed by a stable function of the task id in [0, jitterMs). */
  readonly jitterMs?: number | undefined
  /** `jitterMs` was chosen for this task, so that its delay is `byMs` (auto-jitter.ts). */
  readonly autoJitter?: { readonly byMs?: number } | undefined
  /** The task has one more occurrence, when it is made. */
  readonly first?: 'now' | undefined
  /** No occurrence within these calendars. */
  readonly except?: readonly string[] | undefined
  /** No occurrence outside of this calendar. */
  readonly only?: string | undefined
  /** Where an occurrence goes that a calendar forbids; left out: nowhere. */
  readonly otherwise?: 'next' | 'previous' | undefined
}

/** The instants from `from` to `to`, with both, are skipped by hand: one instant, or a day. */
export interface Skip {
  readonly from: number
  readonly to: number
}

interface Skipping {
  /** In order. They are no option: `skip` adds them to a task that exists. */
  readonly skips?: readonly Skip[] | undefined
}

export interface EverySchedule extends Recurring, Skipping {
  readonly kind: 'every'
  readonly everyMs: number
  /** `phase`: anchor + k * everyMs; `completion`: everyMs after the end of the run before. */
  readonly from: 'phase' | 'completion'
  /** Phase zero, epoch ms. */
  readonly anchor: number
  /** It has no instants of its own, and runs when these tasks have completed (task/when.ts). */
  readonly when?: { readonly all: readonly string[] } | undefined
  /** The zone in which its calendars are read; left out: UTC. */
  readonly tz?: string | undefined
}

/** By the clock of a place. A rule of iCalendar is one, too: released programs count on three kinds. */
export interface CronSchedule extends Recurring, Skipping {
  readonly kind: 'cron'
  readonly pattern: string
  /** The pattern is the option `rrule`; with DTSTART, RDATE or EXDATE it has a line for each. */
  readonly isRrule?: true | undefined
  /** IANA zone. */
  readonly tz: string
  readonly dst: DstPolicy
}

export type RecurringSchedule = EverySchedule | CronSchedule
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
