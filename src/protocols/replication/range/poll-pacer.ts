/**
 * Paces the queries and digests that timers send to one member. After a change of members, hundreds of ranges poll at the
 * same time, and each poll starts an exchange of messages. Unpaced, those exchanges delay calls on every node.
 *
 * The ranges wait in one queue per member. The number of polls per tick follows the queueing delay. It grows while
 * the member responds promptly, and halves while the member or this process is behind. Changes, confirmations and copies
 * are never paced.
 */

const BATCH_POLLS_MAX = 16
/** A member is behind if a query has waited this much longer than the member's usual response time. */
const QUEUEING_MS_MAX = 30
/** The share of an extra delay that counts as permanent. */
const BASE_DRIFT = 0.02
const BATCH_GROWTH = 1.25
/** The interval between polls of a member that is behind. The unanswered queries may have been lost. */
const BEHIND_POLL_MS = 250
/** A query that is unanswered for this long counts as lost. */
const QUERY_LOST_MS = 4000

export interface Poller {
  /** Sends the polls that are due for the member. Returns false if none is due any more. */
  poll(store: string, now: number): boolean
}

class MemberPace {
  /** When each range sent its unanswered query, oldest first. */
  readonly queriedAt = new Map<number, number>()
  /** The ranges that have no owner until the member responds. */
  readonly urgent = new Set<Poller>()
  readonly normal = new Set<Poller>()
  batchSize = 1
  polledAt = Number.NEGATIVE_INFINITY
  /** The member's response time without the load that polls cause. */
  #baseResponseMs: number | undefined
  #hasRespondedLate = false

  responded(tookMs: number): void {
    const base = Math.min(tookMs, this.#baseResponseMs ?? tookMs)
    this.#hasRespondedLate ||= tookMs > base + QUEUEING_MS_MAX
    // A delay that persists at the slowest pace has another cause, such as a slow disk.
    this.#baseResponseMs = this.batchSize > 1 ? base : drifted(base, tookMs)
  }

  isBehind(now: number): boolean {
    const wasLate = this.#hasRespondedLate
    this.#hasRespondedLate = false
    if (wasLate) return true
    for (const [range, at] of this.queriedAt) {
      if (now - at < QUERY_LOST_MS) return now - at > (this.#baseResponseMs ?? 0) + QUEUEING_MS_MAX
      this.queriedAt.delete(range)
    }
    return false
  }

  /** Returns the number of ranges that have polled. */
  poll(store: string, queue: Set<Poller>, limit: number, now: number): number {
    let count = 0
    for (const poller of queue) {
      if (count >= limit) break
      queue.delete(poller)
      if (poller.poll(store, now)) count++
    }
    if (count > 0) this.polledAt = now
    return count
  }
}

export class PollPacer {
  readonly #members = new Map<string, MemberPace>()
  /** The delay of ticks that has other causes than polls. */
  #baseLateMs = 0

  /** Queues a range. A range that is already waiting keeps its place. */
  request(store: string, poller: Poller, isUrgent = false): void {
    const { urgent, normal } = this.#paceOf(store)
    if (isUrgent) urgent.add(poller)
    else normal.add(poller)
  }

  isWaiting(store: string, poller: Poller): boolean {
    return this.#members.get(store)?.normal.has(poller) === true
  }

  get isBusy(): boolean {
    return [...this.#members.values()].some(({ urgent, normal }) => urgent.size + normal.size > 0)
  }

  /** Lets the next ranges poll. `lateMs` is the delay of this tick. */
  tick(now: number, lateMs: number): void {
    const isLate = lateMs > this.#baseLateMs + QUEUEING_MS_MAX
    this.#baseLateMs = drifted(this.#baseLateMs, Math.max(0, lateMs))
    for (const [store, pace] of this.#members) {
      if (pace.isBehind(now) || isLate) {
        pace.batchSize = Math.max(1, pace.batchSize / 2)
        if (now - pace.polledAt < BEHIND_POLL_MS) continue
        pace.poll(store, pace.urgent, BATCH_POLLS_MAX / 2, now)
        pace.poll(store, pace.normal, 1, now)
      } else {
        const limit = Math.floor(pace.batchSize) - pace.poll(store, pace.urgent, BATCH_POLLS_MAX, now)
        if (pace.poll(store, pace.normal, limit, now) >= limit)
          pace.batchSize = Math.min(BATCH_POLLS_MAX, pace.batchSize * BATCH_GROWTH)
      }
    }
  }

  queried(store: string, range: number, now: number): void {
    const { queriedAt } = this.#paceOf(store)
    if (!queriedAt.has(range)) queriedAt.set(range, now)
  }

  /** Messages arrive in order, so the member has also received all earlier queries. */
  answered(store: string, range: number, now: number): void {
    const pace = this.#members.get(store)
    const at = pace?.queriedAt.get(range)
    if (pace === undefined || at === undefined) return
    pace.responded(now - at)
    for (const each of pace.queriedAt.keys()) {
      pace.queriedAt.delete(each)
      if (each === range) return
    }
  }

  /** Starts again with small batches, because the new view causes more work per poll. Forgets the members that have left. */
  viewChanged(roster: readonly string[]): void {
    for (const [store, pace] of this.#members) {
      pace.batchSize = 1
      if (!roster.includes(store)) this.#members.delete(store)
    }
  }

  #paceOf(store: string): MemberPace {
    const pace = this.#members.get(store) ?? new MemberPace()
    this.#members.set(store, pace)
    return pace
  }
}

/** A base delay falls to a shorter sample immediately, and rises slowly towards a longer one. */
function drifted(baseMs: number, sampleMs: number): number {
  return Math.min(sampleMs, baseMs + (sampleMs - baseMs) * BASE_DRIFT)
}
