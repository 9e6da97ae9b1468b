/**
 * A clock that advances only when the simulator drives it. Timers and deferred callbacks run in order of time and then
 * of creation, so simulations are deterministic.
 *
 * Between two events, the driver waits for `process.nextTick`. All promise continuations of the event have run by then,
 * however long the chain. This requires that simulated code awaits only simulated ports, because real I/O breaks
 * determinism. The driver occasionally yields to the event loop instead, so that unhandled rejections are reported.
 * Yielding after every event would take a quarter of the running time.
 */

import { defer } from '../src/adapters/system/native-time.ts'
import { invariant } from '../src/errors.ts'
import { isOriginal } from '../src/lib/time/microtask.ts'
import type { Clock, Timer } from '../src/ports/clock.ts'
import type { Random } from '../src/ports/random.ts'

interface VirtualClockOptions {
  /** Initial wall-clock time in epoch milliseconds. Default: 2025-01-01T00:00:00Z. */
  readonly wallMs?: number
  /** Where the monotonic clock starts. Default: 0. */
  readonly monotonicMs?: number
  /** Makes timers fire up to `earlyMsMax` early or `lateMsMax` late, as real timers do. Default: no jitter. */
  readonly jitter?: { readonly random: Random; readonly earlyMsMax: number; readonly lateMsMax: number }
  /** Number of events between yields to the event loop. The default of 1 suits handlers that do real I/O. */
  readonly loopEvery?: number
}

/** The `loopEvery` value for simulations without real I/O. */
export const EVENTS_PER_YIELD = 64
const delayMsMax = 2 ** 31 - 1
/** If a test framework has faked `process.nextTick`, a turn of the event loop is a slower substitute. */
const nextTick = isOriginal(process.nextTick, 'nextTick') ? process.nextTick : defer

interface Event {
  readonly at: number
  readonly sequence: number
  callback: (() => void) | undefined
}

export class VirtualClock implements Clock {
  readonly #options: VirtualClockOptions
  readonly #heap = new EventHeap()
  #monotonicMs: number
  #wallOffsetMs: number
  #sequence = 0
  #pendingCount = 0
  #isRunningEvents = false
  readonly #eventsPerYield: number

  constructor(options: VirtualClockOptions = {}) {
    this.#options = options
    this.#eventsPerYield = options.loopEvery ?? 1
    this.#monotonicMs = options.monotonicMs ?? 0
    this.#wallOffsetMs = (options.wallMs ?? 1_735_689_600_000) - this.#monotonicMs
  }

