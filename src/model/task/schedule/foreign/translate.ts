/**
 * Schedules as other schedulers write them, in Carillon's options: for the hint of an error. A hint that leads to other instants would be
 * worse than none, so what is not certain is left out, and what cron can't say gets told so.
 */

import { parseCron } from '../cron.ts'
import { parseDuration } from '../duration.ts'
import { ofCronFields } from './cron-fields.ts'
import { onCalendarTimes } from './on-calendar.ts'
import { type OurSchedule, type Translation, translateTimes, tryParse } from './our-schedule.ts'

const LENGTH_MAX = 512
const ORDER = ['tz', 'cron', 'rrule', 'every', 'at', 'start', 'end', 'max', 'jitter'] as const
const MACRO = /^@?(yearly|annually|monthly|weekly|daily|midnight|hourly)$/i
const ZONED = /^(?:CRON_)?TZ=(\S+)\s+(.+)$/is
const ZONE_NAME = /^(?:UTC|[A-Z][A-Za-z_]+(?:\/[A-Za-z0-9_+-]+)+)$/
const NUMBERS = 'zero one two three four five six seven eight nine ten eleven twelve'.split(' ')
const MONTHS: Readonly<Record<string, number>> = { month: 1, quarter: 3, year: 12 }

/** What to write, for people: `write every: '5 minutes'`. Undefined: it is nothing that is known. `isZoned`: a tz stands beside it. */
export function oursInWords(text: unknown, isZoned = false): string | undefined {
  const ours = translated(text, isZoned)
  if (ours === undefined) return undefined
  if ('instead' in ours) return ours.instead
  const parts = ORDER.flatMap(name => {
    const value = ours[name]
    return value === undefined ? [] : [`${name}: ${typeof value === 'number' ? value : `'${value}'`}`]
  })
  return `write ${parts.join(', ')}`
}

/**
 * The time of a crontab line in the fields that crontabs have; undefined: they can't say it. A crontab has `~` for the `H` of Jenkins, and
 * no options beside the pattern.
 */
export function inCrontab(text: string): string | undefined {
  const hashed = text.replace(
    /(?<=^|\s)H(?:\((\d+)-(\d+)\))?(?=[\s/]|$)/g,
    (_, from = '', to = '') => `${from}~${to}`,
  )
  if (hashed !== text) return hashed.split(/\s+/).length === 5 ? hashed : undefined
  const ours = translated(text, true)
  if (ours === undefined || 'instead' in ours || ours.tz !== undefined || ours.start !== undefined)
    return undefined
  // Without seconds.
  const cron = ours.cron?.replace(/^0 (?=\S+(?: \S+){4}$)/, '')
  if (ours.every === undefined) return cron?.split(' ').length === 6 ? undefined : cron
  const minutes = parseDuration(ours.every, 'every') / 60_000
  if (Number.isInteger(minutes) && 60 % minutes === 0)
    return minutes === 60 ? '0 * * * *' : `*/${minutes} * * * *`
  const hours = minutes / 60
  if (Number.isInteger(hours) && 24 % hours === 0) return hours === 24 ? '0 0 * * *' : `0 */${hours} * * *`
  return undefined
}

function translated(text: unknown, isZoned: boolean): Translation | undefined {
  if (typeof text !== 'string' || text.length > LENGTH_MAX) return undefined
  const found = schedule(text.trim().replace(/^(["'])(.*)\1$/s, '$2'), isZoned)
  // Other fields may be wrong as well.
  const isUsable = found === undefined || 'instead' in found || found.cron === undefined || isCron(found.cron)
  return isUsable ? found : undefined
}

function schedule(text: string, isZoned: boolean): Translation | undefined {
  if (isCron(text)) return { cron: text }
  const zoned = ZONED.exec(text)
  if (zoned !== null) {
    const [, tz, rest = ''] = zoned
    const inner: Translation | undefined = schedule(rest, true)
    return inner === undefined || 'instead' in inner || inner.every !== undefined ? inner : { tz, ...inner }
  }
  const call = /^(cron|rate|at)\((.*)\)$/i.exec(text)
  const inner = call?.[2]?.trim() ?? ''
  if (call?.[1]?.toLowerCase() === 'cron') return ofCronFields(inner.split(/\s+/), isZoned, true)
  if (call?.[1]?.toLowerCase() === 'at') return instant(inner, isZoned)
  if (call !== null) return interval(inner)
  if (/^\d{4}-\d\d-\d\d/.test(text) && !text.includes('*')) return instant(text, isZoned)
  if (/\bFREQ=/i.test(text)) return { rrule: text.replace(/\s+/g, ' ') }
  const known = interval(text.replace(/^@?every\s+/i, ''))
  if (known !== undefined) return known
  if (/^weekly$/i.test(text))
    return { instead: "write cron: '0 0 * * 1' for Mondays, as systemd does, or '@weekly' for Sundays" }
  const macro = MACRO.exec(text)?.[1]
  if (macro !== undefined) return { cron: `@${macro.toLowerCase()}` }
  return ofOnCalendar(text, isZoned) ?? ofCronFields(text.split(/\s+/), isZoned)
}

function ofOnCalendar(text: string, isZoned: boolean): Translation | undefined {
  // `@5` is more likely a mistyped macro than a systemd timestamp.
  if (text.startsWith('@')) return undefined
  const times = tryParse(() => onCalendarTimes(text.replace(/^OnCalendar\s*=\s*/i, ''), tz => tz ?? ''))
  if (times === undefined) return undefined
  if (times.tz === '') return translateTimes(times, isZoned)
  return ZONE_NAME.test(times.tz) ? { ...translateTimes(times, true), tz: times.tz } : undefined
}

function instant(text: string, isZoned: boolean): OurSchedule {
  const isLocal = /T\d\d:\d\d(?::\d\d)?$/.test(text) && !isZoned
  return { at: isLocal ? `${text}Z` : text }
}

/** `5 minutes`, also in words, as `one minute`; months have no fixed length. */
function interval(text: string): OurSchedule | undefined {
  const written = text
    .toLowerCase()
    .replace(/^(?:an?|(?=[a-z]+$)) ?(?=[a-z])/, '1 ')
    .replace(/[a-z]+/g, word => (NUMBERS.includes(word) ? String(NUMBERS.indexOf(word)) : word))
  const [, count, unit = ''] = /^(\d+) (month|quarter|year)s?$/.exec(written) ?? []
  const months = Number(count) * (MONTHS[unit] ?? 0)
  if (months === 12) return { cron: '@yearly' }
  if (months > 0 && 12 % months === 0) return { cron: months === 1 ? '@monthly' : `0 0 1 */${months} *` }
  // As it was given, if that is understood.
  const every = [text, written].find(isDuration)
  return every === undefined ? undefined : { every }
}

function isDuration(text: string): boolean {
  return (tryParse(() => parseDuration(text, 'every')) ?? 0) > 0
}

function isCron(text: string): boolean {
  return tryParse(() => parseCron(text)) !== undefined
}
