/**
 * Bounds the number of dots in a record. Each process that changes a task adds a dot, so a recurring task would grow
 * with every restart.
 *
 * Invariant: a dot leaves a record only if the index's version vector covers it. The journal no longer contains that
 * change, and replication does not apply it again. A merge of two records does need to know what each side has seen, so
 * it first restores the relevant dots from the version vectors.
 */

import type { TaskRecord } from '../../model/task/record.ts'
import type { Dot } from '../../model/task/versions.ts'
import type { VersionVector } from '../../protocols/replication/version-vector.ts'

/** The number of latest dots that a record always keeps. */
export const RECENT_DOTS = 8

/** Returns the same result on replicas with the same changes, whether or not they have trimmed the record yet. */
export function mayBeTrimmed({ pastDots }: TaskRecord): boolean {
  return pastDots.length + 1 >= RECENT_DOTS
}

/** Removes old dots, except those of the actors that wrote the record's current values. */
export function trimDots(record: TaskRecord, isFlushed: (range: number, dot: Dot) => boolean): void {
  const { range, pastDots, pausedVersion, cancelVersion, runs } = record
  const oldCount = pastDots.length + 1 - RECENT_DOTS
  if (oldCount <= 0) return
  const writers = new Set([record, pausedVersion, cancelVersion, ...runs].map(value => value?.actor))
  record.pastDots = pastDots.filter(
    (dot, i) => i >= oldCount || writers.has(dot.actor) || !isFlushed(range, dot),
  )
}

/**
 * Prepares `record` for a merge with `other`, by restoring the trimmed dots that `other` still has. `seen` is the version
 * vector of the member from which `record` comes. Returns true if the record has changed.
 */
export function restoreDots(record: TaskRecord, other: TaskRecord, seen: VersionVector | undefined): boolean {
  if (seen === undefined || record.life !== other.life || !mayBeTrimmed(record)) return false
  const restored = other.dots
    .map(({ actor, n }) => ({ actor, n: Math.min(n, seen.contiguousOf(actor)) }))
    .filter(({ actor, n }) => n > 0 && !record.includes(actor, 1))
  record.pastDots = [...restored, ...record.pastDots]
  return restored.length > 0
}
