/**
 * Restarts all nodes one at a time, as in a rolling deploy. The nodes are either all shut down gracefully or all
 * killed.
 */

import { type MeshFault, randomPermutation } from './fault.ts'
import { GRACE_MS } from './restart.ts'

/** Bounds for each node's downtime, and for the gap before the next node stops. */
const DOWNTIME_MS = [200, 2000] as const
const RESTART_GAP_RANGE_MS = [500, 4000] as const
/** Time budgeted for each shutdown. */
const SHUTDOWN_BUDGET_MS = 1500

export const rollingRestart: MeshFault = {
  name: 'rolling-restart',
  meanMs: 60_000,
  disablesNodes: true,
  plan({ random, size }) {
    const amount = random.float()
    return {
      nodes: randomPermutation(random, size),
      lastsMs: size * (SHUTDOWN_BUDGET_MS + DOWNTIME_MS[1] + RESTART_GAP_RANGE_MS[1]),
      amount,
    }
  },
  strike({ nodesOf, random, clock, trace }, { nodes, amount = 0 }) {
    const all = nodesOf(nodes)
    const isKilled = amount > 0.7
    const between = ([least, most]: readonly [number, number]): number =>
      least + random.float() * (most - least)
    trace.note(`all ${all.length} ${isKilled ? 'are killed' : 'stop'} and start, one after the other`)
    let isOver = false
    const next = (at: number): void => {
      const node = all[at]
      if (node === undefined || isOver) return
      if (!node.isUp) return next(at + 1)
      if (isKilled) node.kill()
      const ended = isKilled ? Promise.resolve() : node.stop(GRACE_MS)
      void ended.then(() => {
        clock.setTimer(between(DOWNTIME_MS), () => {
          node.start()
          clock.setTimer(between(RESTART_GAP_RANGE_MS), () => next(at + 1))
        })
      })
    }
    next(0)
    // A node that is down when the fault ends is still restarted by its pending timer.
    return () => {
      isOver = true
    }
  },
}
