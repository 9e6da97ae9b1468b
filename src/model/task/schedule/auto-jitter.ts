/**
 * Implements `jitter: 'auto'`, which delays a task so that it runs in a quiet minute. The library chooses the delay
 * once (api/scheduling/quiet-minutes.ts), and the task's owner preserves it until the schedule's times change.
 *
 * Ordinary jitter is a fraction of `jitterMs` that is derived from the task id. Auto jitter stores the `jitterMs` for
 * which that fraction equals the chosen delay. The recurrence code therefore needs no special case, and older releases
 * compute the same occurrences.
 */

import { invalid } from '../options/invalid-input.ts'
import type { CalendarsByName } from './calendars/calendar.ts'
import { ScheduleExceptions } from './calendars/exceptions.ts'
import { missingCalendar } from './calendars/names.ts'
import { formatExactDuration } from './duration.ts'
import { recurrenceOf, stableJitter } from './recurrence.ts'
import { calendarsOf, type Recurring, type RecurringSchedule, type Schedule } from './schedule.ts'

/** The maximum delay that auto jitter may choose. */
export const AUTO_JITTER_MS_MAX = 3_600_000
const MINUTE_MS = 60_000
/** How many upcoming occurrences are sampled to find the largest safe delay. */
const SAMPLE_COUNT = 50
/** How many occurrences are checked against the task's calendars. This covers a week at ten-minute intervals. */
const CALENDAR_SAMPLE_COUNT = 1008

/**
 * Marks a schedule for auto jitter, with a window no longer than the shortest gap between its occurrences. Ordinary
 * jitter within that window applies until a minute has been chosen. Throws INVALID.
 */
export function withAutoJitter(schedule: Schedule, now: number, field: string): Schedule {
  if (schedule.kind === 'at') return schedule
  if (schedule.kind === 'every' && schedule.from === 'completion')
    throw invalid(
      field,
      'auto',
      "a duration. 'auto' cannot be combined with from: 'completion', because such runs have no fixed start time",
    )
  const recurrence = recurrenceOf(schedule, '')
  let windowMs = AUTO_JITTER_MS_MAX
  let at = recurrence.next(now)
  for (let i = 0; at !== undefined && i < SAMPLE_COUNT; i++) {
    const next = recurrence.next(at)
    if (next !== undefined) windowMs = Math.min(windowMs, next - at)
    at = next
  }
  return { ...schedule, jitterMs: windowMs, autoJitter: {} }
}

/** Shrinks the jitter window so that no occurrence is delayed into another day or across a calendar boundary. */
export function jitterWindowWithinCalendars(
  schedule: RecurringSchedule,
  calendars: CalendarsByName,
  now: number,
): number {
  let { jitterMs: windowMs = 0 } = schedule
  if (calendarsOf(schedule).length === 0 || missingCalendar(schedule, calendars) !== undefined)
    return windowMs
  const base = recurrenceOf({ ...schedule, jitterMs: undefined }, '')
  const exceptions = new ScheduleExceptions(schedule, base, calendars)
  let at = base.next(now)
  for (let i = 0; at !== undefined && i < CALENDAR_SAMPLE_COUNT; i++, at = base.next(at))
    windowMs = Math.min(windowMs, exceptions.unchangedUntil(at) - at)
  return windowMs
}

/**
 * Limits the jitter so that each occurrence stays within its minute, for callers that cannot read the calendars. This
 * is safe because calendars open and close on whole minutes.
 */
export function limitJitterToMinute(schedule: Schedule, now: number): Schedule {
  if (schedule.kind === 'at' || schedule.autoJitter === undefined || calendarsOf(schedule).length === 0)
    return schedule
  const base = recurrenceOf({ ...schedule, jitterMs: undefined }, '')
  let { jitterMs = 0 } = schedule
  let at = base.next(now)
  for (let i = 0; at !== undefined && i < SAMPLE_COUNT; i++, at = base.next(at))
    jitterMs = Math.min(jitterMs, MINUTE_MS - (at % MINUTE_MS))
  return { ...schedule, jitterMs }
}

/** Returns the schedule with a `jitterMs` that delays this task by `byMs`. An id that hashes to 0 cannot be delayed. */
export function delayedBy<S extends RecurringSchedule>(schedule: S, id: string, byMs: number): S {
  const fraction = stableJitter(id, 2 ** 32) / 2 ** 32
  const jitterMs = fraction === 0 ? 1 : Math.max(1, Math.ceil(byMs / fraction))
  return { ...schedule, jitterMs, autoJitter: { byMs: stableJitter(id, jitterMs) } }
}

/** Returns true if a task keeps its chosen delay when its schedule changes from `current` to `updated`. */
export function keepsAutoJitter(current: Recurring, updated: Recurring): boolean {
  return (
    current.autoJitter !== undefined &&
    updated.autoJitter !== undefined &&
    timingKeyOf(current) === timingKeyOf(updated)
  )
}

/** Serializes the fields that determine at which times of day the task is due and allowed to run. */
function timingKeyOf(schedule: Recurring): string {
  const { kind, pattern, isRrule, start, tz, everyMs, anchor, except, only } = schedule as Record<
    string,
    unknown
  >
  // An RRULE takes its unspecified fields, such as the time of day, from `start`.
  return JSON.stringify([kind, pattern, tz, everyMs, isRrule === true ? start : anchor, except, only])
}

/** Returns a suffix such as ', jitter up to 5m', or '' if the schedule has no jitter. */
export function jitterText({ jitterMs, autoJitter }: Recurring): string {
  if (autoJitter?.byMs !== undefined) return `, jitter ${formatExactDuration(autoJitter.byMs)} (auto)`
  return jitterMs === undefined ? '' : `, jitter up to ${formatExactDuration(jitterMs)}`
}
