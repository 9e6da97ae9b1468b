/**
 * Crash recovery for runs that may have been executing when a process died. A handler that crashes its process must not
 * crash one node after another, and the innocent runs beside it must still complete. Suspect runs therefore commit
 * their start before the handler is invoked, and start one at a time (quarantine.ts). A run whose process crashes again
 * fails as poison.
 *
 * In a mesh, a quarantined attempt starts in two steps. Its start is committed first, which can be slow, and a crash
 * during that wait says nothing about the handler. The mark that blames the run for the next crash is written
 * afterwards, immediately before the run goes to its worker. A run whose cost is a function cannot start without a
 * permit from this engine, so its mark is written only when that permit is granted.
 *
 * Every run is checked before it is offered, but only suspects wait at this gate. The gate also obtains the claim of a
 * strict suspect.
 */

import { automaticHlc } from '../../model/task/automatic-pause.ts'
import { handlerOf } from '../../model/task/policy-text.ts'
import { BEFORE_ALL_TIMES, NEVER, NO_BYTES } from '../../model/task/record.ts'
import type { RunState } from '../../model/task/states.ts'
import { setPaused, startAttempt } from '../../model/task/transitions.ts'
import { type OutcomeMessage, outcomeWithoutResult } from '../../model/wire/worker-protocol.ts'
import { DETACHED_RETENTION_MS } from '../dispatch/detached-runs.ts'
import type { GateDecision, RunGate } from '../dispatch/due-run.ts'
import type { RecordedEvent } from '../events/event-types.ts'
import type { EventReader } from '../events/events.ts'
import { CommitWait } from './commit-log.ts'
import type { EngineContext } from './context.ts'
import {
  hasCrashMark,
  markAsPoison,
  quarantineMs,
  setCrashMark,
  wasDisconnected,
  wasLost,
  wasLostInQuarantine,
} from './crash-marks.ts'
import type { Lifecycle } from './lifecycle.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'
import { Quarantine } from './quarantine.ts'
import type { RecordCache } from './record-cache.ts'

export interface RecoveryParts extends EngineContext {
  readonly lifecycle: Lifecycle
  /** Returns true if another live node receives the range's changes. */
  readonly hasLivePeer: (range: number) => boolean
  /** Returns true if the handler's workers request a permit from the engine before they start a run. */
  readonly waitsForPermit: (handler: string) => boolean
  /** Returns the ranges that a member owns. During a `member` event, the result still reflects the previous view. */
  readonly ownedBy: (store: string) => readonly number[]
  readonly recordCache: RecordCache
}

/**
 * The maximum number of runs that queue for one-at-a-time execution only because they were due during a crash. Further
 * runs start without isolation. A higher value delays more tasks after a crash. A lower value may miss the run that
 * caused it.
 */
const UNCONFIRMED_SUSPECTS_MAX = 100

/**
 * From this attempt number on, the mark that blames the run for a crash is committed before the handler starts. Earlier
 * attempts only send the mark, so a handler that crashes immediately could escape blame.
 */
const COMMIT_CRASH_MARK_FROM_ATTEMPT = 4

/**
 * The number of event loop iterations to wait before starting a suspect run, so that its crash mark reaches the network
 * first.
 */
const NETWORK_FLUSH_TICKS = 3
/** The longest time for which the local write of a crash mark waits for the worker to invoke the handler. */
const CRASH_MARK_WRITE_DELAY_MS = 10

export class Recovery implements RunGate<LiveRun> {
  readonly possibleStarts: CrashSuspectTracker
  readonly #parts: RecoveryParts
  readonly #quarantine: Quarantine
  readonly #commitWait: CommitWait
  /** The longest that each run may have been running when its process died. */
  readonly #runtimeBeforeCrashMs = new WeakMap<LiveRun, number>()
  /** Runs whose lost attempt does not count against them, for example because only a connection failed. */
  readonly #runsExemptFromBlame = new WeakSet<LiveRun>()
  /**
   * Suspect runs that go to a worker on another machine. They can be blamed for a crash only once the worker reports
   * their start, because they may never arrive.
   */
  readonly #runsToBlameOnceStarted = new WeakSet<LiveRun>()
  /** The run that is blamed if the process dies now. */
  #suspect: LiveRun | undefined
  /** The suspect that has no crash mark yet, because its worker still has to request a permit. */
  #runToBlameAfterPermit: LiveRun | undefined
  #isClosing = false

