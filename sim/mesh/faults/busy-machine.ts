/**
 * Overloads one machine or all machines, so that frames, timers and disk completions are delayed by seconds. The delay
 * keeps changing. No node is down or partitioned.
 */

import { below } from '../../seeded-random.ts'
import { type MeshFault, namesOf, randomDuration, randomPermutation } from './fault.ts'

/** Bounds for the maximum delay of one injection. */
const PEAK_DELAY_MS = [1000, 8000] as const
/** Bounds for the interval at which the delay changes. */
const CHANGE_INTERVAL_MS = [500, 3000] as const

export const busyMachine: MeshFault = {
  name: 'busy-machine',
  meanMs: 30_000,
  disablesNodes: false,
  plan({ random, size }) {
    const isShared = random.float() < 0.6
    return {
      // Either all nodes share the overloaded machine, or only one node runs on it.
      nodes: isShared ? randomPermutation(random, size) : [below(random, size)],
      lastsMs: randomDuration(random, 2000, 30_000),
      amount: randomDuration(random, ...PEAK_DELAY_MS),
    }
  },
  strike({ nodesOf, random, clock, trace }, { nodes, amount = 1000 }) {
    const busy = nodesOf(nodes)
    trace.note(`${namesOf(busy)} are up to ${amount.toFixed(0)} ms late`)
    let isOver = false
    const change = (): void => {
      if (isOver) return
      for (const node of busy) node.lag(Math.max(1, amount * random.float()))
      clock.setTimer(
        CHANGE_INTERVAL_MS[0] + random.float() * (CHANGE_INTERVAL_MS[1] - CHANGE_INTERVAL_MS[0]),
        change,
      )
    }
    change()
    return () => {
      isOver = true
      for (const node of busy) node.lag(0)
    }
  },
}
