/**
 * Simplified membership for the explorer. Each member merges its member table with its peers' tables, and derives range
 * placement from the result.
 */

import { hash32 } from '../../src/lib/hash.ts'
import type { ReplicationView } from '../../src/protocols/replication/replica-host.ts'

interface Member {
  readonly store: string
  readonly boot: number
  readonly incarnation: number
  readonly state: 'live' | 'away' | 'gone'
  /** When the member was declared gone, in epoch ms. */
  readonly at: number
}

const STATE_PRECEDENCE = { live: 0, away: 1, gone: 2 } as const

export class MemberTable {
  readonly members = new Map<string, Member>()
  readonly removed = new Set<string>()

  /** Merges a member record. Returns true if the table changed. */
  join(member: Member): boolean {
    const before = this.members.get(member.store)
    if (before !== undefined) {
      const order =
        member.boot - before.boot ||
        member.incarnation - before.incarnation ||
        STATE_PRECEDENCE[member.state] - STATE_PRECEDENCE[before.state]
      if (order <= 0) return false
    }
    this.members.set(member.store, member)
    return true
  }

  exchange(other: MemberTable): boolean {
    let hasChanged = false
    for (const member of other.members.values()) if (this.join(member)) hasChanged = true
    for (const store of other.removed) {
      if (this.removed.has(store)) continue
      this.removed.add(store)
      hasChanged = true
    }
    return hasChanged
  }

  /** Builds a view. `countsLiveOnly` injects a bug that computes the write quorum from the live members only. */
  view(replicas: number, countsLiveOnly = false): SimView {
    const stores = [...this.members.values()].filter(({ store }) => !this.removed.has(store))
    const counted = countsLiveOnly ? stores.filter(({ state }) => state === 'live') : stores
    return new SimView(stores, replicas, counted.length)
  }
}

export class SimView implements ReplicationView {
  readonly id: string
  readonly quorum: number
  readonly stores: readonly Member[]
  readonly #replicas: number
  readonly #membersById: Map<string, Member>
  readonly #replicasByRange = new Map<number, readonly string[]>()

  constructor(stores: readonly Member[], replicas: number, counted: number) {
    this.stores = [...stores].sort((a, b) => (a.store < b.store ? -1 : 1))
    this.#replicas = replicas
    this.#membersById = new Map(stores.map(member => [member.store, member]))
    this.quorum = Math.floor(Math.min(replicas, counted) / 2) + 1
    const text = this.stores.map(({ store, boot, state }) => `${store} ${boot} ${state}`).join()
    this.id = hash32(text, 1).toString(16).padStart(8, '0') + hash32(text, 2).toString(16).padStart(8, '0')
  }

  list(range: number): readonly string[] {
    let list = this.#replicasByRange.get(range)
    if (list === undefined) {
      list = this.#chooseReplicas(range)
      this.#replicasByRange.set(range, list)
    }
    return list
  }

  #chooseReplicas(range: number): string[] {
    const walk = this.stores
      .filter(({ state }) => state !== 'gone')
      .map(({ store }) => store)
      .sort((a, b) => hash32(`${a} ${range}`) - hash32(`${b} ${range}`))
    const first = walk.slice(0, this.#replicas)
    // Rotate the list, because rebalancing can change a range's owner whenever any member joins or leaves.
    const turn = first.length === 0 ? 0 : walk.length % first.length
    const list = [...first.slice(turn), ...first.slice(0, turn)]
    let live = list.filter(store => this.isLive(store)).length
    for (const store of walk.slice(this.#replicas)) {
      if (live >= this.quorum) break
      if (!this.isLive(store)) continue
      list.push(store)
      live++
    }
    return list
  }

  isLive(store: string): boolean {
    return this.#membersById.get(store)?.state === 'live'
  }

  roster(): string[] {
    return this.stores.map(({ store }) => store)
  }

  live(): string[] {
    return this.stores.flatMap(({ store, state }) => (state === 'live' ? store : []))
  }

  goneSince(store: string): number | undefined {
    const member = this.#membersById.get(store)
    // A member that is no longer listed has handed over all its ranges, so treat it as gone since the beginning.
    if (member === undefined) return Number.NEGATIVE_INFINITY
    return member.state === 'gone' ? member.at : undefined
  }
}
