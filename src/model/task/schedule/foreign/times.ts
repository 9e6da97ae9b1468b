/** The parsed form of another scheduler's schedule, and its conversion to a Carillon cron pattern or recurrence rule. */

export interface Weekday {
  /** 0 is Sunday. */
  readonly weekday: number
  /** Which such weekday of the month matches, counted from 1. The value 0 means all of them, and -1 means the last. */
  readonly nth: number
}

/** The values that each field of a schedule matches, as sorted lists. */
export interface ScheduleFields {
  readonly seconds: readonly number[]
  readonly minutes: readonly number[]
  readonly hours: readonly number[]
  readonly months: readonly number[]
  /** The days of the month, where -1 is the last day. Undefined matches any day. */
  readonly days?: readonly number[] | undefined
  /** If true, each of `days` moves to the nearest day from Monday to Friday in the same month (Quartz's `W`). */
  readonly isWorkday?: boolean
  readonly weekdays?: readonly Weekday[] | undefined
  /** If true, a day needs to match only one of `days` and `weekdays` when both are set. */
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

/** Splits sorted values into runs of consecutive numbers. */
export function consecutiveGroups(values: readonly number[]): number[][] {
  const runs: number[][] = []
  for (const value of values)
    if (runs.at(-1)?.at(-1) === value - 1) runs.at(-1)?.push(value)
    else runs.push([value])
  return runs
}

/** Returns a cron pattern if one can express `times`, and a recurrence rule otherwise. Ignores the years. */
export function toScheduleOptions(times: ScheduleFields): {
  cron?: string
  rrule?: string
  tz: string
  dst?: ScheduleFields['dst']
} {
  const { seconds, minutes, hours, months, tz, dst } = times
  const zone = tz === 'UTC' ? { tz } : { tz, dst }
  const { days, weekdays } = toNthWeekdays(times)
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

/** Rewrites a condition such as "a Monday in days 8 to 14" as "the second Monday", which cron can express. */
function toNthWeekdays(times: ScheduleFields): Pick<ScheduleFields, 'days' | 'weekdays'> {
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
  return String(consecutiveGroups(values).map(run => (run.length > 2 ? `${run[0]}-${run.at(-1)}` : run)))
}

/** Formats the day-of-month field. It avoids a star, which would require a day to match the weekday field as well. */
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
