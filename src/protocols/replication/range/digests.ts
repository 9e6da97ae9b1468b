/**
 * Exchanges anti-entropy digests with a range's other replicas (docs/internals/replication.md, rule 12). A digest
 * contains the sender's state and echoes the receiver's last state. Two replicas are in sync when their version vectors
 * match and each knows that the other has its state. They then send no digests, only summaries (sync-summary.ts).
 * Otherwise, a digest that requests a reply is sent every `digestMs`, which recovers from loss in either direction.
 *
 * An ordinary change needs no digests. The owner announces that all replicas have it (stability.ts), and they are then
 * in sync again.
 */

import { hash32 } from '../../../lib/hash.ts'
import type { Digest } from '../messages.ts'
import { copyPollMs } from '../options.ts'
import type { VersionVector } from '../version-vector.ts'
import type { Replica, ReplicaParts } from './replica.ts'

export class DigestExchange {
  readonly #replica: Replica
  readonly #parts: ReplicaParts
  #hashedVector: VersionVector | undefined
  /** The last vector whose hash was computed. The next hash is derived from it. */
  #hashBase: VersionVector | undefined
  #wasReady = false
  #wasOwner = false
  #stateNumber = 0

  constructor(replica: Replica) {
    this.#replica = replica
    this.#parts = replica.parts
  }

  /** Returns a hash of this replica's synced version vector, readiness and ownership. */
  stateNumber(): number {
    const { synced, isReady, isOpen, peers } = this.#replica
    const hasNewRole = this.#wasReady !== isReady || this.#wasOwner !== isOpen
    if (hasNewRole) for (const peer of peers.values()) peer.knowsRole = false
    if (hasNewRole || this.#hashedVector !== synced) {
      this.#hashedVector = synced
      this.#wasReady = isReady
      this.#wasOwner = isOpen
      this.#stateNumber = hashReplicaState(this.#hash(), isReady, isOpen)
    }
    return this.#stateNumber
  }

  #hash(): string {
    const { synced } = this.#replica
    const hash = synced.hash(actor => this.#parts.host.records.nameOf(actor), this.#hashBase)
    this.#hashBase = synced
    return hash
  }

  isInSync(store: string): boolean {
    // If the vector has advanced since it was last hashed, no peer can know it. This shortcut avoids rehashing a busy
    // range on every check.
    if (this.#hashedVector?.contains(this.#replica.synced) === false) return false
    const peer = this.#replica.peers.get(store)
    return peer !== undefined && peer.receivedState === this.stateNumber() && peer.vectorHash === this.#hash()
  }

  /**
   * Returns the hash of the peer's state (version vector, readiness and ownership) from its last digest, or 0 if none
   * has arrived.
   */
  peerStateNumber(store: string): number {
    return this.#replica.peers.get(store)?.stateNumber ?? 0
  }

  sendDigest(to: string): void {
    const peer = this.#replica.peer(to)
    const [ready, active] = [this.#replica.isReady, this.#replica.isOpen]
    // Refresh the cached state, because the peer is about to learn it.
    this.stateNumber()
    const wantsAnswer = !this.isInSync(to)
    peer.digestAt = this.#parts.host.clock.monotonic()
    this.#parts.host.transport.send(to, {
      type: 'digest',
      range: this.#replica.range,
      hash: this.#hash(),
      ready,
      active,
      durable: this.#parts.durable,
      receivedState: peer.stateNumber,
      wantsAnswer,
    })
  }

