/**
 * Member records and their conflict-free merge. The higher boot wins, then the higher incarnation, then the worse
 * state, so any order of exchange produces the same view. Only a member itself increases its boot and incarnation. Any
 * node may report a worse state.
 *
 * Suspicion is not a state (suspicion.ts). A suspect counts as live until the suspicion times out.
 */

import { type Hash64, hash64, hash64Hex } from '../../lib/hash.ts'

export type StoreId = string & { readonly __brand: 'StoreId' }

export type MemberState = 'live' | 'away' | 'gone'

/** Member states from best to worst. The index is also the wire encoding. */
export const MEMBER_STATES: readonly MemberState[] = ['live', 'away', 'gone']

export interface MemberRecord {
  /** The member ID, as 32 hex digits. */
  readonly store: StoreId
  /** The node ID, authenticated by the network. */
  readonly node: string
  readonly zone: string
  readonly weight: number
  readonly addresses: readonly string[]
  readonly boot: number
  /** Random ID of this boot, as 16 hex digits. */
  readonly startId: string
  readonly incarnation: number
  readonly state: MemberState
}

/** The member information that range placement and operators see. */
export interface ViewMember {
  readonly store: StoreId
  readonly node: string
  readonly boot: number
  /** Identifies the changes written during this boot, as 16 hex digits. */
  readonly startId: string
  readonly state: MemberState
  readonly zone: string
  readonly weight: number
  readonly addresses: readonly string[]
}

/** An immutable snapshot of the roster, with each member's state. */
export interface MemberView {
  /** A hash of the view's content, as 16 hex digits. View IDs are not ordered. */
  readonly id: string
  /** The mesh ID, as 32 hex digits. Undefined before bootstrap. */
  readonly meshId: string | undefined
  readonly ranges: number
  readonly replicas: number
  /** True if each range has only one replica, and is unavailable while that member is `away`. */
  readonly isKeptOnce?: true | undefined
  /** The members, sorted by ID. */
  readonly stores: readonly ViewMember[]
}

export function stateSeverity(state: MemberState): number {
  return MEMBER_STATES.indexOf(state)
}

/** Positive if `a` is the later record of the store, negative if `b` is; 0 only for equal records. */
function compareRecords(a: MemberRecord, b: MemberRecord): number {
  return (
    a.boot - b.boot ||
    a.incarnation - b.incarnation ||
    stateSeverity(a.state) - stateSeverity(b.state) ||
    compareDetails(a, b)
  )
}

/** Returns the later of two records of the same member. */
export function newerRecordOf(a: MemberRecord, b: MemberRecord): MemberRecord {
  return compareRecords(a, b) >= 0 ? a : b
}

/** A deterministic tie-breaker. These fields should not change within an incarnation, but all nodes must agree if they do. */
function compareDetails(a: MemberRecord, b: MemberRecord): number {
  const left = detailsOf(a)
  const right = detailsOf(b)
  return left < right ? -1 : left > right ? 1 : 0
}

function detailsOf({ node, zone, weight, addresses, startId }: MemberRecord): string {
  return JSON.stringify([startId, node, zone, weight, addresses])
}

export function sameAddresses(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every((address, i) => address === b[i])
}

export function viewMemberOf(record: MemberRecord): ViewMember {
  const { store, node, boot, startId, state, zone, weight, addresses } = record
  return { store, node, boot, startId, state, zone, weight, addresses }
}

// --- The view ID is a 64-bit hash of Q, R and each member's node, store, boot, state, weight and zone. IDs are not
// ordered, so neither side of a partition outranks the other.
//
// The members' hashes are summed, so an update subtracts one hash and adds another. Rehashing the sorted list would
// process 100 kB per change in a mesh of 1,000 members. The hash is not cryptographic, so crafted IDs could cause a
// collision.

export type ViewHash = string

type HashedMember = Pick<ViewMember, 'node' | 'store' | 'boot' | 'state' | 'weight' | 'zone'>

export class ViewHasher {
  #hi = 0
  #lo = 0
  #count = 0

  add(member: HashedMember): void {
    const { hi, lo } = memberHash(member)
    const sum = this.#lo + lo
    this.#lo = sum >>> 0
    this.#hi = (this.#hi + hi + (sum > 0xffff_ffff ? 1 : 0)) >>> 0
    this.#count++
  }

  remove(member: HashedMember): void {
    const { hi, lo } = memberHash(member)
    const difference = this.#lo - lo
    this.#lo = difference >>> 0
    this.#hi = (this.#hi - hi - (difference < 0 ? 1 : 0)) >>> 0
    this.#count--
  }

  id(ranges: number, replicas: number): ViewHash {
    return hash64Hex(`${this.#hi} ${this.#lo} ${this.#count} ${ranges} ${replicas}`)
  }
}

function memberHash({ node, store, boot, state, weight, zone }: HashedMember): Hash64 {
  return hash64(JSON.stringify([node, store, boot, state, weight, zone]))
}
