/**
 * Recovery: how runs begin under which a process has died, or may have. A handler that kills its process must not kill one after the
 * other, and the runs beside it have to complete. So the starts of such runs are committed before their handlers are entered, at no cost
 * to others, and they begin one at a time (quarantine.ts). A run under which a process dies then is set aside.
 *
 * In a mesh, a quarantined attempt starts in two steps. Its start is committed first, which can take long, and a crash during that wait says nothing
 * about the handler. The mark that blames the run for the next crash is written afterwards, immediately before the run goes to its worker.
 *
 * Each run is looked at before it is offered; one that needs care waits at this gate, with its claim if its task is strict.
 */

import { NEVER, NO_BYTES, NOT_YET } from '../../model/task/record.ts'
import type { RunState } from '../../model/task/states.ts'
import { setPaused, startAttempt } from '../../model/task/transitions.ts'
import { bareOutcome, type OutcomeMessage } from '../../model/wire/worker-protocol.ts'
import type { ClaimAnswer, RunGate } from '../dispatch/due-run.ts'
import { KEPT_MS } from '../dispatch/left-runs.ts'
import type { RecordedEvent } from '../events/event-types.ts'
import type { EventReader } from '../events/events.ts'
import { CommitWait } from './commit-log.ts'
import type { EngineContext } from './context.ts'
import { mark, quarantineMs, setAside, wasDisconnected, wasLost, wasLostAlone } from './crash-marks.ts'
import type { Lifecycle } from './lifecycle.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'
import { Quarantine } from './quarantine.ts'
import type { RecordCache } from './record-cache.ts'

export interface RecoveryParts extends EngineContext {
  readonly lifecycle: Lifecycle
  /** Another live node receives the changes of the range. */
  readonly hasLivePeer: (range: number) => boolean
  /** The ranges that a store owns. During a `member` event the answer still reflects the previous view. */
  readonly ownedBy: (store: string) => readonly number[]
  readonly recordCache: RecordCache
}

/**
 * Most runs that may have begun and wait for their turn; the others begin at once, with their starts written. More: after the end of a
 * busy process more tasks are late. Fewer: a handler that killed it at once may not be among them.
 */
const UNSURE_MAX = 100

/**
 * From this attempt on, the crash mark is committed together with the start. This stops a handler that repeatedly kills its process before
 * an unacknowledged mark has left the node.
 */
const COMMITTED_MARK_ATTEMPT = 4

/** Event loop iterations that the network adapter gets to write a crash mark to its sockets. */
const SEND_ITERATIONS = 3

export class Recovery implements RunGate<LiveRun> {
  readonly possibleStarts: PossibleStarts
  readonly #parts: RecoveryParts
  readonly #quarantine: Quarantine
  readonly #commitWait: CommitWait
  /** How long each may have run when its process died, ms. */
  readonly #ranMs = new WeakMap<LiveRun, number>()
  /** Runs that were lost with a connection: their processes may live. */
  readonly #cutOff = new WeakSet<LiveRun>()
  /** Runs for a worker on another machine. They may never arrive and cannot kill this process, so their mark waits for the worker's report. */
  readonly #blamedOnEntry = new WeakSet<LiveRun>()
  /** The run that is blamed if the process dies now. */
  #suspect: LiveRun | undefined
  #isClosing = false

