/**
 * `jitter: 'auto'`: a task is later by as much as brings it to a quiet minute. The library chooses that once (api/scheduling/quiet-minutes.ts), and
 * the owner of the task keeps it for as long as the instants are the same.
 *
 * It is stored as that `jitterMs` of which the share of the task's id is the chosen delay. So nothing that computes instants has to know of it,
 * and nodes of earlier versions get the same ones.
 */

import { invalid } from '../options/invalid-input.ts'
import type { CalendarsByName } from './calendars/calendar.ts'
import { Exceptions } from './calendars/exceptions.ts'
import { missingCalendar } from './calendars/names.ts'
import { exactLength } from './duration.ts'
import { recurrenceOf, stableJitter } from './recurrence.ts'
import { calendarsOf, type Recurring, type RecurringSchedule, type Schedule } from './schedule.ts'

/** No task is later than this, ms. */
export const WINDOW_MS_MAX = 3_600_000
const MINUTE_MS = 60_000
/** Among so many instants the two nearest are looked for. */
const INSTANTS = 50
/** So many instants are held against its calendars: a week of each ten minutes. */
const JUDGED = 1008

/** Until a minute is chosen it has its share of the window, which ends before its next instant. Throws INVALID. */
export function withAutoJitter(schedule: Schedule, now: number, field: string): Schedule {
  if (schedule.kind === 'at') return schedule
  if (schedule.kind === 'every' && schedule.from === 'completion')
    throw invalid(
      field,
      'auto',
      "a duration. 'auto' cannot be combined with from: 'completion', because such runs have no fixed start time",
    )
  const recurrence = recurrenceOf(schedule, '')
  let windowMs = WINDOW_MS_MAX
  let at = recurrence.next(now)
  for (let i = 0; at !== undefined && i < INSTANTS; i++) {
    const next = recurrence.next(at)
    if (next !== undefined) windowMs = Math.min(windowMs, next - at)
    at = next
  }
  return { ...schedule, jitterMs: windowMs, autoJitter: {} }
}

/** Its window, cut so that a delay takes no instant into another day, or over an edge of its calendars. */
export function windowWithin(schedule: RecurringSchedule, calendars: CalendarsByName, now: number): number {
  let { jitterMs: windowMs = 0 } = schedule
  if (calendarsOf(schedule).length === 0 || missingCalendar(schedule, calendars) !== undefined)
    return windowMs
  const own = recurrenceOf({ ...schedule, jitterMs: undefined }, '')
  const exceptions = new Exceptions(schedule, own, calendars)
  let at = own.next(now)
  for (let i = 0; at !== undefined && i < JUDGED; i++, at = own.next(at))
    windowMs = Math.min(windowMs, exceptions.sameUntil(at) - at)
  return windowMs
}

/** For who has to choose without seeing the calendars: they open and close at whole minutes, so no delay leaves the minute of its instant. */
export function withinItsMinute(schedule: Schedule, now: number): Schedule {
  if (schedule.kind === 'at' || schedule.autoJitter === undefined || calendarsOf(schedule).length === 0)
    return schedule
  const own = recurrenceOf({ ...schedule, jitterMs: undefined }, '')
  let { jitterMs = 0 } = schedule
  let at = own.next(now)
  for (let i = 0; at !== undefined && i < INSTANTS; i++, at = own.next(at))
    jitterMs = Math.min(jitterMs, MINUTE_MS - (at % MINUTE_MS))
  return { ...schedule, jitterMs }
}

/** The task of that id is later by `byMs`; by nothing if its share is none. */
export function delayedBy<S extends RecurringSchedule>(schedule: S, id: string, byMs: number): S {
  const share = stableJitter(id, 2 ** 32) / 2 ** 32
  const jitterMs = share === 0 ? 1 : Math.max(1, Math.ceil(byMs / share))
  return { ...schedule, jitterMs, autoJitter: { byMs: stableJitter(id, jitterMs) } }
}

/** A task with the schedule `known` stays where it is if it gets the other one. */
export function staysPut(known: Recurring, given: Recurring): boolean {
  return (
    known.autoJitter !== undefined && given.autoJitter !== undefined && patternOf(known) === patternOf(given)
  )
}

/** What says at which times of the day it is due, and may run. */
function patternOf(schedule: Recurring): string {
  const { kind, pattern, isRrule, start, tz, everyMs, anchor, except, only } = schedule as Record<
    string,
    unknown
  >
  // A rule takes from its start what it leaves open.
  return JSON.stringify([kind, pattern, tz, everyMs, isRrule === true ? start : anchor, except, only])
}

/** '' without jitter, else ', up to 5m later'. */
export function jitterText({ jitterMs, autoJitter }: Recurring): string {
  if (autoJitter?.byMs !== undefined) return `, jitter ${exactLength(autoJitter.byMs)} (auto)`
  return jitterMs === undefined ? '' : `, jitter up to ${exactLength(jitterMs)}`
}
