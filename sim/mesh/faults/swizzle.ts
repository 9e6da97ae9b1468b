/**
 * Blocks the links of several nodes one by one, and unblocks them in a different order, so that each node misses
 * different messages. This is FoundationDB's "swizzle-clogging".
 */

import { below } from '../../seeded-random.ts'
import { type MeshFault, namesOf, randomDuration, randomPermutation } from './fault.ts'

export const staggeredLinkStalls: MeshFault = {
  name: 'swizzle',
  meanMs: 45_000,
  disablesNodes: false,
  plan({ random, size, isGentle }) {
    if (isGentle || size < 3) return undefined
    const nodes = randomPermutation(random, size).slice(0, 1 + below(random, size))
    return { nodes, lastsMs: randomDuration(random, 1000, 40_000) }
  },
  strike({ nodesOf, nodes: all, disturb, clock, random, trace }, { nodes, lastsMs }) {
    const clogged = nodesOf(nodes)
    trace.note(`one after the other is clogged: ${namesOf(clogged)}`)
    const ends = new Set<() => void>()
    let isOver = false
    const order = randomPermutation(random, clogged.length)
    for (const [at, node] of clogged.entries()) {
      const others = all.filter(each => each !== node)
      clock.setTimer((lastsMs / 2) * (at / clogged.length), () => {
        if (isOver) return
        const [there, back] = [
          disturb([node], others, { clog: true }),
          disturb(others, [node], { clog: true }),
        ]
        const end = (): void => {
          if (!ends.delete(end)) return
          there()
          back()
        }
        ends.add(end)
        clock.setTimer(
          (lastsMs / 2) * (1 - at / clogged.length + (order[at] as number) / clogged.length),
          end,
        )
      })
    }
    return () => {
      isOver = true
      for (const end of [...ends]) end()
    }
  },
}
