/**
 * Tracks whether a node that has just started has received the changes that it missed. A rolling restart must wait for that before it stops the
 * next node, or acknowledged changes are left on fewer replicas than they were acknowledged with.
 *
 * A range has caught up once its disk holds everything that its live peers have reported. Each peer's report is sampled once, so continuing
 * writes cannot keep a node behind. The tracker only observes replication and sends nothing.
 */

import type { RangeReplica } from './range/range-replica.ts'
import type { VersionVector } from './version-vector.ts'

export class CatchUp {
  /** The version vector to reach, by range and peer. */
  readonly #targetVectors = new Map<string, VersionVector>()
  #isDone = false

  /** The number of ranges that still lack changes. After it has been 0 it stays 0, so that a later rebalancing makes no node unready. */
  rangesBehind(replicas: Iterable<RangeReplica>): number {
    if (this.#isDone) return 0
    const behind = [...replicas].filter(replica => this.#isBehind(replica)).length
    this.#isDone = behind === 0
    if (this.#isDone) this.#targetVectors.clear()
    return behind
  }

  #isBehind({ parts, range, list, ready, others, peers, synced }: RangeReplica): boolean {
    const view = parts.view()
    // An unreplicated range cannot be behind, because its only copy is in a shared database.
    if (view.isKeptOnce === true) return false
    // A node that the mesh still considers gone has not been assigned its ranges yet.
    if (!view.isLive(parts.self)) return true
    if (!list.includes(parts.self) || others.length === 0) return false
    const targets = others.flatMap(store => {
      const key = `${range} ${store}`
      const target = this.#targetVectors.get(key) ?? peers.get(store)?.reported
      if (target !== undefined) this.#targetVectors.set(key, target)
      return target ?? []
    })
    return !ready || targets.length === 0 || !targets.every(target => synced.contains(target))
  }
}
