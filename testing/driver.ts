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
 * test/testing/advance.test.ts.
 */

import type { VirtualClock } from '../sim/virtual-clock.ts'
import { CarillonError } from '../src/errors.ts'
import { realNow, realSleep, realTimer, realTurn } from './real-time.ts'
import type { RunLog } from './run-log.ts'
import { AHEAD_MS, LOOK_MS, REST_MS, type SimulatedNode } from './simulated-node.ts'
import { SETTLE_MS, type UserTimers, type WorkTimers } from './timers.ts'

interface DriverOptions {
  /** How long a handler may take in real time. */
  readonly handlerMs: number
}

interface DriverParts {
  readonly clock: VirtualClock
  readonly log: RunLog
  readonly nodes: readonly SimulatedNode[]
  readonly workTimers: WorkTimers
  readonly userTimers: UserTimers
}

/** A skip ends this long before a task is due, so that the engines read their clocks in time. */
const LEAD_MS = LOOK_MS + 50
/** Shorter idle periods are simulated instead of skipped. */
const JUMP_MS_MIN = 500
/** The interval between checks of whether all nodes are idle. */
const ASK_MS = 200
/** The most virtual time that a call may consume. The engine's own timeouts are much shorter. */
const CALL_MS_MAX = 120_000
/** After this much real time without progress, warn that the test may have forgotten to advance the clock. */
const HINT_MS = 1000
/** The number of event-loop turns to wait for a handler before falling back to 1 ms sleeps. */
const TURNS = 100
/** The most real time that one event-loop turn can count towards `handlerMs`. */
const STALL_MS = 100

export class Driver {
  readonly #parts: DriverParts
  readonly #options: DriverOptions
  #stirredAt = 0
  /** The monotonic time of the next idle check. */
  #askAt = 0
  /** No skip starts before this monotonic time. */
  #settledAt = 0
  /** The end of the current skip in epoch milliseconds, or undefined if the mesh is not idle. */
  #idleUntil: number | undefined
  /** Skipped time that the engines have not been notified of. */
  #skippedMs = 0
  #calls = 0
  /** True while the test advances time, which suspends the background loop. */
  #isAdvancing = false
  /** The number of `advance()` and `until()` calls so far. */
  #moves = 0
  #background: Promise<void> | undefined
  #stale = false
  #failure: { readonly error: unknown } | undefined
  readonly #failed = Promise.withResolvers<never>()

  constructor(parts: DriverParts, options: DriverOptions) {
    this.#parts = parts
    this.#options = options
    this.#failed.promise.catch(() => undefined)
  }

