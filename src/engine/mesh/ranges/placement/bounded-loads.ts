/**
 * Computes each member's fair share of replicas and its load bound. This extends consistent hashing with bounded loads
 * (Mirrokni, Thorup, Zadimoghaddam, 2016) to weights and zones. Shares are proportional to weight, except that a member
 * appears once per replica set and zones alternate. Any share that a member cannot use goes to the others.
 *
 * Shares are fixed-point integers, so that every node computes identical values.
 */

/**
 * A member's bound is (1 + EPSILON) times its share, rounded up. A lower value balances better but moves more ranges.
 * These are the moves relative to the minimum, with 100 members and 256 ranges (4,096 in parentheses):
 *
 * - 1/10: 1.5 (1.1) for replicas and 2.7 (1.5) for owners.
 * - 1/4: 1.25 (1.0) for replicas and 1.4 (1.1) for owners.
 * - 1/2: 1.05 (1.0) for replicas and 1.25 (1.0) for owners.
 */
export const EPSILON = 1 / 4

/** 1 + EPSILON as a fraction of integers. */
const BOUND_NUMERATOR = 5
const BOUND_DENOMINATOR = 4

/** The fixed-point value of one replica. */
const FIXED_POINT_SCALE = 65_536

export interface ZoneQuotas {
  /** The zone of each member. */
  readonly zoneOf: Int32Array
  /** The number of replicas that each zone is guaranteed in every replica set. */
  readonly base: Int32Array
  /** Whether each zone has enough members for one replica beyond its base. */
  readonly mayHaveMore: readonly boolean[]
  /** The replicas left after every zone has its base. Each zone can get at most one of them. */
  readonly extra: number
}

/**
 * Divides a replica set among zones round-robin. Two zones differ by at most one replica, unless the smaller zone has
 * run out of members. A node without a zone counts as its own zone.
 */
export function computeZoneQuotas(zoneNames: readonly string[], replicaCount: number): ZoneQuotas {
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
  while (turns < replicaCount && placesAfter(turns + 1) <= replicaCount) turns++
  return {
    zoneOf,
    base: sizes.map(size => Math.min(size, turns)),
    mayHaveMore: Array.from(sizes, size => size > turns),
    extra: replicaCount - placesAfter(turns),
  }
}

/** Returns the maximum number of replicas for each member. */
export function replicaBounds(
  weights: readonly number[],
  zones: ZoneQuotas,
  ranges: number,
  replicaCount: number,
): Int32Array {
  const membersOf: number[][] = Array.from(zones.base, () => [])
  zones.zoneOf.forEach((zone, member) => {
    membersOf[zone]!.push(member)
  })
  const lists = ranges * FIXED_POINT_SCALE
  const zoneShares = divideByWeight(
    membersOf.map(members => members.reduce((sum, member) => sum + (weights[member] as number), 0)),
    Array.from(zones.base, base => base * lists),
    Array.from(zones.base, (base, zone) => (base + (zones.mayHaveMore[zone] ? 1 : 0)) * lists),
    replicaCount * lists,
  )
  const bounds = new Int32Array(weights.length)
  membersOf.forEach((members, zone) => {
    const shares = divideByWeight(
      members.map(member => weights[member] as number),
      members.map(() => 0),
      members.map(() => lists),
      zoneShares[zone] as number,
    )
    members.forEach((member, i) => {
      bounds[member] = loadLimitOf(shares[i] as number, ranges)
    })
  })
  return bounds
}

/** Returns the maximum number of ranges that each member may own. */
export function ownerBounds(weights: readonly number[], ranges: number): Int32Array {
  const lists = ranges * FIXED_POINT_SCALE
  const shares = divideByWeight(
    weights,
    weights.map(() => 0),
    weights.map(() => lists),
    lists,
  )
  return Int32Array.from(shares, share => loadLimitOf(share, ranges))
}

function loadLimitOf(share: number, ranges: number): number {
  return Math.min(ranges, Math.ceil((share * BOUND_NUMERATOR) / (BOUND_DENOMINATOR * FIXED_POINT_SCALE)))
}

/**
 * Divides `total` by weight, with each share clamped to its floor and ceiling. A binary search finds the highest share
 * per unit of weight that fits the total.
 */
function divideByWeight(
  weights: readonly number[],
  floors: readonly number[],
  ceilings: readonly number[],
  total: number,
): number[] {
  const shareAt = (level: number, i: number): number => {
    const weight = weights[i] as number
    const ceiling = ceilings[i] as number
    // Compare by division, because the product could exceed the safe integer range.
    return level >= ceiling / weight ? ceiling : Math.max(floors[i] as number, level * weight)
  }
  const totalAt = (level: number) => weights.reduce((sum, _, i) => sum + shareAt(level, i), 0)
  let low = 0
  let high = ceilings.reduce((most, ceiling) => Math.max(most, ceiling), 0)
  while (low < high) {
    const level = low + Math.ceil((high - low) / 2)
    if (totalAt(level) <= total) low = level
    else high = level - 1
  }
  return weights.map((_, i) => shareAt(low, i))
}
