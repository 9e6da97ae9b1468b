/** Cuts a node's power during a write, which truncates or corrupts its last unacknowledged journal blob. */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration } from './fault.ts'

export const tornWrite: MeshFault = {
  name: 'torn-write',
  meanMs: 30_000,
  disablesNodes: true,
  plan: ({ random, size }) => ({ nodes: [below(random, size)], lastsMs: randomDuration(random, 50, 30_000) }),
  strike({ nodesOf }, { nodes }) {
    const [node] = nodesOf(nodes)
    node?.powerCut(true)
    return () => node?.start()
  },
}
