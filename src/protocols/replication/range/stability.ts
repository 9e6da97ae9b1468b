/**
 * Tracks a range's stable changes, which every replica has. Stable changes leave the send log, and the records that
 * they finished may be dropped. The stable vector is recomputed only after a confirmation or a change of the replica
 * set.
 *
 * Replicas of a busy range rarely have equal version vectors. The owner receives all confirmations, so it sends them
 * the stable vector. The message includes a vector that a replica must reach before it uses the result (trace 60).
 */

import type { StableVectorMessage } from '../messages.ts'
import { VersionVector } from '../version-vector.ts'
import type { Replica } from './replica.ts'

/**
 * Once this many more changes have reached all replicas, the owner announces that, even though replicas in sync would
 * eventually work it out themselves.
 */
const ANNOUNCED_CHANGES_MIN = 16

export class Stability {
  readonly replica: Replica
  #hasChanged = true
  /** The version vector last reported to the host. */
  #reportedVector = VersionVector.EMPTY
  /**
   * The changes that all replicas have, according to their reports under the current view. The next two fields hold the
   * last announced vector and its send time.
   */
  #stableVector = VersionVector.EMPTY
  #announcedVector = VersionVector.EMPTY
  #sentAt = Number.NEGATIVE_INFINITY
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

  /** Time of the next `stable` message, or Infinity if there is nothing new. */
  get nextAt(): number {
    const { parts, role, lists } = this.replica
    if (role !== 'owner' || lists.open.length > 0 || this.#announcedVector.contains(this.#stableVector))
      return Number.POSITIVE_INFINITY
    return this.#sentAt + parts.options.stableMs
  }

  tick(now: number): void {
    if (now < this.nextAt) return
    const { parts, range, others, synced: upTo } = this.replica
    const vector = this.#stableVector
    // Replicas with equal vectors eventually compute the result themselves, so small updates can be skipped.
    const isNeeded =
      vector.total - this.#announcedVector.total >= ANNOUNCED_CHANGES_MIN || !vector.contains(upTo)
    this.#announcedVector = vector
    this.#sentAt = now
    if (!isNeeded) return
    for (const store of others)
      parts.host.transport.send(store, { type: 'stable', range, viewId: parts.view().id, vector, upTo })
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
    const { parts, lists, synced, log } = this.replica
    while (this.#pendingAnnouncement !== undefined && synced.contains(this.#pendingAnnouncement.upTo)) {
      const { vector, viewId } = this.#pendingAnnouncement
      this.#pendingAnnouncement = this.#nextAnnouncement
      this.#nextAnnouncement = undefined
      if (viewId !== parts.view().id || lists.open.length > 0) continue
      log.trim(vector)
      this.#report(vector)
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
