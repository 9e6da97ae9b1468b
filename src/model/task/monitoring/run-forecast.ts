/** The result of `forecast()`, and its description for `explain` and the dashboard. */

import type { Integer } from '../../../lib/integer.ts'
import { formatRoughDuration } from '../schedule/duration.ts'
import type { Reason } from '../views.ts'

/** When a run is expected to start and to finish, as returned by `forecast()`. Times are in epoch milliseconds. */
export interface RunForecast {
  /** The task id. */
  readonly task: string
  /** Whether the run is not due yet, is waiting or is running. `none` means that no run is pending. */
  readonly state: 'scheduled' | 'waiting' | 'running' | 'none'
  /** The scheduled time of the run, or null if it has none yet. */
  readonly scheduledAt: number | null
  /**
   * The run's place in the expected start order of its handler's queued runs, across all nodes. The next run to start
   * has position 1. Null if the run is not queued.
   */
  readonly position: Integer | null
  /** The estimated start, or the actual start of a running run. Null if no estimate is possible. */
  readonly startsAt: number | null
  /** The estimated end, based on the duration of recent runs. Null if no estimate is possible. */
  readonly endsAt: number | null
  /** What a waiting run waits for, such as a limit or busy workers. The codes are those of `explain()`. */
  readonly blockedBy: Reason | null
  /** The deadline from the task's `doneBy` option, or null if there is none. */
  readonly doneBy: number | null
  /** True if some queued runs could not be counted, so the run may start later than estimated. */
  readonly isPartial: boolean
}

/** Describes the position and the wait of a queued run. */
export function queueText(
  { position, startsAt, isPartial }: Pick<RunForecast, 'position' | 'startsAt' | 'isPartial'>,
  now: number,
): string {
  const start =
    startsAt === null
      ? '. Its start cannot be estimated yet'
      : ` and should start in about ${formatRoughDuration(Math.max(1000, startsAt - now))}`
  const caveat = isPartial ? ' Some queued runs could not be counted, so the wait may be longer.' : ''
  return `The run is number ${position} in the queue${start}.${caveat}`
}
