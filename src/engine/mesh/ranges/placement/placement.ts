/**
 * Computes the replica set and owner of each range. Placement is a pure function of the view. It does not depend on the
 * node, the order of the members or any earlier placement.
 *
 * An `away` member stays in its replica sets, so no data moves. The first live replica becomes the owner. If fewer than
 * W replicas are live, the next live members on the ring are appended as temporary replicas.
 *
 * Unreplicated ranges get no temporary replicas. Instead, another node opens the failed member's store
 * (adapters/failover/failover.ts).
 *
 * With ownership 'single', all ranges use the replica set of range 0, without load bounds. One node owns everything,
 * and the other replicas are standbys.
 */

import { InvariantError } from '../../../../errors.ts'
import { RANGES_MAX } from '../../../../lib/hash.ts'
import { computeZoneQuotas, ownerBounds, replicaBounds, type ZoneQuotas } from './bounded-loads.ts'
import { Ring } from './hash-ring.ts'
import { chooseOwners, chooseReplicas } from './replica-lists.ts'

const WEIGHT_MAX = 100

export interface RingMember {
  /** The member's unique ID, as 32 hex digits. */
  readonly store: string
  readonly node: string
  /** The member's failure domain. An empty string puts the node in its own zone. */
  readonly zone: string
  /** An integer from 1 to 100. */
  readonly weight: number
  readonly state: 'live' | 'away' | 'gone'
}

export interface PlacementOptions {
  /** The number of ranges (Q). It must be a power of two, up to 65,536. */
  readonly ranges: number
  /** The replicas per range (R), if the mesh has that many members. */
  readonly replicas: number
  readonly ownership: 'spread' | 'single'
  /** Set if ranges are not replicated. A range is then unavailable while its member is unreachable. */
  readonly isKeptOnce?: true | undefined
}

/** The difference for one range between two placements. */
interface RangeMove {
  readonly range: number
  /** The members added to the replica set. */
  readonly joined: readonly RingMember[]
  /** The members removed from the replica set. */
  readonly left: readonly RingMember[]
  readonly ownerBefore: RingMember | undefined
  readonly owner: RingMember | undefined
}

export class Placement {
  /** All members of the roster, sorted by ID. */
  readonly stores: readonly RingMember[]
  readonly options: PlacementOptions
  /** The write quorum (W): a majority of min(R, roster size). The roster includes `away` and `gone` members. */
  readonly quorum: number
  /** The size of a replica set without temporary replicas: min(R, members that are not `gone`). */
  readonly replicaCount: number
  readonly #replicaSets: readonly (readonly RingMember[])[]
  #rangesByStore: ReadonlyMap<string, readonly number[]> | undefined

  constructor(stores: readonly RingMember[], options: PlacementOptions) {
    const { ranges, replicas } = options
    if (!Number.isInteger(Math.log2(ranges)) || ranges < 1 || ranges > RANGES_MAX)
      throw new InvariantError(
        `the number of hash ranges is ${ranges} (expected a power of two up to ${RANGES_MAX})`,
      )
    if (!Number.isSafeInteger(replicas) || replicas < 1)
      throw new InvariantError(`the number of replicas is ${replicas} (expected a positive integer)`)
    for (const { store, weight } of stores)
      if (!Number.isSafeInteger(weight) || weight < 1 || weight > WEIGHT_MAX)
        throw new InvariantError(
          `member ${store} has the weight ${weight} (expected an integer from 1 to ${WEIGHT_MAX})`,
        )
    this.stores = [...stores].sort(byId)
    this.stores.forEach(({ store }, i) => {
      if (store === this.stores[i + 1]?.store)
        throw new InvariantError(`member ${store} appears twice in the membership view`)
    })
    this.options = options
    this.quorum = Math.floor(Math.min(replicas, stores.length) / 2) + 1
    const members = this.stores.filter(({ state }) => state !== 'gone')
    this.replicaCount = Math.min(replicas, members.length)
    this.#replicaSets = buildReplicaSets(members, options, this.replicaCount, this.quorum)
  }

  /** Returns the range's replica set, with the preferred owner first and temporary replicas last. */
  list(range: number): readonly RingMember[] {
    const list = this.#replicaSets[range]
    if (list === undefined)
      throw new InvariantError(`range ${range} does not exist in a mesh with ${this.options.ranges} ranges`)
    return list
  }

  /** Returns the first replica that is live and ready, or undefined if there is none. */
  owner(
    range: number,
    isReady: (store: RingMember, range: number) => boolean = () => true,
  ): RingMember | undefined {
    return this.list(range).find(store => store.state === 'live' && isReady(store, range))
  }

