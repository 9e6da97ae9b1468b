/**
 * The nights on which the clocks of a zone change, and what they do to a schedule: local times are left out then, or come twice. What the
 * pattern says is read as if the clocks stood still, and compared with what the schedule does.
 */

import { localPatternOf, recurrenceOf } from './recurrence.ts'
import type { CronSchedule } from './schedule.ts'
import { DAY_MS, zoneOf } from './zone.ts'

const SEEN_MAX = 4000

export interface ClockChange {
  readonly at: number
  /** Positive: they go forward. */
  readonly byMs: number
}

/** Of a zone, within a year. */
export function nextClockChange(zone: string, from: number): ClockChange | undefined {
  const rules = zoneOf(zone)
  const { offset } = rules.segmentAt(from)
  for (let at = from + DAY_MS; at < from + 366 * DAY_MS; at += DAY_MS) {
    const segment = rules.segmentAt(at)
    if (segment.offset !== offset) return { at: segment.start, byMs: segment.offset - offset }
  }
  return undefined
}

/** The clocks have changed between the two instants. */
export function isAcrossChange(zone: string, before: number, at: number): boolean {
  const rules = zoneOf(zone)
  return rules.segmentAt(before).offset !== rules.segmentAt(at).offset
}

/** What becomes of the local times that the night leaves out, or has twice; undefined: the schedule has none of them. */
export function nightText(schedule: CronSchedule, { at, byMs }: ClockChange): string | undefined {
  const offset = zoneOf(schedule.tz).segmentAt(at - 1).offset
  // A rule may count from its start.
  const start = schedule.isRrule ? schedule.start : undefined
  const pattern = localPatternOf(schedule)
  const standing = { next: (after: number) => pattern.nextLocal(after + 1) }
  const real = recurrenceOf({ ...schedule, start, end: undefined, jitterMs: undefined }, '')
  const fires = (instant: number): boolean => real.next(instant - 1) === instant
  const border = at + offset
  const times = between(standing.next, Math.min(border, border + byMs), Math.max(border, border + byMs))
  const [first] = times
  if (first === undefined) return undefined
  const isOne = times.length === 1
  const shown = times
    .slice(0, 2)
    .map(localClock)
    .join(isOne || times.length > 2 ? ', ' : ' and ')
  const what = times.length > 2 ? `${shown} and ${times.length - 2} more` : shown
  if (byMs > 0) {
    // A time that the pattern has anyway is no moved one.
    const isMoved = fires(first - offset) && standing.next(first + byMs - 1) !== first + byMs
    if (!isOne) return `${what} do not exist: these occurrences ${isMoved ? 'run later' : 'are skipped'}`
    return `${what} does not exist: the occurrence ${isMoved ? `runs at ${localClock(first + byMs)}` : 'is skipped'}`
  }
  const [isFirst, isSecond] = [first - offset, first - offset - byMs].map(fires)
  const which = isFirst && isSecond ? 'both times' : isFirst ? 'the first time' : 'the second time'
  return `${what} ${isOne ? 'occurs twice: the task runs' : 'occur twice: the task runs'} ${which}`
}

function between(next: (after: number) => number | undefined, from: number, to: number): number[] {
  const found: number[] = []
  for (let at = next(from - 1); at !== undefined && at < to && found.length < SEEN_MAX; at = next(at))
    found.push(at)
  return found
}

/** '02:30' of a local time as a number, which is the instant that UTC would have then. */
function localClock(local: number): string {
  return new Date(local).toISOString().slice(11, 16)
}
