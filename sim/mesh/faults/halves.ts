/** Partitions the mesh into two groups of random size. */

import { below } from '../../seeded-random.ts'
import { type MeshFault, namesOf, randomDuration, randomPermutation } from './fault.ts'

export const twoGroupPartition: MeshFault = {
  name: 'halves',
  meanMs: 60_000,
  disablesNodes: false,
  plan({ random, size, isGentle }) {
    if (isGentle) return undefined
    const all = randomPermutation(random, size)
    const count = 1 + below(random, size - 1)
    return {
      nodes: all.slice(0, count),
      others: all.slice(count),
      lastsMs: randomDuration(random, 500, 90_000),
    }
  },
  strike({ nodesOf, disturb, trace }, { nodes, others }) {
    const [one, other] = [nodesOf(nodes), nodesOf(others)]
    trace.note(`cut off from each other: ${namesOf(one)} | ${namesOf(other)}`)
    const there = disturb(one, other, { cut: true })
    const back = disturb(other, one, { cut: true })
    return () => {
      there()
      back()
    }
  },
}
