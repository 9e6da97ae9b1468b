/**
 * One member of a Raft group, as a pure state machine. It consumes messages and time, and outputs entries to write,
 * messages to send and committed entries. It performs no I/O.
 *
 * It follows Ongaro's thesis (chapters 3, 4, 6, 9.6 and 10), including pre-vote (9.6, the `trial` role), stepping down
 * without a quorum (6.2), leadership transfer (3.10) and reads confirmed by heartbeats (6.4). Voters change one at a
 * time, and only after an entry of the current term is committed (his 2015 correction). In addition:
 *
 * - A voter change takes effect when it is appended. A voter that an uncommitted change removes still campaigns,
 *   because it may have the longest log. A learner grants votes, because it may not know yet that it was promoted.
 * - A message with an old term is answered with the newer term. Otherwise, a member that returns with a higher term
 *   would ignore the leader forever.
 * - A sole voter may add several voters in one step. Any member that uses the new configuration has its entry, and
 *   therefore all earlier commits.
 * - A leader syncs a voter change before sending or using it. Other entries are sent immediately. Otherwise, a sole
 *   voter could crash and elect itself under the old configuration, unaware of elections and commits under the new one.
 * - Time during which this process was suspended does not count towards election timeouts.
 * - A member that waits for a slow write can send keep-alives, which hold off the timeouts of the members that wait for
 *   it. Otherwise, no leader could be elected or kept while writes take longer than the election timeout.
 * - A group without work goes idle. The leader then sends a heartbeat only every `restMs`, and followers extend their
 *   timeouts. A request wakes the receiving member, and a pre-vote wakes all members, including the leader. A dead
 *   leader is thus detected when the group is needed, and a healthy leader is not disrupted.
 */

import { InvariantError } from '../../../errors.ts'
import type { Random } from '../../../ports/random.ts'
import { Followers, majorityOf } from './followers.ts'
import type { RaftLog } from './log.ts'
import type { Entry, LogBase, RaftMessage, Voters } from './messages.ts'
import { type AddressedMessage, type HardState, OutputBuffer, type RaftOutput } from './output.ts'

export interface RaftOptions {
  /**
   * Election timeout, randomized up to twice this value. A lower value replaces a dead leader sooner, but may depose a
   * slow one.
   */
  readonly electionMs: number
  /** Interval between the leader's heartbeats. */
  readonly heartbeatMs: number
  /** Maximum number of entries per message. */
  readonly entriesMax: number
  /**
   * Time without work after which the group goes idle. It must be at least twice `electionMs`. A lower value saves
   * heartbeats but causes more wake-ups.
   */
  readonly restAfterMs: number
  /** Heartbeat interval in idle mode. A higher value saves messages but detects a dead leader later. */
  readonly restMs: number
}

export type Role = 'follower' | 'trial' | 'candidate' | 'leader'

/** Two majorities have made conflicting decisions. The cause is a bug, or a voter that has lost synced writes. */
export class ForkError extends InvariantError {}

export class Raft {
  readonly id: string
  readonly log: RaftLog
  readonly #options: RaftOptions
  readonly #random: Random
  readonly #output: OutputBuffer
  readonly #followers: Followers
  #term: number
  #votedFor: string | undefined
  #role: Role = 'follower'
  #leader: string | undefined
  #commitIndex: number
  #now: number
  /** Time of the last message from the leader. */
  #leaderContactAt = Number.NEGATIVE_INFINITY
  /** Time from which a leader that was reported unreachable is considered lost. */
  #leaderLostAt = Number.POSITIVE_INFINITY
  /** Until this time, a candidate expects a vote that its voter is still writing. */
  #voteExpectedUntil = Number.NEGATIVE_INFINITY
  #electionAt = 0
  #heartbeatAt = 0
  #votes = new Map<string, boolean>()
  /** Index of the first entry of this leader's term. */
  #termStartIndex = 0
  #transferTarget: { readonly id: string; readonly until: number } | undefined
  /** The index of a committed configuration that does not include this member as a voter, or -1. */
  #removedAt = -1
  #isIdle = false
  /** Time of the leader's last activity, which determines when it goes idle. */
  #lastActivityAt = 0
  /** This member's vote for itself while it is unsynced, with the number of the output that writes it. */
  #unsyncedOwnVote: { readonly term: number; number: number } | undefined

