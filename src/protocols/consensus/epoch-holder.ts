/**
 * Acquires the epochs of the ranges that this node owns, and asks Raft to commit changes under them. An epoch is a
 * numbered, exclusive right to change a range's strict (at-most-once and exactly-once) tasks. See epochs.ts.
 *
 * A node may change those tasks while it owns the range, holds its epoch, and has applied everything that earlier
 * epochs committed. That period is called a tenure. Outside a tenure, strict tasks wait, and calls about them are
 * rejected so that they are retried.
 *
 * Invariant: an epoch has at most one tenure. A node that ends a tenure acquires a new epoch, which determines whether
 * its open proposals were committed.
 */

import { type CarillonError, InvariantError } from '../../errors.ts'
import { RANGES_MAX } from '../../lib/hash.ts'
import { EarliestTimer } from '../../lib/time/earliest-timer.ts'
import { TaskUnavailableError } from '../../model/wire/task-unavailable-error.ts'
import type { Clock } from '../../ports/clock.ts'
import type { EpochService } from './epoch-service.ts'
import { type CommitWatermarks, type EpochResult, type EpochStep, IMPLIED_MARK } from './epochs.ts'

export interface EpochLifecycle {
  /**
   * Starts serving the range's strict tasks if this node has applied all committed changes, which `marks` identifies.
   * Otherwise returns false, and is called again after each turn.
   */
  begin(range: number, epoch: number, marks: CommitWatermarks): boolean
  /**
   * Lowers `marks` to the changes that this node has applied or can publish. Returns undefined while that is unknown.
   */
  storedMarks(range: number, marks: CommitWatermarks): CommitWatermarks | undefined
  end(range: number): void
  /** A proposal has waited too long for its commit, so no new work should start. */
  isStalled(range: number): boolean
}

interface EpochHolderParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  /** The ID of this process, under which Raft records it as the holder of an epoch. */
  readonly holder: string
  readonly service: Pick<EpochService, 'ask' | 'group'>
  readonly tenures: EpochLifecycle
  /** The number of ranges in the mesh. */
  readonly rangeCount: number
  readonly owns: (range: number) => boolean
  /** This node has the changes of the range's current and former replicas, except for those that are lost. */
  readonly isConfirmed: (range: number) => boolean
  /** The unreachable voters if the remaining voters are not a majority, or else an empty list. */
  readonly missed: () => readonly string[]
  /** This node sees every member of the mesh as live. */
  readonly seesAll: () => boolean
  /** Polls peers for the current voters. A node outside the Raft group is not notified of changes. */
  readonly askForVoters: () => void
  readonly requestTurnEnd: () => void
}

interface StrictRange {
  /**
   * The progress of acquiring the range's epoch. `lacking` means that Raft has granted it, but this node has not yet
   * applied all committed changes.
   */
  state: 'none' | 'asked' | 'lacking' | 'held'
  /** The latest epoch that this node knows of. */
  epoch: number
  /** The latest request for the range's epoch. Responses to earlier requests are ignored. */
  asked: EpochStep | undefined
  /** The committed changes that this node must apply before it serves the range. */
  needs: CommitWatermarks
  /** This node has held `epoch`, and has owned the range since. */
  wasHolder: boolean
  /** When another node last took the epoch from this one, monotonic ms. */
  lostAt: number
  /** The epoch is not acquired before this time, monotonic ms. */
  againAt: number
  /** When Raft last granted the epoch, monotonic ms. */
  grantedAt: number
}

interface CommitRequest {
  readonly range: number
  readonly epoch: number
  readonly marks: CommitWatermarks
  readonly committed: () => void
}

interface EpochCheck {
  readonly range: number
  readonly until: number
  readonly done: (isHeld: boolean) => void
}

/**
 * Maximum entries in flight, for commits and for acquisitions separately. A higher value shortens waits but produces more
 * Raft entries.
 */
