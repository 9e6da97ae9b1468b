/** Queries about the faults of one task. A fault counts only if it affected a replica of the task, or a participant. */

import { rangeOf } from '../../../src/lib/hash.ts'
import { RANGES } from '../engine-node.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshPlan } from '../planner.ts'
import {
  CATCH_UP_MS,
  DELAY_FAULTS,
  decidesOnBothSides,
  faultsAffecting,
  overlaps,
  PARTITION_FAULTS,
  replicasOf,
  SEPARATION_FAULTS,
  wasNodeRunning,
  wasOverloaded,
  wereSeparated,
  wereSeveralDown,
} from './fault-queries.ts'

export interface TaskScope {
  readonly id: string
  /** The nodes that received a call about the task, or invoked its handler. */
  readonly participants: readonly number[]
  /** A strict task also needs the voters, and any node can be a voter. */
  readonly isStrict: boolean
}

/** Returns the scope of each invocation of a workflow, its children or its follow-ups. */
export function scopesOfInvocations(
  invocations: ReadonlyArray<{ readonly taskId: string; readonly node: number }>,
): TaskScope[] {
  return invocations.map(({ taskId, node }) => ({ id: taskId, participants: [node], isStrict: false }))
}

/** Returns the participants, and the nodes that any view listed as replicas during or shortly before the interval. */
export function nodesOfTask(history: MeshHistory, task: TaskScope, since: number, until: number): number[] {
  const range = rangeOf(task.id, RANGES)
  const earlier = history.views.filter(({ at }) => at < since - CATCH_UP_MS)
  const views = [
    ...new Map(earlier.map(report => [report.node, report])).values(),
    ...history.views.slice(earlier.length).filter(({ at }) => at <= until),
  ]
  const stores = new Set(views.flatMap(({ view }) => replicasOf(view, range)))
  const replicas = history.starts.filter(({ store }) => task.isStrict || stores.has(store))
  return [...new Set([...task.participants, ...replicas.map(({ node }) => node)])]
}

/** Whether one of the task's nodes had a fault, started, exited or was declared unreachable in the interval. */
export function hadFault(history: MeshHistory, task: TaskScope, since: number, until: number): boolean {
  const nodes = nodesOfTask(history, task, since, until)
  const isRelevant = (node: number, at: number): boolean => at >= since && at <= until && nodes.includes(node)
  return (
    faultsAffecting(history, nodes, since, until).length > 0 ||
    [...history.ends, ...history.starts].some(({ node, at }) => isRelevant(node, at)) ||
    history.alarms.some(({ about, at }) => isRelevant(about, at))
  )
}

/**
 * Counts the crashes, worker losses and false alarms of the task's nodes. Each can make an owner count an attempt as lost.
 * An outage counts once, however many nodes have noticed it.
 */
export function countLosses(history: MeshHistory, task: TaskScope, since: number, until: number): number {
  const nodes = nodesOfTask(history, task, since, until)
  const isRelevant = (node: number, at: number): boolean =>
    nodes.includes(node) && at >= since - CATCH_UP_MS && at <= until
  const deaths = [
    ...history.ends.filter(({ isOrderly }) => isOrderly !== true),
    ...(history.tasks?.workerLosses ?? []),
  ].filter(({ node, at }) => isRelevant(node, at))
  const falseAlarms = history.alarms.filter(
    ({ about, at }) =>
      isRelevant(about, at) && wasNodeRunning(history, about, at, at) && !wasStopping(history, about, at),
  )
  let count = deaths.length
  for (const alarms of Map.groupBy(falseAlarms, ({ about }) => about).values()) {
    // A member that is declared gone was usually declared away in the same outage.
    const outages = alarms.filter(({ state }) => state !== 'gone')
    const byObserver = [...Map.groupBy(outages, ({ node }) => node).values()]
    count += Math.max(1, ...byObserver.map(({ length }) => length))
  }
  return count
}

/** Whether the node's process had begun a graceful shutdown, in which it announces its own departure. */
function wasStopping({ starts, stops }: MeshHistory, node: number, at: number): boolean {
  const startedAt = starts.findLast(each => each.node === node && each.at <= at)?.at ?? 0
  return stops.some(each => each.node === node && each.at >= startedAt && each.at <= at)
}

/**
 * Whether two independent owners may have changed the task in the interval. Lost or delayed packets qualify only after
 * one of the task's nodes was declared unreachable while it was running, or has started without hearing from its peers.
 */
export function mayHaveSplitBrain(
  history: MeshHistory,
  task: TaskScope,
  since: number,
  until: number,
): boolean {
  const nodes = nodesOfTask(history, task, since, until)
  if (wereSeparated(history, nodes, nodes, since, until)) return true
  return faultsAffecting(history, nodes, since, until).some(each => {
    if (PARTITION_FAULTS.includes(each.fault)) return false
    if (!DELAY_FAULTS.includes(each.fault)) return SEPARATION_FAULTS.includes(each.fault)
    const isRelevant = (node: number, at: number): boolean =>
      nodes.includes(node) && at <= until && overlaps(each, at, at)
    return (
      history.starts.some(({ node, at }) => isRelevant(node, at)) ||
      history.alarms.some(({ about, at }) => isRelevant(about, at) && wasNodeRunning(history, about, at, at))
    )
  })
}

/** Whether two groups of nodes may have decided without each other's changes, either concurrently or in turn. */
export function mayBothSidesHaveDecided(
  history: MeshHistory,
  plan: MeshPlan,
  task: TaskScope,
  since: number,
  until: number,
): boolean {
  if (!decidesOnBothSides(plan)) return false
  const nodes = nodesOfTask(history, task, since, until)
  return (
    mayHaveSplitBrain(history, task, since, until) ||
    wereSeveralDown(history, since, until, rangeOf(task.id, RANGES)) ||
    history.alarms.some(
      ({ at, about }) =>
        at <= until && nodes.includes(about) && wasOverloaded(history, about, since - CATCH_UP_MS, at),
    )
  )
}
