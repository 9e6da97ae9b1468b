/**
 * Resolves orphans, which are changes known only from a copied record (trace 64). If the sender of a copy loses its
 * disk halfway, the receiver may hold records with dots that no version vector covers. A call that awaits the
 * replication of such a change, usually a retried creation, would wait forever.
 *
 * After a delay, the owner therefore searches for a record with the awaited dot. If it finds one, it marks only that
 * change as applied, and its missing predecessors as holes. The change is in no send log, so the other replicas copy
 * the range. If the sender returns, its copy fills the holes.
 *
 * A vector lists each hole, so it cannot express a long gap. The owner then applies a marker instead: the only change of
 * an actor that is derived from the orphan's dot. A marker spreads only with a copy of the range, so a replica that
 * confirms the marker has also received the record. Callers wait for the marker, and the orphan stays uncovered.
 *
 * A later generation of the task can replace the record before the search, so the dots of copied records are also
 * remembered in memory.
 *
 * A copy can also deliver a request without its record. If a confirmed owner finds no trace of the change, it treats
 * the change as lost and executes the request's next retry. This ends as soon as the change arrives. Strict requests
 * are never repeated, because the holder of an epoch has every committed change.
 */

import { hash32 } from '../../../lib/hash.ts'
import { type Dot, START_ID_BYTES } from '../../../model/task/versions.ts'
import { walkPages } from './range-copy.ts'
import type { Replica } from './replica.ts'

/**
 * A change that arrived only inside a copied record is marked as applied only if at most this many earlier changes of
 * its writer are missing. Otherwise, it gets a marker.
 */
const MISSING_PREDECESSORS_MAX = 256
/** Maximum changes searched for concurrently. Others are searched for when their callers retry. */
const AWAITED_CHANGES_MAX = 64
/** The maximum number of change IDs from copied records that are remembered until the version vector covers them. */
const COPIED_CHANGES_MAX = 1024
/** Maximum lost changes that are remembered. Older ones are searched for again. */
const LOST_CHANGES_MAX = 1024
/** Maximum markers that are remembered. Older ones are derived again after a delay. */
const MARKERS_MAX = 1024
/** Maximum listed dependencies that are remembered. Older ones are listed again. */
const LISTED_CHANGES_MAX = 1024
const PAGE_SIZE = 256

export class OrphanedChanges {
  readonly #replica: Replica
  /** Awaited changes that the version vector does not cover. `since` is when the wait began. */
  readonly #awaitedChanges = new Map<string, Dot & { readonly since: number }>()
  #copiedChanges: Dot[] = []
  #lostChanges: Dot[] = []
  /** The applied markers, by orphan. */
  readonly #markers = new Map<string, Dot>()
  /** The orphans on which a local change depends. */
  readonly #listed = new Set<string>()
  #isSearching = false

  constructor(replica: Replica) {
    this.#replica = replica
  }

  get isBusy(): boolean {
    return this.#awaitedChanges.size > 0
  }

