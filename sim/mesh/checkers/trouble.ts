/**
 * The faults of a mesh in a span of time: they excuse results that would be violations in a calm mesh. They are taken from
 * the strikes and the nodes' views, never from the engines' decisions.
 */

import type { MeshHistory, StrikeReport } from '../history.ts'

/** These cut nodes off from each other. */
const CUTTING = ['halves', 'isolate', 'flip-flop', 'one-way', 'bridge', 'upgrade', 'lone-wipe']
/** These delay messages, so that nodes may believe that they are cut off. */
const SLOWING = ['clog', 'swizzle', 'loss', 'slow-links']
/** These cut one node off from all others. */
const ISOLATING = ['isolate', 'lone-wipe']
const CLOGGING = ['clog', 'swizzle']
/** A node that was cut off or stood still may act on old knowledge until it has caught up; ms after the end of the fault. */
export const HEAL_MS = 15_000
/** The greatest delay on a busy machine (busy-machine.ts). */
const BUSY_MS_MAX = 8000
/** These end a process in an orderly way. */
const STOPPING = ['restart', 'restart-all', 'leave', 'replace', 'upgrade']
/** These stop so many nodes at once that the others may not know all acknowledged changes. */
const MASSIVE = ['mass-crash', 'restart-all']
/** With this many nodes down, two of the three stores of a list may be among them. */
export const SEVERAL = 2

function overlaps({ from, to }: StrikeReport, since: number, until: number, healMs = HEAL_MS): boolean {
  return from <= until && to + healMs >= since
}

/** A node was cut off in the span, or shortly before. */
export function wasCut(history: MeshHistory, since: number, until: number): boolean {
  return history.strikes.some(each => CUTTING.includes(each.fault) && overlaps(each, since, until))
}

/** Two owners that did not know of each other may have changed one task in the span. */
export function wasShaken(history: MeshHistory, since: number, until: number): boolean {
  const kinds = [...CUTTING, ...SLOWING, ...MASSIVE, 'pause']
  return history.strikes.some(each => kinds.includes(each.fault) && overlaps(each, since, until))
}

/** The node may not have received messages in the span, or stood still. */
export function wasDeaf(history: MeshHistory, node: number, since: number, until = since): boolean {
  return (
    wasCutOff(history, node, since, until) ||
    history.strikes.some(
      each => each.fault === 'pause' && each.nodes.includes(node) && overlaps(each, since, until),
    )
  )
}

/** Messages to or from the node may have been lost in the span. */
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

/** Its links were too slow for answers in time, which has the effect of a cut. */
export function wasTooFar(history: MeshHistory, node: number, since: number, until: number): boolean {
  const states = history.states.filter(each => each.node === node)
  return states.some(({ at, state }, i) => {
    const endsAt = states[i + 1]?.at ?? Number.POSITIVE_INFINITY
    if (state !== 'cut-off' || at > until || endsAt + HEAL_MS < since) return false
    // `healthy` is also false for a busy machine, so the strike itself is checked.
    return history.strikes.some(each => each.fault === 'slow-links' && overlaps(each, at, endsAt, 0))
  })
}

/** Events on the node's machine may have been late in the span. */
export function wasBusy(history: MeshHistory, node: number, since: number, until: number): boolean {
  return history.strikes.some(
    ({ fault, nodes, from, to }) =>
      fault === 'busy-machine' && nodes.includes(node) && from <= until && to + BUSY_MS_MAX >= since,
  )
}

/** The greatest such delay, ms. */
export function busyMs(history: MeshHistory, node: number, since: number, until: number): number {
  return wasBusy(history, node, since, until) ? BUSY_MS_MAX : 0
}

/**
 * Until when a call of that span may be carried out by a node that does not know that another has done so: it reached a node
 * that stood still or was cut off, and waited there or on its way.
 */
export function heardUntil(history: MeshHistory, since: number, until: number): number {
  const kinds = [...CUTTING, ...CLOGGING, 'pause']
  const strikes = history.strikes.filter(
    each => kinds.includes(each.fault) && overlaps(each, since, until, 0),
  )
  const jams = history.jams.filter(({ from, to }) => from <= until && to >= since)
  return Math.max(until, ...strikes.map(({ to }) => to + HEAL_MS), ...jams.map(({ to }) => to))
}

/** Only calendars differ under these faults: see calendars.ts. */
const PEACEFUL = ['old-zones']

/** There was any fault of nodes, links or views in the span. */
export function wasTroubled(history: MeshHistory, since: number, until: number): boolean {
  return (
    history.strikes.some(each => !PEACEFUL.includes(each.fault) && overlaps(each, since, until)) ||
    isIn(history.ends, since, until) ||
    isIn(history.starts, since, until) ||
    isIn(history.views, since, until)
  )
}

interface RepeatSpan {
  /** The node of the other attempt, or the one that answered the call. */
  readonly node: number
  readonly since: number
  /** From then on the end of the other attempt is on enough stores, so that a loss of the node is no excuse. */
  readonly settledAt: number
  /** The start that needs a reason. */
  readonly until: number
}

/** The reason why a run may have started although another attempt was under way or had ended; undefined if there is none. */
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
  // A node that takes over then may not find enough others that know.
  if (mostDown(history, since, until) >= SEVERAL) return 'several down'
  // A view change just before moved ranges: the new owner may not know all changes.
  if (isIn(history.views, since - HEAL_MS, settledAt)) return 'view change'
  return undefined
}

/** A process of the node ran at some time in the span. */
export function ranWithin(history: MeshHistory, node: number, since: number, until: number): boolean {
  return history.starts.some(start => {
    if (start.node !== node || start.at > until) return false
    const end = history.ends.find(each => each.node === node && each.at >= start.at)
    return end === undefined || end.at >= since
  })
}

/** The reason why two owners may not have known of each other in the span, regardless of other faults. */
export function reasonToBeApart(
  history: MeshHistory,
  since: number,
  until: number,
): 'partition' | 'pause' | undefined {
  if (wasCut(history, since, until)) return 'partition'
  const stood = history.strikes.some(each => each.fault === 'pause' && overlaps(each, since, until))
  return stood ? 'pause' : undefined
}

/** An owner may have reached too few others at that instant, and be unsure. */
export function wereSeveralDown(history: MeshHistory, at: number): boolean {
  return mostDown(history, at, at) >= SEVERAL
}

/** The most nodes that were down, stood still or had only just started at one instant of the span. */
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