  constructor(parts: RecoveryParts) {
    this.#parts = parts
    this.possibleStarts = new CrashSuspectTracker(parts.now, () => parts.clock.monotonic(), parts.ownedBy)
    parts.events.subscribe(this.possibleStarts)
    this.#commitWait = new CommitWait(parts)
    this.#quarantine = new Quarantine({
      clock: parts.clock,
      claim: (run, done) => this.#claim(run, done),
      committed: (record, done) => this.#commitWait.afterCommit(record, done),
      cleared: run => this.#clear(run),
      requestTurnEnd: parts.requestTurnEnd,
    })
  }

  /** Chooses the run's crash precaution before the run is offered. Returns false if the run must not start. */
  prepare(run: LiveRun): boolean {
    // Fast path: almost no run has been involved in a crash.
    if (run.body.length === 0 && run.fence === 0 && run.precaution === 'none' && this.possibleStarts.isEmpty)
      return true
    if (wasLostInQuarantine(run)) {
      // Deferred, because the caller is still changing the record.
      this.#parts.clock.defer(() => this.#failAsPoison(run))
      return false
    }
    if (wasLost(run)) {
      run.precaution = 'alone'
      if (run.startedAt > 0) this.#runtimeBeforeCrashMs.set(run, this.#parts.now() - run.startedAt)
    } else if (this.possibleStarts.mayHaveBegun(run, this.#parts.lifecycle.when.earliestStartOf(run)))
      run.precaution = 'alone'
    else {
      run.precaution = 'none'
      setCrashMark(run, false)
    }
    return true
  }

  appliesTo(run: LiveRun): boolean {
    return run.precaution !== 'none'
  }

  enter(run: LiveRun, done: (mayStart: GateDecision) => void, isRemote = false): void {
    if (isRemote) this.#runsToBlameOnceStarted.add(run)
    else this.#runsToBlameOnceStarted.delete(run)
    if (run.precaution === 'alone' && this.#quarantine.waiting >= UNCONFIRMED_SUSPECTS_MAX && !wasLost(run)) {
      run.precaution = 'written'
      // The quarantine may have just dispatched this run, and must then dispatch another.
      this.#quarantine.release(run)
    }
    if (run.precaution === 'alone')
      this.#quarantine.enter(run, quarantineMs(this.#runtimeBeforeCrashMs.get(run) ?? 0), done)
    else this.#claim(run, done)
  }

  /**
   * Records that the attempt was lost for a reason other than a crash. The run is still retried in isolation, but will
   * not be blamed if that attempt is lost too.
   */
  excuseLoss(run: LiveRun): void {
    setCrashMark(run, false)
    this.#runsExemptFromBlame.add(run)
  }

  /**
   * Exempts the suspect from blame while it waits in its worker for rate tokens. The returned function sets the crash
   * mark, and calls back when the handler may be invoked. Returns undefined for any other run.
   */
  suspendBlame(handler: string, handle: number): ((start: () => void) => void) | undefined {
    const run = [this.#runToBlameAfterPermit, this.#suspect].find(each => each?.handle === handle)
    if (run === undefined || handlerOf(run.name) !== handler) return undefined
    // The run already has the mark if only some of its handler's workers declare a cost function.
    if (run !== this.#runToBlameAfterPermit) {
      const isSuperseded = this.#parts.lifecycle.writer.isAttemptSuperseded(run)
      if (isSuperseded || !hasCrashMark(run) || !this.#mayWrite(run)) return undefined
      setCrashMark(run, false)
      this.#write(run)
    }
    return start => {
      // The attempt or its isolation period may have ended during the wait.
      if (run.handle !== handle || run.precaution !== 'alone' || !this.#mayBlame(run)) return start()
      this.#markThenStart(run, start)
    }
  }

  onHandlerStarted(run: LiveRun): void {
    this.#quarantine.onHandlerStarted(run)
    if (run === this.#suspect) this.#parts.store.journal.resumeWrites()
    if (!this.#runsToBlameOnceStarted.delete(run) || run.isFenced || !this.#mayBlame(run)) return
    this.#markAsCrashSuspect(run)
    this.#write(run)
  }

  /** Releases the run from quarantine. The end of its attempt is journaled by the end of the turn. */
  leave(run: LiveRun): void {
    if (this.#suspect === run) {
      this.#suspect = undefined
      this.#parts.store.journal.resumeWrites()
    }
    if (this.#runToBlameAfterPermit === run) this.#runToBlameAfterPermit = undefined
    this.#quarantine.release(run)
  }

  /**
   * Adopts a task again after a gate has rejected its run. Another node may have changed the run while it waited, and a
   * retry scheduled by that node would otherwise never start.
   */
  onRejected({ record }: LiveRun): void {
    // Deferred, because the gate may still journal a change to the run.
    this.#parts.clock.defer(() => {
      if (!record.gone) this.#parts.lifecycle.adopt(record)
    })
  }

  /** Called at shutdown. No further quarantined run starts, and no run is blamed for the exit. */
  pause(): void {
    this.#isClosing = true
    this.#parts.store.journal.resumeWrites()
    this.#quarantine.pause()
    const run = this.#suspect
    if (run?.state !== 'running' || !this.#mayWrite(run)) return
    setCrashMark(run, false)
    this.#write(run)
  }

  stop(): void {
    this.#quarantine.stop()
    this.#commitWait.stop()
  }

  #claim(run: LiveRun, done: (mayStart: boolean) => void): void {
    const { lifecycle } = this.#parts
    const { record, handle } = run
    const isWanted = (state: RunState): boolean => run.handle === handle && run.state === state
    // Another node may have started the run or taken ownership in the meantime.
    if (!isWanted('queued') || record.gone || !this.#owns(record)) return done(false)
    if (run.isFenced) return lifecycle.claimGate.enter(run, done)
    const respond = (): void => {
      done(isWanted('running'))
      // The run was withdrawn before its handler was invoked, so the journaled start must be reverted.
      const isUnused = run.state === 'running' && run.place === 'idle' && !record.gone
      if (isUnused) lifecycle.attempts.outcome(run, outcomeWithoutResult(0, 'unstarted'))
    }
    const counts =
      run.precaution === 'alone' &&
      !this.#runsExemptFromBlame.delete(run) &&
      !wasDisconnected(run) &&
      (wasLost(run) || !this.possibleStarts.wasDueAfterCrash(run, lifecycle.when.earliestStartOf(run)))
    if (!counts) this.#runsToBlameOnceStarted.delete(run)
    const isLocalSuspect = counts && !this.#runsToBlameOnceStarted.has(run)
    const waitsForPermit = isLocalSuspect && this.#parts.waitsForPermit(handlerOf(run.name))
    if (waitsForPermit) this.#runToBlameAfterPermit = run
    const isSuspect = isLocalSuspect && !waitsForPermit
    startAttempt(run, this.#parts.now())
    run.journaledAttempts = run.attempt
    // On a standalone node, write the crash mark together with the start. Writing it afterwards would only add a second
    // disk sync.
    const isMarkCommitted = isSuspect && !this.#parts.ownership().isShared
    if (isMarkCommitted) this.#markAsCrashSuspect(run)
    else setCrashMark(run, false)
    this.#write(run)
    this.#commitWait.afterCommit(record, () => {
      const mayMark = isWanted('running') && this.#mayBlame(run)
      if (!isSuspect || isMarkCommitted || !mayMark) return respond()
      this.#markThenStart(run, respond)
    })
  }

  #markThenStart(run: LiveRun, start: () => void): void {
    this.#markAsCrashSuspect(run)
    this.#write(run)
    if (run.roundAttempts >= COMMIT_CRASH_MARK_FROM_ATTEMPT) this.#commitWait.afterCommit(run.record, start)
    else this.#afterCrashMarkSent(run.record, start)
  }

  #mayBlame(run: LiveRun): boolean {
    const { record } = run
    return (
      !record.gone &&
      this.#owns(record) &&
      !this.#isClosing &&
      !this.#parts.lifecycle.writer.isAttemptSuperseded(run)
    )
  }

  #markAsCrashSuspect(run: LiveRun): void {
    this.#suspect = run
    setCrashMark(run, true)
  }

  /**
   * Calls back once the mark that blames the run would survive a crash: after it is sent to a peer, or else synced to
   * disk. Waiting longer would raise the chance that an unrelated crash is blamed on the run.
   */
  #afterCrashMarkSent(record: LiveRecord, done: () => void): void {
    const { clock, hasLivePeer, requestTurnEnd, store } = this.#parts
    const deferred = (left: number): void => (left === 0 ? done() : clock.defer(() => deferred(left - 1)))
    requestTurnEnd()
    if (!hasLivePeer(record.range)) return store.afterSync(done)
    // A failure of the mark's own write would stop the engine before the handler starts, and the peer would blame the run.
    store.journal.pauseWrites(CRASH_MARK_WRITE_DELAY_MS)
    deferred(NETWORK_FLUSH_TICKS)
  }

  #owns(record: LiveRecord): boolean {
    return this.#parts.ownership().ownsTask(record)
  }

  /** Clears the suspicion from a run whose handler did not crash the process. The caller journals the run. */
  clearSuspicion(run: LiveRun): void {
    run.precaution = 'none'
    run.body = NO_BYTES
    setCrashMark(run, false)
  }

  #clear(run: LiveRun): void {
    // Leave the crash mark alone if another node's concurrent attempt has superseded this one, because the mark belongs
    // to that attempt.
    if (this.#parts.lifecycle.writer.isAttemptSuperseded(run)) return
    this.clearSuspicion(run)
    if (this.#mayWrite(run)) this.#write(run)
  }

  /**
   * Whether this node may journal the run's state. The owner may. So may a former owner that is still running an
   * at-least-once attempt of the run.
   */
  #mayWrite({ record, place, isFenced }: LiveRun): boolean {
    return !record.gone && (this.#owns(record) || (place === 'sent' && !isFenced))
  }

  #write(run: LiveRun): void {
    const { store } = this.#parts
    store.updated(run.record, { times: true, runs: [run] })
    store.journal.syncNext()
  }

  /**
   * Fails a run that has crashed two processes. A recurring task is also paused, because its next run would crash
   * another.
   */
  #failAsPoison(run: LiveRun): void {
    const { hlc, lifecycle, now, recordCache, store } = this.#parts
    const { record } = run
    const isOpen = run.state === 'queued' && run.place === 'idle' && record.isOpen(run)
    if (!isOpen || record.gone || !this.#owns(record)) return
    run.state = 'running'
    const outcome: OutcomeMessage = {
      ...outcomeWithoutResult(0, 'lost'),
      kind: 'fatal',
      startedAt: run.startedAt,
      endedAt: now(),
      body: markAsPoison(run, lifecycle.runId(run)),
    }
    lifecycle.attempts.outcome(run, outcome)
    if (record.gone || record.paused || record.nextAt === NEVER) return
    store.updated(record, setPaused(record, true, record.next, automaticHlc(hlc()), store.actorOf(record)))
    recordCache.rearm(record)
  }
}

