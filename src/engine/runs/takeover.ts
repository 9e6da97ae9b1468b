/**
 * Updates runs when this node acquires or releases a range, and when changes arrive from other nodes.
 *
 * - When a range is acquired, its records in memory are adopted as at startup. An attempt that another node may still
 *   be running is watched until it ends or that node is gone.
 * - When a range is released, queued runs are withdrawn and unwritten starts are journaled for the next owner. Running
 *   attempts continue, and this node writes their outcomes (docs/internals/replication.md, rules 4 and 15).
 * - When a remote change arrives, local attempts of runs that ended elsewhere are aborted.
 * - Attempts that a client or another node has kept resume here once they are reported, even if their start was never
 *   journaled (engine/dispatch/remote/attempt-reconciler.ts).
 */

import { isStrict } from '../../model/task/policy/policy.ts'
import { isRunEnd } from '../../model/task/states.ts'
import { returnUnstarted } from '../../model/task/transitions.ts'
import { fenceText, START_PREFIX_BYTES } from '../../model/task/versions.ts'
import { attemptName } from '../../model/wire/worker-protocol.ts'
import type { MemberView } from '../../protocols/membership/view.ts'
import type { Dispatcher, RunDispatcher } from '../dispatch/dispatcher.ts'
import type { DueRun } from '../dispatch/due-run.ts'
import type { AttemptReconciler } from '../dispatch/remote/attempt-reconciler.ts'
import type { ApplyResult } from '../store/change-applier.ts'
import type { RecordCache } from './backlog/record-cache.ts'
import type { EngineContext } from './context.ts'
import type { CrashSuspectTracker } from './crashes/crash-tracker.ts'
import type { Lifecycle } from './lifecycle.ts'
import { continueRunning, type LiveRecord, type LiveRun, nextAttemptAt } from './live-run.ts'
import type { AttemptHandover } from './strict/attempt-handover.ts'

export interface TakeoverParts extends EngineContext {
  readonly lifecycle: Lifecycle
  readonly dispatcher: RunDispatcher<LiveRun> & Pick<Dispatcher<LiveRun>, 'resume' | 'setUnreachable'>
  readonly reconciler: Pick<AttemptReconciler<DueRun>, 'isEmpty' | 'take' | 'awaits' | 'requery'>
  /** Returns the runs that this node has dispatched to workers. */
  readonly running: () => LiveRun[]
  readonly recordCache: RecordCache
  readonly possibleStarts: CrashSuspectTracker
  /** Undefined on a standalone node. */
  readonly handover: () => Pick<AttemptHandover, 'changed' | 'isAlive'> | undefined
  /** Notifies local callers that await a run which has ended on another node. */
  readonly endedElsewhere: (record: LiveRecord, run: LiveRun) => void
  /** Like `endedElsewhere`, but the other node no longer has the run's outcome. */
  readonly forgotten: (record: LiveRecord, run?: LiveRun) => void
}

const NO_RANGES: readonly number[] = []

export class Takeover {
  readonly #parts: TakeoverParts
  /**
   * The records that other nodes changed in this turn. The value is true if the owner must journal the schedule
   * position.
   */
  #remotelyChangedRecords = new Map<LiveRecord, boolean>()
  /** Attempts that continue here although another node has recorded them as lost or failed. The replicas have to learn that they run. */
  readonly #continuedAttempts: LiveRun[] = []
  /** Workflows whose local attempt was aborted, because the majority changed the task while this node was cut off. */
  readonly #outdatedAttempts: LiveRun[] = []
  /** Attempts that may still be running on other nodes. */
  readonly #remoteAttempts = new Set<LiveRun>()
  /** Runs that may have started on a client, although no start was journaled. */
  readonly #possiblyStarted = new Set<LiveRun>()
  #isShuttingDown = false
  /** For each range, a record that its presumed owner should already have started. */
  readonly #overdueRecordByRange = new Map<number, LiveRecord>()

  constructor(parts: TakeoverParts) {
    this.#parts = parts
  }