  sendDigests(): void {
    for (const store of this.#replica.list) if (store !== this.#parts.self) this.sendDigest(store)
  }

  /** Returns true if the sender is in sync and the digest contains nothing new. */
  isRedundant(from: string, digest: Digest): boolean {
    const peer = this.#replica.peers.get(from)
    if (peer === undefined || digest.wantsAnswer || peer.receivedState !== digest.receivedState) return false
    if (this.#replica.overdueCheck.isDisowned) return false
    if (peer.stateNumber !== hashReplicaState(digest.hash, digest.ready, digest.active)) return false
    return peer.reported === this.#replica.synced && this.isInSync(from)
  }

  /** Processes a digest. Returns true if the sender has the same version vector. */
  receive(from: string, { hash, ready, active, durable, receivedState, wantsAnswer }: Digest): boolean {
    const peer = this.#replica.peer(from)
    peer.stateNumber = hashReplicaState(hash, ready, active)
    peer.durable = durable
    peer.receivedState = receivedState
    peer.vectorHash = hash
    const isSame = hash === this.#hash()
    peer.knowsRole = receivedState === this.stateNumber()
    peer.lastInSync = isSame && peer.knowsRole ? this.#replica.synced : undefined
    if (isSame) peer.onReport(this.#replica.synced, this.#parts.host.clock.monotonic())
    if (isSame && wantsAnswer) this.sendDigest(from)
    return isSame
  }

  /**
   * Call this when every replica has reported exactly this replica's version vector to the owner. It records what an
   * exchange of digests would then show. Only a digest can confirm a new readiness or ownership.
   */
  allHaveSameVector(now: number): void {
    const { others, synced } = this.#replica
    const stateNumber = this.stateNumber()
    const hash = this.#hash()
    for (const store of others) {
      const peer = this.#replica.peer(store)
      if (!peer.knowsRole || peer.reported === undefined || !synced.contains(peer.reported)) continue
      peer.stateNumber = hashReplicaState(hash, peer.ready, peer.active === true)
      peer.receivedState = stateNumber
      peer.vectorHash = hash
      peer.differs = false
      peer.lastInSync = synced
      peer.replaceVector(synced, now)
    }
  }

  /** The time at which the next digest is due. */
  get nextAt(): number {
    let next = Number.POSITIVE_INFINITY
    for (const store of this.#replica.others)
      if (!this.#parts.pollPacer.isWaiting(store, this.#replica)) next = Math.min(next, this.#dueAt(store))
    return next
  }

  /**
   * Returns the earliest time for the next digest, without the sync check that is expensive in a busy range. The first
   * digest is due immediately.
   */
  #earliestDigestAt(store: string): number {
    const { options } = this.#parts
    const peer = this.#replica.peers.get(store)
    if (peer === undefined) return Number.NEGATIVE_INFINITY
    const awaitsCopy = peer.needsCopy || this.#replica.activeCopies.awaitsSender
    return peer.digestAt + (awaitsCopy ? copyPollMs(options) : options.digestMs)
  }

  #dueAt(store: string): number {
    const at = this.#earliestDigestAt(store)
    // Always send the first digest, because the peer's information about this replica may be stale.
    return at === Number.NEGATIVE_INFINITY || !this.isInSync(store) ? at : Number.POSITIVE_INFINITY
  }

  #isDue(store: string, now: number): boolean {
    return now >= this.#earliestDigestAt(store) && now >= this.#dueAt(store)
  }

  tick(now: number): void {
    for (const store of this.#replica.others) {
      this.#awaitAnnouncement(store, now)
      if (this.#isDue(store, now)) this.#parts.pollPacer.request(store, this.#replica)
    }
  }

  /** Postpones the digest after the first new change, if the owner can announce that all replicas have that change. */
  #awaitAnnouncement(store: string, now: number): void {
    const { peers, synced, others, list, lists } = this.#replica
    const peer = peers.get(store)
    if (peer?.lastInSync?.contains(synced) !== false) return
    peer.lastInSync = undefined
    if (others.length === list.length - 1 && lists.open.length === 0) peer.digestAt = now
  }

  /** Sends the digest that has waited for the pacer, if it is still needed. Returns true if a digest was sent. */
  sendPacedDigest(store: string, now: number): boolean {
    const { others, list } = this.#replica
    if (!list.includes(this.#parts.self) || !others.includes(store) || !this.#isDue(store, now)) return false
    this.sendDigest(store)
    return true
  }
}

function hashReplicaState(hash: string, ready: boolean, active: boolean): number {
  return hash32(`${hash} ${ready} ${active}`, 6)
}

/**
 * Returns the next time for a periodic job. Each range has its own offset within the period, which spreads the load.
 */
export function nextStaggeredTime(at: number, periodMs: number, range: number): number {
  const phase = ((Math.imul(range + 1, 0x9e3779b1) >>> 0) / 2 ** 32) * periodMs
  return (Math.floor((at - phase) / periodMs) + 1) * periodMs + phase
}
