/**
 * Graceful transfer of ownership (docs/internals/replication.md, rule 13). The owner seals the range, which stops new
 * runs and delays writes. It sends its final changes and asks the next ready replica to take over. Once that successor
 * has applied them, it has every acknowledged change, so it becomes the owner immediately and confirms.
 *
 * The previous owner then counts as not ready. It also releases the range if the confirmation times out, because the
 * successor may already have taken over (trace 70). A range is never sealed for the duration of a copy (trace 7).
 */

import type { VersionVector } from '../version-vector.ts'
import type { Replica } from './replica.ts'

/** The state of a handover on the current owner. */
interface OutgoingHandover {
  readonly number: number
  readonly to: string
  readonly endsAt: number
  askedAt: number
}

/** The state of a handover on the successor, which takes over once it has applied `vector`. */
interface IncomingHandover {
  readonly from: string
  readonly number: number
  readonly vector: VersionVector
}

export class Handover {
  readonly #replica: Replica
  #outgoingHandover: OutgoingHandover | undefined
  #incomingHandover: IncomingHandover | undefined

  constructor(replica: Replica) {
    this.#replica = replica
  }

  get isSealed(): boolean {
    return this.#outgoingHandover !== undefined
  }

  /** Starts a handover to the next ready replica. Returns false if no handover can start. */
  begin(now: number): boolean {
    const { role, others, parts, range, outgoing } = this.#replica
    if (role !== 'owner' || this.#outgoingHandover !== undefined) return false
    const to = others.find(store => this.#replica.isReadyAt(store))
    if (to === undefined) return false
    const endsAt = now + parts.options.sealMs
    this.#outgoingHandover = { number: parts.nextNumber(), to, endsAt, askedAt: Number.NEGATIVE_INFINITY }
    parts.host.release(range)
    outgoing.ownershipReleased()
    outgoing.sendChanges(to, now)
    this.tick(now)
    return true
  }

  /** Cancels the handover, because this member has lost ownership in another way. */
  cancel(): void {
    this.#outgoingHandover = undefined
  }

  tick(now: number): void {
    const seal = this.#outgoingHandover
    if (seal === undefined) return
    const { parts, range, unsure, applied } = this.#replica
    const { host, options } = parts
    if (!this.#replica.isReadyAt(seal.to)) {
      // The successor is leaving too and has not taken over, so resume ownership.
      this.#outgoingHandover = undefined
      host.acquire(range, unsure)
    } else if (now >= seal.endsAt) this.#release(now)
    else if (now - seal.askedAt >= options.askMs) {
      seal.askedAt = now
      host.transport.send(seal.to, { type: 'activate', range, number: seal.number, vector: applied })
    }
  }

  onGrant(grant: IncomingHandover): void {
    const { host, options, resumedAt } = this.#replica.parts
    // Ignore requests just after a suspension. The sender waits only `sealMs`, so another member may own the range by
    // now.
    if (host.clock.monotonic() - resumedAt() < options.sealMs) return
    // A leaving member declines immediately, with a digest that shows it as not ready.
    if (this.#replica.role === 'replica' && !this.#replica.isReady)
      this.#replica.digestExchange.sendDigest(grant.from)
    else this.#incomingHandover = grant
  }

  /** Takes ownership once all of the previous owner's changes are applied. */
  tryTakeOver(): void {
    const grant = this.#incomingHandover
    const replica = this.#replica
    if (
      grant === undefined ||
      !replica.applied.contains(grant.vector) ||
      !replica.remoteChanges.hasAllRecords() ||
      !replica.parts.host.mayBegin()
    )
      return
    this.#incomingHandover = undefined
    const { self, host, options } = replica.parts
    const { range } = replica
    if (replica.role === 'replica' && replica.isReady) {
      const previous = replica.peer(grant.from)
      previous.ready = false
      if (replica.owner() === self) {
        previous.sealedUntil = host.clock.monotonic() + options.sealMs
        replica.role = 'owner'
        host.acquire(range, false)
        replica.digestExchange.sendDigests()
      }
    }
    if (replica.role !== 'owner') return
    replica.afterSync.push(() =>
      host.transport.send(grant.from, { type: 'activated', range, number: grant.number }),
    )
  }

  onActivated(from: string, number: number, now: number): void {
    if (this.#outgoingHandover?.number === number && this.#outgoingHandover.to === from) this.#release(now)
  }

  /**
   * Gives up ownership after the confirmation or its timeout. If the successor has not taken over, it will do so by
   * normal activation.
   */
  #release(now: number): void {
    const replica = this.#replica
    // The engine need not be notified here, because it already stopped serving the range when the handover began.
    this.#outgoingHandover = undefined
    // If this node stepped down because of clock skew that has since been fixed, it may activate again.
    replica.handedOver = replica.parts.isLeaving()
    replica.remoteChanges.ownershipReleased()
    replica.role = 'replica'
    replica.round = undefined
    replica.unsure = false
    replica.updateRole(now)
    replica.digestExchange.sendDigests()
  }
}