  constructor(parts: RecoveryParts) {
    this.#parts = parts
    this.possibleStarts = new PossibleStarts(parts.now, parts.ownedBy)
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

  /** Decides how the run begins, before it is offered. False: it must not. */
  prepare(run: LiveRun): boolean {
    // Nearly all are like this, and are looked at no further.
    if (run.body.length === 0 && run.fence === 0 && run.precaution === 'none' && this.possibleStarts.isCalm)
      return true
    if (wasLostAlone(run)) {
      // Its record is being changed by the caller.
      this.#parts.clock.defer(() => this.#setAside(run))
      return false
    }
    if (wasLost(run)) {
      run.precaution = 'alone'
      if (run.startedAt > 0) this.#ranMs.set(run, this.#parts.now() - run.startedAt)
    } else if (this.possibleStarts.mayHaveBegun(run)) run.precaution = 'alone'
    else {
      run.precaution = 'none'
      mark(run, false)
    }
    return true
  }

  wants(run: LiveRun): boolean {
    return run.precaution !== 'none'
  }

  enter(run: LiveRun, done: (go: ClaimAnswer) => void, isRemote = false): void {
    if (isRemote) this.#blamedOnEntry.add(run)
    else this.#blamedOnEntry.delete(run)
    if (run.precaution === 'alone' && this.#quarantine.waiting >= UNSURE_MAX && !wasLost(run))
      run.precaution = 'written'
    if (run.precaution === 'alone') this.#quarantine.enter(run, quarantineMs(this.#ranMs.get(run) ?? 0), done)
    else this.#claim(run, done)
  }

  /** The connection to who had it is lost, which is no death of a node: it begins alone all the same, and that counts for nothing. */
  cutOff(run: LiveRun): void {
    mark(run, false)
    this.#cutOff.add(run)
  }

  entered(run: LiveRun): void {
    this.#quarantine.entered(run)
    if (!this.#blamedOnEntry.delete(run) || run.isFenced || !this.#mayBlame(run)) return
    this.#blame(run)
    this.#write(run)
  }

  /** That it has ended is written by the end of the turn. */
  leave(run: LiveRun): void {
    if (this.#suspect === run) this.#suspect = undefined
    this.#quarantine.over(run)
  }

  /**
   * A gate did not let the run in. Another node may have changed it while it waited there, so its task is taken up anew: else a retry that
   * came from there would never be begun.
   */
  refused({ record }: LiveRun): void {
    // The gate may write something of the run first.
    this.#parts.clock.defer(() => {
      if (!record.gone) this.#parts.lifecycle.adopt(record)
    })
  }

  /** The node closes: no quarantined run starts any more, and no run is blamed for the exit. */
  pause(): void {
    this.#isClosing = true
    this.#quarantine.pause()
    const run = this.#suspect
    if (run?.state !== 'running' || !this.#mayWrite(run)) return
    mark(run, false)
    this.#write(run)
  }

  stop(): void {
    this.#quarantine.stop()
    this.#commitWait.stop()
  }

  #claim(run: LiveRun, done: (go: boolean) => void): void {
    const { lifecycle } = this.#parts
    const { record, handle } = run
    const isWanted = (state: RunState): boolean => run.handle === handle && run.state === state
    // Meanwhile another may have begun it, or own it.
    if (!isWanted('queued') || record.gone || !this.#owns(record)) return done(false)
    if (run.isFenced) return lifecycle.claimGate.enter(run, done)
    const answer = (): void => {
      done(isWanted('running'))
      // It was taken back, and nobody has entered it.
      const isUnused = run.state === 'running' && run.place === 'idle' && !record.gone
      if (isUnused) lifecycle.attempts.outcome(run, bareOutcome(0, 'unstarted'))
    }
    const counts = run.precaution === 'alone' && !this.#cutOff.delete(run) && !wasDisconnected(run)
    if (!counts) this.#blamedOnEntry.delete(run)
    const isSuspect = counts && !this.#blamedOnEntry.has(run)
    startAttempt(run, this.#parts.now())
    run.journaledAttempts = run.attempt
    // On a standalone node the commit is one sync, which a separate mark would need too.
    const isStandalone = !this.#parts.ownership().isShared
    const isMarkCommitted = isSuspect && (isStandalone || run.roundAttempts >= COMMITTED_MARK_ATTEMPT)
    if (isMarkCommitted) this.#blame(run)
    else mark(run, false)
    this.#write(run)
    this.#commitWait.afterCommit(record, () => {
      const mayMark = isWanted('running') && this.#mayBlame(run)
      if (!isSuspect || isMarkCommitted || !mayMark) return answer()
      this.#blame(run)
      this.#write(run)
      this.#afterMarkSent(record, answer)
    })
  }

  #mayBlame(run: LiveRun): boolean {
    const { record } = run
    return (
      !record.gone && this.#owns(record) && !this.#isClosing && !this.#parts.lifecycle.writer.isOutranked(run)
    )
  }

  #blame(run: LiveRun): void {
    this.#suspect = run
    mark(run, true)
  }

