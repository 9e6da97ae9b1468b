/**
 * Whether an engine's memory grows from hour to hour. At the end of each hour users have nothing open, so its entries are
 * leftovers, or kept on purpose. A map that is never cleaned does not shrink from one hour to the next.
 */

import type { Hour } from '../tasks/task-history.ts'

/** With fewer hours of one process growth may be chance. */
export const HOURS_MIN = 5
/** A total growth up to this may be chance, too. */
const GROWTH_MAX = 10

/** Collections that may grow throughout a run, with the reasons. */
const KEPT: readonly RegExp[] = [
  // Ended runs and answered requests, by count and age.
  /^(History|MeshRequests|RequestSpans)\b/,
  // Each start of a store that wrote to a range stays in its context (docs/internals/replication.md).
  /^(Actors|Context|OwnChanges)\b/,
  // The latest starts of all stores, 1000 at most, and of one store, 16.
  /^Starts\.#past$|\bhello\.starts$/,
  // Former stores of a range, for two days after they no longer have to be asked.
  /^FormerLists\b/,
]

/** A sentence about each collection that grows. */
export function hourlyGrowth(hours: readonly Hour[]): string[] {
  return [...longLives(hours)].flatMap(([life, own]) => {
    const names = new Set(own.flatMap(({ collections }) => [...collections.keys()]))
    return [...names].flatMap(name => {
      const counts = own.map(({ collections }) => collections.get(name) ?? 0)
      const isKept = KEPT.some(kept => kept.test(name))
      return isKept || !grows(counts)
        ? []
        : [`${life} has more ${name} from hour to hour: ${counts.join(' ')}`]
    })
  })
}

/** The processes that lived for enough hours, by name. */
export function longLives(hours: readonly Hour[]): Map<string, Hour[]> {
  const lives = Map.groupBy(hours, ({ node, boot }) => `n${node} in its life ${boot}`)
  return new Map([...lives].filter(([, own]) => own.length >= HOURS_MIN))
}

/** It never fell, rose in most hours, and has not settled. */
function grows(counts: readonly number[]): boolean {
  const [first, last] = [counts[0] as number, counts.at(-1) as number]
  const rises = counts.slice(1).map((count, i) => count - (counts[i] as number))
  const rose = rises.filter(rise => rise > 0).length
  const neverFell = rises.every(rise => rise >= 0)
  return neverFell && rose > rises.length / 2 && last - first > GROWTH_MAX && last > (counts.at(-3) as number)
}
