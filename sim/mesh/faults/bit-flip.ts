/**
 * Crashes a node and flips a bit in its journal or in a record. The engine must detect the corruption and stop. The
 * simulated operator then repairs the disk, which gives the member a new ID, and wipes the disk if the engine stops
 * again.
 */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration } from './fault.ts'

export const bitFlip: MeshFault = {
  name: 'bit-flip',
  meanMs: 60_000,
  disablesNodes: true,
  removesMember: true,
  hitCounter: 'bits flipped',
  plan: ({ random, size }) => ({
    nodes: [below(random, size)],
    lastsMs: randomDuration(random, 500, 20_000),
  }),
  strike({ nodesOf, random, history }, { nodes }) {
    const [node] = nodesOf(nodes)
    if (random.float() < 0.5) node?.kill()
    else node?.powerCut()
    if (node?.flipBit() === true) history.count('bits flipped')
    return () => node?.start()
  },
}
