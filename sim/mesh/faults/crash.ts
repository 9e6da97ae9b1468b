/** Kills a node's process and restarts it later, possibly after the mesh has declared it gone. */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration } from './fault.ts'

export const crash: MeshFault = {
  name: 'crash',
  meanMs: 30_000,
  disablesNodes: true,
  plan: ({ random, size }) => ({
    nodes: [below(random, size)],
    lastsMs: randomDuration(random, 50, 100_000),
  }),
  strike({ nodesOf }, { nodes }) {
    const [node] = nodesOf(nodes)
    node?.kill()
    return () => node?.start()
  },
}
