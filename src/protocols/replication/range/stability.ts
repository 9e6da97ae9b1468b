/**
 * Tracks a range's stable changes, which every replica has. Stable changes leave the send log, and the records that
 * they finished may be dropped. The stable vector is recomputed only after a confirmation or a change of the replica
 * set.
 *
 * Only the owner receives all confirmations, so it sends the replicas the stable vector. The message includes a vector
 * that a replica must reach before it uses the result (trace 60).
 */

import type { StableVectorMessage } from '../messages.ts'
import { VersionVector } from '../version-vector.ts'
import type { Replica } from './replica.ts'

export class Stability {
  readonly replica: Replica
  #hasChanged = true
  /** The version vector last reported to the host. */
  #reportedVector = VersionVector.EMPTY
  /** The changes that all replicas have, according to their reports under the current view. */
  #stableVector = VersionVector.EMPTY
  #announcedVector = VersionVector.EMPTY
  /** Time of the next `stable` message, or Infinity if there is nothing new. */
  nextAt = Number.POSITIVE_INFINITY
  /**
   * The owner's announcement of fully replicated changes, held until this replica has caught up enough to use it. A
   * newer announcement waits in `#nextAnnouncement`. If it replaced this one, a busy replica might never catch up.
   */
  #pendingAnnouncement: StableVectorMessage | undefined
  #nextAnnouncement: StableVectorMessage | undefined

  constructor(replica: Replica) {
    this.replica = replica
  }

  /** Requests a recomputation after a confirmation or a change of the replica set. */
  changed(): void {
    this.#hasChanged = true
  }

  check(): void {
    if (!this.#hasChanged) return
    this.#hasChanged = false
    const { parts, list, log, synced } = this.replica
    if (log.length > 0) {
      const confirmed = [synced]
      for (const store of list) if (store !== parts.self) confirmed.push(this.replica.confirmed(store))
      log.trim(VersionVector.meet(confirmed))
    }
    this.#applyAnnouncements()
    this.#stableVector = this.stable()
    this.#report(this.#stableVector)
  }

  #report(stable: VersionVector): void {
    if (this.#reportedVector.contains(stable)) return
    this.#reportedVector = stable
    this.replica.parts.host.records.stable(this.replica.range, stable)
  }

  tick(now: number): void {
    const { parts, range, role, lists, others, synced: upTo, digestExchange } = this.replica
    const { stableMs } = parts.options
    const vector = this.#stableVector
    const announces = role === 'owner' && lists.open.length === 0 && others.length > 0
    if (!announces || this.#announcedVector.contains(vector)) {
      this.nextAt = Number.POSITIVE_INFINITY
      return
    }
    // All ranges announce at the same times, so their messages to a member share one frame.
    this.nextAt = Math.min(this.nextAt, (Math.floor(now / stableMs) + 1) * stableMs)
    if (now < this.nextAt) return
    this.nextAt = Number.POSITIVE_INFINITY
    this.#announcedVector = vector
    for (const store of others)
      parts.host.transport.send(store, { type: 'stable', range, viewId: parts.view().id, vector, upTo })
    if (vector.contains(upTo)) digestExchange.allHaveSameVector(now)
  }

  /**
   * Queues the owner's announcement of the changes that all replicas have. It is used only if both have the same
   * membership view and no former replica may hold more changes.
   */
  receive(from: string, stable: StableVectorMessage): void {
    const { parts, list } = this.replica
    if (stable.viewId !== parts.view().id || !list.includes(from)) return
    if (this.#pendingAnnouncement === undefined) this.#pendingAnnouncement = stable
    else this.#nextAnnouncement = stable
  }

  #applyAnnouncements(): void {
    const { parts, lists, synced, log, digestExchange } = this.replica
    while (this.#pendingAnnouncement !== undefined && synced.contains(this.#pendingAnnouncement.upTo)) {
      const { vector, viewId } = this.#pendingAnnouncement
      this.#pendingAnnouncement = this.#nextAnnouncement
      this.#nextAnnouncement = undefined
      if (viewId !== parts.view().id || lists.open.length > 0) continue
      log.trim(vector)
      this.#report(vector)
      if (vector.contains(synced)) digestExchange.allHaveSameVector(parts.host.clock.monotonic())
    }
  }

  /**
   * Returns the changes that all current and former replicas have. The result is empty unless this member has
   * everything that they reported. A peer may have changed a task before it saw the task end, and that change would
   * recreate a dropped record.
   */
  stable(): VersionVector {
    const { list, lists, synced } = this.replica
    const vectors = [synced]
    const isComplete =
      this.#collectPeerVectors(list, vectors) &&
      lists.open.every(({ members }) => this.#collectPeerVectors(members, vectors))
    return isComplete ? VersionVector.meet(vectors) : VersionVector.EMPTY
  }

  /**
   * Adds the members' reported vectors to `vectors`. Returns false if a member has not reported, or has changes that
   * are missing here.
   */
  #collectPeerVectors(stores: readonly string[], vectors: VersionVector[]): boolean {
    const { parts, peers, synced } = this.replica
    for (const store of stores) {
      if (store === parts.self) continue
      const peerVector = peers.get(store)?.reported
      if (peerVector === undefined || !synced.contains(peerVector)) return false
      vectors.push(peerVector)
    }
    return true
  }

  /** Discards the results and messages from the previous view. */
  viewChanged(): void {
    this.#stableVector = VersionVector.EMPTY
    this.#announcedVector = VersionVector.EMPTY
    this.#pendingAnnouncement = undefined
    this.#nextAnnouncement = undefined
    this.#hasChanged = true
  }

  clear(): void {
    this.#reportedVector = VersionVector.EMPTY
    this.viewChanged()
  }
}
