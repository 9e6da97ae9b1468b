/**
 * Decides when a new member participates in bootstrapping a mesh, and when it proposes. The Paxos protocol itself is in
 * bootstrap-paxos.ts. A "fresh" member is one that belongs to no mesh yet.
 *
 * A member proposes when a quorum is connected, which is at least `expect` members. The lowest member ID proposes first,
 * and the others follow with jitter. A member first searches for an existing mesh. If it finds one, it asks to join
 * instead.
 */

import type { Network } from '../../ports/network.ts'
import type { Random } from '../../ports/random.ts'
import {
  type BootstrapDecision,
  type BootstrapEffect,
  type BootstrapMessage,
  BootstrapPaxos,
  type BootstrapState,
  markUnreplicatedIf,
} from './bootstrap-paxos.ts'
import { EXPECTED_MEMBERS_MAX } from './member-codec.ts'
import type { Members } from './members.ts'
import type { BootstrapPeer, MemberHello, RejectionCode } from './messages.ts'
import type { MembershipOptions } from './options.ts'
import type { Peers } from './peers.ts'
import type { MembershipDisk } from './persistence.ts'
import type { Timings } from './timings.ts'
import type { MemberRecord, StoreId } from './view.ts'

interface BootstrapperParts {
  readonly random: Random
  readonly members: Members
  readonly peers: Peers
  readonly disk: MembershipDisk
  readonly search: Pick<MeshSearch, 'mayBootstrap'>
  send(node: string, message: BootstrapMessage): void
}

interface BootstrapperActions {
  decided(value: BootstrapDecision): void
  refused(code: RejectionCode, reason: string): void
}

interface BootstrapperOptions {
  readonly self: StoreId
  readonly expect: number
  readonly ranges: number
  readonly replicas: number
  readonly isAdoptable?: boolean | undefined
  readonly timings: Timings
  /**
   * True if `join` addresses are configured. They may lead to an existing mesh, so even `expect: 1` waits before
   * bootstrapping.
   */
  readonly seeded: boolean
}

export class Bootstrapper {
  readonly #options: BootstrapperOptions
  readonly #parts: BootstrapperParts
  readonly #actions: BootstrapperActions
  readonly #paxos: BootstrapPaxos
  /** The addresses of the other members that have no mesh yet, learned from their handshakes. */
  readonly #addresses = new Map<StoreId, readonly string[]>()
  readonly #startedAt: number
  #changedAt: number
  #proposeAt: number | undefined
  #stopped = false

  constructor(
    parts: BootstrapperParts,
    options: BootstrapperOptions,
    actions: BootstrapperActions,
    state: BootstrapState | undefined,
    now: number,
  ) {
    this.#parts = parts
    this.#options = options
    this.#actions = actions
    this.#paxos = new BootstrapPaxos(options.self, options.expect, state)
    this.#startedAt = now
    this.#changedAt = now
  }

  get expect(): number {
    return this.#options.expect
  }

  /** Number of fresh members that must be connected. It exceeds `expect` if at least twice that many are known. */
  get quorum(): number {
    return this.#paxos.quorum
  }

  /** Number of connected fresh members, including this one. */
  get connectedCount(): number {
    return this.#peersWithoutMesh().length + 1
  }

  /** True once this member has made a Paxos promise. It may then join only a mesh with the same `expect`. */
  get hasPromised(): boolean {
    return this.#paxos.hasPromised
  }

  /** True if this member has made no promise and knows no other fresh member. */
  get isAlone(): boolean {
    return !this.hasPromised && this.#paxos.seen.size === 1
  }

  get stopped(): boolean {
    return this.#stopped || this.#paxos.hasTooManyParticipants
  }

