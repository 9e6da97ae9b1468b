/**
 * Restarts the runs that a crash may have interrupted. A handler that crashes its process must be
 * stopped, but most crashes are not caused by any run. crash-marks.ts has the stages through which a run passes.
 *
 * This gate commits a suspect's start together with its stage, and clears the suspicion if the attempt survives.
 *
 * Invariants, tested by test/testing/crashes/poison.slow.test.ts and test/engine/mesh/false-poison.long.test.ts:
 * - A run fails as poison only if its process died while the run was the only suspect executing there.
 * - A run that was due during a crash starts as a suspect, however late it starts (delayed-poison.test.ts). A minute
 *   after the crash, such a start no longer protects an isolated run from blame.
 * - A run that shares its process reaches the limit for lost attempts only in an isolated attempt.
 * - A member that is only unreachable has not died. A verdict needs its restart, its removal or a witness of its crash.
 */

import { SharedTimer } from '../../../lib/time/shared-timer.ts'
import { wasLatestRunPoison } from '../../../model/task/failures/automatic-pause.ts'
import { handlerOf } from '../../../model/task/policy/policy-text.ts'
import { NOTE, noteEntry } from '../../../model/task/steps/notes.ts'
import { Steps } from '../../../model/task/steps/steps.ts'
import { startAttempt } from '../../../model/task/transitions.ts'
import { encodeSteps } from '../../../model/wire/steps.ts'
import { outcomeWithoutResult } from '../../../model/wire/worker-protocol.ts'
import type { Timer } from '../../../ports/clock.ts'
import type { GateDecision, RunGate } from '../../dispatch/due-run.ts'
import { CommitWait } from '../commit-log.ts'
import type { EngineContext } from '../context.ts'
import type { Lifecycle } from '../lifecycle.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import {
  type CrashMark,
  type CrashStage,
  crashMarkOf,
  isQuarantined,
  isSlowSuspect,
  type LostProcess,
  markAfterSurvival,
  markAsPoison,
  SUSPICION_MS,
  updateCrashMark,
} from './crash-marks.ts'
import { CrashSuspectTracker } from './crash-tracker.ts'
import { CrashWindows } from './crash-windows.ts'
import { followsPoisonRun, isHeldByCrashes, probedBy } from './poison-schedules.ts'
import { Quarantine } from './quarantine.ts'

export interface RecoveryParts extends EngineContext {
  readonly lifecycle: Lifecycle
  /** Returns the ranges that a member owns. During a `member` event, the result still reflects the previous view. */
  readonly ownedBy: (store: string) => readonly number[]
  readonly workerOf: (run: LiveRun) => { wasAliveAt(at: number): boolean } | undefined
  /** Undefined on a standalone node. */
  readonly peers: () => RecoveryPeers | undefined
}

export interface RecoveryPeers {
  /** Returns the start ID of the node's process, or undefined if the node is not a member. */
  startIdOf(node: string): string | undefined
  /** Returns true if the process is known to have ended. */
  hasEnded(startId: string): boolean
  /** Resolves to true if `Quarantine.conflictsWith` is true on another node. */
  hasQuarantineConflict(isRemote: boolean, isolationMs: number): Promise<boolean>
}

/** A suspect's attempt that has yet to survive. */
interface WatchedAttempt {
  stage: CrashStage
  /** How long the attempt must survive. */
  readonly ms: number
  /** True if no isolated run can be blamed for a crash once this attempt has started. */
  readonly sharesBlame: boolean
  /** Undefined while the attempt waits for a commit or for rate tokens. */
  timer?: Timer | undefined
}

/** How long a worker has to report the handler's start. A handler that blocks its thread never reports it. */
const HANDLER_START_TIMEOUT_MS = 3000
/** An attempt that lasts this long leaves its start in the journal (lazy-starts.ts). */
const UNJOURNALED_START_MS_MAX = 1000
const SURVIVAL_POLL_MS = 250
/** The tolerated difference between two clocks. Earlier crashes precede an isolated attempt by `SUSPICION_MS`. */
const CLOCK_SKEW_MS_MAX = SUSPICION_MS / 2

