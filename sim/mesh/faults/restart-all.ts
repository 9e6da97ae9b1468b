/** Stops the whole mesh, gracefully or by a power failure, and restarts the nodes at staggered times. */

import { type MeshFault, randomDuration, randomPermutation } from './fault.ts'

const RESTART_STAGGER_MS_MAX = 8000

export const restartAll: MeshFault = {
  name: 'restart-all',
  meanMs: 90_000,
  disablesNodes: true,
  plan: ({ random, size }) => ({
    nodes: randomPermutation(random, size),
    lastsMs: randomDuration(random, 1000, 40_000),
    amount: random.float(),
  }),
  strike({ nodes: all, random, clock, trace }, { amount = 0 }) {
    const up = all.filter(node => node.isUp)
    trace.note(`all ${up.length} go down`)
    const stopped = up.map(node => {
      if (amount < 0.5) return node.stop()
      node.powerCut()
      return Promise.resolve()
    })
    return () => {
      for (const [at, node] of up.entries()) {
        const spread = random.float() * RESTART_STAGGER_MS_MAX
        void stopped[at]?.then(() => clock.setTimer(spread, () => node.start()))
      }
    }
  },
}
