/**
 * Misfire handling decides what happens to occurrences that became due while no node or worker was available. The
 * decision depends only on the stored record, so every owner reaches the same result.
 *
 * An occurrence is missed if it is later than the policy allows, or if the next occurrence is also due. Without the
 * second rule, a task that runs every second could start a minute's worth of runs together. A short grace period lets a
 * busy engine serve several short intervals in one wake-up without missing any.
 */

import { NEVER } from '../record.ts'
import type { Recurrence } from '../schedule/recurrence.ts'
import { type Policy, PRECISION_MS, type Precision } from './policy.ts'

export interface CatchUpPlan {
  /** The occurrences to run now, oldest first. */
  readonly run: readonly number[]
  /** The number of skipped occurrences, counted up to MISSED_COUNT_MAX. */
  readonly missed: number
  /** The latest occurrence that has become due. */
  readonly lastAt: number
  /** The first future occurrence, or NEVER. */
  readonly next: number
}

/** A span of occurrences that passed without a run. */
export interface MissedOccurrences {
  readonly count: number
  readonly from: number
  readonly to: number
  /** The last occurrence without a run. Set if the misfire policy runs the later occurrences up to `to`. */
  readonly lastWithoutRun?: number | undefined
  /** After a long gap: no occurrence from `from` up to, but not including, this time has a run (engine/runs/schedules/clock-rewind.ts). */
  readonly until?: number | undefined
  /** A human-readable reason. */
  readonly why: string
  /** The reason code for `explain`. Set only if the cause is neither a pause nor a misfire. */
  readonly code?: string
}

/** Counting missed occurrences stops at this number. */
export const MISSED_COUNT_MAX = 10_000
const LOOKBACK_WINDOWS_MS = [
  1000,
  60_000,
  3_600_000,
  86_400_000,
  31 * 86_400_000,
  366 * 86_400_000,
  10 * 366 * 86_400_000,
]

/**
 * An occurrence that is less than this late does not count as missed merely because the next occurrence is also due.
 * This allows for late timers and short process pauses.
 */
const MISFIRE_GRACE_MS = 1000

/** Returns true if the occurrence at `instant` counts as missed now. `following` is the next occurrence, if known. */
export function isMissed(
  instant: number,
  following: number,
  now: number,
  { misfire, precision }: Pick<Policy, 'misfire' | 'precision'>,
): boolean {
  const late = now - instant
  if (late > misfire.afterMs) return true
  return following > instant && following <= now && late >= misfireGraceMs(precision)
}

const misfireGraceMs = (precision: Precision): number => Math.max(MISFIRE_GRACE_MS, PRECISION_MS[precision])

/** Applies the misfire policy. `next` is the first overdue occurrence, and must not be after `now`. */
export function catchUp(
  recurrence: Recurrence,
  next: number,
  now: number,
  { misfire, precision }: Pick<Policy, 'misfire' | 'precision'>,
): CatchUpPlan {
  const wanted = misfire.kind === 'all' ? Math.max(1, misfire.max) : 1
  const latest = latestOccurrences(recurrence, next, now, wanted)
  const lastAt = latest.at(-1) as number
  const following = recurrence.next(lastAt) ?? NEVER
  // Even `skip` runs the latest occurrence if it is on time. With an interval of at most `afterMs`, the latest
  // occurrence would always qualify, so a shorter grace period applies.
  const graceMs = following - lastAt > misfire.afterMs ? misfire.afterMs : misfireGraceMs(precision)
  const run = misfire.kind === 'skip' && now - lastAt > graceMs ? [] : latest
  return { run, missed: countOccurrences(recurrence, next, now) - run.length, lastAt, next: following }
}

/** Returns the count and bounds of the occurrences in [first, now]. `first` must be an occurrence. */
export function elapsedOccurrences(
  recurrence: Recurrence,
  first: number,
  now: number,
): { readonly count: number; readonly from: number; readonly to: number } {
  const [to = first] = latestOccurrences(recurrence, first, now, 1)
  return { count: countOccurrences(recurrence, first, now), from: first, to }
}

/**
 * Returns the latest `count` occurrences in [first, now], oldest first. The search looks back through growing windows,
 * so it stays fast after a gap of years.
 */
export function latestOccurrences(
  recurrence: Recurrence,
  first: number,
  now: number,
  count: number,
): number[] {
  for (const window of LOOKBACK_WINDOWS_MS) {
    const from = now - window
    if (from <= first) break
    const found = occurrencesAfter(recurrence, from, now, count)
    if (found.length >= count) return found
  }
  const found = occurrencesAfter(recurrence, first, now, count)
  return found.length < count ? [first, ...found] : found
}

/** Returns the latest `count` occurrences in (from, now]. */
function occurrencesAfter(recurrence: Recurrence, from: number, now: number, count: number): number[] {
  const found: number[] = []
  for (let at = recurrence.next(from); at !== undefined && at <= now; at = recurrence.next(at)) {
    found.push(at)
    if (found.length > count) found.shift()
  }
  return found
}

function countOccurrences(recurrence: Recurrence, first: number, now: number): number {
  let count = 1
  for (let at = recurrence.next(first); at !== undefined && at <= now; at = recurrence.next(at)) {
    if (++count >= MISSED_COUNT_MAX) break
  }
  return count
}
