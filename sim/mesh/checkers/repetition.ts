/**
 * The reasons for a second start of a run. The promise: at-least-once runs twice only around a crash or a partition. So the
 * checker looks at the faults of two nodes: that of the other attempt, and the one that starts the run again. (A node
 * without a worker of its own sends its runs to those of others: it counts as the place of either attempt. The nodes of
 * further attempts may have handed out this one, too.) In the span from the hand-out of the other attempt to the start of
 * this one:
 *
 * - **worker loss**: the session of the worker with the attempt closed before its end can have been stored;
 * - **orderly stop**: its node was stopped before the attempt had ended, with less grace than it took (more on a busy
 *   machine). Runs that completed in time, or before, must not run again;
 * - **crash**: its process died before the completion can have been on enough stores (10 s, and as long as others were cut
 *   off or stood still), also if the run was on its way to a worker; or that of the node that starts it again had died so;
 * - **partition**: one of the two was cut off, or its messages were lost, or its links were too slow for answers, then or up
 *   to 15 s before, as a node that was cut off has old knowledge until it has caught up;
 * - **pause**: the first stood still, likewise, or the second, with the run that was due before: a node that wakes up asks
 *   the others;
 * - **held for away**: one of the two ran, and was held for away or gone, then or up to 15 s before. For the mesh that is a
 *   partition; the checker of false alarms asks whether there was a reason for it;
 * - **out of reach**: one of the two had started less than 10 s before, and the other's machine was busy: a starting node
 *   waits 5 s for nodes that it can't connect with, as after a power cut they may never come;
 * - **several down**: two or more nodes were down, standing still or cut off at one time, so a node that takes over may not
 *   have found enough others that knew.
 *
 * There are no other reasons: no view change by joining, leaving, starting or stopping nodes, no slow disk, no busy machine.
 */

import { UNDER_WAY_MS } from '../../checkers/story.ts'
import type { Attempt } from '../../history.ts'
import type { MeshHistory } from '../history.ts'
import { hasCompleted } from './task-story.ts'
import { busyMs, HEAL_MS, heardUntil, mostDown, SEVERAL, wasBusy, wasCutOff, wasTooFar } from './trouble.ts'

/** This long after its end a completion is on enough stores, if these can be reached, ms. */
const KEPT_MS = 10_000
/** An owner that is unsure for want of others has started at most this long ago, ms. */
const STARTED_MS = 10_000
/** The longest time in which a run that was offered to other nodes is on its way, ms. */
export const HANDED_MS = 1000

/**
 * The reason why `again` started although `before` had completed, or was under way; undefined if there is none. `others`:
 * further attempts of the run, up to then.
 */
export function reasonForBoth(
  history: MeshHistory,
  before: Attempt,
  again: Attempt,
  others: readonly Attempt[] = [],
): string | undefined {
  const since = before.receivedAt
  const until = again.startedAt
  const endedAt = hasCompleted(before) ? (before.endedAt as number) : Number.POSITIVE_INFINITY
  const keptAt = Math.min(until, keptBy(history, endedAt))
  const places = placesOf(history, before)
  const pair = [...places, ...placesOf(history, again), ...others.map(({ client }) => client)]
  const isHere = ({ at, node }: { readonly at: number; readonly node: number }): boolean =>
    places.includes(node) && at >= since && at <= keptAt
  if (history.tasks?.workerLosses.some(each => isHere(each) && each.at <= endedAt + UNDER_WAY_MS))
    return 'worker loss'
  if (wasStopped(history, before, places, endedAt, until)) return 'orderly stop'
  // Runs that it had handed out a moment before reached the worker without it.
  const isDead = ({ at, node }: { readonly at: number; readonly node: number }): boolean =>
    (places.includes(node) && at >= since - wayMs(history, before, node) && at <= keptAt) ||
    (node === again.client && at >= until - wayMs(history, again, node) && at <= until)
  if (history.ends.some(each => each.isOrderly !== true && isDead(each))) return 'crash'
  if (pair.some(node => wasApart(history, node, since, until))) return 'partition'
  if (history.strikes.some(each => stoodStill(history, each, places, again, since, until))) return 'pause'
  if (history.alarms.some(each => isMistaken(history, each, pair, since, until))) return 'held for away'
  if (pair.some(node => wasOutOfReach(history, node, pair, until))) return 'out of reach'
  if (mostDown(history, since, until) >= SEVERAL) return 'several down'
  return undefined
}

/**
 * The reason why two of the nodes may have had the same run at once without knowing of each other; undefined if there is none. What one of
 * them had committed before is known to the next owner, unless too many stores were away.
 */
export function reasonForTwo(
  history: MeshHistory,
  nodes: readonly number[],
  since: number,
  until: number,
): string | undefined {
  if (nodes.some(node => wasApart(history, node, since, until))) return 'partition'
  const stood = history.strikes.some(
    ({ fault, nodes: stopped, from, to }) =>
      fault === 'pause' &&
      from <= until &&
      to + HEAL_MS >= since &&
      stopped.some(node => nodes.includes(node)),
  )
  if (stood) return 'pause'
  if (history.alarms.some(each => isMistaken(history, each, nodes, since, until))) return 'held for away'
  if (nodes.some(node => wasOutOfReach(history, node, nodes, until))) return 'out of reach'
  return mostDown(history, since, until) >= SEVERAL ? 'several down' : undefined
}