export class Recovery implements RunGate<LiveRun> {
  readonly possibleStarts: CrashSuspectTracker
  readonly quarantine: Quarantine
  readonly #parts: RecoveryParts
  readonly #commitWait: CommitWait
  readonly #timers: SharedTimer
  readonly #watched = new Map<LiveRun, WatchedAttempt>()
  /** The running attempts of slow suspects that have survived their isolation. */
  readonly #outlasting = new Set<LiveRun>()
  /** The probes that have yet to survive (poison-schedules.ts). No run is isolated meanwhile. */
  readonly #probes = new Set<LiveRun>()
  readonly #windows = new CrashWindows(() => this.#parts.clock.monotonic())

  constructor(parts: RecoveryParts) {
    this.#parts = parts
    this.possibleStarts = new CrashSuspectTracker(parts.now, () => parts.clock.monotonic(), parts.ownedBy)
    parts.events.subscribe(this.possibleStarts)
    this.#commitWait = new CommitWait(parts)
    this.#timers = new SharedTimer(parts.clock)
    this.quarantine = new Quarantine({
      ...parts,
      isStable: () => this.possibleStarts.isStable,
      isCrashLikely: withinMs => this.#probes.size > 0 || this.#windows.overlap(withinMs),
      isLikelyPoison: ({ record }) => wasLatestRunPoison(record),
      askPeers: (...args) => this.#askPeers(...args),
      mayStart: run => this.#mayStart(run),
      claim: (run, isIsolated, done) => this.#claim(run, isIsolated, done),
      committed: (record, done) => this.#commitWait.afterCommit(record, done),
      withdrawBlame: () => this.#withdrawBlame(),
    })
  }

  /** True while a run waits in quarantine, or a restarted attempt has yet to survive. */
  get hasSuspects(): boolean {
    return this.#watched.size > 0 || !this.quarantine.isEmpty
  }

