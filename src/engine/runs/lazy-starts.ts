/**
 * Attempts whose start is not journaled yet. A short one ends without that; one that takes longer than others do at the moment is
 * written, so that a handler that kills its process runs out of attempts, and the next owner knows of it. Under load all
 * attempts take longer, and to write each of them would add to it.
 */

import { Deque } from '../../lib/deque.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { LiveRun } from './live-run.ts'

export interface LazyStartsOptions {
  /** An attempt is journaled once it has run this long, ms; if others take long as well, after `lazyStartMsMax`. */
  readonly lazyStartMs: number
  readonly lazyStartMsMax: number
}

type StartsClock = Pick<Clock, 'monotonic' | 'setTimer'>

/** An attempt is long if it takes this many times as long as others. */
const TIMES = 4
/** Weight of one attempt in how long they take. */
const SHARE = 1 / 16

export class LazyStarts {
  readonly #options: LazyStartsOptions
  readonly #clock: StartsClock
  readonly #write: (runs: readonly LiveRun[]) => void
  /** In the order in which they were handed out. */
  readonly #runs = new Deque<LiveRun>()
  /** When each was handed out: it may be given back, and handed out again. */
  readonly #times = new Deque<number>()
  #timer: Timer | undefined
  /** How long attempts take, without the long ones, ms. */
  #tookMs = 0

  constructor(options: LazyStartsOptions, clock: StartsClock, write: (runs: readonly LiveRun[]) => void) {
    this.#options = options
    this.#clock = clock
    this.#write = write
  }

  get #waitMs(): number {
    const { lazyStartMs, lazyStartMsMax } = this.#options
    return Math.min(lazyStartMsMax, Math.max(lazyStartMs, this.#tookMs * TIMES))
  }

  add(run: LiveRun): void {
    run.handedAt = this.#clock.monotonic()
    this.#runs.push(run)
    this.#times.push(run.handedAt)
    this.#arm()
  }

  /** An attempt has ended. */
  ended(run: LiveRun): void {
    const tookMs = this.#clock.monotonic() - run.handedAt
    if (tookMs <= this.#options.lazyStartMsMax) this.#tookMs += (tookMs - this.#tookMs) * SHARE
    // Most end in the order in which they began: what is let go now dies young.
    if (this.#runs.peek() !== run) return
    this.#runs.shift()
    this.#times.shift()
  }

  stop(): void {
    this.#timer?.cancel()
  }

  #arm(): void {
    const oldest = this.#times.peek()
    if (this.#timer !== undefined || oldest === undefined) return
    const inMs = oldest + this.#waitMs - this.#clock.monotonic()
    this.#timer = this.#clock.setTimer(Math.max(1, inMs), () => this.#due())
  }

  #due(): void {
    this.#timer = undefined
    const runs = this.#takeUntil(this.#clock.monotonic() - this.#waitMs)
    if (runs.length > 0) this.#write(runs)
    this.#arm()
  }

  /** Takes all out up to the first that runs and was handed out later than that; returns those that run. */
  #takeUntil(monotonic: number): LiveRun[] {
    const runs: LiveRun[] = []
    for (let run = this.#runs.peek(); run !== undefined; run = this.#runs.peek()) {
      const at = this.#times.peek() as number
      if (isOpen(run, at)) {
        if (at > monotonic) break
        runs.push(run)
      }
      this.#runs.shift()
      this.#times.shift()
    }
    return runs
  }
}

function isOpen(run: LiveRun, at: number): boolean {
  return run.state === 'running' && run.handedAt === at && !run.record.gone
}
