/**
 * Queries about the faults that were active in an interval. Checkers use them to decide whether an anomaly is allowed.
 * The results come from the injected faults and the membership views, never from the engines' decisions.
 */

import type { InjectedFault, MeshHistory } from '../history.ts'
import type { MeshPlan } from '../planner.ts'

/** Faults that partition the network. */
const PARTITION_FAULTS = ['halves', 'isolate', 'flip-flop', 'one-way', 'bridge', 'upgrade', 'lone-wipe']
/** Faults that delay messages, which nodes may mistake for a partition. */
const DELAY_FAULTS = ['clog', 'swizzle', 'loss', 'slow-links']
/** Faults that isolate one node from all others. */
const ISOLATION_FAULTS = ['isolate', 'lone-wipe']
const CONGESTION_FAULTS = ['clog', 'swizzle']
/** A node may act on stale data for this long after a partition or pause has ended. */
export const CATCH_UP_MS = 15_000
/** Maximum event delay on an overloaded machine (busy-machine.ts). */
const OVERLOAD_DELAY_MS_MAX = 8000
/** Faults that shut a process down gracefully. */
const SHUTDOWN_FAULTS = ['restart', 'restart-all', 'leave', 'replace', 'upgrade']
/** Faults that stop so many nodes that the remaining ones may lack acknowledged changes. */
const MASS_OUTAGE_FAULTS = ['mass-crash', 'restart-all']
/** With this many nodes down, a range with three replicas may have lost its quorum. */
export const QUORUM_LOSS_COUNT = 2

function overlaps({ from, to }: InjectedFault, since: number, until: number, healMs = CATCH_UP_MS): boolean {
  return from <= until && to + healMs >= since
}

/** Whether there was a partition during or shortly before the interval. */
export function hadPartition(history: MeshHistory, since: number, until: number): boolean {
  return history.injectedFaults.some(
    each => PARTITION_FAULTS.includes(each.fault) && overlaps(each, since, until),
  )
}

/** Whether two independent owners may have changed the same task in the interval. */
export function mayHaveSplitBrain(history: MeshHistory, since: number, until: number): boolean {
  const kinds = [...PARTITION_FAULTS, ...DELAY_FAULTS, ...MASS_OUTAGE_FAULTS, 'pause']
  return history.injectedFaults.some(each => kinds.includes(each.fault) && overlaps(each, since, until))
}

/** Whether the mesh lets both sides of a partition change named tasks and advance workflows. */
export function decidesOnBothSides({ partitions, nodes }: MeshPlan): boolean {
  return partitions === 'available' || nodes.filter(({ isReserve }) => isReserve !== true).length < 3
}

/** Whether two groups of nodes may have decided without each other's changes, either concurrently or in turn. */
export function mayBothSidesHaveDecided(
  history: MeshHistory,
  plan: MeshPlan,
  since: number,
  until: number,
): boolean {
  if (!decidesOnBothSides(plan)) return false
  return (
    mayHaveSplitBrain(history, since, until) ||
    maxNodesDown(history, since, until) >= QUORUM_LOSS_COUNT ||
    history.alarms.some(
      ({ at, about }) => at <= until && wasOverloaded(history, about, since - CATCH_UP_MS, at),
    )
  )
}

/** Whether the node was partitioned or paused during or shortly before the interval. */
export function wasPartitionedOrPaused(
  history: MeshHistory,
  node: number,
  since: number,
  until = since,
): boolean {
  return wasPartitioned(history, node, since, until) || wasPaused(history, node, since, until)
}

/** Whether the node was paused during or shortly before the interval. */
export function wasPaused(history: MeshHistory, node: number, since: number, until: number): boolean {
  return history.injectedFaults.some(
    each => each.fault === 'pause' && each.nodes.includes(node) && overlaps(each, since, until),
  )
}

/** Whether a link of the node was blocked during or shortly before the interval. */
export function wasPartitioned(history: MeshHistory, node: number, since: number, until = since): boolean {
  return linkFaultsOf(history, node).some(each => overlaps(each, since, until))
}

