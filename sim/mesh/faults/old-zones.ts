/**
 * Gives some hosts outdated time zone data, in which the daylight saving transition is a week early or late. The data
 * is updated later, while occurrences computed from the old data are still stored.
 */

import { below } from '../../seeded-random.ts'
import { type MeshFault, namesOf, randomDuration, randomPermutation } from './fault.ts'

const WEEK_MS = 7 * 86_400_000

export const outdatedTimeZones: MeshFault = {
  name: 'old-zones',
  meanMs: 25_000,
  disablesNodes: false,
  plan: ({ random, size }) => ({
    nodes: randomPermutation(random, size).slice(0, 1 + below(random, size - 1)),
    lastsMs: randomDuration(random, 10_000, 180_000),
    amount: random.float() < 0.5 ? WEEK_MS : -WEEK_MS,
  }),
  strike({ nodesOf, history, trace, night }, { nodes: numbers, amount = 0 }) {
    if (night === undefined) return () => {}
    const nodes = nodesOf(numbers)
    const rule = { ...night, wasAt: night.at + amount }
    trace.note(`${namesOf(nodes)} have older data of ${night.tz}`)
    for (const node of nodes) node.oldRule = rule
    const report = { rule, to: Number.POSITIVE_INFINITY }
    history.tasks?.outdatedZoneRules.push(report)
    return () => {
      for (const node of nodes) node.oldRule = undefined
      report.to = history.now
    }
  },
}
