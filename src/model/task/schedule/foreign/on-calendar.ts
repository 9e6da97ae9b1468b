/**
 * Parses the calendar events of systemd.time(7), such as `Mon..Fri *-*-01..07 09:00 Europe/Paris`, for the importer and for error hints.
 * Unlike in cron, a day must match both the weekdays and the date.
 */

import { CarillonError } from '../../../../errors.ts'
import { range, type ScheduleFields, sorted, type Weekday } from './times.ts'

const SHORTHANDS = new Map([
  ['minutely', '*:*'],
  ['hourly', '*:00'],
  ['daily', '00:00'],
  ['weekly', 'Mon'],
  ['monthly', '*-01'],
  ['quarterly', '01,04,07,10-01'],
  ...['semiannually', 'semi-annually', 'biannually', 'bi-annually'].map(word => [word, '01,07-01'] as const),
  ...['yearly', 'annually', 'anually'].map(word => [word, '01-01'] as const),
])
const WEEKDAYS = ['monday', 'tuesday', 'wednesday', 'thursday', 'friday', 'saturday', 'sunday']
const DATE = /^(?:([\d*.,/]+)-)?([\d*.,/]+)([-~])([\d*.,/]+)$/
const TIME = /^([\d*.,/]+):([\d*.,/]+)(?::([\d*.,/]+))?$/

/**
 * Parses an OnCalendar value. `resolveZone` receives the zone named in the value, if any, and returns the zone to use.
 */
export function onCalendarTimes(
  event: string,
  resolveZone: (named: string | undefined) => string,
): ScheduleFields {
  const syntaxError = (why: string): CarillonError =>
    new CarillonError('INVALID', `OnCalendar=${event} ${why}`)
  if (/[#;"']/.test(event))
    throw syntaxError('has quotes or a trailing comment, which systemd does not allow here.')
  const stamp = /^@(\d{1,10})$/.exec(event)
  const text =
    stamp === null ? event : new Date(Number(stamp[1]) * 1000).toISOString().replace(/T(.{8}).*/, ' $1 UTC')
  const parts = text.trim().split(/\s+/)
  const named = parts.length > 1 && /^[A-Za-z]/.test(parts.at(-1) ?? '') ? parts.pop() : undefined
  if (parts.length === 1) parts[0] = SHORTHANDS.get(parts[0]?.toLowerCase() ?? '') ?? parts[0] ?? ''
  const weekdays = /^[a-z]/i.test(parts[0] ?? '') ? weekdaysOf(parts.shift() ?? '', syntaxError) : undefined
  const next = (form: RegExp): readonly (string | undefined)[] =>
    form.test(parts[0] ?? '') ? (form.exec(parts.shift() ?? '') ?? []) : []
  const [, year = '*', month = '*', mark, day = '*'] = next(DATE)
  const [, hour = '0', minute = '0', second = '0'] = next(TIME)
  if (parts.length > 0) throw syntaxError(`has '${parts[0]}', which is neither a date nor a time.`)
  const seconds = second.replace(/(?<=\d)\.0+(?!\d)/g, '')
  if (/\d\.\d/.test(seconds)) throw syntaxError('has fractional seconds, which are not supported.')
  const values = (list: string, min: number, max: number, isFromEnd = false): number[] =>
    list === '*'
      ? range(min, max)
      : sorted(
          list.split(',').flatMap(item => {
            const [, first, last, step] = /^(\d+)(?:\.\.(\d+))?(?:\/(\d+))?$/.exec(item) ?? []
            const [from, to] = [Number(first), Number(last ?? first)]
            if (!(from >= min && to <= max && from <= to) || Number(step) === 0)
              throw syntaxError(
                `has the invalid value '${item}'. Expected *, ${min} to ${max}, a list, a range a..b or a step a/n.`,
              )
            const isOpen = last === undefined && step !== undefined
            const by = Number(step ?? 1)
            if (isFromEnd) return isOpen ? range(-from, -1, by) : range(from, to, by).map(each => -each)
            return range(from, isOpen ? max : to, by)
          }),
        )
  const years = year.replace(
    /(?<![\d/])\d\d?(?!\d)/g,
    short => `${Number(short) + (Number(short) < 70 ? 2000 : 1900)}`,
  )
  return {
    seconds: values(seconds, 0, 59),
    minutes: values(minute, 0, 59),
    hours: values(hour, 0, 23),
    months: values(month, 1, 12),
    days: day === '*' ? undefined : values(day, 1, 31, mark === '~'),
    weekdays,
    years: year === '*' ? undefined : values(years, 1970, 2199),
    tz: resolveZone(named?.toUpperCase() === 'UTC' ? 'UTC' : named),
    dst: { gap: 'skip', overlap: 'first' },
  }
}

function weekdaysOf(text: string, syntaxError: (why: string) => CarillonError): Weekday[] {
  const days = text
    .toLowerCase()
    .replace(/,$/, '')
    .split(',')
    .flatMap(item => {
      const ends = item
        .split(/\.\.|-/)
        .map(name => WEEKDAYS.findIndex(day => [day, day.slice(0, 3)].includes(name)))
      const [from = -1, to = from] = ends
      if (from < 0 || to < from || ends.length > 2)
        throw syntaxError(`has '${item}', which is not a weekday or a range within Mon..Sun.`)
      return range(from + 1, to + 1).map(day => day % 7)
    })
  return sorted(days).map(weekday => ({ weekday, nth: 0 }))
}
