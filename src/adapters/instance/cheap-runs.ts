/**
 * Decides when a scheduler executes runs in its own process instead of spreading them. Sending a run to another instance
 * takes two database statements. At a high rate, that costs the scheduler more CPU time than a cheap handler does.
 */

/** Runs are always spread within this allowance. */
const SPREAD_BURST = 500
const SPREAD_PER_MS = 10 / 1000
/** The application's CPU time per run, including its other work, beyond which spreading pays. */
const CPU_MS_PER_RUN_MAX = 1.5
const SAMPLE_MS = 250
/** How long runs are spread after an expensive sample. */
const RETRY_MS = 5000

interface Sample {
  readonly at: number
  readonly cpuMs: number
  runCount: number
}

export class CheapRuns {
  readonly #monotonic: () => number
  readonly #applicationCpuMs: () => number
  #allowance = SPREAD_BURST
  #askedAt = 0
  #spreadUntil = 0
  #sample: Sample | undefined

  constructor(monotonic: () => number, applicationCpuMs: () => number) {
    this.#monotonic = monotonic
    this.#applicationCpuMs = applicationCpuMs
  }

  /** Call this once for each run that the application thread has room for. */
  shouldKeep(): boolean {
    const now = this.#monotonic()
    const idleMs = now - this.#askedAt
    this.#askedAt = now
    this.#allowance = Math.min(SPREAD_BURST, this.#allowance + idleMs * SPREAD_PER_MS)
    if (this.#allowance >= 1) {
      this.#allowance--
      return false
    }
    if (this.#sample !== undefined && now - this.#sample.at >= SAMPLE_MS) {
      const { cpuMs, runCount } = this.#sample
      if (this.#applicationCpuMs() - cpuMs > runCount * CPU_MS_PER_RUN_MAX) this.#spreadUntil = now + RETRY_MS
      this.#sample = undefined
    }
    if (now < this.#spreadUntil) return false
    this.#sample ??= { at: now, cpuMs: this.#applicationCpuMs(), runCount: 0 }
    this.#sample.runCount++
    return true
  }
}