  /** Calls back as soon as the crash mark outlives this process. Any longer wait is time in which an unrelated crash blames the run. */
  #afterMarkSent(record: LiveRecord, done: () => void): void {
    const { clock, hasLivePeer, requestTurnEnd, store } = this.#parts
    const deferred = (left: number): void => (left === 0 ? done() : clock.defer(() => deferred(left - 1)))
    requestTurnEnd()
    if (hasLivePeer(record.range)) deferred(SEND_ITERATIONS)
    else store.afterSync(done)
  }

  /** Runs of it may be started here. */
  #owns(record: LiveRecord): boolean {
    return this.#parts.ownership().ownsTask(record)
  }

  /** Its handler has not killed the process: the run is like any other from now on. The caller writes it. */
  spared(run: LiveRun): void {
    run.precaution = 'none'
    run.body = NO_BYTES
    mark(run, false)
  }

  #clear(run: LiveRun): void {
    // The stored crash mark then belongs to the other attempt.
    if (this.#parts.lifecycle.writer.isOutranked(run)) return
    this.spared(run)
    if (this.#mayWrite(run)) this.#write(run)
  }

  /** A former owner still writes the state of an at-least-once attempt that it has handed out. */
  #mayWrite({ record, place, isFenced }: LiveRun): boolean {
    return !record.gone && (this.#owns(record) || (place === 'sent' && !isFenced))
  }

  #write(run: LiveRun): void {
    const { store } = this.#parts
    store.updated(run.record, { times: true, runs: [run] })
    store.journal.syncNext()
  }

  /** Two processes have died under the run. A recurring task is paused, or its next run would kill another. */
  #setAside(run: LiveRun): void {
    const { hlc, lifecycle, now, recordCache, store } = this.#parts
    const { record } = run
    const isOpen = run.state === 'queued' && run.place === 'idle' && record.isOpen(run)
    if (!isOpen || record.gone || !this.#owns(record)) return
    run.state = 'running'
    const outcome: OutcomeMessage = {
      ...bareOutcome(0, 'lost'),
      kind: 'fatal',
      startedAt: run.startedAt,
      endedAt: now(),
      body: setAside(run, lifecycle.runId(run)),
    }
    lifecycle.attempts.outcome(run, outcome)
    if (record.gone || record.paused || record.nextAt === NEVER) return
    store.updated(record, setPaused(record, true, record.next, hlc(), store.actorOf(record)))
    recordCache.rearm(record)
  }
}

// --- Possible starts: runs that may have begun in a process that died, and of which no change says so. The start of an attempt is written
// a few ms late, so a run that kills its process at once leaves none. The next owner begins all that were due then with precaution.

/** Ranges that this node acquires within this time after a member went away may have been that member's, ms. */
const DEATH_MS = 60_000

export class PossibleStarts implements EventReader {
  readonly #now: () => number
  /** Up to when runs of any range may have begun: this store was not closed in order. */
  #uncleanAt = NOT_YET
  /** The same for single ranges, which other nodes owned. */
  readonly #ranges = new Map<number, number>()
  readonly #live = new Set<string>()
  #diedAt = NOT_YET
  readonly #ownedBy: RecoveryParts['ownedBy']
  /** By range: when its owner went away. A node that shuts down hands its ranges over first, so it leaves no entry. */
  readonly #ownerLostAt = new Map<number, number>()

  /** `now`: epoch ms. */
  constructor(now: () => number, ownedBy: RecoveryParts['ownedBy']) {
    this.#ownedBy = ownedBy
    this.#now = now
  }

  /** The process before this one has not ended in order; `now`: this one begins. */
  unclean(now: number): void {
    this.#uncleanAt = now
  }

  read(event: RecordedEvent): void {
    if (event.type !== 'member') return
    if (event.state === 'live') this.#live.add(event.store)
    else if (this.#live.delete(event.store)) {
      this.#diedAt = this.#now()
      for (const range of this.#ownedBy(event.store)) this.#ownerLostAt.set(range, this.#diedAt)
    }
  }

  /** This node acquires a range. */
  acquired(range: number): void {
    const now = this.#now()
    if (now - this.#diedAt < DEATH_MS) this.#ranges.set(range, now)
  }

  /** Nothing was taken over from a process that died. */
  get isCalm(): boolean {
    return this.#uncleanAt === NOT_YET && this.#ranges.size === 0
  }

  /** The run was open when its range came from a process that died, so short a time ago that a client may have it still. */
  isRecent(run: LiveRun): boolean {
    const until = Math.max(this.#uncleanAt, this.#ranges.get(run.record.range) ?? NOT_YET)
    return run.instant <= until && this.#now() - until < KEPT_MS
  }

  /** It was due before the death was known: what came due while the range changed hands has killed nobody. */
  mayHaveBegun(run: LiveRun): boolean {
    const acquiredAt = this.#ranges.get(run.record.range) ?? NOT_YET
    const lostAt = this.#ownerLostAt.get(run.record.range) ?? NOT_YET
    const until = Math.max(this.#uncleanAt, Math.min(acquiredAt, lostAt))
    if (until === NOT_YET || run.returned > 0) return false
    const { policy, madeAt } = run.record.definition
    return Math.max(policy.backfill === undefined ? run.instant : madeAt, run.retryAt) <= until
  }
}
