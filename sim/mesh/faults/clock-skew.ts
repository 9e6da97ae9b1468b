/** Offsets a node's wall clock by 5 ms to ten minutes, and later corrects it. */

import { below } from '../../seeded-random.ts'
import { type MeshFault, randomDuration } from './fault.ts'

const SKEW_MS_MAX = 600_000

export const clockSkew: MeshFault = {
  name: 'clock-skew',
  meanMs: 25_000,
  disablesNodes: false,
  plan({ random, size }) {
    // The distribution is log-uniform, so that small and large offsets are equally common.
    const magnitudeMs = 5 * (SKEW_MS_MAX / 5) ** random.float()
    const amount = Math.round(random.float() < 0.5 ? magnitudeMs : -magnitudeMs)
    return { nodes: [below(random, size)], lastsMs: randomDuration(random, 2000, 60_000), amount }
  },
  strike({ nodesOf, trace }, { nodes, amount = 0 }) {
    const [node] = nodesOf(nodes)
    trace.note(`the clock of ${node?.name} is wrong by ${amount} ms`)
    node?.stepClock(amount)
    return () => node?.stepClock(-amount)
  },
}
