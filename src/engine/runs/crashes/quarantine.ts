/**
 * Decides when the runs that were lost twice may start. They wait until the node has been free of crashes for a minute,
 * so that an unrelated crash loop is not blamed on them. They then start one at a time, with handlers served
 * round-robin. A run that has waited too long starts without isolation. Waiting runs use no worker capacity.
 * A run is not isolated while a restarted attempt is likely to crash (crash-windows.ts).
 *
 * Invariant: a process executes at most one isolated run, even if it works for several owners. An owner takes its own
 * slot before it asks its peers, so at least one of two competing owners sees the other. Tested by
 * test/engine/runs/crashes/quarantine.test.ts and test/engine/mesh/false-poison.long.test.ts.
 */

import type { Clock, Timer } from '../../../ports/clock.ts'
import type { Random } from '../../../ports/random.ts'
import type { GateDecision } from '../../dispatch/due-run.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import { isSlowSuspect, SUSPICION_MS } from './crash-marks.ts'

interface QuarantineParts {
  readonly clock: Pick<Clock, 'now' | 'setTimer' | 'defer'>
  readonly random: Pick<Random, 'float'>
  /** Returns true if the node has been free of crashes for long enough. */
  readonly isStable: () => boolean
  /** Returns true if a running attempt is likely to crash its process within this time (crash-windows.ts). */
  readonly isCrashLikely: (withinMs: number) => boolean
  /** Returns true if the previous run of the same task was poison. */
  readonly isLikelyPoison: (run: LiveRun) => boolean
  /** Reports whether `conflictsWith` is true on any other node. */
  readonly askPeers: (isRemote: boolean, isolationMs: number, done: (hasConflict: boolean) => void) => void
  /** Returns false if the run has changed while it waited, and must not start. */
  readonly mayStart: (run: LiveRun) => boolean
  /** Journals the run's start, and calls back once it is committed. Passes false if the run cannot start. */
  readonly claim: (run: LiveRun, isIsolated: boolean, done: (mayStart: boolean) => void) => void
  /** Calls back once the latest change of the record is committed. */
  readonly committed: (record: LiveRecord, done: () => void) => void
  /** Journals that the isolated run is not to be blamed for a crash. */
  readonly withdrawBlame: () => void
  /** Schedules a dispatch of the runs that were released. */
  readonly requestTurnEnd: () => void
}

interface WaitingRun {
  readonly run: LiveRun
  /** The run's handle when it began to wait. A different handle means that the run has been withdrawn. */
  readonly handle: number
  /** How long the run's isolation lasts. */
  readonly isolationMs: number
  /** When the run began to wait, in epoch ms. */
  readonly waitingSince: number
  /** When the run starts even without isolation, in epoch ms. */
  readonly deadlineAt: number
  readonly done: (mayStart: GateDecision) => void
}

interface IsolatedRun extends WaitingRun {
  /** True if the worker is in another process, which other owners may also use. */
  readonly isRemote: boolean
  readonly wasOverdue: boolean
  /** True once the attempt has ended or has survived. */
  isOver: boolean
}

/** A slow suspect waits longer, in proportion to its isolation. */
export const QUARANTINE_WAIT_MS_MAX = 600_000
/**
 * Deadlines are rounded down to a multiple of this time. Otherwise, poison runs with different deadlines could crash a
 * node every minute, and none of them would ever be isolated.
 */
const DEADLINE_STEP_MS = QUARANTINE_WAIT_MS_MAX / 2
/** This long before its deadline, a likely poison run stops yielding to other runs, so that it can still be isolated. */
const YIELD_MARGIN_MS = DEADLINE_STEP_MS / 2
/** The mean interval between checks of the waiting runs. It is randomized, so that competing owners do not collide again. */
const CHECK_INTERVAL_MS = 1000

export class Quarantine {
  readonly #parts: QuarantineParts
  #waiting: WaitingRun[] = []
  /** The run that is isolated or about to start. */
  #current: IsolatedRun | undefined
  #startCount = 0
  /** The value of `#startCount` at each handler's latest start. */
  readonly #lastStartByHandler = new Map<string, number>()
  /** When a slow poison run was last identified, in epoch ms. */
  #slowCulpritFoundAt = Number.NEGATIVE_INFINITY
  #isClosed = false
  #timer: Timer | undefined

  constructor(parts: QuarantineParts) {
    this.#parts = parts
  }

  get isEmpty(): boolean {
    return this.#waiting.length === 0 && this.#current === undefined
  }

  get isolatedRun(): LiveRun | undefined {
    return this.#current?.run
  }

  /** Returns true if a run that another node wants to isolate could share a process with a suspect of this node. */
  conflictsWith(isRemote: boolean, isolationMs = 0): boolean {
    if (this.#parts.isCrashLikely(isolationMs)) return true
    // The task's next run may start as a probe on the other node (poison-schedules.ts).
    if (!this.#parts.isStable() && this.#waiting.some(({ run }) => run.record.definition.recurring))
      return true
    return isRemote
      ? this.#current !== undefined || !this.#parts.isStable()
      : this.#current?.isRemote === true
  }

  /** Called when a worker is available for the run. `done` receives whether the run starts or waits. */
  enter(
    run: LiveRun,
    waitingSince: number,
    isRemote: boolean,
    done: (mayStart: GateDecision) => void,
    isolationMs = SUSPICION_MS,
  ): void {
    const deadlineAt =
      Math.floor((waitingSince + waitMsMaxOf(isolationMs)) / DEADLINE_STEP_MS) * DEADLINE_STEP_MS
    const entry = { run, handle: run.handle, isolationMs, waitingSince, deadlineAt, done }
    if (this.#isFree && !this.#parts.isCrashLikely(isolationMs))
      this.#isolate({ ...entry, isRemote, wasOverdue: this.#isOverdue(entry), isOver: false })
    else this.#waitUntilDeadline(entry)
    this.#scheduleCheck()
  }

  /** Frees the quarantine for the next run once this run's latest change is committed. */
  release(run: LiveRun): void {
    const current = this.#current
    if (current?.run !== run || current.isOver) return
    current.isOver = true
    this.#parts.clock.defer(() =>
      this.#parts.committed(run.record, () => {
        this.#current = undefined
        this.#admitNext(new Set())
      }),
    )
  }