  isLost(dot: Dot): boolean {
    return (
      has(this.#lostChanges, dot) &&
      !this.#replica.applied.covers(dot.actor, dot.n) &&
      this.markerOf(dot) === undefined
    )
  }

  /** Returns the marker whose replication proves the replication of this change, if there is one. */
  markerOf({ actor, n }: Dot): Dot | undefined {
    return this.#markers.size === 0 ? undefined : this.#markers.get(`${actor} ${n}`)
  }

  /** Records that a caller awaits the replication of this change. */
  noteAwaited({ actor, n }: Dot): void {
    const { applied, parts } = this.#replica
    if (applied.covers(actor, n) || this.#awaitedChanges.size >= AWAITED_CHANGES_MAX) return
    const key = `${actor} ${n}`
    if (!this.#awaitedChanges.has(key))
      this.#awaitedChanges.set(key, { actor, n, since: parts.host.clock.monotonic() })
  }

  /**
   * Returns true if the next local change must list this orphan as a dependency. A replica that has applied an earlier
   * listing holds the record already. It may have copied the record without covering the orphan, so a second listing
   * would only make it copy the range again.
   */
  needsListing({ actor, n }: Dot): boolean {
    const key = `${actor} ${n}`
    if (this.#listed.has(key)) return false
    if (this.#listed.size >= LISTED_CHANGES_MAX) this.#listed.clear()
    this.#listed.add(key)
    return true
  }

  /** Remembers the IDs of the changes that a copied record includes, in case the copy never completes. */
  adopted(dots: readonly Dot[]): void {
    for (const dot of dots) {
      const missing = dot.n - this.#replica.applied.of(dot.actor)
      if (
        missing > 0 &&
        missing <= MISSING_PREDECESSORS_MAX &&
        this.#copiedChanges.length < COPIED_CHANGES_MAX
      )
        this.#copiedChanges.push(dot)
    }
  }

  tick(now: number): void {
    const { role, activeCopies, applied, parts } = this.#replica
    for (const [key, { actor, n }] of this.#awaitedChanges)
      if (applied.covers(actor, n)) this.#awaitedChanges.delete(key)
    if (this.#copiedChanges.length > 0)
      this.#copiedChanges = this.#copiedChanges.filter(({ actor, n }) => !applied.covers(actor, n))
    if (role !== 'owner') {
      this.#awaitedChanges.clear()
      this.#lostChanges.length = 0
    }
    // Do not search during an incoming copy, because its version vector may cover the changes.
    if (this.#awaitedChanges.size === 0 || this.#isSearching || activeCopies.isReceivingRange) return
    const late = [...this.#awaitedChanges.values()].filter(
      ({ since }) => now - since >= parts.options.resendMs * 2,
    )
    for (const dot of late.toSorted((a, b) => a.n - b.n))
      if (has(this.#copiedChanges, dot) || this.#hasAppliedMarker(dot)) this.#markApplied(dot)
    if (late.length > 0) this.#search(late)
  }

  #search(dots: readonly Dot[]): void {
    const { range, generation, parts } = this.#replica
    this.#isSearching = true
    let missing = dots
    walkPages(parts.host.records, range, undefined, PAGE_SIZE, (heads, isLast) => {
      const isCurrent = generation === this.#replica.generation && this.#replica.role === 'owner'
      if (isCurrent)
        for (const head of heads)
          for (const dot of head.dots) {
            if (!has(missing, dot)) continue
            this.#markApplied(dot)
            missing = missing.filter(each => !has([dot], each))
          }
      if (isCurrent && !isLast) return true
      this.#isSearching = false
      if (isCurrent) this.#markLost(missing)
      for (const { actor, n } of dots) this.#awaitedChanges.delete(`${actor} ${n}`)
      parts.endTurn()
      return false
    })
  }

  #markLost(dots: readonly Dot[]): void {
    const { applied, unsure, activeCopies } = this.#replica
    if (unsure || activeCopies.isReceivingRange) return
    const lost = dots.filter(({ actor, n }) => !applied.covers(actor, n))
    this.#lostChanges = [...this.#lostChanges, ...lost].slice(-LOST_CHANGES_MAX)
  }

  #markApplied(dot: Dot): void {
    const { applied, parts } = this.#replica
    if (applied.covers(dot.actor, dot.n)) return
    const { actor, n } = this.#needsMarker(dot) ? this.#redirectToMarker(dot) : dot
    this.#replica.mergeCopiedVector(applied.withSingleChange(actor, n), parts.host.clock.monotonic())
    parts.touch(this.#replica)
  }

  #needsMarker({ actor, n }: Dot): boolean {
    return n - this.#replica.applied.of(actor) > MISSING_PREDECESSORS_MAX
  }

  /** An earlier owner or process may have applied the marker. */
  #hasAppliedMarker(dot: Dot): boolean {
    return this.#needsMarker(dot) && this.#replica.applied.coversAll([this.#deriveMarker(dot)])
  }

  #redirectToMarker(dot: Dot): Dot {
    const marker = this.#deriveMarker(dot)
    if (this.#markers.size >= MARKERS_MAX) this.#markers.clear()
    this.#markers.set(`${dot.actor} ${dot.n}`, marker)
    this.#replica.acks.redirect(dot, marker)
    return marker
  }

  #deriveMarker({ actor, n }: Dot): Dot {
    const { records } = this.#replica.parts.host
    const name = `${records.nameOf(actor)} ${n}`
    const startId = Uint8Array.from({ length: START_ID_BYTES }, (_, i) => hash32(`${i} ${name}`, i))
    return { actor: records.learnActor(startId), n: 1 }
  }

  clear(): void {
    this.#markers.clear()
    this.#listed.clear()
    this.#lostChanges = []
    this.#copiedChanges = []
    this.#awaitedChanges.clear()
    this.#isSearching = false
  }
}

function has(dots: readonly Dot[], { actor, n }: Dot): boolean {
  return dots.some(each => each.actor === actor && each.n === n)
}
