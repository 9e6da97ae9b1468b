/**
 * Times of the clock as another scheduler means them: the values of each field, and its rule for nights when the clocks change. They become
 * options of tasks; and they are walked day by day, without our patterns and rules, to see that the task fires when its source would.
 */

import type { TaskOptions } from '../../model/task/options/options.ts'
import type { Recurrence } from '../../model/task/schedule/schedule.ts'
import { civilFromDays, DAY_MS, daysFromCivil, weekdayOf, zoneOf } from '../../model/task/schedule/zone.ts'

export interface Weekday {
  /** 0 is Sunday. */
  readonly weekday: number
  /** Which of its month; 0: each, -1: the last. */
  readonly nth: number
}

/** Lists are sorted. */
export interface Times {
  readonly seconds: readonly number[]
  readonly minutes: readonly number[]
  readonly hours: readonly number[]
  readonly months: readonly number[]
  /** Undefined: any. -1 is the last of a month. */
  readonly days?: readonly number[] | undefined
  /** Each of `days` stands for the nearest of Monday to Friday within its month. */
  readonly isWorkday?: boolean
  readonly weekdays?: readonly Weekday[] | undefined
  /** With days and weekdays, a day has to fit only one of them. */
  readonly isEither?: boolean
  readonly years?: readonly number[] | undefined
  readonly tz: string
  readonly dst: { readonly gap: 'skip' | 'shift'; readonly overlap: 'first' | 'both' }
}

export function range(from: number, to: number, step = 1): number[] {
  return Array.from({ length: Math.floor((to - from) / step) + 1 }, (_, i) => from + i * step)
}

export function sorted(values: readonly number[]): number[] {
  return [...new Set(values)].sort((a, b) => a - b)
}

/** As few as say the same: two that differ in one list are one. Years that don't follow each other are several, as a task has one start and end. */
export function joined(all: readonly Times[]): Times[] {
  let list = [...all]
  for (const field of ['seconds', 'minutes', 'hours', 'weekdays', 'days', 'months'] as const) {
    const byRest = new Map<string, Times>()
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
    times.years === undefined ? [times] : runsOf(times.years).map(years => ({ ...times, years })),
  )
}

function runsOf(values: readonly number[]): number[][] {
  const runs: number[][] = []
  for (const value of values)
    if (runs.at(-1)?.at(-1) === value - 1) runs.at(-1)?.push(value)
    else runs.push([value])
  return runs
}

/** A pattern where one says it, else a rule. Without the years. */
export function optionsOf(times: Times): Pick<TaskOptions, 'cron' | 'rrule' | 'tz' | 'dst'> {
  const { seconds, minutes, hours, months, tz, dst } = times
  const zone = tz === 'UTC' ? { tz } : { tz, dst }
  const { days, weekdays } = withoutWeeks(times)
  if (days !== undefined && weekdays !== undefined && times.isEither !== true) {
    const names = new Set(weekdays.map(({ weekday }) => 'SUMOTUWETHFRSA'.slice(weekday * 2, weekday * 2 + 2)))
    const month = months.length === 12 ? '' : `BYMONTH=${months};`
    const clock = `BYHOUR=${hours};BYMINUTE=${minutes};BYSECOND=${seconds}`
    return { rrule: `FREQ=MONTHLY;${month}BYMONTHDAY=${days};BYDAY=${[...names]};${clock}`, ...zone }
  }
  const fields = [
    ...(seconds.length === 1 && seconds[0] === 0 ? [] : [fieldText(seconds, 0, 59)]),
    fieldText(minutes, 0, 59),
    fieldText(hours, 0, 23),
    days === undefined ? '*' : daysText(days, times.isWorkday === true),
    fieldText(months, 1, 12),
    weekdays === undefined ? '*' : weekdaysText(weekdays),
  ]
  return { cron: fields.join(' '), ...zone }
}

/** A Monday among the days 8 to 14 is the second Monday, which a pattern can say. */
function withoutWeeks(times: Times): Pick<Times, 'days' | 'weekdays'> {
  const { days, weekdays, isEither } = times
  const [first = 0] = days ?? []
  const isWeek = days?.length === 7 && days[6] === first + 6 && (first % 7 === 1 || first === -7)
  if (!isWeek || weekdays === undefined || isEither === true) return times
  return { weekdays: weekdays.map(({ weekday }) => ({ weekday, nth: first < 0 ? -1 : (first + 6) / 7 })) }
}

function fieldText(values: readonly number[], min: number, max: number): string {
  const step = (values[1] ?? min) - min
  if (step < 1 || String(values) !== String(range(min, max, step))) return listText(values)
  return step === 1 ? '*' : values.length > 2 ? `*/${step}` : listText(values)
}

function listText(values: readonly number[]): string {
  const [first = 0, second = 0] = values
  const last = values.at(-1) ?? 0
  const isStepped = values.length > 4 && second - first > 1
  if (isStepped && String(values) === String(range(first, last, second - first)))
    return `${first}-${last}/${second - first}`
  return String(runsOf(values).map(run => (run.length > 2 ? `${run[0]}-${run.at(-1)}` : run)))
}

/** Never with a star, by which a day would have to fit the weekdays too. */
function daysText(days: readonly number[], isWorkday: boolean): string {
  const plain = isWorkday ? [] : days.filter(day => day > 0)
  const others = days
    .filter(day => !plain.includes(day))
    .map(day => `${day > 0 ? day : day === -1 ? 'L' : `L${day + 1}`}${isWorkday ? 'W' : ''}`)
  return [listText(plain), ...others].filter(text => text !== '').join(',')
}

function weekdaysText(weekdays: readonly Weekday[]): string {
  const each = sorted(weekdays.flatMap(({ weekday, nth }) => (nth === 0 ? [weekday] : [])))
  const others = weekdays.flatMap(({ weekday, nth }) =>
    nth === 0 ? [] : [nth < 0 ? `${weekday}L` : `${weekday}#${nth}`],
  )
  return [listText(each), ...new Set(others)].filter(text => text !== '').join(',')
}

/** Of a day with more instants, only the first ones and the way from the last to the next day are compared, unless its clocks change. */
const DAY_INSTANTS_MAX = 48

export interface Difference {
  /** Undefined: none within the time. */
  readonly theirs: number | undefined
  readonly ours: number | undefined
}

/** The first instant after `from`, up to `to`, at which the two differ. */
export function firstDifference(
  times: Times,
  ours: Recurrence,
  from: number,
  to: number,
): Difference | undefined {
  const zone = zoneOf(times.tz)
  const clock = times.hours.flatMap(hour =>
    times.minutes.flatMap(minute => times.seconds.map(second => ((hour * 60 + minute) * 60 + second) * 1000)),
  )
  let last = from
  for (let day = Math.floor(from / DAY_MS) - 1; day <= to / DAY_MS + 1; day++) {
    if (!isDayOf(times, day)) continue
    const midnight = day * DAY_MS
    const before = zone.segmentAt(midnight - DAY_MS).offset
    const after = zone.segmentAt(midnight + 2 * DAY_MS).offset
    const isBrief = before === after && last > from && clock.length > DAY_INSTANTS_MAX
    const instants = (isBrief ? clock.slice(0, DAY_INSTANTS_MAX) : clock).flatMap(time => {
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

/** `day`: since 1970. */
function isDayOf({ years, months, days, weekdays, isEither, isWorkday }: Times, day: number): boolean {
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
