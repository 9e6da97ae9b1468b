/** A node's machine loses its power: connections are neither reset nor refused, and unsynced data may be lost. */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration } from './fault.ts'

export const powerCut: MeshFault = {
  name: 'power-cut',
  meanMs: 40_000,
  disablesNodes: true,
  plan: ({ random, size }) => ({
    nodes: [below(random, size)],
    lastsMs: randomDuration(random, 50, 100_000),
  }),
  strike({ nodesOf }, { nodes }) {
    const [node] = nodesOf(nodes)
    node?.powerCut()
    return () => node?.start()
  },
}
