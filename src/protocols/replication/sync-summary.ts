/**
 * Periodically sends each peer one checksum over all shared ranges that are considered in sync
 * (docs/internals/replication.md, rule 12). This is only a safety net, because changes are retransmitted until
 * confirmed. It catches replicas that wrongly believe that they are in sync. One mismatch may be a change in flight, so
 * digests for all those ranges are sent only after two consecutive mismatches.
 */

import type { SyncSummary } from './messages.ts'
import type { RangeReplica } from './range/range-replica.ts'
import type { ReplicaParts } from './range/replica.ts'

/** The count and checksum of the ranges that this member considers in sync with one peer. */
interface RangesChecksum {
  count: number
  sum: number
}

export class SyncSummaries {
  readonly #parts: ReplicaParts
  readonly #replicas: () => Iterable<RangeReplica>
  /** Members whose last summary did not match. */
  readonly #mismatchedPeers = new Set<string>()
  nextAt = Number.NEGATIVE_INFINITY

  constructor(parts: ReplicaParts, replicas: () => Iterable<RangeReplica>) {
    this.#parts = parts
    this.#replicas = replicas
  }

  tick(now: number): void {
    if (now < this.nextAt) return
    this.nextAt = now + this.#parts.options.digestIdleMs
    const sums = new Map<string, RangesChecksum>()
    for (const replica of this.#replicas()) {
      for (const store of this.#peersInSync(replica)) {
        const known = sums.get(store)
        const { digestExchange, range } = replica
        const number = hashStates(range, digestExchange.stateNumber(), digestExchange.peerStateNumber(store))
        if (known === undefined) sums.set(store, { count: 1, sum: number })
        else addToChecksum(known, number)
      }
    }
    for (const [store, sum] of sums)
      this.#parts.host.transport.send(store, { type: 'sync-summary', range: 0, ...sum })
  }

  receive(from: string, { count, sum }: SyncSummary): void {
    const own = { count: 0, sum: 0 }
    const shared: RangeReplica[] = []
    for (const replica of this.#replicas()) {
      if (!this.#peersInSync(replica).includes(from)) continue
      const { digestExchange, range } = replica
      shared.push(replica)
      addToChecksum(
        own,
        hashStates(range, digestExchange.peerStateNumber(from), digestExchange.stateNumber()),
      )
    }
    const isSame = own.count === count && own.sum === sum
    if (isSame) this.#mismatchedPeers.delete(from)
    else if (!this.#mismatchedPeers.delete(from)) this.#mismatchedPeers.add(from)
    else for (const { digestExchange } of shared) digestExchange.sendDigest(from)
  }

  /** Returns the range's other live replicas that are in sync. */
  #peersInSync({ others, role, digestExchange }: RangeReplica): readonly string[] {
    if (role === 'none' || role === 'outside' || role === 'deleting') return []
    return others.filter(store => digestExchange.isInSync(store))
  }
}

function addToChecksum(to: RangesChecksum, number: number): void {
  to.count++
  to.sum = (to.sum + number) >>> 0
}

/** Hashes a range number and both members' state numbers into one number. */
function hashStates(range: number, senderState: number, receiverState: number): number {
  let mixed = Math.imul((range + 1) ^ senderState, 0x9e3779b1)
  mixed = Math.imul(mixed ^ (mixed >>> 15) ^ receiverState, 0x85ebca6b)
  mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35)
  return (mixed ^ (mixed >>> 16)) >>> 0
}
