/** The contract between a simulated world and the code that runs seeds and reports their results. */

import type { Failure } from './failures.ts'
import type { Recording } from './viewer/recording.ts'

export interface SeedResult {
  readonly seed: number
  readonly hash: string
  readonly faults: readonly string[]
  /**
   * The violations in `faults`, classified as safety, liveness or inconclusive, with one entry per checker and kind.
   */
  readonly failures: readonly Failure[]
  /** The last lines of the trace, for a failure report. */
  readonly latest: readonly string[]
  /** A short description of the configuration that the seed chose. */
  readonly drawn?: string
  /**
   * Statistics by name. They are summed across seeds, except that names containing the word `max` keep their maximum.
   */
  readonly counters: Readonly<Record<string, number>>
  readonly virtualMs: number
  readonly events: number
  /** Data for the timeline viewer, if `--html` was given. */
  readonly recording?: Recording
}

export interface SeedRunner {
  /** Runs a seed. A rerun checks determinism, so only its hash is needed. */
  run(seed: number, isRerun: boolean): Promise<SeedResult>
  /** The command-line options needed to replay a seed, each with a leading space. */
  readonly options: string
  /** A description of the options, for the first line of output. */
  readonly title: string
  /** Whether this runner supports `--shrink`. */
  readonly canShrink: boolean
  /** Returns the name of the fault mix that a seed runs with. */
  mixOf(seed: number): string
  /** Briefly describes how much work a seed did. */
  work(result: SeedResult): string
}
