/**
 * Chooses each range's replicas by consistent hashing with bounded loads. A range walks the ring, and skips members
 * that have reached their load bound or whose zone has filled its quota.
 *
 * Replicas are always distinct. If the other rules conflict, zones take priority over the bound, because losing a zone
 * is worse than overloading a member.
 */

import { InvariantError } from '../../../../errors.ts'
import type { ZoneQuotas } from './bounded-loads.ts'
import type { Ring } from './hash-ring.ts'

/** The number of swap chains to try before a member may exceed its bound. */
const SWAP_CHAINS_MAX = 16

/** Returns `replicaCount` members per range, in ring order. Without `bounds`, member load is not limited. */
export function chooseReplicas(
  ring: Ring,
  zones: ZoneQuotas,
  ranges: number,
  replicaCount: number,
  bounds?: Int32Array | undefined,
): Int32Array {
  return new ReplicaSetBuilder(
    ring,
    zones,
    ranges,
    replicaCount,
    bounds ?? new Int32Array(ring.size).fill(ranges),
  ).build()
}

class ReplicaSetBuilder {
  readonly #ring: Ring
  readonly #zones: ZoneQuotas
  readonly #ranges: number
  readonly #replicaCount: number
  readonly #loadLimits: Int32Array
  readonly #loads: Int32Array
  /** All replica sets in one flat array, with `#replicaCount` entries per range. */
  readonly #members: Int32Array
  /** The number of members of each list. Only the current list is incomplete. */
  readonly #lengths: Int32Array
  /** The number of members from each zone in the current list. */
  readonly #replicaCountByZone: Int32Array
  #extraZoneSlotsLeft = 0
  /** Ranges whose lists are no longer in ring order. */
  readonly #unsortedRanges = new Set<number>()

  constructor(ring: Ring, zones: ZoneQuotas, ranges: number, replicaCount: number, bounds: Int32Array) {
    this.#ring = ring
    this.#zones = zones
    this.#ranges = ranges
    this.#replicaCount = replicaCount
    this.#loadLimits = bounds
    this.#loads = new Int32Array(ring.size)
    this.#members = new Int32Array(ranges * replicaCount)
    this.#lengths = new Int32Array(ranges)
    this.#replicaCountByZone = new Int32Array(zones.base.length)
  }

  build(): Int32Array {
    for (let range = 0; range < this.#ranges; range++) {
      this.#recountZones(range)
      this.#fill(range)
      while (this.#length(range) < this.#replicaCount) this.#addReplicaBySwapping(range)
    }
    this.#sort()
    return this.#members
  }

  #fill(range: number): void {
    this.#ring.walk(range, member => {
      if (this.#hasRoom(member) && this.#zoneHasRoom(member)) this.#add(range, member)
      return this.#length(range) === this.#replicaCount
    })
  }

  /** Adds one replica, making room by swaps in earlier lists. Falls back to the least overloaded member. */
  #addReplicaBySwapping(range: number): void {
    this.#unsortedRanges.add(range)
    for (let chains = 0; chains < SWAP_CHAINS_MAX; chains++) {
      this.#recountZones(range)
      const wanted = this.#candidates(range)
      const free = wanted.find(member => this.#hasRoom(member))
      if (free !== undefined) {
        this.#add(range, free)
        return
      }
      const chain = findSwapChain({
        size: this.#ring.size,
        wanted,
        hasRoom: member => this.#hasRoom(member),
        replacements: member => this.#replacements(member),
      })
      if (chain === undefined) break
      // Stop at the first swap that an earlier swap has made impossible. The swaps already made remain valid.
      for (const swap of chain) if (!this.#trySwap(swap)) break
    }
    this.#recountZones(range)
    const overload = (member: number) =>
      (this.#loads[member] as number) - (this.#loadLimits[member] as number)
    const [first, ...others] = this.#candidates(range)
    if (first === undefined)
      throw new InvariantError(`range ${range} needs another replica, but no member is eligible`)
    this.#add(
      range,
      others.reduce((least, member) => (overload(member) < overload(least) ? member : least), first),
    )
  }

  /** Returns the members that the list could still take, in ring order. */
  #candidates(range: number): number[] {
    const wanted: number[] = []
    this.#ring.walk(range, member => {
      if (!this.#has(range, member) && this.#zoneHasRoom(member)) wanted.push(member)
      return false
    })
    return wanted
  }

  *#replacements(member: number): Generator<{ range: number; by: number }> {
    for (let range = 0; range < this.#ranges && this.#length(range) > 0; range++) {
      if (!this.#has(range, member)) continue
      for (let by = 0; by < this.#ring.size; by++) {
        if (this.#mayReplace(range, member, by)) yield { range, by }
      }
    }
  }

  #mayReplace(range: number, member: number, by: number): boolean {
    if (this.#has(range, by)) return false
    const [from, to] = [this.#zoneOf(member), this.#zoneOf(by)]
    if (from === to) return true
    const { base, mayHaveMore } = this.#zones
    const spare = this.#countIn(range, from) > (base[from] as number)
    return spare && this.#countIn(range, to) === base[to] && mayHaveMore[to] === true
  }

  #trySwap({ range, member, by }: Swap): boolean {
    if (!this.#has(range, member) || !this.#mayReplace(range, member, by) || !this.#hasRoom(by)) return false
    const at = this.#members.indexOf(member, range * this.#replicaCount)
    this.#members[at] = by
    this.#loads[member]!--
    this.#loads[by]!++
    this.#unsortedRanges.add(range)
    return true
  }

  /** Restores ring order in the lists that were filled by force or changed by swaps. */
  #sort(): void {
    for (const range of this.#unsortedRanges) {
      const list = this.#list(range)
      const members = new Set(list)
      let at = 0
      this.#ring.walk(range, member => {
        if (members.has(member)) list[at++] = member
        return at === list.length
      })
    }
  }

  /** Recomputes the zone counts for a range's list. */
  #recountZones(range: number): void {
    this.#replicaCountByZone.fill(0)
    this.#extraZoneSlotsLeft = this.#zones.extra
    for (let i = 0; i < this.#length(range); i++) this.#countMemberInZone(this.#replicaAt(range, i))
  }

  #countMemberInZone(member: number): void {
    const zone = this.#zoneOf(member)
    if (this.#replicaCountByZone[zone] === this.#zones.base[zone]) this.#extraZoneSlotsLeft--
    this.#replicaCountByZone[zone]!++
  }

  #countIn(range: number, zone: number): number {
    let count = 0
    for (let i = 0; i < this.#length(range); i++)
      if (this.#zoneOf(this.#replicaAt(range, i)) === zone) count++
    return count
  }

  #zoneHasRoom(member: number): boolean {
    const zone = this.#zoneOf(member)
    const [has, base] = [this.#replicaCountByZone[zone] as number, this.#zones.base[zone] as number]
    return has < base || (has === base && this.#extraZoneSlotsLeft > 0)
  }

  #add(range: number, member: number): void {
    this.#members[range * this.#replicaCount + this.#length(range)] = member
    this.#lengths[range]!++
    this.#loads[member]!++
    this.#countMemberInZone(member)
  }

  #list(range: number): Int32Array {
    return this.#members.subarray(
      range * this.#replicaCount,
      range * this.#replicaCount + this.#length(range),
    )
  }

  #has(range: number, member: number): boolean {
    for (let i = 0; i < this.#length(range); i++) if (this.#replicaAt(range, i) === member) return true
    return false
  }

  #hasRoom(member: number): boolean {
    return (this.#loads[member] as number) < (this.#loadLimits[member] as number)
  }

  #zoneOf(member: number): number {
    return this.#zones.zoneOf[member] as number
  }

  #replicaAt(range: number, i: number): number {
    return this.#members[range * this.#replicaCount + i] as number
  }

  #length(range: number): number {
    return this.#lengths[range] as number
  }
}

