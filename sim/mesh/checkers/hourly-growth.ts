/**
 * Detects memory leaks by comparing the sizes of an engine's collections from hour to hour. No work is pending when the
 * sizes are sampled, so every entry is either leaked or deliberately retained.
 */

import type { HourlySample } from '../tasks/task-history.ts'

/** Minimum number of hourly samples of one process that can distinguish a leak from noise. */
export const HOURLY_SAMPLES_MIN = 5
/** Total growth up to this many entries is treated as noise. */
const TOLERATED_ENTRY_GROWTH = 10

/** Collections that are allowed to grow throughout a simulation. */
const ALLOWED_TO_GROW: readonly RegExp[] = [
  // Recent results and the request log are bounded by count and age.
  /^(RecentResults|MeshRequestLog|RequestSpans)\b/,
  // Recent process starts are bounded at 1000 in total and 16 per member.
  /^IncarnationTracker\.#former$|\bhello\.starts$/,
  // Former replica lists are retained for two days after they are retired.
  /^FormerReplicaSets\b/,
]

/** A range's version vector retains every process that has written to it (docs/internals/replication.md). */
const GROWS_WITH_STARTS = /^Actors\b/

/** Returns a message for each collection that appears to leak. */
export function findLeaks(hours: readonly HourlySample[]): string[] {
  return [...longLivedProcesses(hours)].flatMap(([life, own]) => {
    const names = new Set(own.flatMap(({ collections }) => [...collections.keys()]))
    return [...names].flatMap(name => {
      const counts = own.map(({ collections }) => collections.get(name) ?? 0)
      const growth = (counts.at(-1) as number) - (counts[0] as number)
      const mayGrow =
        ALLOWED_TO_GROW.some(pattern => pattern.test(name)) ||
        (GROWS_WITH_STARTS.test(name) && growth <= newActorsMax(hours, own) + TOLERATED_ENTRY_GROWTH)
      return mayGrow || !growsSteadily(counts)
        ? []
        : [`${life} has more ${name} from hour to hour: ${counts.join(' ')}`]
    })
  })
}

/**
 * Returns how many actors the process starts between the first and the last of the `own` samples can add. A new process
 * writes under two actors. Each other node can discard a strict proposal because of the restart, which adds one more.
 */
function newActorsMax(hours: readonly HourlySample[], own: readonly HourlySample[]): number {
  const [from, to] = [(own[0] as HourlySample).at, (own.at(-1) as HourlySample).at]
  const bootOf = new Map<number, number>()
  let starts = 0
  for (const { at, node, boot } of hours) {
    const before = bootOf.get(node) ?? 0
    bootOf.set(node, boot)
    // A wiped disk counts its boots from 1 again.
    if (at > from && at <= to) starts += boot < before ? boot : boot - before
  }
  return starts * (2 + bootOf.size - 1)
}

/** Groups the samples by process, omitting processes with too few samples. */
export function longLivedProcesses(hours: readonly HourlySample[]): Map<string, HourlySample[]> {
  const lives = Map.groupBy(hours, ({ node, boot }) => `n${node} in boot ${boot}`)
  return new Map([...lives].filter(([, own]) => own.length >= HOURLY_SAMPLES_MIN))
}

/** Whether the size never fell, rose in most hours, and was still rising near the end. */
function growsSteadily(counts: readonly number[]): boolean {
  const [first, last] = [counts[0] as number, counts.at(-1) as number]
  const rises = counts.slice(1).map((count, i) => count - (counts[i] as number))
  const rose = rises.filter(rise => rise > 0).length
  const neverFell = rises.every(rise => rise >= 0)
  return (
    neverFell &&
    rose > rises.length / 2 &&
    last - first > TOLERATED_ENTRY_GROWTH &&
    last > (counts.at(-3) as number)
  )
}
