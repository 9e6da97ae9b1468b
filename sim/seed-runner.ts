/** The contract between a simulated world and the code that runs seeds and reports their results. */

import type { Failure } from './failures.ts'
import type { Recording } from './viewer/recording.ts'

export interface SeedResult {
  readonly seed: number
  readonly hash: string
  readonly faults: readonly string[]
  /** The same faults, classified, with one entry per checker and kind. */
  readonly failures: readonly Failure[]
  readonly latest: readonly string[]
  /** The draws of a seed, in a few words. */
  readonly drawn?: string
  /** Counters with `max` in their names are combined by their maximum. */
  readonly counters: Readonly<Record<string, number>>
  readonly virtualMs: number
  readonly events: number
  /** For a page, if one was requested. */
  readonly recording?: Recording
}

export interface SeedRunner {
  /** `isAgain`: a repetition of which only the hash is needed. */
  run(seed: number, isAgain: boolean): Promise<SeedResult>
  /** The options that a replay needs beside the seed, each with a space before it. */
  readonly options: string
  /** The same in words, for the first line. */
  readonly title: string
  /** A failing run can be shrunk. */
  readonly canShrink: boolean
  /** The mix that a seed uses or draws. */
  mixOf(seed: number): string
  /** The amount of work of a seed, in a few words. */
  work(result: SeedResult): string
}
