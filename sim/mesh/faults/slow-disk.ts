/** The disk of a node is many times slower, as when another program uses it. */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration } from './fault.ts'

export const slowDisk: MeshFault = {
  name: 'slow-disk',
  meanMs: 45_000,
  disablesNodes: false,
  plan: ({ random, size }) => ({
    nodes: [below(random, size)],
    lastsMs: randomDuration(random, 500, 20_000),
    amount: 5 + random.float() ** 2 * 400,
  }),
  strike({ nodesOf, trace }, { nodes, amount = 10 }) {
    const [node] = nodesOf(nodes)
    trace.note(`the disk of ${node?.name} is ${amount.toFixed(0)} times slower`)
    node?.slowDisk(amount)
    return () => node?.slowDisk(1)
  },
}
