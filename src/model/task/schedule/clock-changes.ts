/**
 * Finds daylight saving transitions and describes their effect on a schedule. A transition skips or repeats some local
 * times. The description compares the local times that the pattern matches with the schedule's real occurrences.
 */

import { localPatternOf, recurrenceOf } from './recurrence.ts'
import type { CronSchedule } from './schedule.ts'
import { DAY_MS, zoneOf } from './zone.ts'

const OCCURRENCES_MAX = 4000

export interface ClockChange {
  readonly at: number
  /** The change in UTC offset. It is positive if the clocks move forward. */
  readonly byMs: number
}

/** Returns the zone's next UTC offset change within a year after `from`, if any. */
export function nextClockChange(zone: string, from: number): ClockChange | undefined {
  const rules = zoneOf(zone)
  const { offset } = rules.segmentAt(from)
  for (let at = from + DAY_MS; at < from + 366 * DAY_MS; at += DAY_MS) {
    const segment = rules.segmentAt(at)
    if (segment.offset !== offset) return { at: segment.start, byMs: segment.offset - offset }
  }
  return undefined
}

/** Returns true if the zone has different UTC offsets at the two times. */
export function isAcrossChange(zone: string, before: number, at: number): boolean {
  const rules = zoneOf(zone)
  return rules.segmentAt(before).offset !== rules.segmentAt(at).offset
}

/** Describes what happens to occurrences in the skipped or repeated period. Returns undefined if there are none. */
export function clockChangeEffectText(schedule: CronSchedule, { at, byMs }: ClockChange): string | undefined {
  const offset = zoneOf(schedule.tz).segmentAt(at - 1).offset
  // An RRULE keeps its `start`, because its INTERVAL may be counted from there.
  const start = schedule.isRrule ? schedule.start : undefined
  const pattern = localPatternOf(schedule)
  const wallClock = { next: (after: number) => pattern.nextLocal(after + 1) }
  const real = recurrenceOf({ ...schedule, start, end: undefined, jitterMs: undefined }, '')
  const fires = (instant: number): boolean => real.next(instant - 1) === instant
  const border = at + offset
  const times = occurrencesBetween(
    wallClock.next,
    Math.min(border, border + byMs),
    Math.max(border, border + byMs),
  )
  const [first] = times
  if (first === undefined) return undefined
  const isOne = times.length === 1
  const shown = times
    .slice(0, 2)
    .map(formatLocalTime)
    .join(isOne || times.length > 2 ? ', ' : ' and ')
  const what = times.length > 2 ? `${shown} and ${times.length - 2} more` : shown
  if (byMs > 0) {
    // If the pattern matches the shifted time anyway, the run at that time does not count as moved.
    const isMoved = fires(first - offset) && wallClock.next(first + byMs - 1) !== first + byMs
    if (!isOne) return `${what} do not exist: these occurrences ${isMoved ? 'run later' : 'are skipped'}`
    return `${what} does not exist: the occurrence ${isMoved ? `runs at ${formatLocalTime(first + byMs)}` : 'is skipped'}`
  }
  const [isFirst, isSecond] = [first - offset, first - offset - byMs].map(fires)
  const which = isFirst && isSecond ? 'both times' : isFirst ? 'the first time' : 'the second time'
  return `${what} ${isOne ? 'occurs twice: the task runs' : 'occur twice: the task runs'} ${which}`
}

function occurrencesBetween(next: (after: number) => number | undefined, from: number, to: number): number[] {
  const found: number[] = []
  for (let at = next(from - 1); at !== undefined && at < to && found.length < OCCURRENCES_MAX; at = next(at))
    found.push(at)
  return found
}

/** Formats a local time, in the numeric form of zone.ts, as '02:30'. */
function formatLocalTime(local: number): string {
  return new Date(local).toISOString().slice(11, 16)
}
