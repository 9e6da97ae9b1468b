/** Operations on the skipped periods of a recurring task. A list of periods is sorted and has no overlaps. */

import type { Schedule, Skip } from './schedule.ts'

/** The number of skips is limited because they are stored in the task's definition. */
export const SKIPS_MAX = 50

export function skipsOf(schedule: Schedule): readonly Skip[] {
  return schedule.kind === 'at' ? [] : (schedule.skips ?? [])
}

export function shiftSkipSpans(skips: readonly Skip[], byMs: number): Skip[] {
  return skips.map(({ from, to }) => ({ from: from + byMs, to: to + byMs }))
}

/** Returns true if both lists skip the same times after `since`, however the lists divide those times into periods. */
export function skipSameTimes(a: readonly Skip[], b: readonly Skip[], since: number): boolean {
  const differences = [...b.reduce(removeSkipSpan, [...a]), ...a.reduce(removeSkipSpan, [...b])]
  return differences.every(({ to }) => to <= since)
}

export function addSkipSpan(skips: readonly Skip[], span: Skip): readonly Skip[] {
  return [...removeSkipSpan(skips, span), span].sort((a, b) => a.from - b.from)
}

export function removeSkipSpan(skips: readonly Skip[], removed: Skip): Skip[] {
  return skips
    .flatMap(({ from, to }) => [
      { from, to: Math.min(to, removed.from - 1) },
      { from: Math.max(from, removed.to + 1), to },
    ])
    .filter(({ from, to }) => from <= to)
}
