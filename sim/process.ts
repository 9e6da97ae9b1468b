/**
 * One incarnation of a simulated process, with its own view of the clock and the disk. After the process dies, its
 * timers never fire and its promises never settle. While it is paused (SIGSTOP, a long garbage collection, a VM
 * migration), its events are queued. While its machine is busy, its events are delayed. Event order is always
 * preserved.
 */

import type { Clock, Timer } from '../src/ports/clock.ts'
import { type Random, streamOf } from '../src/ports/random.ts'
import type { CursorOptions, KeyRange, Store, StoreCursor, StoreOp } from '../src/ports/store.ts'
import { TRACE_EVENT_KIND, type Trace } from './trace.ts'
import type { VirtualClock } from './virtual-clock.ts'

/**
 * Maximum number of random generators for timer jitter per process. A timer uses its delay modulo this prime, so round
 * delays get different generators.
 */
const JITTER_STREAM_COUNT = 1009

export class SimulatedProcess {
  readonly clock: ProcessClock
  readonly trace: Trace
  #dead = false
  #stopped = false
  #eventsQueuedWhilePaused: Array<() => void> = []
  readonly #virtualClock: VirtualClock
  /** Delay that is currently added to every event. */
  #lagMs = 0
  /** The CPU time that each event takes. */
  #eventMs = 0
  /** Delayed events. Each timer delivers the oldest one, which preserves their order. */
  readonly #delayedEvents: Array<() => void> = []
  #lastDelayedEventAt = Number.NEGATIVE_INFINITY
  #deathListeners: Array<(powerCut: boolean) => void> = []
  /** Timers that were active when the process ended. */
  timersAtEnd = 0
  /** Total time for which the machine was suspended. As on Linux, the monotonic clock and timers exclude it. */
  #sleptMs = 0
  #asleepSince: number | undefined

  /** With `jitter`, timers fire up to 1 ms early or 2 ms late, as in Node.js. */
  constructor(clock: VirtualClock, trace: Trace, jitter?: Random) {
    this.trace = trace
    this.#virtualClock = clock
    this.clock = new ProcessClock(clock, this, jitter)
  }

  get isDead(): boolean {
    return this.#dead
  }

  get isStopped(): boolean {
    return this.#stopped
  }

  /** Kills the process. With `powerCut`, its host also goes down and does not reset its connections. */
  die(powerCut = false): void {
    if (this.#dead) return
    this.timersAtEnd = this.clock.pending
    this.#dead = true
    this.#eventsQueuedWhilePaused = []
    this.#delayedEvents.length = 0
    this.clock.cancelAll()
    for (const listener of this.#deathListeners.splice(0)) listener(powerCut)
  }

  /** Registers a listener that is called when the process dies. */
  onDeath(listener: (powerCut: boolean) => void): void {
    this.#deathListeners.push(listener)
  }

  /** Pauses or resumes the delivery of events. */
  stop(stopped: boolean): void {
    this.#stopped = stopped
    if (stopped) return
    const waiting = this.#eventsQueuedWhilePaused
    this.#eventsQueuedWhilePaused = []
    for (const callback of waiting) this.clock.defer(callback)
  }

  /** Suspends or wakes the machine. Unlike a pause, a suspension also stops the monotonic clock. */
  suspend(suspended: boolean): void {
    const now = this.#virtualClock.monotonic()
    if (suspended) this.#asleepSince = now
    else if (this.#asleepSince !== undefined) {
      this.#sleptMs += now - this.#asleepSince
      this.#asleepSince = undefined
    }
    this.stop(suspended)
  }

  get sleptMs(): number {
    return this.#sleptMs
  }

  /**
   * Simulates a busy machine by delaying all further events (frames, timers, disk completions) by `ms`. After a reset
   * to 0, new events still wait for those already delayed.
   */
  lag(ms: number): void {
    this.#lagMs = ms
  }

  /** Makes each further event take `ms` of CPU time, so that a burst of events delays the later ones. */
  chargePerEvent(ms: number): void {
    this.#eventMs = ms
  }

  /** Runs a callback in the process, subject to any lag or pause. Drops the callback if the process is dead. */
  deliver(callback: () => void): void {
    if (this.#dead) return
    if (this.#lagMs + this.#eventMs > 0 || this.#delayedEvents.length > 0) this.#deliverLate(callback)
    else this.deliverNow(callback)
  }

  /** Like `deliver`, but without lag. Used for callbacks that the process itself deferred. */
  deliverNow(callback: () => void): void {
    if (this.#dead) return
    if (this.#stopped) this.#eventsQueuedWhilePaused.push(callback)
    else callback()
  }

  #deliverLate(callback: () => void): void {
    const now = this.#virtualClock.monotonic()
    this.#lastDelayedEventAt = Math.max(this.#lastDelayedEventAt, now + this.#lagMs) + this.#eventMs
    this.#delayedEvents.push(callback)
    this.#virtualClock.setTimer(this.#lastDelayedEventAt - now, () => {
      const first = this.#delayedEvents.shift()
      if (first !== undefined) this.deliverNow(first)
    })
  }

  /** Wraps an external promise so that it settles as an event of this process. */
  wrapPromise<T>(promise: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      promise.then(
        value => this.deliver(() => resolve(value)),
        (error: unknown) => this.deliver(() => reject(error)),
      )
    })
  }
}

class ProcessClock implements Clock {
  readonly #clock: VirtualClock
  readonly #process: SimulatedProcess
  readonly #jitter: Random | undefined
  readonly #timers = new Set<Timer>()