/** The nodes that owned the range at some time of the span. */
export function ownersOf(history: MeshHistory, range: number, since: number, until: number): number[] {
  const owners = new Set<number>()
  const nodes = new Set(history.acting.filter(each => each.range === range).map(({ node }) => node))
  for (const node of nodes) {
    const changes = history.acting.filter(
      each => each.range === range && each.node === node && each.at <= until,
    )
    if (changes.some(({ at }) => at >= since) || changes.at(-1)?.acts === true) owners.add(node)
  }
  return [...owners]
}

/** It was cut off, or its links were too slow. On a busy machine the reconnection takes longer, too. */
function wasApart(history: MeshHistory, node: number, since: number, until: number): boolean {
  const cutSince = since - 2 * busyMs(history, node, since - HEAL_MS, since)
  return wasCutOff(history, node, cutSince, until) || wasTooFar(history, node, since, until)
}

/** From then on a completion is on enough stores. */
export function keptBy(history: MeshHistory, endedAt: number): number {
  return heardUntil(history, endedAt, endedAt + KEPT_MS)
}

/** Its node, and each node without a worker at the hand-out. */
function placesOf(history: MeshHistory, { client, receivedAt }: Attempt): number[] {
  const without = history.strikes.filter(
    ({ fault, from, to }) => fault === 'worker-loss' && from <= receivedAt && to + HANDED_MS >= receivedAt,
  )
  return [client, ...without.flatMap(({ nodes }) => nodes)]
}

/** The time in which the run may have been on its way from that node to its worker; more on a busy machine. */
function wayMs(history: MeshHistory, { client, receivedAt }: Attempt, node: number): number {
  return busyMs(history, client, receivedAt, receivedAt) + (node === client ? UNDER_WAY_MS : HANDED_MS)
}

/** Its node was stopping while it ran, and it had not ended when the grace was over. */
function wasStopped(
  history: MeshHistory,
  before: Attempt,
  places: readonly number[],
  endedAt: number,
  until: number,
): boolean {
  return history.stops.some(({ at, node, graceMs }) => {
    const lateMs = UNDER_WAY_MS + busyMs(history, node, before.receivedAt, until)
    const handedAt = before.receivedAt - Math.max(lateMs, wayMs(history, before, node))
    if (!places.includes(node) || at < handedAt || at > until) return false
    return endedAt + 2 * lateMs >= at + graceMs && until >= at + graceMs
  })
}

/**
 * The node of the first attempt stood still; or that of the second, with the run that was due before. Others start runs that
 * are due meanwhile, and a node that wakes up asks them first.
 */
function stoodStill(
  history: MeshHistory,
  { fault, nodes, from, to }: MeshHistory['strikes'][number],
  places: readonly number[],
  again: Attempt,
  since: number,
  until: number,
): boolean {
  if (fault !== 'pause' || from > until || to + HEAL_MS < since) return false
  if (nodes.some(each => places.includes(each))) return true
  return nodes.includes(again.client) && (history.tasks?.atOf(again.instant) ?? 0) <= from + UNDER_WAY_MS
}

function isPauseOf({ fault, nodes }: MeshHistory['strikes'][number], node: number): boolean {
  return fault === 'pause' && nodes.includes(node)
}

/** One of the nodes was held for away while its process ran, did not stand still, and was not stopping. */
export function isMistaken(
  history: MeshHistory,
  { at, node, about }: MeshHistory['alarms'][number],
  pair: readonly number[],
  since: number,
  until: number,
): boolean {
  if (!pair.includes(about) || at > until) return false
  if (history.strikes.some(each => isPauseOf(each, about) && each.from <= at && each.to >= at)) return false
  const ofNode = (each: { readonly at: number; readonly node: number }): boolean =>
    each.node === about && each.at <= at
  const start = history.starts.findLast(ofNode)
  if (start === undefined || history.ends.some(each => ofNode(each) && each.at >= start.at)) return false
  const liveAgain = history.views.find(
    ({ node: by, at: later, view }) =>
      by === node &&
      later > at &&
      view.stores.some(
        ({ store, boot, state }) => store === start.store && boot === start.boot && state === 'live',
      ),
  )
  // If packets are lost the reconnection takes long.
  if (at < since - HEAL_MS && liveAgain !== undefined && liveAgain.at < since - HEAL_MS) return false
  // It was about to stop, and may have announced that; if it was live again it had not.
  return liveAgain !== undefined || !history.stops.some(each => ofNode(each) && each.at >= start.at)
}

/** It had just started, and could connect with none of them in time. */
function wasOutOfReach(history: MeshHistory, node: number, pair: readonly number[], until: number): boolean {
  const start = history.starts.findLast(each => each.node === node && each.at <= until)
  if (start === undefined || until - start.at > STARTED_MS) return false
  return pair.some(other => other !== node && wasBusy(history, other, start.at, until))
}
