/**
 * A brute-force oracle for recurrence. It steps through a time window and reads each local time from Intl, to learn
 * which local times occur once, twice or never. It shares no code with src: it has its own pattern matcher, and derives
 * offsets from clock fields instead of offset names.
 */

const MINUTE_MS = 60_000
const DAY_MS = 86_400_000

export interface Policy {
  readonly gap: 'auto' | 'skip' | 'shift'
  readonly overlap: 'auto' | 'first' | 'second' | 'both'
}

/** Returns local time minus UTC in milliseconds. Valid from 1970 on. */
export type OffsetReader = (instant: number) => number

export function offsetReader(tz: string): OffsetReader {
  const format = new Intl.DateTimeFormat('en-US', {
    timeZone: tz,
    hourCycle: 'h23',
    year: 'numeric',
    month: '2-digit',
    day: '2-digit',
    hour: '2-digit',
    minute: '2-digit',
    second: '2-digit',
  })
  return instant => {
    // 03/31/2024, 03:00:00
    const text = format.format(instant)
    const part = (from: number, to: number) => Number(text.slice(from, to))
    const local = Date.UTC(part(6, 10), part(0, 2) - 1, part(3, 5), part(12, 14), part(15, 17), part(18, 20))
    return local - Math.floor(instant / 1000) * 1000
  }
}

export interface Transition {
  readonly at: number
  readonly before: number
  readonly after: number
}

/**
 * Finds every offset transition in (from, to]. Sampling every five days suffices, because transitions are at least
 * seven days apart.
 */
export function transitionsOf(offsetAt: OffsetReader, from: number, to: number): Transition[] {
  const found: Transition[] = []
  let before = offsetAt(from)
  for (let low = from; low < to; low += 5 * DAY_MS) {
    const after = offsetAt(Math.min(low + 5 * DAY_MS, to))
    if (after === before) continue
    let same = low / 1000
    let changed = Math.min(low + 5 * DAY_MS, to) / 1000
    while (changed - same > 1) {
      const middle = Math.floor((same + changed) / 2)
      if (offsetAt(middle * 1000) === before) same = middle
      else changed = middle
    }
    found.push({ at: changed * 1000, before, after })
    before = after
  }
  return found
}

/** The local times in a window, one per step. */
export interface Walk {
  readonly stepMs: number
  /** Maps each local time to its UTC timestamps, in ascending order. */
  readonly instants: Map<number, number[]>
  /** Maps each skipped local time to the length of its gap. */
  readonly missing: Map<number, number>
}

/** Steps through the window by minutes, or by smaller steps if an offset is not a whole minute. */
export function walk(
  offsetAt: OffsetReader,
  from: number,
  to: number,
  stepMs = stepFor(offsetAt, from, to),
): Walk {
  const instants = new Map<number, number[]>()
  let low = Number.POSITIVE_INFINITY
  let high = Number.NEGATIVE_INFINITY
  for (let at = Math.ceil(from / stepMs) * stepMs; at < to; at += stepMs) {
    const local = at + offsetAt(at)
    const same = instants.get(local)
    if (same === undefined) instants.set(local, [at])
    else same.push(at)
    low = Math.min(low, local)
    high = Math.max(high, local)
  }
  const missing = new Map<number, number>()
  let run: number[] = []
  for (let local = low; local <= high; local += stepMs) {
    if (!instants.has(local)) run.push(local)
    else if (run.length > 0) {
      for (const lost of run) missing.set(lost, run.length * stepMs)
      run = []
    }
  }
  return { stepMs, instants, missing }
}

/**
 * Returns the pattern's occurrences in [from, to], following docs/guides/time-zones.md. `walked` must extend beyond
 * that interval.
 */
export function expectedOccurrences(
  walked: Walk,
  pattern: string,
  policy: Policy,
  from: number,
  to: number,
): number[] {
  const matches = matcher(pattern)
  const [, minute = '', hour = ''] = fieldsOf(pattern)
  const matchesHour = matcher(`0 ${hour} * * *`)
  const isHourly = Array.from({ length: 24 }, (_, each) => each * 3_600_000).every(at => matchesHour(at))
  const star = minute.startsWith('*') || hour.startsWith('*') || isHourly
  const gap = policy.gap === 'auto' ? (star ? 'skip' : 'shift') : policy.gap
  const overlap = policy.overlap === 'auto' ? (star ? 'both' : 'first') : policy.overlap
  const fires = new Set<number>()
  for (const [local, at] of walked.instants) {
    if (!matches(local)) continue
    const chosen = overlap === 'first' ? at.slice(0, 1) : overlap === 'second' ? at.slice(-1) : at
    for (const instant of chosen) fires.add(instant)
  }
  for (const [local, length] of walked.missing) {
    const moved = walked.instants.get(local + length)?.[0]
    if (gap === 'shift' && moved !== undefined && matches(local)) fires.add(moved)
  }
  return [...fires].filter(at => at >= from && at <= to).sort((a, b) => a - b)
}

