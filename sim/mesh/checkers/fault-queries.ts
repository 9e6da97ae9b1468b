/**
 * Queries about the faults that were active in an interval. Checkers use them to decide whether an anomaly is allowed.
 * The results come from the injected faults and the membership views, never from the engines' decisions.
 */

import { ownershipModeOf } from '../../../src/engine/mesh/ownership-mode.ts'
import { Placement } from '../../../src/engine/mesh/ranges/placement/placement.ts'
import type { MemberView } from '../../../src/protocols/membership/view.ts'
import type { InjectedFault, MeshHistory } from '../history.ts'
import type { MeshPlan } from '../planner.ts'

/** Faults that partition the network. */
export const PARTITION_FAULTS = [
  'halves',
  'isolate',
  'flip-flop',
  'one-way',
  'bridge',
  'upgrade',
  'lone-wipe',
]
/** Faults that delay messages, which nodes may mistake for a partition. */
export const DELAY_FAULTS = ['clog', 'swizzle', 'loss', 'slow-links']
/** Faults that isolate one node from all others. */
const ISOLATION_FAULTS = ['isolate', 'lone-wipe']
const CONGESTION_FAULTS = ['clog', 'swizzle']
/** A node may act on stale data for this long after a partition or pause has ended. */
export const CATCH_UP_MS = 15_000
/** Maximum event delay on an overloaded machine (busy-machine.ts). */
const OVERLOAD_DELAY_MS_MAX = 8000
/** A node that restarts after a crash has caught up within this time. */
const RESTART_CATCH_UP_MS = 5000
/** Faults that stop so many nodes that the remaining ones may lack acknowledged changes. */
const MASS_OUTAGE_FAULTS = ['mass-crash', 'restart-all']
/** Faults after which two nodes may have acted without each other's changes. */
export const SEPARATION_FAULTS: readonly string[] = [...PARTITION_FAULTS, ...MASS_OUTAGE_FAULTS, 'pause']
/** With this many nodes down, a range with three replicas may have lost its quorum. */
const QUORUM_LOSS_COUNT = 2

export function overlaps(
  { from, to }: InjectedFault,
  since: number,
  until: number,
  healMs = CATCH_UP_MS,
): boolean {
  return from <= until && to + healMs >= since
}

/** Whether messages of one of the nodes may have been lost or delayed in the interval. */
export function mayHaveDelayedMessages(
  history: MeshHistory,
  nodes: readonly number[],
  since: number,
  until: number,
): boolean {
  return faultsAffecting(history, nodes, since, until).some(
    ({ fault }) => SEPARATION_FAULTS.includes(fault) || DELAY_FAULTS.includes(fault),
  )
}

