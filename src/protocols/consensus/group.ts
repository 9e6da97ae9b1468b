/**
 * A store's part in the Raft group of its mesh: the rules of raft/ over disk, network and time. What is committed is applied to the epochs,
 * in order; the log behind them is dropped now and then.
 *
 * The group is there from the founding of the mesh on, so that its voters follow the stores that there are, and the loss of a founder loses
 * nothing. As long as nobody needs it, it rests (protocols/consensus/raft/raft.ts), and costs a few messages a minute.
 */

import { ByteReader, ByteWriter } from '../../lib/bytes.ts'
import { EarliestTimer } from '../../lib/earliest-timer.ts'
import { decode, isOne, type Layout, lenBytes, struct, type ValueOf, varuint } from '../../lib/layout.ts'
import type { KnownVoters } from '../../model/wire/calls.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import { type EpochAnswer, type EpochStep, Epochs, STEPS } from './epochs.ts'
import {
  compareGenerations,
  FIRST_GENERATION,
  GENERATION,
  GENERATION_BYTES,
  type Generation,
  type GroupDisk,
} from './group-disk.ts'
import { RaftLog } from './raft/log.ts'
import { LOG_BASE, type LogBase, RAFT_MESSAGE, type Voters } from './raft/messages.ts'
import type { HardState, RaftOutput } from './raft/output.ts'
import { Raft, type RaftOptions } from './raft/raft.ts'

export interface GroupOptions extends RaftOptions {
  /** So many applied entries stay in the log. More: a member that was away longer needs no copy of the state, and a start takes longer. */
  readonly logMax: number
  /** A copy of the state that is not confirmed in this time is sent again, ms. */
  readonly copyMs: number
}

interface GroupParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly random: Random
  readonly disk: GroupDisk
  /** This store. */
  readonly self: string
  /** The stores of the mesh that are not gone. */
  readonly stores: () => readonly GroupStore[]
  /** Copies that tasks of the mesh have. */
  readonly copies: () => number
  /** By the founding of the mesh, which each of its stores knows alike. */
  readonly firstVoters: () => readonly string[]
  readonly send: (store: string, bytes: Uint8Array) => void
  /** An entry that this member had proposed under the number was applied; undefined: another one took its place. */
  readonly applied: (index: number, answers: readonly EpochAnswer[] | undefined) => void
  /** This member still led when the read was asked for. */
  readonly confirmed: (read: number) => void
  /** Another one leads, or nobody does. */
  readonly ledBy: (store: string | undefined) => void
  readonly failed: (error: unknown) => void
}

const STATE_BYTES_MAX = 64 * 1024 * 1024
export const COPY = struct({ term: varuint, base: LOG_BASE, state: lenBytes(STATE_BYTES_MAX) })
/** Of epochs, when a group is begun anew: some of the last may be lost. */
const RENEWAL = 1000

export class Group {
  readonly #parts: GroupParts
  readonly #options: GroupOptions
  readonly #earliestTimer: EarliestTimer
  #generation: Generation = FIRST_GENERATION
  #raft: Raft | undefined
  #epochs = new Epochs()
  #hard: HardState = { term: 0, vote: undefined }
  #applied = 0
  #leader: string | undefined
  /** By index: the term in which this member proposed the entry. */
  readonly #proposed = new Map<number, number>()
  /** Reads that wait until all up to the index is applied. */
  #reads: Array<{ readonly read: number; readonly index: number }> = []
  /** Members that get a copy of the state, and since when. */
  readonly #copying = new Map<string, number>()
  #told: KnownVoters | undefined
  /** The disk was read. */
  #isOpen = false
  #opening: Promise<void> | undefined
  #isWanted = false
  #isBusy = false
  #tickedAt = Number.NEGATIVE_INFINITY
  #isStopped = false

  constructor(parts: GroupParts, options: GroupOptions) {
    this.#parts = parts
    this.#options = options
    this.#earliestTimer = new EarliestTimer(parts.clock, () => this.#tick())
  }

  /** Goes on where the store was. Before that nothing may be said. */
  open(): Promise<void> {
    this.#opening ??= this.#open()
    return this.#opening
  }

