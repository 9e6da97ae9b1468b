/**
 * The leader's side of log replication: tracks each follower's progress, sends the missing entries, and counts the quorums for commits
 * and reads.
 */

import type { RaftLog } from './log.ts'
import type { RaftMessage, Voters } from './messages.ts'
import type { OutputBuffer } from './output.ts'

/** The leader's current state. */
interface Leader {
  readonly id: string
  readonly log: RaftLog
  readonly term: number
  readonly commit: number
  readonly now: number
}

interface FollowersOptions {
  readonly electionMs: number
  readonly entriesMax: number
}

/** The leader's replication state for one follower. */
interface FollowerProgress {
  /** The last index that the follower is known to have. */
  match: number
  /** The next entry to send. */
  next: number
  /** While true, the leader sends one message at a time to find where the logs match. */
  isProbing: boolean
  /** True while the leader awaits the response to a message that tests where the follower's log matches its own. */
  isAsked: boolean
  /** True while the follower is receiving a snapshot. */
  isRestoring: boolean
  lastContactAt: number
  round: number
}

export class Followers {
  readonly #leader: Leader
  readonly #log: RaftLog
  readonly #output: OutputBuffer
  readonly #options: FollowersOptions
  readonly #progressByFollower = new Map<string, FollowerProgress>()
  #heartbeatRound = 0
  /** Reads that wait for a quorum. A read's number is the heartbeat round that confirms it. */
  #pendingReads: Array<{ readonly read: number; readonly index: number }> = []

  constructor(leader: Leader, output: OutputBuffer, options: FollowersOptions) {
    this.#leader = leader
    this.#log = leader.log
    this.#output = output
    this.#options = options
  }

  /** Forgets the progress and the reads of an earlier term. */
  reset(): void {
    this.#pendingReads = []
    this.#progressByFollower.clear()
  }

