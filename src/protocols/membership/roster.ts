/**
 * The roster holds the latest record of every admitted member, and a marker (tombstone) for every removed member.
 * Records are merged as defined in view.ts, and a marker overrides them. Markers can be permanent because member IDs
 * are never reused. Only `leave` and `forget` remove a member. A failed or unreachable member stays, and counts towards
 * the write quorum size.
 *
 * Invariant: the roster does not depend on the order or repetition of records and markers.
 */

import { InvariantError } from '../../errors.ts'
import {
  type MemberRecord,
  newerRecordOf,
  type StoreId,
  sameAddresses,
  type ViewHash,
  ViewHasher,
  type ViewMember,
  viewMemberOf,
} from './view.ts'

interface RosterLimits {
  /** Maximum number of members. Records of further members are rejected. */
  readonly membersMax: number
  /** The number of removal markers that `marks` returns. The roster itself keeps every marker. */
  readonly marksMax: number
}

export class Roster {
  readonly #limits: RosterLimits
  readonly #records = new Map<StoreId, MemberRecord>()
  readonly #removalMarkers = new Set<StoreId>()
  /** The current and previous member IDs of each node. Usually there is only one. */
  readonly #byNode = new Map<string, Set<StoreId>>()
  readonly #hasher = new ViewHasher()
  #liveCount = 0

  constructor(limits: RosterLimits) {
    this.#limits = limits
  }

  get size(): number {
    return this.#records.size
  }

  /** Number of live members, including suspects. */
  get liveCount(): number {
    return this.#liveCount
  }

  get(store: StoreId): MemberRecord | undefined {
    return this.#records.get(store)
  }

  has(store: StoreId): boolean {
    return this.#records.has(store)
  }

  isRemoved(store: StoreId): boolean {
    return this.#removalMarkers.has(store)
  }

  get records(): IterableIterator<MemberRecord> {
    return this.#records.values()
  }

  /** The most recent removal markers, oldest first. */
  get marks(): readonly StoreId[] {
    return [...this.#removalMarkers].slice(-this.#limits.marksMax)
  }

  get removedCount(): number {
    return this.#removalMarkers.size
  }

  /** Merges a record. Returns false if nothing changed, and otherwise the previous record. */
  merge(record: MemberRecord): { readonly before: MemberRecord | undefined } | false {
    if (this.#removalMarkers.has(record.store)) return false
    const before = this.#records.get(record.store)
    if (before === undefined && this.#records.size >= this.#limits.membersMax) return false
    // Fast path: most incoming records are already known.
    if (before !== undefined && sameRecord(record, before)) return false
    const after = before === undefined ? record : newerRecordOf(before, record)
    if (after === before) return false
    this.#put(before, after)
    return { before }
  }

  /** Adds a removal marker. Returns false if the member was already removed. */
  remove(store: StoreId): boolean {
    if (this.#removalMarkers.has(store)) return false
    this.#removalMarkers.add(store)
    const record = this.#records.get(store)
    if (record !== undefined) {
      this.#records.delete(store)
      this.#hasher.remove(record)
      this.#forgetNode(record)
      if (record.state === 'live') this.#liveCount--
      if (this.#liveCount < 0)
        throw new InvariantError(
          `the count of live members is ${this.#liveCount} after removing member ${record.store}`,
        )
    }
    return true
  }

  /** Returns the node's current and previous member IDs. */
  membersOfNode(node: string): Iterable<StoreId> {
    return this.#byNode.get(node) ?? []
  }

  /** Returns the view ID, an order-independent hash of the roster (view.ts). */
  hash(ranges: number, replicas: number): ViewHash {
    return this.#hasher.id(ranges, replicas)
  }

  /** Returns the members, sorted by ID. */
  stores(): ViewMember[] {
    return [...this.#records.values()].map(viewMemberOf).sort((a, b) => (a.store < b.store ? -1 : 1))
  }

  #forgetNode({ node, store }: MemberRecord): void {
    const stores = this.#byNode.get(node)
    stores?.delete(store)
    if (stores?.size === 0) this.#byNode.delete(node)
  }

  #put(before: MemberRecord | undefined, after: MemberRecord): void {
    if (before !== undefined) {
      this.#hasher.remove(before)
      if (before.node !== after.node) this.#forgetNode(before)
      if (before.state === 'live') this.#liveCount--
    }
    this.#records.set(after.store, after)
    const stores = this.#byNode.get(after.node) ?? new Set()
    this.#byNode.set(after.node, stores.add(after.store))
    this.#hasher.add(after)
    if (after.state === 'live') this.#liveCount++
  }
}

function sameRecord(a: MemberRecord, b: MemberRecord): boolean {
  return (
    a.boot === b.boot &&
    a.incarnation === b.incarnation &&
    a.state === b.state &&
    a.startId === b.startId &&
    a.node === b.node &&
    a.zone === b.zone &&
    a.weight === b.weight &&
    sameAddresses(a.addresses, b.addresses)
  )
}
