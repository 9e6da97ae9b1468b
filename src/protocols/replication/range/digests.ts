/**
 * Digests of one range to the other stores of its list (docs/internals/replication.md, rule 12). A digest has the sender's state, and the last state that
 * it received from the receiver. Two stores are in sync when each is at the same version vector and knows that the other received its
 * state; then no digest is sent (sync-summary.ts covers such ranges). Otherwise one is sent each digestMs, and asks for an
 * answer, so a lost digest is made good whichever side lost it.
 */

import { hash32 } from '../../../lib/hash.ts'
import type { Digest } from '../messages.ts'
import type { VersionVector } from '../version-vector.ts'
import type { Parts, Replica } from './replica.ts'

export class DigestExchange {
  readonly #replica: Replica
  readonly #parts: Parts
  #vector: VersionVector | undefined
  #ready = false
  #active = false
  #stateNumber = 0

  constructor(replica: Replica) {
    this.#replica = replica
    this.#parts = replica.parts
  }

  /** This store's state as a number, which changes with every change of the state. */
  stateNumber(): number {
    const { synced, isReady, isOpen } = this.#replica
    if (this.#vector !== synced || this.#ready !== isReady || this.#active !== isOpen) {
      this.#vector = synced
      this.#ready = isReady
      this.#active = isOpen
      this.#stateNumber = numberOf(this.#hash(), isReady, isOpen)
    }
    return this.#stateNumber
  }

  #hash(): string {
    return this.#replica.synced.hash(actor => this.#parts.host.records.nameOf(actor))
  }

  isInSync(store: string): boolean {
    // No peer has heard of a state beyond the one that was numbered last: so a busy range is hashed for digests only.
    if (this.#vector?.contains(this.#replica.synced) === false) return false
    const peer = this.#replica.peers.get(store)
    return peer !== undefined && peer.receivedState === this.stateNumber() && peer.vectorHash === this.#hash()
  }

  /** The state number of the peer's last digest; 0: none came. */
  peerStateNumber(store: string): number {
    return this.#replica.peers.get(store)?.stateNumber ?? 0
  }

  sendDigest(to: string): void {
    const peer = this.#replica.peer(to)
    const [ready, active] = [this.#replica.isReady, this.#replica.isOpen]
    // The peer is about to hear of this state.
    this.stateNumber()
    const wantsAnswer = !this.isInSync(to)
    peer.digestAt = this.#parts.host.clock.monotonic()
    this.#parts.host.transport.send(to, {
      ...{ type: 'digest', range: this.#replica.range, hash: this.#hash() },
      ...{ ready, active, durable: this.#parts.durable, receivedState: peer.stateNumber, wantsAnswer },
    })
  }

  sendDigests(): void {
    for (const store of this.#replica.list) if (store !== this.#parts.self) this.sendDigest(store)
  }

  /** True if the digest repeats what is known of its sender, which is in sync. */
  isRedundant(from: string, digest: Digest): boolean {
    const peer = this.#replica.peers.get(from)
    if (peer === undefined || digest.wantsAnswer || peer.receivedState !== digest.receivedState) return false
    if (this.#replica.overdueCheck.isDisowned) return false
    if (peer.stateNumber !== numberOf(digest.hash, digest.ready, digest.active)) return false
    return peer.reported === this.#replica.synced && this.isInSync(from)
  }

  /** True if the sender is at the same version vector. */
  receive(from: string, { hash, ready, active, durable, receivedState, wantsAnswer }: Digest): boolean {
    const peer = this.#replica.peer(from)
    peer.stateNumber = numberOf(hash, ready, active)
    peer.durable = durable
    peer.receivedState = receivedState
    peer.vectorHash = hash
    const isSame = hash === this.#hash()
    if (isSame) peer.reports(this.#replica.synced, this.#parts.host.clock.monotonic())
    if (isSame && wantsAnswer) this.sendDigest(from)
    return isSame
  }

  /** When a digest has to be sent, if nothing else happens. */
  get nextAt(): number {
    let next = Number.POSITIVE_INFINITY
    for (const store of this.#replica.others) next = Math.min(next, this.#dueAt(store))
    return next
  }

  /**
   * The earliest time for the next digest, in sync or not: in a busy range computing the state is expensive. A peer that had none
   * gets one at once.
   */
  #soonestAt(store: string): number {
    const at = this.#replica.peers.get(store)?.digestAt ?? Number.NEGATIVE_INFINITY
    return at + this.#parts.options.digestMs
  }

  #dueAt(store: string): number {
    const at = this.#soonestAt(store)
    // A peer that has had no digest may have a wrong state of this store.
    return at === Number.NEGATIVE_INFINITY || !this.isInSync(store) ? at : Number.POSITIVE_INFINITY
  }

  tick(now: number): void {
    for (const store of this.#replica.others)
      if (now >= this.#soonestAt(store) && now >= this.#dueAt(store)) this.sendDigest(store)
  }
}

function numberOf(hash: string, ready: boolean, active: boolean): number {
  return hash32(`${hash} ${ready} ${active}`, 6)
}

/** The range's next slot: one in each period, spread over it by range. */
export function slotAfter(at: number, periodMs: number, range: number): number {
  const phase = ((Math.imul(range + 1, 0x9e3779b1) >>> 0) / 2 ** 32) * periodMs
  return (Math.floor((at - phase) / periodMs) + 1) * periodMs + phase
}