/** Whether the node's process started during an isolation that still lasts at the given time. */
export function wasIsolatedSinceStart(history: MeshHistory, node: number, at: number): boolean {
  const start = history.starts.findLast(each => each.node === node && each.at <= at)
  if (start === undefined) return false
  return history.injectedFaults.some(
    ({ fault, nodes, from, to }) =>
      ISOLATION_FAULTS.includes(fault) && nodes.includes(node) && from <= start.at && at <= to,
  )
}

/** The faults that blocked a link of the node. */
export function linkFaultsOf(history: MeshHistory, node: number): InjectedFault[] {
  return history.injectedFaults.filter(each => {
    if (ISOLATION_FAULTS.includes(each.fault)) return each.nodes.includes(node)
    if (!PARTITION_FAULTS.includes(each.fault) && !CONGESTION_FAULTS.includes(each.fault)) return false
    return each.nodes.includes(node) || each.others.includes(node)
  })
}

/** Whether the node's links were so slow that requests timed out, which acts like a partition. */
export function hadSlowLinks(history: MeshHistory, node: number, since: number, until: number): boolean {
  const states = history.states.filter(each => each.node === node)
  return states.some(({ at, state }, i) => {
    const endsAt = states[i + 1]?.at ?? Number.POSITIVE_INFINITY
    if (state !== 'cut-off' || at > until || endsAt + CATCH_UP_MS < since) return false
    // An overloaded machine also has the state `cut-off`, so check for the fault itself.
    return history.injectedFaults.some(each => each.fault === 'slow-links' && overlaps(each, at, endsAt, 0))
  })
}

/** Whether the node's machine was overloaded, so that its events may have been delayed in the interval. */
export function wasOverloaded(history: MeshHistory, node: number, since: number, until: number): boolean {
  return history.injectedFaults.some(
    ({ fault, nodes, from, to }) =>
      fault === 'busy-machine' &&
      nodes.includes(node) &&
      from <= until &&
      to + OVERLOAD_DELAY_MS_MAX >= since,
  )
}

/** Returns the maximum delay of the node's events from overload in the interval. */
export function overloadDelayMs(history: MeshHistory, node: number, since: number, until: number): number {
  return wasOverloaded(history, node, since, until) ? OVERLOAD_DELAY_MS_MAX : 0
}

/**
 * Returns the latest time at which a message from the interval may still be processed. Partitions, pauses and
 * congestion can all delay it.
 */
export function latestDeliveryAt(history: MeshHistory, since: number, until: number): number {
  const kinds = [...PARTITION_FAULTS, ...CONGESTION_FAULTS, 'pause']
  const strikes = history.injectedFaults.filter(
    each => kinds.includes(each.fault) && overlaps(each, since, until, 0),
  )
  const jams = history.congestionPeriods.filter(({ from, to }) => from <= until && to >= since)
  return Math.max(until, ...strikes.map(({ to }) => to + CATCH_UP_MS), ...jams.map(({ to }) => to))
}

/** Faults that affect only time zone data (see calendars.ts). */
const TIME_ZONE_FAULTS = ['old-zones']

/** Whether there was any fault, restart or view change in the interval. */
export function hadAnyFault(history: MeshHistory, since: number, until: number): boolean {
  return (
    history.injectedFaults.some(
      each => !TIME_ZONE_FAULTS.includes(each.fault) && overlaps(each, since, until),
    ) ||
    hasEventIn(history.ends, since, until) ||
    hasEventIn(history.starts, since, until) ||
    hasEventIn(history.views, since, until)
  )
}

interface RunRestartWindow {
  /** The node that ran the earlier attempt or responded to the call. */
  readonly node: number
  readonly since: number
  /** When the earlier outcome must have been replicated. Losing the node after this time explains nothing. */
  readonly settledAt: number
  /** The time of the start that needs an explanation. */
  readonly until: number
}

/**
 * Returns the fault that explains why a run started although another attempt was running or had finished, or undefined.
 */
