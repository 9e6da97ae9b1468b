/** Crashes up to ten nodes simultaneously, leaving at least two. */

import { type MeshFault, randomDuration, randomPermutation } from './fault.ts'

export const massCrash: MeshFault = {
  name: 'mass-crash',
  meanMs: 90_000,
  disablesNodes: true,
  plan({ random, size }) {
    const count = Math.min(10, size - 2)
    if (count < 2) return undefined
    const nodes = randomPermutation(random, size).slice(0, count)
    return { nodes, lastsMs: randomDuration(random, 5000, 90_000), amount: random.float() }
  },
  strike({ nodesOf }, { nodes, amount = 0 }) {
    const dead = nodesOf(nodes)
    // `amount` selects process kills, power failures or a mix of both.
    for (const [at, node] of dead.entries()) {
      if (amount < 0.4 || (amount > 0.8 && at % 2 === 0)) node.kill()
      else node.powerCut()
    }
    return () => {
      for (const node of dead) node.start()
    }
  },
}
