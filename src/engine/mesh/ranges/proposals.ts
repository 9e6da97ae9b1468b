/**
 * Commits changes to at-most-once and exactly-once tasks through Raft before they are applied (docs/internals/raft.md).
 *
 * 1. Propose. The engine changes working copies of the records (engine/store/strict/drafts.ts). The changes are stored in a
 *    write-ahead record, called an intent, and replicated.
 * 2. Commit. Once a write quorum has the intent, one Raft entry marks the intent and its changes as committed.
 * 3. Publish. The owner applies the changes, and drops the intent.
 * 4. Take over. The next owner publishes the committed intents, and drops all others.
 *
 * Invariant: a change ID (writer and sequence number) is never reused. A writer ID with discarded changes is therefore
 * never used in that range again.
 */

import { InvariantError } from '../../../errors.ts'
import { EarliestTimer } from '../../../lib/time/earliest-timer.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { EpochHolder, EpochLifecycle } from '../../../protocols/consensus/epoch-holder.ts'
import { type CommitWatermarks, IMPLIED_MARK } from '../../../protocols/consensus/epochs.ts'
import type { Replication } from '../../../protocols/replication/replication.ts'
import { VersionVector } from '../../../protocols/replication/version-vector.ts'
import type { CommitLog } from '../../runs/commit-log.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import { Proposal, type RangeDrafts } from '../../store/strict/drafts.ts'
import { removeStagedItem } from '../../store/strict/staged-records.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { IntentStore, type ProposedChanges } from './intents.ts'

/**
 * The engine callbacks for the start and end of a tenure, which is the period in which Raft recognizes this node as a
 * range's owner.
 */
export interface TenureHost {
  /** Whether the engine has loaded the records that it needs to finish runs. */
  readonly hasStarted: boolean
  /** Called when strict runs may start in the range. */
  served(range: number): void
  tenureEnded(range: number): void
}

interface ProposalsParts {
  readonly clock: Clock
  readonly store: TaskStore<LiveRun>
  readonly replication: Pick<Replication, 'replica' | 'writerOf'>
  readonly commits: CommitLog
  readonly strict: () => EpochHolder
  readonly host: TenureHost
  /** Returns true if the range's commits are late only because a healthy shared database is slow. */
  readonly needsOnlyTime: (range: number) => boolean
}

interface OpenTenure {
  readonly drafts: RangeDrafts<LiveRun>
  /** The write-ahead records that store each proposal until it is applied. */
  readonly intents: Map<Proposal, readonly LiveRecord[]>
  /** Raft has committed the changes below this number. */
  committedBelow: number
  /** The causal dependencies that the published changes have already listed. */
  declaredCauses: VersionVector
  /** The actors of earlier tenures that still have a commit mark in Raft. */
  earlierActors: readonly string[]
  /** When the range counts as stalled unless a proposal is published, monotonic ms. */
  stallsAt: number
  isStalled: boolean
}

export class Proposals implements EpochLifecycle {
  readonly #parts: ProposalsParts
  readonly #stallTimeoutMs: number
  readonly #intents: IntentStore
  readonly #tenures = new Map<number, OpenTenure>()
  /**
   * The writer IDs that this process uses for Raft-committed changes. All ranges use them in the same order, which
   * keeps the number of IDs small.
   */
  readonly #actors: number[] = []
  /** For each range, the index of its latest actor and the number of that actor's next change. */
  readonly #actorByRange = new Map<number, { readonly index: number; nextN: number }>()
  readonly #tenuresToPublish = new Set<OpenTenure>()
  /** The ranges to check for stored proposals that other owners left behind. */
  readonly #rangesToSweep = new Set<number>()
  readonly #timer: EarliestTimer

  /** `stallTimeoutMs` is how long a proposal may wait before its range counts as stalled. */
  constructor(parts: ProposalsParts, stallTimeoutMs: number) {
    this.#parts = parts
    this.#stallTimeoutMs = stallTimeoutMs
    this.#intents = new IntentStore(parts.store)
    this.#timer = new EarliestTimer(parts.clock, () => this.#markStalledRanges())
  }

