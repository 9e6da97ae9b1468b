/** Combines the nodes' counts of finished runs per minute. */

import { RUN_ENDS } from '../task/states.ts'
import type { RunCount } from '../task/views.ts'
import type { MinuteCount } from './history.ts'

export interface RunsPerMinute {
  /** The minutes in which runs finished, oldest first. */
  readonly minutes: readonly MinuteCount[]
  /** False if runs are missing, for example because version 0.5.0 or a restored backup has counted them. */
  readonly isWhole: boolean
}

/** `hours` are the stored counts of the hours that `parts` covers. */
export function runsPerMinute(parts: readonly MinuteCount[], hours: readonly RunCount[]): RunsPerMinute {
  const sumOf = (counts: readonly number[]): number => counts.reduce((sum, count) => sum + count, 0)
  const minutes = [...Map.groupBy(parts, ({ at }) => at)]
    .map(([at, same]) => ({
      at,
      finished: sumOf(same.map(({ finished }) => finished)),
      failed: sumOf(same.map(({ failed }) => failed)),
    }))
    .sort((a, b) => a.at - b.at)
  const stored = sumOf(hours.flatMap(hour => RUN_ENDS.map(end => hour[end])))
  return { minutes, isWhole: sumOf(minutes.map(({ finished }) => finished)) >= stored }
}
