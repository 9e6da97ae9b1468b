/**
 * A consistent hash ring with virtual nodes (Karger et al., 1997). A member's positions depend only on its ID, so a
 * joining member moves no other. Each range has a fixed position, and walks clockwise from there to find its replicas.
 *
 * A member is represented by its index in the member list, which is sorted by ID. The index also breaks ties between
 * equal positions.
 *
 * To limit the build time, the ring is capped at RING_VIRTUAL_NODES_MAX virtual nodes. Above a total weight of 4,096, every member
 * gets proportionally fewer, and a join moves about twice the minimum number of ranges. Only the ratio of weights
 * matters, so small weights are better.
 */

import { InvariantError } from '../../../../errors.ts'
import { type Hash64, hash64, murmurFinalize32 } from '../../../../lib/hash.ts'

/**
 * Virtual nodes per unit of weight. A higher value balances better but takes longer to build: 1,000 members take about
 * 10 ms, and four times that at 256. The value affects placement, so all nodes must agree on it.
 */
export const VIRTUAL_NODES = 64

/** The cap on all virtual nodes. Every member still gets at least one. */
export const RING_VIRTUAL_NODES_MAX = 1 << 18

/** The hash increment between a member's virtual nodes: 2^32 divided by the golden ratio. */
const HASH_INCREMENT = 0x9e3779b9

export class Ring {
  /** The number of members. */
  readonly size: number
  /** The member of each virtual node, in ring order. */
  readonly #members: Int32Array
  /** For each range, the first virtual node at or after its position. */
  readonly #startIndexByRange: Int32Array
  /** The last walk that visited each member, so that a walk visits a member only once. */
  readonly #lastWalkByMember: Int32Array
  #walkCount = 0

  constructor(stores: readonly { readonly store: string; readonly weight: number }[], ranges: number) {
    this.size = stores.length
    this.#lastWalkByMember = new Int32Array(stores.length)
    const hashes = stores.map(({ store }) => hash64(store))
    const totalWeight = stores.reduce((sum, { weight }) => sum + weight, 0)
    const counts = stores.map(({ weight }, i) => virtualNodes(weight, totalWeight, (hashes[i] as Hash64).hi))
    const total = counts.reduce((sum, count) => sum + count, 0)
    const places = new Uint32Array(total)
    const members = new Int32Array(total)
    let at = 0
    hashes.forEach(({ hi, lo }, member) => {
      for (let k = 0; k < (counts[member] as number); k++, at++) {
        places[at] = murmurFinalize32(hi ^ murmurFinalize32(lo + Math.imul(k, HASH_INCREMENT)))
        members[at] = member
      }
    })
    const sorted = sortByPosition(places, members)
    this.#members = sorted.members
    this.#startIndexByRange = rangeStartIndexes(sorted.places, ranges)
  }

  /** Visits each member once, clockwise from the range's position, until `visit` returns true. Not reentrant. */
  walk(range: number, visit: (member: number) => boolean): void {
    const members = this.#members
    const total = members.length
    const walk = ++this.#walkCount
    let at = this.#startIndexByRange[range] as number
    let left = this.size
    for (let steps = 0; steps < total && left > 0; steps++) {
      const member = members[at] as number
      if (++at === total) at = 0
      if (this.#lastWalkByMember[member] === walk) continue
      this.#lastWalkByMember[member] = walk
      left--
      if (visit(member)) return
    }
    if (left !== 0) throw new InvariantError(`${left} members have no position on the hash ring`)
  }
}

/**
 * Returns a member's number of virtual nodes. Above the cap, `hash` staggers the rounding, so that members of equal
 * weight do not all lose a virtual node on the same join.
 */
export function virtualNodes(weight: number, totalWeight: number, hash: number): number {
  const wanted = weight * VIRTUAL_NODES
  if (totalWeight * VIRTUAL_NODES <= RING_VIRTUAL_NODES_MAX) return wanted
  const roundingOffset = Math.floor(((hash >>> 16) * totalWeight) / 65_536)
  const scaled = weight * RING_VIRTUAL_NODES_MAX + roundingOffset
  return Math.max(1, (scaled - (scaled % totalWeight)) / totalWeight)
}

/** A stable bucket sort by ring position, with about one virtual node per bucket. */
function sortByPosition(
  places: Uint32Array,
  members: Int32Array,
): { places: Uint32Array; members: Int32Array } {
  const total = places.length
  const shift = Math.clz32(Math.max(1, total - 1)) // The bucket count is `total` rounded up to a power of two.
  const ends = new Int32Array(2 ** (32 - shift) + 1)
  for (const place of places) ends[(place >>> shift) + 1]!++
  for (let bucket = 1; bucket < ends.length; bucket++) ends[bucket]! += ends[bucket - 1]!
  const sorted = { places: new Uint32Array(total), members: new Int32Array(total) }
  const next = ends.slice()
  for (let i = 0; i < total; i++) {
    const place = places[i] as number
    const bucket = place >>> shift
    const first = ends[bucket] as number
    let at = next[bucket] as number
    next[bucket] = at + 1
    for (; at > first && (sorted.places[at - 1] as number) > place; at--) {
      sorted.places[at] = sorted.places[at - 1] as number
      sorted.members[at] = sorted.members[at - 1] as number
    }
    sorted.places[at] = place
    sorted.members[at] = members[i] as number
  }
  return sorted
}

function rangeStartIndexes(places: Uint32Array, ranges: number): Int32Array {
  const starts = new Int32Array(ranges)
  const width = 2 ** 32 / ranges
  let at = 0
  for (let range = 0; range < ranges; range++) {
    while (at < places.length && (places[at] as number) < range * width) at++
    starts[range] = at < places.length ? at : 0
  }
  return starts
}
