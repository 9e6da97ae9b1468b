/**
 * No healthy member is held for away or gone: not under loss, not with one-way links, not while links flip (truth.ts says
 * which members are healthy). An alarm is excused only while a node that was cut off from a majority may have spread it.
 */

import { type MeshChecker, seconds } from './checker.ts'

export function falseAlarm(windowMs: number): MeshChecker {
  return {
    name: 'false-alarm',
    check(history, _plan, fail) {
      for (const { at, node, about, state, healthyMs, excuse } of history.alarms) {
        if (healthyMs === undefined || healthyMs < windowMs || excuse !== undefined) continue
        fail(
          `node ${node} held node ${about} for ${state} at ${seconds(at)}, which had been healthy for ${seconds(healthyMs)}`,
          'liveness',
        )
      }
    },
  }
}
