/**
 * Founder: decides when a fresh store takes part in the founding, and when it proposes. The consensus itself is in
 * founding.ts.
 *
 * It proposes when all of `expect` stores are connected, or a majority after the wait. The first by store id proposes at
 * once, the others later, each with jitter. It takes no part before it has looked for a founded mesh, nor while it sees one
 *: it asks to join instead.
 */

import type { Network } from '../../ports/network.ts'
import type { Random } from '../../ports/random.ts'
import {
  Founding,
  type FoundingEffect,
  type FoundingMessage,
  type FoundingState,
  type FoundingValue,
  keptOnceIf,
} from './founding.ts'
import type { Members } from './members.ts'
import type { FreshPeer, MemberHello, RefusalCode } from './messages.ts'
import type { MembershipOptions } from './options.ts'
import type { Peers } from './peers.ts'
import type { MembershipDisk } from './persistence.ts'
import { foundingQuorum, type Timings } from './timings.ts'
import type { MemberRecord, StoreId } from './view.ts'

interface FounderParts {
  readonly random: Random
  readonly members: Members
  readonly peers: Peers
  readonly disk: MembershipDisk
  readonly search: Pick<MeshSearch, 'mayFound'>
  send(node: string, message: FoundingMessage): void
}

interface FounderActions {
  decided(value: FoundingValue): void
  refused(code: RefusalCode, line: string): void
}

interface FounderOptions {
  readonly self: StoreId
  readonly expect: number
  readonly ranges: number
  readonly replicas: number
  readonly isAdoptable?: boolean | undefined
  readonly timings: Timings
  /** There are `join` addresses, where a mesh may be: `expect: 1` then does not found at once. */
  readonly seeded: boolean
}

export class Founder {
  readonly #options: FounderOptions
  readonly #parts: FounderParts
  readonly #actions: FounderActions
  readonly #founding: Founding
  /** Addresses of fresh stores that other stores have told of. */
  readonly #addresses = new Map<StoreId, readonly string[]>()
  readonly #startedAt: number
  #changedAt: number
  #proposeAt: number | undefined
  #stopped = false

  constructor(
    parts: FounderParts,
    options: FounderOptions,
    actions: FounderActions,
    state: FoundingState | undefined,
    now: number,
  ) {
    this.#parts = parts
    this.#options = options
    this.#actions = actions
    this.#founding = new Founding(options.self, options.expect, state)
    this.#startedAt = now
    this.#changedAt = now
  }

  get expect(): number {
    return this.#options.expect
  }

  /** Fresh stores that could found the mesh now, this one included. */
  get here(): number {
    return this.#freshPeers().length + 1
  }

  /** True once this store has promised: it may then join only the mesh of that founding. */
  get bound(): boolean {
    return this.#founding.bound
  }

  /** It has promised nothing, and knows no other fresh store. */
  get isAlone(): boolean {
    return !this.bound && this.#founding.seen.size === 1
  }

  get stopped(): boolean {
    return this.#stopped || this.#founding.overfull
  }

