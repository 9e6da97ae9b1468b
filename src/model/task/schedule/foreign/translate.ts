/**
 * Translates the schedule syntax of other schedulers into Carillon options, for error hints. A hint with different
 * occurrences would be worse than no hint, so ambiguous input gets none. If cron cannot express a schedule, the hint
 * says so.
 */

import { parseCron } from '../cron.ts'
import { parseDuration } from '../duration.ts'
import { translateCronFields } from './cron-fields.ts'
import { onCalendarTimes } from './on-calendar.ts'
import { type TranslatedSchedule, type Translation, translateTimes, tryParse } from './translated-schedule.ts'

const INPUT_LENGTH_MAX = 512
const HINT_OPTION_ORDER = ['tz', 'cron', 'rrule', 'every', 'at', 'start', 'end', 'max', 'jitter'] as const
const MACRO = /^@?(yearly|annually|monthly|weekly|daily|midnight|hourly)$/i
const TZ_PREFIX_PATTERN = /^(?:CRON_)?TZ=(\S+)\s+(.+)$/is
const ZONE_NAME = /^(?:UTC|[A-Z][A-Za-z_]+(?:\/[A-Za-z0-9_+-]+)+)$/
const NUMBER_WORDS = 'zero one two three four five six seven eight nine ten eleven twelve'.split(' ')
const MONTHS_PER_UNIT: Readonly<Record<string, number>> = { month: 1, quarter: 3, year: 12 }

/**
 * Returns a hint such as `write every: '5 minutes'`, or undefined if the syntax is not recognized. `hasTz` is true if
 * the task sets `tz`.
 */
export function foreignScheduleHint(text: unknown, hasTz = false): string | undefined {
  const translation = tryTranslate(text, hasTz)
  if (translation === undefined) return undefined
  if ('instead' in translation) return translation.instead
  const parts = HINT_OPTION_ORDER.flatMap(name => {
    const value = translation[name]
    return value === undefined ? [] : [`${name}: ${typeof value === 'number' ? value : `'${value}'`}`]
  })
  return `write ${parts.join(', ')}`
}

/**
 * Translates a schedule into five crontab fields, or returns undefined if they cannot express it. A crontab has no
 * options such as `jitter`, so Jenkins's `H` becomes the random range `~`.
 */
export function toCrontabFields(text: string): string | undefined {
  const hashed = text.replace(
    /(?<=^|\s)H(?:\((\d+)-(\d+)\))?(?=[\s/]|$)/g,
    (_, from = '', to = '') => `${from}~${to}`,
  )
  if (hashed !== text) return hashed.split(/\s+/).length === 5 ? hashed : undefined
  const translation = tryTranslate(text, true)
  if (
    translation === undefined ||
    'instead' in translation ||
    translation.tz !== undefined ||
    translation.start !== undefined
  )
    return undefined
  // Remove a seconds field of 0.
  const cron = translation.cron?.replace(/^0 (?=\S+(?: \S+){4}$)/, '')
  if (translation.every === undefined) return cron?.split(' ').length === 6 ? undefined : cron
  const minutes = parseDuration(translation.every, 'every') / 60_000
  if (Number.isInteger(minutes) && 60 % minutes === 0)
    return minutes === 60 ? '0 * * * *' : `*/${minutes} * * * *`
  const hours = minutes / 60
  if (Number.isInteger(hours) && 24 % hours === 0) return hours === 24 ? '0 0 * * *' : `0 */${hours} * * *`
  return undefined
}

function tryTranslate(text: unknown, hasTz: boolean): Translation | undefined {
  if (typeof text !== 'string' || text.length > INPUT_LENGTH_MAX) return undefined
  const found = translateSchedule(text.trim().replace(/^(["'])(.*)\1$/s, '$2'), hasTz)
  // The translated pattern may still be invalid because of errors in other fields.
  const isUsable = found === undefined || 'instead' in found || found.cron === undefined || isCron(found.cron)
  return isUsable ? found : undefined
}

function translateSchedule(text: string, hasTz: boolean): Translation | undefined {
  if (isCron(text)) return { cron: text }
  const zoned = TZ_PREFIX_PATTERN.exec(text)
  if (zoned !== null) {
    const [, tz, rest = ''] = zoned
    const inner: Translation | undefined = translateSchedule(rest, true)
    return inner === undefined || 'instead' in inner || inner.every !== undefined ? inner : { tz, ...inner }
  }
  const call = /^(cron|rate|at)\((.*)\)$/i.exec(text)
  const inner = call?.[2]?.trim() ?? ''
  if (call?.[1]?.toLowerCase() === 'cron') return translateCronFields(inner.split(/\s+/), hasTz, true)
  if (call?.[1]?.toLowerCase() === 'at') return translateTimestamp(inner, hasTz)
  if (call !== null) return translateInterval(inner)
  if (/^\d{4}-\d\d-\d\d/.test(text) && !text.includes('*')) return translateTimestamp(text, hasTz)
  if (/\bFREQ=/i.test(text)) return { rrule: text.replace(/\s+/g, ' ') }
  const known = translateInterval(text.replace(/^@?every\s+/i, ''))
  if (known !== undefined) return known
  if (/^weekly$/i.test(text))
    return { instead: "write cron: '0 0 * * 1' for Mondays, as systemd does, or '@weekly' for Sundays" }
  const macro = MACRO.exec(text)?.[1]
  if (macro !== undefined) return { cron: `@${macro.toLowerCase()}` }
  return translateOnCalendar(text, hasTz) ?? translateCronFields(text.split(/\s+/), hasTz)
}

function translateOnCalendar(text: string, hasTz: boolean): Translation | undefined {
  // `@5` is more likely a mistyped macro than a systemd timestamp.
  if (text.startsWith('@')) return undefined
  const times = tryParse(() => onCalendarTimes(text.replace(/^OnCalendar\s*=\s*/i, ''), tz => tz ?? ''))
  if (times === undefined) return undefined
  if (times.tz === '') return translateTimes(times, hasTz)
  return ZONE_NAME.test(times.tz) ? { ...translateTimes(times, true), tz: times.tz } : undefined
}

function translateTimestamp(text: string, hasTz: boolean): TranslatedSchedule {
  const isLocal = /T\d\d:\d\d(?::\d\d)?$/.test(text) && !hasTz
  return { at: isLocal ? `${text}Z` : text }
}

/**
 * Translates an interval such as `5 minutes` or `one minute`. Months have no fixed length, so they become cron
 * patterns.
 */
function translateInterval(text: string): TranslatedSchedule | undefined {
  const normalized = text
    .toLowerCase()
    .replace(/^(?:an?|(?=[a-z]+$)) ?(?=[a-z])/, '1 ')
    .replace(/[a-z]+/g, word => (NUMBER_WORDS.includes(word) ? String(NUMBER_WORDS.indexOf(word)) : word))
  const [, count, unit = ''] = /^(\d+) (month|quarter|year)s?$/.exec(normalized) ?? []
  const months = Number(count) * (MONTHS_PER_UNIT[unit] ?? 0)
  if (months === 12) return { cron: '@yearly' }
  if (months > 0 && 12 % months === 0) return { cron: months === 1 ? '@monthly' : `0 0 1 */${months} *` }
  // Prefer the user's own spelling if it is a valid duration.
  const every = [text, normalized].find(isDuration)
  return every === undefined ? undefined : { every }
}

function isDuration(text: string): boolean {
  return (tryParse(() => parseDuration(text, 'every')) ?? 0) > 0
}

function isCron(text: string): boolean {
  return tryParse(() => parseCron(text)) !== undefined
}