const ENTRIES_IN_FLIGHT_MAX = 2
/**
 * The delay before a node takes back an epoch that it has lost, ms. It keeps two owners from taking the epoch from each other in a loop. It
 * also gives a node that was partitioned time to learn which members are live, so that it does not declare their attempts lost.
 */
const REACQUIRE_DELAY_MS = 2000
/** A second loss of an epoch within this time shows that two nodes compete for it, ms. */
const EPOCH_CONTENTION_WINDOW_MS = 10_000
/** How long Raft has to confirm an epoch, ms. An election fits into this time. */
const EPOCH_CHECK_TIMEOUT_MS = 3000
/** If a confirmed owner still lacks a commit after this long, the commit was lost together with its replicas. */
const LOST_COMMIT_MS = 10_000
const LONG_AGO = Number.NEGATIVE_INFINITY

export class EpochHolder {
  readonly #parts: EpochHolderParts
  readonly #ranges = new Map<number, StrictRange>()
  readonly #rangesNeedingEpoch = new Set<number>()
  readonly #rangesCatchingUp = new Set<number>()
  #commits: CommitRequest[] = []
  #commitsInFlight = 0
  #acquisitionsInFlight = 0
  /** The pending checks that this node still holds a range's epoch, ordered by deadline. */
  readonly #pendingEpochChecks = new Set<EpochCheck>()
  #isChecking = false
  readonly #earliestTimer: EarliestTimer
  /** This node knows that the mesh has strict tasks. */
  isInUse = false
  #hasResigned = false
  #isStopped = false

  constructor(parts: EpochHolderParts) {
    this.#parts = parts
    this.#earliestTimer = new EarliestTimer(parts.clock, () => this.#tick())
  }

  /** Whether strict work may start in the range. If this node owns the range and lacks the epoch, it starts to acquire it. */
  isHeld(range: number): boolean {
    if (this.#ranges.get(range)?.state === 'held') return !this.#parts.tenures.isStalled(range)
    this.#requestEpoch(range)
    return false
  }

  /** Whether the range waits for committed changes that no remaining member has. */
  hasLostCommits(range: number): boolean {
    const { clock, isConfirmed } = this.#parts
    const known = this.#ranges.get(range)
    return (
      known?.state === 'lacking' &&
      clock.monotonic() - known.grantedAt >= LOST_COMMIT_MS &&
      isConfirmed(range)
    )
  }

  /**
   * Lowers the commit marks of the ranges that have lost commits to what this node stores, and returns the number of those
   * ranges. Each range then gets a new epoch, so that a delayed duplicate of the request is rejected.
   */
  abandonLostCommits(): number {
    const { seesAll, tenures } = this.#parts
    // Replication ignores a member that has been gone for a day, but that member may still return with the commits.
    if (!seesAll()) return 0
    const steps: EpochStep[] = []
    for (const range of this.#rangesCatchingUp) {
      const known = this.#ranges.get(range) as StrictRange
      const { epoch, needs } = known
      const stored = this.hasLostCommits(range) ? tenures.storedMarks(range, needs) : undefined
      if (stored === undefined || steps.length + 2 > RANGES_MAX) continue
      this.#rangesCatchingUp.delete(range)
      known.state = 'asked'
      known.asked = { kind: 'commit', range, epoch, marks: stored }
      // A commit can only raise or delete a mark, so one entry deletes the marks and then sets the lower ones.
      const deleted = new Map([...needs.keys()].map(actor => [actor, IMPLIED_MARK]))
      steps.push({ kind: 'commit', range, epoch, marks: deleted }, known.asked)
    }
    if (steps.length === 0) return 0
    this.#ask(steps, () => {
      for (const step of steps) if (this.#ranges.get(step.range)?.asked === step) this.renew(step.range)
    })
    return steps.length / 2
  }