  /** Returns the ranges that a member replicates, even temporarily, in ascending order. */
  rangesOf(store: string): readonly number[] {
    this.#rangesByStore ??= this.#indexRangesByStore()
    return this.#rangesByStore.get(store) ?? []
  }

  /** Returns the ranges whose replica set or owner has changed since `before`. */
  moved(before: Placement): RangeMove[] {
    const { ranges } = this.options
    if (ranges !== before.options.ranges)
      throw new InvariantError(`the number of hash ranges changed from ${before.options.ranges} to ${ranges}`)
    const moves: RangeMove[] = []
    for (let range = 0; range < ranges; range++) {
      const [then, now] = [before.list(range), this.list(range)]
      const joined = now.filter(({ store }) => !then.some(other => other.store === store))
      const left = then.filter(({ store }) => !now.some(other => other.store === store))
      const [ownerBefore, owner] = [before.owner(range), this.owner(range)]
      if (joined.length > 0 || left.length > 0 || ownerBefore?.store !== owner?.store)
        moves.push({ range, joined, left, ownerBefore, owner })
    }
    return moves
  }

  #indexRangesByStore(): Map<string, number[]> {
    const index = new Map<string, number[]>()
    this.#replicaSets.forEach((list, range) => {
      for (const { store } of list) {
        const ranges = index.get(store)
        if (ranges === undefined) index.set(store, [range])
        else ranges.push(range)
      }
    })
    return index
  }
}

/** Compares by code unit, because locale order can differ between nodes. */
function byId(a: RingMember, b: RingMember): number {
  if (a.store === b.store) return 0
  return a.store < b.store ? -1 : 1
}

function buildReplicaSets(
  members: readonly RingMember[],
  { ranges, ownership, isKeptOnce }: PlacementOptions,
  replicaCount: number,
  quorum: number,
): (readonly RingMember[])[] {
  if (members.length === 0) return new Array(ranges).fill([])
  const weights = members.map(({ weight }) => weight)
  const zones = computeZoneQuotas(members.map(zoneName), replicaCount)
  const single = ownership === 'single'
  const tables = single ? 1 : ranges
  const ring = new Ring(members, tables)
  const bounds = single ? undefined : replicaBounds(weights, zones, ranges, replicaCount)
  const numbers = chooseReplicas(ring, zones, tables, replicaCount, bounds)
  const owners = single ? numbers.subarray(0, 1) : chooseOwners(numbers, ranges, ownerBounds(weights, ranges))
  const isLive = members.map(({ state }) => state === 'live')
  const lists: (readonly RingMember[])[] = []
  for (let range = 0; range < tables; range++) {
    const inWalkOrder = numbers.subarray(range * replicaCount, (range + 1) * replicaCount)
    const list = orderReplicas(inWalkOrder, owners[range] as number, zones)
    if (isKeptOnce !== true) addTemporaryReplicas(list, range, ring, isLive, quorum)
    lists.push(list.map(member => members[member] as RingMember))
  }
  return single ? new Array(ranges).fill(lists[0]) : lists
}

/** The prefixes keep zone names and node IDs from colliding. */
function zoneName({ zone, node }: RingMember): string {
  return zone === '' ? `node ${node}` : `zone ${zone}`
}

/**
 * Puts the owner first and the other replicas in ring order, with one replica of every zone before the second of any
 * zone.
 */
function orderReplicas(members: Int32Array, owner: number, { zoneOf }: ZoneQuotas): number[] {
  const list = [owner]
  for (const member of members) if (member !== owner) list.push(member)
  const turnOf = (member: number, at: number) => {
    let turn = 0
    for (let i = 0; i < at; i++) if (zoneOf[list[i] as number] === zoneOf[member]) turn++
    return turn
  }
  const turns = list.map(turnOf)
  if (turns.every(turn => turn === 0)) return list
  return list
    .map((member, at) => ({ member, turn: turns[at] as number }))
    .sort((a, b) => a.turn - b.turn)
    .map(({ member }) => member)
}

function addTemporaryReplicas(
  list: number[],
  range: number,
  ring: Ring,
  isLive: readonly boolean[],
  quorum: number,
): void {
  let missing = quorum - list.filter(member => isLive[member]).length
  if (missing <= 0) return
  const listed = new Set(list)
  ring.walk(range, member => {
    if (isLive[member] && !listed.has(member)) {
      list.push(member)
      missing--
    }
    return missing === 0
  })
}
