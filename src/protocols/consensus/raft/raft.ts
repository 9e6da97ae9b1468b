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
import type { RaftLog } from './log.ts'
import type { Entry, LogBase, RaftMessage, Voters } from './messages.ts'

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

/** Term and vote: on the disk before anybody hears of them. */
export interface HardState {
  readonly term: number
  readonly vote: string | undefined
}

interface Addressed {
  readonly to: string
  readonly message: RaftMessage
}

/** The result of a turn. `synced(number)` is to be called once the state and the entries are on the disk. */
export interface RaftOutput {
  readonly number: number
  /** Undefined: as before. */
  readonly state: HardState | undefined
  /** To be written from this index on; what was there and behind no longer counts. */
  readonly from: number
  readonly entries: readonly Entry[]
  /** May go at once. */
  readonly messages: readonly Addressed[]
  /** Go once all of this turn is on the disk. */
  readonly afterSync: readonly Addressed[]
  /** Committed and on this disk, in order, from this index on. */
  readonly committedFrom: number
  readonly committed: readonly Entry[]
  /** Reads that may be answered, once all up to the index is applied. */
  readonly reads: ReadonlyArray<{ readonly read: number; readonly index: number }>
  /** Members that need a snapshot, since the log no longer has what they lack. */
  readonly snapshots: readonly string[]
}

export type Role = 'follower' | 'trial' | 'candidate' | 'leader'

/** What a leader knows of another member. */
interface Progress {
  /** It has all up to here. */
  match: number
  /** The next entry to send. */
  next: number
  /** One message at a time, until it is known where the logs agree. */
  isProbing: boolean
  /** Such a message has no answer yet. */
  isAsked: boolean
  /** It is getting a snapshot. */
  isRestoring: boolean
  heardAt: number
  round: number
}

export class Raft {
  readonly id: string
  readonly log: RaftLog
  readonly #options: RaftOptions
  readonly #random: Random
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
  #peers = new Map<string, Progress>()
  /** The first entry of the own term. */
  #startedAt = 0
  #round = 0
  #reads: Array<{ readonly read: number; readonly round: number; readonly index: number }> = []
  #heir: { readonly id: string; readonly until: number } | undefined
  #isAtRest = false
  /** When a leader had something to do last. */
  #busyAt = 0

