/**
 * Fast crash detection. When a process dies, its host resets the connection and refuses the redial. A node that sees
 * this is a witness and casts a crash vote. With two witnesses (or as many as are possible), the member is marked
 * `away` within a second, without a suspicion period.
 *
 * Invariant: one witness is not enough if other members could have seen the crash. A middlebox can reset a connection,
 * and the member may have other addresses. Members that this node saw crash do not count as possible witnesses. A node
 * withdraws its vote when it receives anything from the member. Votes apply to one boot, and expire.
 *
 * A node without a connection sees no reset, so its refused dial counts once another node has voted. A refusal alone is
 * not evidence, because nodes start at different times after a power failure.
 */

import type { StoreId } from './view.ts'

interface Evidence {
  readonly boot: number
  /** Time of the last connection reset, if any. */
  resetAt: number | undefined
  /** Time of the last refused dial, if any. */
  refusedAt: number | undefined
  readonly votes: Map<StoreId, number>
}

export class CrashEvidence {
  readonly #self: StoreId
  readonly #evidenceTtlMs: number
  readonly #evidence = new Map<StoreId, Evidence>()

  constructor(self: StoreId, staleMs: number) {
    this.#self = self
    this.#evidenceTtlMs = staleMs
  }

  /** Records that the connection to the member was reset. */
  recordReset(store: StoreId, boot: number, now: number): void {
    this.#evidenceFor(store, boot).resetAt = now
  }

  /**
   * Records that the member's host refused a connection. Returns true if this node now has enough evidence to vote that
   * the member crashed.
   */
  recordRefusedDial(store: StoreId, boot: number, now: number): boolean {
    const found = this.#evidenceFor(store, boot)
    if (found.boot !== boot) return false
    found.refusedAt = now
    return this.#tryCastVote(found, now)
  }

  /**
   * Records another node's vote that the member crashed. Returns true if this node now casts the same vote, because its
   * own dial was refused.
   */
  vote(store: StoreId, boot: number, voter: StoreId, now: number): boolean {
    const found = this.#evidenceFor(store, boot)
    if (found.boot !== boot) return false
    found.votes.set(voter, now)
    return this.#tryCastVote(found, now)
  }

  /** Withdraws this node's own evidence, because the member has sent a frame or reconnected. */
  markAlive(store: StoreId): void {
    const found = this.#evidence.get(store)
    if (found === undefined) return
    found.resetAt = undefined
    found.refusedAt = undefined
    found.votes.delete(this.#self)
    if (found.votes.size === 0) this.#evidence.delete(store)
  }

  witnesses(store: StoreId, boot: number, now: number): number {
    const found = this.#evidence.get(store)
    if (found === undefined || found.boot !== boot) return 0
    let count = 0
    for (const voter of found.votes.keys()) if (this.#hasRecentVote(found, voter, now)) count++
    return count
  }

  /** Returns the members whose crash this node has witnessed. */
  witnessedCrashes(now: number): StoreId[] {
    return [...this.#evidence].flatMap(([store, found]) =>
      this.#hasRecentVote(found, this.#self, now) ? store : [],
    )
  }

  /** Returns true if the member's connection was recently reset, so that a refused redial would confirm its crash. */
  awaitsRedial(store: StoreId, now: number): boolean {
    const found = this.#evidence.get(store)
    return (
      found?.resetAt !== undefined &&
      now - found.resetAt <= this.#evidenceTtlMs &&
      !found.votes.has(this.#self)
    )
  }

  forget(store: StoreId): void {
    this.#evidence.delete(store)
  }

  /** Drops expired evidence. There is at most one entry per member. */
  prune(now: number): void {
    for (const [store, found] of this.#evidence) {
      const newest = Math.max(
        found.resetAt ?? -Infinity,
        found.refusedAt ?? -Infinity,
        ...found.votes.values(),
      )
      if (now - newest > this.#evidenceTtlMs) this.#evidence.delete(store)
    }
  }

  #tryCastVote(found: Evidence, now: number): boolean {
    const recent = (at: number | undefined) => at !== undefined && now - at <= this.#evidenceTtlMs
    if (!recent(found.refusedAt) || this.#hasRecentVote(found, this.#self, now)) return false
    const seenByOther = [...found.votes.keys()].some(voter => this.#hasRecentVote(found, voter, now))
    if (!recent(found.resetAt) && !seenByOther) return false
    found.votes.set(this.#self, now)
    return true
  }

  #hasRecentVote(found: Evidence, voter: StoreId, now: number): boolean {
    const at = found.votes.get(voter)
    return at !== undefined && now - at <= this.#evidenceTtlMs
  }

  #evidenceFor(store: StoreId, boot: number): Evidence {
    const found = this.#evidence.get(store)
    if (found !== undefined && found.boot >= boot) return found
    const made: Evidence = { boot, resetAt: undefined, refusedAt: undefined, votes: new Map() }
    this.#evidence.set(store, made)
    return made
  }
}
