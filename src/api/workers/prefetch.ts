/**
 * Sizes a handler's flow-control window: the runs in flight plus those that will start soon. Prefetching too many would
 * keep runs from idle processes and delay more urgent runs.
 */

const PREFETCH_MAX = 2000
/**
 * How many milliseconds of work to prefetch. A higher value makes batches cheaper: empty handlers measured 20 us of CPU
 * per run with 100 prefetched, and 12 us with 1,000. A lower value lets idle workers get runs sooner.
 */
const PREFETCH_MS = 20
/** The window is recomputed after a sample of runs, whose size doubles each time, or after SAMPLE_MS of run time. */
const COUNT_FIRST = 4
const COUNT_MAX = 500
const TOGETHER_MS = 100

export class Prefetch {
  concurrency: number
  #prefetch = 0
  /** How many runs actually overlap. This is 1 for a synchronous handler. */
  #beside: number
  #lookAfter = COUNT_FIRST
  #count = 0
  #ms = 0
  #isAsync = false
  #isFixed = false

  constructor(concurrency: number) {
    this.concurrency = concurrency
    this.#beside = concurrency
  }

  /** How many runs this process should hold, either running or prefetched. */
  get window(): number {
    return Math.min(this.concurrency, this.#beside) + this.#prefetch
  }

  /** Discards the measurements after the handler or its concurrency has changed. */
  restart(concurrency: number): void {
    this.concurrency = concurrency
    this.#beside = concurrency
    this.#prefetch = 0
    this.#lookAfter = COUNT_FIRST
    this.#begin()
  }

  /** Sets a fixed window and disables prefetching. */
  fix(concurrency: number): void {
    this.restart(concurrency)
    this.#isFixed = true
  }

  /**
   * Records a run's duration. `isAsync` means that the handler yielded to other runs. Returns true if the window
   * changed.
   */
  ended(ms: number, isAsync: boolean): boolean {
    if (this.#isFixed) return false
    if (isAsync) this.#isAsync = true
    this.#ms += Math.max(0, ms)
    if (++this.#count < this.#lookAfter && this.#ms < TOGETHER_MS) return false
    this.#lookAfter = Math.min(COUNT_MAX, this.#lookAfter * 2)
    const before = this.window
    const beside = this.#isAsync ? this.concurrency : 1
    const prefetch = prefetchOf(beside, this.#ms / this.#count)
    this.#begin()
    const now = beside + prefetch
    // A small change is not worth a message to the engine.
    if (now > before / 2 && now < before * 2) return false
    this.#beside = beside
    this.#prefetch = prefetch
    return true
  }

  /** Called when prefetched runs did not start in time. Disables prefetching until new measurements arrive. */
  stalled(): void {
    this.#prefetch = 0
    this.#lookAfter = COUNT_FIRST
    this.#begin()
  }

  #begin(): void {
    this.#count = 0
    this.#ms = 0
    this.#isAsync = false
  }
}

/** Returns how many runs can start within PREFETCH_MS, if `parallelism` runs of `runMs` each execute concurrently. */
export function prefetchOf(beside: number, runMs: number): number {
  return Math.round(Math.min(PREFETCH_MAX, (beside * PREFETCH_MS) / Math.max(runMs, 0.01)))
}