  /** Chooses the run's crash precaution before the run is offered. Returns false if the run must not start. */
  prepare(run: LiveRun): boolean {
    if (run.precaution !== 'due') run.precaution = 'none'
    // A manually retried poison run still has POISON_FENCE.
    if (!run.isFenced) run.fence = 0
    if (this.#hasCrashedInIsolation(run)) {
      // Deferred, because the caller is still changing the record.
      this.#parts.clock.defer(() => this.#failAsPoison(run))
      return false
    }
    if (isQuarantined(run) || followsPoisonRun(run)) run.precaution = 'alone'
    else if (crashMarkOf(run).stage === 'suspect' || probedBy(run) !== undefined) run.precaution = 'written'
    else if (this.#mayHaveBegun(run)) run.precaution = 'due'
    return !isHeldByCrashes(run, this.possibleStarts)
  }

  /** Journals that the task's waiting runs were due during a crash. Call this before the record may leave this engine's memory. */
  storeSuspicions(record: LiveRecord): void {
    for (const run of record.runs) {
      if (run.precaution !== 'due' || run.state !== 'queued' || !this.#owns(record)) continue
      run.precaution = 'written'
      this.#writeQueued(run, { stage: 'suspect' })
    }
  }

  appliesTo(run: LiveRun): boolean {
    return (
      run.precaution !== 'none' || probedBy(run) !== undefined || isHeldByCrashes(run, this.possibleStarts)
    )
  }

  enter(run: LiveRun, done: (mayStart: GateDecision) => void, isRemote = false): void {
    if (!this.#mayStart(run)) return done(false)
    // Another run of the task may have been quarantined since this run was offered.
    if (run.precaution === 'none') run.precaution = 'written'
    if (run.precaution !== 'alone') return this.#claim(run, false, done)
    // The wait is stored, because a node in a crash loop would otherwise never reach the deadline.
    if (isQuarantined(run) && crashMarkOf(run).waitingSince === undefined)
      this.#writeQueued(run, { waitingSince: Math.floor(this.#parts.now()) })
    const { waitingSince = run.instant, isolationMs } = crashMarkOf(run)
    this.quarantine.enter(run, waitingSince, isRemote, done, isolationMs)
  }

  leave(run: LiveRun): void {
    if (run.precaution === 'none') return
    this.#windows.delete(run)
    this.#outlasting.delete(run)
    this.#stopWatching(run)
  }

  #stopWatching(run: LiveRun): void {
    this.#watched.get(run)?.timer?.cancel()
    this.#watched.delete(run)
    this.quarantine.release(run)
    const mayFreeOthers = this.#probes.delete(run) || run.precaution === 'alone'
    if (mayFreeOthers && run.record.runs.length > 1) this.#adoptLater(run.record)
  }

  /**
   * Adopts a task again after a gate has rejected its run. Another node may have changed the run while it waited, and a
   * retry scheduled by that node would otherwise never start.
   */
  onRejected({ record }: LiveRun): void {
    this.#adoptLater(record)
  }

  onHandlerStarted(run: LiveRun): void {
    const attempt = this.#watched.get(run)
    if (attempt?.timer !== undefined) this.#clearAfter(run, attempt, attempt.ms)
  }

  onProcessLost(): void {
    this.possibleStarts.restartStablePeriod()
  }

  onCulpritFound(mark: CrashMark): void {
    if (isSlowSuspect(mark)) this.quarantine.releaseSlowSuspects()
  }

  /** Identifies the process that journaled the run's latest attempt, if the run can be blamed for its death. */
  processThatStarted({ actor, isFenced, record, startedAt }: LiveRun): LostProcess | undefined {
    const { peers, store } = this.#parts
    if (peers() === undefined) return true
    // A former owner cannot withdraw the blame from a strict attempt, so the stored stage may be outdated.
    if (isFenced && !this.possibleStarts.wasOwnerLostSince(record.range, startedAt - CLOCK_SKEW_MS_MAX))
      return undefined
    return actor < 0 ? undefined : store.identity.startIds.nameOf(actor)
  }

  /** Identifies the process behind a closed connection. A client counts as dead, because no member monitors it. */
  processAt(node: string | undefined): LostProcess {
    return (node === undefined ? undefined : this.#parts.peers()?.startIdOf(node)) ?? true
  }

  /**
   * Exempts a suspect from blame while it waits in its worker for rate tokens. The returned function restores the crash
   * mark, and calls back when the handler may be invoked. Returns undefined for any other run.
   */
  suspendBlame(handler: string, handle: number): ((start: () => void) => void) | undefined {
    for (const [run, attempt] of this.#watched) {
      if (run.handle !== handle || handlerOf(run.name) !== handler) continue
      attempt.timer?.cancel()
      attempt.timer = undefined
      const isProbe = this.#probes.delete(run)
      this.#writeStage(run, attempt.stage === 'suspect' ? 'cleared' : 'quarantined')
      return start => {
        if (this.#watched.get(run) !== attempt) return start()
        if (isProbe) this.#probes.add(run)
        this.#writeStage(run, attempt.stage)
        this.#startAfterCommit(run, start)
      }
    }
    return undefined
  }

  /** Called at shutdown. No further quarantined run starts, and no run is blamed for the exit. */
  pause(): void {
    this.quarantine.pause()
    if (!this.possibleStarts.isEmpty)
      for (const record of this.#parts.store.records()) this.storeSuspicions(record)
    this.#withdrawBlame()
  }

  stop(): void {
    this.quarantine.stop()
    this.#commitWait.stop()
    for (const { timer } of this.#watched.values()) timer?.cancel()
  }

  // --- Starting a suspect

  #mayHaveBegun(run: LiveRun): boolean {
    const { possibleStarts } = this
    return (
      !possibleStarts.isEmpty &&
      !possibleStarts.isStable &&
      possibleStarts.mayHaveBegun(run, this.#parts.lifecycle.when.earliestStartOf(run))
    )
  }

  /** Another node may have started the run or taken ownership since the run was offered. */
  #mayStart(run: LiveRun): boolean {
    return (
      run.state === 'queued' &&
      this.#owns(run.record) &&
      !isHeldByCrashes(run, this.possibleStarts) &&
      !this.#hasCrashedInIsolation(run)
    )
  }

  #askPeers(isRemote: boolean, isolationMs: number, done: (hasConflict: boolean) => void): void {
    const { clock, failed, peers, requestTurnEnd } = this.#parts
    const response = peers()?.hasQuarantineConflict(isRemote, isolationMs)
    if (response === undefined) return done(false)
    const respond = (hasConflict: boolean): void => {
      done(hasConflict)
      requestTurnEnd()
    }
    // The engine's clock runs no callback after the engine has stopped.
    response.then(hasConflict => clock.defer(() => respond(hasConflict)), failed)
  }

  #claim(run: LiveRun, isIsolated: boolean, done: (mayStart: boolean) => void): void {
    const { lifecycle, now } = this.#parts
    const { record, handle } = run
    if (!this.#mayStart(run)) return done(false)
    const mark = crashMarkOf(run)
    // An attempt that has outlasted its isolation may still crash, because it no longer shares the memory with other runs.
    const isSpared = isIsolated && this.#outlasting.size > 0 && isSlowSuspect(mark) && mark.wasSpared !== true
    const stage = this.#stageAtStart(run, isIsolated && !isSpared)
    // A backlog from before a crash can take hours. If its runs withdrew the blame, no isolation could have a verdict.
    const sharesBlame = !(wasOnlyDue(run) && this.possibleStarts.isStable)
    if (stage !== 'cleared') this.#watched.set(run, { stage, ms: survivalMsOf(run, stage), sharesBlame })
    if (run.precaution === 'due') run.precaution = 'written'
    if (stage === 'suspect' && probedBy(run) !== undefined) this.#probes.add(run)
    this.#windows.add(run)
    updateCrashMark(run, { stage, lostIn: undefined, ...(isSpared && { wasSpared: true }) })
    if (run.isFenced) {
      const onCommitted = this.#prepareStart(run)
      return lifecycle.claimGate.enter(run, mayStart => {
        onCommitted()
        done(mayStart)
      })
    }
    startAttempt(run, now())
    run.journaledAttempts = run.attempt
    this.#write(run)
    this.#startAfterCommit(run, () => {
      const mayStart = run.handle === handle && run.state === 'running'
      if (mayStart) lifecycle.events.started(run)
      done(mayStart)
      // The dispatcher can fail a run immediately, and that failure may wait for a majority.
      if (mayStart && lifecycle.attempts.heldOutcomes.has(run)) return
      // The run was withdrawn before its handler was invoked, so the journaled start must be reverted.
      const isUnused = run.state === 'running' && run.place === 'idle' && !record.gone
      if (isUnused) lifecycle.attempts.outcome(run, outcomeWithoutResult(0, 'unstarted'))
    })
  }

  #stageAtStart(run: LiveRun, isIsolated: boolean): CrashStage {
    if (isQuarantined(run)) return isIsolated ? 'isolated' : 'quarantined'
    // A probe without evidence against it is a suspect only while the crash is recent.
    const isOnlyProbe = run.precaution === 'written' && crashMarkOf(run).stage === 'cleared'
    return isOnlyProbe && this.possibleStarts.isStable ? 'cleared' : 'suspect'
  }

  #startAfterCommit(run: LiveRun, start: () => void): void {
    const onCommitted = this.#prepareStart(run)
    this.#commitWait.afterCommit(run.record, () => {
      onCommitted()
      start()
    })
  }

  /** Returns a function that begins the time for which the attempt must survive. */
  #prepareStart(run: LiveRun): () => void {
    const attempt = this.#watched.get(run)
    if (attempt?.sharesBlame === true && run !== this.quarantine.isolatedRun) {
      // This attempt may cause the next crash, so no other run can be blamed for that crash.
      this.#withdrawBlame()
      if (crashMarkOf(run).losses > 0) this.possibleStarts.restartStablePeriod()
    }
    return () => {
      if (attempt !== undefined && this.#watched.get(run) === attempt)
        this.#clearAfter(run, attempt, HANDLER_START_TIMEOUT_MS + attempt.ms)
    }
  }

  // --- Verdicts

  #clearAfter(
    run: LiveRun,
    attempt: WatchedAttempt,
    ms: number,
    survivedAt = this.#parts.clock.monotonic() + ms,
  ): void {
    attempt.timer?.cancel()
    attempt.timer = this.#timers.set(ms, () => {
      // The crash of another process may be detected only after the attempt's time is over.
      if (this.#parts.workerOf(run)?.wasAliveAt(survivedAt) === false)
        return this.#clearAfter(run, attempt, SURVIVAL_POLL_MS, survivedAt)
      if (isSlowSuspect(crashMarkOf(run))) this.#outlasting.add(run)
      this.#writeStage(run, 'cleared', markAfterSurvival(crashMarkOf(run)))
      this.#reportSurvival(run)
      this.#stopWatching(run)
    })
  }

  #withdrawBlame(): void {
    const run = this.quarantine.isolatedRun
    const attempt = run && this.#watched.get(run)
    if (run === undefined || attempt?.stage !== 'isolated') return
    attempt.stage = 'quarantined'
    this.#writeStage(run, attempt.stage)
  }

  #hasCrashedInIsolation(run: LiveRun): boolean {
    const { lostIn } = crashMarkOf(run)
    return lostIn !== undefined && (lostIn === true || this.#parts.peers()?.hasEnded(lostIn) === true)
  }

  #failAsPoison(run: LiveRun): void {
    const { lifecycle, now } = this.#parts
    const { record } = run
    const isOpen = run.state === 'queued' && run.place === 'idle' && record.isOpen(run)
    if (!isOpen || !this.#owns(record) || !this.#hasCrashedInIsolation(run)) return
    this.onCulpritFound(crashMarkOf(run))
    run.state = 'running'
    run.dispatchedFence = run.fence
    lifecycle.attempts.outcome(run, {
      ...outcomeWithoutResult(0, 'lost'),
      kind: 'fatal',
      startedAt: run.startedAt,
      endedAt: now(),
      body: markAsPoison(run, lifecycle.runId(run)),
    })
    this.#adoptLater(record)
  }

  // --- Journal

  /**
   * A former owner may still write the at-least-once attempt that it executes, unless another node's attempt has
   * superseded it.
   */
  #writeStage(run: LiveRun, stage: CrashStage, change?: Partial<CrashMark>): void {
    const { record, state, place } = run
    const mayWrite =
      (place === 'sent' && (!run.isFenced || record.tenure?.isOpen === true)) || this.#owns(record)
    if (state !== 'running' || record.gone || !mayWrite) return
    if (this.#parts.lifecycle.writer.isAttemptSuperseded(run)) return
    updateCrashMark(run, { ...change, stage })
    this.#write(run)
  }

  /**
   * Tells the next owner that a strict attempt has survived, unless this node commits the cleared stage. The report is a
   * note, because an owner that rewrote the run's state would appear to be running the attempt.
   */
  #reportSurvival(run: LiveRun): void {
    if (run.record.tenure === undefined || run.state !== 'running') return
    const { lifecycle, now, requestTurnEnd } = this.#parts
    const { steps = new Steps(), dispatchedFence } = run
    const entries = [noteEntry(steps, NOTE.survived, dispatchedFence)]
    const bytes = encodeSteps({
      now: now(),
      number: 0,
      generation: steps.generation,
      entries,
      children: [],
      tried: [],
    })
    lifecycle.context.host.diverts(run, { kind: 'steps', bytes })
    requestTurnEnd()
  }

  #writeQueued(run: LiveRun, change: Partial<CrashMark>): void {
    updateCrashMark(run, change)
    // The higher count makes this state win the merge against the queued state that another node wrote.
    run.returned++
    this.#write(run)
  }

  #write(run: LiveRun): void {
    const { store, requestTurnEnd } = this.#parts
    store.updated(run.record, { times: true, runs: [run] })
    store.journal.syncNext()
    requestTurnEnd()
  }

  /** Offers the task's waiting runs. Deferred, because the caller may still journal a change. */
  #adoptLater(record: LiveRecord): void {
    this.#parts.clock.defer(() => {
      if (!record.gone) this.#parts.lifecycle.adopt(record)
    })
  }

  #owns(record: LiveRecord): boolean {
    return !record.gone && record.tenure?.isOpen !== false && this.#parts.ownership().ownsTask(record)
  }
}

/** Returns true if the run was due during a crash, but no start of it is known. */
function wasOnlyDue(run: LiveRun): boolean {
  const { stage, losses } = crashMarkOf(run)
  return run.precaution !== 'alone' && (stage === 'cleared' || (stage === 'suspect' && losses === 0))
}

/** Returns how long the run's next attempt must survive to end the suspicion. */
function survivalMsOf(run: LiveRun, stage: CrashStage): number {
  const mark = crashMarkOf(run)
  if (stage === 'isolated' || (stage === 'quarantined' && isSlowSuspect(mark)))
    return mark.isolationMs ?? SUSPICION_MS
  const probed = probedBy(run)
  if (probed !== undefined && mark.losses === 0) return crashMarkOf(probed).isolationMs ?? SUSPICION_MS
  // Without a journaled start, the run can have caused the crash only in its first moments.
  return wasOnlyDue(run) ? UNJOURNALED_START_MS_MAX : SUSPICION_MS
}
