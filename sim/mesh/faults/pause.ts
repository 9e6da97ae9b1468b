/**
 * Freezes a node for a while, by pausing its process or suspending its machine. A suspended machine receives no
 * packets, its monotonic clock stops, and its network returns some seconds after it wakes up.
 */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration } from './fault.ts'

/** Maximum time that a suspended machine needs to reconnect to the network after it wakes up. */
const WAKE_RECONNECT_MS_MAX = 12_000

export const pause: MeshFault = {
  name: 'pause',
  meanMs: 30_000,
  disablesNodes: true,
  plan({ random, size, isGentle }) {
    const shape = { nodes: [below(random, size)], lastsMs: randomDuration(random, 200, 30_000) }
    // The duration's fractional part serves as a random number here. Drawing another one would change the faults of
    // existing seeds.
    const [isSuspended, share] = [shape.lastsMs % 1 < 0.5, (shape.lastsMs * 2) % 1]
    return isGentle || !isSuspended ? shape : { ...shape, amount: share * share * WAKE_RECONNECT_MS_MAX }
  },
  /** If `amount` is set, the machine is suspended, and its network returns `amount` ms after it wakes up. */
  strike({ nodes: all, nodesOf, disturb, clock }, { nodes, amount }) {
    const [node] = nodesOf(nodes)
    if (node === undefined) return () => {}
    if (amount === undefined) {
      node.pause(true)
      return () => node.pause(false)
    }
    const others = all.filter(each => each !== node)
    const ends = [disturb([node], others, { cut: true }), disturb(others, [node], { cut: true })]
    node.suspend(true)
    return () => {
      node.suspend(false)
      clock.setTimer(amount, () => {
        for (const end of ends) end()
      })
    }
  },
}
