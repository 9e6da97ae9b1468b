/**
 * Queries about the faults that were active in an interval. Checkers use them to decide whether an anomaly is allowed.
 * The results come from the injected faults and the membership views, never from the engines' decisions.
 */

import type { MeshHistory, StrikeReport } from '../history.ts'

/** Faults that partition the network. */
const CUTTING = ['halves', 'isolate', 'flip-flop', 'one-way', 'bridge', 'upgrade', 'lone-wipe']
/** Faults that delay messages, which nodes may mistake for a partition. */
const SLOWING = ['clog', 'swizzle', 'loss', 'slow-links']
/** Faults that isolate one node from all others. */
const ISOLATING = ['isolate', 'lone-wipe']
const CLOGGING = ['clog', 'swizzle']
/** A node may act on stale data for this long after a partition or pause has ended. */
export const HEAL_MS = 15_000
/** Maximum event delay on an overloaded machine (busy-machine.ts). */
const BUSY_MS_MAX = 8000
/** Faults that shut a process down gracefully. */
const STOPPING = ['restart', 'restart-all', 'leave', 'replace', 'upgrade']
/** Faults that stop so many nodes that the remaining ones may lack acknowledged changes. */
const MASSIVE = ['mass-crash', 'restart-all']
/** With this many nodes down, a range with three replicas may have lost its quorum. */
export const SEVERAL = 2

function overlaps({ from, to }: StrikeReport, since: number, until: number, healMs = HEAL_MS): boolean {
  return from <= until && to + healMs >= since
}

/** Whether there was a partition during or shortly before the interval. */
export function wasCut(history: MeshHistory, since: number, until: number): boolean {
  return history.strikes.some(each => CUTTING.includes(each.fault) && overlaps(each, since, until))
}

/** Whether two independent owners may have changed the same task in the interval. */
export function wasShaken(history: MeshHistory, since: number, until: number): boolean {
  const kinds = [...CUTTING, ...SLOWING, ...MASSIVE, 'pause']
  return history.strikes.some(each => kinds.includes(each.fault) && overlaps(each, since, until))
}

/** Whether the node was partitioned or paused during or shortly before the interval. */
export function wasDeaf(history: MeshHistory, node: number, since: number, until = since): boolean {
  return (
    wasCutOff(history, node, since, until) ||
    history.strikes.some(
      each => each.fault === 'pause' && each.nodes.includes(node) && overlaps(each, since, until),
    )
  )
}

/** Whether a link of the node was blocked during or shortly before the interval. */
export function wasCutOff(history: MeshHistory, node: number, since: number, until = since): boolean {
  return linkFaultsOf(history, node).some(each => overlaps(each, since, until))
}

/** The faults that blocked a link of the node. */
export function linkFaultsOf(history: MeshHistory, node: number): StrikeReport[] {
  return history.strikes.filter(each => {
    if (ISOLATING.includes(each.fault)) return each.nodes.includes(node)
    if (!CUTTING.includes(each.fault) && !CLOGGING.includes(each.fault)) return false
    return each.nodes.includes(node) || each.others.includes(node)
  })
}

/** Whether the node's links were so slow that requests timed out, which acts like a partition. */
export function wasTooFar(history: MeshHistory, node: number, since: number, until: number): boolean {
  const states = history.states.filter(each => each.node === node)
  return states.some(({ at, state }, i) => {
    const endsAt = states[i + 1]?.at ?? Number.POSITIVE_INFINITY
    if (state !== 'cut-off' || at > until || endsAt + HEAL_MS < since) return false
    // An overloaded machine also has the state `cut-off`, so check for the fault itself.
    return history.strikes.some(each => each.fault === 'slow-links' && overlaps(each, at, endsAt, 0))
  })
}

/** Whether the node's machine was overloaded, so that its events may have been delayed in the interval. */
export function wasBusy(history: MeshHistory, node: number, since: number, until: number): boolean {
  return history.strikes.some(
    ({ fault, nodes, from, to }) =>
      fault === 'busy-machine' && nodes.includes(node) && from <= until && to + BUSY_MS_MAX >= since,
  )
}

