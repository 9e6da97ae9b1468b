/** Makes a node's wall clock run up to 5% fast or slow, and then corrects it. */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration } from './fault.ts'

const STEP_MS = 1000
/** Maximum drift per second. */
const DRIFT_MS_MAX = 50

export const clockDrift: MeshFault = {
  name: 'clock-drift',
  meanMs: 40_000,
  disablesNodes: false,
  plan: ({ random, size }) => ({
    nodes: [below(random, size)],
    lastsMs: randomDuration(random, 10_000, 90_000),
    // A drift of zero would be no fault.
    amount: Math.round((random.float() * 2 - 1) * DRIFT_MS_MAX) || 1,
  }),
  strike({ nodesOf, clock, trace }, { nodes, amount = 0 }) {
    const [node] = nodesOf(nodes)
    trace.note(`the clock of ${node?.name} is off by ${amount} ms more each second`)
    let drifted = 0
    let isOver = false
    const drift = (): void => {
      if (isOver) return
      node?.stepClock(amount)
      drifted += amount
      clock.setTimer(STEP_MS, drift)
    }
    drift()
    return () => {
      isOver = true
      node?.stepClock(-drifted)
    }
  },
}
