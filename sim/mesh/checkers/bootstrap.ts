/**
 * Checks that at most one mesh is bootstrapped, whatever the order of starts and partitions, and that all nodes keep
 * its ID.
 */

import { formatSeconds, type MeshChecker } from './checker.ts'

export const singleBootstrapChecker: MeshChecker = {
  name: 'founding',
  check(history, _plan, fail) {
    const first = history.founded[0]
    for (const { at, node, meshId } of history.founded) {
      if (meshId === first?.meshId) continue
      fail(
        `node ${node} belongs to mesh ${meshId} at ${formatSeconds(at)}, node ${first?.node} to ${first?.meshId}`,
      )
    }
    for (const { at, node, view } of history.views) {
      if (view.meshId === undefined || view.meshId === first?.meshId) continue
      fail(
        `node ${node} reports mesh ${view.meshId} at ${formatSeconds(at)}, but no node bootstrapped that mesh`,
      )
    }
  },
}
