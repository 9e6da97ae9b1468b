/**
 * Partitions the mesh in two, except for one node that reaches both sides. That node's gossip contradicts what each
 * side observes.
 */

import { below } from '../../seeded-random.ts'
import { type MeshFault, namesOf, randomDuration, randomPermutation } from './fault.ts'

export const bridgedPartition: MeshFault = {
  name: 'bridge',
  meanMs: 45_000,
  disablesNodes: false,
  plan({ random, size, isGentle }) {
    if (isGentle || size < 3) return undefined
    const rest = randomPermutation(random, size).slice(1)
    const count = 1 + below(random, rest.length - 1)
    return {
      nodes: rest.slice(0, count),
      others: rest.slice(count),
      lastsMs: randomDuration(random, 500, 60_000),
    }
  },
  strike({ nodesOf, disturb, trace }, { nodes, others }) {
    const [one, other] = [nodesOf(nodes), nodesOf(others)]
    trace.note(`apart, but for who hears both: ${namesOf(one)} | ${namesOf(other)}`)
    const there = disturb(one, other, { cut: true })
    const back = disturb(other, one, { cut: true })
    return () => {
      there()
      back()
    }
  },
}
