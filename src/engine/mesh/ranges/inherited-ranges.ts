/**
 * Stores which of this member's ranges descend from a confirmed owner's copy (protocols/replication/range/activation.ts).
 * After a restart, the member could otherwise not tell a quick scale-down from the loss of all replicas.
 *
 * The list is empty unless several members are unreachable. With more replicas left, a restart confirms the copies again.
 */

import { toChecksummedJson, tryParseChecksummedJson } from '../../../lib/checksum.ts'
import type { Store } from '../../../ports/store.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import type { RangeReplica } from '../../../protocols/replication/range/range-replica.ts'
import { type Identity, INHERITED_RANGES_KEY } from '../../store/meta.ts'

export class InheritedRanges {
  readonly atStartup: ReadonlySet<number>
  readonly #store: Pick<Store, 'write'>
  #stored: readonly number[]

  constructor(store: Pick<Store, 'write'>, { inheritedRanges }: Identity) {
    const stored = tryParseChecksummedJson(inheritedRanges)
    this.#store = store
    this.#stored = Array.isArray(stored) ? stored : []
    this.atStartup = new Set(this.#stored)
  }

  /** Call this periodically. A failed write is repeated by the next call. */
  update({ stores, replicas: replicaCount }: MemberView, replicas: Iterable<RangeReplica>): void {
    const absent = stores.filter(({ state }) => state !== 'live').length
    const isNeeded = absent >= 2 && stores.length > replicaCount
    const ranges = isNeeded ? [...replicas].filter(hasSyncedInheritedCopy).map(({ range }) => range) : []
    const before = this.#stored
    if (ranges.join() === before.join()) return
    this.#stored = ranges
    const value = toChecksummedJson(ranges)
    this.#store.write([{ type: 'put', key: INHERITED_RANGES_KEY, value }], { sync: true }).catch(() => {
      this.#stored = before
    })
  }
}

function hasSyncedInheritedCopy({ ready, synced, activation }: RangeReplica): boolean {
  return ready && activation.inheritedVector !== undefined && synced.contains(activation.inheritedVector)
}
