/**
 * The record of a member, and how two records of it merge. The merge is a join: the higher boot wins, then the higher
 * incarnation, then the worse state; so any order of exchange ends in the same view. Only the member itself raises its boot
 * and incarnation; every node may report a worse state.
 *
 * A suspicion is no state (suspicion.ts): a suspect counts as live until it ends.
 */

import { type Hash64, hash64, hash64Hex } from '../../lib/hash.ts'

export type StoreId = string & { readonly __brand: 'StoreId' }

export type MemberState = 'live' | 'away' | 'gone'

/** From better to worse; the index is also the byte on the wire. */
export const MEMBER_STATES: readonly MemberState[] = ['live', 'away', 'gone']

export interface MemberRecord {
  /** 32 hex digits. */
  readonly store: StoreId
  /** The node id that the network proves. */
  readonly node: string
  readonly zone: string
  readonly weight: number
  readonly addresses: readonly string[]
  readonly boot: number
  /** 16 hex digits; fixed for a boot. */
  readonly startId: string
  readonly incarnation: number
  readonly state: MemberState
}

/** A store as the ring and the operator see it. */
export interface ViewStore {
  readonly store: StoreId
  readonly node: string
  readonly boot: number
  /** 16 hex digits: names the boot's changes. */
  readonly startId: string
  readonly state: MemberState
  readonly zone: string
  readonly weight: number
  readonly addresses: readonly string[]
}

/** The roster with the state of each store; immutable. */
export interface MemberView {
  /** 16 hex digits; equal for equal content, without any order. */
  readonly id: string
  /** 32 hex digits; undefined before the founding. */
  readonly meshId: string | undefined
  readonly ranges: number
  readonly replicas: number
  /** Each range is in one store, and waits for it while that is away. */
  readonly isKeptOnce?: true | undefined
  /** Sorted by store id. */
  readonly stores: readonly ViewStore[]
}

export function badness(state: MemberState): number {
  return MEMBER_STATES.indexOf(state)
}

/** Positive if `a` is the later record of the store, negative if `b` is; 0 only for equal records. */
function compareRecords(a: MemberRecord, b: MemberRecord): number {
  return (
    a.boot - b.boot ||
    a.incarnation - b.incarnation ||
    badness(a.state) - badness(b.state) ||
    compareDetails(a, b)
  )
}

/** The later record of one store. */
export function joinRecords(a: MemberRecord, b: MemberRecord): MemberRecord {
  return compareRecords(a, b) >= 0 ? a : b
}

/** Details are fixed for a boot. If two records differ all the same, every node chooses the same one. */
function compareDetails(a: MemberRecord, b: MemberRecord): number {
  const left = detailsOf(a)
  const right = detailsOf(b)
  return left < right ? -1 : left > right ? 1 : 0
}

function detailsOf({ node, zone, weight, addresses, startId }: MemberRecord): string {
  return JSON.stringify([startId, node, zone, weight, addresses])
}

export function viewStoreOf(record: MemberRecord): ViewStore {
  const { store, node, boot, startId, state, zone, weight, addresses } = record
  return { store, node, boot, startId, state, zone, weight, addresses }
}

// --- The id of a view: 64 bits of its content, (node, store, boot, state, weight, zone) of each store, Q and R. Ids are equal
// for equal content, and have no order, so neither side of a partition has the lower one.
//
// It is a hash of the sum of the stores' hashes: a change subtracts the old hash of one store and adds its new one. Hashing
// the sorted list would cost a hundred kilobytes for each change in a mesh of a thousand. It is no protection: chosen ids
// could make two views look alike.

export type ViewHash = string

type HashedStore = Pick<ViewStore, 'node' | 'store' | 'boot' | 'state' | 'weight' | 'zone'>

export class ViewHasher {
  #hi = 0
  #lo = 0
  #count = 0

  add(line: HashedStore): void {
    const { hi, lo } = lineHash(line)
    const sum = this.#lo + lo
    this.#lo = sum >>> 0
    this.#hi = (this.#hi + hi + (sum > 0xffff_ffff ? 1 : 0)) >>> 0
    this.#count++
  }

  remove(line: HashedStore): void {
    const { hi, lo } = lineHash(line)
    const difference = this.#lo - lo
    this.#lo = difference >>> 0
    this.#hi = (this.#hi - hi - (difference < 0 ? 1 : 0)) >>> 0
    this.#count--
  }

  id(ranges: number, replicas: number): ViewHash {
    return hash64Hex(`${this.#hi} ${this.#lo} ${this.#count} ${ranges} ${replicas}`)
  }
}

function lineHash({ node, store, boot, state, weight, zone }: HashedStore): Hash64 {
  return hash64(JSON.stringify([node, store, boot, state, weight, zone]))
}