  describe(): object {
    const peers = [...this.#progressByFollower].map(([to, { lastContactAt: _, ...rest }]) => [to, rest])
    return { peers, round: this.#heartbeatRound, reads: this.#pendingReads }
  }

  /** Returns the last index that the follower is known to have, or undefined if the follower is not tracked. */
  matchIndexOf(id: string): number | undefined {
    return this.#progressByFollower.get(id)?.match
  }

  matches(): ReadonlyMap<string, number> {
    return new Map([...this.#progressByFollower].map(([id, { match }]) => [id, match]))
  }

  /** The last index that may be sent. A voter change and all later entries are withheld until that change is synced. */
  get lastSendableIndex(): number {
    const { last, changedAt } = this.#log
    return changedAt > this.#output.syncedIndex ? changedAt - 1 : last
  }

  ids(): string[] {
    const { voters, learners } = this.#activeConfiguration
    return [...voters, ...learners].filter(id => id !== this.#leader.id)
  }

  /** The highest index that a majority of the voters has on disk. */
  get quorumIndex(): number {
    const { voters } = this.#activeConfiguration
    const have = voters.map(id =>
      id === this.#leader.id ? this.#output.syncedIndex : (this.#progressByFollower.get(id)?.match ?? 0),
    )
    return have.sort((a, b) => b - a)[majorityOf(voters) - 1] as number
  }

  /** True if a majority of the voters has responded within the election timeout. */
  hasQuorum(): boolean {
    const { voters } = this.#activeConfiguration
    return voters.filter(id => id === this.#leader.id || this.#isResponsive(id)).length >= majorityOf(voters)
  }

  /** True if no read is pending, and every responsive follower has the whole log. */
  areIdle(): boolean {
    if (this.#pendingReads.length > 0) return false
    return this.ids().every(id => this.#progressOf(id).match === this.#log.last || !this.#isResponsive(id))
  }

  /** Gives every follower a full election timeout to respond. */
  restartTimeouts(): void {
    for (const progress of this.#progressByFollower.values()) progress.lastContactAt = this.#leader.now
  }

  extendTimeouts(byMs: number): void {
    for (const progress of this.#progressByFollower.values()) progress.lastContactAt += byMs
  }

  /** Starts a heartbeat round that confirms the leadership, and returns its number. */
  read(): number {
    const read = ++this.#heartbeatRound
    this.#pendingReads.push({ read, index: this.#leader.commit })
    for (const id of this.ids()) this.send(id, true)
    this.#confirmReads()
    return read
  }

  /** Sends new entries to all followers. */
  replicate(): void {
    for (const id of this.ids()) this.send(id, false)
  }

  heartbeat(): void {
    const ids = this.ids()
    for (const id of this.#progressByFollower.keys())
      if (!ids.includes(id)) this.#progressByFollower.delete(id)
    for (const id of ids) {
      const progress = this.#progressOf(id)
      // Resend unacknowledged entries, which may have been lost.
      if (progress.match + 1 < progress.next && !progress.isProbing) {
        progress.next = progress.match + 1
        progress.isProbing = progress.match === 0
      }
      this.send(id, true)
    }
  }

  /**
   * Sends a follower the entries that it lacks. Unless `isHeartbeat` is set, nothing is sent if there are no new
   * entries or if a log-matching message is still unanswered.
   */
  send(id: string, isHeartbeat: boolean): void {
    const progress = this.#progressOf(id)
    if (progress.isRestoring || (progress.isAsked && !isHeartbeat)) return
    const index = progress.next - 1
    const before = this.#log.termAt(index)
    if (before === undefined) {
      progress.isRestoring = true
      this.#output.requestSnapshot(id)
      return
    }
    const entries = this.#log.from(
      progress.next,
      Math.min(this.#options.entriesMax, this.lastSendableIndex - index),
    )
    if (entries.length === 0 && !isHeartbeat) return
    if (progress.isProbing) progress.isAsked = true
    else progress.next += entries.length
    const { term, commit } = this.#leader
    this.#output.send(id, {
      type: 'append',
      term,
      index,
      before,
      entries,
      commit,
      round: this.#heartbeatRound,
    })
  }

  /** Sends the next entries, if the follower lacks any. */
  catchUp(id: string): void {
    if (this.#progressOf(id).next <= this.#log.last) this.send(id, false)
  }

  /** Updates the follower's progress. If the follower rejected the entries, probes at an earlier index. */
  acknowledged(from: string, { ok, index, hint, round }: RaftMessage & { readonly type: 'ack' }): void {
    const progress = this.#progressOf(from)
    progress.lastContactAt = this.#leader.now
    if (round > progress.round) {
      progress.round = round
      this.#confirmReads()
    }
    if (!ok) {
      // Ignore a stale rejection.
      if (index <= progress.match || (progress.isProbing && index !== progress.next - 1)) return
      progress.isProbing = true
      progress.next = Math.max(progress.match + 1, Math.min(index, hint + 1))
      return this.send(from, true)
    }
    progress.isProbing = false
    progress.isAsked = false
    if (index > progress.match) progress.match = index
    if (progress.next <= progress.match) progress.next = progress.match + 1
  }

  restored(id: string, isWhole: boolean): void {
    const progress = this.#progressByFollower.get(id)
    if (progress === undefined) return
    progress.isRestoring = false
    progress.isProbing = true
    progress.isAsked = false
    if (isWhole) progress.next = Math.max(progress.next, this.#log.base.index + 1)
  }

  /** The configuration that the leader uses. It excludes an unsynced voter change. */
  get #activeConfiguration(): Voters {
    return this.#log.votersAt(this.lastSendableIndex)
  }

  #progressOf(id: string): FollowerProgress {
    let progress = this.#progressByFollower.get(id)
    if (progress === undefined) {
      // A new follower's log position is unknown, so start the search for a match at the last entry.
      const next = Math.max(1, this.#log.last)
      const state = { isProbing: true, isAsked: false, isRestoring: false }
      progress = { match: 0, next, ...state, lastContactAt: this.#leader.now, round: 0 }
      this.#progressByFollower.set(id, progress)
    }
    return progress
  }

  #confirmReads(): void {
    const { voters } = this.#activeConfiguration
    const isConfirmed = (round: number): boolean =>
      voters.filter(id => id === this.#leader.id || (this.#progressByFollower.get(id)?.round ?? 0) >= round)
        .length >= majorityOf(voters)
    while (this.#pendingReads[0] !== undefined && isConfirmed(this.#pendingReads[0].read)) {
      const { read, index } = this.#pendingReads.shift() as { read: number; index: number }
      this.#output.confirmRead(read, index)
    }
  }

  #isResponsive(id: string): boolean {
    return this.#progressOf(id).lastContactAt + this.#options.electionMs > this.#leader.now
  }
}

export function majorityOf(voters: readonly string[]): number {
  return Math.floor(voters.length / 2) + 1
}
