/** The progress of another store in one range: the changes that it has synced, and those on their way to it. */

import type { Dot } from '../../../model/task/versions.ts'
import { type ChangeBatch, lastOf } from '../change-batch.ts'
import { VersionVector } from '../version-vector.ts'

/** A peer that stays silent for longer is sent everything again, however slow it was. */
const CONFIRM_TIMEOUT_MS_MAX = 2000

export class PeerProgress {
  /** The version vector that the peer has synced; undefined: not reported yet. */
  confirmed: VersionVector | undefined
  /** The version vector of its last report. */
  reported: VersionVector | undefined
  /** The peer's version vector once everything sent has arrived. */
  sent: VersionVector = VersionVector.EMPTY
  /** The peer has joined a copy. True until it says otherwise, if it was in the list before. */
  ready = true
  /** The peer owns the range, as it last said; undefined: it has not said. */
  active: boolean | undefined
  /** When the peer said that it had released the range, awake ms: its last changes may still be on their way. */
  releasedAt = Number.NEGATIVE_INFINITY
  /** The peer has a disk. */
  durable = true
  /**
   * Of the peer's last digest: the hash of its version vector, its state number (0: none came), and the state number that it had
   * received from here.
   */
  vectorHash = ''
  stateNumber = 0
  receivedState = 0
  /** That digest was of another version vector than this store had. */
  differs = false
  /** How often the same changes were sent again in vain. */
  resends = 0
  resendAt = Number.NEGATIVE_INFINITY
  askedAt = Number.NEGATIVE_INFINITY
  copyOfferedAt = Number.NEGATIVE_INFINITY
  digestAt = Number.NEGATIVE_INFINITY
  /** When changes last came from the peer. */
  appendedAt = Number.NEGATIVE_INFINITY
  /** The changes sent up to some time, if not all are confirmed yet; later ones are tracked after them. */
  #inFlight: { readonly upTo: VersionVector; readonly at: number } | undefined
  /** How long recent confirmations have taken. */
  #latencyMs = 0

  /**
   * The peer has come into the list, and has to report its version vector and that it is ready, whatever it said before: it may have
   * deleted the range since.
   */
  resetProgress(): void {
    this.ready = false
    this.confirmed = undefined
    this.reported = undefined
    this.sent = VersionVector.EMPTY
    this.#inFlight = undefined
    this.stateNumber = 0
    this.receivedState = 0
  }

  /** The peer owned the range, and has released it. */
  noteRelease(awakeMs: number): void {
    this.releasedAt = awakeMs
  }

  has(vector: VersionVector): boolean {
    return this.confirmed?.contains(vector) === true
  }

  /**
   * The peer reports its version vector, which counts even if it is less than was known. Changes sent a moment ago may still be on their
   * way, and are not repeated: a slow peer would get them again with each of its reports.
   */
  reports(vector: VersionVector, now: number): void {
    if (this.confirmed?.contains(vector) !== true) this.resends = 0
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
   * The peer has synced more. If that is a part of what is in flight, the rest gets more time; if it is all, what was sent since
   * is tracked. Other changes extend no time: those of other writers arrive even where this store's are lost (trace 65).
   */
  confirms(vector: VersionVector, now: number, resendMs: number): void {
    this.reported = vector
    const before = this.confirmed
    if (before?.contains(vector) === true) return
    const confirmed = before?.join(vector) ?? vector
    this.confirmed = confirmed
    const upTo = this.#inFlight?.upTo
    if (!this.#settleInFlight(now)) {
      const isPart = upTo?.actors.some(actor => {
        const had = before?.of(actor) ?? 0
        return had < upTo.of(actor) && confirmed.of(actor) > had
      })
      if (isPart) this.resendAt = Math.max(this.resendAt, now + this.confirmTimeoutMs(resendMs))
      return
    }
    this.resends = 0
    if (!confirmed.contains(this.sent)) this.#trackInFlight(now, resendMs)
  }

  /** How long the peer has to confirm: at least as long as it took before, so that a slow peer is not sent more. */
  confirmTimeoutMs(resendMs: number): number {
    return Math.min(CONFIRM_TIMEOUT_MS_MAX, Math.max(resendMs, this.#latencyMs * 2))
  }

  /** The peer did not confirm in time: unconfirmed changes are sent again. */
  resetSent(): void {
    this.#inFlight = undefined
    this.#latencyMs = Math.min(this.#latencyMs * 2, CONFIRM_TIMEOUT_MS_MAX)
    this.sent = this.confirmed ?? VersionVector.EMPTY
  }

  /** False if something in flight is not confirmed yet. */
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
   * The batches are on their way, and are repeated only after the timeout. It starts when nothing else is in flight: restarted by
   * each change, it would never expire in a busy range (trace 65).
   */
  markSent(batches: readonly ChangeBatch[], now: number, resendMs: number): void {
    const { actors, ns, holes } = this.sent
    const reached = ns.slice()
    let more: Map<number, number> | undefined
    for (const batch of batches) {
      const { actor } = batch
      const n = lastOf(batch)
      const i = actors.indexOf(actor)
      if (i >= 0) reached[i] = n
      else {
        more ??= new Map()
        more.set(actor, n)
      }
    }
    const sent = new VersionVector(actors, reached, holes, Number.NEGATIVE_INFINITY)
    this.sent = more === undefined ? sent : sent.join(VersionVector.from(dotsOf(more)))
    if (this.#inFlight === undefined) this.#trackInFlight(now, resendMs)
  }
}

function dotsOf(ns: ReadonlyMap<number, number>): Dot[] {
  return [...ns].map(([actor, n]) => ({ actor, n }))
}
