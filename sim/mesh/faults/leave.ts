/** Makes a node leave the mesh permanently. */

import { below } from '../../seeded-random.ts'
import type { MeshFault } from './fault.ts'

/** Minimum number of remaining nodes, so that every range can still have three replicas. */
const REMAINING_NODES_MIN = 4

export const leave: MeshFault = {
  name: 'leave',
  meanMs: 90_000,
  disablesNodes: true,
  removesMember: true,
  // The planner may remove all but a majority of the original members. Skip this fault if that majority would be too
  // small.
  plan: ({ random, size }) =>
    Math.floor(size / 2) + 1 < REMAINING_NODES_MIN
      ? undefined
      : { nodes: [below(random, size)], lastsMs: 10_000 },
  strike({ nodesOf }, { nodes }) {
    const [node] = nodesOf(nodes)
    void node?.leave()
    node?.retire(true)
    return () => {}
  },
}
