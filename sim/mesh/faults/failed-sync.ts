/** Makes an fsync fail. The disk's content is then unknown, so the engine must stop. The node is restarted later. */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration } from './fault.ts'

export const failedSync: MeshFault = {
  name: 'failed-sync',
  meanMs: 60_000,
  disablesNodes: true,
  hitCounter: 'syncs failed',
  plan: ({ random, size }) => ({
    nodes: [below(random, size)],
    lastsMs: randomDuration(random, 2000, 20_000),
  }),
  strike({ nodesOf, trace }, { nodes }) {
    const [node] = nodesOf(nodes)
    trace.note(`the next sync of ${node?.name} fails`)
    node?.failSync(true)
    return () => {
      node?.failSync(false)
      node?.start()
    }
  },
}