  /** Known fresh stores, for the hello. */
  fresh(): FreshPeer[] {
    return [...this.#founding.seen]
      .filter(store => store !== this.#options.self)
      .map(store => ({ store, addresses: this.#addresses.get(store) ?? [] }))
  }

  /** Addresses of known fresh stores, to dial. */
  get addresses(): string[] {
    return [...this.#addresses.values()].flat()
  }

  /** A fresh store said hello. */
  met(hello: MemberHello, now: number): void {
    if (hello.expect !== this.#options.expect) return
    this.#meet(hello.record.store, hello.record.addresses, now)
    for (const { store, addresses } of hello.fresh) this.#meet(store, addresses, now)
    this.#checkRoom()
  }

  /** Another store saw more fresh stores than may take part. */
  stop(line: string): void {
    if (this.#stopped) return
    this.#stopped = true
    this.#actions.refused('TOO_MANY_FRESH', line)
  }

  receive(from: StoreId, message: FoundingMessage, now: number): void {
    if (this.#stopped) return
    // Without an answer the sender asks again.
    const takesPart = this.#parts.search.mayFound(now)
    this.#run(takesPart ? this.#founding.receive(from, message) : this.#founding.overhear(from, message))
    this.#checkRoom()
  }

  beat(now: number): void {
    if (this.stopped) return
    if (!this.#parts.search.mayFound(now)) {
      this.#changedAt = now
      this.#proposeAt = undefined
      return
    }
    const { expect, timings, seeded } = this.#options
    const peers = this.#freshPeers()
    const count = peers.length + 1
    const all = count === expect && !(expect === 1 && seeded)
    const settled = now - this.#changedAt >= timings.foundingSettleMs
    const waited = now - this.#startedAt >= timings.foundingWaitMs
    if (!settled || !(all || (waited && count >= foundingQuorum(expect)))) {
      this.#proposeAt = undefined
      return
    }
    const rank = peers.filter(peer => peer.store < this.#options.self).length
    this.#proposeAt ??= now + (rank + this.#parts.random.float() * 0.5) * timings.helloMs
    if (now < this.#proposeAt) return
    // The next try repeats what was lost; jitter keeps two proposers from outvoting each other for ever.
    this.#proposeAt = now + (2 + this.#parts.random.float() * 2 * expect) * timings.helloMs
    this.#run(this.#founding.propose(this.#valueOf(peers)))
  }

  #valueOf(peers: readonly MemberRecord[]): FoundingValue {
    const { expect, ranges, replicas, isAdoptable } = this.#options
    const founders = [this.#parts.members.own, ...peers].sort((a, b) => (a.store < b.store ? -1 : 1))
    const value = { meshId: meshIdOf(this.#parts.random), expect, ranges, replicas, founders }
    return keptOnceIf(isAdoptable, value)
  }

  #meet(store: StoreId, addresses: readonly string[], now: number): void {
    if (store === this.#options.self) return
    if (this.#founding.meet(store)) this.#changedAt = now
    if (this.#founding.seen.has(store) && addresses.length > 0) this.#addresses.set(store, addresses)
  }

  #checkRoom(): void {
    if (!this.#founding.overfull) return
    const { expect } = this.#options
    this.stop(
      `found at least ${this.#founding.seen.size} new nodes, but mesh.expect is ${expect}, so two separate meshes could form. Start only the expected number of nodes until the mesh has formed, or raise mesh.expect on all nodes`,
    )
  }

  /** Fresh stores of the same `expect` that are connected. */
  #freshPeers(): MemberRecord[] {
    const fresh: MemberRecord[] = []
    for (const { hello, meshId } of this.#parts.peers.all) {
      if (hello?.role !== 'node' || meshId !== undefined) continue
      if (hello.expect === this.#options.expect) fresh.push(hello.record)
    }
    return fresh
  }

  #send(to: StoreId, message: FoundingMessage): void {
    const peer = this.#parts.peers.of(to)
    if (peer !== undefined) this.#parts.send(peer.node, message)
  }

  /** The state is synced before its effects are carried out; later effects wait, as commits end in order. */
  #run(effects: readonly FoundingEffect[]): void {
    const persists = effects.some(effect => effect.type === 'persist')
    if (!persists) return this.#act(effects)
    this.#parts.disk.putFounding(this.#founding.state)
    this.#parts.disk.commit(() => this.#act(effects))
  }

  #act(effects: readonly FoundingEffect[]): void {
    for (const effect of effects) {
      if (effect.type === 'send') this.#send(effect.to, effect.message)
      else if (effect.type === 'decided') this.#actions.decided(effect.value)
      else if (effect.type === 'broadcast') {
        for (const store of this.#founding.seen) {
          if (store !== this.#options.self) this.#send(store, effect.message)
        }
      }
    }
  }
}

function meshIdOf(random: Random): string {
  return Buffer.from(random.bytes(16)).toString('hex')
}

// --- LoneFounder: founds a mesh of one for a fresh store that has `join` addresses, if all others that could be there would
// find this store (`foundsAlone` of the options). That may change while it waits.
//
// Invariant F6: it founds only after it has looked for a mesh, and after `foundsAlone` has held for so long
// that every live node had the time to find it. Once it has seen a founded mesh it never founds: that mesh may come back.

/** The mesh of a store without `join` addresses. */
export function foundedAlone(
  random: Random,
  own: MemberRecord,
  { ranges, replicas, isAdoptable }: Pick<MembershipOptions, 'ranges' | 'replicas' | 'isAdoptable'>,
): FoundingValue {
  return keptOnceIf(isAdoptable, { meshId: meshIdOf(random), expect: 1, ranges, replicas, founders: [own] })
}

interface LoneFounderOptions {
  readonly foundsAlone: () => boolean
  readonly timings: Pick<Timings, 'foundingAloneMs'>
}

export class LoneFounder {
  readonly #search: Pick<MeshSearch, 'mayFound' | 'seesMesh'>
  readonly #options: LoneFounderOptions
  /** Since when `foundsAlone` has held. */
  #since: number | undefined
  #hasSeenMesh = false

  constructor(search: Pick<MeshSearch, 'mayFound' | 'seesMesh'>, options: LoneFounderOptions) {
    this.#search = search
    this.#options = options
  }

  /** To be called at each beat: a change between two calls goes unseen. */
  isTime(now: number): boolean {
    const { foundsAlone, timings } = this.#options
    this.#hasSeenMesh ||= this.#search.seesMesh
    if (this.#hasSeenMesh || !foundsAlone() || !this.#search.mayFound(now)) {
      this.#since = undefined
      return false
    }
    this.#since ??= now
    return now - this.#since >= timings.foundingAloneMs
  }
}

// --- MeshSearch: decides whether a new store may take part in a founding yet. Only the `join` addresses can lead to a mesh that exists
// already, so each of them gets the chance to answer before this store helps to found another one.
//
// Invariant F5: a store proposes, promises and accepts nothing before it has looked for a mesh, nor while it sees one. It
// has looked when each address was reached and its node has said hello, or the dial failed; at the latest after
// `foundingLookMs`, so that a machine that never answers stops no founding. The trade: a mesh that takes longer to answer is
// missed, and a second one may be founded.

/** A peer may take as long as this many hellos to send its own. Clients never send one. */
const HELLOS = 3

interface MeshSearchParts {
  readonly network: Pick<Network, 'isSought'>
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
  /** Stays true: later dials go to addresses that were found since. */
  #hasLooked = false

  /** To be made just before the addresses are dialled. */
  constructor(parts: MeshSearchParts, options: MeshSearchOptions, now: number) {
    this.#parts = parts
    this.#options = options
    this.#startedAt = now
  }

  mayFound(now: number): boolean {
    this.#hasLooked ||= this.#isDone(now)
    return this.#hasLooked && !this.seesMesh
  }

  #isDone(now: number): boolean {
    const { join, timings } = this.#options
    if (now - this.#startedAt >= timings.foundingLookMs) return true
    const { network, peers } = this.#parts
    if (join.some(address => network.isSought(address))) return false
    for (const { hello, since } of peers.unmet)
      if (hello === undefined && now - since < HELLOS * timings.helloMs) return false
    return true
  }

  /** A member of a founded mesh is connected: it could admit this store. */
  get seesMesh(): boolean {
    for (const peer of this.#parts.peers.all)
      if (peer.meshId !== undefined && peer.hello?.admitted) return true
    return false
  }
}