  async #open(): Promise<void> {
    const kept = await this.#parts.disk.load()
    this.#isOpen = true
    if (this.#isStopped) return
    if (kept === undefined) {
      if (this.#isWanted) this.wake()
      return
    }
    this.#generation = kept.generation
    this.#hard = kept.hard
    if (kept.state !== undefined) this.#epochs = Epochs.decode(kept.state)
    const base = kept.base ?? this.#firstBase()
    this.#applied = base.index
    this.#begin(new RaftLog(base, kept.entries))
  }

  /** Somebody in the mesh has had strict tasks, as far as this member knows: after a start also by what is in its log, not yet committed anew. */
  get isUsed(): boolean {
    return (
      this.#epochs.size > 0 ||
      this.#raft?.log.from(this.#applied + 1).some(({ kind }) => kind === 'data') === true
    )
  }

  /** As far as is known here. */
  get leader(): string | undefined {
    return this.#raft?.leader
  }

  get mayAct(): boolean {
    return this.#raft?.mayAct === true
  }

  get voters(): readonly string[] {
    return this.known.voters
  }

  /** A store that is no member hears from others who votes. */
  get known(): KnownVoters {
    const log = this.#raft?.log ?? new RaftLog(this.#firstBase())
    const entryAt = (index: number) => ({
      index,
      term: log.termAt(index) ?? 0,
      voters: log.votersAt(index).voters,
    })
    const isProposed = log.changedAt > this.#applied && log.voters.voters.includes(this.#parts.self)
    const proposed = isProposed ? entryAt(log.changedAt) : undefined
    const own = { generation: this.#generation.number, ...entryAt(this.#applied), proposed }
    return this.#told === undefined ? own : merged(own, this.#told)
  }

  learn(told: KnownVoters): void {
    this.#told = this.#told === undefined ? told : merged(this.#told, told)
  }

  /** The voters that are away, if the others are too few to elect a leader; and those others. */
  get missed(): { readonly away: readonly string[]; readonly left: readonly string[] } | undefined {
    const { voters, proposed } = this.known
    const live = new Set(this.#parts.stores().flatMap(({ store, isLive }) => (isLive ? store : [])))
    return [voters, proposed?.voters ?? voters]
      .map(list => ({ away: list.filter(id => !live.has(id)), left: list.filter(id => live.has(id)) }))
      .find(({ away, left }) => away.length >= Math.max(1, left.length))
  }

  get isVoter(): boolean {
    return this.voters.includes(this.#parts.self)
  }

  /** Somebody needs the group, or may: a store begins with it as soon as it belongs to a mesh. */
  wake(): void {
    if (this.#isStopped) return
    if (this.#raft !== undefined) {
      this.#raftNow()?.wake()
      return this.#arm()
    }
    if (!this.#isOpen) {
      this.#isWanted = true
      this.open().catch(this.#parts.failed)
      return
    }
    if (!this.isVoter) return
    this.#begin(new RaftLog(this.#firstBase()))
  }

  /** `taken` gets the index under which `applied` tells of it; it is not called if this member does not lead, or hands over. */
  propose(steps: Uint8Array, taken: (index: number) => void): void {
    const raft = this.#raftNow()
    if (raft === undefined || !raft.mayAct) return
    const index = raft.propose(steps)
    if (index === undefined) return
    this.#proposed.set(index, raft.term)
    taken(index)
    this.#turn()
  }

  /** `taken` gets the number under which `confirmed` tells of it; it is not called if this member does not lead. */
  read(taken: (read: number) => void): void {
    const read = this.#raftNow()?.read()
    if (read === undefined) return
    taken(read)
    this.#turn()
  }

  /** As of what is applied here. */
  answer(steps: readonly EpochStep[]): EpochAnswer[] {
    return this.#epochs.apply(steps.filter(({ kind }) => kind === 'look'))
  }

  /** Other stores live than before, or more of them know of the group. */
  viewChanged(): void {
    const raft = this.#raftNow()
    if (raft === undefined || this.#isStopped) return
    for (const { store, isLive } of this.#parts.stores()) if (!isLive) raft.gone(store)
    // Nobody leads, and those who can be asked now could not before.
    raft.gone(undefined)
    if (raft.role === 'leader') this.#steer(raft)
    this.#turn()
  }

  /** The rules, as of now. */
  #raftNow(): Raft | undefined {
    this.#raft?.passTime(this.#parts.clock.monotonic())
    return this.#raft
  }

  receive(from: string, bytes: Uint8Array): void {
    if (this.#isStopped) return
    // What is missed comes again.
    if (!this.#isOpen) return this.wake()
    const reader = new ByteReader(bytes)
    const generation = GENERATION.read(reader)
    const order = compareGenerations(generation, this.#generation)
    if (order < 0) return
    if (order > 0) this.#forget(generation)
    if (isOne.read(reader)) return this.#receiveCopy(from, COPY.read(reader))
    const message = RAFT_MESSAGE.read(reader)
    const raft = this.#raftNow() ?? this.#begin(new RaftLog(this.#firstBase()))
    if (message.type === 'ack' && this.#copying.delete(from)) raft.restored(from, true)
    raft.receive(from, message)
    this.#turn()
  }

  stop(): void {
    this.#isStopped = true
    this.#earliestTimer.cancel()
  }

  /**
   * Begins the group anew from what this store has, with it as the only voter: most of the voters are lost. All others learn from it. What
   * only the lost ones knew was never done, as far as the mesh is concerned.
   */
  async renew(): Promise<void> {
    await this.open()
    const id = Buffer.from(Array.from({ length: GENERATION_BYTES }, () => this.#parts.random.float() * 256))
    const generation = { number: this.#generation.number + 1, id: id.toString('hex') }
    const epochs = Epochs.decode(this.#epochs.encode())
    const log = this.#raft?.log
    // Entries that are not known to be committed may be.
    for (const entry of log?.from(this.#applied + 1) ?? [])
      if (entry.kind === 'data') epochs.apply(decode(STEPS, entry.data))
    epochs.renew(RENEWAL)
    const voters = { voters: [this.#parts.self], learners: [] }
    const base = { index: (log?.last ?? 0) + 1, term: this.#hard.term + 1, voters }
    const hard = { term: base.term, vote: undefined }
    // Nothing is said meanwhile.
    this.#raft = undefined
    this.#isOpen = false
    await this.#parts.disk.replace(generation, hard, base, epochs.encode())
    this.#isOpen = true
    this.#generation = generation
    this.#hard = hard
    this.#epochs = epochs
    this.#applied = base.index
    this.#begin(new RaftLog(base))
  }

  // --- the rules

  #firstBase(): LogBase {
    const { firstVoters } = this.#parts
    const voters = this.#generation.number === 0 ? firstVoters() : []
    return { index: 0, term: 0, voters: { voters, learners: [] } }
  }

  #begin(log: RaftLog): Raft {
    const { self, clock, random } = this.#parts
    const known = { log, state: this.#hard, applied: this.#applied, now: clock.monotonic() }
    const raft = new Raft(self, known, this.#options, random)
    this.#tickedAt = known.now
    // Nothing was heard yet: whoever leads is not disturbed by a question.
    raft.gone(undefined)
    this.#raft = raft
    this.#arm()
    return raft
  }

  /** A newer generation: what is here counts no longer. */
  #forget(generation: Generation): void {
    this.#generation = generation
    this.#hard = { term: 0, vote: undefined }
    this.#epochs = new Epochs()
    this.#applied = 0
    this.#raft = undefined
    this.#copying.clear()
    this.#refuseProposed()
    this.#begin(new RaftLog(this.#firstBase()))
  }

  #tick(): void {
    const raft = this.#raft
    if (raft === undefined || this.#isStopped) return
    const now = this.#parts.clock.monotonic()
    this.#tickedAt = now
    raft.tick(now)
    for (const [store, since] of this.#copying) {
      if (now - since < this.#options.copyMs) continue
      this.#copying.delete(store)
      raft.restored(store, false)
    }
    if (raft.role === 'leader') this.#steer(raft)
    this.#turn()
  }

  /** Brings the voters in line with the stores that there are. */
  #steer(raft: Raft): void {
    if (!raft.mayAct) return
    const { self, stores, copies } = this.#parts
    const there = stores()
    const { voters, learners } = raft.log.voters
    const isLive = (id: string): boolean => there.some(({ store, isLive }) => store === id && isLive)
    const heir = voters.find(id => id !== self && isLive(id))
    if (!isLive(self) && heir !== undefined) return raft.handOver(heir)
    const matches = raft.matches()
    const next = nextVoters({ self, voters, learners, matches, commit: raft.commit }, there, copies())
    if (next !== undefined) raft.changeVoters(next)
  }

  /** Looks at the clock often enough that a sleep of this process is told from a silent leader. */
  #arm(): void {
    if (this.#raft === undefined || this.#isStopped) return
    this.#earliestTimer.set(Math.min(this.#raft.nextAt, this.#tickedAt + this.#raft.patienceMs * 0.4))
  }

  /** One write at a time: what comes meanwhile goes into the next. */
  #turn(): void {
    const raft = this.#raft
    if (raft === undefined || this.#isBusy || this.#isStopped) return
    const output = raft.take()
    // A callback may propose an entry, whose write must not overtake this output.
    this.#isBusy = output !== undefined
    this.#tellLeader(raft.role === 'leader' && !raft.mayAct ? undefined : raft.leader)
    this.#arm()
    if (output === undefined) return
    for (const { to, message } of output.messages) this.#send(to, RAFT_MESSAGE, message)
    for (const to of output.snapshots) this.#sendCopy(to, raft)
    if (output.state !== undefined) this.#hard = output.state
    const isNew = output.state !== undefined || output.entries.length > 0
    if (!isNew) return this.#synced(raft, output)
    this.#parts.disk.write(this.#generation, this.#hard, output).then(
      () => {
        this.#isBusy = false
        if (this.#raft === raft) this.#synced(raft, output)
        else this.#turn()
      },
      (error: unknown) => this.#parts.failed(error),
    )
  }

  /** What is told here may ask for more, which waits until all of the turn is applied. */
  #synced(raft: Raft, output: RaftOutput): void {
    this.#isBusy = true
    for (const { to, message } of output.afterSync) this.#send(to, RAFT_MESSAGE, message)
    for (const [i, entry] of output.committed.entries()) {
      const index = output.committedFrom + i
      this.#applied = index
      const answers = entry.kind === 'data' ? this.#epochs.apply(decode(STEPS, entry.data)) : undefined
      const term = this.#proposed.get(index)
      if (term === undefined) continue
      this.#proposed.delete(index)
      this.#parts.applied(index, term === entry.term ? answers : undefined)
    }
    this.#reads.push(...output.reads)
    const isApplied = ({ index }: { readonly index: number }): boolean => index <= this.#applied
    for (const { read } of this.#reads.filter(isApplied)) this.#parts.confirmed(read)
    this.#reads = this.#reads.filter(each => !isApplied(each))
    raft.synced(output.number)
    this.#compact(raft)
    this.#isBusy = false
    this.#turn()
  }

  #compact(raft: Raft): void {
    const { log } = raft
    if (this.#applied - log.base.index < this.#options.logMax) return
    const base = this.#baseNow(raft)
    this.#parts.disk.compact(base, this.#epochs.encode()).catch(this.#parts.failed)
    raft.applied(base.index)
  }

  #baseNow({ log }: Raft): LogBase {
    const index = this.#applied
    return { index, term: log.termAt(index) ?? log.base.term, voters: log.votersAt(index) }
  }

  #tellLeader(leader: string | undefined): void {
    if (leader === this.#leader) return
    this.#leader = leader
    // Whether what was proposed here has counted is known to the next leader.
    if (leader !== this.#parts.self) this.#refuseProposed()
    this.#parts.ledBy(leader)
  }

  #refuseProposed(): void {
    for (const index of this.#proposed.keys()) this.#parts.applied(index, undefined)
    this.#proposed.clear()
  }

  // --- messages

  /** The generation, whether it is a copy, and the body. */
  #send<T>(to: string, layout: Layout<T>, body: T): void {
    const out = new ByteWriter(256)
    GENERATION.write(out, this.#generation)
    isOne.write(out, Object.is(layout, COPY))
    layout.write(out, body)
    this.#parts.send(to, out.take())
  }

  #sendCopy(to: string, raft: Raft): void {
    this.#copying.set(to, this.#parts.clock.monotonic())
    this.#send(to, COPY, { term: raft.term, base: this.#baseNow(raft), state: this.#epochs.encode() })
  }

  /** It counts once it is on the disk. */
  #receiveCopy(from: string, { term, base, state }: ValueOf<typeof COPY>): void {
    const epochs = Epochs.decode(state)
    const raft = this.#raft ?? this.#begin(new RaftLog(this.#firstBase()))
    // The next copy comes in a while.
    if (this.#isBusy || term < raft.term) return
    if (base.index <= raft.commit) {
      raft.restore(from, term, base)
      return this.#turn()
    }
    this.#isBusy = true
    const hard = term > this.#hard.term ? { term, vote: undefined } : this.#hard
    // Entries that continue the snapshot may be acknowledged, so they must survive a crash.
    const keepsLater = raft.log.termAt(base.index) === base.term
    this.#parts.disk.replace(this.#generation, hard, base, state, keepsLater).then(
      () => {
        this.#isBusy = false
        if (this.#raft !== raft) return this.#turn()
        this.#hard = hard
        this.#epochs = epochs
        this.#applied = base.index
        raft.restore(from, term, base)
        this.#turn()
      },
      (error: unknown) => this.#parts.failed(error),
    )
  }
}

/** A proposed change is over once its place in the log is passed, or a leader of a later term has committed something. */
function merged(a: KnownVoters, b: KnownVoters): KnownVoters {
  if (a.generation !== b.generation) return a.generation > b.generation ? a : b
  const newer = b.index > a.index ? b : a
  const [proposed] = [a, b]
    .flatMap(({ proposed }) => proposed ?? [])
    .filter(({ index, term }) => index > newer.index && term >= (newer.term ?? Number.POSITIVE_INFINITY))
    .sort((x, y) => y.term - x.term || y.index - x.index)
  return { ...newer, proposed }
}

/** Three of the founders, or the one: each store makes the same choice. */
export function firstVotersOf(founders: readonly string[]): readonly string[] {
  return [...founders].sort().slice(0, founders.length >= 3 ? 3 : 1)
}

// --- Which stores of a mesh vote in its group, and the next step there. Three do where there are three (five, if tasks have five copies), else
// one: of two voters neither could go. A successor first gets all that the others have; then the voter that is lost goes, and it comes.

export interface GroupStore {
  readonly store: string
  readonly isLive: boolean
}

interface VotersNow extends Voters {
  readonly self: string
  /** How far each other member has the log. */
  readonly matches: ReadonlyMap<string, number>
  readonly commit: number
}

/**
 * The voters and learners that the leader should ask for; undefined: all is as it should be, or has to wait. `stores`: those of the mesh
 * that are not gone.
 */
function nextVoters(now: VotersNow, stores: readonly GroupStore[], copies: number): Voters | undefined {
  const { voters, learners, self } = now
  const size = stores.length >= 5 && copies >= 5 ? 5 : stores.length >= 3 ? 3 : 1
  const isThere = (id: string): boolean => stores.some(({ store }) => store === id)
  const lost = voters.filter(id => !isThere(id) && id !== self)
  const kept = voters.filter(id => !lost.includes(id))
  const wanted = stores
    .filter(({ store, isLive }) => isLive && !voters.includes(store))
    .map(({ store }) => store)
    // Stores that learn already come first.
    .sort((a, b) => Number(learners.includes(b)) - Number(learners.includes(a)) || (a < b ? -1 : 1))
    .slice(0, Math.max(0, size - kept.length))
  if (wanted.length !== learners.length || wanted.some(id => !learners.includes(id)))
    return { voters, learners: wanted }
  const isReady = (id: string): boolean => (now.matches.get(id) ?? 0) >= now.commit && now.commit > 0
  if (!wanted.every(isReady)) return undefined
  const [gone] = lost
  if (gone !== undefined) return { voters: voters.filter(id => id !== gone), learners }
  if (voters.length > size) {
    const leaves = voters.findLast(id => id !== self)
    return { voters: voters.filter(id => id !== leaves), learners }
  }
  if (wanted.length === 0) return undefined
  // One becomes three in one go.
  const coming = voters.length === 1 ? wanted : wanted.slice(0, 1)
  return { voters: [...voters, ...coming], learners: learners.filter(id => !coming.includes(id)) }
}
