/** Operations on the skipped periods of a recurring task. A list of periods is sorted and has no overlaps. */

import type { Schedule, Skip } from './schedule.ts'

/** The number of skips is limited because they are stored in the task's definition. */
export const SKIPS_MAX = 50
/** The past skips always fit into one further period. */
export const STORED_SKIPS_MAX = SKIPS_MAX + 1

export function skipsOf(schedule: Schedule): readonly Skip[] {
  return schedule.kind === 'at' ? [] : (schedule.skips ?? [])
}

export function shiftSkipSpans(skips: readonly Skip[], byMs: number): Skip[] {
  return skips.map(skip => ({ ...skip, from: skip.from + byMs, to: skip.to + byMs }))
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
    .flatMap(skip => [
      { ...skip, to: Math.min(skip.to, removed.from - 1) },
      { ...skip, from: Math.max(skip.from, removed.to + 1) },
    ])
    .filter(({ from, to }) => from <= to)
}

/**
 * Makes room by joining the oldest skips, together with the times between them. Dropping a skip instead would let a
 * backfill run a skipped date. Only skips that end by `pastUpTo` are joined, and never across a period in `unskipped`.
 */
export function mergeOldestSkips(
  skips: readonly Skip[],
  pastUpTo: number,
  unskipped: readonly Skip[] = [],
): Skip[] {
  const merged = [...skips]
  const canJoinNext = (earlier: Skip, at: number): boolean => {
    const later = merged[at + 1]
    if (later === undefined || later.to > pastUpTo) return false
    return !unskipped.some(({ from, to }) => from < later.from && to > earlier.to)
  }
  while (merged.length > SKIPS_MAX) {
    const candidates = merged.flatMap((skip, at) => (canJoinNext(skip, at) ? [at] : []))
    // The gap before a merged skip comes from an undo, so it is closed last.
    const at = candidates.find(each => merged[each + 1]?.isMerged !== true) ?? candidates[0]
    if (at === undefined) break
    const [earlier, later] = [merged[at], merged[at + 1]] as [Skip, Skip]
    merged.splice(at, 2, { from: earlier.from, to: later.to, isMerged: true })
  }
  return merged
}

export function withoutSkips(schedule: Schedule): Schedule {
  if (schedule.kind === 'at') return schedule
  const { skips: _, ...rest } = schedule
  return rest
}
