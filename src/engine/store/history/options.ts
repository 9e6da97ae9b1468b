/** How long past runs are kept, and how many (past-runs.ts). The user's thread reads it too, so it stands by itself. */

export interface PastRunsOptions {
  /** How long runs are kept, ms: failures, and all others. Counts stay as long as failures. */
  readonly failedMs: number
  readonly othersMs: number
  /** Successes of one handler that are kept whole in an hour. More: more disk, and up to 5 us for each. */
  readonly hourMax: number
  /** So many more in each minute, so that after a rush the newest are there. */
  readonly minuteMax: number
  /** All together, bytes: beyond it the oldest go, failures last. */
  readonly bytesMax: number
}

export const PAST_RUNS_DEFAULTS: PastRunsOptions = {
  failedMs: 30 * 86_400_000,
  othersMs: 3 * 86_400_000,
  hourMax: 5000,
  minuteMax: 20,
  bytesMax: 128 * 1024 * 1024,
}
