/**
 * Guesses the dialect of a cron pattern that Carillon rejects, and translates the pattern for an error hint.
 *
 * EventBridge has six fields that end with the year. Quartz has seven that begin with the seconds. Jenkins has `H`, a value that depends on the job,
 * as `jitter` depends on the task.
 */

import { quartzTimes, SIX_FIELDS } from './dialects.ts'
import { type OurSchedule, type Translation, translateTimes, tryParse } from './our-schedule.ts'

const [HOUR, DAY, MONTH, WEEKDAY] = [2, 3, 4, 5]
const YEAR = /^(?:\*|\?|[12]\d{3}(?:[-/,]\d{1,4})*)$/

/** Undefined: it is no such pattern. `isZoned`: a zone stands beside it. */
export function ofCronFields(
  given: readonly string[],
  isZoned: boolean,
  isEventBridge = false,
): Translation | undefined {
  if (given.length < 5 || given.length > 7) return undefined
  const fields = given.map(field => field.toLowerCase())
  const hasMark = fields.includes('?')
  const endsWithYear =
    fields.length === 6 &&
    (isEventBridge || fields[2] === '?' || fields[4] === '?' || /^[12]\d{3}/.test(fields[5] ?? ''))
  const year = endsWithYear || fields.length === 7 ? fields.pop() : undefined
  if (year !== undefined && !YEAR.test(year)) return undefined
  if (fields.length === 5) fields.unshift('0')
  if (fields.some(isHash)) return ofHashes(fields)
  // In six fields with the seconds first, Spring writes `?` too, and numbers the days as we do.
  const sunday = hasMark && year !== undefined ? 1 : 0
  if (fields.some(isAmbiguous)) return undefined
  const times = tryParse(() => quartzTimes([...fields, year?.replace('?', '*') ?? '*'], 'UTC', sunday))
  if (times === undefined) return undefined
  // Schedulers disagree on how the day fields combine if one of them is a star with a step.
  if (times.days && times.weekdays && [DAY, WEEKDAY].some(i => fields[i]?.startsWith('*'))) return undefined
  return translateTimes({ ...times, isEither: true }, isZoned)
}

/** A step that is wider than its field, or a `?` outside the day fields, has no certain meaning. */
function isAmbiguous(field: string, index: number): boolean {
  const { min, max } = SIX_FIELDS[index]!
  if (field.includes('?')) return field !== '?' || (index !== DAY && index !== WEEKDAY)
  return field.split(',').some(item => Number(item.split('/')[1]) > max - min + 1)
}

/**
 * Six fields with the seconds first and `?` for the day of the month may be Spring's, which numbers the days of the week as we do, or Quartz's.
 * Only a 0 tells them apart, and names are the same in both. Returns the pattern as Quartz means it, if that is another one.
 */
export function asQuartzMeansIt(pattern: string): string | undefined {
  const fields = pattern.trim().split(/\s+/)
  const numbers = (fields[WEEKDAY] ?? '').replace(/[#/]\d+/g, '')
  if (fields.length !== 6 || fields[DAY] !== '?' || !/[1-7]/.test(numbers) || numbers.includes('0'))
    return undefined
  const ours = ofCronFields([...fields, '*'], false)
  return ours !== undefined && 'cron' in ours ? ours.cron : undefined
}

/** Without the seconds, if they are 0. `0/5` is every fifth. */
function written(fields: readonly string[]): string {
  const ours = fields.map((field, i) =>
    (i <= HOUR ? field.replace(/^0\/(?=\d+$)/, '*/') : field).replace(/^\?$/, '*'),
  )
  return (ours[0] === '0' ? ours.slice(1) : ours).join(' ')
}

const UNITS = ['s', 'm', 'h', 'd'] as const
const HASH = /^h(?:\((\d{1,2})-(\d{1,2})\))?(?:\/(\d{1,2}))?$/

function isHash(field: string): boolean {
  return /^h(?:$|[(/])/.test(field)
}

/** With `H` in a field and all below it, a jitter as long as what it stands for does the same. */
function ofHashes(fields: readonly string[]): Translation | undefined {
  const ours = [...fields]
  let jitter: OurSchedule['jitter']
  let isWhole = true
  for (const [i, field] of fields.entries()) {
    if (i === 0 && field === '0') continue
    const parts = HASH.exec(field)
    if (parts === null) {
      if (isHash(field)) return undefined
      // With a day of the week it does not matter.
      if (field !== '*' || i < DAY) isWhole = false
      continue
    }
    const [, low, high, step] = parts
    const { min, max } = SIX_FIELDS[i]!
    // Jenkins takes the first 28 days of a month only.
    const [from, to] = [Number(low ?? min), Number(high ?? (i === DAY ? 28 : max))]
    if (from > to || from < min || to > max) return undefined
    ours[i] = step === undefined ? `${from}` : low === undefined ? `*/${step}` : `${from}-${to}/${step}`
    const length = Math.min(Number(step ?? Number.POSITIVE_INFINITY), to - from + 1)
    if (i === MONTH) isWhole = false
    jitter = `${length}${i === WEEKDAY ? 'd' : UNITS[i]}`
    if (!isWhole) {
      const example = written(ours.map((each, at) => (isHash(each) ? String(SIX_FIELDS[at]!.min) : each)))
      return {
        instead: `replace Jenkins's H with a fixed value, as in cron: '${example}'`,
      }
    }
  }
  return { cron: written(ours), jitter }
}
