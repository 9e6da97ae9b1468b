/**
 * Guesses the dialect of a cron pattern that Carillon rejects, and translates the pattern for an error hint.
 *
 * EventBridge has six fields that end with the year. Quartz has seven that begin with the seconds. Jenkins has `H`, a value that depends on the job,
 * as `jitter` depends on the task.
 */

import { CRON_FIELDS_WITH_SECONDS, parseQuartzCron } from './dialects.ts'
import { type TranslatedSchedule, type Translation, translateTimes, tryParse } from './translated-schedule.ts'

const [HOUR, DAY, MONTH, WEEKDAY] = [2, 3, 4, 5]
const YEAR_FIELD_PATTERN = /^(?:\*|\?|[12]\d{3}(?:[-/,]\d{1,4})*)$/

/**
 * Translates a foreign cron pattern, or returns undefined if it is not recognized. `hasTz` is true if the task sets
 * `tz`.
 */
export function translateCronFields(
  given: readonly string[],
  hasTz: boolean,
  isEventBridge = false,
): Translation | undefined {
  if (given.length < 5 || given.length > 7) return undefined
  const fields = given.map(field => field.toLowerCase())
  const hasQuestionMark = fields.includes('?')
  const endsWithYear =
    fields.length === 6 &&
    (isEventBridge || fields[2] === '?' || fields[4] === '?' || /^[12]\d{3}/.test(fields[5] ?? ''))
  const year = endsWithYear || fields.length === 7 ? fields.pop() : undefined
  if (year !== undefined && !YEAR_FIELD_PATTERN.test(year)) return undefined
  if (fields.length === 5) fields.unshift('0')
  if (fields.some(isJenkinsHash)) return translateJenkinsHashes(fields)
  // Sunday is 1 only if there is a `?` and a year. Spring also uses `?`, but has no year field and numbers Sunday 0.
  const sunday = hasQuestionMark && year !== undefined ? 1 : 0
  if (fields.some(isAmbiguous)) return undefined
  const times = tryParse(() => parseQuartzCron([...fields, year?.replace('?', '*') ?? '*'], 'UTC', sunday))
  if (times === undefined) return undefined
  // Schedulers disagree on how the day fields combine if one of them is a star with a step.
  if (times.days && times.weekdays && [DAY, WEEKDAY].some(i => fields[i]?.startsWith('*'))) return undefined
  return translateTimes({ ...times, isEither: true }, hasTz)
}

/** A step that is wider than its field, or a `?` outside the day fields, has no certain meaning. */
function isAmbiguous(field: string, index: number): boolean {
  const { min, max } = CRON_FIELDS_WITH_SECONDS[index]!
  if (field.includes('?')) return field !== '?' || (index !== DAY && index !== WEEKDAY)
  return field.split(',').some(item => Number(item.split('/')[1]) > max - min + 1)
}

/**
 * Returns the Quartz interpretation of an ambiguous pattern, or undefined if the pattern is unambiguous. Six fields
 * with seconds first and `?` as the day of the month may come from Spring (Sunday is 0) or Quartz (Sunday is 1). A
 * weekday of 0 rules out Quartz, and weekday names mean the same in both.
 */
export function quartzInterpretation(pattern: string): string | undefined {
  const fields = pattern.trim().split(/\s+/)
  const numbers = (fields[WEEKDAY] ?? '').replace(/[#/]\d+/g, '')
  if (fields.length !== 6 || fields[DAY] !== '?' || !/[1-7]/.test(numbers) || numbers.includes('0'))
    return undefined
  const translated = translateCronFields([...fields, '*'], false)
  return translated !== undefined && 'cron' in translated ? translated.cron : undefined
}

/** Joins the fields into a pattern. Omits a seconds field of 0, and replaces `?` and the 0 in `0/5` with a star. */
function joinFields(fields: readonly string[]): string {
  const translated = fields.map((field, i) =>
    (i <= HOUR ? field.replace(/^0\/(?=\d+$)/, '*/') : field).replace(/^\?$/, '*'),
  )
  return (translated[0] === '0' ? translated.slice(1) : translated).join(' ')
}

const UNITS = ['s', 'm', 'h', 'd'] as const
const JENKINS_HASH_PATTERN = /^h(?:\((\d{1,2})-(\d{1,2})\))?(?:\/(\d{1,2}))?$/

function isJenkinsHash(field: string): boolean {
  return /^h(?:$|[(/])/.test(field)
}

/** Translates Jenkins's `H`. If a field and all smaller fields use `H`, a jitter of the same span is equivalent. */
function translateJenkinsHashes(fields: readonly string[]): Translation | undefined {
  const translated = [...fields]
  let jitter: TranslatedSchedule['jitter']
  let canUseJitter = true
  for (const [i, field] of fields.entries()) {
    if (i === 0 && field === '0') continue
    const parts = JENKINS_HASH_PATTERN.exec(field)
    if (parts === null) {
      if (isJenkinsHash(field)) return undefined
      // A `*` in the day or month field does not prevent translating an `H` in the weekday field.
      if (field !== '*' || i < DAY) canUseJitter = false
      continue
    }
    const [, low, high, step] = parts
    const { min, max } = CRON_FIELDS_WITH_SECONDS[i]!
    // Jenkins picks only from the first 28 days of the month.
    const [from, to] = [Number(low ?? min), Number(high ?? (i === DAY ? 28 : max))]
    if (from > to || from < min || to > max) return undefined
    translated[i] = step === undefined ? `${from}` : low === undefined ? `*/${step}` : `${from}-${to}/${step}`
    const length = Math.min(Number(step ?? Number.POSITIVE_INFINITY), to - from + 1)
    if (i === MONTH) canUseJitter = false
    jitter = `${length}${i === WEEKDAY ? 'd' : UNITS[i]}`
    if (!canUseJitter) {
      const example = joinFields(
        translated.map((each, at) =>
          isJenkinsHash(each) ? String(CRON_FIELDS_WITH_SECONDS[at]!.min) : each,
        ),
      )
      return {
        instead: `replace Jenkins's H with a fixed value, as in cron: '${example}'`,
      }
    }
  }
  return { cron: joinFields(translated), jitter }
}
