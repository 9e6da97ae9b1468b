/**
 * Decides whether this node is primary, which means that it has recently heard from a majority (majority.ts).
 * Only a primary node changes tasks, starts runs and advances workflows. The test is local, and needs no leader or round trip.
 *
 * Invariant: the minority side of a partition stops being primary before the majority side takes over its ranges.
 * Frames from nodes without a vote do not count, because two minority nodes would otherwise keep each other primary.
 * Some member must also have answered a ping, because the majority takes over from a node that can only receive.
 *
 * The lease outlasts the start of a partition. `confirm` closes that gap for decisions that can wait for a round trip.
 */

import type { Clock } from '../../../ports/clock.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import { type MajorityBasis, missingMajority } from './majority.ts'
import { LEASE_PROBE_INTERVALS } from './quorum-contact.ts'

interface PrimacyParts {
  readonly clock: Pick<Clock, 'monotonic'>
  /** This node's ID. */
  readonly self: string
  /** The probe interval of the failure detector. */
  readonly probeMs: number
  readonly voterSets: () => MajorityBasis['voterSets']
  /** Whether both sides of a partition may decide, as in a mesh of two nodes. */
  readonly isExempt: () => boolean
  readonly ping: (store: string) => void
  /** Called when this node becomes primary. */
  readonly gained: () => void
}

/** Callers that wait for frames from a majority. Only frames that arrive after the round has begun count. */
interface ContactRound {
  readonly heard: Set<string>
  readonly waiters: Set<() => void>
}

export class Primacy {
  readonly #parts: PrimacyParts
  #members: MemberView['stores'] = []
  /** When the last frame from each member's node arrived, in monotonic ms. */
  #heardAt = new Map<string, number>()
  /** When the latest answered ping was sent, in monotonic ms. A slow link can deliver the answer long after a takeover. */
  #answeredAt = Number.NEGATIVE_INFINITY
  #areWriteQuorumsExclusive = false
  #isPrimary = false
  /** `#isPrimary` needs no recomputation before this monotonic time. */
  #validUntil = Number.POSITIVE_INFINITY
  #round: ContactRound | undefined
  /** The callers that arrived during the current round. They share the next one. */
  #nextWaiters = new Set<() => void>()

  constructor(parts: PrimacyParts) {
    this.#parts = parts
  }

  get isPrimary(): boolean {
    if (this.#parts.clock.monotonic() >= this.#validUntil) this.#update()
    return this.#isPrimary
  }

  /** Describes the missing majority once the membership view shows the loss. Primacy ends a few seconds earlier. */
  get minorityReason(): string | undefined {
    return this.isPrimary ? undefined : this.#missingSince(Number.NEGATIVE_INFINITY)
  }

  /** True if this node stays primary without hearing from any other node. */
  get isUnconditional(): boolean {
    return this.#missingSince(Number.POSITIVE_INFINITY) === undefined
  }

  /** True if the confirmations of a write already prove contact with a majority. */
  get isProvenByWrites(): boolean {
    return this.#areWriteQuorumsExclusive || this.isUnconditional
  }

  /** The sets of nodes in each of which this node needs a majority. */
  get electorates(): MajorityBasis['voterSets'] {
    const sets = this.#voterSets
    return sets.length > 0 ? sets : [[...this.#heardAt.keys()]]
  }

  /** Calls `done` once new frames have arrived from a majority. Returns a function that cancels the wait. */
  confirm(done: () => void): () => void {
    const waiters = this.#nextWaiters.add(done)
    if (this.#round === undefined) this.#advanceRound()
    return () => void waiters.delete(done)
  }

  #advanceRound(): void {
    const round = this.#round
    if (round !== undefined) {
      if (this.#missing(node => round.heard.has(node)) !== undefined) return
      this.#round = undefined
      for (const done of round.waiters) done()
    }
    if (this.#round !== undefined || this.#nextWaiters.size === 0) return
    this.#round = { heard: new Set(), waiters: this.#nextWaiters }
    this.#nextWaiters = new Set()
    if (this.isUnconditional) this.#advanceRound()
    else this.#pingVotersSilentSince(Number.POSITIVE_INFINITY)
  }

  viewChanged({ stores }: MemberView, quorum: number): void {
    this.#members = stores
    this.#heardAt = new Map(
      stores.map(({ node }) => [node, this.#heardAt.get(node) ?? Number.NEGATIVE_INFINITY]),
    )
    this.#areWriteQuorumsExclusive = 2 * quorum > this.#heardAt.size
    this.#update()
    if (!this.#isPrimary) this.#renewLease()
  }

  answered(sentAt: number): void {
    const wasPrimary = this.isPrimary
    this.#answeredAt = Math.max(this.#answeredAt, sentAt)
    if (!wasPrimary) this.#update()
  }

  received(node: string): void {
    if (!this.#heardAt.has(node)) return
    // Detect an expired lease before this frame renews it.
    const wasPrimary = this.isPrimary
    this.#heardAt.set(node, this.#parts.clock.monotonic())
    if (!wasPrimary) this.#update()
    if (this.#round?.heard.has(node) !== false) return
    this.#round.heard.add(node)
    this.#advanceRound()
  }

  /** Pings the silent voters, because the failure detector probes each member of a large mesh too rarely. Call it every second. */
  tick(): void {
    this.#update()
    this.#advanceRound()
    this.#renewLease()
  }

  #renewLease(): void {
    const { clock, probeMs } = this.#parts
    const since = clock.monotonic() - probeMs
    if (this.#missingSince(since) !== undefined) this.#pingVotersSilentSince(since)
  }

  #pingVotersSilentSince(since: number): void {
    const { self, ping } = this.#parts
    const voters = this.electorates.flat()
    for (const { store, node, state } of this.#members)
      if (voters.includes(node) && node !== self && state === 'live' && !this.#wasHeardSince(node, since))
        ping(store)
  }

  #update(): void {
    if (this.#members.length === 0) return
    const { clock, probeMs, gained } = this.#parts
    const leaseMs = LEASE_PROBE_INTERVALS * probeMs
    const since = clock.monotonic() - leaseMs
    const wasPrimary = this.#isPrimary
    this.#isPrimary = this.#missingSince(since) === undefined
    this.#validUntil =
      Math.min(...[...this.#heardAt.values(), this.#answeredAt].filter(at => at >= since)) + leaseMs
    if (this.#isPrimary && !wasPrimary) gained()
  }

  #missingSince(since: number): string | undefined {
    return this.#missing(node => this.#wasHeardSince(node, since))
  }

  #missing(wasHeard: (node: string) => boolean): string | undefined {
    const { self, isExempt } = this.#parts
    if (isExempt()) return undefined
    const heard = this.#members.filter(
      ({ node, state }) => node === self || (state === 'live' && wasHeard(node)),
    )
    const basis = { nodes: [...this.#heardAt.keys()], voterSets: this.#voterSets }
    return missingMajority(basis, [...new Set(heard.map(({ node }) => node))])
  }

  #wasHeardSince(node: string, since: number): boolean {
    return Math.min(this.#heardAt.get(node) as number, this.#answeredAt) >= since
  }

  /**
   * If every write already needs most nodes, all nodes count as voters. A pair that replaces its dead voter with a third
   * node would otherwise stop.
   */
  get #voterSets(): MajorityBasis['voterSets'] {
    return this.#areWriteQuorumsExclusive ? [] : this.#parts.voterSets()
  }
}
