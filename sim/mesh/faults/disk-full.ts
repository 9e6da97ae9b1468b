/** Fills a node's disk for a while. The node must wait for space, and return errors to callers. */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration } from './fault.ts'

export const diskFull: MeshFault = {
  name: 'disk-full',
  meanMs: 40_000,
  disablesNodes: true,
  plan: ({ random, size }) => ({
    nodes: [below(random, size)],
    lastsMs: randomDuration(random, 200, 30_000),
  }),
  strike({ nodesOf, trace }, { nodes }) {
    const [node] = nodesOf(nodes)
    trace.note(`the disk of ${node?.name} is full`)
    node?.fillDisk(true)
    return () => {
      trace.note(`the disk of ${node?.name} has space again`)
      node?.fillDisk(false)
    }
  },
}