  /** Whether any proposal is still waiting to be published or discarded. */
  get isBusy(): boolean {
    if (this.#parts.store.mesh.drafts.hasFailures) return true
    return [...this.#tenures.values()].some(({ drafts }) => drafts.hasPending)
  }

  isStalled(range: number): boolean {
    return this.#tenures.get(range)?.isStalled === true
  }

  begin(range: number, epoch: number, marks: CommitWatermarks): boolean {
    const { store, replication, host } = this.#parts
    const open = this.#tenures.get(range)
    if (open !== undefined)
      throw new InvariantError(
        `epoch ${epoch} of range ${range} began before epoch ${open.drafts.epoch} had ended`,
      )
    const replica = replication.writerOf(range)
    if (!host.hasStarted || !this.#intents.catchUp(replica, marks)) return false
    const actor = this.#actorFor(range, replica.applied)
    this.#tenures.set(range, {
      drafts: store.mesh.drafts.open(range, epoch, actor, replica.applied.of(actor) + 1),
      intents: new Map(),
      committedBelow: 0,
      declaredCauses: VersionVector.EMPTY,
      earlierActors: [...marks.keys()],
      stallsAt: Number.POSITIVE_INFINITY,
      isStalled: false,
    })
    this.#rangesToSweep.add(range)
    host.served(range)
    return true
  }

  storedMarks(range: number, marks: CommitWatermarks): CommitWatermarks | undefined {
    return this.#intents.storedMarks(this.#parts.replication.writerOf(range), marks)
  }

  /**
   * Chooses the writer ID for a new ownership term. The previous ID is reused if all its changes were applied, so that
   * the version vector does not grow with each term.
   */
  #actorFor(range: number, applied: VersionVector): number {
    let { index = 0, nextN = 1 } = this.#actorByRange.get(range) ?? {}
    const last = this.#actors[index]
    if (last !== undefined && applied.of(last) + 1 !== nextN) [index, nextN] = [index + 1, 1]
    this.#actorByRange.set(range, { index, nextN })
    this.#actors[index] ??= this.#parts.store.mesh.newActor()
    return this.#actors[index] as number
  }

  end(range: number): void {
    const { store, host } = this.#parts
    const tenure = this.#tenureOf(range)
    this.#tenures.delete(range)
    store.mesh.drafts.close(tenure.drafts)
    // Delete the proposals that were never submitted to Raft, because they can no longer commit.
    for (const [{ isSubmitted }, parts] of tenure.intents)
      if (!isSubmitted) tenure.drafts.after(() => this.#dropUnsubmittedProposal(range, parts))
    host.tenureEnded(range)
  }

  #tenureOf(range: number): OpenTenure {
    const tenure = this.#tenures.get(range)
    if (tenure === undefined)
      throw new InvariantError(
        `the proposals of range ${range} were used while this node does not hold its epoch`,
      )
    return tenure
  }