// --- Possible starts. An attempt's start is journaled a few ms late, so a run that crashes its process immediately
// leaves no trace. The next owner therefore treats every run that was due before the crash as a suspect.
//
// A restarted node does not know when it crashed, so it suspects every run that was due before the restart. Its peers
// report when they detected the crash. Invariant: a crash does not count against a run that became due after that time.
// The run is still isolated, because a peer may have mistaken a partition for the crash. Tested by
// test/engine/mesh/false-poison.test.ts.

/** A range acquired within this time after a member became unreachable may have belonged to that member. */
const CRASH_TAKEOVER_WINDOW_MS = 60_000

/** The wall clock counts as set back once it has lost this much against the monotonic clock. */
const CLOCK_SET_BACK_MS_MIN = 1000

export class CrashSuspectTracker implements EventReader {
  readonly #now: () => number
  readonly #monotonic: () => number
  /** When this node restarted after a crash, in monotonic ms. */
  #crashRestartMonotonic = Number.NEGATIVE_INFINITY
  /** When a peer first saw that this node's previous process was unreachable, in monotonic ms. */
  #crashDetectedMonotonic = Number.POSITIVE_INFINITY
  /** When each range's owner became unreachable, in monotonic ms. */
  readonly #ownerLostMonotonic = new Map<number, number>()
  /** After an unclean shutdown of this node, runs in any range that were due up to this time may have started. */
  #crashRestartAt = BEFORE_ALL_TIMES
  /** When each range was acquired, for ranges that may have come from a crashed node. */
  readonly #acquiredAfterCrashAt = new Map<number, number>()
  readonly #live = new Set<string>()
  #lastMemberLostAt = BEFORE_ALL_TIMES
  readonly #ownedBy: RecoveryParts['ownedBy']
  /**
   * When each range's owner became unreachable. A node that shuts down hands its ranges over first, so it leaves no
   * entry.
   */
  readonly #ownerLostAt = new Map<number, number>()

