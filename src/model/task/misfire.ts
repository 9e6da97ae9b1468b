/**
 * Misfire: the fate of instants that passed while no node fired them, or no worker ran them. It is decided from the stored record
 * alone, so that each owner decides the same.
 *
 * An instant is missed when it is late by more than the policy says, or when the one after it has come as well: else a task of
 * each second would have a minute of its runs at once. A busy engine serves several short intervals at one wake-up, and misses
 * none of them.
 */

import { type Policy, PRECISION_MS, type Precision } from './policy.ts'
import { NEVER } from './record.ts'
import type { Recurrence } from './schedule/recurrence.ts'

export interface CatchUp {
  /** To be carried out now, oldest first. */
  readonly run: readonly number[]
  /** How many are passed over. Counted up to MISSED_COUNT_MAX. */
  readonly missed: number
  /** The latest instant that was reached. */
  readonly lastAt: number
  /** The first instant after now, or NEVER. */
  readonly next: number
}

/** Instants that passed without a run. */
export interface Missed {
  readonly count: number
  readonly from: number
  readonly to: number
  /** The last missed occurrence, if the misfire policy runs the ones from there up to `to`. */
  readonly lastWithoutRun?: number | undefined
  /** After a long gap: no occurrence from `from` up to, but not including, this time has a run (engine/runs/clock-rewind.ts). */
  readonly until?: number | undefined
  /** For people. */
  readonly why: string
  /** Of the reason that `explain` gives, if it is neither a pause nor a misfire. */
  readonly code?: string
}

/** Beyond this, missed instants are not counted one by one. */
export const MISSED_COUNT_MAX = 10_000
const WINDOWS_MS = [
  1000,
  60_000,
  3_600_000,
  86_400_000,
  31 * 86_400_000,
  366 * 86_400_000,
  10 * 366 * 86_400_000,
]

/** Lateness that no instant is missed for, whatever follows it, ms: a sleep may be that long, and a pause of the machine. */
const ON_TIME_MS = 1000

/** `following`: the instant after it, as far as that is known; what is due at `instant` is served now. */
export function isMissed(
  instant: number,
  following: number,
  now: number,
  { misfire, precision }: Pick<Policy, 'misfire' | 'precision'>,
): boolean {
  const late = now - instant
  if (late > misfire.afterMs) return true
  return following > instant && following <= now && late >= onTimeMs(precision)
}

const onTimeMs = (precision: Precision): number => Math.max(ON_TIME_MS, PRECISION_MS[precision])

/** `next` is the first instant that was not reached in time; it is at or before `now`. */
export function catchUp(
  recurrence: Recurrence,
  next: number,
  now: number,
  { misfire, precision }: Pick<Policy, 'misfire' | 'precision'>,
): CatchUp {
  const wanted = misfire.kind === 'all' ? Math.max(1, misfire.max) : 1
  const latest = latestUpTo(recurrence, next, now, wanted)
  const lastAt = latest.at(-1) as number
  const following = recurrence.next(lastAt) ?? NEVER
  // The latest may have come just now, and is not missed. Of an interval within `afterMs` every latest instant would be such a one.
  const graceMs = following - lastAt > misfire.afterMs ? misfire.afterMs : onTimeMs(precision)
  const run = misfire.kind === 'skip' && now - lastAt > graceMs ? [] : latest
  return { run, missed: countUpTo(recurrence, next, now) - run.length, lastAt, next: following }
}

/** All instants in [first, now]; `first` is one of them. */
export function passedUpTo(
  recurrence: Recurrence,
  first: number,
  now: number,
): { readonly count: number; readonly from: number; readonly to: number } {
  const [to = first] = latestUpTo(recurrence, first, now, 1)
  return { count: countUpTo(recurrence, first, now), from: first, to }
}

/** The latest `count` instants in [first, now], oldest first: looks back through growing windows, so it is quick after years. */
export function latestUpTo(recurrence: Recurrence, first: number, now: number, count: number): number[] {
  for (const window of WINDOWS_MS) {
    const from = now - window
    if (from <= first) break
    const found = instantsAfter(recurrence, from, now, count)
    if (found.length >= count) return found
  }
  const found = instantsAfter(recurrence, first, now, count)
  return found.length < count ? [first, ...found] : found
}

/** The latest `count` instants in (from, now]. */
function instantsAfter(recurrence: Recurrence, from: number, now: number, count: number): number[] {
  const found: number[] = []
  for (let at = recurrence.next(from); at !== undefined && at <= now; at = recurrence.next(at)) {
    found.push(at)
    if (found.length > count) found.shift()
  }
  return found
}

function countUpTo(recurrence: Recurrence, first: number, now: number): number {
  let count = 1
  for (let at = recurrence.next(first); at !== undefined && at <= now; at = recurrence.next(at)) {
    if (++count >= MISSED_COUNT_MAX) break
  }
  return count
}
