/** Calendar periods in a time zone, by which `when.per` pairs completions. A period is identified by its start. */

import { civilFromDays, DAY_MS, localToInstant, weekdayOf, type ZoneRules } from './zone.ts'

export const PERIODS = ['hour', 'day', 'week', 'month'] as const
/** A calendar period in the task's time zone. A week starts on Monday. */
export type Period = (typeof PERIODS)[number]

const HOUR_MS = 3_600_000

/** Returns the start of the period that contains `at`. An hour that repeats when clocks move back is two periods. */
export function periodStart(at: number, per: Period, zone: ZoneRules): number {
  const { offset } = zone.segmentAt(at)
  if (per === 'hour') return Math.floor((at + offset) / HOUR_MS) * HOUR_MS - offset
  const day = Math.floor((at + offset) / DAY_MS)
  const elapsedDays =
    per === 'day' ? 0 : per === 'week' ? (weekdayOf(day) + 6) % 7 : civilFromDays(day).day - 1
  return localToInstant((day - elapsedDays) * DAY_MS, zone)
}
