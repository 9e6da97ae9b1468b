/**
 * systemd's `OnCalendar=`, in ours: `Mon..Fri *-*-* 09:00:00 Europe/Paris`. Each part may be left out: all days, every date, midnight, the
 * zone of the machine. Unlike in cron, a day has to fit both its weekdays and its date.
 */

import { rangeItems } from '../cron.ts'
import { type OurSchedule, type Translation, yearsOf } from './our-schedule.ts'

const WORDS: Readonly<Record<string, string>> = {
  minutely: '* * * * *',
  quarterly: '0 0 1 1,4,7,10 *',
  semiannually: '0 0 1 1,7 *',
  'semi-annually': '0 0 1 1,7 *',
}
const WEEKDAYS = 'sunmontuewedthufrisat'
const DAYS =
  /^(?:(?:sun|mon|tues?|wed(?:nes)?|thu(?:rs?)?|fri|sat(?:ur)?)(?:day)?(?:(?:\.\.|-|,)(?=[a-z])|$|,$))+$/i
const DATE = /^(?:([\d*.,/]+)-)?([\d*.,/]+)(-|~)([\d*.,/]+)$/
const TIME = /^([\d*.,/]+):([\d*.,/]+)(?::([\d*.,/]+))?$/
/** The zone is last, and is no weekday. */
const ZONE = /^(?:UTC|[A-Z][A-Za-z_]+(?:\/[A-Za-z0-9_+-]+)+)$/
/** Dates of the first week of a month, the second and so on: with a weekday beside them, one day of it. */
const LAST_WEEK = 'the last seven'
const WEEKS = ['1-7', '8-14', '15-21', '22-28']

/** Undefined: it is none. */
export function ofOnCalendar(text: string, isZoned: boolean): Translation | undefined {
  const parts = text
    .trim()
    .replace(/^OnCalendar\s*=\s*/i, '')
    .split(/\s+/)
  const tz = parts.length > 1 && ZONE.test(parts.at(-1) ?? '') ? parts.pop() : undefined
  const zone: OurSchedule = tz === undefined ? {} : { tz }
  const word = parts.length === 1 ? WORDS[(parts[0] ?? '').toLowerCase()] : undefined
  if (word !== undefined) return { ...zone, cron: word }
  const days = DAYS.test(parts[0] ?? '') ? weekdaysOf(parts.shift() ?? '') : '*'
  const date = DATE.exec(parts[0] ?? '')
  if (date !== null) parts.shift()
  const time = TIME.exec(parts[0] ?? '')
  if (time !== null) parts.shift()
  if (parts.length > 0 || days === undefined || (days === '*' && date === null && time === null))
    return undefined
  const [, year = '*', month = '*', mark, day = '*'] = date ?? []
  const [, hour = '0', minute = '0', second = '0'] = time ?? []
  const fields = [
    partOf(second, 0, 59),
    partOf(minute, 0, 59),
    partOf(hour, 0, 23),
    mark === '~' ? lastDays(day) : partOf(day, 1, 31),
    partOf(month, 1, 12),
  ]
  const [s, m, h, dates, months] = fields
  if (fields.includes(undefined) || dates === undefined) return undefined
  const clock = `${s === '0' ? '' : `${s} `}${m} ${h}`
  const found = dayFields(dates, days)
  if (found === undefined)
    return {
      instead:
        "no cron pattern can express this schedule. Use rrule, like 'FREQ=MONTHLY;BYDAY=FR;BYMONTHDAY=13;BYHOUR=9'",
    }
  const cron = `${clock} ${found.dates} ${months} ${found.days}`
  const [, from, to] = /^(\d{4})(?:\.\.(\d{4}))?$/.exec(year) ?? []
  if (year === '*') return { ...zone, cron }
  if (from === undefined)
    return {
      instead: `cron patterns have no year field. Create one task per year, with cron: '${cron}' and the options \`start\` and \`end\``,
    }
  return { ...zone, cron, ...yearsOf(Number(from), Number(to ?? from), isZoned || tz !== undefined) }
}

/** Undefined: cron can't say it. */
function dayFields(dates: string, days: string): { dates: string; days: string } | undefined {
  if (days === '*') return dates === LAST_WEEK ? undefined : { dates, days }
  if (dates === '*') return { dates, days }
  const week = WEEKS.indexOf(dates) + 1
  if (week === 0 && dates !== LAST_WEEK) return undefined
  const each = listOf(days).map(day => (week === 0 ? `${day}L` : `${day}#${week}`))
  return { dates: '*', days: each.join(',') }
}

/** `~1` is the last day of the month, `~7..1` and `~07/1` the last seven. */
function lastDays(text: string): string | undefined {
  if (/^0?1$/.test(text)) return 'L'
  return /^0?7(?:\.\.0?1|\/1)$/.test(text) ? LAST_WEEK : undefined
}

function weekdaysOf(text: string): string | undefined {
  const numbers = text
    .toLowerCase()
    .split(',')
    .filter(item => item !== '')
    .map(item => item.split(/\.\.|-/).map(name => WEEKDAYS.indexOf(name.slice(0, 3)) / 3))
  if (numbers.flat().some(day => !Number.isInteger(day) || day < 0)) return undefined
  return numbers.map(([from = 0, to = from]) => rangeItems(from, to, 1, 0, 6)).join(',')
}

function listOf(days: string): number[] {
  return days.split(',').flatMap(item => {
    const [from = 0, to = from] = item.split('-').map(Number)
    return Array.from({ length: to - from + 1 }, (_, i) => from + i)
  })
}

function partOf(text: string, low: number, high: number): string | undefined {
  const items = text.split(',').map(item => {
    const parts = /^(?:(\*)|(\d{1,2})(?:\.\.(\d{1,2}))?)(?:\/(\d{1,2}))?$/.exec(item)
    if (parts === null) return undefined
    const [, star, first, last, step] = parts
    if (star !== undefined) return step === undefined ? '*' : `*/${step}`
    const [from, to] = [Number(first), Number(last ?? first)]
    if (from < low || to > high || from > to) return undefined
    if (last !== undefined) return rangeItems(from, to, Number(step ?? 1), low, high)
    if (step === undefined) return String(from)
    return from === low ? `*/${step}` : `${from}/${step}`
  })
  return items.includes(undefined) ? undefined : items.join(',')
}