  now(): number {
    return Math.floor(this.#monotonicMs + this.#wallOffsetMs)
  }

  monotonic(): number {
    return this.#monotonicMs
  }

  setTimer(delayMs: number, callback: () => void): Timer {
    invariant(!Number.isNaN(delayMs), 'a timer was set with a delay of NaN')
    let delay = Math.min(Math.max(delayMs, 0), delayMsMax)
    const jitter = this.#options.jitter
    if (jitter !== undefined && delay > 0) {
      delay += jitter.random.float() * (jitter.earlyMsMax + jitter.lateMsMax) - jitter.earlyMsMax
    }
    const event = this.#schedule(Math.max(this.#monotonicMs, this.#monotonicMs + delay), callback)
    return {
      cancel: () => {
        if (event.callback === undefined) return
        event.callback = undefined
        this.#pendingCount--
      },
    }
  }

  defer(callback: () => void): void {
    this.#schedule(this.#monotonicMs, callback)
  }

  /** Moves the wall clock by `ms` in either direction, without affecting the monotonic clock or timers. */
  jump(ms: number): void {
    this.#wallOffsetMs += ms
  }

  /** Wall-clock time minus monotonic time. Unlike `now()`, it is not rounded to whole milliseconds. */
  get wallOffset(): number {
    return this.#wallOffsetMs
  }

  /** The number of waiting timers and deferred callbacks. */
  get pending(): number {
    return this.#pendingCount
  }

  /** Monotonic time of the next event, or undefined if there is none. */
  get nextAt(): number | undefined {
    return this.#peek()?.at
  }

  /** Runs all pending promise continuations without advancing time. */
  async settle(): Promise<void> {
    await this.#runEventsWhile(() => false)
  }

  /** Runs the next event and its promise continuations. Returns false if there is no event. */
  async step(): Promise<boolean> {
    return this.#runEventsWhile(stepped => stepped === 0)
  }

  /** Advances to the monotonic time `at`, running all events that become due. */
  async advanceTo(at: number): Promise<void> {
    await this.#runEventsWhile(() => (this.#peek()?.at ?? Infinity) <= at)
    this.#monotonicMs = Math.max(this.#monotonicMs, at)
  }

  async advanceBy(ms: number): Promise<void> {
    await this.advanceTo(this.#monotonicMs + ms)
  }

  /**
   * Runs events until `predicate` is true, checking it before the first event and after each one. If that does not
   * happen within `limitMs`, advances the clock to the limit and returns false.
   */
  async runUntil(predicate: () => boolean, limitMs: number): Promise<boolean> {
    return this.runUntilAt(predicate, this.#monotonicMs + limitMs)
  }

  /** Like `runUntil`, but `limit` is an absolute monotonic time. */
  async runUntilAt(predicate: () => boolean, limit: number): Promise<boolean> {
    let met = false
    await this.#runEventsWhile(() => {
      met = predicate()
      return !met && (this.#peek()?.at ?? Infinity) <= limit
    })
    if (!met) this.#monotonicMs = Math.max(this.#monotonicMs, limit)
    return met
  }

  /**
   * Runs events while `more` returns true, draining promise continuations after each. Returns true if any event ran.
   */
  async #runEventsWhile(more: (stepped: number) => boolean): Promise<boolean> {
    invariant(!this.#isRunningEvents, 'a virtual clock must have one driver at a time')
    this.#isRunningEvents = true
    try {
      let stepped = 0
      await yieldToEventLoop()
      while (more(stepped)) {
        const event = this.#peek()
        if (event === undefined) break
        this.#heap.pop()
        this.#pendingCount--
        this.#monotonicMs = Math.max(this.#monotonicMs, event.at)
        const callback = event.callback
        event.callback = undefined
        callback?.()
        stepped++
        await (stepped % this.#eventsPerYield === 0 ? yieldToEventLoop() : tick())
      }
      return stepped > 0
    } finally {
      this.#isRunningEvents = false
    }
  }

  #schedule(at: number, callback: () => void): Event {
    const event: Event = { at, sequence: this.#sequence++, callback }
    this.#heap.push(event)
    this.#pendingCount++
    return event
  }

  /** Returns the next event, discarding cancelled events at the top of the heap. */
  #peek(): Event | undefined {
    let event = this.#heap.peek()
    while (event !== undefined && event.callback === undefined) {
      this.#heap.pop()
      event = this.#heap.peek()
    }
    return event
  }
}

function tick(): Promise<void> {
  return new Promise(resolve => nextTick(resolve))
}

function yieldToEventLoop(): Promise<void> {
  return new Promise(resolve => defer(resolve))
}

/** A binary min-heap ordered by time and then by sequence number. */
class EventHeap {
  readonly #events: Event[] = []

  peek(): Event | undefined {
    return this.#events[0]
  }

  push(event: Event): void {
    const events = this.#events
    let at = events.length
    while (at > 0) {
      const parentAt = (at - 1) >> 1
      const parent = events[parentAt] as Event
      if (firesBefore(parent, event)) break
      events[at] = parent
      at = parentAt
    }
    events[at] = event
  }

  pop(): void {
    const events = this.#events
    const last = events.pop()
    if (last === undefined || events.length === 0) return
    let at = 0
    for (;;) {
      let childAt = 2 * at + 1
      if (childAt >= events.length) break
      if (childAt + 1 < events.length && firesBefore(events[childAt + 1] as Event, events[childAt] as Event))
        childAt++
      const child = events[childAt] as Event
      if (firesBefore(last, child)) break
      events[at] = child
      at = childAt
    }
    events[at] = last
  }
}

function firesBefore(a: Event, b: Event): boolean {
  return a.at < b.at || (a.at === b.at && a.sequence < b.sequence)
}
