/**
 * Checks that no healthy member (see truth.ts) is declared away or gone, even with packet loss, one-way links or
 * flapping links. An alarm is exempt only if truth.ts finds a cause, such as a node without a majority that may have
 * gossiped it.
 */

import { formatSeconds, type MeshChecker } from './checker.ts'

export function falseAlarmChecker(windowMs: number): MeshChecker {
  return {
    name: 'false-alarm',
    check(history, _plan, fail) {
      for (const { at, node, about, state, healthyMs, excuse } of history.alarms) {
        if (healthyMs === undefined || healthyMs < windowMs || excuse !== undefined) continue
        fail(
          `node ${node} marked node ${about} as ${state} at ${formatSeconds(at)}, although that node had been healthy for ${formatSeconds(healthyMs)}`,
          'liveness',
        )
      }
    },
  }
}
