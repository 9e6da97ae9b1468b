/**
 * Cron patterns of other schedulers, in ours:
 *
 * - EventBridge: six fields that end with the year; Quartz: seven, seconds first. Both write `?` for the day field that does not count, let
 *   ranges go over the end of a field, and number the days of the week from 1, Sunday.
 * - Jenkins: `H` is a value that depends on the job, as our `jitter` depends on the task.
 */

import { rangeItems } from '../cron.ts'
import { type OurSchedule, type Translation, yearsOf } from './our-schedule.ts'

const LOW = [0, 0, 0, 1, 1, 0]
const HIGH = [59, 59, 23, 31, 12, 6]
const [HOUR, DAY, MONTH, WEEKDAY] = [2, 3, 4, 5]
const NAMES: Readonly<Record<number, string>> = {
  [MONTH]: 'janfebmaraprmayjunjulaugsepoctnovdec',
  [WEEKDAY]: 'sunmontuewedthufrisat',
}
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
  const isFromOne = hasMark && year !== undefined
  const ours: string[] = []
  for (const [i, field] of fields.entries()) {
    const items = field.split(',').map(item => itemOf(item, i, isFromOne))
    if (items.includes(undefined)) return undefined
    ours.push(items.join(','))
  }
  const cron = written(ours)
  if (year === undefined || year === '*' || year === '?') return { cron }
  const [, from, to] = /^(\d{4})(?:-(\d{4}))?$/.exec(year) ?? []
  if (from !== undefined) return { cron, ...yearsOf(Number(from), Number(to ?? from), isZoned) }
  return {
    instead: `cron patterns have no year field. Create one task per year, with cron: '${cron}' and the options \`start\` and \`end\``,
  }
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

function itemOf(item: string, at: number, isFromOne: boolean): string | undefined {
  const [low, high] = [LOW[at] as number, HIGH[at] as number]
  if (item === '?') return at === DAY || at === WEEKDAY ? '*' : undefined
  if (at === DAY && /^(?:l-\d+w?|lw|\d+w)$/.test(item)) return item.toUpperCase()
  // The last day of the week is Saturday.
  if (item === 'l') return at === DAY ? 'L' : at === WEEKDAY && isFromOne ? '6' : undefined
  const parts = /^(\*|[a-z]{3}|\d{1,2})(?:-([a-z]{3}|\d{1,2}))?(?:\/(\d{1,3})|(l)|#([1-5]))?$/.exec(item)
  if (parts === null) return undefined
  const [, first = '', last, step, isLast, nth] = parts
  if (step !== undefined && (Number(step) < 1 || Number(step) > high - low + 1)) return undefined
  if (first === '*') return last === undefined && !isLast && !nth ? item : undefined
  const from = numberOf(first, at, isFromOne)
  const to = last === undefined ? undefined : numberOf(last, at, isFromOne)
  if (from === undefined || (last !== undefined && to === undefined)) return undefined
  if (isLast !== undefined || nth !== undefined) {
    if (at !== WEEKDAY || to !== undefined) return undefined
    return nth === undefined ? `${from}L` : `${from}#${nth}`
  }
  if (to !== undefined) return rangeItems(from, to, Number(step ?? 1), low, high)
  return step === undefined ? `${from}` : `${from}/${step}`
}

function numberOf(text: string, at: number, isFromOne: boolean): number | undefined {
  const place = /^\d/.test(text) ? undefined : (NAMES[at] ?? '').indexOf(text)
  if (place !== undefined) return place >= 0 && place % 3 === 0 ? place / 3 + (LOW[at] as number) : undefined
  const value = Number(text) - (at === WEEKDAY && isFromOne ? 1 : 0)
  if (at === WEEKDAY && !isFromOne && value === 7) return 0
  return value >= (LOW[at] as number) && value <= (HIGH[at] as number) ? value : undefined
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
    // Jenkins takes the first 28 days of a month only.
    const [from, to] = [Number(low ?? LOW[i]), Number(high ?? (i === DAY ? 28 : HIGH[i]))]
    if (from > to || from < (LOW[i] as number) || to > (HIGH[i] as number)) return undefined
    ours[i] = step === undefined ? `${from}` : low === undefined ? `*/${step}` : `${from}-${to}/${step}`
    const length = Math.min(Number(step ?? Number.POSITIVE_INFINITY), to - from + 1)
    if (i === MONTH) isWhole = false
    jitter = `${length}${i === WEEKDAY ? 'd' : UNITS[i]}`
    if (!isWhole) {
      const example = written(ours.map((each, at) => (isHash(each) ? String(LOW[at]) : each)))
      return {
        instead: `replace Jenkins's H with a fixed value, as in cron: '${example}'`,
      }
    }
  }
  return { cron: written(ours), jitter }
}
