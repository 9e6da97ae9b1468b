/** Isolates one node by dropping its inbound messages, its outbound messages or both. */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration, randomPermutation } from './fault.ts'

export const isolate: MeshFault = {
  name: 'isolate',
  meanMs: 45_000,
  disablesNodes: false,
  plan({ random, size, isGentle }) {
    if (isGentle) return undefined
    const [one, ...others] = randomPermutation(random, size) as [number, ...number[]]
    return { nodes: [one], others, lastsMs: randomDuration(random, 500, 90_000), amount: below(random, 4) }
  },
  strike({ nodesOf, disturb, trace }, { nodes, others, amount }) {
    const [one, rest] = [nodesOf(nodes), nodesOf(others)]
    const dropsInbound = amount !== 1
    const dropsOutbound = amount !== 2
    const how = dropsInbound && dropsOutbound ? 'isolated' : dropsInbound ? 'deaf' : 'dumb'
    trace.note(`${one[0]?.name} is ${how}`)
    const there = dropsOutbound ? disturb(one, rest, { cut: true }) : undefined
    const back = dropsInbound ? disturb(rest, one, { cut: true }) : undefined
    return () => {
      there?.()
      back?.()
    }
  },
}
