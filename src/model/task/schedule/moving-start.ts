/**
 * Recognizes a `start` or an `anchor` that startup code takes from the clock, as in `start: new Date()`. Such a value
 * differs at every deploy. If it counted as a change, each deploy would postpone the next run by a whole interval.
 */

import type { RecurringSchedule, Schedule } from './schedule.ts'

/** A time that is at most this long before the call stands for "now". */
const JUST_NOW_MS = 60_000

export function isJustNow(at: number | undefined, madeAt: number): boolean {
  return at !== undefined && at <= madeAt && madeAt - at <= JUST_NOW_MS
}

interface DatedSchedule {
  readonly schedule: Schedule
  readonly madeAt: number
}

/**
 * Returns the given schedule with the existing `start` and `anchor`, or undefined if the given ones are deliberate. A
 * `start` that follows the clock has passed at every call, and is later than the task's creation. An `anchor` is
 * normally in the past, so it follows the clock only if it is the time of the call.
 */
export function withExistingRhythm(
  { schedule: before, madeAt: definedAt }: DatedSchedule,
  { schedule, madeAt }: DatedSchedule,
  createdAt: number,
): RecurringSchedule | undefined {
  if (before.kind === 'at' || schedule.kind === 'at' || ruleOf(before) !== ruleOf(schedule)) return undefined
  const { start = Number.POSITIVE_INFINITY } = schedule
  const keepsStart =
    start > createdAt && start <= madeAt && before.start !== undefined && before.start <= definedAt
  const kept = keepsStart ? { ...schedule, start: before.start } : undefined
  if (schedule.kind !== 'every' || before.kind !== 'every') return kept
  const keepsAnchor = schedule.anchor === start ? keepsStart : isJustNow(schedule.anchor, madeAt)
  return keepsAnchor
    ? { ...schedule, ...(keepsStart && { start: before.start }), anchor: before.anchor }
    : kept
}

function ruleOf(schedule: RecurringSchedule): string {
  return schedule.kind === 'every'
    ? `${schedule.everyMs} ${schedule.from}`
    : `${schedule.tz} ${schedule.pattern}`
}
