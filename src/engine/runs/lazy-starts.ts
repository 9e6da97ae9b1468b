/**
 * Delays journaling the start of an attempt, so that short attempts never need that write. A longer attempt is
 * journaled, which informs the next owner and makes a handler that crashes its process run out of attempts. The delay
 * follows the typical attempt duration, because all attempts slow down under load and journaling them would add more
 * load.
 */

import { Deque } from '../../lib/collections/deque.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { LiveRun } from './live-run.ts'

export interface DeferredStartOptions {
  /**
   * The minimum delay before an attempt's start is journaled. The delay grows up to `lazyStartMsMax` when attempts are
   * generally slow.
   */
  readonly lazyStartMs: number
  readonly lazyStartMsMax: number
}

type StartsClock = Pick<Clock, 'monotonic' | 'setTimer'>

/** An attempt is journaled once it has run this many times longer than average. */
const LONG_ATTEMPT_FACTOR = 4
/** The weight of one attempt in the moving average of durations. */
const SMOOTHING_FACTOR = 1 / 16

export class DeferredStartWriter {
  readonly #options: DeferredStartOptions
  readonly #clock: StartsClock
  readonly #write: (runs: readonly LiveRun[]) => void
  /** The tracked runs, in dispatch order. */
  readonly #runs = new Deque<LiveRun>()
  /**
   * The dispatch time of each entry in `#runs`. It identifies the attempt, because a run can be requeued and dispatched
   * again.
   */
  readonly #dispatchTimes = new Deque<number>()
  #timer: Timer | undefined
  /** The moving average of attempt durations, excluding long attempts. */
  #averageMs = 0

  constructor(options: DeferredStartOptions, clock: StartsClock, write: (runs: readonly LiveRun[]) => void) {
    this.#options = options
    this.#clock = clock
    this.#write = write
  }

  get #waitMs(): number {
    const { lazyStartMs, lazyStartMsMax } = this.#options
    return Math.min(lazyStartMsMax, Math.max(lazyStartMs, this.#averageMs * LONG_ATTEMPT_FACTOR))
  }

  add(run: LiveRun): void {
    run.dispatchedAt = this.#clock.monotonic()
    this.#runs.push(run)
    this.#dispatchTimes.push(run.dispatchedAt)
    this.#arm()
  }

  /** Updates the average duration when an attempt ends. */
  ended(run: LiveRun): void {
    const tookMs = this.#clock.monotonic() - run.dispatchedAt
    if (tookMs <= this.#options.lazyStartMsMax)
      this.#averageMs += (tookMs - this.#averageMs) * SMOOTHING_FACTOR
    // Most attempts end in start order. Releasing the run now lets V8 collect it in the young generation.
    if (this.#runs.peek() !== run) return
    this.#runs.shift()
    this.#dispatchTimes.shift()
  }

  stop(): void {
    this.#timer?.cancel()
  }

  #arm(): void {
    const oldest = this.#dispatchTimes.peek()
    if (this.#timer !== undefined || oldest === undefined) return
    const inMs = oldest + this.#waitMs - this.#clock.monotonic()
    this.#timer = this.#clock.setTimer(Math.max(1, inMs), () => this.#onTimer())
  }

  #onTimer(): void {
    this.#timer = undefined
    const runs = this.#takeUntil(this.#clock.monotonic() - this.#waitMs)
    if (runs.length > 0) this.#write(runs)
    this.#arm()
  }

  /** Removes the entries dispatched up to the given time, and returns the runs that are still running. */
  #takeUntil(monotonic: number): LiveRun[] {
    const runs: LiveRun[] = []
    for (let run = this.#runs.peek(); run !== undefined; run = this.#runs.peek()) {
      const at = this.#dispatchTimes.peek() as number
      if (isStillRunning(run, at)) {
        if (at > monotonic) break
        runs.push(run)
      }
      this.#runs.shift()
      this.#dispatchTimes.shift()
    }
    return runs
  }
}

function isStillRunning(run: LiveRun, at: number): boolean {
  return run.state === 'running' && run.dispatchedAt === at && !run.record.gone
}
