/**
 * The retention limits of the run history (run-history.ts). They have their own file because the application thread
 * imports them too.
 */

export interface RunHistoryOptions {
  /** How long failures and hourly counts are retained. `othersMs` applies to all other runs. */
  readonly failedMs: number
  readonly othersMs: number
  /** The number of successes stored per handler and hour. Each costs disk space and up to 5 microseconds. */
  readonly hourMax: number
  /**
   * The number of successes stored per minute once `hourMax` is reached, so that recent runs are visible after a burst.
   */
  readonly minuteMax: number
  /** The total size limit. Beyond it, the oldest runs are deleted, failures last. */
  readonly bytesMax: number
  /** Larger payloads are not stored with their runs. */
  readonly payloadBytesMax: number
}

export const RUN_HISTORY_DEFAULTS: RunHistoryOptions = {
  failedMs: 30 * 86_400_000,
  othersMs: 3 * 86_400_000,
  hourMax: 5000,
  minuteMax: 20,
  bytesMax: 128 * 1024 * 1024,
  payloadBytesMax: 1024,
}