  /** The number of attempts that may be running elsewhere and are being watched. */
  get watched(): number {
    return this.#remoteAttempts.size + this.#possiblyStarted.size
  }

  /** Names the attempts that may be running elsewhere. */
  watchedAttempts(): string[] {
    return [
      ...[...this.#remoteAttempts].map(run => this.attemptNameOf(run)),
      ...[...this.#possiblyStarted].map(run => this.attemptNameOf(run, run.attempt + 1)),
    ]
  }

  /** Called at shutdown. Journals the running attempts, and stops resuming or restarting attempts. */
  prepareShutdown(): void {
    this.#isShuttingDown = true
    this.#parts.lifecycle.writer.writeRunning(this.#parts.running())
  }

  /** Stops using unreachable members' workers, and queries the clients again, because they may hold a failed engine's attempts. */
  viewChanged(view: MemberView): void {
    const { stores } = view
    this.#parts.lifecycle.steps.family.viewChanged(view)
    this.#parts.lifecycle.steps.late.reports.resume()
    // A node that has replaced its data is listed twice.
    const live = new Set(stores.flatMap(({ node, state }) => (state === 'live' ? node : [])))
    this.#parts.dispatcher.setUnreachable(
      stores.flatMap(({ node, state }) => (state === 'away' && !live.has(node) ? node : [])),
    )
    this.#parts.reconciler.requery()
  }

  attemptNameOf(run: LiveRun, attempt = run.attempt): string {
    const { id, life, definition } = run.record
    const former = definition.extras?.cleansUp
    const fence = run.isFenced ? fenceText(run.fence, this.#parts.store.identity.meta.boot) : undefined
    const [taskId, scheduledAt] = [former?.task ?? id, former?.instant ?? run.instant]
    return attemptName(
      { taskId, life: former?.life ?? life, scheduledAt, attempt, fence },
      former !== undefined,
    )
  }

  /**
   * Resumes the attempt if a worker has reported it. Returns true if it was resumed or a client may still report it.
   */
  #resumeOrAwait(run: LiveRun, attempt: number): boolean {
    const { reconciler, dispatcher, lifecycle, ownership } = this.#parts
    if (reconciler.isEmpty) return false
    // An attempt that began under an earlier definition may have another handler.
    const wasReplaced = run.version !== undefined && run.state === 'running'
    const isAwaited = reconciler.awaits(wasReplaced ? undefined : run.name)
    if (this.#isShuttingDown || run.place !== 'idle' || !ownership().ownsTask(run.record)) return isAwaited
    const reported = reconciler.take(this.attemptNameOf(run, attempt), !isAwaited)
    if (reported === undefined || reported.via.creditToResume(run.name) === undefined) return isAwaited
    lifecycle.attempts.resume(run, reported.state)
    return dispatcher.resume(run, reported)
  }

  /** Returns true if a run that is about to be offered has started on a client, or may have. */
  mayHaveBegun(run: LiveRun): boolean {
    const { reconciler, possibleStarts } = this.#parts
    // A strict run cannot start unnoticed, because its claim is committed first.
    if (reconciler.isEmpty || run.isFenced || !possibleStarts.isRecent(run)) return false
    const mayHave = this.#resumeOrAwait(run, run.attempt + 1)
    if (mayHave && run.state === 'queued') this.#possiblyStarted.add(run)
    return mayHave
  }

  /** Journals the state that the next owner needs. Called just before this node releases the range. */
  release(range: number): void {
    const { store, lifecycle, dispatcher } = this.#parts
    for (const record of [...store.rangeRecords(range)]) {
      if (record.outbox || isStrict(record.definition.policy)) continue
      lifecycle.context.host.recovery.storeSuspicions(record)
      const opened: LiveRun[] = []
      const running: LiveRun[] = []
      const unused: LiveRun[] = []
      for (const run of record.runs) {
        if (this.#hasLocalAttempt(run)) running.push(run)
        else if (run.place !== 'idle') {
          dispatcher.withdraw(run)
          // Collect only the starts that this node wrote. A start written by another node may be executing there.
          if (run.state === 'running' && run.actor === store.actorOf(record)) unused.push(run)
        }
        // A queued run with a lost attempt must also be written, because the journal still shows it as running.
        const isJournaled = run.n > 0 && run.attempt === 0
        if (!isJournaled && run.place === 'idle' && run.state === 'queued' && record.isOpen(run))
          opened.push(run)
      }
      lifecycle.writer.writeRunning(running)
      // Revert starts whose handler was never invoked, or the next owner would count them as lost attempts.
      for (const run of unused) {
        returnUnstarted(run, true)
        lifecycle.writer.writeRun(run)
      }
      // Only this node knows that these runs were opened.
      if (opened.length > 0) store.updated(record, { times: true, runs: opened })
    }
  }

  /** Resets the timers of a released range, so that they fire if the next owner lets a record become overdue. */
  released(range: number): void {
    this.#parts.recordCache.released(range)
    for (const record of [...this.#parts.store.rangeRecords(range)]) this.#parts.recordCache.rearm(record)
    this.#parts.requestTurnEnd()
  }

  /**
   * Adopts the records of newly acquired ranges and the records that other nodes changed. Called at the end of each
   * turn.
   */
  endTurn(acquired: readonly number[] = NO_RANGES): void {
    if (acquired.length === 0 && this.#remotelyChangedRecords.size === 0) return
    const { store, lifecycle, possibleStarts, recordCache } = this.#parts
    for (const range of acquired) {
      this.#overdueRecordByRange.delete(range)
      possibleStarts.acquired(range)
    }
    lifecycle.attempts.heldOutcomes.releaseResolved()
    for (const run of this.#continuedAttempts.splice(0))
      if (run.place === 'sent' && !run.isFenced && !run.record.gone) lifecycle.writer.writeRun(run)
    for (const run of this.#outdatedAttempts.splice(0)) this.#requeueUnlessSuperseded(run)
    const changed = this.#remotelyChangedRecords
    this.#remotelyChangedRecords = new Map()
    for (const [record, writesTimes] of changed) this.#settle(record, writesTimes)
    if (acquired.length === 0) return
    recordCache.acquiring(acquired)
    for (const range of acquired) for (const record of [...store.rangeRecords(range)]) lifecycle.adopt(record)
    recordCache.acquired(acquired)
    lifecycle.steps.family.acquired(acquired)
    lifecycle.steps.held.acquired(acquired)
  }

  /** Lets the owner replay the workflow with the merged steps, unless another node's state of the run has won the merge. */
  #requeueUnlessSuperseded(run: LiveRun): void {
    const { store, lifecycle } = this.#parts
    const { record } = run
    if (record.gone || !record.isOpen(run) || run.place !== 'idle' || run.state !== 'running') return
    if (run.n === run.dispatchedN || run.actor === store.actorOf(record)) lifecycle.attempts.interrupted(run)
    else run.journaledAttempts = run.attempt
  }

  #settle(record: LiveRecord, writesTimes: boolean): void {
    const { store, lifecycle, recordCache, ownership } = this.#parts
    if (record.gone) return recordCache.rearm(record)
    // Journal the task's schedule position, which this node may have advanced only in memory before the remote change
    // arrived.
    // A run that a remote pause holds would otherwise stay unknown to the replicas, because it does not start.
    const held = record.paused ? record.runs.filter(run => run.n === 0 && record.isRunPaused(run)) : []
    if (
      (writesTimes || held.length > 0) &&
      !isStrict(record.definition.policy) &&
      ownership().owns(record.range)
    )
      store.updated(record, held.length > 0 ? { times: true, runs: held } : { times: true })
    lifecycle.adopt(record)
  }

  /** Called after a change or a copied record from another node has been merged. */
  applied({ record, before, ended, forgotten, hasUnwrittenTimes }: ApplyResult<LiveRun>): void {
    const { endedElsewhere, lifecycle } = this.#parts
    if (before !== undefined && before !== record) this.recordDropped(before)
    if (record === undefined) return
    const { range } = record
    this.#parts.handover()?.changed(record)
    for (const run of record.runs) {
      if (run.isFenced) this.#parts.ownership().noticeFence(range, run.fence)
      if (lifecycle.steps.barrier.blocks(run) && !record.gone && record.isOpen(run)) {
        lifecycle.steps.barrier.discard(run)
        if (lifecycle.attempts.abandon(run)) this.#outdatedAttempts.push(run)
      }
      if (run.place === 'idle') continue
      if (record.gone || !record.isOpen(run))
        this.#parts.lifecycle.withdrawRun(run, run.state === 'cancelled' ? 'cancelled' : 'elsewhere')
      else if (run.place === 'queued' && run.state !== 'queued')
        this.#parts.lifecycle.withdrawRun(run, 'elsewhere')
      else if (run.place === 'sent' && run.state !== 'running') {
        // Another node has reported the end of a concurrent attempt. The local attempt continues without using up a
        // retry, and its next write counts as the later change.
        continueRunning(run)
        this.#continuedAttempts.push(run)
      } else if (run.place === 'sent' && lifecycle.attempts.isRestartedElsewhere(run)) {
        // Another node considered the local attempt lost and started a newer one. This node must not journal that start
        // as its own.
        run.journaledAttempts = run.attempt
        this.#parts.lifecycle.withdrawRun(run, 'elsewhere')
      }
    }
    lifecycle.steps.late.merged(record, forgotten)
    for (const run of forgotten) this.#abandonRun(record, run)
    for (const run of ended) if (isRunEnd(run.state)) endedElsewhere(record, run)
    // Any resulting changes must follow this one in the journal, so they wait until the end of the turn.
    const writesTimes = ended.length > 0 || hasUnwrittenTimes === true
    this.#remotelyChangedRecords.set(record, writesTimes || this.#remotelyChangedRecords.get(record) === true)
    this.#parts.requestTurnEnd()
  }

  /** Abandons a run that is no longer in its record, so that nothing more is journaled for it. */
  #abandonRun(record: LiveRecord, run: LiveRun): void {
    this.#parts.lifecycle.withdrawRun(run, 'elsewhere')
    run.state = 'unknown'
    this.#parts.forgotten(record, run)
  }

  /** Abandons the runs of a record that was dropped because the task ended on other nodes. */
  recordDropped(record: LiveRecord): void {
    this.#parts.lifecycle.steps.late.dropped(record.runs)
    for (const run of record.runs) {
      if (isRunEnd(run.state)) this.#parts.lifecycle.withdrawRun(run, 'elsewhere')
      else this.#abandonRun(record, run)
    }
    this.#parts.forgotten(record)
    this.#parts.recordCache.rearm(record)
  }

  /**
   * Journals a record's running attempts before the record is copied, so that the receiving replica knows which node
   * runs them.
   */
  beforeCopy(range: number, id: string): void {
    const { store, lifecycle, ownership } = this.#parts
    const record = ownership().owns(range) ? store.recordIn(range, id) : undefined
    if (record !== undefined)
      lifecycle.writer.writeRunning(record.runs.filter(run => this.#hasLocalAttempt(run)))
  }

  /** For other nodes, an attempt is running until its outcome is written. */
  #hasLocalAttempt(run: LiveRun): boolean {
    return run.place === 'sent' || this.#parts.lifecycle.attempts.heldOutcomes.has(run)
  }

  /**
   * Returns true if another engine started the attempt and it may still be running. Such an attempt is watched from
   * then on.
   */
  mayRunElsewhere(run: LiveRun): boolean {
    const mayRun = this.#mayBeRunningElsewhere(run)
    if (mayRun) this.#remoteAttempts.add(run)
    return mayRun
  }

  #mayBeRunningElsewhere(run: LiveRun): boolean {
    const { ownership, reconciler, lifecycle } = this.#parts
    // The attempt was resumed and has ended, but its outcome is not applied yet.
    if (lifecycle.attempts.heldOutcomes.has(run)) return true
    if (run.isFenced && this.#parts.handover()?.isAlive(run) === true) return true
    // A minority could not continue the run, and its verdict would supersede the majority's attempt in the merge.
    if (lifecycle.majority.stops(run.record) || lifecycle.steps.barrier.blocks(run)) return true
    const mayLive = ownership().mayRunElsewhere(run.record.range, run.actor)
    if (mayLive && (reconciler.isEmpty || !this.#wasStartedByThisMember(run))) return true
    return this.#resumeOrAwait(run, run.attempt) || mayLive || this.#isShuttingDown
  }

  /**
   * Returns true if an earlier incarnation of this member started the run. That process is dead, even if no membership
   * view showed it.
   */
  #wasStartedByThisMember({ actor }: LiveRun): boolean {
    const { actors, startIds, meta } = this.#parts.store.identity
    const start = actor < 0 ? undefined : `/${startIds.nameOf(actor).slice(0, 2 * START_PREFIX_BYTES)}`
    return (
      start !== undefined &&
      [...actors.keys()].some(name => name.startsWith(meta.store) && name.includes(start))
    )
  }

  /** Restarts the watched attempts whose nodes or clients are gone. */
  restartLost(): void {
    const { store, lifecycle, ownership } = this.#parts
    for (const run of [...this.#remoteAttempts]) {
      const { record, place, state } = run
      // A record that was evicted and reloaded is a different object.
      const isHere = store.recordIn(record.range, record.id) === record && !record.gone
      const isOver = !isHere || place !== 'idle' || state !== 'running' || !record.isOpen(run)
      if (!isOver && this.#mayBeRunningElsewhere(run)) continue
      this.#remoteAttempts.delete(run)
      if (isOver || !ownership().ownsTask(record)) continue
      lifecycle.attempts.lostWithNode(run)
      lifecycle.settle(record)
    }
    if (this.#possiblyStarted.size === 0) return
    const unsure = [...this.#possiblyStarted]
    this.#possiblyStarted.clear()
    for (const { record } of unsure)
      if (store.recordIn(record.range, record.id) === record && ownership().ownsTask(record))
        lifecycle.settle(record)
  }

  /** Handles a record that another node owns, and tracks it as overdue if it should have started. */
  notOwned(record: LiveRecord): void {
    const { recordCache, now, events } = this.#parts
    if (nextAttemptAt(record) > now()) return recordCache.rearm(record)
    this.#overdueRecordByRange.set(record.range, record)
    const { id, definition } = record
    const { queuePauses } = this.#parts.lifecycle.context.host.limits
    const dueAt = Math.max(nextAttemptAt(record), queuePauses.endOf(definition.name, definition.tenant))
    // Report the overdue task to the alerts. Exclude backfills, whose scheduled times are always in the past.
    if (definition.policy.backfill === undefined && dueAt <= now())
      events.failureReader?.overdue({ id, handler: definition.name, recurring: definition.recurring }, dueAt)
    recordCache.scheduleOverdueCheck(record)
  }

  /** Returns the ID of a task in the range that appears to be overdue by at least `beforeMs`. */
  overdue(range: number, beforeMs: number): string | undefined {
    const record = this.#overdueRecordByRange.get(range)
    if (record === undefined) return undefined
    // An evicted record is stale, so its task may have started since.
    const isHere = !record.gone && this.#parts.store.recordIn(range, record.id) === record
    if (isHere && nextAttemptAt(record) <= this.#parts.now() - beforeMs) return record.id
    this.#overdueRecordByRange.delete(range)
    return undefined
  }

  /** Returns true if the range has attempts running here, or outcomes that are not written yet. */
  isBusy(range: number): boolean {
    const { running, lifecycle } = this.#parts
    if (this.#parts.store.mesh.drafts.hasFailures) return true
    return (
      lifecycle.attempts.heldOutcomes.hasInRange(range) ||
      running().some(({ record }) => record.range === range)
    )
  }
}
