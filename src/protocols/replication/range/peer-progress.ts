/** Tracks one peer's replication progress for one range: the changes that it has synced, and those in flight. */

import type { Dot } from '../../../model/task/versions.ts'
import { type ChangeBatch, lastSequenceOf } from '../change-batch.ts'
import { VersionVector } from '../version-vector.ts'

/** Upper limit for the adaptive retransmission timeout. */
const CONFIRM_TIMEOUT_MS_MAX = 2000

export class PeerProgress {
  /** True if the peer left the replica set because it was declared `gone`. It may never have learned of that. */
  wasDeclaredGone = false
  /** The version vector that the peer has synced, or undefined until it reports one. */
  confirmed: VersionVector | undefined
  /** The version vector in the peer's latest message. */
  reported: VersionVector | undefined
  /** When the peer last sent its whole state, in monotonic ms. */
  reportedAt = Number.NEGATIVE_INFINITY
  /** The peer's version vector once everything sent has arrived. */
  sent: VersionVector = VersionVector.EMPTY
  /**
   * True if the peer has caught up and may become the owner. An existing replica is assumed to be ready until it
   * reports otherwise.
   */
  ready = true
  /** Whether the peer last reported that it owns the range. Undefined until it reports. */
  active: boolean | undefined
  /** When the peer reported releasing the range, on the `awakeMs` clock. Its final changes may still be in flight. */
  releasedAt = Number.NEGATIVE_INFINITY
  /** Until this time, the peer may not know that this member has accepted its handover. */
  sealedUntil = Number.NEGATIVE_INFINITY
  /** True from the peer's entry into the replica set until it reports data or readiness. */
  isNew = false
  /** True if the peer has persistent storage. */
  durable = true
  /**
   * Three values from the peer's last anti-entropy digest. `vectorHash` hashes its version vector, and `stateNumber`
   * its whole state (0 before any digest). `receivedState` is the last hash of this replica's state that the peer has
   * seen.
   */
  vectorHash = ''
  stateNumber = 0
  receivedState = 0
  /** True if the peer's last digest echoed this replica's state, and readiness and ownership have not changed since. */
  knowsRole = false
  /** The version vector at which the two replicas were in sync, until a tick has noticed a later change. */
  lastInSync: VersionVector | undefined
  /** True if the peer's last digest did not match the local version vector. */
  differs = false
  resendAt = Number.NEGATIVE_INFINITY
  /** The latest retransmission, until the next confirmation arrives. */
  lastResend: { readonly at: number; readonly bytes: number } | undefined
  askedAt = Number.NEGATIVE_INFINITY
  /** True if the send log lacked changes that the peer needs, and the peer has reported no progress since. */
  needsCopy = false
  copyOfferedAt = Number.NEGATIVE_INFINITY
  urgentCopyOfferedAt = Number.NEGATIVE_INFINITY
  digestAt = Number.NEGATIVE_INFINITY
  /** When the peer last sent a change that this replica lacked. */
  appendedAt = Number.NEGATIVE_INFINITY
  /** The unconfirmed send that the retransmission timer is tracking. Later sends are tracked once it is confirmed. */
  #inFlight: { readonly upTo: VersionVector; readonly at: number } | undefined
  /** How long recent confirmations have taken. */
  #latencyMs = 0

  /**
   * Forgets the progress of a peer that has entered the replica set. It may have deleted the range since its last
   * report. A peer that was declared `gone` stays ready, because it may still own the range and a second owner would repeat runs.
   */
  resetProgress(): void {
    this.ready &&= this.wasDeclaredGone
    this.isNew = !this.ready
    this.wasDeclaredGone = false
    this.needsCopy = false
    this.confirmed = undefined
    this.reported = undefined
    this.sent = VersionVector.EMPTY
    this.#inFlight = undefined
    this.stateNumber = 0
    this.receivedState = 0
    this.knowsRole = false
    this.lastInSync = undefined
  }

