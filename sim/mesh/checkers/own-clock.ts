/**
 * A mesh of fewer than three nodes cannot detect a wrong clock, and follows it. After that clock is set back, schedules wait until the
 * clock has caught up.
 */

import type { MeshHistory } from '../history.ts'

/**
 * Returns when true time reaches the highest reading of any clock that ran ahead while the mesh had fewer than three
 * nodes. Returns -Infinity if there was no such clock.
 */
export function clockCaughtUpAt({ tasks, starts, endedAt }: MeshHistory): number {
  const times = tasks?.skews.flatMap(({ at, ms }, i) => {
    const nodes = new Set(starts.filter(start => start.at <= at).map(({ node }) => node))
    return ms > 0 && nodes.size < 3 ? [(tasks.skewEnd(i) ?? endedAt) + ms] : []
  })
  return Math.max(...(times ?? []))
}
