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

interface Case {
  readonly boot: number
  /** Time of the last connection reset, if any. */
  resetAt: number | undefined
  /** Time of the last refused dial, if any. */
  refusedAt: number | undefined
  readonly votes: Map<StoreId, number>
}

export class CrashEvidence {
  readonly #self: StoreId
  readonly #staleMs: number
  readonly #cases = new Map<StoreId, Case>()

  constructor(self: StoreId, staleMs: number) {
    this.#self = self
    this.#staleMs = staleMs
  }

  /** Records that the connection to the member was reset. */
  reset(store: StoreId, boot: number, now: number): void {
    this.#case(store, boot).resetAt = now
  }

  /** Records a refused dial. Returns true if this node has just become a witness. */
  refused(store: StoreId, boot: number, now: number): boolean {
    const found = this.#case(store, boot)
    if (found.boot !== boot) return false
    found.refusedAt = now
    return this.#cast(found, now)
  }

  /** Counts another node's vote. True if that makes this node a witness, too. */
  vote(store: StoreId, boot: number, voter: StoreId, now: number): boolean {
    const found = this.#case(store, boot)
    if (found.boot !== boot) return false
    found.votes.set(voter, now)
    return this.#cast(found, now)
  }

  /** Withdraws this node's own evidence, because the member has sent a frame or reconnected. */
  heard(store: StoreId): void {
    const found = this.#cases.get(store)
    if (found === undefined) return
    found.resetAt = undefined
    found.refusedAt = undefined
    found.votes.delete(this.#self)
    if (found.votes.size === 0) this.#cases.delete(store)
  }

  witnesses(store: StoreId, boot: number, now: number): number {
    const found = this.#cases.get(store)
    if (found === undefined || found.boot !== boot) return 0
    let count = 0
    for (const voter of found.votes.keys()) if (this.#fresh(found, voter, now)) count++
    return count
  }

  /** Returns the members whose crash this node has witnessed. */
  seen(now: number): StoreId[] {
    return [...this.#cases].flatMap(([store, found]) => (this.#fresh(found, this.#self, now) ? store : []))
  }

  /** Returns true if a refused redial would now make this node a witness. */
  waits(store: StoreId, now: number): boolean {
    const found = this.#cases.get(store)
    return (
      found?.resetAt !== undefined && now - found.resetAt <= this.#staleMs && !found.votes.has(this.#self)
    )
  }

  forget(store: StoreId): void {
    this.#cases.delete(store)
  }

  /** Drops expired evidence. There is at most one entry per member. */
  prune(now: number): void {
    for (const [store, found] of this.#cases) {
      const newest = Math.max(
        found.resetAt ?? -Infinity,
        found.refusedAt ?? -Infinity,
        ...found.votes.values(),
      )
      if (now - newest > this.#staleMs) this.#cases.delete(store)
    }
  }

  #cast(found: Case, now: number): boolean {
    const recent = (at: number | undefined) => at !== undefined && now - at <= this.#staleMs
    if (!recent(found.refusedAt) || this.#fresh(found, this.#self, now)) return false
    const seenByOther = [...found.votes.keys()].some(voter => this.#fresh(found, voter, now))
    if (!recent(found.resetAt) && !seenByOther) return false
    found.votes.set(this.#self, now)
    return true
  }

  #fresh(found: Case, voter: StoreId, now: number): boolean {
    const at = found.votes.get(voter)
    return at !== undefined && now - at <= this.#staleMs
  }

  #case(store: StoreId, boot: number): Case {
    const found = this.#cases.get(store)
    if (found !== undefined && found.boot >= boot) return found
    const made: Case = { boot, resetAt: undefined, refusedAt: undefined, votes: new Map() }
    this.#cases.set(store, made)
    return made
  }
}