  /** Restores a member from its persisted state. Entries up to `known.applied` are not delivered to the host again. */
  constructor(
    id: string,
    known: {
      readonly log: RaftLog
      readonly state: HardState
      readonly applied: number
      readonly now: number
    },
    options: RaftOptions,
    random: Random,
  ) {
    this.id = id
    this.log = known.log
    this.#term = known.state.term
    this.#votedFor = known.state.vote
    this.#now = known.now
    this.#options = options
    this.#random = random
    this.#commitIndex = Math.max(known.log.base.index, known.applied)
    this.#output = new OutputBuffer(known.log, this.#commitIndex)
    this.#followers = new Followers(this, this.#output, options)
    this.#resetElectionTimer()
  }

  get role(): Role {
    return this.#role
  }

  get term(): number {
    return this.#term
  }

  /** The current leader, if known. */
  get leader(): string | undefined {
    return this.#leader
  }

  get commit(): number {
    return this.#commitIndex
  }

  /** The time that the host passed in last. */
  get now(): number {
    return this.#now
  }

  /** True if this member is the leader and has committed an entry of its own term, so it knows all earlier commits. */
  get isReadyLeader(): boolean {
    return this.#role === 'leader' && this.#commitIndex >= this.#termStartIndex
  }

  get isTransferring(): boolean {
    return this.#transferTarget !== undefined
  }

  /** True in idle mode, in which heartbeats are infrequent. */
  get isIdle(): boolean {
    return this.#isIdle
  }

  /** Time without a heartbeat after which the leader is considered lost. */
  get leaderTimeoutMs(): number {
    return this.#isIdle ? 3 * this.#options.restMs : this.#options.electionMs
  }

