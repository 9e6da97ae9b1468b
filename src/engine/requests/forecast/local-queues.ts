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
  readonly placeOf: (member: Member) => LanePlace | undefined
}

/** A run, or its task's ID if the run has not reached the dispatcher. */
type Member = LiveRun | string

/** Copies whole lists where possible, because visiting each run of a long queue would block the engine's thread. */
export function localQueues(
  { dispatcher, recordCache, limits, running }: QueueParts,
  handlers: readonly string[],
  node: string,
  now: number,
): LocalQueues {
  const isWanted = (queue: string): boolean => handlers.includes(handlerOf(queue))
  const queues = [...dispatcher.waitingRuns().keys()].filter(isWanted)
  const queued = queues.flatMap(queue => dispatcher.queuedRuns(queue)) as LiveRun[][]
  const started = running().filter(({ name }) => isWanted(name))
  const lanes = new Map<string, { lane: QueueLane & { count: number }; members: readonly Member[] }>()
  const add = (members: readonly Member[], of: Omit<QueueLane, 'count'>): void => {
    const { queue, priority, tenant, sequence } = of
    const key = sequence?.key ?? `${queue} ${priority} ${tenant}`
    const known = lanes.get(key)
    if (known === undefined)
      lanes.set(key, { lane: { queue, priority, tenant, sequence, count: members.length }, members })
    else {
      known.members = known.members.concat(members)
      known.lane.count += members.length
    }
  }

  const sequenceOf = new Map<string, QueueLane['sequence']>()
  const sequences = recordCache.orderedTasks.waitingSequences(isWanted)
  const active = new Map(
    sequences.length === 0 ? [] : [...queued.flat(), ...started].map(run => [run.record.id, run]),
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
  for (const runs of queued) {
    const groups =
      sequences.length === 0 ? [runs] : Map.groupBy(runs, run => sequenceOf.get(run.record.id)).values()
    for (const group of groups) if (group[0] !== undefined) add(group, laneOf(group[0]))
  }
  for (const { key, queue, active: ids, waiting } of sequences) {
    const [first] = ids.flatMap(id => active.get(id) ?? [])
    const lane = first ? laneOf(first) : { queue, priority: 0, tenant: '', sequence: { key, width: 0 } }
    add(waiting, lane)
  }
  for (const queue of queues)
    for (const records of recordCache.backlog.recordsOf(queue))
      for (const [priority, group] of Map.groupBy(records, record => record.definition.policy.priority))
        add(
          group.map(({ id }) => id),
          { queue, priority, tenant: group[0]?.definition.tenant ?? '' },
        )

  const all = [...lanes.values()]
  return {
    placeOf: member => {
      for (const { lane, members } of all) {
        const index = members.indexOf(member)
        if (index >= 0) return { lane, index }
      }
      return undefined
    },
    load: {
      node,
      lanes: all.map(({ lane }) => lane),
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