  #dropUnsubmittedProposal(range: number, parts: readonly LiveRecord[]): void {
    const { store, replication } = this.#parts
    if (replication.replica(range)?.acceptsOutcomes === true) removeStagedItem(store, parts)
  }

  /**
   * Called when a write-ahead record arrives for the range. Schedules a check for proposals that another owner left
   * behind.
   */
  noticeStaged(range: number): void {
    if (this.#tenures.has(range)) this.#rangesToSweep.add(range)
  }

  /** Publishes committed proposals. Runs first at the end of a turn, so that the later steps see the result. */
  settle(): void {
    const { store } = this.#parts
    for (const tenure of this.#tenuresToPublish) {
      this.#tenuresToPublish.delete(tenure)
      this.#publish(tenure)
    }
    store.mesh.drafts.reportFailures()
  }

  /** Proposes the changes of this turn. Runs last at the end of a turn. */
  flush(): void {
    for (const range of this.#rangesToSweep) this.#sweep(range)
    const { rangesWithWork } = this.#parts.store.mesh.drafts
    if (rangesWithWork.size === 0) return
    const all = [...rangesWithWork]
    rangesWithWork.clear()
    for (const { range, isOpen } of all) if (isOpen) this.#propose(this.#tenureOf(range))
  }

  stop(): void {
    this.#timer.stop()
  }

  #sweep(range: number): void {
    this.#rangesToSweep.delete(range)
    const tenure = this.#tenures.get(range)
    if (tenure === undefined) return
    this.#intents.dropBefore(range, tenure.drafts.epoch)
    this.#parts.strict().noticeEpoch(range, this.#intents.latestEpoch(range))
  }

  #propose(tenure: OpenTenure): void {
    const { drafts } = tenure
    const { range, epoch, current: proposal, sealedProposals: sealed } = drafts
    const last = sealed.at(-1)
    if (proposal.count === 0) {
      const waiters = proposal.waiters.splice(0)
      if (waiters.length > 0) this.#parts.store.mesh.drafts.markHasWork(drafts)
      for (const waiter of waiters)
        if (last === undefined) waiter.done('committed')
        else last.waiters.push(waiter)
      return
    }
    // Wait while the previous proposal is still replicating. Changes accumulate meanwhile, so batches grow with the
    // load.
    if (last?.isSubmitted === false) return
    if (last === undefined) this.#resetStallTimer(tenure)
    drafts.current = new Proposal(drafts.nextN)
    sealed.push(proposal)
    const numbering = this.#actorByRange.get(range)
    if (numbering?.nextN !== proposal.n)
      throw new InvariantError(
        `a proposal in epoch ${epoch} of range ${range} starts at change ${proposal.n}, but the next unused number is ${numbering?.nextN}`,
      )
    numbering.nextN = drafts.nextN
    // The published changes depend on their intent, whichever owner publishes them.
    this.#parts.replication.writerOf(range).dependOn(proposal.dependencies)
    const parts = this.#intents.write(range, epoch, changesIn(drafts, proposal), this.#parts.clock.now())
    tenure.intents.set(proposal, parts)
    // The tenure's first published change depends on all earlier commits, and every later intent depends on that change.
    // The mark of such an intent therefore replaces the earlier marks, which would otherwise grow with every restart.
    const impliedActors = tenure.declaredCauses === VersionVector.EMPTY ? [] : tenure.earlierActors
    this.#commit(tenure, proposal, parts.at(-1) as LiveRecord, impliedActors)
  }

  /**
   * Waits until the proposal's write-ahead record (`intent`) is replicated, and then commits it through Raft. In the
   * other order, one lost disk could leave the next owner waiting for a committed record that no longer exists.
   */
  #commit(
    tenure: OpenTenure,
    proposal: Proposal,
    intent: LiveRecord,
    impliedActors: readonly string[],
  ): void {
    const { commits, store, strict } = this.#parts
    const { drafts } = tenure
    const { range, epoch, writer } = drafts
    commits.committed(commits.position(intent), error => {
      if (!drafts.isOpen) return
      if (error !== undefined) return this.#commit(tenure, proposal, intent, impliedActors)
      const below = proposal.n + proposal.count
      const marks = new Map<string, number>([
        ...impliedActors.map(name => [name, IMPLIED_MARK] as const),
        [store.actors.nameOf(intent.actor), intent.definedN],
        [store.actors.nameOf(writer.actor), below - 1],
      ])
      const committed = (): void => {
        tenure.committedBelow = Math.max(tenure.committedBelow, below)
        if (impliedActors.length > 0) tenure.earlierActors = []
        this.#tenuresToPublish.add(tenure)
      }
      proposal.isSubmitted = true
      strict().commit({ range, epoch, marks, committed })
      store.mesh.drafts.markHasWork(drafts)
    })
  }

  #publish(tenure: OpenTenure): void {
    const { store, replication, strict, host } = this.#parts
    const { drafts, committedBelow } = tenure
    const { range, sealedProposals: sealed, writer } = drafts
    if (!drafts.isOpen) return
    const replica = replication.writerOf(range)
    while (drafts.isOpen && drafts.firstPendingChange < committedBelow) {
      const proposal = sealed[0] ?? drafts.current
      assertCommitted(tenure, proposal)
      const changes = changesIn(drafts, proposal)
      // If the changes are already applied, a later owner must have applied them. This node's ownership is then
      // outdated and must be renewed.
      if (replica.applied.of(writer.actor) >= proposal.n || replica.activeCopies.covers(changes))
        return strict().renew(range)
      this.#intents.publish(replica, changes, tenure.declaredCauses)
      tenure.declaredCauses = replica.applied
      sealed.shift()
      store.mesh.drafts.forgetRequests(proposal)
      removeStagedItem(store, tenure.intents.get(proposal) ?? [])
      tenure.intents.delete(proposal)
      this.#resetStallTimer(tenure)
      if (tenure.isStalled) host.served(range)
      tenure.isStalled = false
      for (const { done } of proposal.waiters) done('committed')
      proposal.release()
    }
  }

  #resetStallTimer(tenure: OpenTenure): void {
    tenure.stallsAt = this.#parts.clock.monotonic() + this.#stallTimeoutMs
    this.#timer.fireBy(tenure.stallsAt)
  }

  /**
   * Marks ranges whose proposals are overdue as stalled, and releases the callers that cannot wait. The proposals stay
   * pending, because Raft may have accepted them.
   */
  #markStalledRanges(): void {
    const now = this.#parts.clock.monotonic()
    for (const tenure of this.#tenures.values()) {
      const { sealedProposals: sealed, current } = tenure.drafts
      if (sealed.length === 0) continue
      if (tenure.stallsAt > now) {
        this.#timer.fireBy(tenure.stallsAt)
        continue
      }
      tenure.isStalled = true
      this.#resetStallTimer(tenure)
      // A run that gave up its claim would wait just as long for the next one, and would never start.
      if (this.#parts.needsOnlyTime(tenure.drafts.range)) continue
      for (const proposal of [...sealed, current]) {
        const { waiters } = proposal
        proposal.waiters = waiters.filter(({ isImpatient }) => !isImpatient)
        for (const { done, isImpatient } of waiters) if (isImpatient) done('stalled')
      }
    }
  }
}

function assertCommitted({ drafts, committedBelow }: OpenTenure, { n, count, isSubmitted }: Proposal): void {
  if (!isSubmitted || n + count > committedBelow)
    throw new InvariantError(
      `changes ${n} to ${n + count - 1} in epoch ${drafts.epoch} of range ${drafts.range} were about to be applied without a Raft commit (submitted: ${isSubmitted}, last committed change: ${committedBelow - 1})`,
    )
}

function changesIn({ writer }: RangeDrafts<LiveRun>, { n, count, out }: Proposal): ProposedChanges {
  return { actor: writer.actor, n, count, bytes: out.view() }
}
