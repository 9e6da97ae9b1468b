/**
 * One member of a Raft group, as pure rules: messages and time come in, and each turn gives out what to write, what to send and what is
 * committed. No disk, network, clock or chance but what it is given.
 *
 * By Ongaro's thesis (chapters 3, 4, 6, 9.6 and 10): votes after a trial (9.6), a leader that hears no majority steps down (6.2), one voter
 * changes at a time and never before an entry of the own term is committed (his note of 2015), leadership is handed over (3.10), reads are
 * confirmed by a round of heartbeats (6.4). Besides:
 *
 * - A change of voters counts once it is in the log. A voter that an uncommitted change leaves out still campaigns, since it may have the
 *   longest log; a learner that is asked votes, since it may not know yet that it is a voter.
 * - A message of an old term is answered with the newer one: else a member that was away with a higher term ignores its leader for ever.
 * - One voter becomes several in one go: whoever counts by the new list has its entry, and so all that the one had committed.
 * - A change of voters is sent, and counts for its leader, once it is on the leader's disk; other entries are sent at once. Else a sole voter
 *   that crashes meanwhile elects itself by the former list, without what the others have elected or committed by the new one.
 * - Time in which this member did not listen counts for no election.
 * - A group that has nothing to do rests: its leader gives a sign every `restMs` only, and nobody campaigns for want of more. Whatever is
 *   asked of a member wakes it, and a trial wakes all whom it reaches, the leader too. So a leader that is lost unseen is missed as soon
 *   as somebody needs it, and a healthy one is not disturbed.
 */

import { invariant } from '../../../errors.ts'
import type { Random } from '../../../ports/random.ts'
import { Followers, majorityOf } from './followers.ts'
import type { RaftLog } from './log.ts'
import type { Entry, LogBase, RaftMessage, Voters } from './messages.ts'
import { type HardState, OutputBuffer, type RaftOutput } from './output.ts'

export interface RaftOptions {
  /** Without a word of a leader for so long, up to twice that, a voter campaigns, ms. Less: a dead leader is replaced sooner, a slow one for nothing. */
  readonly electionMs: number
  /** A leader is heard this often at least, ms. */
  readonly heartbeatMs: number
  /** Most entries of one message. */
  readonly entriesMax: number
  /** So long after it had something to do last a group rests, ms; twice `electionMs` or more. Less: fewer heartbeats, more waking. */
  readonly restAfterMs: number
  /** A leader is heard this often at rest, ms. Less: more messages of an idle group. More: one that is lost unseen is missed later. */
  readonly restMs: number
}

export type Role = 'follower' | 'trial' | 'candidate' | 'leader'

export class Raft {
  readonly id: string
  readonly log: RaftLog
  readonly #options: RaftOptions
  readonly #random: Random
  readonly #output: OutputBuffer
  readonly #followers: Followers
  #term: number
  #vote: string | undefined
  #role: Role = 'follower'
  #leader: string | undefined
  #commit: number
  #now: number
  /** When the leader was heard last. */
  #heardAt = Number.NEGATIVE_INFINITY
  /** When a leader that is said to be gone is held for it. */
  #missedAt = Number.POSITIVE_INFINITY
  #electionAt = 0
  #heartbeatAt = 0
  #votes = new Map<string, boolean>()
  /** The first entry of the own term. */
  #startedAt = 0
  #heir: { readonly id: string; readonly until: number } | undefined
  #isAtRest = false
  /** When a leader had something to do last. */
  #busyAt = 0
  /** The turn that writes the vote for itself, while it is not on the disk. */
  #ownVote: { readonly term: number; number: number } | undefined