export function explainRestart(
  history: MeshHistory,
  { node, since, settledAt, until }: RunRestartWindow,
): string | undefined {
  const ofNode = (each: { readonly node: number }): boolean => each.node === node
  if (hasEventIn(history.tasks?.workerLosses.filter(ofNode) ?? [], since, settledAt)) return 'worker loss'
  const stops = history.injectedFaults.filter(
    each =>
      SHUTDOWN_FAULTS.includes(each.fault) &&
      each.nodes.includes(node) &&
      overlaps(each, since, settledAt, 0),
  )
  // A stop aborts running attempts, and the next owner does not wait for the handlers to notice.
  if (stops.length > 0) return 'orderly stop'
  if (hasEventIn(history.ends.filter(ofNode), since, settledAt)) return 'crash'
  const apart = findPartitionOrPause(history, since, until)
  if (apart !== undefined) return apart
  // A new owner may not have reached a quorum.
  if (maxNodesDown(history, since, until) >= QUORUM_LOSS_COUNT) return 'several down'
  // A recent view change may have moved the range to an owner that lacks some changes.
  if (hasEventIn(history.views, since - CATCH_UP_MS, settledAt)) return 'view change'
  return undefined
}

/** Whether the node was running at any time in the interval. */
export function wasNodeRunning(history: MeshHistory, node: number, since: number, until: number): boolean {
  return history.starts.some(start => {
    if (start.node !== node || start.at > until) return false
    const end = history.ends.find(each => each.node === node && each.at >= start.at)
    return end === undefined || end.at >= since
  })
}

/** Returns whether a partition or a pause occurred anywhere in the mesh. Either can produce two independent owners. */
export function findPartitionOrPause(
  history: MeshHistory,
  since: number,
  until: number,
): 'partition' | 'pause' | undefined {
  if (hadPartition(history, since, until)) return 'partition'
  const hadPause = history.injectedFaults.some(each => each.fault === 'pause' && overlaps(each, since, until))
  return hadPause ? 'pause' : undefined
}

/** Whether so many nodes were down that an owner may have activated without a quorum. */
export function wereSeveralDown(history: MeshHistory, at: number): boolean {
  return maxNodesDown(history, at, at) >= QUORUM_LOSS_COUNT
}

/** Returns the highest number of nodes that were simultaneously down, paused or just restarted in the interval. */
export function maxNodesDown(history: MeshHistory, since: number, until: number): number {
  const pauses = history.injectedFaults
    .filter(({ fault, from, to }) => fault === 'pause' && from <= until && to >= since)
    .flatMap(({ nodes, from, to }) => nodes.map(node => ({ node, from, to })))
  const nodes = new Set(history.ends.filter(({ at }) => at <= until).map(({ node }) => node))
  const ends = [...nodes].flatMap(node => {
    const starts = history.starts.filter(each => each.node === node).map(({ at }) => at)
    return history.ends
      .filter(each => each.node === node && each.at <= until)
      .map(({ at }) => ({
        node,
        from: at,
        to: (starts.find(start => start >= at) ?? Number.POSITIVE_INFINITY) + CATCH_UP_MS,
      }))
      .filter(({ to }) => to >= since)
  })
  const spans = [...pauses, ...ends]
  const downAt = (at: number): number =>
    new Set(spans.filter(({ from, to }) => from <= at && at <= to).map(({ node }) => node)).size
  return Math.max(0, ...[since, ...spans.map(({ from }) => from)].map(downAt))
}

/** Returns the time of the first process exit after which the node did not return with the same disk and member ID. */
export function firstMemberLossAt({ starts, ends }: MeshHistory): number | undefined {
  return ends.find(({ node, at }) => {
    const before = starts.findLast(start => start.node === node && start.at <= at)
    const after = starts.find(start => start.node === node && start.at > at)
    return before !== undefined && (after?.disk !== before.disk || after.store !== before.store)
  })?.at
}

function hasEventIn(reports: ReadonlyArray<{ readonly at: number }>, since: number, until: number): boolean {
  return reports.some(({ at }) => at >= since && at <= until)
}