/** Whether the mesh lets both sides of a partition change named tasks and advance workflows. */
export function decidesOnBothSides({ partitions, nodes }: MeshPlan): boolean {
  return partitions === 'available' || nodes.filter(({ isReserve }) => isReserve !== true).length < 3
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
 * Returns the latest time at which a message between these nodes from the interval may still be processed. Partitions,
 * pauses and congestion can all delay it.
 */
export function latestDeliveryAt(
  history: MeshHistory,
  nodes: readonly number[],
  since: number,
  until: number,
): number {
  const kinds = [...PARTITION_FAULTS, ...CONGESTION_FAULTS, 'pause']
  const strikes = faultsAffecting(history, nodes, since, until).filter(
    each => kinds.includes(each.fault) && overlaps(each, since, until, 0),
  )
  const jams = history.congestionPeriods.filter(({ from, to }) => from <= until && to >= since)
  return Math.max(until, ...strikes.map(({ to }) => to + CATCH_UP_MS), ...jams.map(({ to }) => to))
}

/** Faults that affect only time zone data (see calendars.ts). */
const TIME_ZONE_FAULTS = ['old-zones']

/** Returns the faults that affected one of the nodes in the interval or shortly before it. */
export function faultsAffecting(
  history: MeshHistory,
  affected: readonly number[],
  since: number,
  until: number,
): InjectedFault[] {
  return history.injectedFaults.filter(each => {
    if (TIME_ZONE_FAULTS.includes(each.fault) || !overlaps(each, since, until)) return false
    // A restart of all nodes also stops the nodes that have joined since it was planned.
    const isMeshWide = each.nodes.length === 0 || each.fault === 'restart-all'
    // The nodes across from an isolated node still reach each other.
    const struck = ISOLATION_FAULTS.includes(each.fault) ? each.nodes : [...each.nodes, ...each.others]
    return isMeshWide || struck.some(node => affected.includes(node))
  })
}

/** Whether the fault is a routine operation: a join, a departure, or a restart in which no process crashed. */
export function isGraceful(history: MeshHistory, fault: InjectedFault): boolean {
  return (
    ['join', 'leave', 'restart', 'rolling-restart'].includes(fault.fault) &&
    history.ends.every(
      ({ at, node, isOrderly }) =>
        isOrderly === true || !fault.nodes.includes(node) || !overlaps(fault, at, at),
    )
  )
}

/** Whether a partition blocked a link between a node of `some` and a node of `others`. */
export function wereSeparated(
  history: MeshHistory,
  some: readonly number[],
  others: readonly number[],
  since: number,
  until: number,
): boolean {
  const separates = ({ fault, nodes, others: across }: InjectedFault, a: number, b: number): boolean =>
    nodes.includes(a) && (across.length === 0 || ISOLATION_FAULTS.includes(fault) || across.includes(b))
  const wasCutFrom = (a: number, b: number): boolean =>
    linkFaultsOf(history, a).some(
      fault =>
        PARTITION_FAULTS.includes(fault.fault) && overlaps(fault, since, until) && separates(fault, a, b),
    )
  return some.some(a => others.some(b => a !== b && (wasCutFrom(a, b) || wasCutFrom(b, a))))
}

/** Whether the node was running at any time in the interval. */
export function wasNodeRunning(history: MeshHistory, node: number, since: number, until: number): boolean {
  return history.starts.some(start => {
    if (start.node !== node || start.at > until) return false
    const end = history.ends.find(each => each.node === node && each.at >= start.at)
    return end === undefined || end.at >= since
  })
}

/**
 * Whether so many nodes were down or paused together that an owner may have activated without a quorum. With `range`,
 * only that range's replicas count. A node that has left the mesh does not count.
 */
export function wereSeveralDown(history: MeshHistory, since: number, until: number, range?: number): boolean {
  const pauses = history.injectedFaults
    .filter(({ fault }) => fault === 'pause')
    .flatMap(({ nodes, from, to }) => nodes.map(node => ({ node, from, to })))
  const downtimes = history.ends.flatMap(({ node, at, isOrderly }) => {
    const [next, ...later] = history.states.filter(each => each.node === node && each.at >= at)
    const readyAt = [next, ...later].find(each => each?.state === 'up' || each?.state === 'cut-off')?.at
    if (readyAt === undefined && isOrderly === true && (later.at(-1) ?? next)?.state === 'apart') return []
    const startedAt = history.starts.find(each => each.node === node && each.at >= at)?.at
    const marginMs = isOrderly === true ? 0 : RESTART_CATCH_UP_MS
    return { node, from: at, to: (readyAt ?? startedAt ?? Number.POSITIVE_INFINITY) + marginMs }
  })
  const spans = [...pauses, ...downtimes].filter(
    ({ node, from, to }) =>
      from <= until && to >= since && (range === undefined || wasReplica(history, node, range, from)),
  )
  const downAt = (at: number): number =>
    new Set(spans.filter(({ from, to }) => from <= at && at <= to).map(({ node }) => node)).size
  return spans.some(({ from }) => downAt(Math.max(since, from)) >= QUORUM_LOSS_COUNT)
}

/** Whether the node's own view listed it as a replica of the range, at or shortly before the given time. */
function wasReplica(history: MeshHistory, node: number, range: number, at: number): boolean {
  const views = history.views.filter(each => each.node === node && each.at <= at)
  const store = history.starts.findLast(each => each.node === node && each.at <= at)?.store
  const recent = views.filter((_, i) => (views[i + 1]?.at ?? at) >= at - CATCH_UP_MS)
  return (
    recent.length === 0 || recent.some(({ view }) => replicasOf(view, range).some(each => each === store))
  )
}

const placements = new WeakMap<MemberView, Placement>()

/** Returns the member IDs of the range's replicas. */
export function replicasOf(view: MemberView, range: number): string[] {
  const { stores, ranges, replicas, isKeptOnce } = view
  const placement =
    placements.get(view) ??
    new Placement(stores, { ranges, replicas, ownership: ownershipModeOf(ranges), isKeptOnce })
  placements.set(view, placement)
  return placement.list(range).map(({ store }) => store)
}

/** Returns the time of the first process exit after which the node did not return with the same disk and member ID. */
export function firstMemberLossAt({ starts, ends }: MeshHistory): number | undefined {
  return ends.find(({ node, at }) => {
    const before = starts.findLast(start => start.node === node && start.at <= at)
    const after = starts.find(start => start.node === node && start.at > at)
    return before !== undefined && (after?.disk !== before.disk || after.store !== before.store)
  })?.at
}
