/**
 * Deduplicates the completions that a `when` task receives. A mark is redelivered until its sender receives the acknowledgement, and
 * both sides of a partition may complete the same run.
 *
 * A timestamp cannot identify a duplicate, because clocks differ and can be set back. So the `counted` mark lists the ids of recently
 * counted completions. Timestamps decide only about a mark that arrives late and is older than the whole list.
 */

import { hash32 } from '../../../lib/hash.ts'
import type { CountedCompletion, Marker, StoredMarker } from './markers.ts'

/** Completions remembered per awaited task. Each adds about 27 bytes to the `counted` mark. */
const RECENT_MAX = 16
/** The request log recognizes a redelivered mark for longer than this, ms. */
const LATE_MS = 30_000

type Counted = NonNullable<Marker['took']>

/** The content of the `counted` mark for a run that consumes these completions. */
export function countedAfter(completions: readonly StoredMarker[], previous: Marker | undefined): Counted {
  return completions.map(({ from, at, record }) => {
    const earlier = previous?.took?.find(([task]) => task === from)?.[2] ?? []
    const newest: CountedCompletion = [hash32(record.id, 0), Math.floor(at)]
    return [from, at, [newest, ...earlier].slice(0, RECENT_MAX)]
  })
}

export function wasCounted(
  { from, at, hlc = 0, record }: StoredMarker,
  counted: Marker | undefined,
): boolean {
  const entry = counted?.took?.find(([task]) => task === from)
  if (entry === undefined) return false
  const [, lastAt, recent] = entry
  // A hybrid logical clock does not follow the wall clock backwards.
  const sentAt = Math.max(at, hlc / 1000)
  const isLate = record.hlc / 1000 - sentAt > LATE_MS
  // Earlier releases write no list.
  if (recent === undefined) return at === lastAt || (isLate && sentAt < lastAt)
  const idHash = hash32(record.id, 0)
  // A task id that is forgotten and then reused can repeat a run id.
  if (recent.some(([hash]) => hash === idHash)) return at <= lastAt || isLate
  return isLate && recent.length === RECENT_MAX && recent.every(([, countedAt]) => sentAt < countedAt)
}
