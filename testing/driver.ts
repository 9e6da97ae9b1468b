/**
 * The driver decides when virtual time advances, and how far.
 *
 * An idle engine fires a timer every 250 ms, and a three-node mesh produces about 150 events per second. Simulating
 * three weeks of that would take hours, so idle time is skipped. During a skip, the wall clocks of all nodes move
 * forward together, while monotonic clocks and engine timers are paused. The mesh is idle when no handler or call is in
 * flight, the timers from its latest work have fired (timers.ts), and it has recovered from the latest fault.
 *
 * Invariant: the start and the end of a skip do not depend on the target of an `advance()`. A skip starts only after an
 * event. It lasts, across calls of `advance()`, until a task is almost due or the test acts. Tested by
 * test/testing/advance.long.test.ts.
 */

import type { VirtualClock } from '../sim/virtual-clock.ts'
import { monotonicNow } from '../src/adapters/system/native-time.ts'
import { CarillonError } from '../src/errors.ts'
import { nextRealLoopTurn, realSleep, realTimer } from './real-time.ts'
import type { RunLog } from './run-log.ts'
import { CLOCK_POLL_MS, IDLE_AFTER_MS, LOOKAHEAD_MS, nameOf, type TestProcess } from './test-process.ts'
import { SETTLE_MS, type UserTimers, type WorkTimers } from './timers.ts'

interface DriverOptions {
  /** How long a handler may take in real time. */
  readonly handlerMs: number
  readonly isStandalone: boolean
}

interface DriverParts {
  readonly clock: VirtualClock
  readonly log: RunLog
  readonly processes: readonly TestProcess[]
  /** Returns how long the mesh must be without activity to count as idle, whatever its processes report. */
  readonly quietMsMin: () => number
  readonly workTimers: WorkTimers
  readonly userTimers: UserTimers
}

/**
 * When idle time is skipped, the skip ends this long before a task is due, so that the engines read their clocks in
 * time.
 */
const IDLE_SKIP_MARGIN_MS = CLOCK_POLL_MS + 50
/** The shortest idle period that the clock jumps over. Shorter periods are simulated event by event. */
const IDLE_SKIP_MS_MIN = 500
/** The interval between checks of whether all nodes are idle. */
const IDLE_CHECK_MS = 200
/** The most virtual time that a call may consume. The engine's own timeouts are much shorter. */
const CALL_MS_MAX = 120_000
/** The most virtual time that an operation may wait for one process, and the interval at which it checks. */
const OPERATION_MS_MAX = 600_000
const OPERATION_POLL_MS = 100
/** After this much real time without progress, warn that the test may have forgotten to advance the clock. */
const STALLED_CLOCK_WARNING_MS = 1000
/** The number of event-loop turns to wait for a handler before falling back to 1 ms sleeps. */
const LOOP_TURNS_BEFORE_SLEEP = 100
/** The most real time that one event-loop turn can count towards `handlerMs`. */
const COUNTED_TURN_MS_MAX = 100

export class Driver {
  readonly #parts: DriverParts
  readonly #options: DriverOptions
  #lastActivityAt = 0
  /** The monotonic time of the next idle check. */
  #nextIdleCheckAt = 0
  /** The monotonic time by which the mesh has recovered from the latest fault. Idle time is not skipped before then. */
  #recoveredAt = 0
  /** The epoch time up to which the clock may jump because nothing is due, or undefined if the mesh is not idle. */
  #idleUntil: number | undefined
  /** Skipped time that the engines have not been notified of. */
  #skippedMs = 0
  #callsInFlight = 0
  /** True while the test advances time, which suspends the background loop. */
  #isAdvancing = false
  /** The number of `advance()` and `until()` calls so far. */
  #advanceCount = 0
  #backgroundLoop: Promise<void> | undefined
  #hasPendingWork = false
  #failure: { readonly error: unknown } | undefined
  readonly #failureSignal = Promise.withResolvers<never>()

  constructor(parts: DriverParts, options: DriverOptions) {
    this.#parts = parts
    this.#options = options
    this.#failureSignal.promise.catch(() => undefined)
  }