  /** Lets the waiting slow suspects start together, because the probable cause of their crashes has been found. */
  releaseSlowSuspects(): void {
    this.#slowCulpritFoundAt = this.#parts.clock.now()
  }

  /** Rejects the waiting runs and admits no more. */
  pause(): void {
    this.stop()
    for (const { done } of this.#waiting.splice(0)) done(false)
  }

  stop(): void {
    this.#isClosed = true
    this.#timer?.cancel()
  }

  get #isFree(): boolean {
    return this.#current === undefined && !this.#isClosed && this.#parts.isStable()
  }

  #isOverdue(entry: WaitingRun): boolean {
    if (isSlowSuspect(entry) && entry.waitingSince < this.#slowCulpritFoundAt) return true
    const leftMs = entry.deadlineAt - this.#parts.clock.now()
    // A distant deadline means that the clock was set back.
    return leftMs <= 0 || leftMs > waitMsMaxOf(entry.isolationMs) + DEADLINE_STEP_MS
  }

  #isolate(current: IsolatedRun): void {
    const { askPeers, claim, isStable } = this.#parts
    const { run, isRemote, isolationMs, done } = current
    this.#current = current
    askPeers(isRemote, isolationMs, hasConflict => {
      if (current.isOver) return done(false)
      if (hasConflict || this.#isClosed || !isStable()) {
        this.#current = undefined
        return this.#waitUntilDeadline(current)
      }
      this.#lastStartByHandler.set(run.name, ++this.#startCount)
      claim(run, true, done)
    })
  }

  #waitUntilDeadline(entry: WaitingRun): void {
    if (this.#isClosed) return entry.done(false)
    if (this.#isOverdue(entry)) return this.#parts.claim(entry.run, false, entry.done)
    this.#waiting.push(entry)
    entry.done('later')
  }

  #scheduleCheck(): void {
    if (this.#timer !== undefined || this.#isClosed) return
    if (this.isEmpty) return this.#lastStartByHandler.clear()
    const { clock, random } = this.#parts
    this.#timer = clock.setTimer(CHECK_INTERVAL_MS * (0.5 + random.float()), () => {
      this.#timer = undefined
      this.#check()
      this.#scheduleCheck()
    })
  }

  #check(): void {
    const { mayStart, requestTurnEnd, withdrawBlame } = this.#parts
    const current = this.#current
    // The other suspects of the same crash start now, also those of other owners.
    if (current !== undefined && !current.wasOverdue && this.#isOverdue(current)) withdrawBlame()
    for (const entry of this.#waiting.splice(0)) {
      if (entry.run.handle !== entry.handle || !mayStart(entry.run)) entry.done(false)
      else if (this.#isOverdue(entry)) entry.done(true)
      else this.#waiting.push(entry)
    }
    this.#admitNext(new Set())
    requestTurnEnd()
  }

  /**
   * Dispatches the first waiting run of the least recently served handler. That handler may lack a free worker, or the
   * run's tenant may be at its limit. Another handler or tenant is then tried in the next event loop iteration.
   */
  #admitNext(triedQueues: Set<string>): void {
    const next = this.#isFree ? this.#nextWaitingRun(triedQueues) : undefined
    if (next === undefined) return
    this.#waiting = this.#waiting.filter(each => each !== next)
    triedQueues.add(queueKeyOf(next.run))
    this.#parts.requestTurnEnd()
    next.done(true)
    this.#parts.clock.defer(() => this.#admitNext(triedQueues))
  }

  #nextWaitingRun(triedQueues: ReadonlySet<string>): WaitingRun | undefined {
    const { clock, isLikelyPoison, isCrashLikely } = this.#parts
    // A likely poison run goes last, because each of its crashes delays all waiting runs by another minute.
    const rankOf = ({ run, deadlineAt }: WaitingRun): number =>
      isLikelyPoison(run) && deadlineAt - clock.now() > YIELD_MARGIN_MS
        ? Number.POSITIVE_INFINITY
        : (this.#lastStartByHandler.get(run.name) ?? 0)
    // A much longer isolation goes later, because it could use up the whole wait of the other runs.
    const lengthOf = ({ isolationMs }: WaitingRun): number =>
      Math.floor(Math.log2(waitMsMaxOf(isolationMs) / QUARANTINE_WAIT_MS_MAX))
    const isBefore = (a: WaitingRun, b: WaitingRun): boolean =>
      lengthOf(a) === lengthOf(b) ? rankOf(a) < rankOf(b) : lengthOf(a) < lengthOf(b)
    let next: WaitingRun | undefined
    for (const each of this.#waiting) {
      if (each.run.handle !== each.handle || (triedQueues.size > 0 && triedQueues.has(queueKeyOf(each.run))))
        continue
      if ((next === undefined || isBefore(each, next)) && !isCrashLikely(each.isolationMs)) next = each
    }
    return next
  }
}

function waitMsMaxOf(isolationMs: number): number {
  return QUARANTINE_WAIT_MS_MAX * Math.max(1, isolationMs / SUSPICION_MS)
}

function queueKeyOf({ name, tenant = '' }: LiveRun): string {
  return `${name}\n${tenant}`
}
