/** Holds the messages from one node to some others for a while, and then delivers them in a burst. */

import { type MeshFault, namesOf, pickNodeAndMinority, randomDuration } from './fault.ts'

export const stalledLinks: MeshFault = {
  name: 'clog',
  meanMs: 30_000,
  disablesNodes: false,
  plan({ random, size }) {
    const { one, few } = pickNodeAndMinority(random, size)
    return { nodes: [one], others: few, lastsMs: randomDuration(random, 200, 25_000) }
  },
  strike({ nodesOf, disturb, trace }, { nodes, others }) {
    const [from, to] = [nodesOf(nodes), nodesOf(others)]
    trace.note(`clogged from ${namesOf(from)} to ${namesOf(to)}`)
    return disturb(from, to, { clog: true })
  },
}
