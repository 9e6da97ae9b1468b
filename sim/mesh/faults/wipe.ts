/** Restarts a node with an empty disk. It joins as a new member, and the old member never returns. */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration } from './fault.ts'

export const wipe: MeshFault = {
  name: 'wipe',
  meanMs: 60_000,
  disablesNodes: true,
  removesMember: true,
  plan: ({ random, size }) => ({ nodes: [below(random, size)], lastsMs: randomDuration(random, 50, 20_000) }),
  strike({ nodesOf, random }, { nodes }) {
    const [node] = nodesOf(nodes)
    if (random.float() < 0.5) node?.kill()
    else node?.powerCut()
    return () => {
      node?.wipe()
      node?.start()
    }
  },
}