  get #nowAt(): number {
    const { clock } = this.#parts
    return clock.monotonic() + clock.wallOffset
  }

  /** Records activity, which means that the mesh is not idle. */
  stirred(): void {
    this.#stirredAt = this.#parts.clock.monotonic()
    this.#parts.workTimers.noteActivity()
    this.wake()
  }

  /** A fault began or ended. Recovery includes silent retries, so it is simulated in full. */
  disturbed(): void {
    this.stirred()
    this.#settledAt = this.#stirredAt + SETTLE_MS
  }

  /** Ends the current skip, if there is one. */
  wake(): void {
    const skippedMs = this.#skippedMs
    this.#idleUntil = undefined
    this.#skippedMs = 0
    if (skippedMs === 0) return
    this.#parts.userTimers.rearm()
    for (const node of this.#parts.nodes) node.timeSkipped(skippedMs)
  }

  /** Fails all current and future calls, for example because an engine stopped unexpectedly. */
  fail(error: unknown): void {
    this.#failure ??= { error }
    this.#failed.reject(error)
  }

  /** Tracks a node call, and advances virtual time as needed until it settles. */
  async call<T>(promise: Promise<T>): Promise<T> {
    this.#calls++
    this.wake()
    this.#drive()
    try {
      return await Promise.race([promise, this.#failed.promise])
    } finally {
      this.#calls--
      this.stirred()
    }
  }

  /** Awaits a result that may be far in the future. Unlike `call`, this does not advance virtual time. */
  async wait<T>(promise: Promise<T>, what: string): Promise<T> {
    this.#drive()
    const moved = this.#moves
    const forget = realTimer(HINT_MS, () => {
      if (this.#isAdvancing || this.#moves !== moved || this.#parts.log.isRunning) return
      process.emitWarning(
        `The test is waiting for ${what}, but virtual time is not advancing. Call await mesh.advance(...) first, or use mesh.until(task.result()).`,
        { code: 'CARILLON_TESTING' },
      )
    })
    try {
      return await Promise.race([promise, this.#failed.promise])
    } finally {
      forget()
    }
  }

  /** Runs all events up to and including time `at`. */
  async advanceTo(at: number): Promise<void> {
    await this.#advancing(() => this.#run(at, () => false))
  }

  /** Advances until `isDone` returns true. Resolves with false if time `at` is reached first. */
  until(isDone: () => boolean, at: number): Promise<boolean> {
    return this.#advancing(() => this.#run(at, isDone))
  }

  async #advancing<T>(act: () => Promise<T>): Promise<T> {
    if (this.#parts.log.isInside)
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
    this.#moves++
    try {
      await this.#background
      return await act()
    } finally {
      this.#isAdvancing = false
      if (this.#calls > 0) this.#drive()
    }
  }

  /** Starts the background loop, which completes pending calls and runs the tasks that are already due. */
  #drive(): void {
    this.#stale = true
    if (this.#isAdvancing || this.#background !== undefined) return
    this.#background = this.#parts.log
      .outside(() => this.#carryOut())
      .catch((error: unknown) => this.fail(error))
      .finally(() => {
        this.#background = undefined
        if (this.#stale && this.#failure === undefined) this.#drive()
      })
  }

  async #carryOut(): Promise<void> {
    while (this.#stale && !this.#isAdvancing) {
      this.#stale = false
      const isOver = (): boolean => this.#isAdvancing || this.#calls === 0
      if (!isOver()) await this.#run(this.#nowAt + CALL_MS_MAX, isOver)
      await this.#run(this.#nowAt, () => this.#isAdvancing)
    }
  }

  /** The simulation loop. Returns true if `isDone` was satisfied by time `at`. */
  async #run(at: number, isDone: () => boolean): Promise<boolean> {
    const { clock, log } = this.#parts
    for (;;) {
      const isAtOnce = (): boolean => (clock.nextAt ?? Number.POSITIVE_INFINITY) <= clock.monotonic()
      const isHeld = (): boolean => log.isReady || log.holder !== undefined
      let checks = 0
      const met = await clock.runUntilAt(() => {
        const isAfterEvent = checks++ > 0
        if (this.#failure !== undefined || isDone()) return true
        // First process all events at the current time, such as frames, responses and dispatched runs.
        if (isAtOnce()) {
          if (this.#idleUntil !== undefined) this.stirred()
          return false
        }
        if (isHeld()) return true
        if (isAfterEvent) this.#idleUntil ??= this.#endOfIdleTime()
        return this.#idleUntil !== undefined
      }, at - clock.wallOffset)
      if (this.#failure !== undefined) throw this.#failure.error
      if (met && isDone()) return true
      if (!isHeld() && !(met && this.#skipTowards(at))) return isDone()
      await this.#untilFree()
      log.report()
    }
  }

  /** Waits in real time until no handler is blocking virtual time. */
  async #untilFree(): Promise<void> {
    const { log } = this.#parts
    let [last, waitedMs] = [realNow(), 0]
    for (let turns = 0; log.holder !== undefined && this.#failure === undefined; turns++) {
      if (turns < TURNS) await realTurn()
      else await realSleep(1)
      const { holder } = log
      const now = realNow()
      // Do not charge the handler for time in which the process was suspended, as on an overloaded machine.
      waitedMs += Math.min(now - last, STALL_MS)
      last = now
      if (holder === undefined || waitedMs < this.#options.handlerMs) continue
      const { handler, task, node } = holder
      throw new CarillonError(
        'STUCK',
        `Handler ${handler} (task ${task}, node ${node}) did not finish within ${this.#options.handlerMs} ms of real time. Virtual time is paused while a handler works. To wait in virtual time, await mesh.sleep() or mesh.meanwhile(). For slow real work, increase handlerMs.`,
      )
    }
  }

  /** Skips idle time. Returns false if the mesh is still idle when `at` is reached. */
  #skipTowards(at: number): boolean {
    if (this.#idleUntil === undefined) return true
    const { clock, userTimers } = this.#parts
    const end = Math.min(this.#idleUntil, Math.floor(userTimers.nextAt) - LEAD_MS)
    const ms = Math.max(0, Math.min(at, end) - clock.now())
    clock.jump(ms)
    this.#skippedMs += ms
    if (at < end) return false
    this.wake()
    return true
  }

  /** Returns the epoch time at which a skip would end, or undefined if the mesh is not idle for long enough. */
  #endOfIdleTime(): number | undefined {
    const { clock, log, nodes, workTimers, userTimers } = this.#parts
    const now = clock.monotonic()
    if (this.#calls > 0 || log.isRunning || now < this.#askAt || now < this.#settledAt) return undefined
    const isAlone = nodes.length === 1
    const quietMs = now - this.#stirredAt
    if ((!isAlone && quietMs < REST_MS) || workTimers.isPending) return undefined
    const due = nodes.reduce((first, node) => Math.min(first, node.nextDueAt), userTimers.nextAt)
    const end = Math.floor(Math.min(due - LEAD_MS, this.#nowAt + AHEAD_MS / 4))
    if (end - this.#nowAt < JUMP_MS_MIN) return undefined
    if (isAlone || nodes.every(({ restMs }) => quietMs >= restMs)) return end
    this.#askAt = now + ASK_MS
    return undefined
  }
}
