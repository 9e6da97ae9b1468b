/**
 * Isolates a node, lets it run for a while, and then wipes its disk. This exposes changes that it acknowledged without
 * replicating them.
 */

import { type MeshFault, randomDuration, randomPermutation } from './fault.ts'

export const isolateThenWipe: MeshFault = {
  name: 'lone-wipe',
  meanMs: 40_000,
  disablesNodes: true,
  removesMember: true,
  plan({ random, size, isGentle }) {
    if (isGentle || size < 3) return undefined
    const [one, ...others] = randomPermutation(random, size) as [number, ...number[]]
    return { nodes: [one], others, lastsMs: randomDuration(random, 3000, 20_000) }
  },
  strike({ nodesOf, disturb, clock, trace }, { nodes, others, lastsMs }) {
    const [one, rest] = [nodesOf(nodes), nodesOf(others)]
    const [node] = one
    trace.note(`${node?.name} is isolated, and is about to lose its disk`)
    const there = disturb(one, rest, { cut: true })
    const back = disturb(rest, one, { cut: true })
    const lost = clock.setTimer(lastsMs * 0.8, () => {
      node?.powerCut()
      node?.wipe()
    })
    return () => {
      lost.cancel()
      there()
      back()
      node?.start()
    }
  },
}
