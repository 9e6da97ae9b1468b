/** Checks that no node applies a strict change before Raft has committed it (commit-watch.ts). No fault excuses that. */

import { formatSeconds, type MeshChecker } from './checker.ts'

export const commitsChecker: MeshChecker = {
  name: 'commits',
  check(history, _plan, fail) {
    for (const { at, node, text } of history.uncommittedChanges)
      fail(`at ${formatSeconds(at)}, n${node} published ${text} without a Raft commit`)
  },
}