  /** True while this node owns a range whose epoch it has requested, but does not hold yet. */
  get isAcquiring(): boolean {
    if (this.#rangesNeedingEpoch.size > 0) return true
    return [...this.#ranges.values()].some(({ state }) => state === 'asked' || state === 'lacking')
  }

  get waitsForVoters(): boolean {
    return this.#rangesNeedingEpoch.size > 0 && this.#parts.missed().length > 0
  }

  /** Whether the range needs only time to commit. A majority of the voters is reachable, and no changes are missing. */
  canCommit(range: number): boolean {
    return this.#ranges.get(range)?.state !== 'lacking' && this.#parts.missed().length === 0
  }

  /** A commit entry is in flight, and Raft can still answer it. */
  get isCommitting(): boolean {
    return this.#commitsInFlight > 0 && this.#parts.missed().length === 0
  }

  /**
   * Records an epoch number that was seen for the range. If it is higher than this node's own, another node has taken
   * over, and this node stops serving the range's strict tasks.
   */
  noticeEpoch(range: number, epoch: number): void {
    const known = this.#ranges.get(range)
    if (known?.state === 'held' && epoch > known.epoch) this.#onEpochLost(range, epoch)
  }

  refusal(range: number): CarillonError | undefined {
    if (this.isHeld(range)) return undefined
    const detail = this.hasLostCommits(range)
      ? 'some committed changes are stored only on nodes that were removed or have stopped. Restart those nodes, or run `carillon recover`'
      : `${this.#unavailableReason(range)}. Retry later`
    return new TaskUnavailableError(`At-most-once and exactly-once tasks are unavailable: ${detail}.`)
  }

  #unavailableReason(range: number): string {
    const state = this.#ranges.get(range)?.state
    const missed = this.#parts.missed()
    if (missed.length > 0)
      return `they need a majority of the nodes that coordinate them, and ${missed.join(', ')} cannot be reached`
    if (state === 'lacking')
      return 'the task has moved to a node that has not yet received all committed changes'
    if (state === 'held') return 'too few nodes have confirmed an earlier change'
    return 'the nodes have not yet agreed on which node is responsible for the task'
  }

  /** This node has become the owner of these ranges. */
  acquired(ranges: readonly number[]): void {
    if (this.isInUse || this.#parts.service.group.isUsed)
      for (const range of ranges) this.#requestEpoch(range)
  }

  /** This node no longer owns the range. */
  released(range: number): void {
    const known = this.#ranges.get(range)
    if (known === undefined) return
    this.#giveUpEpoch(range)
    this.#rangesNeedingEpoch.delete(range)
    known.wasHolder = false
  }

  /** Stops serving the range's strict tasks under the current epoch, and requests a new epoch from Raft. */
  renew(range: number): void {
    this.#giveUpEpoch(range)
    this.#requestEpoch(range)
  }

  /** Replaces every epoch that Raft has granted to this node. */
  renewAll(): void {
    for (const range of this.#ranges.keys()) this.renew(range)
  }

  /**
   * Gives up all held epochs if a majority of the Raft voters is now unreachable. Nothing can commit then, and another
   * node may already have taken over.
   */
  viewChanged(): void {
    if (this.#ranges.size === 0 || this.#parts.missed().length === 0) return
    for (const [range, { state }] of this.#ranges) if (state === 'held') this.renew(range)
  }

  /** Permanently stops serving strict tasks in all ranges, because the node is shutting down. */
  resign(): void {
    this.#hasResigned = true
    for (const range of this.#ranges.keys()) this.released(range)
  }

  /**
   * Asks Raft to commit a range's changes up to the sequence numbers in `request.marks`. If another node has taken over
   * the range, `committed` is never called.
   */
  commit(request: CommitRequest): void {
    this.#commits.push(request)
    this.#parts.requestTurnEnd()
  }

  /** Asks the voters whether this node still holds the epoch. The answer is also false if they do not reply in time. */
  look(range: number, done: (isHeld: boolean) => void): void {
    if (!this.isHeld(range)) return done(false)
    const check = { range, until: this.#parts.clock.monotonic() + EPOCH_CHECK_TIMEOUT_MS, done }
    this.#pendingEpochChecks.add(check)
    this.#earliestTimer.fireBy(check.until)
    this.#parts.requestTurnEnd()
  }

  /** Sends the requests that were collected during this event-loop turn. */
  flush(): void {
    if (this.#isStopped) return
    this.#openCaughtUpRanges()
    this.#sendAcquireRequests()
    this.#sendCommits()
    this.#sendChecks()
  }

  stop(): void {
    this.#isStopped = true
    this.#earliestTimer.stop()
  }

  /** Requests the epochs of all owned ranges. Otherwise, the first call in each range would be rejected and retried. */
  #requestAllEpochs(): void {
    for (let range = 0; range < this.#parts.rangeCount; range++) this.#requestEpoch(range)
  }

  #requestEpoch(range: number): void {
    if (this.#hasResigned || !this.#parts.owns(range)) return
    let known = this.#ranges.get(range)
    if (known === undefined) {
      const times = { lostAt: LONG_AGO, againAt: LONG_AGO, grantedAt: LONG_AGO }
      known = { state: 'none', epoch: 0, asked: undefined, needs: new Map(), wasHolder: false, ...times }
      this.#ranges.set(range, known)
    }
    if (known.state !== 'none' || this.#rangesNeedingEpoch.has(range)) return
    this.#rangesNeedingEpoch.add(range)
    this.#parts.requestTurnEnd()
  }

  #giveUpEpoch(range: number): void {
    const known = this.#ranges.get(range) as StrictRange
    const wasHeld = known.state === 'held'
    known.state = 'none'
    known.asked = undefined
    this.#rangesCatchingUp.delete(range)
    if (wasHeld) this.#parts.tenures.end(range)
  }

  #holdsEpoch(range: number, epoch: number): boolean {
    const known = this.#ranges.get(range)
    return known?.state === 'held' && known.epoch === epoch
  }

  #openCaughtUpRanges(): void {
    for (const range of this.#rangesCatchingUp) {
      const known = this.#ranges.get(range) as StrictRange
      if (known.state !== 'lacking')
        throw new InvariantError(
          `epoch ${known.epoch} of range ${range} was about to be used without a new grant from Raft (its state is "${known.state}")`,
        )
      if (!this.#parts.tenures.begin(range, known.epoch, known.needs)) continue
      this.#rangesCatchingUp.delete(range)
      known.state = 'held'
      known.wasHolder = true
    }
  }

  /**
   * Asks Raft for the epochs that this node needs. Nothing is sent while a majority of the voters is unreachable,
   * because the request would arrive only after the partition, when it is outdated.
   */
  #sendAcquireRequests(): void {
    if (this.#rangesNeedingEpoch.size === 0) return
    if (this.waitsForVoters) return this.#parts.askForVoters()
    if (this.#acquisitionsInFlight >= ENTRIES_IN_FLIGHT_MAX) return
    const { clock, holder } = this.#parts
    const now = clock.monotonic()
    const steps: EpochStep[] = []
    for (const range of this.#rangesNeedingEpoch) {
      const known = this.#ranges.get(range) as StrictRange
      if (known.againAt > now) {
        this.#earliestTimer.fireBy(known.againAt)
        continue
      }
      this.#rangesNeedingEpoch.delete(range)
      known.state = 'asked'
      known.asked = { kind: 'acquire', range, after: known.epoch, holder }
      steps.push(known.asked)
    }
    if (steps.length === 0) return
    this.#acquisitionsInFlight++
    this.#ask(steps, answers => {
      this.#acquisitionsInFlight--
      if (!this.isInUse) this.#requestAllEpochs()
      this.isInUse = true
      for (const [i, answer] of answers.entries()) this.#onAcquireResult(steps[i] as EpochStep, answer)
      this.#parts.requestTurnEnd()
    })
  }

  #ask(steps: readonly EpochStep[], done: (results: readonly EpochResult[]) => void): void {
    this.#parts.service.ask(steps, results => {
      for (const [i, result] of results.entries()) assertResultOf(steps[i] as EpochStep, result)
      done(results)
    })
  }

  #onAcquireResult(step: EpochStep, { ok, epoch, marks }: EpochResult): void {
    const known = this.#ranges.get(step.range) as StrictRange
    if (known.asked !== step) return
    if (!ok) return this.#onEpochLost(step.range, epoch)
    known.epoch = epoch
    known.state = 'lacking'
    known.needs = marks
    known.grantedAt = this.#parts.clock.monotonic()
    this.#rangesCatchingUp.add(step.range)
  }

  /** One Raft entry commits the waiting proposals of all ranges. */
  #sendCommits(): void {
    if (this.#commitsInFlight >= ENTRIES_IN_FLIGHT_MAX || this.#commits.length === 0) return
    const requests = this.#commits.filter(({ range, epoch }) => this.#holdsEpoch(range, epoch))
    this.#commits = []
    // Send only each range's last request. Committing up to a sequence number also commits all earlier changes.
    const latest = [...new Map(requests.map(request => [request.range, request])).values()]
    if (latest.length === 0) return
    this.#commitsInFlight++
    const steps = latest.map(
      ({ range, epoch, marks }): EpochStep => ({ kind: 'commit', range, epoch, marks }),
    )
    this.#ask(steps, answers => {
      this.#commitsInFlight--
      for (const [i, answer] of answers.entries()) {
        const { range, epoch, committed } = latest[i] as CommitRequest
        if (answer.ok) committed()
        else if (this.#holdsEpoch(range, epoch)) this.#onEpochLost(range, answer.epoch)
      }
      this.#parts.requestTurnEnd()
    })
  }

  /**
   * Asks Raft to confirm that this node still holds its epochs. Only one query is in flight at a time, because queries
   * would otherwise pile up during a partition.
   */
  #sendChecks(): void {
    if (this.#isChecking || this.#pendingEpochChecks.size === 0) return
    const checks = [...this.#pendingEpochChecks]
    const epochs = new Map(checks.map(({ range }) => [range, (this.#ranges.get(range) as StrictRange).epoch]))
    this.#isChecking = true
    const steps = Array.from(epochs, ([range, epoch]): EpochStep => ({ kind: 'look', range, epoch }))
    this.#ask(steps, answers => {
      this.#isChecking = false
      const holds = (range: number): boolean => this.#holdsEpoch(range, epochs.get(range) as number)
      for (const { ok, range, epoch } of answers) if (!ok && holds(range)) this.#onEpochLost(range, epoch)
      for (const check of checks) if (this.#pendingEpochChecks.delete(check)) check.done(holds(check.range))
      this.#parts.requestTurnEnd()
    })
  }

  /** Handles the discovery that the range's epoch differs from the one that this node assumed. */
  #onEpochLost(range: number, epoch: number): void {
    const { clock, seesAll } = this.#parts
    const known = this.#ranges.get(range) as StrictRange
    if (known.wasHolder) {
      const now = clock.monotonic()
      if (!seesAll() || now - known.lostAt < EPOCH_CONTENTION_WINDOW_MS)
        known.againAt = now + REACQUIRE_DELAY_MS
      known.lostAt = now
      known.wasHolder = false
    }
    known.epoch = epoch
    this.renew(range)
  }

  #tick(): void {
    const now = this.#parts.clock.monotonic()
    for (const check of this.#pendingEpochChecks) {
      if (check.until > now) {
        this.#earliestTimer.fireBy(check.until)
        break
      }
      this.#pendingEpochChecks.delete(check)
      check.done(false)
    }
    this.#parts.requestTurnEnd()
  }
}

/**
 * A granted epoch directly follows the last known one, and Raft confirms a commit or a check only under its own epoch. A
 * rejection may report a lower epoch, because a Raft group that was recovered after losing its voters may have lost entries.
 */
function assertResultOf(step: EpochStep, { range, ok, epoch }: EpochResult): void {
  const expected = step.kind === 'acquire' ? step.after + 1 : step.epoch
  if (range !== step.range || (ok && epoch !== expected))
    throw new InvariantError(
      `Raft answered the "${step.kind}" request for epoch ${expected} of range ${step.range} with epoch ${epoch} of range ${range}`,
    )
}
