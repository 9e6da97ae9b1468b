/**
 * Roster: the admitted stores with the latest record of each, and the marks of removed stores. It is a set that merges: the
 * union of the records (each a join, view.ts) without the marked ones. Marks stay, as store ids are never used again. Only
 * leave and forget remove a store; a failed or cut-off member stays, and W counts it.
 *
 * Rule: the roster depends only on the records and marks that arrived, not on their order or number.
 */

import { invariant } from '../../errors.ts'
import {
  joinRecords,
  type MemberRecord,
  type StoreId,
  type ViewHash,
  ViewHasher,
  type ViewStore,
  viewStoreOf,
} from './view.ts'

interface RosterLimits {
  /** Most members; further ones are refused. */
  readonly membersMax: number
  /** Most removal marks; beyond, the oldest is dropped, and a partition from before that removal may bring the store back. */
  readonly marksMax: number
}

export class Roster {
  readonly #limits: RosterLimits
  readonly #records = new Map<StoreId, MemberRecord>()
  readonly #marks = new Set<StoreId>()
  /** The stores that a node has or had: mostly one. */
  readonly #byNode = new Map<string, Set<StoreId>>()
  readonly #hasher = new ViewHasher()
  #liveCount = 0

  constructor(limits: RosterLimits) {
    this.#limits = limits
  }

  get size(): number {
    return this.#records.size
  }

  /** Live members; a suspect counts as live. */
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
    return this.#marks.has(store)
  }

  get records(): IterableIterator<MemberRecord> {
    return this.#records.values()
  }

  get marks(): IterableIterator<StoreId> {
    return this.#marks.values()
  }

  /** The record before, if this one changed it; false if it changed nothing. */
  merge(record: MemberRecord): { readonly before: MemberRecord | undefined } | false {
    if (this.#marks.has(record.store)) return false
    const before = this.#records.get(record.store)
    if (before === undefined && this.#records.size >= this.#limits.membersMax) return false
    // Most records that arrive are known.
    if (before !== undefined && sameRecord(record, before)) return false
    const after = before === undefined ? record : joinRecords(before, record)
    if (after === before) return false
    this.#put(before, after)
    return { before }
  }

  /** Marks the store as removed. False if it was marked before. */
  remove(store: StoreId): boolean {
    if (this.#marks.has(store)) return false
    if (this.#marks.size >= this.#limits.marksMax) {
      for (const oldest of this.#marks) {
        this.#marks.delete(oldest)
        break
      }
    }
    this.#marks.add(store)
    const record = this.#records.get(store)
    if (record !== undefined) {
      this.#records.delete(store)
      this.#hasher.remove(record)
      this.#forgetNode(record)
      if (record.state === 'live') this.#liveCount--
      invariant(this.#liveCount >= 0, 'no more live members leave than there were')
    }
    return true
  }

  /** The stores that this node has or had. */
  at(node: string): Iterable<StoreId> {
    return this.#byNode.get(node) ?? []
  }

  /** A hash of the content that does not depend on its order; see view.ts. */
  hash(ranges: number, replicas: number): ViewHash {
    return this.#hasher.id(ranges, replicas)
  }

  /** Sorted by store id. */
  stores(): ViewStore[] {
    return [...this.#records.values()].map(viewStoreOf).sort((a, b) => (a.store < b.store ? -1 : 1))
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
    a.addresses.join() === b.addresses.join()
  )
}
