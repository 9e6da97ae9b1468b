/**
 * Checks for resource leaks. An idle node must be ready, and its timers, connections and queued runs must be bounded.
 * Its timer count must be stable over half a minute. In multi-hour simulations, its collections must not keep growing.
 */

import type { MeshHistory } from '../history.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'
import { findLeaks } from './hourly-growth.ts'

/** Maximum number of timers on an idle node. About five is normal, whatever the size of the mesh. */
const TIMERS_MAX = 25
/** Allowed growth of the timer count over half a minute. Leaking one timer every three seconds exceeds it. */
const TIMER_GROWTH_MAX = 10
const RUNNING_ATTEMPTS_MAX = 100
/** Maximum number of queued runs on an idle node. Runs that were interrupted twice may be waiting in quarantine. */
const QUEUED_RUNS_MAX = RUNNING_ATTEMPTS_MAX
/** Time that a node may take to notice free disk space. It polls once per second. */
const SPACE_DETECTION_MS = 1500

export const resourceLeakChecker: MeshChecker = {
  name: 'limits',
  check(history, _plan, fail) {
    const gauges = history.tasks?.gauges ?? []
    for (const gauge of gauges) {
      const { node, at, timers, connections, queued, running, ready, withoutWorker } = gauge
      const others = new Set(gauges.map(each => each.node)).size - 1
      const name = `n${node} at ${formatSeconds(at)}, with no active fault,`
      if (timers > TIMERS_MAX) fail(`${name} has ${timers} timers`)
      if (connections > others) fail(`${name} has ${connections} connections for ${others} peers`)
      if (queued > QUEUED_RUNS_MAX) fail(`${name} has ${queued} queued runs`, 'liveness')
      if (running > RUNNING_ATTEMPTS_MAX) fail(`${name} has ${running} attempts in flight`)
      if (!ready && !wasDiskRecentlyFull(history, node, at)) fail(`${name} is not ready`, 'liveness')
      if (withoutWorker.length > 0)
        fail(`${name} finds no worker for runs of ${withoutWorker.join(' ')}`, 'liveness')
    }
    for (const [node, [first, last]] of firstAndLastSamples(history)) {
      const more = last.timers - first.timers
      history.recordMax('timers at rest max', last.timers)
      if (more > TIMER_GROWTH_MAX)
        fail(
          `n${node} has ${more} more timers than ${formatSeconds(last.at - first.at)} ago, although no fault occurred`,
        )
    }
    for (const growth of findLeaks(history.tasks?.hours ?? [])) fail(growth)
  },
}

/** Whether the node's disk was full too recently for the node to have recovered. */
function wasDiskRecentlyFull({ injectedFaults: strikes }: MeshHistory, node: number, at: number): boolean {
  return strikes.some(
    ({ fault, nodes, to }) => fault === 'disk-full' && nodes.includes(node) && to > at - SPACE_DETECTION_MS,
  )
}

type ResourceSamples = NonNullable<MeshHistory['tasks']>['gauges']

/** Returns the first and last resource sample of each node. */
function firstAndLastSamples(
  history: MeshHistory,
): Map<number, readonly [ResourceSamples[number], ResourceSamples[number]]> {
  const found = new Map<number, readonly [ResourceSamples[number], ResourceSamples[number]]>()
  for (const gauge of history.tasks?.gauges ?? [])
    found.set(gauge.node, [found.get(gauge.node)?.[0] ?? gauge, gauge])
  return found
}