  /** `now` returns epoch ms. */
  constructor(now: () => number, monotonic: () => number, ownedBy: RecoveryParts['ownedBy']) {
    this.#ownedBy = ownedBy
    this.#now = now
    this.#monotonic = monotonic
  }

  /** Records that the previous process did not shut down cleanly. `now` is the start time of this process. */
  recordUncleanShutdown(now: number): void {
    this.#crashRestartAt = now
    this.#crashRestartMonotonic = this.#monotonic()
  }

  /** Records that a peer saw this node's previous process become unreachable `ageMs` ago. */
  recordCrashDetection(ageMs: number): void {
    this.#crashDetectedMonotonic = Math.min(this.#crashDetectedMonotonic, this.#monotonic() - ageMs)
  }

  read(event: RecordedEvent): void {
    if (event.type !== 'member') return
    if (event.state === 'live') this.#live.add(event.store)
    else if (this.#live.delete(event.store)) {
      this.#lastMemberLostAt = this.#now()
      for (const range of this.#ownedBy(event.store)) {
        this.#ownerLostAt.set(range, this.#lastMemberLostAt)
        this.#ownerLostMonotonic.set(range, this.#monotonic())
      }
    }
  }

  /** Called when this node acquires a range. */
  acquired(range: number): void {
    const now = this.#now()
    if (now - this.#lastMemberLostAt < CRASH_TAKEOVER_WINDOW_MS) this.#acquiredAfterCrashAt.set(range, now)
  }

  /** True if this node has taken nothing over from a crashed process. */
  get isEmpty(): boolean {
    return this.#crashRestartAt === BEFORE_ALL_TIMES && this.#acquiredAfterCrashAt.size === 0
  }

  /**
   * Returns true if the run was due when its range was taken over after a crash, and a client may still retain the
   * attempt.
   */
  isRecent(run: LiveRun): boolean {
    const until = Math.max(
      this.#crashRestartAt,
      this.#acquiredAfterCrashAt.get(run.record.range) ?? BEFORE_ALL_TIMES,
    )
    return run.instant <= until && this.#now() - until < DETACHED_RETENTION_MS
  }

  /**
   * Returns true if the run was due before the crash was detected. A run that became due during the takeover cannot
   * have caused the crash.
   */
  mayHaveBegun(run: LiveRun, dueAt: number = run.instant): boolean {
    // The start of a strict run is committed before its handler is invoked, so every such start leaves a trace.
    if (run.isFenced) return false
    const until = Math.max(this.#crashRestartAt, this.#previousOwnerLostAt(run.record.range))
    const { policy } = run.record.definition
    // Quiet hours also increase `returned`, for a run that has never started.
    if (until === BEFORE_ALL_TIMES || (run.returned > 0 && policy.calendars === undefined)) return false
    const from = earliestAttemptAt(run, dueAt)
    return from <= until && from <= this.#crashTimeByCurrentClock(run.record.range) + CLOCK_SET_BACK_MS_MIN
  }

  /** Returns true if the run is a suspect only because it became due between this node's crash and its restart. */
  wasDueAfterCrash(run: LiveRun, dueAt: number = run.instant): boolean {
    const detectedAt = this.#now() - (this.#monotonic() - this.#crashDetectedMonotonic)
    return earliestAttemptAt(run, dueAt) > Math.max(detectedAt, this.#previousOwnerLostAt(run.record.range))
  }

  /** Returns when the range's previous owner became unreachable, or BEFORE_ALL_TIMES if no owner did. */
  #previousOwnerLostAt(range: number): number {
    const acquiredAt = this.#acquiredAfterCrashAt.get(range) ?? BEFORE_ALL_TIMES
    return Math.min(acquiredAt, this.#ownerLostAt.get(range) ?? BEFORE_ALL_TIMES)
  }

  /**
   * Returns when the range's latest crash was detected, in epoch ms. If a fast clock has since been corrected, the recorded
   * time lies in the future, and would make every run a suspect until then.
   */
  #crashTimeByCurrentClock(range: number): number {
    const lostAt = this.#ownerLostMonotonic.get(range) ?? Number.NEGATIVE_INFINITY
    return this.#now() - (this.#monotonic() - Math.max(this.#crashRestartMonotonic, lostAt))
  }
}

/** Returns the earliest time at which the run's next attempt could have started, in epoch ms. */
function earliestAttemptAt({ record, retryAt }: LiveRun, dueAt: number): number {
  const { policy, madeAt } = record.definition
  return Math.max(policy.backfill === undefined ? dueAt : madeAt, retryAt)
}