  /** Records that the peer has released ownership of the range. */
  noteRelease(awakeMs: number): void {
    this.releasedAt = awakeMs
  }

  has(vector: VersionVector): boolean {
    return this.confirmed?.contains(vector) === true
  }

  /** Handles a version vector that the peer itself has just sent. */
  onReport(vector: VersionVector, now: number): void {
    this.reportedAt = now
    this.replaceVector(vector, now)
  }

  /**
   * Replaces the peer's version vector, even with a lower one. Recently sent changes still count as in flight.
   * Otherwise, a slow peer would receive them again after every report.
   */
  replaceVector(vector: VersionVector, now: number): void {
    if (this.confirmed?.contains(vector) !== true) this.needsCopy = false
    this.isNew &&= vector.isEmpty
    this.confirmed = vector
    this.reported = vector
    this.#settleInFlight(now)
    if (now < this.resendAt) this.sent = this.sent.join(vector)
    else {
      this.#inFlight = undefined
      this.sent = vector
    }
  }

  /**
   * Handles a confirmation. Partial progress on the tracked send extends its timeout, and full progress starts tracking
   * later sends. Progress on other changes extends nothing, because other writers' changes can arrive while this
   * member's are lost (trace 65).
   */
  onConfirmation(vector: VersionVector, now: number, resendMs: number): void {
    this.reported = vector
    const before = this.confirmed
    if (before?.contains(vector) === true) return
    const confirmed = before?.join(vector) ?? vector
    this.isNew = false
    this.confirmed = confirmed
    this.needsCopy = false
    const upTo = this.#inFlight?.upTo
    if (!this.#settleInFlight(now)) {
      const had = before ?? VersionVector.EMPTY
      const isPart = upTo?.aheadOf(had).some(({ actor }) => confirmed.of(actor) > had.of(actor))
      if (isPart) this.resendAt = Math.max(this.resendAt, now + this.confirmTimeoutMs(resendMs))
      return
    }
    if (!confirmed.contains(this.sent)) this.#trackInFlight(now, resendMs)
  }

  /** Returns the retransmission timeout. It grows with the peer's recent latency, to avoid overloading a slow peer. */
  confirmTimeoutMs(resendMs: number): number {
    return Math.min(CONFIRM_TIMEOUT_MS_MAX, Math.max(resendMs, this.#latencyMs * 2))
  }

  /** Marks unconfirmed changes as unsent after a timeout, so they are retransmitted. */
  resetSent(): void {
    this.#inFlight = undefined
    this.#latencyMs = Math.min(this.#latencyMs * 2, CONFIRM_TIMEOUT_MS_MAX)
    this.sent = this.confirmed ?? VersionVector.EMPTY
  }

  /** Clears the tracked send if it is confirmed. Returns false while it is still unconfirmed. */
  #settleInFlight(now: number): boolean {
    const probe = this.#inFlight
    if (probe === undefined) return true
    if (!this.has(probe.upTo)) return false
    this.#inFlight = undefined
    this.#latencyMs = Math.max(now - probe.at, this.#latencyMs * 0.75)
    return true
  }

  #trackInFlight(now: number, resendMs: number): void {
    this.#inFlight = { upTo: this.sent, at: now }
    this.resendAt = now + this.confirmTimeoutMs(resendMs)
  }

  /**
   * Records sent batches. The retransmission timer starts only if nothing else is in flight. If every send restarted
   * it, it would never expire in a busy range (trace 65).
   */
  markSent(batches: readonly ChangeBatch[], now: number, resendMs: number): void {
    const reached = new Map<number, Dot>()
    for (const batch of batches) reached.set(batch.actor, { actor: batch.actor, n: lastSequenceOf(batch) })
    this.sent = this.sent.withEntries([...reached.values()])
    if (this.#inFlight === undefined) this.#trackInFlight(now, resendMs)
  }
}
