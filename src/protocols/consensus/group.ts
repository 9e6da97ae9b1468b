/**
 * Connects the Raft algorithm in raft/ to this member's disk, network and clock. It applies committed entries to the
 * epochs in order, and periodically compacts the log.
 *
 * The group exists from bootstrap, so its voters track membership changes and losing a founder is harmless. An unused
 * group goes idle (protocols/consensus/raft/raft.ts) and sends only a few messages per minute.
 */

import { ByteReader, ByteWriter } from '../../lib/bytes.ts'
import {
  decode,
  type Layout,
  lenBytes,
  lenientBool,
  struct,
  type ValueOf,
  varuint,
} from '../../lib/layout.ts'
import { EarliestTimer } from '../../lib/time/earliest-timer.ts'
import type { KnownVoters } from '../../model/wire/calls/peers.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import { EPOCH_STEPS_LAYOUT, type EpochResult, type EpochStep, Epochs } from './epochs.ts'
import {
  compareGenerations,
  FIRST_GENERATION,
  GENERATION,
  GENERATION_BYTES,
  type Generation,
  type RaftStorage,
} from './group-disk.ts'
import { RaftLog } from './raft/log.ts'
import { LOG_BASE_LAYOUT, type LogBase, RAFT_MESSAGE } from './raft/messages.ts'
import type { HardState, RaftOutput } from './raft/output.ts'
import { ForkError, Raft, type RaftOptions } from './raft/raft.ts'
import { type GroupMember, isAtTarget, nextVoterStep, targetVoters } from './voter-selection.ts'

export interface GroupOptions extends RaftOptions {
  /**
   * Number of applied entries that triggers compaction. A higher value lets more members catch up without a snapshot,
   * but slows startup.
   */
  readonly logMax: number
  /** Time after which an unacknowledged snapshot is resent. */
  readonly copyMs: number
}

interface GroupParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly random: Random
  readonly disk: RaftStorage
  /** This member's ID. */
  readonly self: string
  /** All members of the mesh. */
  readonly stores: () => readonly GroupMember[]
  /** The number of replicas per range. */
  readonly copies: () => number
  /** The initial voters. All members derive the same list from the bootstrap decision. */
  readonly firstVoters: () => readonly string[]
  readonly send: (store: string, bytes: Uint8Array) => void
  /**
   * Called when this member's proposal at `index` is applied. `answers` is undefined if the entry was overwritten or
   * leadership was lost.
   */
  readonly applied: (index: number, answers: readonly EpochResult[] | undefined) => void
  /** Called when a quorum has confirmed that this member was still the leader when the read began. */
  readonly confirmed: (read: number) => void
  /** Called when the leader changes, with undefined if there is no leader. */
  readonly leaderChanged: (store: string | undefined) => void
  /** Called when this member's log has a new configuration, and again when that configuration is committed. */
  readonly votersChanged: () => void
  /** True if all members write to one database, and this member's writes do not fail. */
  readonly hasHealthyDatabase: () => boolean
  /** Called for each message that reveals a conflict between this member's log and a leader's log. */
  readonly forked: () => void
  readonly failed: (error: unknown) => void
}

const STATE_BYTES_MAX = 64 * 1024 * 1024
export const SNAPSHOT = struct({ term: varuint, base: LOG_BASE_LAYOUT, state: lenBytes(STATE_BYTES_MAX) })
/** Recovery advances every epoch by this amount, because the latest epochs may have been lost. */
const RECOVERY_EPOCH_GAP = 1000

export class Group {
  readonly #parts: GroupParts
  readonly #options: GroupOptions
  readonly #earliestTimer: EarliestTimer
  #generation: Generation = FIRST_GENERATION
  #raft: Raft | undefined
  #epochs = new Epochs()
  #hardState: HardState = { term: 0, vote: undefined }
  #appliedIndex = 0
  #leader: string | undefined
  /** The term of each of this member's pending proposals, by log index. */
  readonly #proposalTermByIndex = new Map<number, number>()
  /** Confirmed reads that wait until the log is applied up to `index`. */
  #reads: Array<{ readonly read: number; readonly index: number }> = []
  /** Send time of each unacknowledged snapshot, by member. */
  readonly #snapshotSentAt = new Map<string, number>()
  #reportedVoters: KnownVoters | undefined
  /** Identifies the state of the log that `votersChanged` last reported. */
  #notifiedConfiguration = ''
  /** True while the leader has further voter changes to make. */
  #isReconfiguring = false
  /** True once the persisted state is loaded. */
  #isOpen = false
  #opening: Promise<void> | undefined
  #compaction: Promise<void> = Promise.resolve()
  #isWakePending = false
  #isProcessingOutput = false
  #tickedAt = Number.NEGATIVE_INFINITY
  #isStopped = false

