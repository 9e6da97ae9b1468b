/**
 * Nothing is left over, and nothing grows: a node at rest has no more timers, connections and waiting runs than it needs, it
 * takes work, and half a minute later it has no more of them. In runs of hours its memory does not grow from hour to hour.
 */

import type { MeshHistory } from '../history.ts'
import { type MeshChecker, seconds } from './checker.ts'
import { hourlyGrowth } from './hourly-growth.ts'

/** For meshes of any size: a node at rest has some five. */
const TIMERS_MAX = 25
/** A growth within half a minute up to this is chance; a leak of one in three seconds exceeds it. */
const GROWTH_MAX = 10
const RUNNING_MAX = 100
/** After a crash those that were running wait for their turn, and up to 100 that may have begun; for a minute at most (src/engine/runs/recovery.ts). */
const QUEUED_MAX = RUNNING_MAX + 100
/** A store without space checks once a second whether there is any. */
const SPACE_MS = 1500

export const limits: MeshChecker = {
  name: 'limits',
  check(history, _plan, fail) {
    const gauges = history.tasks?.gauges ?? []
    for (const gauge of gauges) {
      const { node, at, timers, connections, queued, running, takesWork, withoutWorker } = gauge
      const others = new Set(gauges.map(each => each.node)).size - 1
      const name = `n${node} at ${seconds(at)}, though all is well,`
      if (timers > TIMERS_MAX) fail(`${name} has ${timers} timers`)
      if (connections > others) fail(`${name} has ${connections} connections with ${others} others`)
      if (queued > QUEUED_MAX) fail(`${name} has ${queued} runs that wait`, 'liveness')
      if (running > RUNNING_MAX) fail(`${name} has ${running} attempts under way`)
      if (!takesWork && !wasFull(history, node, at)) fail(`${name} takes no work`, 'liveness')
      if (withoutWorker.length > 0)
        fail(`${name} finds nobody for runs of ${withoutWorker.join(' ')}`, 'liveness')
    }
    for (const [node, [first, last]] of ends(history)) {
      const more = last.timers - first.timers
      history.most('timers at rest max', last.timers)
      if (more > GROWTH_MAX)
        fail(`n${node} has ${more} timers more than ${seconds(last.at - first.at)} ago, and nothing happened`)
    }
    for (const growth of hourlyGrowth(history.tasks?.hours ?? [])) fail(growth)
  },
}

/** Its disk was full until a moment ago. */
function wasFull({ strikes }: MeshHistory, node: number, at: number): boolean {
  return strikes.some(
    ({ fault, nodes, to }) => fault === 'disk-full' && nodes.includes(node) && to > at - SPACE_MS,
  )
}

type Gauges = NonNullable<MeshHistory['tasks']>['gauges']

/** The first and the last gauge of each node. */
function ends(history: MeshHistory): Map<number, readonly [Gauges[number], Gauges[number]]> {
  const found = new Map<number, readonly [Gauges[number], Gauges[number]]>()
  for (const gauge of history.tasks?.gauges ?? [])
    found.set(gauge.node, [found.get(gauge.node)?.[0] ?? gauge, gauge])
  return found
}
