/** Adds one or more nodes with empty disks to the mesh. */

import { below } from '../../seeded-random.ts'
import { type MeshFault, namesOf, randomPermutation } from './fault.ts'

export const join: MeshFault = {
  name: 'join',
  meanMs: 30_000,
  disablesNodes: true,
  plan({ random, reserves }) {
    if (reserves.length === 0) return undefined
    const joining = randomPermutation(random, reserves.length).slice(0, 1 + below(random, reserves.length))
    // A node that has joined stays in the mesh, so selecting it again has no effect.
    return { nodes: joining.map(at => reserves[at] as number), lastsMs: 10_000 }
  },
  strike({ nodesOf, trace }, { nodes }) {
    const joining = nodesOf(nodes)
    trace.note(`${namesOf(joining)} join`)
    for (const node of joining) {
      node.retire(false)
      node.start()
    }
    return () => {}
  },
}
