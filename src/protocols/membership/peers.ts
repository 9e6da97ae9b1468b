/**
 * Tracks connected nodes and decides which addresses to dial. In each pair, the node with the lower ID dials. The other
 * node dials only after a period without a connection, while the connection is relayed, or to check whether a reset was
 * a crash. `join` addresses are always dialed, so the sides of a partition can reconnect.
 */

import type { Network } from '../../ports/network.ts'
import type { MemberHello } from './messages.ts'
import type { MemberRecord, StoreId } from './view.ts'

/** How long an address of another mesh is not dialled. */
const OTHER_MESH_BACKOFF_MS = 600_000
/** Maximum tracked addresses of other meshes. */
const TRACKED_PEERS_MAX = 4096

export interface ConnectedPeer {
  readonly node: string
  readonly address: string | undefined
  readonly since: number
  /** The peer's latest hello, or undefined until one arrives. */
  hello: MemberHello | undefined
  /** The mesh ID from the peer's latest hello. */
  meshId: string | undefined
  /** The peer has this node's hello. */
  confirmed: boolean
  nextHelloAt: number
  nextStateAt: number
  nextJoinAt: number
}

type DiallingNetwork = Pick<Network, 'self' | 'connect' | 'forget' | 'isRelayed'>

export class Peers {
  readonly #network: DiallingNetwork
  readonly #byNode = new Map<string, ConnectedPeer>()
  readonly #byStore = new Map<StoreId, ConnectedPeer>()
  /** Peers whose handshake may be incomplete. The `handshaking` getter removes the completed ones lazily. */
  readonly #handshaking = new Set<ConnectedPeer>()
  readonly #dialledAddresses = new Set<string>()
  /** Addresses of another mesh, and until when they are not dialled. They expire, as addresses move. */
  readonly #otherMeshAddresses = new Map<string, number>()
  readonly #disconnectedAtByNode = new Map<string, number>()

  constructor(network: DiallingNetwork) {
    this.#network = network
  }

  get(node: string): ConnectedPeer | undefined {
    return this.#byNode.get(node)
  }

  of(store: StoreId): ConnectedPeer | undefined {
    return this.#byStore.get(store)
  }

  get all(): IterableIterator<ConnectedPeer> {
    return this.#byNode.values()
  }

  /** Peers whose handshake is incomplete. The set is usually empty, which saves scanning all peers on every tick. */
  get handshaking(): Iterable<ConnectedPeer> {
    for (const peer of this.#handshaking)
      if (peer.confirmed && peer.hello !== undefined) this.#handshaking.delete(peer)
    return this.#handshaking
  }

  get hasPendingHandshake(): boolean {
    for (const _ of this.handshaking) return true
    return false
  }

  get hasAny(): boolean {
    return this.#byNode.size > 0
  }

  connected(node: string, address: string | undefined, now: number): ConnectedPeer {
    this.disconnected(node, now)
    const peer: ConnectedPeer = {
      node,
      address,
      since: now,
      hello: undefined,
      meshId: undefined,
      confirmed: false,
      nextHelloAt: now,
      nextStateAt: now,
      nextJoinAt: now,
    }
    this.#byNode.set(node, peer)
    this.#handshaking.add(peer)
    this.#disconnectedAtByNode.delete(node)
    return peer
  }

  /** Removes the peer, and returns its member ID if its hello had arrived. */
  disconnected(node: string, now: number): StoreId | undefined {
    const peer = this.#byNode.get(node)
    if (peer === undefined) return undefined
    this.#byNode.delete(node)
    this.#handshaking.delete(peer)
    // Skip clients. They use new IDs all the time, send no hello and are never dialed.
    if (peer.hello !== undefined) this.#disconnectedAtByNode.set(node, now)
    const store = peer.hello?.record.store
    if (store !== undefined && this.#byStore.get(store) === peer) this.#byStore.delete(store)
    return store
  }

  recordHello(peer: ConnectedPeer, hello: MemberHello, meshId: string | undefined): void {
    const before = peer.hello?.record.store
    if (before !== undefined && this.#byStore.get(before) === peer) this.#byStore.delete(before)
    peer.hello = hello
    peer.meshId = meshId
    this.#byStore.set(hello.record.store, peer)
  }

  /** Stops dialing an address for a while, because it belongs to another mesh. */
  foreign(address: string, now: number): void {
    if (this.#otherMeshAddresses.size < TRACKED_PEERS_MAX)
      this.#otherMeshAddresses.set(address, now + OTHER_MESH_BACKOFF_MS)
  }

  /** Counts the peers that have sent a hello but are not members. `strangersMax` limits this number. */
  countNonMembers(isMember: (store: StoreId) => boolean): number {
    let count = 0
    for (const { hello } of this.#byNode.values())
      if (hello !== undefined && !isMember(hello.record.store)) count++
    return count
  }

  /** Dials exactly the wanted addresses, and forgets all others. */
  dial(wanted: DialTargets, now: number): void {
    const addresses = new Set<string>()
    for (const seed of wanted.seeds) addresses.add(seed)
    const removedNodes = new Set(this.#disconnectedAtByNode.keys())
    for (const member of wanted.members) {
      removedNodes.delete(member.node)
      if (!this.#shouldDial(member, wanted, now)) continue
      for (const address of member.addresses) addresses.add(address)
    }
    for (const node of removedNodes) this.#disconnectedAtByNode.delete(node)
    for (const own of wanted.own) addresses.delete(own)
    for (const [foreign, until] of this.#otherMeshAddresses) {
      if (now < until) addresses.delete(foreign)
      else this.#otherMeshAddresses.delete(foreign)
    }
    for (const address of this.#dialledAddresses) {
      if (addresses.has(address)) continue
      this.#dialledAddresses.delete(address)
      this.#network.forget(address)
    }
    for (const address of addresses) {
      if (this.#dialledAddresses.has(address)) continue
      this.#dialledAddresses.add(address)
      this.#network.connect(address)
    }
  }

  #shouldDial(member: MemberRecord, wanted: DialTargets, now: number): boolean {
    const { node, store } = member
    if (node === this.#network.self) return false
    if (this.#network.self < node) return true
    if (this.#byNode.has(node)) return this.#network.isRelayed?.(node) === true
    if (wanted.awaitsRedial(store)) return true
    let lostAt = this.#disconnectedAtByNode.get(node)
    if (lostAt === undefined) {
      lostAt = now
      this.#disconnectedAtByNode.set(node, now)
    }
    return now - lostAt >= wanted.fallbackMs
  }
}

export interface DialTargets {
  readonly seeds: readonly string[]
  readonly own: readonly string[]
  readonly members: Iterable<MemberRecord>
  readonly fallbackMs: number
  /** Returns true if a refused dial to this member would count as a crash vote. */
  awaitsRedial(store: StoreId): boolean
}
