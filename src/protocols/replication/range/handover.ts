/**
 * A graceful change of owner (docs/internals/replication.md, rule 13). The owner seals the range: it starts no run, and writes wait. It sends its last
 * changes, and asks the next store of the list to become owner. That store has every acknowledged change once it has applied
 * these; it becomes owner at once, and answers. The former owner then counts as not ready, and is passed over. If no answer comes
 * in time it releases the range all the same: the next store may be owner, and its answer late (trace 70). A range is sealed for
 * changes only, never for a copy (trace 7).
 */

import type { VersionVector } from '../version-vector.ts'
import type { Replica } from './replica.ts'

/** At the present owner. */
interface Seal {
  readonly number: number
  readonly to: string
  readonly endsAt: number
  askedAt: number
}

/** At the next owner, which takes the range once it has this version vector. */
interface Grant {
  readonly from: string
  readonly number: number
  readonly vector: VersionVector
}

export class Handover {
  readonly #replica: Replica
  #seal: Seal | undefined
  #grant: Grant | undefined

  constructor(replica: Replica) {
    this.#replica = replica
  }

  get isSealed(): boolean {
    return this.#seal !== undefined
  }

  /** Seals the range for the next ready store of its list; false if there is none. */
  begin(now: number): boolean {
    const { role, others, parts, range, outgoing } = this.#replica
    if (role !== 'owner' || this.#seal !== undefined) return false
    const to = others.find(store => this.#replica.isReadyAt(store))
    if (to === undefined) return false
    const endsAt = now + parts.options.sealMs
    this.#seal = { number: parts.nextNumber(), to, endsAt, askedAt: Number.NEGATIVE_INFINITY }
    parts.host.release(range)
    outgoing.ownershipReleased()
    outgoing.sendChanges(to, now)
    this.tick(now)
    return true
  }

  /** The view has made another store the owner. */
  cancel(): void {
    this.#seal = undefined
  }

  tick(now: number): void {
    const seal = this.#seal
    if (seal === undefined) return
    const { parts, range, unsure, applied } = this.#replica
    const { host, options } = parts
    if (!this.#replica.isReadyAt(seal.to)) {
      // The next store is leaving itself, and has not taken the range.
      this.#seal = undefined
      host.acquire(range, unsure)
    } else if (now >= seal.endsAt) this.#release(now)
    else if (now - seal.askedAt >= options.askMs) {
      seal.askedAt = now
      host.transport.send(seal.to, { type: 'activate', range, number: seal.number, vector: applied })
    }
  }

  granted(grant: Grant): void {
    const { host, options, wokeAt } = this.#replica.parts
    // The request may be old, and another store own the range by now: its sender waits no longer than sealMs.
    if (host.clock.monotonic() - wokeAt() < options.sealMs) return
    // A store that is leaving declines at once.
    if (this.#replica.role === 'replica' && !this.#replica.isReady)
      this.#replica.digestExchange.sendDigest(grant.from)
    else this.#grant = grant
  }

  /** Becomes owner once everything that the former owner had is applied here. */
  take(): void {
    const grant = this.#grant
    const replica = this.#replica
    if (
      grant === undefined ||
      !replica.applied.contains(grant.vector) ||
      !replica.remoteChanges.hasAllRecords() ||
      !replica.parts.host.mayBegin()
    )
      return
    this.#grant = undefined
    const { self, host } = replica.parts
    const { range } = replica
    if (replica.role === 'replica' && replica.isReady) {
      replica.peer(grant.from).ready = false
      if (replica.owner() === self) {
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

  activated(from: string, number: number, now: number): void {
    if (this.#seal?.number === number && this.#seal.to === from) this.#release(now)
  }

  /** The next store is owner, or may be: its answer can be late. If it is not, the view makes it one. */
  #release(now: number): void {
    const replica = this.#replica
    // The host released the range when it was sealed.
    this.#seal = undefined
    // Its clock may be right again by now: then it activates anew.
    replica.handedOver = replica.parts.isLeaving()
    replica.remoteChanges.ownershipReleased()
    replica.role = 'replica'
    replica.round = undefined
    replica.unsure = false
    replica.settle(now)
    replica.digestExchange.sendDigests()
  }
}
