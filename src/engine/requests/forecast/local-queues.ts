/** Summarizes this node's queued and running work for some handlers. */

import { sequenceKeyOf } from '../../../model/task/ids/ids.ts'
import { handlerOf } from '../../../model/task/policy/policy-text.ts'
import type { QueueLane, QueueLoad } from '../../../model/wire/queue-load.ts'
import type { Dispatcher } from '../../dispatch/dispatcher.ts'
import type { ForwardedRun } from '../../dispatch/remote/forwarded-run.ts'
import type { Limits } from '../../limits/limits.ts'
import { Overflow } from '../../runs/backlog/backlog-overflow.ts'
import type { RecordCache } from '../../runs/backlog/record-cache.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'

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
  readonly placeOf: (record: LiveRecord, run: LiveRun | undefined) => Promise<LanePlace | undefined>
}

/** Copies whole lists where possible, because visiting each run of a long queue would block the engine's thread. */
export function localQueues(
  { dispatcher, recordCache, limits, running }: QueueParts,
  handlers: readonly string[],
  node: string,
  now: number,
): LocalQueues {
  const isWanted = (queue: string): boolean => handlers.includes(handlerOf(queue))
  const queues = [...dispatcher.queues.waitingRuns().keys()].filter(isWanted)
  const queued = queues.flatMap(queue => dispatcher.queues.ownRuns(queue)) as LiveRun[][]
  const started = running().filter(({ name }) => isWanted(name))
  const lanes = new Map<string, { lane: QueueLane & { count: number }; runs: readonly LiveRun[] }>()
  /** `count` includes the tasks that have not reached the dispatcher. */
  const add = (runs: readonly LiveRun[], of: Omit<QueueLane, 'count'>, count = runs.length): void => {
    const { queue, priority, tenant, sequence } = of
    const key = sequence?.key ?? laneKey(queue, of)
    const known = lanes.get(key)
    if (known === undefined) lanes.set(key, { lane: { queue, priority, tenant, sequence, count }, runs })
    else {
      known.runs = known.runs.concat(runs)
      known.lane.count += count
    }
  }
  const behindRuns = (key: string, ahead: number): LanePlace | undefined => {
    const known = lanes.get(key)
    return known && { lane: known.lane, index: Math.min(known.lane.count, known.runs.length + ahead) }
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
  for (const { key, queue, active: ids, count } of sequences) {
    const [first] = ids.flatMap(id => active.get(id) ?? [])
    const lane = first ? laneOf(first) : { queue, priority: 0, tenant: '', sequence: { key, width: 0 } }
    add([], lane, count)
  }
  for (const queue of queues) {
    for (const { priority, tenant, size } of recordCache.backlog.lanesOf(queue))
      add([], { queue, priority, tenant }, size)
    // The tenants of an overflow are unknown, so their tasks count as tasks without a tenant.
    for (const { priority, size } of recordCache.backlog.overflowsOf(queue))
      add([], { queue, priority, tenant: '' }, size)
  }

  const all = [...lanes.values()]
  return {
    placeOf: async (record, run) => {
      const { backlog, orderedTasks } = recordCache
      const { definition } = record
      for (const { lane, runs } of all) {
        const index = run === undefined ? -1 : runs.indexOf(run)
        if (index >= 0) return { lane, index }
      }
      const ahead = definition.policy.inOrder === true ? await orderedTasks.countAhead(record) : undefined
      if (ahead !== undefined) return behindRuns(sequenceKeyOf(definition), ahead)
      const lane = backlog.laneOf(definition)
      if (lane === undefined) return undefined
      const index = await backlog.countAhead(lane, record)
      if (!(lane instanceof Overflow)) return behindRuns(laneKey(lane.name, lane), index)
      const { queue, tenant = '' } = definition
      const { priority } = lane
      return dispatcher.limits.isTenantPaused(queue, tenant)
        ? { lane: { queue, priority, tenant, count: index + 1 }, index }
        : behindRuns(laneKey(queue, { priority, tenant: '' }), index)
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
      isPartial:
        recordCache.isCatchingUp ||
        queues.some(
          queue =>
            recordCache.orderedTasks.pager.pages.hasTasksOf(queue) ||
            recordCache.backlog.overflowsOf(queue).length > 0,
        ),
    },
  }
}

function laneKey(queue: string, { priority, tenant }: Pick<QueueLane, 'priority' | 'tenant'>): string {
  return `${queue} ${priority} ${tenant}`
}
