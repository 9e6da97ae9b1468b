/** Makes every link lose up to 30% of its packets. */

import { type MeshFault, randomDuration } from './fault.ts'

export const packetLoss: MeshFault = {
  name: 'loss',
  meanMs: 40_000,
  disablesNodes: false,
  plan: ({ random }) => ({
    nodes: [],
    lastsMs: randomDuration(random, 5000, 120_000),
    amount: random.float() < 0.3 ? 0.3 : 0.3 * random.float(),
  }),
  strike({ nodes, disturb, trace }, { amount = 0.3 }) {
    trace.note(`every link loses ${(amount * 100).toFixed(0)} %`)
    return disturb(nodes, nodes, { loss: amount, duplicate: 0.05, late: 0.02 })
  },
}