  // Of the turn.
  #number = 0
  #isStateNew = false
  #writeFrom: number
  /** All up to here is on the disk. */
  #synced: number
  /** The turn that writes the vote for itself, while it is not on the disk. */
  #ownVote: { readonly term: number; number: number } | undefined
  /** Turns that are being written, and how far the log went. */
  #writing: Array<{ readonly number: number; index: number }> = []
  #given: number
  #messages: Addressed[] = []
  #afterSync: Addressed[] = []
  #confirmed: Array<{ readonly read: number; readonly index: number }> = []
  #snapshots = new Set<string>()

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
    this.#given = this.#commit
    this.#synced = known.log.last
    this.#writeFrom = known.log.last + 1
    this.#rest()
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
    return new Map([...this.#peers].map(([id, { match }]) => [id, match]))
  }

  /** All that decides what it does next, but for its clock: for bug reports, and to tell states apart. */
  describe(): object {
    const { id, log } = this
    const state = { id, term: this.#term, vote: this.#vote, role: this.#role, leader: this.#leader }
    const peers = [...this.#peers].map(([to, { heardAt: _, ...rest }]) => [to, rest])
    const disk = { commit: this.#commit, synced: this.#synced, given: this.#given, writing: this.#writing }
    const isAtRest = this.#isAtRest
    const leads = {
      isAtRest,
      startedAt: this.#startedAt,
      round: this.#round,
      reads: this.#reads,
      heir: this.#heir?.id,
    }
    return { ...state, votes: [...this.#votes], base: log.base, log: log.entries, peers, ...disk, ...leads }
  }

  // --- what the host asks for

  /** Somebody needs the group: from now on a lost leader is missed soon. */
  wake(): void {
    if (!this.#isAtRest) return
    this.#isAtRest = false
    this.#busyAt = this.#now
    this.#heardAt = this.#now
    // Each has its time again to answer.
    for (const progress of this.#peers.values()) progress.heardAt = this.#now
    this.#heartbeatAt = this.#now
    this.#rest()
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
    const read = ++this.#round
    this.#reads.push({ read, round: read, index: this.#commit })
    for (const id of this.#others()) this.#send(id, true)
    this.#countReads()
    return read
  }

  /** Has that voter lead. What is proposed meanwhile is refused. */
  handOver(to: string): void {
    const progress = this.#peers.get(to)
    if (this.#role !== 'leader' || progress === undefined || !this.log.voters.voters.includes(to)) return
    this.#markBusy()
    this.#heir = { id: to, until: this.#now + this.#options.electionMs }
    if (progress.match === this.log.last) this.#tell(to, { type: 'now', term: this.#term })
    else this.#send(to, true)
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
    const progress = this.#peers.get(id)
    if (progress === undefined) return
    progress.isRestoring = false
    progress.isProbing = true
    progress.isAsked = false
    if (isWhole) progress.next = Math.max(progress.next, this.log.base.index + 1)
  }

  /**
   * This member has a whole snapshot on its disk, in the place of all entries. While that was written its term may have ended, and more may
   * have been committed.
   */
  restore(from: string, term: number, base: LogBase): void {
    if (term >= this.#term) this.#follow(term, from)
    if (base.index > this.#given) {
      this.log.restore(base)
      this.#commit = Math.max(this.#commit, base.index)
      this.#given = base.index
      this.#cutAt(base.index + 1)
      this.#synced = Math.max(this.#synced, base.index)
      this.#writeFrom = base.index + 1
    }
    this.#later(from, this.#ack(true, this.#commit, 0))
  }

  /** Entries up to here are in the records: the log may forget them. */
  applied(index: number): void {
    this.log.drop(Math.min(index, this.#given))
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
    for (const progress of this.#peers.values()) progress.heardAt += passed
  }

  tick(now: number): void {
    this.passTime(now)
    if (this.#role === 'leader') this.#lead()
    else if (now >= this.#electionAt) {
      if (this.#mayCampaign) this.#campaign(true, false)
      else this.#rest()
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
        this.#tell(from, { type: 'newer', term: this.#term })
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
      this.#isStateNew = true
      this.#ownVote = { term: this.#term, number: this.#number + 1 }
    }
    this.#role = trial ? 'trial' : 'candidate'
    this.#leader = undefined
    this.#rest()
    // The own vote counts once it is on the disk.
    this.#votes = new Map(trial ? [[this.id, true]] : [])
    const { last, lastTerm } = this.log
    const term = trial ? this.#term + 1 : this.#term
    const ask: RaftMessage = { type: 'ask', term, trial, handed, last, lastTerm }
    for (const id of this.log.voters.voters) {
      if (id === this.id) continue
      if (trial) this.#tell(id, ask)
      else this.#later(id, ask)
    }
    this.#count()
  }

  #asked(from: string, { term, trial, last, lastTerm }: RaftMessage & { readonly type: 'ask' }): void {
    const isFree = this.#vote === from || (this.#vote === undefined && this.#leader === undefined)
    const isFuture = trial && term > this.#term
    const isNewer = lastTerm > this.log.lastTerm || (lastTerm === this.log.lastTerm && last >= this.log.last)
    const granted = (isFree || isFuture) && isNewer
    if (trial || !granted) {
      this.#tell(from, { type: 'vote', term: granted ? term : this.#term, trial, granted })
      return
    }
    if (this.#vote !== from) this.#isStateNew = true
    this.#vote = from
    this.#rest()
    this.#later(from, { type: 'vote', term, trial, granted })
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
    this.#reads = []
    this.#peers = new Map()
    this.#startedAt = this.log.last + 1
    this.#heartbeatAt = this.#now + this.#options.heartbeatMs
    this.#append({ term: this.#term, kind: 'start' })
  }

  #follow(term: number, leader: string | undefined): void {
    this.#isAtRest = false
    if (term > this.#term) {
      this.#term = term
      this.#vote = undefined
      this.#isStateNew = true
    }
    this.#role = 'follower'
    this.#leader = leader
    this.#missedAt = Number.POSITIVE_INFINITY
    this.#heir = undefined
    if (leader !== undefined) this.#heardAt = this.#now
    this.#rest()
  }

  #rest(): void {
    this.#electionAt = this.#now + this.patienceMs * (1 + this.#random.float())
  }

  // --- the log

  #appended(from: string, message: RaftMessage & { readonly type: 'append' }): void {
    invariant(this.#role !== 'leader', 'a term has one leader')
    this.#follow(this.#term, from)
    const { index, before, entries, commit, round } = message
    if (index < this.#commit && this.log.termAt(index) === undefined) {
      this.#later(from, this.#ack(true, this.#commit, round))
      return
    }
    if (this.log.termAt(index) !== before) {
      const hint = this.log.agreesAt(index, before)
      this.#tell(from, { ...this.#ack(false, index, round), hint })
      return
    }
    for (const [i, entry] of entries.entries()) {
      const at = index + 1 + i
      if (this.log.termAt(at) === entry.term) continue
      if (at <= this.log.last) {
        invariant(at > this.#commit, 'a committed entry stays')
        this.log.cut(at)
        this.#cutAt(at)
      }
      this.log.push(entry)
    }
    const last = index + entries.length
    this.#commit = Math.max(this.#commit, Math.min(commit, last))
    this.#later(from, this.#ack(true, last, round))
  }

  /** One that lacks something says so, and the leader goes on. */
  #rested(from: string, index: number): void {
    this.#follow(this.#term, from)
    const hasAll = index === this.log.last && index === this.#commit
    if (!hasAll) return this.#tell(from, { ...this.#ack(false, index, 0), hint: this.#commit })
    this.#isAtRest = true
    this.#rest()
    this.#later(from, this.#ack(true, index, 0))
  }

  /** The entry at the index, and all behind it, are written anew. */
  #cutAt(index: number): void {
    this.#writeFrom = Math.min(this.#writeFrom, index)
    this.#synced = Math.min(this.#synced, index - 1)
    for (const each of this.#writing) each.index = Math.min(each.index, index - 1)
  }

  #ack(ok: boolean, index: number, round: number): RaftMessage & { readonly type: 'ack' } {
    return { type: 'ack', term: this.#term, ok, index, hint: 0, round }
  }

  #append(entry: Entry): number {
    this.#markBusy()
    const index = this.log.push(entry)
    for (const id of this.#others()) this.#send(id, false)
    return index
  }

  // --- leading

  #markBusy(): void {
    this.wake()
    this.#busyAt = this.#now
  }

  /** The last entry that others may have: an unsynced change of voters waits, and so does what follows. */
  get #sendable(): number {
    const { last, changedAt } = this.log
    return changedAt > this.#synced ? changedAt - 1 : last
  }

  /** The members that count for a leader. */
  get #members(): Voters {
    return this.log.votersAt(this.#sendable)
  }

  #others(): string[] {
    const { voters, learners } = this.#members
    return [...voters, ...learners].filter(id => id !== this.id)
  }

  #progressOf(id: string): Progress {
    let progress = this.#peers.get(id)
    if (progress === undefined) {
      // Whoever is new gets the last entry first.
      const next = Math.max(1, this.log.last)
      const state = { isProbing: true, isAsked: false, isRestoring: false }
      progress = { match: 0, next, ...state, heardAt: this.#now, round: 0 }
      this.#peers.set(id, progress)
    }
    return progress
  }

  /** `isSign`: also if there is nothing new, or an answer is awaited. */
  #send(id: string, isSign: boolean): void {
    const progress = this.#progressOf(id)
    if (progress.isRestoring || (progress.isAsked && !isSign)) return
    const index = progress.next - 1
    const before = this.log.termAt(index)
    if (before === undefined) {
      progress.isRestoring = true
      this.#snapshots.add(id)
      return
    }
    const entries = this.log.from(progress.next, Math.min(this.#options.entriesMax, this.#sendable - index))
    if (entries.length === 0 && !isSign) return
    if (progress.isProbing) progress.isAsked = true
    else progress.next += entries.length
    const [term, round, commit] = [this.#term, this.#round, this.#commit]
    this.#tell(id, { type: 'append', term, index, before, entries, commit, round })
  }

  #acknowledged(from: string, { ok, index, hint, round }: RaftMessage & { readonly type: 'ack' }): void {
    if (this.#role !== 'leader') return
    const progress = this.#peers.get(from)
    if (progress === undefined) return
    progress.heardAt = this.#now
    if (!ok) this.wake()
    if (round > progress.round) {
      progress.round = round
      this.#countReads()
    }
    if (!ok) {
      // An answer to what has been answered since.
      if (index <= progress.match || (progress.isProbing && index !== progress.next - 1)) return
      progress.isProbing = true
      progress.next = Math.max(progress.match + 1, Math.min(index, hint + 1))
      return this.#send(from, true)
    }
    progress.isProbing = false
    progress.isAsked = false
    if (index > progress.match) progress.match = index
    if (progress.next <= progress.match) progress.next = progress.match + 1
    this.#advance()
    if (this.#heir?.id === from && progress.match === this.log.last)
      this.#tell(from, { type: 'now', term: this.#term })
    if (progress.next <= this.log.last) this.#send(from, false)
  }

  /** Commits what most voters have on their disks, if the last of it is of the own term (figure 8 of the paper). */
  #advance(): void {
    if (this.#role !== 'leader') return
    const { voters } = this.#members
    const have = voters.map(id => (id === this.id ? this.#synced : (this.#peers.get(id)?.match ?? 0)))
    const index = have.sort((a, b) => b - a)[majorityOf(voters) - 1] as number
    if (index > this.#commit && this.log.termAt(index) === this.#term) this.#commit = index
  }

  #countReads(): void {
    const { voters } = this.#members
    const isConfirmed = (round: number): boolean =>
      voters.filter(id => id === this.id || (this.#peers.get(id)?.round ?? 0) >= round).length >=
      majorityOf(voters)
    while (this.#reads[0] !== undefined && isConfirmed(this.#reads[0].round)) {
      const { read, index } = this.#reads.shift() as { read: number; index: number }
      this.#confirmed.push({ read, index })
    }
  }

  #lead(): void {
    if (this.#heir !== undefined && this.#now >= this.#heir.until) this.#heir = undefined
    if (this.#now < this.#heartbeatAt) return
    if (this.#isAtRest) return this.#restAll()
    this.#heartbeatAt = this.#now + this.#options.heartbeatMs
    const { voters } = this.#members
    const isThere = (id: string): boolean => id === this.id || this.#isHeard(id)
    if (voters.filter(isThere).length < majorityOf(voters)) return this.#follow(this.#term, undefined)
    if (this.#mayRest) return this.#restAll()
    for (const id of this.#others()) {
      const progress = this.#progressOf(id)
      // What was sent since the last sign may be lost.
      if (progress.match + 1 < progress.next && !progress.isProbing) {
        progress.next = progress.match + 1
        progress.isProbing = progress.match === 0
      }
      this.#send(id, true)
    }
  }

  #isHeard(id: string): boolean {
    return this.#progressOf(id).heardAt + this.#options.electionMs > this.#now
  }

  /** Nothing is under way, and each member that answers has everything. */
  get #mayRest(): boolean {
    if (!this.mayAct || this.#heir !== undefined || this.#reads.length > 0) return false
    if (this.#busyAt + this.#options.restAfterMs > this.#now || this.#commit < this.log.last) return false
    return this.#others().every(id => this.#progressOf(id).match === this.log.last || !this.#isHeard(id))
  }

  #restAll(): void {
    this.#isAtRest = true
    this.#heartbeatAt = this.#now + this.#options.restMs
    for (const id of this.#others()) this.#tell(id, { type: 'rest', term: this.#term, index: this.log.last })
  }

  // --- turns

  #tell(to: string, message: RaftMessage): void {
    this.#messages.push({ to, message })
  }

  #later(to: string, message: RaftMessage): void {
    this.#afterSync.push({ to, message })
  }

  /** All that the turn has brought; undefined: nothing. */
  take(): RaftOutput | undefined {
    this.#advance()
    const from = this.#writeFrom
    const entries = this.log.last >= from ? this.log.from(from) : []
    const upTo = Math.min(this.#commit, this.#synced)
    const isNothing =
      !this.#isStateNew &&
      entries.length === 0 &&
      this.#messages.length + this.#afterSync.length + this.#confirmed.length + this.#snapshots.size === 0 &&
      upTo <= this.#given
    if (isNothing) return undefined
    const committedFrom = this.#given + 1
    const output: RaftOutput = {
      number: ++this.#number,
      state: this.#isStateNew ? { term: this.#term, vote: this.#vote } : undefined,
      from,
      entries,
      messages: this.#messages,
      afterSync: this.#afterSync,
      committedFrom,
      committed: upTo > this.#given ? this.log.from(committedFrom, upTo - this.#given) : [],
      reads: this.#confirmed,
      snapshots: [...this.#snapshots],
    }
    this.#writing.push({ number: output.number, index: this.log.last })
    this.#given = Math.max(this.#given, upTo)
    this.#writeFrom = this.log.last + 1
    this.#isStateNew = false
    this.#messages = []
    this.#afterSync = []
    this.#confirmed = []
    this.#snapshots = new Set()
    return output
  }

  /** That output and all before it are on the disk. */
  synced(number: number): void {
    const sendable = this.#sendable
    while ((this.#writing[0]?.number ?? Number.POSITIVE_INFINITY) <= number) {
      const { index } = this.#writing.shift() as { index: number }
      if (index > this.#synced) this.#synced = index
    }
    if (this.#role === 'leader' && this.#sendable > sendable)
      for (const id of this.#others()) this.#send(id, false)
    const own = this.#ownVote
    if (own === undefined || own.number > number) return
    this.#ownVote = undefined
    if (own.term !== this.#term || this.#role !== 'candidate') return
    this.#votes.set(this.id, true)
    this.#count()
  }
}

function majorityOf(voters: readonly string[]): number {
  return Math.floor(voters.length / 2) + 1
}
