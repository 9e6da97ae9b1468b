/** Steps a node's wall clock by up to 15 minutes. Failure detection must not be affected. */

import { below } from '../../seeded-random.ts'
import type { MeshFault } from './fault.ts'

export const clockStep: MeshFault = {
  name: 'clock-step',
  meanMs: 30_000,
  disablesNodes: false,
  plan({ random, size, hasTasks }) {
    const stepMsMax = random.float() < 0.7 || hasTasks ? 5000 : 900_000
    const amount = Math.round((random.float() * 2 - 1) * stepMsMax)
    return { nodes: [below(random, size)], lastsMs: 1000, amount }
  },
  strike({ nodesOf, trace }, { nodes, amount = 0 }) {
    const [node] = nodesOf(nodes)
    trace.note(`the clock of ${node?.name} is set by ${amount} ms`)
    node?.stepClock(amount)
    return () => {}
  },
}