/** Returns the maximum delay of the node's events from overload in the interval. */
export function busyMs(history: MeshHistory, node: number, since: number, until: number): number {
  return wasBusy(history, node, since, until) ? BUSY_MS_MAX : 0
}

/**
 * Returns the latest time at which a message from the interval may still be processed. Partitions, pauses and
 * congestion can all delay it.
 */
export function heardUntil(history: MeshHistory, since: number, until: number): number {
  const kinds = [...CUTTING, ...CLOGGING, 'pause']
  const strikes = history.strikes.filter(
    each => kinds.includes(each.fault) && overlaps(each, since, until, 0),
  )
  const jams = history.jams.filter(({ from, to }) => from <= until && to >= since)
  return Math.max(until, ...strikes.map(({ to }) => to + HEAL_MS), ...jams.map(({ to }) => to))
}

/** Faults that affect only time zone data (see calendars.ts). */
const PEACEFUL = ['old-zones']

/** Whether there was any fault, restart or view change in the interval. */
export function wasTroubled(history: MeshHistory, since: number, until: number): boolean {
  return (
    history.strikes.some(each => !PEACEFUL.includes(each.fault) && overlaps(each, since, until)) ||
    isIn(history.ends, since, until) ||
    isIn(history.starts, since, until) ||
    isIn(history.views, since, until)
  )
}

interface RepeatSpan {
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
export function reasonToRepeat(
  history: MeshHistory,
  { node, since, settledAt, until }: RepeatSpan,
): string | undefined {
  const ofNode = (each: { readonly node: number }): boolean => each.node === node
  if (isIn(history.tasks?.workerLosses.filter(ofNode) ?? [], since, settledAt)) return 'worker loss'
  const stops = history.strikes.filter(
    each => STOPPING.includes(each.fault) && each.nodes.includes(node) && overlaps(each, since, settledAt, 0),
  )
  // A stop aborts running attempts, and the next owner does not wait for the handlers to notice.
  if (stops.length > 0) return 'orderly stop'
  if (isIn(history.ends.filter(ofNode), since, settledAt)) return 'crash'
  const apart = reasonToBeApart(history, since, until)
  if (apart !== undefined) return apart
  // A new owner may not have reached a quorum.
  if (mostDown(history, since, until) >= SEVERAL) return 'several down'
  // A recent view change may have moved the range to an owner that lacks some changes.
  if (isIn(history.views, since - HEAL_MS, settledAt)) return 'view change'
  return undefined
}

/** Whether the node was running at any time in the interval. */
export function ranWithin(history: MeshHistory, node: number, since: number, until: number): boolean {
  return history.starts.some(start => {
    if (start.node !== node || start.at > until) return false
    const end = history.ends.find(each => each.node === node && each.at >= start.at)
    return end === undefined || end.at >= since
  })
}

/** Returns whether a partition or a pause occurred anywhere in the mesh. Either can produce two independent owners. */
export function reasonToBeApart(
  history: MeshHistory,
  since: number,
  until: number,
): 'partition' | 'pause' | undefined {
  if (wasCut(history, since, until)) return 'partition'
  const stood = history.strikes.some(each => each.fault === 'pause' && overlaps(each, since, until))
  return stood ? 'pause' : undefined
}

/** Whether so many nodes were down that an owner may have activated without a quorum. */
export function wereSeveralDown(history: MeshHistory, at: number): boolean {
  return mostDown(history, at, at) >= SEVERAL
}

/** Returns the highest number of nodes that were simultaneously down, paused or just restarted in the interval. */
export function mostDown(history: MeshHistory, since: number, until: number): number {
  const pauses = history.strikes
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
        to: (starts.find(start => start >= at) ?? Number.POSITIVE_INFINITY) + HEAL_MS,
      }))
      .filter(({ to }) => to >= since)
  })
  const spans = [...pauses, ...ends]
  const downAt = (at: number): number =>
    new Set(spans.filter(({ from, to }) => from <= at && at <= to).map(({ node }) => node)).size
  return Math.max(0, ...[since, ...spans.map(({ from }) => from)].map(downAt))
}

function isIn(reports: ReadonlyArray<{ readonly at: number }>, since: number, until: number): boolean {
  return reports.some(({ at }) => at >= since && at <= until)
}