  /** Returns the other known fresh members, for the hello message. */
  fresh(): BootstrapPeer[] {
    return [...this.#paxos.seen]
      .filter(store => store !== this.#options.self)
      .map(store => ({ store, addresses: this.#addresses.get(store) ?? [] }))
  }

  /** Addresses of the known fresh members, for dialing. */
  get addresses(): string[] {
    return [...this.#addresses.values()].flat()
  }

  /** Handles a hello from a fresh member. */
  onHello(hello: MemberHello, now: number): void {
    if (hello.expect !== this.#options.expect) return
    this.#addParticipant(hello.record.store, hello.record.addresses, now)
    for (const { store, addresses } of hello.fresh) this.#addParticipant(store, addresses, now)
    this.#checkParticipantLimit()
  }

  /** Stops participating, because too many fresh members were seen. */
  stop(reason: string): void {
    if (this.#stopped) return
    this.#stopped = true
    this.#actions.refused('TOO_MANY_FRESH', reason)
  }

  receive(from: StoreId, message: BootstrapMessage, now: number): void {
    if (this.#stopped) return
    // Take part in Paxos only after the search for an existing mesh has ended. Ignoring the message until then is safe,
    // because the proposer retries.
    const takesPart = this.#parts.search.mayBootstrap(now, this.hasPromised)
    this.#persistAndExecute(
      takesPart ? this.#paxos.receive(from, message) : this.#paxos.recordParticipants(from, message),
    )
    this.#checkParticipantLimit()
  }

  tick(now: number): void {
    if (this.stopped) return
    if (!this.#parts.search.mayBootstrap(now, this.hasPromised)) {
      this.#changedAt = now
      this.#proposeAt = undefined
      return
    }
    const { expect, timings, seeded } = this.#options
    const peers = this.#peersWithoutMesh()
    const count = peers.length + 1
    const settled = now - this.#changedAt >= timings.foundingSettleMs
    const waited = now - this.#startedAt >= timings.foundingWaitMs
    if (!settled || count < this.quorum || (count === 1 && seeded && !waited)) {
      this.#proposeAt = undefined
      if (count >= expect && now - this.#changedAt >= timings.foundingLookMs)
        this.#reportMissingMembers(count)
      return
    }
    const rank = peers.filter(peer => peer.store < this.#options.self).length
    this.#proposeAt ??= now + (rank + this.#parts.random.float() * 0.5) * timings.helloMs
    if (now < this.#proposeAt) return
    // Schedule a retry in case messages are lost. Jitter keeps two proposers from preempting each other forever.
    this.#proposeAt = now + (2 + this.#parts.random.float() * 2 * count) * timings.helloMs
    this.#persistAndExecute(this.#paxos.propose(this.#buildProposal(peers)))
  }

  #buildProposal(peers: readonly MemberRecord[]): BootstrapDecision {
    const { expect, ranges, replicas, isAdoptable } = this.#options
    const founders = [this.#parts.members.own, ...peers].sort((a, b) => (a.store < b.store ? -1 : 1))
    const value = { meshId: randomMeshId(this.#parts.random), expect, ranges, replicas, founders }
    return markUnreplicatedIf(isAdoptable, value)
  }

  #addParticipant(store: StoreId, addresses: readonly string[], now: number): void {
    if (store === this.#options.self) return
    if (this.#paxos.addParticipant(store)) this.#changedAt = now
    if (this.#paxos.seen.has(store) && addresses.length > 0) this.#addresses.set(store, addresses)
  }

  #checkParticipantLimit(): void {
    if (!this.#paxos.hasTooManyParticipants) return
    this.stop(
      `found more than ${EXPECTED_MEMBERS_MAX} new nodes, which is too many to create a mesh together. Stop all new nodes, start at most ${EXPECTED_MEMBERS_MAX}, and start the others when the mesh has formed`,
    )
  }

  /** Explains why `expect` connected members are not enough. The bootstrap continues if the missing members return. */
  #reportMissingMembers(connected: number): void {
    const known = this.#paxos.seen.size
    this.#actions.refused(
      'TOO_MANY_FRESH',
      `only ${connected} of ${known} known new nodes are connected, and mesh.expect is ${this.#options.expect}, so the others could form a separate mesh. Reconnect them or start more nodes. If they no longer exist, stop all new nodes and start them with empty data directories`,
    )
  }

  /** Returns the connected fresh members that have the same `expect`. */
  #peersWithoutMesh(): MemberRecord[] {
    const fresh: MemberRecord[] = []
    for (const { hello, meshId } of this.#parts.peers.all) {
      if (hello?.role !== 'node' || meshId !== undefined) continue
      if (hello.expect === this.#options.expect) fresh.push(hello.record)
    }
    return fresh
  }

  #send(to: StoreId, message: BootstrapMessage): void {
    const peer = this.#parts.peers.of(to)
    if (peer !== undefined) this.#parts.send(peer.node, message)
  }

  /**
   * Executes the effects, first syncing the state if it changed. Commits complete in order, so effects that wait for a
   * sync stay ordered.
   */
  #persistAndExecute(effects: readonly BootstrapEffect[]): void {
    const persists = effects.some(effect => effect.type === 'persist')
    if (!persists) return this.#executeEffects(effects)
    this.#parts.disk.putBootstrapState(this.#paxos.state)
    this.#parts.disk.commit(() => this.#executeEffects(effects))
  }

  #executeEffects(effects: readonly BootstrapEffect[]): void {
    for (const effect of effects) {
      if (effect.type === 'send') this.#send(effect.to, effect.message)
      else if (effect.type === 'decided') this.#actions.decided(effect.value)
      else if (effect.type === 'broadcast') {
        for (const store of this.#paxos.seen) {
          if (store !== this.#options.self) this.#send(store, effect.message)
        }
      }
    }
  }
}

function randomMeshId(random: Random): string {
  return Buffer.from(random.bytes(16)).toString('hex')
}

// --- Bootstraps a one-member mesh despite `join` addresses, if discovery has designated this member (the `foundsAlone`
// option). The designation can change while the member waits.
//
// Invariant F6: the member first searches for a mesh, and must stay designated long enough for every live node to find
// it. It never bootstraps after seeing an existing mesh, because that mesh may return.

/** Returns the bootstrap decision for a mesh with this member as its only founder. */
export function soloBootstrapDecision(
  random: Random,
  own: MemberRecord,
  { ranges, replicas, isAdoptable }: Pick<MembershipOptions, 'ranges' | 'replicas' | 'isAdoptable'>,
): BootstrapDecision {
  return markUnreplicatedIf(isAdoptable, {
    meshId: randomMeshId(random),
    expect: 1,
    ranges,
    replicas,
    founders: [own],
  })
}

interface SoloBootstrapperOptions {
  readonly foundsAlone: () => boolean
  readonly timings: Pick<Timings, 'foundingAloneMs'>
}

export class SoloBootstrapper {
  readonly #search: Pick<MeshSearch, 'mayBootstrap'>
  readonly #options: SoloBootstrapperOptions
  /** The time since which discovery has continuously allowed this member to start a mesh by itself. */
  #eligibleSince: number | undefined

  constructor(search: Pick<MeshSearch, 'mayBootstrap'>, options: SoloBootstrapperOptions) {
    this.#search = search
    this.#options = options
  }

  /** Returns true when it is time to bootstrap. Call this on every tick, because changes between calls are missed. */
  shouldBootstrap(now: number): boolean {
    const { foundsAlone, timings } = this.#options
    if (!this.#search.mayBootstrap(now) || !foundsAlone()) {
      this.#eligibleSince = undefined
      return false
    }
    this.#eligibleSince ??= now
    return now - this.#eligibleSince >= timings.foundingAloneMs
  }
}

// --- Searches the `join` addresses for an existing mesh before this member helps to bootstrap a new one.
//
// Invariant F5: a member does not propose, promise or accept until the search ends, or after it has seen a mesh. The search
// ends when every address has sent a hello or failed to connect. It also ends after `foundingLookMs`, so a silent host
// cannot block bootstrap. The trade-off is that a slower mesh is missed, and a second mesh may form.

/** Number of hello intervals to wait for a connected peer's hello. Clients never send one. */
const HELLO_WAIT_INTERVALS = 3

interface MeshSearchParts {
  readonly network: Pick<Network, 'isFirstContactPending'>
  readonly peers: Peers
}

interface MeshSearchOptions {
  readonly join: readonly string[]
  readonly timings: Timings
}

export class MeshSearch {
  readonly #parts: MeshSearchParts
  readonly #options: MeshSearchOptions
  readonly #startedAt: number
  /** True once the search for an existing mesh has ended. Later dials do not reopen it. */
  #isSearchComplete = false
  #hasSeenMesh = false

  /** Create the search just before dialing the `join` addresses. */
  constructor(parts: MeshSearchParts, options: MeshSearchOptions, now: number) {
    this.#parts = parts
    this.#options = options
    this.#startedAt = now
  }

  /**
   * A mesh that was seen still exists while its members restart. Only a member that has promised may continue without it,
   * because that mesh may be the result of its own bootstrap.
   */
  mayBootstrap(now: number, hasPromised = false): boolean {
    const seesMesh = this.#seesMesh
    this.#hasSeenMesh ||= seesMesh
    this.#isSearchComplete ||= this.#isDone(now)
    return this.#isSearchComplete && !(hasPromised ? seesMesh : this.#hasSeenMesh)
  }

  #isDone(now: number): boolean {
    const { join, timings } = this.#options
    if (now - this.#startedAt >= timings.foundingLookMs) return true
    const { network, peers } = this.#parts
    if (join.some(address => network.isFirstContactPending(address))) return false
    for (const { hello, since } of peers.handshaking)
      if (hello === undefined && now - since < HELLO_WAIT_INTERVALS * timings.helloMs) return false
    return true
  }

  /** True if a member of an existing mesh is connected and could admit this member. */
  get #seesMesh(): boolean {
    for (const peer of this.#parts.peers.all)
      if (peer.meshId !== undefined && peer.hello?.admitted) return true
    return false
  }
}