  constructor(parts: GroupParts, options: GroupOptions) {
    this.#parts = parts
    this.#options = options
    this.#earliestTimer = new EarliestTimer(parts.clock, () => this.#tick())
  }

  /** Loads the persisted state. No message may be sent until this completes. */
  open(): Promise<void> {
    this.#opening ??= this.#open()
    return this.#opening
  }

  async #open(): Promise<void> {
    const stored = await this.#parts.disk.load()
    this.#isOpen = true
    if (this.#isStopped) return
    if (stored === undefined) {
      if (this.#isWakePending) this.wake()
      return
    }
    this.#generation = stored.generation
    this.#hardState = stored.hard
    if (stored.state !== undefined) this.#epochs = Epochs.decode(stored.state)
    const base = stored.base ?? this.#initialLogBase()
    this.#appliedIndex = base.index
    this.#startRaft(new RaftLog(base, stored.entries))
  }

  /**
   * True if the mesh is known to have used strict tasks. Unapplied entries count too, because after a restart they are
   * not yet known to be committed.
   */
  get isUsed(): boolean {
    return (
      this.#epochs.size > 0 ||
      this.#raft?.log.from(this.#appliedIndex + 1).some(({ kind }) => kind === 'data') === true
    )
  }

  /** The leader, if this member knows it. */
  get leader(): string | undefined {
    return this.#raft?.leader
  }

  get isReadyLeader(): boolean {
    return this.#raft?.isReadyLeader === true
  }

  get voters(): readonly string[] {
    return this.known.voters
  }

  /** The latest known voters. Includes reports from peers, which are the only source for members outside the group. */
  get known(): KnownVoters {
    const log = this.#raft?.log ?? new RaftLog(this.#initialLogBase())
    const entryAt = (index: number) => ({
      index,
      term: log.termAt(index) ?? 0,
      voters: log.votersAt(index).voters,
    })
    const isProposed = log.changedAt > this.#appliedIndex && log.voters.voters.includes(this.#parts.self)
    const proposed = isProposed ? entryAt(log.changedAt) : undefined
    const own = { generation: this.#generation.number, ...entryAt(this.#appliedIndex), proposed }
    return this.#reportedVoters === undefined ? own : mergeKnownVoters(own, this.#reportedVoters)
  }

  learn(reported: KnownVoters): void {
    this.#reportedVoters =
      this.#reportedVoters === undefined ? reported : mergeKnownVoters(this.#reportedVoters, reported)
    const { generation, index, voters } = this.#reportedVoters
    if (generation !== this.#generation.number || voters.includes(this.#parts.self)) return
    this.#raftWithCurrentTime()?.reportRemoval(index)
    this.#processOutput()
  }

  /**
   * If too few voters are live to elect a leader, lists the unreachable (`away`) and live (`left`) voters. Otherwise
   * undefined.
   */
  get missingQuorum(): { readonly away: readonly string[]; readonly left: readonly string[] } | undefined {
    const { voters, proposed } = this.known
    const live = new Set(this.#parts.stores().flatMap(({ store, isLive }) => (isLive ? store : [])))
    return [voters, proposed?.voters ?? voters]
      .map(list => ({ away: list.filter(id => !live.has(id)), left: list.filter(id => live.has(id)) }))
      .find(({ away, left }) => away.length >= Math.max(1, left.length))
  }

  get isVoter(): boolean {
    return this.voters.includes(this.#parts.self)
  }

  /** True if too few voters remain in the mesh for a quorum. Only `recover` can then restore the group. */
  get needsRecovery(): boolean {
    const known = this.known
    const { voters } = known.proposed ?? known
    return 2 * this.#parts.stores().filter(({ store }) => voters.includes(store)).length <= voters.length
  }

  /** True while the group needs this member to keep running, although the member is stopping or leaving. */
  get awaitsHandover(): boolean {
    const members = this.#parts.stores()
    const own = members.find(({ store }) => store === this.#parts.self)
    if (own?.retirement === undefined || members.length === 1) return false
    const { voters, proposed } = this.known
    if (![...voters, ...(proposed?.voters ?? [])].includes(own.store)) return false
    if (own.retirement === 'leaving') return !this.needsRecovery
    const hasSuccessor = members.some(({ isLive, retirement }) => isLive && retirement === undefined)
    if (!hasSuccessor || this.missingQuorum !== undefined) return false
    const state = { voters, learners: [], leader: this.leader, members, replicas: this.#parts.copies() }
    return proposed !== undefined || !isAtTarget(state, targetVoters(state))
  }

  /** Starts the group or ends its idle mode. Called for each request, and when the member joins a mesh. */
  wake(): void {
    if (this.#isStopped) return
    if (this.#raft !== undefined) {
      this.#raftWithCurrentTime()?.wake()
      return this.#scheduleTick()
    }
    if (!this.#isOpen) {
      this.#isWakePending = true
      this.open().catch(this.#parts.failed)
      return
    }
    if (!this.isVoter) return
    this.#startRaft(new RaftLog(this.#initialLogBase()))
  }

  /**
   * Proposes an entry. `onAccepted` receives the log index that `applied` will report. It is not called if this member
   * is not the leader or is transferring leadership.
   */
  propose(steps: Uint8Array, onAccepted: (index: number) => void): void {
    const raft = this.#raftWithCurrentTime()
    if (raft === undefined || !raft.isReadyLeader) return
    const index = raft.propose(steps)
    if (index === undefined) return
    this.#proposalTermByIndex.set(index, raft.term)
    onAccepted(index)
    this.#processOutput()
  }

  /**
   * Starts a linearizable read. `onAccepted` receives the number that `confirmed` will report. It is not called if this
   * member is not the leader.
   */
  read(onAccepted: (read: number) => void): void {
    const read = this.#raftWithCurrentTime()?.read()
    if (read === undefined) return
    onAccepted(read)
    this.#processOutput()
  }

  /** Evaluates read-only steps against the locally applied state. */
  evaluateReads(steps: readonly EpochStep[]): EpochResult[] {
    return this.#epochs.apply(steps.filter(({ kind }) => kind === 'look'))
  }

  /** Call when the set of live members, or of members that support Raft, changes. */
  viewChanged(): void {
    const raft = this.#raftWithCurrentTime()
    if (raft === undefined || this.#isStopped) return
    for (const { store, isLive } of this.#parts.stores()) if (!isLive) raft.reportUnreachable(store)
    // If there is no leader, campaign soon, because more voters may now be reachable.
    raft.reportUnreachable(undefined)
    if (raft.role === 'leader') this.#reconcileVoters(raft)
    this.#processOutput()
  }

  /** Returns the Raft instance after advancing its clock. */
  #raftWithCurrentTime(): Raft | undefined {
    this.#raft?.advanceTime(this.#parts.clock.monotonic())
    return this.#raft
  }

  receive(from: string, bytes: Uint8Array): void {
    if (this.#isStopped) return
    // Dropping the message is safe, because the sender retransmits.
    if (!this.#isOpen) return this.wake()
    const reader = new ByteReader(bytes)
    const generation = GENERATION.read(reader)
    const order = compareGenerations(generation, this.#generation)
    if (order < 0) return
    if (order > 0) this.#adoptGeneration(generation)
    if (lenientBool.read(reader)) return this.#receiveSnapshot(from, SNAPSHOT.read(reader))
    const message = RAFT_MESSAGE.read(reader)
    const raft = this.#raftWithCurrentTime() ?? this.#startRaft(new RaftLog(this.#initialLogBase()))
    if (message.type === 'ack' && this.#snapshotSentAt.delete(from)) raft.restored(from, true)
    try {
      raft.receive(from, message)
    } catch (error) {
      if (!(error instanceof ForkError)) throw error
      this.#reloadAfterFork()
      return this.#parts.forked()
    }
    if (this.#isReconfiguring) this.#reconcileVoters(raft)
    this.#processOutput()
  }

  stop(): void {
    this.#isStopped = true
    this.#earliestTimer.cancel()
  }

  /**
   * Recovers from the loss of a voter majority. Starts a new generation from this member's state, with this member as
   * the only voter. Entries that only the lost voters had are discarded.
   *
   * A member that has never been a voter knows no epochs. The first `rangeCount` ranges therefore get a minimum epoch,
   * which keeps their fencing tokens increasing.
   */
  async recover(rangeCount = 0): Promise<void> {
    await this.open()
    const id = Buffer.from(Array.from({ length: GENERATION_BYTES }, () => this.#parts.random.float() * 256))
    const generation = { number: this.known.generation + 1, id: id.toString('hex') }
    const epochs = Epochs.decode(this.#epochs.encode())
    const log = this.#raft?.log
    // Apply the remaining entries too, because they may have been committed without this member's knowledge.
    for (const entry of log?.from(this.#appliedIndex + 1) ?? [])
      if (entry.kind === 'data') epochs.apply(decode(EPOCH_STEPS_LAYOUT, entry.data))
    epochs.revokeAll(RECOVERY_EPOCH_GAP)
    epochs.raiseAll(rangeCount, generation.number * RECOVERY_EPOCH_GAP)
    const voters = { voters: [this.#parts.self], learners: [] }
    const base = { index: (log?.last ?? 0) + 1, term: this.#hardState.term + 1, voters }
    const hard = { term: base.term, vote: undefined }
    // Stop handling messages until the new state is on disk.
    this.#raft = undefined
    this.#isOpen = false
    await this.#parts.disk.replace(generation, hard, base, epochs.encode())
    this.#isOpen = true
    this.#generation = generation
    this.#hardState = hard
    this.#epochs = epochs
    this.#appliedIndex = base.index
    this.#startRaft(new RaftLog(base))
  }

  // --- Driving the Raft state machine

  #initialLogBase(): LogBase {
    const { firstVoters } = this.#parts
    const voters = this.#generation.number === 0 ? firstVoters() : []
    return { index: 0, term: 0, voters: { voters, learners: [] } }
  }

  #startRaft(log: RaftLog): Raft {
    const { self, clock, random } = this.#parts
    const known = { log, state: this.#hardState, applied: this.#appliedIndex, now: clock.monotonic() }
    const raft = new Raft(self, known, this.#options, random)
    this.#tickedAt = known.now
    // No leader is known yet, so campaign soon. The pre-vote does not disrupt an existing leader.
    raft.reportUnreachable(undefined)
    this.#raft = raft
    this.#scheduleTick()
    return raft
  }

  /** Discards the local state and joins a newer generation. */
  #adoptGeneration(generation: Generation): void {
    this.#generation = generation
    this.#hardState = { term: 0, vote: undefined }
    this.#discardRaft()
    this.#startRaft(new RaftLog(this.#initialLogBase()))
  }

  /**
   * Restarts Raft from the disk. The commit index is not stored, so the leader can then overwrite the conflicting entries.
   * The term, the vote and the common entries remain.
   */
  #reloadAfterFork(): void {
    // The leader resends its message, so the reload can wait until no write is in flight.
    if (this.#isProcessingOutput) return
    this.#isOpen = false
    this.#opening = this.#compaction.then(() => this.#open())
    this.#opening.catch(this.#parts.failed)
    this.#reportedVoters = undefined
    this.#discardRaft()
  }

  #discardRaft(): void {
    this.#epochs = new Epochs()
    this.#appliedIndex = 0
    this.#raft = undefined
    this.#reads = []
    this.#snapshotSentAt.clear()
    this.#rejectProposals()
  }

  #tick(): void {
    const raft = this.#raft
    if (raft === undefined || this.#isStopped) return
    const now = this.#parts.clock.monotonic()
    this.#tickedAt = now
    // A member with its own slow disk stays silent, so that the others replace it. On a shared database, they are as slow.
    if (this.#isProcessingOutput && this.#parts.hasHealthyDatabase()) return this.#keepAlive(raft, now)
    raft.tick(now)
    for (const [store, since] of this.#snapshotSentAt) {
      if (now - since < this.#options.copyMs) continue
      this.#snapshotSentAt.delete(store)
      raft.restored(store, false)
    }
    if (raft.role === 'leader') this.#reconcileVoters(raft)
    this.#processOutput()
  }

  /** Replaces a tick while a write holds back Raft's output. */
  #keepAlive(raft: Raft, now: number): void {
    for (const { to, message } of raft.tickDuringWrite(now)) this.#send(to, RAFT_MESSAGE, message)
    this.#earliestTimer.set(now + this.#options.heartbeatMs)
  }

  /** Adjusts the voters to the current mesh membership. */
  #reconcileVoters(raft: Raft): void {
    this.#isReconfiguring = raft.role === 'leader'
    if (!raft.isReadyLeader || raft.isTransferring || raft.log.changedAt > raft.commit) return
    const { self, stores, copies } = this.#parts
    const state = { ...raft.log.voters, leader: self, members: stores(), replicas: copies() }
    const target = targetVoters(state)
    this.#isReconfiguring = !isAtTarget(state, target)
    if (!this.#isReconfiguring) return
    const matches = raft.matches()
    // Under load, a distant member is always behind the commit index. It only needs the latest configuration.
    const step = nextVoterStep(state, target, id => (matches.get(id) ?? 0) >= Math.max(1, raft.log.changedAt))
    if (step === undefined) return
    if ('change' in step) raft.changeVoters(step.change)
    else raft.transferLeadership(step.transferTo)
  }

  /** Schedules ticks often enough to distinguish a suspension of this process from a silent leader. */
  #scheduleTick(): void {
    if (this.#raft === undefined || this.#isStopped) return
    if (this.#raft.nextAt === Number.POSITIVE_INFINITY) return this.#earliestTimer.cancel()
    this.#earliestTimer.set(Math.min(this.#raft.nextAt, this.#tickedAt + this.#raft.leaderTimeoutMs * 0.4))
  }

  /**
   * Sends and persists Raft's pending output. Only one write is in flight, and later output is batched into the next
   * write.
   */
  #processOutput(): void {
    const raft = this.#raft
    if (raft === undefined || this.#isProcessingOutput || this.#isStopped) return
    const output = raft.take()
    // A callback may propose an entry, whose write must not overtake this output.
    this.#isProcessingOutput = output !== undefined
    this.#notifyLeaderChange(raft.role === 'leader' && !raft.isReadyLeader ? undefined : raft.leader)
    this.#scheduleTick()
    if (output === undefined) return
    for (const { to, message } of output.messages) this.#send(to, RAFT_MESSAGE, message)
    for (const to of output.snapshots) this.#sendSnapshot(to, raft)
    if (output.state !== undefined) this.#hardState = output.state
    const isNew = output.state !== undefined || output.entries.length > 0
    if (!isNew) return this.#onSynced(raft, output)
    this.#parts.disk.write(this.#generation, this.#hardState, output).then(
      () => {
        this.#isProcessingOutput = false
        if (this.#raft === raft) this.#onSynced(raft, output)
        else this.#processOutput()
      },
      (error: unknown) => this.#parts.failed(error),
    )
  }

  /**
   * Completes an output after its sync. Callbacks may submit new requests, which wait until the whole output is
   * applied.
   */
  #onSynced(raft: Raft, output: RaftOutput): void {
    this.#isProcessingOutput = true
    for (const { to, message } of output.afterSync) this.#send(to, RAFT_MESSAGE, message)
    for (const [i, entry] of output.committed.entries()) {
      const index = output.committedFrom + i
      this.#appliedIndex = index
      const answers =
        entry.kind === 'data' ? this.#epochs.apply(decode(EPOCH_STEPS_LAYOUT, entry.data)) : undefined
      const term = this.#proposalTermByIndex.get(index)
      if (term === undefined) continue
      this.#proposalTermByIndex.delete(index)
      this.#parts.applied(index, term === entry.term ? answers : undefined)
    }
    this.#reads.push(...output.reads)
    const isApplied = ({ index }: { readonly index: number }): boolean => index <= this.#appliedIndex
    for (const { read } of this.#reads.filter(isApplied)) this.#parts.confirmed(read)
    this.#reads = this.#reads.filter(each => !isApplied(each))
    raft.synced(output.number)
    this.#compact(raft)
    this.#notifyVoterChange(raft)
    this.#isProcessingOutput = false
    this.#processOutput()
  }

  #compact(raft: Raft): void {
    const { log } = raft
    if (this.#appliedIndex - log.base.index < this.#options.logMax) return
    const base = this.#appliedLogBase(raft)
    this.#compaction = this.#parts.disk.compact(base, this.#epochs.encode()).catch(this.#parts.failed)
    raft.applied(base.index)
  }

  #appliedLogBase({ log }: Raft): LogBase {
    const index = this.#appliedIndex
    return { index, term: log.termAt(index) ?? log.base.term, voters: log.votersAt(index) }
  }

  #notifyLeaderChange(leader: string | undefined): void {
    if (leader === this.#leader) return
    this.#leader = leader
    // Only the next leader knows whether the pending proposals were committed, so requesters must retry there.
    if (leader !== this.#parts.self) this.#rejectProposals()
    this.#parts.leaderChanged(leader)
  }

  #notifyVoterChange(raft: Raft): void {
    const { changedAt } = raft.log
    // The term is included because a commit in a new term voids the uncommitted changes of earlier terms.
    const term = raft.log.termAt(this.#appliedIndex)
    const configuration = `${this.#generation.number} ${term} ${changedAt} ${changedAt > this.#appliedIndex}`
    if (configuration === this.#notifiedConfiguration) return
    this.#notifiedConfiguration = configuration
    this.#parts.votersChanged()
    this.#reconcileVoters(raft)
  }

  #rejectProposals(): void {
    for (const index of this.#proposalTermByIndex.keys()) this.#parts.applied(index, undefined)
    this.#proposalTermByIndex.clear()
  }

  // --- Messages

  /** A message consists of the generation, a flag that marks snapshots, and the body. */
  #send<T>(to: string, layout: Layout<T>, body: T): void {
    const out = new ByteWriter(256)
    GENERATION.write(out, this.#generation)
    lenientBool.write(out, Object.is(layout, SNAPSHOT))
    layout.write(out, body)
    this.#parts.send(to, out.take())
  }

  #sendSnapshot(to: string, raft: Raft): void {
    this.#snapshotSentAt.set(to, this.#parts.clock.monotonic())
    this.#send(to, SNAPSHOT, {
      term: raft.term,
      base: this.#appliedLogBase(raft),
      state: this.#epochs.encode(),
    })
  }

  /** Installs a snapshot. It takes effect only after it is synced. */
  #receiveSnapshot(from: string, { term, base, state }: ValueOf<typeof SNAPSHOT>): void {
    const epochs = Epochs.decode(state)
    const raft = this.#raftWithCurrentTime() ?? this.#startRaft(new RaftLog(this.#initialLogBase()))
    // Dropping the snapshot is safe, because the leader resends it after a timeout.
    if (this.#isProcessingOutput || term < raft.term) return
    if (base.index <= raft.commit) {
      raft.restore(from, term, base)
      return this.#processOutput()
    }
    this.#isProcessingOutput = true
    const hard = term > this.#hardState.term ? { term, vote: undefined } : this.#hardState
    // Entries that continue the snapshot may be acknowledged, so they must survive a crash.
    const keepsLater = raft.log.termAt(base.index) === base.term
    this.#parts.disk.replace(this.#generation, hard, base, state, keepsLater).then(
      () => {
        this.#isProcessingOutput = false
        if (this.#raft !== raft) return this.#processOutput()
        this.#hardState = hard
        this.#epochs = epochs
        this.#appliedIndex = base.index
        raft.restore(from, term, base)
        this.#processOutput()
      },
      (error: unknown) => this.#parts.failed(error),
    )
  }
}

/**
 * Merges two voter reports. A proposed change is dropped once its index has been applied, or an entry of a later term
 * has been committed.
 */
function mergeKnownVoters(a: KnownVoters, b: KnownVoters): KnownVoters {
  if (a.generation !== b.generation) return a.generation > b.generation ? a : b
  const newer = b.index > a.index ? b : a
  const [proposed] = [a, b]
    .flatMap(({ proposed }) => proposed ?? [])
    .filter(({ index, term }) => index > newer.index && term >= (newer.term ?? Number.POSITIVE_INFINITY))
    .sort((x, y) => y.term - x.term || y.index - x.index)
  return { ...newer, proposed }
}
