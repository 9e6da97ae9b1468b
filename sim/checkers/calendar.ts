/**
 * A brute-force reference implementation of schedules that shares no code with `src`. It reads the local time of each
 * minute through Intl, to find out which local times occur once, twice or never. It supports only the cron patterns
 * that the workload generates: `*` with an optional step, and numbers in the second, minute and hour fields.
 */

import type { CronSchedule, EverySchedule } from '../../src/model/task/schedule/schedule.ts'

const MINUTE_MS = 60_000
const QUARTER_HOUR_MS = 15 * MINUTE_MS
/** Margin around the searched interval. No UTC offset change is larger. */
const OFFSET_CHANGE_MS_MAX = 3 * 3_600_000

/** Returns the schedule's occurrences in (after, upTo], ignoring `max`. `offset` supplies the time zone data. */
export function expectedOccurrences(
  schedule: CronSchedule | EverySchedule,
  after: number,
  upTo: number,
  offset = offsetOf,
): number[] {
  const from = Math.max(after, (schedule.start ?? Number.NEGATIVE_INFINITY) - 1)
  const to = Math.min(upTo, schedule.end ?? Number.POSITIVE_INFINITY)
  const found =
    schedule.kind === 'cron'
      ? cronOccurrences(schedule, from, to, offset)
      : intervalOccurrences(schedule, from, to)
  return found.filter(at => at > from && at <= to).sort((a, b) => a - b)
}

function intervalOccurrences({ anchor, everyMs }: EverySchedule, from: number, to: number): number[] {
  const found: number[] = []
  for (let k = Math.floor((from - anchor) / everyMs) - 1; anchor + k * everyMs <= to; k++)
    found.push(anchor + k * everyMs)
  return found
}

function cronOccurrences(
  { pattern, tz, dst }: CronSchedule,
  from: number,
  to: number,
  offset: typeof offsetOf,
): number[] {
  const fields = pattern.split(' ')
  const [second, minute, hour] = (fields.length === 5 ? ['0', ...fields] : fields) as [string, string, string]
  const seconds = Array.from({ length: 60 }, (_, value) => value).filter(value =>
    matchesCronField(second, value),
  )
  const star = hour.startsWith('*')
  const shifts = dst.gap === 'auto' ? !star : dst.gap === 'shift'
  const overlap = dst.overlap !== 'auto' ? dst.overlap : star ? 'both' : 'first'
  const minutes: number[] = []
  const { instants, missing } = scanLocalMinutes(
    at => offset(tz, at),
    from - OFFSET_CHANGE_MS_MAX,
    to + OFFSET_CHANGE_MS_MAX,
  )
  const fires = (local: number): boolean => {
    const date = new Date(local)
    return matchesCronField(minute, date.getUTCMinutes()) && matchesCronField(hour, date.getUTCHours())
  }
  for (const [local, at] of instants) {
    if (!fires(local)) continue
    if (overlap === 'first') minutes.push(at[0] as number)
    else if (overlap === 'second') minutes.push(at.at(-1) as number)
    else minutes.push(...at)
  }
  for (const [local, lengthMs] of missing) {
    const moved = instants.get(local + lengthMs)?.[0]
    if (shifts && moved !== undefined && fires(local)) minutes.push(moved)
  }
  return [...new Set(minutes.flatMap(at => seconds.map(value => at + value * 1000)))]
}

function matchesCronField(field: string, value: number): boolean {
  if (field === '*') return true
  if (field.startsWith('*/')) return value % Number(field.slice(2)) === 0
  return Number(field) === value
}

/** Maps each local minute to its timestamps, and each nonexistent local minute to the length of its DST gap. */
function scanLocalMinutes(
  offset: (at: number) => number,
  from: number,
  to: number,
): { instants: Map<number, number[]>; missing: Map<number, number> } {
  const instants = new Map<number, number[]>()
  const missing = new Map<number, number>()
  let before: number | undefined
  for (let at = Math.floor(from / MINUTE_MS) * MINUTE_MS; at <= to; at += MINUTE_MS) {
    const local = at + offset(at)
    const same = instants.get(local)
    if (same === undefined) instants.set(local, [at])
    else same.push(at)
    if (before !== undefined && local > before + MINUTE_MS) {
      const lengthMs = local - before - MINUTE_MS
      for (let lost = before + MINUTE_MS; lost < local; lost += MINUTE_MS) missing.set(lost, lengthMs)
    }
    before = local
  }
  return { instants, missing }
}

const formatsByZone = new Map<string, Intl.DateTimeFormat>()
const utcOffsetCache = new Map<string, Map<number, number>>()

/** Returns local time minus UTC, in ms. Results are cached per quarter hour, because offsets change only then. */
export function offsetOf(tz: string, at: number): number {
  let offsets = utcOffsetCache.get(tz)
  if (offsets === undefined) {
    offsets = new Map()
    utcOffsetCache.set(tz, offsets)
  }
  const quarter = Math.floor(at / QUARTER_HOUR_MS)
  let offset = offsets.get(quarter)
  if (offset === undefined) {
    offset = readOffset(tz, quarter * QUARTER_HOUR_MS)
    offsets.set(quarter, offset)
  }
  return offset
}

function readOffset(tz: string, at: number): number {
  let format = formatsByZone.get(tz)
  if (format === undefined) {
    const numeric = '2-digit'
    format = new Intl.DateTimeFormat('en-US', {
      timeZone: tz,
      hourCycle: 'h23',
      year: 'numeric',
      month: numeric,
      day: numeric,
      hour: numeric,
      minute: numeric,
    })
    formatsByZone.set(tz, format)
  }
  // The formatted text looks like "03/31/2024, 03:00".
  const text = format.format(at)
  const part = (from: number, to: number): number => Number(text.slice(from, to))
  return Date.UTC(part(6, 10), part(0, 2) - 1, part(3, 5), part(12, 14), part(15, 17)) - at
}
