/** Crashes the node at a random time, possibly during a write or during startup. */

import { SimulatedNode } from '../node.ts'
import type { Fault } from './fault.ts'

export const crash: Fault = {
  name: 'crash',
  meanMs: 25_000,
  inject({ node, random }) {
    if (!node.isUp) return undefined
    const powerCut = random.float() < 0.7
    node.crash({ powerCut, tear: random.float() < 0.3 ? SimulatedNode.allowsTornWrite : false })
    return { lastsMs: 0, end: () => {} }
  },
}
