/** Summarizes this node's queued and running work for some handlers. */

import { handlerOf } from '../../../model/task/policy-text.ts'
import type { QueueLane, QueueLoad } from '../../../model/wire/queue-load.ts'
import type { Dispatcher } from '../../dispatch/dispatcher.ts'
import type { ForwardedRun } from '../../dispatch/forwarded-run.ts'
import type { Limits } from '../../limits/limits.ts'
import type { LiveRun } from '../../runs/live-run.ts'
import type { RecordCache } from '../../runs/record-cache.ts'

export interface QueueParts {
  readonly dispatcher: Dispatcher<LiveRun | ForwardedRun>
  readonly recordCache: RecordCache
  readonly limits: Limits
  readonly running: () => readonly LiveRun[]
}

/** A run's lane, and the number of runs before it in that lane. */
export interface LanePlace {
  readonly lane: QueueLane
  readonly index: number
}

interface LocalQueues {
  readonly load: Omit<QueueLoad, 'durations'>
  /** The places by run, or by task ID if the run has not reached the dispatcher. */
  readonly places: ReadonlyMap<LiveRun | string, LanePlace>
}

export function localQueues(
  { dispatcher, recordCache, limits, running }: QueueParts,
  handlers: readonly string[],
  node: string,
  now: number,
): LocalQueues {
  const isWanted = (queue: string): boolean => handlers.includes(handlerOf(queue))
  const queues = [...dispatcher.waitingRuns().keys()].filter(isWanted)
  const queued = queues.flatMap(queue => dispatcher.queuedRuns(queue)).filter(run => !run.isForwarded)
  const started = running().filter(({ name }) => isWanted(name))
  const lanes = new Map<string, QueueLane & { count: number }>()
  const places = new Map<LiveRun | string, LanePlace>()
  const add = (run: LiveRun | string, of: Omit<QueueLane, 'count'>): void => {
    const key = of.sequence?.key ?? `${of.queue} ${of.priority} ${of.tenant}`
    const lane = lanes.get(key) ?? { ...of, count: 0 }
    lanes.set(key, lane)
    places.set(run, { lane, index: lane.count++ })
  }

  const sequenceOf = new Map<string, QueueLane['sequence']>()
  const sequences = recordCache.orderedTasks.waitingSequences(isWanted)
  const active = new Map(
    sequences.length === 0 ? [] : [...queued, ...started].map(run => [run.record.id, run]),
  )
  const laneOf = ({ name, priority, tenant = '', record }: LiveRun): Omit<QueueLane, 'count'> => ({
    queue: name,
    priority,
    tenant,
    sequence: sequenceOf.get(record.id),
  })
  // A predecessor that sleeps or awaits a retry holds its slot for an unknown time, so it does not add to the width.
  for (const { key, active: ids } of sequences) {
    const sequence = { key, width: ids.filter(id => active.has(id)).length }
    for (const id of ids) sequenceOf.set(id, sequence)
  }
  for (const run of queued) add(run, laneOf(run))
  for (const { key, queue, active: ids, waiting } of sequences) {
    const [first] = ids.flatMap(id => active.get(id) ?? [])
    const lane = first ? laneOf(first) : { queue, priority: 0, tenant: '', sequence: { key, width: 0 } }
    for (const id of waiting) add(id, lane)
  }
  for (const queue of queues)
    for (const { id, definition } of recordCache.backlog.recordsOf(queue))
      add(id, { queue, priority: definition.policy.priority, tenant: definition.tenant ?? '' })

  return {
    places,
    load: {
      node,
      lanes: [...lanes.values()],
      running: started.map(run => ({
        ...laneOf(run),
        node: run.by?.node || node,
        elapsedMs: now - run.startedAt,
      })),
      windows: [...dispatcher.workers.localLoads()]
        .filter(([queue]) => isWanted(queue))
        .map(([queue, { window }]) => [queue, window]),
      rates: limits.rateUsage(handlers.flatMap(handler => limits.namesOf(handler))),
      isPartial: queues.some(queue => recordCache.backlog.hasEvictedOf(queue)),
    },
  }
}
