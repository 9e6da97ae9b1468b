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
const SAMPLE_SIZE_MIN = 4
const SAMPLE_SIZE_MAX = 500
const SAMPLE_MS = 100

export class Prefetch {
  concurrency: number
  #prefetch = 0
  /** How many runs actually overlap. This is 1 for a synchronous handler. */
  #parallelism: number
  #sampleSize = SAMPLE_SIZE_MIN
  #sampledRunCount = 0
  #totalMs = 0
  #isAsync = false
  #isFixed = false

  constructor(concurrency: number) {
    this.concurrency = concurrency
    this.#parallelism = concurrency
  }

  /** How many runs this process should hold, either running or prefetched. */
  get window(): number {
    return Math.min(this.concurrency, this.#parallelism) + this.#prefetch
  }

  /** Discards the measurements after the handler or its concurrency has changed. */
  restart(concurrency: number): void {
    this.concurrency = concurrency
    this.#parallelism = concurrency
    this.#prefetch = 0
    this.#sampleSize = SAMPLE_SIZE_MIN
    this.#resetSample()
  }

  /** Sets a fixed window and disables prefetching. */
  setFixed(concurrency: number): void {
    this.restart(concurrency)
    this.#isFixed = true
  }

  /**
   * Records a run's duration. `isAsync` means that the handler yielded to other runs. Returns true if the window
   * changed.
   */
  recordRun(ms: number, isAsync: boolean): boolean {
    if (this.#isFixed) return false
    if (isAsync) this.#isAsync = true
    this.#totalMs += Math.max(0, ms)
    if (++this.#sampledRunCount < this.#sampleSize && this.#totalMs < SAMPLE_MS) return false
    this.#sampleSize = Math.min(SAMPLE_SIZE_MAX, this.#sampleSize * 2)
    const before = this.window
    const parallelism = this.#isAsync ? this.concurrency : 1
    const prefetch = prefetchCountFor(parallelism, this.#totalMs / this.#sampledRunCount)
    this.#resetSample()
    const newWindow = parallelism + prefetch
    // A small change is not worth a message to the engine.
    if (newWindow > before / 2 && newWindow < before * 2) return false
    this.#parallelism = parallelism
    this.#prefetch = prefetch
    return true
  }

  /** Called when prefetched runs did not start in time. Disables prefetching until new measurements arrive. */
  onStalled(): void {
    this.#prefetch = 0
    this.#sampleSize = SAMPLE_SIZE_MIN
    this.#resetSample()
  }

  #resetSample(): void {
    this.#sampledRunCount = 0
    this.#totalMs = 0
    this.#isAsync = false
  }
}

/** Returns how many runs can start within PREFETCH_MS, if `parallelism` runs of `runMs` each execute concurrently. */
export function prefetchCountFor(parallelism: number, runMs: number): number {
  return Math.round(Math.min(PREFETCH_MAX, (parallelism * PREFETCH_MS) / Math.max(runMs, 0.01)))
}
