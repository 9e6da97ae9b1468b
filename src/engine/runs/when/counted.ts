/**
 * Deduplicates the completion messages (markers) that a `when` task receives from its dependencies. A marker is
 * redelivered until it is acknowledged, and both sides of a partition may complete the same run.
 *
 * A timestamp cannot identify a duplicate, because clocks differ and can be set back. So the task stores the IDs of its
 * recently consumed completions in a `counted` marker. Timestamps are used only for a marker that arrives late and is
 * older than that whole list.
 */

import { hash32 } from '../../../lib/hash.ts'
import type { CountedCompletion, Marker, StoredMarker } from './markers.ts'

/** The number of completions per dependency that are remembered for deduplication. Each takes about 27 bytes. */
const REMEMBERED_COMPLETIONS_MAX = 16
/**
 * A completion that took longer than this to arrive may be a duplicate. The request log already filters out faster
 * redeliveries.
 */
const LATE_DELIVERY_MS = 30_000

type ConsumedCompletions = NonNullable<Marker['took']>

/** Returns the updated list of recently consumed completions, to store when a run consumes `completions`. */
export function withConsumedCompletions(
  completions: readonly StoredMarker[],
  previous: Marker | undefined,
  dependencies: readonly string[],
): ConsumedCompletions {
  const consumed: ConsumedCompletions = completions.map(({ from, at, record, repeats }) => {
    const earlier = previous?.took?.find(([task]) => task === from)?.[2] ?? []
    const newest: CountedCompletion = [hash32(repeats ?? record.id, 0), Math.floor(at)]
    return [from, at, [newest, ...earlier].slice(0, REMEMBERED_COMPLETIONS_MAX)]
  })
  // With `any`, a run consumes completions of only some dependencies.
  const others = previous?.took?.filter(
    ([task]) => dependencies.includes(task) && !completions.some(({ from }) => from === task),
  )
  return [...consumed, ...(others ?? [])]
}

export function wasCounted(
  { from, at, hlc = 0, record, repeats }: StoredMarker,
  counted: Marker | undefined,
): boolean {
  const entry = counted?.took?.find(([task]) => task === from)
  if (entry === undefined) return false
  const [, lastAt, recent] = entry
  // Estimate the send time with the sender's logical clock too, because its wall clock may have been set back.
  const sentAt = Math.max(at, hlc / 1000)
  const isLate = record.hlc / 1000 - sentAt > LATE_DELIVERY_MS
  // Earlier releases stored no list of completion IDs, so compare timestamps instead.
  if (recent === undefined) return at === lastAt || (isLate && sentAt < lastAt)
  const idHash = hash32(repeats ?? record.id, 0)
  // The original of a resent completion may have coalesced with a later completion.
  if (repeats !== undefined) return at <= lastAt || recent.some(([hash]) => hash === idHash)
  // A known ID is a duplicate, unless the completion is newer and arrived promptly. A deleted and recreated task can
  // produce the same run ID again.
  if (recent.some(([hash]) => hash === idHash)) return at <= lastAt || isLate
  return (
    isLate &&
    recent.length === REMEMBERED_COMPLETIONS_MAX &&
    recent.every(([, countedAt]) => sentAt < countedAt)
  )
}