  get #exactWallTime(): number {
    const { clock } = this.#parts
    return clock.monotonic() + clock.wallOffset
  }

  /** Records activity, which means that the mesh is not idle. */
  recordActivity(): void {
    this.#lastActivityAt = this.#parts.clock.monotonic()
    this.#parts.workTimers.noteActivity()
    this.endSkip()
  }

  /**
   * Records that a fault began or ended, and disables the skipping of idle time for `SETTLE_MS`. A recovering mesh can
   * look idle while it waits to retry.
   */
  recordFault(): void {
    this.recordActivity()
    this.#recoveredAt = this.#lastActivityAt + SETTLE_MS
  }

  /** Stops skipping idle time, and notifies the engines and user timers of the time that was skipped. */
  endSkip(): void {
    const skippedMs = this.#skippedMs
    this.#idleUntil = undefined
    this.#skippedMs = 0
    if (skippedMs === 0) return
    this.#parts.userTimers.rearm()
    for (const each of this.#parts.processes) each.timeSkipped(skippedMs)
  }

  /** Fails all current and future calls, for example because an engine stopped unexpectedly. */
  fail(error: unknown): void {
    this.#failure ??= { error }
    this.#failureSignal.reject(error)
  }

  /** Tracks a node call, and advances virtual time as needed until it settles. */
  async call<T>(promise: Promise<T>): Promise<T> {
    this.#callsInFlight++
    this.endSkip()
    this.#startBackgroundLoop()
    try {
      return await Promise.race([promise, this.#failureSignal.promise])
    } finally {
      this.#callsInFlight--
      this.recordActivity()
    }
  }

  /** Lets virtual time pass as a call does, so the test may advance the clock concurrently. */
  async pass(ms: number): Promise<void> {
    for (let leftMs = ms; leftMs > 0; leftMs -= CALL_MS_MAX / 2)
      await this.call(
        new Promise<void>(resolve => this.#parts.clock.setTimer(Math.min(leftMs, CALL_MS_MAX / 2), resolve)),
      )
  }

  /** Lets virtual time pass until `isDone` returns true. Rejects with STUCK if that takes too long. */
  async passUntil(isDone: () => boolean, what: string, remedy: string, extraMs = 0): Promise<void> {
    for (let waitedMs = 0; !isDone(); waitedMs += OPERATION_POLL_MS) {
      if (waitedMs >= OPERATION_MS_MAX + extraMs)
        throw new CarillonError('STUCK', `Waited ${waitedMs} ms of virtual time for ${what}. ${remedy}`)
      await this.pass(OPERATION_POLL_MS)
    }
  }

  /** Awaits a result that may be far in the future. Unlike `call`, this does not advance virtual time. */
  async wait<T>(promise: Promise<T>, what: string): Promise<T> {
    this.#startBackgroundLoop()
    const moved = this.#advanceCount
    const cancelHint = realTimer(STALLED_CLOCK_WARNING_MS, () => {
      if (this.#isAdvancing || this.#advanceCount !== moved || this.#parts.log.isRunning) return
      process.emitWarning(
        `The test is waiting for ${what}, but virtual time is not advancing. Call await mesh.advance(...) first, or use mesh.until(task.result()).`,
        { code: 'CARILLON_TESTING' },
      )
    })
    try {
      return await Promise.race([promise, this.#failureSignal.promise])
    } finally {
      cancelHint()
    }
  }

  /** Runs all events up to and including time `at`. */
  async advanceTo(at: number): Promise<void> {
    await this.#withExclusiveAdvance(() => this.#run(at, () => false))
  }

  /** Advances until `isDone` returns true. Resolves with false if time `at` is reached first. */
  until(isDone: () => boolean, at: number): Promise<boolean> {
    return this.#withExclusiveAdvance(() => this.#run(at, isDone))
  }

  async #withExclusiveAdvance<T>(act: () => Promise<T>): Promise<T> {
    if (this.#parts.log.isInsideHandler)
      throw new CarillonError(
        'CONFLICT',
        'A handler cannot advance virtual time. Use await mesh.sleep() inside handlers.',
      )
    if (this.#isAdvancing)
      throw new CarillonError(
        'CONFLICT',
        'Another advance() or until() call is in progress. Await that call first.',
      )
    this.#isAdvancing = true
    this.#advanceCount++
    try {
      await this.#backgroundLoop
      return await act()
    } finally {
      this.#isAdvancing = false
      if (this.#callsInFlight > 0) this.#startBackgroundLoop()
    }
  }

  /** Starts the background loop, which completes pending calls and runs the tasks that are already due. */
  #startBackgroundLoop(): void {
    this.#hasPendingWork = true
    if (this.#isAdvancing || this.#backgroundLoop !== undefined) return
    this.#backgroundLoop = this.#parts.log
      .runOutsideHandler(() => this.#runBackgroundLoop())
      .catch((error: unknown) => this.fail(error))
      .finally(() => {
        this.#backgroundLoop = undefined
        if (this.#hasPendingWork && this.#failure === undefined) this.#startBackgroundLoop()
      })
  }

  async #runBackgroundLoop(): Promise<void> {
    while (this.#hasPendingWork && !this.#isAdvancing) {
      this.#hasPendingWork = false
      const isOver = (): boolean => this.#isAdvancing || this.#callsInFlight === 0
      if (!isOver()) await this.#run(this.#exactWallTime + CALL_MS_MAX, isOver)
      await this.#run(this.#exactWallTime, () => this.#isAdvancing)
    }
  }

  /** The simulation loop. Returns true if `isDone` was satisfied by time `at`. */
  async #run(at: number, isDone: () => boolean): Promise<boolean> {
    const { clock, log } = this.#parts
    let lastEventAt = 0
    for (;;) {
      const hasEventNow = (): boolean => (clock.nextAt ?? Number.POSITIVE_INFINITY) <= clock.monotonic()
      let checks = 0
      const met = await clock.runUntilAt(
        () => {
          const isAfterEvent = checks++ > 0
          if (this.#failure !== undefined || isDone()) return true
          // First process all events at the current time, such as frames, responses and dispatched runs.
          if (hasEventNow()) {
            if (this.#idleUntil !== undefined) this.recordActivity()
            return false
          }
          if (log.isBlocked) return true
          if (isAfterEvent) this.#idleUntil ??= this.#endOfIdleTime()
          return this.#idleUntil !== undefined
        },
        Math.max(at - clock.wallOffset, lastEventAt),
      )
      if (this.#failure !== undefined) throw this.#failure.error
      if (met && isDone()) return true
      if (!log.isBlocked && !(met && this.#skipTowards(at))) {
        // Engines read whole milliseconds, so the timer of a run that is due at `at` can fire a fraction later.
        lastEventAt = clock.nextAt ?? Number.POSITIVE_INFINITY
        if (met || Math.floor(lastEventAt + clock.wallOffset) > at) return isDone()
      }
      await this.#waitForHandlers()
      log.report()
    }
  }

  /** Waits in real time until no handler is blocking virtual time. */
  async #waitForHandlers(): Promise<void> {
    const { log } = this.#parts
    let [last, waitedMs] = [monotonicNow(), 0]
    for (let turns = 0; log.blockingRun !== undefined && this.#failure === undefined; turns++) {
      if (turns < LOOP_TURNS_BEFORE_SLEEP) await nextRealLoopTurn()
      else await realSleep(1)
      const { blockingRun: holder } = log
      const now = monotonicNow()
      // Do not charge the handler for time in which the process was suspended, as on an overloaded machine.
      waitedMs += Math.min(now - last, COUNTED_TURN_MS_MAX)
      last = now
      if (holder === undefined || waitedMs < this.#options.handlerMs) continue
      const { handler, task, node } = holder
      throw new CarillonError(
        'STUCK',
        `Handler ${handler} (task ${task}, ${nameOf(node)}) did not finish within ${this.#options.handlerMs} ms of real time. Virtual time is paused while a handler works. To wait in virtual time, await mesh.sleep() or mesh.meanwhile(). For slow real work, increase handlerMs.`,
      )
    }
  }

  /** Skips idle time. Returns false if the mesh is still idle when `at` is reached. */
  #skipTowards(at: number): boolean {
    if (this.#idleUntil === undefined) return true
    const { clock, userTimers } = this.#parts
    const end = Math.min(this.#idleUntil, Math.floor(userTimers.nextAt) - IDLE_SKIP_MARGIN_MS)
    const ms = Math.max(0, Math.min(at, end) - clock.now())
    clock.jump(ms)
    this.#skippedMs += ms
    if (at < end) return false
    this.endSkip()
    return true
  }

  /**
   * Returns the epoch time up to which idle time can be skipped, or undefined if the mesh is not idle for long enough.
   */
  #endOfIdleTime(): number | undefined {
    const { clock, log, processes, workTimers, userTimers, quietMsMin } = this.#parts
    const now = clock.monotonic()
    if (this.#callsInFlight > 0 || log.isRunning || now < this.#nextIdleCheckAt || now < this.#recoveredAt)
      return undefined
    const { isStandalone } = this.#options
    const quietMs = now - this.#lastActivityAt
    if ((!isStandalone && quietMs < IDLE_AFTER_MS) || workTimers.isPending) return undefined
    if (processes.some(each => each.hasCrashSuspects)) return undefined
    const due = processes.reduce((first, each) => Math.min(first, each.nextDueAt), userTimers.nextAt)
    const end = Math.floor(Math.min(due - IDLE_SKIP_MARGIN_MS, this.#exactWallTime + LOOKAHEAD_MS / 4))
    if (end - this.#exactWallTime < IDLE_SKIP_MS_MIN) return undefined
    if (isStandalone || (quietMs >= quietMsMin() && processes.every(each => quietMs >= each.idleAfterMs)))
      return end
    this.#nextIdleCheckAt = now + IDLE_CHECK_MS
    return undefined
  }
}
