/**
 * Catches a replica up after its node has been cut off from the majority (docs/internals/replication.md, rule 20). The
 * majority may have used replica sets that this member does not know, so the replica queries every member. Unlike a new
 * activation, this does not interrupt the runs of an owner.
 *
 * Invariant: the catch-up ends only when the members that have not responded are too few to have acknowledged a change,
 * or have had time to respond.
 */

import type { ReplicaStateMessage } from '../messages.ts'
import type { QuorumRound } from './quorum-round.ts'
import type { Replica } from './replica.ts'

/** How long to wait for a disconnected member. The members of a healed partition reconnect one by one. */
const RECONNECT_WAIT_MS = 2000

export class Rejoin {
  readonly #replica: Replica
  #round: QuorumRound | undefined

  constructor(replica: Replica) {
    this.#replica = replica
  }

  get isPending(): boolean {
    return this.#round !== undefined
  }

  begin(now: number): void {
    this.#round = this.#replica.activation.newRound(now)
    this.tick(now)
    this.#replica.parts.touch(this.#replica)
  }

  /** Keeps only a member's first response, because a busy range would never catch up with the latest one. */
  onResponse(from: string, response: ReplicaStateMessage): void {
    if (this.#round?.responses.has(from) === false) this.#round.addResponse(from, response.number, response)
  }

  tick(now: number): void {
    this.check(now)
    const round = this.#round
    const { parts, outgoing } = this.#replica
    if (round === undefined || now < round.queriedAt + parts.options.resendMs) return
    round.queriedAt = now
    for (const store of this.#missing(round))
      if (parts.view().isLive(store)) outgoing.sendTail(store, 'ask', round.number)
  }

  check(now: number): void {
    const round = this.#round
    if (round === undefined) return
    const { list, parts } = this.#replica
    const view = parts.view()
    const isAwaited = (store: string): boolean => {
      const waitedMs = now - round.startedAt
      if (!view.isLive(store) || !parts.host.transport.isConnected(store)) return waitedMs < RECONNECT_WAIT_MS
      return round.responses.has(store) || waitedMs < parts.options.unsureWhenActsMs
    }
    const missing = this.#missing(round)
    // A member outside the replica set receives no changes, so it cannot catch up.
    if (!list.includes(parts.self) || missing.length < view.quorum || !missing.some(isAwaited))
      this.#round = undefined
  }

  #missing(round: QuorumRound): string[] {
    const { parts, applied } = this.#replica
    return parts
      .view()
      .roster()
      .filter(store => !round.isResponseApplied(store, parts.self, applied))
  }
}