  /** The time at which `tick` should next be called. Infinity for a member outside the group. */
  get nextAt(): number {
    if (this.#role === 'leader') return this.#heartbeatAt
    return this.#mayCampaign || this.#leader !== undefined ? this.#electionAt : Number.POSITIVE_INFINITY
  }

  /** Returns each follower's match index. Meaningful only on the leader. */
  matches(): ReadonlyMap<string, number> {
    return this.#followers.matches()
  }

  /** Returns the member's state without timestamps, for bug reports and for comparing states. */
  describe(): object {
    const { id, log } = this
    const state = { id, term: this.#term, vote: this.#votedFor, role: this.#role, leader: this.#leader }
    const leads = { isAtRest: this.#isIdle, startedAt: this.#termStartIndex, heir: this.#transferTarget?.id }
    const entries = {
      base: log.base,
      log: log.entries,
      commit: this.#commitIndex,
      ...this.#output.describe(),
    }
    return { ...state, votes: [...this.#votes], ...entries, ...leads, ...this.#followers.describe() }
  }

  // --- Requests from the host

  /** Leaves idle mode, so that a dead leader is detected within the normal election timeout. */
  wake(): void {
    if (!this.#isIdle) return
    this.#isIdle = false
    this.#lastActivityAt = this.#now
    this.#leaderContactAt = this.#now
    this.#followers.restartTimeouts()
    this.#heartbeatAt = this.#now
    this.#resetElectionTimer()
  }

  /**
   * Appends an entry and returns its index. Returns undefined if this member is not the leader or is transferring
   * leadership.
   */
  propose(data: Uint8Array): number | undefined {
    if (this.#role !== 'leader' || this.#transferTarget !== undefined) return undefined
    return this.#append({ term: this.#term, kind: 'data', data })
  }

  /** Appends a configuration change. Returns undefined on success, or the reason why the change is not allowed now. */
  changeVoters(to: Voters): string | undefined {
    if (!this.isReadyLeader || this.#transferTarget !== undefined)
      return 'this node is not the Raft leader, or was only just elected'
    if (this.log.changedAt > this.#commitIndex) return 'another change is not committed yet'
    if (!to.voters.includes(this.id)) return 'the Raft leader must transfer leadership before it is removed'
    const { voters } = this.log.voters
    const added = to.voters.filter(id => !voters.includes(id))
    const removed = voters.filter(id => !to.voters.includes(id))
    const isGrowing = voters.length === 1 && removed.length === 0
    if (added.length + removed.length > 1 && !isGrowing)
      return 'only one Raft member can be added or removed at a time'
    this.#append({ term: this.#term, kind: 'voters', to })
    return undefined
  }

  /**
   * Starts a linearizable read and returns its number, which a later output confirms. Returns undefined unless this
   * member is a ready leader.
   */
  read(): number | undefined {
    if (!this.isReadyLeader) return undefined
    this.#markBusy()
    return this.#followers.read()
  }

  /** Transfers leadership to another voter. Proposals are rejected during the transfer. */
  transferLeadership(to: string): void {
    const match = this.#followers.matchIndexOf(to)
    if (this.#role !== 'leader' || match === undefined || !this.log.voters.voters.includes(to)) return
    this.#markBusy()
    this.#transferTarget = { id: to, until: this.#now + this.#options.electionMs }
    if (match === this.log.last) this.#output.send(to, { type: 'now', term: this.#term })
    else this.#followers.send(to, true)
  }

  /**
   * Shortens the election timeout if `id` is the leader. Pass undefined to do so only if no leader is known. The member
   * still waits for one missed heartbeat, because the report may come from an isolated node.
   */
  reportUnreachable(id: string | undefined): void {
    if (this.#leader !== id || this.#role === 'leader') return
    this.wake()
    const { heartbeatMs } = this.#options
    this.#leaderLostAt = this.#leaderContactAt + heartbeatMs
    // All followers time out at about the same time, so stagger their campaigns to avoid a split vote.
    const from = id === undefined ? this.#now : Math.max(this.#now, this.#leaderLostAt + heartbeatMs / 5)
    const others = this.log.voters.voters.filter(each => each !== id)
    this.#electionAt = from + Math.max(0, others.indexOf(this.id)) * (heartbeatMs / 2)
  }

  /**
   * Reports that this member is not a voter as of the committed entry at `index`. The leader sends a removed voter no
   * more entries. Without this report, the removed voter would campaign forever and keep the group awake.
   */
  reportRemoval(index: number): void {
    if (this.#role === 'leader') return
    const wasVoter = this.#mayCampaign
    this.#removedAt = Math.max(this.#removedAt, index)
    if (wasVoter && !this.#mayCampaign) this.#becomeFollower(this.#term, undefined)
  }

  /** Reports whether a snapshot transfer to the follower succeeded. */
  restored(id: string, isWhole: boolean): void {
    this.#followers.restored(id, isWhole)
  }

  /** Installs a snapshot that the host has synced. The term and the commit index may have advanced during the write. */
  restore(from: string, term: number, base: LogBase): void {
    if (term >= this.#term) this.#becomeFollower(term, from)
    if (base.index > this.#output.deliveredIndex) {
      this.log.restore(base)
      this.#commitIndex = Math.max(this.#commitIndex, base.index)
      this.#output.restored(base)
    }
    this.#output.sendAfterSync(from, this.#ack(true, this.#commitIndex, 0))
  }

  /** Compacts the log up to `index`, which the host's snapshot now covers. */
  applied(index: number): void {
    this.log.compactTo(Math.min(index, this.#output.deliveredIndex))
  }

  // --- Time and messages

  /** Advances the clock. The host must call this before any input other than `tick`. */
  advanceTime(now: number): void {
    const passed = now - this.#now
    this.#now = now
    // A long gap means that this process was suspended. Extend the timeouts, because messages may still be queued.
    if (passed <= this.leaderTimeoutMs / 2) return
    this.#electionAt += passed
    this.#leaderContactAt += passed
    this.#followers.extendTimeouts(passed)
  }

  tick(now: number): void {
    this.advanceTime(now)
    if (this.#role === 'leader') this.#tickLeader()
    else if (now >= this.#electionAt) {
      if (this.#mayCampaign) this.#campaign(true, false)
      else this.#becomeFollower(this.#term, undefined)
    }
  }

  /**
   * Replaces `tick` while the host waits for a write, and returns keep-alives to send immediately. They make no claim about
   * the log, so they need no sync. The leader's is an empty append at index 0, and a follower's is a rejection of index 0.
   */
  tickDuringWrite(now: number): AddressedMessage[] {
    this.advanceTime(now)
    const awaitsElection = this.#role !== 'trial' && this.#leader === undefined
    // An election cannot end before this member has written its vote.
    if (awaitsElection) this.#resetElectionTimer()
    this.tick(now)
    if (this.#role === 'leader') {
      const message: RaftMessage = {
        type: 'append',
        term: this.#term,
        index: 0,
        before: 0,
        entries: [],
        commit: 0,
        round: 0,
      }
      return this.#followers.ids().map(to => ({ to, message }))
    }
    const to = this.#role === 'follower' ? (this.#leader ?? this.#votedFor) : undefined
    return to === undefined || to === this.id ? [] : [{ to, message: this.#ack(false, 0, 0) }]
  }

  receive(from: string, message: RaftMessage): void {
    const { term, type } = message
    if (type === 'ask') this.wake()
    if (term > this.#term) {
      // A member that requests votes is no longer the leader.
      if (type === 'ask' && this.#leader === from) this.#leader = undefined
      if (type === 'ask' && !message.handed && (this.#hasLiveLeader || this.#expectsVote)) return
      const isPreVote =
        (type === 'ask' || type === 'vote') && message.trial && !(type === 'vote' && !message.granted)
      if (!isPreVote) this.#becomeFollower(term, type === 'append' || type === 'rest' ? from : undefined)
    } else if (term < this.#term) {
      if (type === 'append' || type === 'rest' || (type === 'ask' && message.trial))
        this.#output.send(from, { type: 'newer', term: this.#term })
      return
    }
    if (type === 'ask') this.#onVoteRequest(from, message)
    else if (type === 'vote') this.#onVote(from, message)
    else if (type === 'append') this.#onAppend(from, message)
    else if (type === 'ack' && this.#role === 'candidate') this.#awaitVote()
    else if (type === 'ack') this.#onAck(from, message)
    else if (type === 'rest') this.#onIdleHeartbeat(from, message.index)
    else if (type === 'now' && this.#mayCampaign && this.#role !== 'leader') this.#campaign(false, true)
  }

  // --- Elections

  get #hasLiveLeader(): boolean {
    if (this.#role === 'leader') return true
    const missedAt = Math.min(this.#leaderLostAt, this.#leaderContactAt + this.leaderTimeoutMs)
    return this.#leader !== undefined && this.#now < missedAt
  }

  get #expectsVote(): boolean {
    return this.#role === 'candidate' && this.#now < this.#voteExpectedUntil
  }

  /** Keeps the election open for a voter that is writing its vote for this candidate. */
  #awaitVote(): void {
    this.#voteExpectedUntil = this.#now + this.#options.electionMs
    this.#resetElectionTimer()
  }

  get #mayCampaign(): boolean {
    const { log } = this
    if (this.#removedAt >= log.changedAt) return false
    if (log.voters.voters.includes(this.id)) return true
    return log.changedAt > this.#commitIndex && log.votersAt(log.changedAt - 1).voters.includes(this.id)
  }

  #campaign(trial: boolean, handed: boolean): void {
    this.#isIdle = false
    if (!trial) {
      this.#term++
      this.#votedFor = this.id
      this.#output.stateChanged()
      this.#unsyncedOwnVote = { term: this.#term, number: this.#output.nextNumber }
    }
    this.#role = trial ? 'trial' : 'candidate'
    this.#leader = undefined
    this.#resetElectionTimer()
    // A candidate's vote for itself counts only after it is synced.
    this.#votes = new Map(trial ? [[this.id, true]] : [])
    const { last, lastTerm } = this.log
    const term = trial ? this.#term + 1 : this.#term
    const ask: RaftMessage = { type: 'ask', term, trial, handed, last, lastTerm }
    for (const id of this.log.voters.voters) {
      if (id === this.id) continue
      if (trial) this.#output.send(id, ask)
      else this.#output.sendAfterSync(id, ask)
    }
    this.#countVotes()
  }

  #onVoteRequest(
    from: string,
    { term, trial, last, lastTerm }: RaftMessage & { readonly type: 'ask' },
  ): void {
    const isFree = this.#votedFor === from || (this.#votedFor === undefined && this.#leader === undefined)
    const isFuture = trial && term > this.#term
    const isNewer = lastTerm > this.log.lastTerm || (lastTerm === this.log.lastTerm && last >= this.log.last)
    const granted = (isFree || isFuture) && isNewer
    if (trial || !granted) {
      this.#output.send(from, { type: 'vote', term: granted ? term : this.#term, trial, granted })
      return
    }
    if (this.#votedFor !== from) this.#output.stateChanged()
    this.#votedFor = from
    this.#resetElectionTimer()
    this.#output.sendAfterSync(from, { type: 'vote', term, trial, granted })
  }

  #onVote(from: string, { term, trial, granted }: RaftMessage & { readonly type: 'vote' }): void {
    if (this.#role !== (trial ? 'trial' : 'candidate')) return
    // A delayed pre-vote for an earlier term would let this member depose the leader that has won that term.
    if (trial && granted && term !== this.#term + 1) return
    this.#votes.set(from, granted)
    this.#countVotes()
  }

  #countVotes(): void {
    const { voters } = this.log.voters
    const granted = voters.filter(id => this.#votes.get(id) === true).length
    const refused = voters.filter(id => this.#votes.get(id) === false).length
    if (granted >= majorityOf(voters)) {
      if (this.#role === 'trial') this.#campaign(false, false)
      else this.#becomeLeader()
    } else if (refused >= majorityOf(voters)) this.#becomeFollower(this.#term, undefined)
  }

  #becomeLeader(): void {
    this.#role = 'leader'
    this.#leader = this.id
    this.#transferTarget = undefined
    this.#followers.reset()
    this.#termStartIndex = this.log.last + 1
    this.#heartbeatAt = this.#now + this.#options.heartbeatMs
    this.#append({ term: this.#term, kind: 'start' })
  }

  #becomeFollower(term: number, leader: string | undefined): void {
    this.#isIdle = false
    if (term > this.#term) {
      this.#term = term
      this.#votedFor = undefined
      this.#output.stateChanged()
    }
    this.#role = 'follower'
    this.#leader = leader
    this.#leaderLostAt = Number.POSITIVE_INFINITY
    this.#transferTarget = undefined
    if (leader !== undefined) this.#leaderContactAt = this.#now
    this.#resetElectionTimer()
  }

  #resetElectionTimer(): void {
    this.#electionAt = this.#now + this.leaderTimeoutMs * (1 + this.#random.float())
  }

  // --- Log replication

  #onAppend(from: string, message: RaftMessage & { readonly type: 'append' }): void {
    if (this.#role === 'leader')
      throw new ForkError(`this member and ${from} are both Raft leaders in term ${message.term}`)
    this.#becomeFollower(this.#term, from)
    const { index, before, entries, commit, round } = message
    if (index < this.#commitIndex && this.log.termAt(index) === undefined) {
      this.#output.sendAfterSync(from, this.#ack(true, this.#commitIndex, round))
      return
    }
    if (this.log.termAt(index) !== before) {
      const hint = this.log.lastPossibleMatch(index, before)
      this.#output.send(from, { ...this.#ack(false, index, round), hint })
      return
    }
    for (const [i, entry] of entries.entries()) {
      const at = index + 1 + i
      if (this.log.termAt(at) === entry.term) continue
      if (at <= this.log.last) {
        if (at <= this.#commitIndex)
          throw new ForkError(
            `Raft leader ${from} tried to overwrite entry ${at}, but the log is committed up to entry ${this.#commitIndex}`,
          )
        this.log.truncateFrom(at)
        this.#output.truncated(at)
      }
      this.log.push(entry)
    }
    const last = index + entries.length
    this.#commitIndex = Math.max(this.#commitIndex, Math.min(commit, last))
    this.#output.sendAfterSync(from, this.#ack(true, last, round))
  }

  /**
   * Handles the leader's announcement that the group is idle. A follower that has caught up goes idle too. Otherwise it
   * rejects the heartbeat, which wakes the leader.
   */
  #onIdleHeartbeat(from: string, index: number): void {
    this.#becomeFollower(this.#term, from)
    const hasAll = index === this.log.last && index === this.#commitIndex
    if (!hasAll) return this.#output.send(from, { ...this.#ack(false, index, 0), hint: this.#commitIndex })
    this.#isIdle = true
    this.#resetElectionTimer()
    this.#output.sendAfterSync(from, this.#ack(true, index, 0))
  }

  #ack(ok: boolean, index: number, round: number): RaftMessage & { readonly type: 'ack' } {
    return { type: 'ack', term: this.#term, ok, index, hint: 0, round }
  }

  #append(entry: Entry): number {
    this.#markBusy()
    const index = this.log.push(entry)
    this.#followers.replicate()
    return index
  }

  // --- Leader

  #markBusy(): void {
    this.wake()
    this.#lastActivityAt = this.#now
  }

  #onAck(from: string, ack: RaftMessage & { readonly type: 'ack' }): void {
    if (this.#role !== 'leader' || this.#followers.matchIndexOf(from) === undefined) return
    if (!ack.ok) this.wake()
    this.#followers.acknowledged(from, ack)
    if (!ack.ok) return
    this.#advanceCommit()
    if (this.#transferTarget?.id === from && this.#followers.matchIndexOf(from) === this.log.last)
      this.#output.send(from, { type: 'now', term: this.#term })
    this.#followers.catchUp(from)
  }

  /**
   * Commits the entries that a majority has synced, but only if the last one is from the current term (Raft paper,
   * figure 8).
   */
  #advanceCommit(): void {
    if (this.#role !== 'leader') return
    const index = this.#followers.quorumIndex
    if (index > this.#commitIndex && this.log.termAt(index) === this.#term) this.#commitIndex = index
  }

  #tickLeader(): void {
    if (this.#transferTarget !== undefined && this.#now >= this.#transferTarget.until)
      this.#transferTarget = undefined
    if (this.#now < this.#heartbeatAt) return
    if (this.#isIdle) return this.#sendIdleHeartbeats()
    this.#heartbeatAt = this.#now + this.#options.heartbeatMs
    if (!this.#followers.hasQuorum()) return this.#becomeFollower(this.#term, undefined)
    if (this.#canGoIdle) return this.#sendIdleHeartbeats()
    this.#followers.heartbeat()
  }

  /** True if there is no recent or pending work, and every responsive follower has caught up. */
  get #canGoIdle(): boolean {
    if (!this.isReadyLeader || this.#transferTarget !== undefined) return false
    if (this.#lastActivityAt + this.#options.restAfterMs > this.#now || this.#commitIndex < this.log.last)
      return false
    return this.#followers.areIdle()
  }

  #sendIdleHeartbeats(): void {
    this.#isIdle = true
    this.#heartbeatAt = this.#now + this.#options.restMs
    for (const id of this.#followers.ids())
      this.#output.send(id, { type: 'rest', term: this.#term, index: this.log.last })
  }

  // --- Output

  /** Returns the output collected since the last call, or undefined if there is none. */
  take(): RaftOutput | undefined {
    this.#advanceCommit()
    return this.#output.take(this.#term, this.#votedFor, this.#commitIndex)
  }

  /** Reports that the given output and all earlier outputs are on disk. */
  synced(number: number): void {
    const sendable = this.#followers.lastSendableIndex
    this.#output.synced(number)
    if (this.#role === 'leader' && this.#followers.lastSendableIndex > sendable) this.#followers.replicate()
    const own = this.#unsyncedOwnVote
    if (own === undefined || own.number > number) return
    this.#unsyncedOwnVote = undefined
    if (own.term !== this.#term || this.#role !== 'candidate') return
    this.#votes.set(this.id, true)
    this.#countVotes()
  }
}