// --- Choosing owners
//
// The preferred owner is the first replica that is below its ownership bound. Ownership has a separate bound because it
// costs CPU time for timers and dispatch, whereas a replica costs storage.

/**
 * Picks each range's owner from its replicas. An owner exceeds its bound only if weights and zones leave no swap that
 * avoids it.
 */
export function chooseOwners(lists: Int32Array, ranges: number, bounds: Int32Array): Int32Array {
  const replicaCount = lists.length / ranges
  const owners = new Int32Array(ranges).fill(-1)
  const loads = new Int32Array(bounds.length)
  const hasRoom = (member: number) => (loads[member] as number) < (bounds[member] as number)
  const listOf = (range: number) => lists.subarray(range * replicaCount, (range + 1) * replicaCount)
  function* replacements(member: number) {
    for (let range = owners.indexOf(member); range !== -1; range = owners.indexOf(member, range + 1)) {
      for (const by of listOf(range)) yield { range, by }
    }
  }
  const overload = (member: number) => (loads[member] as number) - (bounds[member] as number)

  for (let range = 0; range < ranges; range++) {
    const list = listOf(range)
    let owner = list.find(hasRoom)
    if (owner === undefined) {
      for (const swap of findSwapChain({ size: bounds.length, wanted: list, hasRoom, replacements }) ?? []) {
        owners[swap.range] = swap.by
        loads[swap.member]!--
        loads[swap.by]!++
      }
      owner = list.reduce((least, member) => (overload(member) < overload(least) ? member : least))
    }
    owners[range] = owner
    loads[owner]!++
  }
  return owners
}

// --- Making room by swaps
//
// Rarely, all candidates for a range have reached their bounds. A breadth-first search then finds the shortest chain of
// swaps that moves load to a member below its bound (an augmenting path).

interface SwapSearch {
  /** The number of members. */
  readonly size: number
  /** The candidates for the open position. One of them must give up another range. */
  readonly wanted: Iterable<number>
  /** Whether the member is below its bound. */
  hasRoom(member: number): boolean
  /** The ranges in which `member` could be replaced, each with the replacement. */
  replacements(member: number): Iterable<{ readonly range: number; readonly by: number }>
}

export interface Swap {
  readonly range: number
  readonly member: number
  readonly by: number
}

/** Returns the swaps in execution order. Each swap makes room for the next, and the last frees a wanted member. */
export function findSwapChain(swaps: SwapSearch): Swap[] | undefined {
  const reachedBy: (Swap | undefined)[] = new Array(swaps.size)
  const reached = new Uint8Array(swaps.size)
  const queue: number[] = []
  for (const member of swaps.wanted) {
    reached[member] = 1
    queue.push(member)
  }
  for (let i = 0; i < queue.length; i++) {
    const member = queue[i] as number
    for (const { range, by } of swaps.replacements(member)) {
      if (reached[by] === 1) continue
      reached[by] = 1
      reachedBy[by] = { range, member, by }
      if (swaps.hasRoom(by)) return pathTo(by, reachedBy)
      queue.push(by)
    }
  }
  return undefined
}

function pathTo(member: number, reachedBy: readonly (Swap | undefined)[]): Swap[] {
  const path: Swap[] = []
  for (let swap = reachedBy[member]; swap !== undefined; swap = reachedBy[swap.member]) path.push(swap)
  return path
}
