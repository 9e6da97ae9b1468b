/**
 * Each store's share of the places in the lists, and its bound above that: consistent hashing with bounded loads (Mirrokni,
 * Thorup, Zadimoghaddam, 2016), for weights and zones. A share is proportional to the weight, but no store is twice in one
 * list, and zones take turns; the others share what a store can't use.
 *
 * Shares are whole numbers of UNITs, never fractions: every node must get the same numbers.
 */

/**
 * The bound is (1 + EPSILON) of the share, rounded up. Lower: more even, but more moves, as stores at their bound pass on
 * what others lose. Relative to the minimum of moves, with 100 stores and 256 ranges (4,096): 1/10 moves 1.5 (1.1) times the
 * copies and 2.7 (1.5) times the ownership, 1/4 moves 1.25 (1.0) and 1.4 (1.1), 1/2 moves 1.05 (1.0) and 1.25 (1.0).
 */
export const EPSILON = 1 / 4

/** The bound relative to the share, as whole numbers. */
const BOUND_OVER = 5
const BOUND_UNDER = 4

/** One place in a list. */
const UNIT = 65_536

export interface ZonePlaces {
  /** The zone of each member. */
  readonly zoneOf: Int32Array
  /** The places of each list that a zone certainly has: as many as all zones have in turn, or all its members. */
  readonly base: Int32Array
  /** Whether the zone has a further member for one more place. */
  readonly mayHaveMore: readonly boolean[]
  /** The places of a list that remain when each zone has its base: a zone with a further member gets one of them or none. */
  readonly extra: number
}

/**
 * Zones get their places in turns: none has two more than another that still has members left. A member without a zone is a
 * zone of its own.
 */
export function zonesOf(zoneNames: readonly string[], places: number): ZonePlaces {
  const numbers = new Map<string, number>()
  const zoneOf = Int32Array.from(zoneNames, name => {
    const number = numbers.get(name) ?? numbers.size
    numbers.set(name, number)
    return number
  })
  const sizes = new Int32Array(numbers.size)
  for (const zone of zoneOf) sizes[zone]!++
  const placesAfter = (turns: number) => sizes.reduce((sum, size) => sum + Math.min(size, turns), 0)
  let turns = 0
  while (turns < places && placesAfter(turns + 1) <= places) turns++
  return {
    zoneOf,
    base: sizes.map(size => Math.min(size, turns)),
    mayHaveMore: Array.from(sizes, size => size > turns),
    extra: places - placesAfter(turns),
  }
}

/** The most places that each member may have in all lists together. */
export function placeBounds(
  weights: readonly number[],
  zones: ZonePlaces,
  ranges: number,
  places: number,
): Int32Array {
  const membersOf: number[][] = Array.from(zones.base, () => [])
  zones.zoneOf.forEach((zone, member) => {
    membersOf[zone]!.push(member)
  })
  const lists = ranges * UNIT
  const zoneShares = sharesOf(
    membersOf.map(members => members.reduce((sum, member) => sum + (weights[member] as number), 0)),
    Array.from(zones.base, base => base * lists),
    Array.from(zones.base, (base, zone) => (base + (zones.mayHaveMore[zone] ? 1 : 0)) * lists),
    places * lists,
  )
  const bounds = new Int32Array(weights.length)
  membersOf.forEach((members, zone) => {
    const shares = sharesOf(
      members.map(member => weights[member] as number),
      members.map(() => 0),
      members.map(() => lists),
      zoneShares[zone] as number,
    )
    members.forEach((member, i) => {
      bounds[member] = boundOf(shares[i] as number, ranges)
    })
  })
  return bounds
}

/** The most lists that each member may be the first of. */
export function ownerBounds(weights: readonly number[], ranges: number): Int32Array {
  const lists = ranges * UNIT
  const shares = sharesOf(
    weights,
    weights.map(() => 0),
    weights.map(() => lists),
    lists,
  )
  return Int32Array.from(shares, share => boundOf(share, ranges))
}

function boundOf(share: number, ranges: number): number {
  return Math.min(ranges, Math.ceil((share * BOUND_OVER) / (BOUND_UNDER * UNIT)))
}

/**
 * Divides `total` by weight, each share within its floor and its ceiling: finds the greatest `level` for each unit of weight
 * at which the shares do not exceed the total.
 */
function sharesOf(
  weights: readonly number[],
  floors: readonly number[],
  ceilings: readonly number[],
  total: number,
): number[] {
  const held = (level: number, i: number): number => {
    const weight = weights[i] as number
    const ceiling = ceilings[i] as number
    // Not the product first, as it may exceed the safe integers.
    return level >= ceiling / weight ? ceiling : Math.max(floors[i] as number, level * weight)
  }
  const heldByAll = (level: number) => weights.reduce((sum, _, i) => sum + held(level, i), 0)
  let low = 0
  let high = ceilings.reduce((most, ceiling) => Math.max(most, ceiling), 0)
  while (low < high) {
    const level = low + Math.ceil((high - low) / 2)
    if (heldByAll(level) <= total) low = level
    else high = level - 1
  }
  return weights.map((_, i) => held(low, i))
}
