/** Shuts a node down gracefully and restarts it. Running attempts get either the default grace period or none. */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration } from './fault.ts'

/** The default grace period of `close()`. */
export const GRACE_MS = 10_000

export const restart: MeshFault = {
  name: 'restart',
  meanMs: 40_000,
  disablesNodes: true,
  plan: ({ random, size }) => ({
    nodes: [below(random, size)],
    lastsMs: randomDuration(random, 500, 30_000),
    amount: random.float(),
  }),
  strike({ nodesOf }, { nodes, amount = 0 }) {
    const [node] = nodesOf(nodes)
    const stopped = node?.stop(amount < 0.5 ? 0 : GRACE_MS)
    return () => {
      void stopped?.then(() => node?.start())
    }
  },
}