/** The first local minute at or after `local` that matches, by trying each minute of each day that matches. */
export function nextByStepping(pattern: string, local: number): number | undefined {
  const matches = matcher(pattern)
  const first = Math.floor(local / DAY_MS)
  for (let day = first; day < first + 41 * 366; day++) {
    if (!matches.day(day * DAY_MS)) continue
    for (let minute = 0; minute < 1440; minute++) {
      const at = day * DAY_MS + minute * MINUTE_MS
      if (at >= local && matches(at)) return at
    }
  }
  return undefined
}

type Matcher = ((local: number) => boolean) & { day: (local: number) => boolean }

const NAMES: readonly string[][] = [
  [],
  [],
  [],
  [],
  ['', 'jan', 'feb', 'mar', 'apr', 'may', 'jun', 'jul', 'aug', 'sep', 'oct', 'nov', 'dec'],
  ['sun', 'mon', 'tue', 'wed', 'thu', 'fri', 'sat', 'sun'],
]
const RANGES: readonly (readonly [number, number])[] = [
  [0, 59],
  [0, 59],
  [0, 23],
  [1, 31],
  [1, 12],
  [0, 6],
]

const matchers = new Map<string, Matcher>()

export function matcher(pattern: string): Matcher {
  const known = matchers.get(pattern)
  if (known !== undefined) return known
  const fields = fieldsOf(pattern)
  const values = fields.map((field, i) => {
    const [min, max] = RANGES[i] ?? [0, 0]
    const all = Array.from({ length: max + 1 }, (_, value) => value).filter(value => value >= min)
    return new Set(all.filter(value => field.split(',').some(item => inItem(item, value, i))))
  })
  const open = (field: string | undefined) => field?.startsWith('*') === true || field === '?'
  const day = (local: number) => {
    const date = new Date(local)
    const isLast = new Date(local + DAY_MS).getUTCDate() === 1
    const byDay =
      values[3]?.has(date.getUTCDate()) || (isLast && fields[3]?.split(',').includes('l') === true)
    const byWeekday =
      values[5]?.has(date.getUTCDay()) ||
      fields[5]?.split(',').some(item => isSpecialWeekday(item, date)) === true
    const both = open(fields[3]) || open(fields[5])
    return (
      (values[4]?.has(date.getUTCMonth() + 1) ?? false) &&
      ((both ? byDay && byWeekday : byDay || byWeekday) ?? false)
    )
  }
  const matches = (local: number) => {
    const rest = ((local % DAY_MS) + DAY_MS) % DAY_MS
    return (
      rest % 1000 === 0 &&
      values[0]?.has((rest / 1000) % 60) === true &&
      values[1]?.has(Math.floor(rest / MINUTE_MS) % 60) === true &&
      values[2]?.has(Math.floor(rest / 3_600_000)) === true &&
      day(local)
    )
  }
  const made = Object.assign(matches, { day })
  matchers.set(pattern, made)
  return made
}

function fieldsOf(pattern: string): string[] {
  const fields = pattern.trim().toLowerCase().split(/\s+/)
  return fields.length === 5 ? ['0', ...fields] : fields
}

function inItem(item: string, value: number, field: number): boolean {
  const [range = '', step = '1'] = item.split('/')
  const [min, max] = RANGES[field] ?? [0, 0]
  const number = (text: string) => {
    // The first three letters identify a name. `isSpecialWeekday` handles the L suffix.
    const isName = /^[a-z]+$/.test(text) && !/^(?:[a-z]{3}|.*day)l$/.test(text)
    const name = NAMES[field]?.indexOf(isName ? text.slice(0, 3) : text) ?? -1
    return name >= 0 ? name : Number(text)
  }
  let [from, to] = [min, max]
  if (range !== '*' && range !== '?') {
    const [low = '', high] = range.split('-')
    from = number(low)
    to = high === undefined ? (item.includes('/') ? Math.max(max, from) : from) : number(high)
    if (high === 'sun' && from > 0) to = 7
  }
  for (let tried = from; tried <= to; tried += Number(step)) {
    if ((field === 5 ? tried % 7 : tried) === value) return true
  }
  return false
}

function isSpecialWeekday(item: string, date: Date): boolean {
  const found = /^(\d|[a-z]{3})(?:(l)|#(\d))$/.exec(item)
  if (found === null) return false
  const name = NAMES[5]?.indexOf(found[1] ?? '') ?? -1
  const weekday = (name >= 0 ? name : Number(found[1])) % 7
  if (date.getUTCDay() !== weekday) return false
  if (found[2] !== undefined)
    return new Date(date.getTime() + 7 * DAY_MS).getUTCMonth() !== date.getUTCMonth()
  return Math.floor((date.getUTCDate() - 1) / 7) + 1 === Number(found[3])
}

/** Returns the greatest common divisor of one minute and the window's offsets. */
function stepFor(offsetAt: OffsetReader, from: number, to: number): number {
  let step = MINUTE_MS
  for (const offset of [offsetAt(from), offsetAt((from + to) / 2), offsetAt(to)]) {
    let rest = Math.abs(offset) % step
    while (rest !== 0) [step, rest] = [rest, step % rest]
  }
  return step
}
