/**
 * Paces the queries and digests that timers send to one member. After a change of members, hundreds of ranges poll at the same
 * time. Unpaced, those polls delay calls, and their own late responses cause further polls.
 *
 * All ranges share the pace, which follows the member's responses. A member that responds promptly gets a batch of polls in every
 * tick. A member that is behind gets only enough polls to notice its recovery. Changes, confirmations and copies are never paced.
 */

const BATCH_MS = 50
const BATCH_POLLS_MAX = 16
/** A member is behind if it has more than a batch of unanswered queries, and the oldest has waited this long. */
const BEHIND_MS = 50
/** The interval between polls of a member that is behind. The unanswered queries may have been lost. */
const BEHIND_POLL_MS = 250
/** A query that is unanswered for this long counts as lost. A range that the pace has deferred for this long polls anyway. */
const WAIT_MS_MAX = 4000

class MemberPace {
  /** When each range sent its unanswered query, oldest first. */
  readonly queriedAt = new Map<number, number>()
  /** Since when each range has waited for a poll. */
  readonly deferredAt = new Map<number, number>()
  batchEndsAt = Number.NEGATIVE_INFINITY
  pollsLeft = 0
}

export class PollPacer {
  readonly #members = new Map<string, MemberPace>()

  /** Returns true if a timer may poll the member now, and counts that poll. */
  take(store: string, range: number, now: number): boolean {
    const pace = this.#paceOf(store)
    if (now >= pace.batchEndsAt) {
      for (const [each, at] of pace.queriedAt) if (now - at >= WAIT_MS_MAX) pace.queriedAt.delete(each)
      const [oldest = now] = pace.queriedAt.values()
      const isBehind = pace.queriedAt.size > BATCH_POLLS_MAX && now - oldest >= BEHIND_MS
      pace.batchEndsAt = now + (isBehind ? BEHIND_POLL_MS : BATCH_MS)
      pace.pollsLeft = isBehind ? 1 : BATCH_POLLS_MAX
    }
    const deferredAt = pace.deferredAt.get(range) ?? now
    if (pace.pollsLeft === 0 && now - deferredAt < WAIT_MS_MAX) {
      pace.deferredAt.set(range, deferredAt)
      return false
    }
    pace.deferredAt.delete(range)
    pace.pollsLeft = Math.max(0, pace.pollsLeft - 1)
    return true
  }

  /** Returns the earliest time of the next poll. */
  nextAt(store: string): number {
    const pace = this.#members.get(store)
    return pace?.pollsLeft === 0 ? pace.batchEndsAt : Number.NEGATIVE_INFINITY
  }

  queried(store: string, range: number, now: number): void {
    const { queriedAt } = this.#paceOf(store)
    if (!queriedAt.has(range)) queriedAt.set(range, now)
  }

  /** Messages arrive in order, so the member has also received all earlier queries. */
  answered(store: string, range: number): void {
    const queriedAt = this.#members.get(store)?.queriedAt
    if (queriedAt?.has(range) !== true) return
    for (const each of queriedAt.keys()) {
      queriedAt.delete(each)
      if (each === range) return
    }
  }

  /** Forgets the members that have left the roster. */
  retain(roster: readonly string[]): void {
    for (const store of this.#members.keys()) if (!roster.includes(store)) this.#members.delete(store)
  }

  #paceOf(store: string): MemberPace {
    const pace = this.#members.get(store) ?? new MemberPace()
    this.#members.set(store, pace)
    return pace
  }
}