  constructor(clock: VirtualClock, process: SimulatedProcess, jitter: Random | undefined) {
    this.#clock = clock
    this.#jitter = jitter
    this.#process = process
  }

  /** Number of active timers. It must be 0 after a graceful shutdown. */
  get pending(): number {
    return this.#timers.size
  }

  now(): number {
    return this.#clock.now()
  }

  /** As on Linux, the monotonic clock does not advance while the machine is suspended. */
  monotonic(): number {
    return this.#clock.monotonic() - this.#process.sleptMs
  }

  setTimer(delayMs: number, callback: () => void): Timer {
    let isCancelled = false
    const jitter = this.#jitterOf(delayMs)
    const wait = (ms: number): Timer => {
      const { sleptMs } = this.#process
      const dueAt = this.#clock.monotonic() + ms
      const made = this.#clock.setTimer(ms, () => {
        this.#process.deliver(() => {
          if (isCancelled) return
          this.#timers.delete(made)
          const sleptSinceMs = this.#process.sleptMs - sleptMs
          const leftMs = dueAt + sleptSinceMs - this.#clock.monotonic()
          if (sleptSinceMs > 0 && leftMs > 0) {
            timer = wait(leftMs)
            return
          }
          this.#process.trace.mark(TRACE_EVENT_KIND.timer, delayMs)
          callback()
        })
      })
      this.#timers.add(made)
      return made
    }
    let timer = wait(Math.max(0, delayMs + jitter))
    return {
      cancel: () => {
        isCancelled = true
        timer.cancel()
        this.#timers.delete(timer)
      },
    }
  }

  /**
   * Returns a random error of -1 to 2 ms for a timer. Each delay has its own random stream, so an extra timeout does
   * not shift the periodic timers.
   */
  #jitterOf(delayMs: number): number {
    if (this.#jitter === undefined || delayMs <= 0) return 0
    return streamOf(this.#jitter, Math.round(delayMs) % JITTER_STREAM_COUNT).float() * 3 - 1
  }

  defer(callback: () => void): void {
    this.#clock.defer(() => this.#process.deliverNow(callback))
  }

  cancelAll(): void {
    for (const timer of this.#timers) timer.cancel()
    this.#timers.clear()
  }
}

/** Wraps the store of a process, for mutants and slow disks. */
export type StoreHook = (store: Store) => Store

/** Wraps a store so that its results arrive as events of the process, and its writes are recorded in the trace. */
export class ProcessStore implements Store {
  readonly durable: boolean
  readonly #store: Store
  readonly #process: SimulatedProcess

  constructor(store: Store, process: SimulatedProcess) {
    this.#store = store
    this.#process = process
    this.durable = store.durable
  }

  open(): Promise<void> {
    return this.#process.wrapPromise(this.#store.open())
  }

  write(ops: readonly StoreOp[], options: { readonly sync: boolean }): Promise<void> {
    const { trace } = this.#process
    trace.mark(TRACE_EVENT_KIND.write, options.sync ? 1 : 0)
    for (const op of ops) {
      trace.markBytes(TRACE_EVENT_KIND.write, op.key)
      if (op.type === 'put') trace.markBytes(TRACE_EVENT_KIND.write, op.value)
    }
    return this.#process.wrapPromise(this.#store.write(ops, options))
  }

  get(key: Uint8Array): Promise<Uint8Array | undefined> {
    return this.#process.wrapPromise(this.#store.get(key))
  }

  getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    this.#process.trace.mark(TRACE_EVENT_KIND.read, keys.length)
    return this.#process.wrapPromise(this.#store.getMany(keys))
  }

  cursor(options: CursorOptions): StoreCursor {
    const cursor = this.#store.cursor(options)
    return {
      next: max => this.#process.wrapPromise(cursor.next(max)),
      close: () => this.#process.wrapPromise(cursor.close()),
    }
  }

  clear(range: KeyRange): Promise<void> {
    this.#process.trace.mark(TRACE_EVENT_KIND.write, 2)
    return this.#process.wrapPromise(this.#store.clear(range))
  }

  reopen(): Promise<void> {
    return this.#process.wrapPromise(this.#store.reopen())
  }

  space(): Promise<{ freeBytes: number; totalBytes: number }> {
    return this.#process.wrapPromise(this.#store.space())
  }

  close(): Promise<void> {
    return this.#process.wrapPromise(this.#store.close())
  }
}
