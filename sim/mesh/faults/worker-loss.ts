/** Disconnects a node's worker while attempts are running, and sometimes kills the worker's process. */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration } from './fault.ts'

export const workerLoss: MeshFault = {
  name: 'worker-loss',
  meanMs: 25_000,
  disablesNodes: false,
  plan: ({ random, size }) => ({
    nodes: [below(random, size)],
    lastsMs: randomDuration(random, 50, 10_000),
    amount: random.float(),
  }),
  strike({ nodesOf, loseWorker, trace }, { nodes, amount = 0 }) {
    const [node] = nodesOf(nodes)
    if (node === undefined) return () => {}
    trace.note(`the worker of ${node.name} ${amount < 0.5 ? 'is cut off' : 'dies'}`)
    return loseWorker(node, amount >= 0.5)
  },
}
