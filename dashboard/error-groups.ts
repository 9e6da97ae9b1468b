/** Groups failed runs by handler and error, using the same rule as `carillon failures`. */

import { errorPattern } from '../src/model/task/failure-groups.ts'
import type { RunView } from '../src/model/task/views.ts'

export interface ErrorGroup {
  readonly key: string
  /** Newest first. */
  readonly runs: readonly [RunView, ...RunView[]]
}

/** Returns the groups, largest first. A run that failed repeatedly counts once, under its latest error. */
export function errorGroups(failed: readonly RunView[]): ErrorGroup[] {
  const seen = new Set<string>()
  const latest = failed.filter(({ id }) => !seen.has(id) && seen.add(id))
  return [
    ...Map.groupBy(
      latest,
      ({ name, error }) => `${name} ${error?.name} ${errorPattern(error?.message ?? '')}`,
    ),
  ]
    .map(([key, runs]) => ({ key, runs: runs as [RunView, ...RunView[]] }))
    .sort((a, b) => b.runs.length - a.runs.length)
}
