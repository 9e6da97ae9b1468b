/**
 * Summaries between stores that are in sync (docs/internals/replication.md, rule 12): now and then one message for all ranges that two stores share,
 * with a sum over both stores' state in each. The protocol does not rely on it: changes are sent until they are confirmed. It
 * finds differences that the protocol does not explain, such as two stores that each wrongly hold the other for equal. If the
 * sums differ twice in a row (once may be a change under way) digests of all these ranges are sent.
 */

import type { SyncSummary } from './messages.ts'
import type { RangeReplica } from './range/range-replica.ts'
import type { Parts } from './range/replica.ts'

/** Over the ranges in which the other store is in sync, as far as is known here. */
interface Sum {
  count: number
  sum: number
}

export class SyncSummaries {
  readonly #parts: Parts
  readonly #replicas: () => Iterable<RangeReplica>
  /** Stores whose last summary differed. */
  readonly #differing = new Set<string>()
  nextAt = Number.NEGATIVE_INFINITY

  constructor(parts: Parts, replicas: () => Iterable<RangeReplica>) {
    this.#parts = parts
    this.#replicas = replicas
  }

  tick(now: number): void {
    if (now < this.nextAt) return
    this.nextAt = now + this.#parts.options.digestIdleMs
    const sums = new Map<string, Sum>()
    for (const replica of this.#replicas()) {
      for (const store of this.#others(replica)) {
        const known = sums.get(store)
        const { digestExchange, range } = replica
        const number = pairOf(range, digestExchange.stateNumber(), digestExchange.peerStateNumber(store))
        if (known === undefined) sums.set(store, { count: 1, sum: number })
        else add(known, number)
      }
    }
    for (const [store, sum] of sums)
      this.#parts.host.transport.send(store, { type: 'sync-summary', range: 0, ...sum })
  }

  receive(from: string, { count, sum }: SyncSummary): void {
    const own = { count: 0, sum: 0 }
    const shared: RangeReplica[] = []
    for (const replica of this.#replicas()) {
      if (!this.#others(replica).includes(from)) continue
      const { digestExchange, range } = replica
      shared.push(replica)
      add(own, pairOf(range, digestExchange.peerStateNumber(from), digestExchange.stateNumber()))
    }
    const isSame = own.count === count && own.sum === sum
    if (isSame) this.#differing.delete(from)
    else if (!this.#differing.delete(from)) this.#differing.add(from)
    else for (const { digestExchange } of shared) digestExchange.sendDigest(from)
  }

  /** Live stores that keep the range and are in sync. */
  #others({ others, role, digestExchange }: RangeReplica): readonly string[] {
    if (role === 'none' || role === 'outside' || role === 'deleting') return []
    return others.filter(store => digestExchange.isInSync(store))
  }
}

function add(to: Sum, number: number): void {
  to.count++
  to.sum = (to.sum + number) >>> 0
}

/** The states of sender and receiver as one number. */
function pairOf(range: number, speaker: number, hearer: number): number {
  let mixed = Math.imul((range + 1) ^ speaker, 0x9e3779b1)
  mixed = Math.imul(mixed ^ (mixed >>> 15) ^ hearer, 0x85ebca6b)
  mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35)
  return (mixed ^ (mixed >>> 16)) >>> 0
}
