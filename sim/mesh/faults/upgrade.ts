/**
 * Upgrades the nodes one by one to an incompatible wire protocol, so that old and new nodes cannot connect. The only
 * guarantee during the upgrade is that no task is lost.
 */

import { type MeshFault, randomPermutation } from './fault.ts'
import { GRACE_MS } from './restart.ts'

/** Bounds for the time between the upgrades of two nodes. */
const UPGRADE_GAP_MS = [1000, 5000] as const

export const upgrade: MeshFault = {
  name: 'upgrade',
  meanMs: 60_000,
  disablesNodes: true,
  plan: ({ random, size, isGentle }) =>
    isGentle ? undefined : { nodes: randomPermutation(random, size), lastsMs: size * UPGRADE_GAP_MS[1] },
  strike({ nodes: all, nodesOf, random, clock, trace }, { nodes }) {
    const wire = Math.max(...all.map(node => node.wire)) + 1
    trace.note(`all get wire ${wire}, one after the other`)
    let isOver = false
    const next = ([node, ...rest]: ReturnType<typeof nodesOf>): void => {
      if (node === undefined || isOver) return
      void node.stop(GRACE_MS).then(() => {
        node.wire = wire
        node.start()
      })
      clock.setTimer(UPGRADE_GAP_MS[0] + random.float() * (UPGRADE_GAP_MS[1] - UPGRADE_GAP_MS[0]), () =>
        next(rest),
      )
    }
    next(nodesOf(nodes))
    return () => {
      isOver = true
      for (const node of all) {
        if (node.wire === wire) continue
        const wasUp = node.isUp
        if (wasUp) node.kill()
        node.wire = wire
        if (wasUp) node.start()
      }
    }
  },
}
