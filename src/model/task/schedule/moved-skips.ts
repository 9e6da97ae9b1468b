/** Carries a task's skips over to its new schedule. The engine and the dashboard's preview share this code. */

import type { Jitter } from './jitter.ts'
import { type RecurringSchedule, type Schedule, type Skip, zoneNameOf } from './schedule.ts'
import { instantOfLocal, localFields } from './zone.ts'

/** One of the two schedules of a task. */
export interface Timing {
  readonly schedule: RecurringSchedule
  readonly jitter: Jitter
  /** Returns the first occurrence after `at`, even if it is skipped, or infinity. */
  readonly occurrenceAfter: (at: number) => number
}

/** A skipped occurrence stays skipped, also if it moves to another time of its day. */
export function movedSkips(skips: readonly Skip[], before: Timing, after: Timing): Skip[] {
  const byMs = after.jitter.delayMs - before.jitter.delayMs
  const isRetimed = scheduleComparisonKey(before.schedule) !== scheduleComparisonKey(after.schedule)
  const moved = skips.map(skip => {
    const { from, to } = skip
    if (from < to) return { ...skip, from: from + byMs, to: to + byMs }
    const shifted = before.jitter.appliesTo(from) ? from + byMs : from
    const isKept = !isRetimed || after.occurrenceAfter(shifted - 1) === shifted
    const at = isKept ? shifted : (successorOf(before, after, from) ?? shifted)
    return { ...skip, from: at, to: at }
  })
  return moved.sort((a, b) => a.from - b.from)
}

/** Returns the new time of the occurrence at `at`. That time is known if both schedules run once on the occurrence's day. */
function successorOf(before: Timing, after: Timing, at: number): number | undefined {
  if ([before, after].some(({ schedule }) => schedule.kind === 'every' && schedule.from === 'completion'))
    return undefined
  const { year, month, day } = localFields(zoneNameOf(before.schedule), at - before.jitter.delayMs)
  const [was, is] = [before, after].map(({ schedule, jitter, occurrenceAfter }) => {
    const startOf = (date: number): number =>
      instantOfLocal(zoneNameOf(schedule), year, month, date) + jitter.delayMs
    const first = occurrenceAfter(startOf(day) - 1)
    const end = startOf(day + 1)
    return first < end && occurrenceAfter(first) >= end ? first : undefined
  })
  return was === at ? is : undefined
}

/** Returns a comparison key for a schedule, ignoring its immediate first run, its skips and its end. */
export function scheduleComparisonKey(schedule: Schedule): string {
  return JSON.stringify({ ...schedule, first: undefined, skips: undefined, max: undefined, end: undefined })
}
