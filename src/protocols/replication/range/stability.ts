/**
 * The stable changes of a range: those that all stores that keep it have. They leave the log, and records that ended with them
 * may be dropped. They are computed anew only after a confirmation, or a change of the list.
 *
 * Stores that keep a busy range are seldom at the same version vector. The owner hears from all of them, and sends them the result: what
 * all have, and the version vector that a store must have itself before that counts (trace 60).
 */

import type { Stable } from '../messages.ts'
import { VersionVector } from '../version-vector.ts'
import type { Replica } from './replica.ts'

/** So many new changes are worth a message at once. */
const MUCH = 16

export class Stability {
  readonly replica: Replica
  #hasChanged = true
  /** The version vector last reported to the host. */
  #reported = VersionVector.EMPTY
  /** The stable version vector by the peers' reports under this view; the one last sent, and when. */
  #found = VersionVector.EMPTY
  #sent = VersionVector.EMPTY
  #sentAt = Number.NEGATIVE_INFINITY
  /**
   * A received message that waits for the version vector that it requires. A later one waits behind it, since there is always a later
   * one.
   */
  #received: Stable | undefined
  #later: Stable | undefined

  constructor(replica: Replica) {
    this.replica = replica
  }

  /** A confirmation came, or the list has changed. */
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
    this.#applyReceived()
    this.#found = this.stable()
    this.#report(this.#found)
  }

  #report(stable: VersionVector): void {
    if (this.#reported.contains(stable)) return
    this.#reported = stable
    this.replica.parts.host.records.stable(this.replica.range, stable)
  }

  /** When there is something new to send; Infinity: there is not. */
  get nextAt(): number {
    const { parts, role, lists } = this.replica
    if (role !== 'owner' || lists.open.length > 0 || this.#sent.contains(this.#found))
      return Number.POSITIVE_INFINITY
    return this.#sentAt + parts.options.stableMs
  }

  tick(now: number): void {
    if (now < this.nextAt) return
    const { parts, range, others, synced: upTo } = this.replica
    const vector = this.#found
    // Peers that are all at the same version vector find out by themselves, but later.
    const isNeeded = vector.total - this.#sent.total >= MUCH || !vector.contains(upTo)
    this.#sent = vector
    this.#sentAt = now
    if (!isNeeded) return
    for (const store of others)
      parts.host.transport.send(store, { type: 'stable', range, viewId: parts.view().id, vector, upTo })
  }

  /** The message counts for the view that it names, and while no former list is open here. */
  receive(from: string, stable: Stable): void {
    const { parts, list } = this.replica
    if (stable.viewId !== parts.view().id || !list.includes(from)) return
    if (this.#received === undefined) this.#received = stable
    else this.#later = stable
  }

  #applyReceived(): void {
    const { parts, lists, synced, log } = this.replica
    while (this.#received !== undefined && synced.contains(this.#received.upTo)) {
      const { vector, viewId } = this.#received
      this.#received = this.#later
      this.#later = undefined
      if (viewId !== parts.view().id || lists.open.length > 0) continue
      log.trim(vector)
      this.#report(vector)
    }
  }

  /**
   * The version vector that all stores that keep or kept the range have; empty unless everything they had is here. An ended record whose
   * end all stores have may still get a change that one of them made before it had the end: if the record were gone, that would
   * create a new task.
   */
  stable(): VersionVector {
    const { list, lists, synced } = this.replica
    const vectors = [synced]
    const isWhole =
      this.#addReported(list, vectors) &&
      lists.open.every(({ members }) => this.#addReported(members, vectors))
    return isWhole ? VersionVector.meet(vectors) : VersionVector.EMPTY
  }

  /** False if one of the stores has not reported its version vector, or has changes that are missing here. */
  #addReported(stores: readonly string[], vectors: VersionVector[]): boolean {
    const { parts, peers, synced } = this.replica
    for (const store of stores) {
      if (store === parts.self) continue
      const said = peers.get(store)?.reported
      if (said === undefined || !synced.contains(said)) return false
      vectors.push(said)
    }
    return true
  }

  /** Under a new view the stores have to report again. */
  viewChanged(): void {
    this.#found = VersionVector.EMPTY
    this.#sent = VersionVector.EMPTY
    this.#received = undefined
    this.#later = undefined
    this.#hasChanged = true
  }

  clear(): void {
    this.#reported = VersionVector.EMPTY
    this.viewChanged()
  }
}
