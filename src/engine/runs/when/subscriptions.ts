/** Decides which subscription markers (markers.ts) of an awaited task are in effect. */

import { compareStamps, type Marker, type StoredMarker } from './markers.ts'

export function isSubscription({ kind }: Marker): boolean {
  return kind === 'waits' || kind === 'leaves'
}

/**
 * Returns each dependent task's latest subscription marker. The latest marker of a strict generation is included too,
 * because that generation replaces a later at-least-once generation from the other side of a partition.
 */
export function latestSubscriptions(marks: readonly StoredMarker[]): StoredMarker[] {
  const all = marks.filter(isSubscription)
  const strict = latestByTask(all.filter(({ isStrict }) => isStrict))
  // Version 0.5.0 omits `isStrict` when it renews or ends a subscription.
  const ofStrict = all.filter(({ from, stamp }) => strict.get(from)?.stamp[0] === stamp[0])
  return [...new Set([...latestByTask(all).values(), ...latestByTask(ofStrict).values()])]
}

/** Combines the result of `latestSubscriptions` into one subscription for each task that waits. */
export function subscribersOf(latest: readonly Marker[]): Marker[] {
  const byTask = new Map<string, Marker>()
  for (const mark of latest) {
    if (mark.kind !== 'waits') continue
    const later = byTask.get(mark.from)
    // Both generations accept the later stamp.
    byTask.set(
      mark.from,
      later ? { ...mark, stamp: later.stamp, hasPeriod: later.hasPeriod ?? mark.hasPeriod } : mark,
    )
  }
  return [...byTask.values()]
}

/** On equal stamps, unsubscribing wins, because it reuses the subscription's stamp. */
function latestByTask(subscriptions: readonly StoredMarker[]): Map<string, StoredMarker> {
  const latest = new Map<string, StoredMarker>()
  for (const mark of subscriptions) {
    const other = latest.get(mark.from)
    const order = other === undefined ? 1 : compareStamps(mark.stamp, other.stamp)
    if (order > 0 || (order === 0 && mark.kind === 'leaves')) latest.set(mark.from, mark)
  }
  return latest
}

/** Returns true if the other subscriptions of the marker's task only renew this one. */
export function isFirstOfRenewals({ stamp }: Marker, ofSameTask: readonly Marker[]): boolean {
  return ofSameTask.every(
    each => each.kind === 'waits' && each.stamp[0] === stamp[0] && compareStamps(each.stamp, stamp) >= 0,
  )
}
