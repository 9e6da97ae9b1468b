/** Checks that the counts behind `queues()` equal a full scan (sim/count-scan.ts). */

import { formatSeconds, type MeshChecker } from './checker.ts'

export const countsChecker: MeshChecker = {
  name: 'counts',
  check(history, _plan, fail) {
    // A wrong count usually stays wrong, so only each node's first one is reported.
    for (const [node, [first]] of Map.groupBy(history.wrongCounts, each => each.node))
      if (first !== undefined) fail(`at ${formatSeconds(first.at)}, n${node} ${first.text}`)
  },
}
