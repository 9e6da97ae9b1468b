/**
 * Merges imported schedules, and verifies that a task fires when its source would. The verification walks the calendar day by day, so it does not
 * depend on Carillon's cron or recurrence rule code.
 */

import { consecutiveGroups, type ScheduleFields, sorted } from '../../model/task/schedule/foreign/times.ts'
import type { Recurrence } from '../../model/task/schedule/schedule.ts'
import { civilFromDays, DAY_MS, daysFromCivil, weekdayOf, zoneOf } from '../../model/task/schedule/zone.ts'

/**
 * Merges schedules that differ in only one field. Non-consecutive years are split up, because a task has only one start
 * and end.
 */
export function mergeTimes(all: readonly ScheduleFields[]): ScheduleFields[] {
  let list = [...all]
  for (const field of ['seconds', 'minutes', 'hours', 'weekdays', 'days', 'months'] as const) {
    const byRest = new Map<string, ScheduleFields>()
    for (const times of list) {
      const key = JSON.stringify({ ...times, [field]: times[field] === undefined })
      const other = byRest.get(key)
      if (other === undefined || times[field] === undefined) byRest.set(key, times)
      else if (field === 'weekdays')
        byRest.set(key, { ...times, weekdays: [...(other.weekdays ?? []), ...(times.weekdays ?? [])] })
      else byRest.set(key, { ...times, [field]: sorted([...(other[field] ?? []), ...(times[field] ?? [])]) })
    }
    list = [...byRest.values()]
  }
  return list.flatMap(times =>
    times.years === undefined ? [times] : consecutiveGroups(times.years).map(years => ({ ...times, years })),
  )
}

/**
 * The maximum number of occurrences per day that are compared between the source and the task, which keeps frequent
 * schedules cheap to verify. Days near a DST transition are always compared in full.
 */
const COMPARED_PER_DAY_MAX = 48

export interface OccurrenceMismatch {
  /** The source's occurrence, or undefined if it has none in the compared period. */
  readonly theirs: number | undefined
  readonly ours: number | undefined
}

/** Finds the first occurrence after `from` and up to `to` at which the source and the task differ. */
export function firstDifference(
  times: ScheduleFields,
  ours: Recurrence,
  from: number,
  to: number,
): OccurrenceMismatch | undefined {
  const zone = zoneOf(times.tz)
  const clock = times.hours.flatMap(hour =>
    times.minutes.flatMap(minute => times.seconds.map(second => ((hour * 60 + minute) * 60 + second) * 1000)),
  )
  let last = from
  for (let day = Math.floor(from / DAY_MS) - 1; day <= to / DAY_MS + 1; day++) {
    if (!firesOnDay(times, day)) continue
    const midnight = day * DAY_MS
    const before = zone.segmentAt(midnight - DAY_MS).offset
    const after = zone.segmentAt(midnight + 2 * DAY_MS).offset
    const isBrief = before === after && last > from && clock.length > COMPARED_PER_DAY_MAX
    const instants = (isBrief ? clock.slice(0, COMPARED_PER_DAY_MAX) : clock).flatMap(time => {
      const readings = sorted([midnight + time - before, midnight + time - after])
      const real = readings.filter(at => at + zone.segmentAt(at).offset === midnight + time)
      if (real.length === 0) return times.dst.gap === 'shift' ? [midnight + time - before] : []
      return times.dst.overlap === 'both' ? real : real.slice(0, 1)
    })
    for (const theirs of sorted(instants)) {
      if (theirs <= last || theirs > to) continue
      if (ours.next(last) !== theirs) return { theirs, ours: ours.next(last) }
      last = theirs
    }
    if (isBrief) last = midnight + (clock.at(-1) ?? 0) - before
  }
  const more = ours.next(last)
  return more !== undefined && more <= to ? { theirs: undefined, ours: more } : undefined
}

/** `day` is the number of days since the Unix epoch. */
function firesOnDay(
  { years, months, days, weekdays, isEither, isWorkday }: ScheduleFields,
  day: number,
): boolean {
  const { year, month, day: date } = civilFromDays(day)
  if (!months.includes(month) || years?.includes(year) === false) return false
  const length = daysFromCivil(year, month + 1, 1) - daysFromCivil(year, month, 1)
  const byDate = days?.some(each => {
    const wanted = each > 0 ? each : length + 1 + each
    if (isWorkday !== true || wanted < 1 || wanted > length) return wanted === date
    const isWorked = (other: number): boolean =>
      other >= 1 && other <= length && weekdayOf(day - date + other) % 6 !== 0
    return [0, -1, 1, -2, 2].map(away => wanted + away).find(isWorked) === date
  })
  const byWeekday = weekdays?.some(
    ({ weekday, nth }) =>
      weekday === weekdayOf(day) &&
      (nth === 0 || (nth < 0 ? date + 7 > length : nth === Math.ceil(date / 7))),
  )
  if (byDate === undefined || byWeekday === undefined) return byDate ?? byWeekday ?? true
  return isEither === true ? byDate || byWeekday : byDate && byWeekday
}
