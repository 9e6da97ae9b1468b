/**
 * Increases the latency and limits the bandwidth of some nodes' links. On a LAN, responses still arrive in time. On a
 * WAN, they may not.
 */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration, randomPermutation } from './fault.ts'

export const slowLinks: MeshFault = {
  name: 'slow-links',
  meanMs: 40_000,
  disablesNodes: false,
  plan: ({ random, size }) => ({
    nodes: randomPermutation(random, size).slice(0, 1 + below(random, size)),
    lastsMs: randomDuration(random, 2000, 60_000),
    amount: 10 ** (1 + 1.7 * random.float()),
  }),
  strike({ nodes: all, nodesOf, disturb, trace }, { nodes, amount = 10 }) {
    const slow = nodesOf(nodes)
    trace.note(`the links of ${slow.length} nodes are ${amount.toFixed(0)} times slower`)
    const there = disturb(slow, all, { slower: amount, bytesPerMs: 1000 })
    return there
  },
}