  /** `applied`: entries up to here need not be given out again. */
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
    this.#vote = known.state.vote
    this.#now = known.now
    this.#options = options
    this.#random = random
    this.#commit = Math.max(known.log.base.index, known.applied)
    this.#output = new OutputBuffer(known.log, this.#commit)
    this.#followers = new Followers(this, this.#output, options)
    this.#resetElectionTimer()
  }

  get role(): Role {
    return this.#role
  }

  get term(): number {
    return this.#term
  }

  /** As far as this member knows. */
  get leader(): string | undefined {
    return this.#leader
  }

  get commit(): number {
    return this.#commit
  }

  /** The time that the host passed in last. */
  get now(): number {
    return this.#now
  }

  /** It leads, and what earlier leaders have committed is known: it may act. */
  get mayAct(): boolean {
    return this.#role === 'leader' && this.#commit >= this.#startedAt
  }

  /** Nothing is to be done, and its leader is heard now and then only. */
  get isAtRest(): boolean {
    return this.#isAtRest
  }

  /** Without a word of a leader for so long it is missed. */
  get patienceMs(): number {
    return this.#isAtRest ? 3 * this.#options.restMs : this.#options.electionMs
  }

  /** When `tick` has something to do. */
  get nextAt(): number {
    return this.#role === 'leader' ? this.#heartbeatAt : this.#electionAt
  }

  /** How far each other member has the log; of a leader. */
  matches(): ReadonlyMap<string, number> {
    return this.#followers.matches()
  }

  /** All that decides what it does next, but for its clock: for bug reports, and to tell states apart. */
  describe(): object {
    const { id, log } = this
    const state = { id, term: this.#term, vote: this.#vote, role: this.#role, leader: this.#leader }
    const leads = { isAtRest: this.#isAtRest, startedAt: this.#startedAt, heir: this.#heir?.id }
    const entries = { base: log.base, log: log.entries, commit: this.#commit, ...this.#output.describe() }
    return { ...state, votes: [...this.#votes], ...entries, ...leads, ...this.#followers.describe() }
  }

  // --- what the host asks for

  /** Somebody needs the group: from now on a lost leader is missed soon. */
  wake(): void {
    if (!this.#isAtRest) return
    this.#isAtRest = false
    this.#busyAt = this.#now
    this.#heardAt = this.#now
    this.#followers.restartTimeouts()
    this.#heartbeatAt = this.#now
    this.#resetElectionTimer()
  }

  /** Appends an entry; undefined: this member does not lead, or hands over. Returns its index. */
  propose(data: Uint8Array): number | undefined {
    if (this.#role !== 'leader' || this.#heir !== undefined) return undefined
    return this.#append({ term: this.#term, kind: 'data', data })
  }

  /** Why the voters can't be changed so now; undefined: the change is in the log. */
  changeVoters(to: Voters): string | undefined {
    if (!this.mayAct || this.#heir !== undefined)
      return 'this node is not the Raft leader, or was only just elected'
    if (this.log.changedAt > this.#commit) return 'another change is not committed yet'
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

  /** Confirms that this member still leads: the read is in a later output. Undefined: it may not act. */
  read(): number | undefined {
    if (!this.mayAct) return undefined
    this.#markBusy()
    return this.#followers.read()
  }

  /** Has that voter lead. What is proposed meanwhile is refused. */
  handOver(to: string): void {
    const match = this.#followers.matchOf(to)
    if (this.#role !== 'leader' || match === undefined || !this.log.voters.voters.includes(to)) return
    this.#markBusy()
    this.#heir = { id: to, until: this.#now + this.#options.electionMs }
    if (match === this.log.last) this.#output.send(to, { type: 'now', term: this.#term })
    else this.#followers.send(to, true)
  }

  /**
   * The leader is said to be gone, or none was heard of yet: it is missed as soon as its next sign of life fails to come. Those who say so
   * may have been cut off themselves.
   */
  gone(id: string | undefined): void {
    if (this.#leader !== id || this.#role === 'leader') return
    this.wake()
    const { heartbeatMs } = this.#options
    this.#missedAt = this.#heardAt + heartbeatMs
    // The others miss it about then, too. One campaigns after the other, or their votes are split.
    const from = id === undefined ? this.#now : Math.max(this.#now, this.#missedAt + heartbeatMs / 5)
    const others = this.log.voters.voters.filter(each => each !== id)
    this.#electionAt = from + Math.max(0, others.indexOf(this.id)) * (heartbeatMs / 2)
  }

  /** The snapshot for the member has arrived whole, or not. */
  restored(id: string, isWhole: boolean): void {
    this.#followers.restored(id, isWhole)
  }

  /**
   * This member has a whole snapshot on its disk, in the place of all entries. While that was written its term may have ended, and more may
   * have been committed.
   */
  restore(from: string, term: number, base: LogBase): void {
    if (term >= this.#term) this.#follow(term, from)
    if (base.index > this.#output.deliveredIndex) {
      this.log.restore(base)
      this.#commit = Math.max(this.#commit, base.index)
      this.#output.restored(base)
    }
    this.#output.sendAfterSync(from, this.#ack(true, this.#commit, 0))
  }

  /** Entries up to here are in the records: the log may forget them. */
  applied(index: number): void {
    this.log.drop(Math.min(index, this.#output.deliveredIndex))
  }

  // --- time and messages

  /** To be called before anything else that comes in, where it does not tick. */
  passTime(now: number): void {
    const passed = now - this.#now
    this.#now = now
    // This process stood still: what came meanwhile has not been heard yet.
    if (passed <= this.patienceMs / 2) return
    this.#electionAt += passed
    this.#heardAt += passed
    this.#followers.extendTimeouts(passed)
  }

  tick(now: number): void {
    this.passTime(now)
    if (this.#role === 'leader') this.#lead()
    else if (now >= this.#electionAt) {
      if (this.#mayCampaign) this.#campaign(true, false)
      else this.#resetElectionTimer()
    }
  }

  receive(from: string, message: RaftMessage): void {
    const { term, type } = message
    if (type === 'ask') this.wake()
    if (term > this.#term) {
      // Whoever campaigns leads no more.
      if (type === 'ask' && this.#leader === from) this.#leader = undefined
      if (type === 'ask' && !message.handed && this.#hearsLeader) return
      const isTrial =
        (type === 'ask' || type === 'vote') && message.trial && !(type === 'vote' && !message.granted)
      if (!isTrial) this.#follow(term, type === 'append' || type === 'rest' ? from : undefined)
    } else if (term < this.#term) {
      if (type === 'append' || type === 'rest' || (type === 'ask' && message.trial))
        this.#output.send(from, { type: 'newer', term: this.#term })
      return
    }
    if (type === 'ask') this.#asked(from, message)
    else if (type === 'vote') this.#voted(from, message)
    else if (type === 'append') this.#appended(from, message)
    else if (type === 'ack') this.#acknowledged(from, message)
    else if (type === 'rest') this.#rested(from, message.index)
    else if (type === 'now' && this.#mayCampaign && this.#role !== 'leader') this.#campaign(false, true)
  }

  // --- elections

  get #hearsLeader(): boolean {
    if (this.#role === 'leader') return true
    const missedAt = Math.min(this.#missedAt, this.#heardAt + this.patienceMs)
    return this.#leader !== undefined && this.#now < missedAt
  }

  get #mayCampaign(): boolean {
    const { log } = this
    if (log.voters.voters.includes(this.id)) return true
    return log.changedAt > this.#commit && log.votersAt(log.changedAt - 1).voters.includes(this.id)
  }

  #campaign(trial: boolean, handed: boolean): void {
    this.#isAtRest = false
    if (!trial) {
      this.#term++
      this.#vote = this.id
      this.#output.stateChanged()
      this.#ownVote = { term: this.#term, number: this.#output.nextNumber }
    }
    this.#role = trial ? 'trial' : 'candidate'
    this.#leader = undefined
    this.#resetElectionTimer()
    // The own vote counts once it is on the disk.
    this.#votes = new Map(trial ? [[this.id, true]] : [])
    const { last, lastTerm } = this.log
    const term = trial ? this.#term + 1 : this.#term
    const ask: RaftMessage = { type: 'ask', term, trial, handed, last, lastTerm }
    for (const id of this.log.voters.voters) {
      if (id === this.id) continue
      if (trial) this.#output.send(id, ask)
      else this.#output.sendAfterSync(id, ask)
    }
    this.#count()
  }

  #asked(from: string, { term, trial, last, lastTerm }: RaftMessage & { readonly type: 'ask' }): void {
    const isFree = this.#vote === from || (this.#vote === undefined && this.#leader === undefined)
    const isFuture = trial && term > this.#term
    const isNewer = lastTerm > this.log.lastTerm || (lastTerm === this.log.lastTerm && last >= this.log.last)
    const granted = (isFree || isFuture) && isNewer
    if (trial || !granted) {
      this.#output.send(from, { type: 'vote', term: granted ? term : this.#term, trial, granted })
      return
    }
    if (this.#vote !== from) this.#output.stateChanged()
    this.#vote = from
    this.#resetElectionTimer()
    this.#output.sendAfterSync(from, { type: 'vote', term, trial, granted })
  }

  #voted(from: string, { trial, granted }: RaftMessage & { readonly type: 'vote' }): void {
    if (this.#role !== (trial ? 'trial' : 'candidate')) return
    this.#votes.set(from, granted)
    this.#count()
  }

  #count(): void {
    const { voters } = this.log.voters
    const granted = voters.filter(id => this.#votes.get(id) === true).length
    const refused = voters.filter(id => this.#votes.get(id) === false).length
    if (granted >= majorityOf(voters)) {
      if (this.#role === 'trial') this.#campaign(false, false)
      else this.#won()
    } else if (refused >= majorityOf(voters)) this.#follow(this.#term, undefined)
  }

  #won(): void {
    this.#role = 'leader'
    this.#leader = this.id
    this.#heir = undefined
    this.#followers.reset()
    this.#startedAt = this.log.last + 1
    this.#heartbeatAt = this.#now + this.#options.heartbeatMs
    this.#append({ term: this.#term, kind: 'start' })
  }

  #follow(term: number, leader: string | undefined): void {
    this.#isAtRest = false
    if (term > this.#term) {
      this.#term = term
      this.#vote = undefined
      this.#output.stateChanged()
    }
    this.#role = 'follower'
    this.#leader = leader
    this.#missedAt = Number.POSITIVE_INFINITY
    this.#heir = undefined
    if (leader !== undefined) this.#heardAt = this.#now
    this.#resetElectionTimer()
  }

  #resetElectionTimer(): void {
    this.#electionAt = this.#now + this.patienceMs * (1 + this.#random.float())
  }

  // --- the log

  #appended(from: string, message: RaftMessage & { readonly type: 'append' }): void {
    invariant(this.#role !== 'leader', 'a term has one leader')
    this.#follow(this.#term, from)
    const { index, before, entries, commit, round } = message
    if (index < this.#commit && this.log.termAt(index) === undefined) {
      this.#output.sendAfterSync(from, this.#ack(true, this.#commit, round))
      return
    }
    if (this.log.termAt(index) !== before) {
      const hint = this.log.agreesAt(index, before)
      this.#output.send(from, { ...this.#ack(false, index, round), hint })
      return
    }
    for (const [i, entry] of entries.entries()) {
      const at = index + 1 + i
      if (this.log.termAt(at) === entry.term) continue
      if (at <= this.log.last) {
        invariant(at > this.#commit, 'a committed entry stays')
        this.log.cut(at)
        this.#output.truncated(at)
      }
      this.log.push(entry)
    }
    const last = index + entries.length
    this.#commit = Math.max(this.#commit, Math.min(commit, last))
    this.#output.sendAfterSync(from, this.#ack(true, last, round))
  }

  /** One that lacks something says so, and the leader goes on. */
  #rested(from: string, index: number): void {
    this.#follow(this.#term, from)
    const hasAll = index === this.log.last && index === this.#commit
    if (!hasAll) return this.#output.send(from, { ...this.#ack(false, index, 0), hint: this.#commit })
    this.#isAtRest = true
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

  // --- leading

  #markBusy(): void {
    this.wake()
    this.#busyAt = this.#now
  }

  #acknowledged(from: string, ack: RaftMessage & { readonly type: 'ack' }): void {
    if (this.#role !== 'leader' || this.#followers.matchOf(from) === undefined) return
    if (!ack.ok) this.wake()
    this.#followers.acknowledged(from, ack)
    if (!ack.ok) return
    this.#advance()
    if (this.#heir?.id === from && this.#followers.matchOf(from) === this.log.last)
      this.#output.send(from, { type: 'now', term: this.#term })
    this.#followers.catchUp(from)
  }

  /** Commits what most voters have on their disks, if the last of it is of the own term (figure 8 of the paper). */
  #advance(): void {
    if (this.#role !== 'leader') return
    const index = this.#followers.quorumIndex
    if (index > this.#commit && this.log.termAt(index) === this.#term) this.#commit = index
  }

  #lead(): void {
    if (this.#heir !== undefined && this.#now >= this.#heir.until) this.#heir = undefined
    if (this.#now < this.#heartbeatAt) return
    if (this.#isAtRest) return this.#restAll()
    this.#heartbeatAt = this.#now + this.#options.heartbeatMs
    if (!this.#followers.hasQuorum()) return this.#follow(this.#term, undefined)
    if (this.#mayRest) return this.#restAll()
    this.#followers.heartbeat()
  }

  /** Nothing is under way, and each member that answers has everything. */
  get #mayRest(): boolean {
    if (!this.mayAct || this.#heir !== undefined) return false
    if (this.#busyAt + this.#options.restAfterMs > this.#now || this.#commit < this.log.last) return false
    return this.#followers.areIdle()
  }

  #restAll(): void {
    this.#isAtRest = true
    this.#heartbeatAt = this.#now + this.#options.restMs
    for (const id of this.#followers.ids())
      this.#output.send(id, { type: 'rest', term: this.#term, index: this.log.last })
  }

  // --- turns

  /** All that the turn has brought; undefined: nothing. */
  take(): RaftOutput | undefined {
    this.#advance()
    return this.#output.take(this.#term, this.#vote, this.#commit)
  }

  /** That output and all before it are on the disk. */
  synced(number: number): void {
    const sendable = this.#followers.sendable
    this.#output.synced(number)
    if (this.#role === 'leader' && this.#followers.sendable > sendable) this.#followers.replicate()
    const own = this.#ownVote
    if (own === undefined || own.number > number) return
    this.#ownVote = undefined
    if (own.term !== this.#term || this.#role !== 'candidate') return
    this.#votes.set(this.id, true)
    this.#count()
  }
}
