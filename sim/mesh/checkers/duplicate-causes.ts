/**
 * Finds the fault that explains a duplicate start. An at-least-once run may execute twice only around a crash or
 * partition, so this module examines the nodes of both attempts. It also includes nodes without a worker, which forward
 * their runs, and the nodes of the run's other attempts. These faults qualify between the dispatch of the first attempt
 * and the start of the second:
 *
 * - **worker loss**: the first worker disconnected before its outcome could be stored.
 * - **orderly stop**: the first node shut down, and the attempt outlasted the grace period (allowing for an overloaded
 *   machine). An attempt that completed in time must not be repeated.
 * - **crash**: the first node died before the completion had to be replicated (10 s, extended by partitions and
 *   pauses). This includes either node dying while the run was in transit to its worker.
 * - **partition**: either node was partitioned, lost messages or had links that were too slow. This counts for another
 *   15 s, because the node has stale data until it catches up.
 * - **pause**: the first node was paused, with the same 15 s margin. A pause of the second node counts only if the run
 *   was due before it, because a resumed node first queries its peers. It also counts if the second start belongs to an
 *   earlier attempt, which waited in the paused node's socket.
 * - **held for away**: either node was declared away or gone while running, with the same margin. That is equivalent to
 *   a partition. The false-alarm checker verifies that it had a cause.
 * - **out of reach**: one node started less than 10 s earlier, and the other's machine was overloaded. A starting node
 *   waits only 5 s for unreachable peers, because they may never return after a power failure.
 * - **several down**: two or more replicas of the task were unavailable together, so a new owner may not have reached a quorum.
 *
 * Nothing else qualifies. In particular, joins, departures, restarts, slow disks and overload alone do not.
 */

import { rangeOf } from '../../../src/lib/hash.ts'
import { IN_FLIGHT_MS } from '../../checkers/task-log.ts'
import type { Attempt } from '../../history.ts'
import { RANGES } from '../engine-node.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshTaskLog } from '../tasks/mesh-op.ts'
import {
  CATCH_UP_MS,
  hadSlowLinks,
  latestDeliveryAt,
  overloadDelayMs,
  wasOverloaded,
  wasPartitioned,
  wasPaused,
  wereSeparated,
  wereSeveralDown,
} from './fault-queries.ts'
import { nodesOfTask, type TaskScope } from './task-faults.ts'
import { hasCompleted, scopeOf } from './task-log.ts'

/** Time within which a completion reaches a write quorum, if the replicas are reachable. */
const REPLICATION_MS_MAX = 10_000
/** A node may act without reaching its peers for at most this long after it starts. */
const STARTUP_WINDOW_MS = 10_000
/** Maximum transit time of a run that is forwarded to another node's worker. */
export const FORWARDING_MS_MAX = 1000

/** Where and when a worker received an attempt. */
type Delivery = Pick<Attempt, 'client' | 'receivedAt'>

/**
 * Returns the fault that explains why `again` started although `before` had completed or was running, or undefined.
 * `others` are the run's other earlier attempts.
 */
export function explainDuplicate(
  history: MeshHistory,
  before: Attempt,
  again: Attempt,
  others: readonly Attempt[] = [],
): string | undefined {
  const since = before.receivedAt
  const until = again.startedAt
  const endedAt = hasCompleted(before) ? (before.endedAt as number) : Number.POSITIVE_INFINITY
  const replicatedAt = Math.min(
    until,
    replicationDeadline(history, scopeOf(before.story as MeshTaskLog), endedAt),
  )
  const dispatchers = possibleDispatchers(history, before)
  const involvedNodes = [
    ...dispatchers,
    ...possibleDispatchers(history, again),
    ...others.map(({ client }) => client),
  ]
  const interruption = explainInterruption(history, before, endedAt, until)
  if (interruption !== undefined) return interruption
  // A run that was dispatched just before a crash can still reach its worker.
  const isDead = ({ at, node }: { readonly at: number; readonly node: number }): boolean =>
    (dispatchers.includes(node) && at >= since - transitMs(history, before, node) && at <= replicatedAt) ||
    (node === again.client && at >= until - transitMs(history, again, node) && at <= until)
  if (history.ends.some(each => each.isOrderly !== true && isDead(each))) return 'crash'
  if (involvedNodes.some(node => wasUnreachable(history, node, since, until))) return 'partition'
  if (
    history.injectedFaults.some(each => isExplainedByPause(history, each, dispatchers, again, since, until))
  )
    return 'pause'
  if (again.attempt < before.attempt && wasDeliveredAfterPause(history, again, since)) return 'pause'
  if (history.alarms.some(each => wasWronglyDeclaredAway(history, each, involvedNodes, since, until)))
    return 'held for away'
  if (involvedNodes.some(node => mayHaveMissedPeerAtStartup(history, node, involvedNodes, until)))
    return 'out of reach'
  if (wereSeveralDown(history, since, until, rangeOf(before.story.id, RANGES))) return 'several down'
  return undefined
}

/** Returns why an attempt that completed at `endedAt` was interrupted before `until`, although its node did not crash. */
export function explainInterruption(
  history: MeshHistory,
  attempt: Delivery,
  endedAt: number,
  until: number,
): string | undefined {
  const dispatchers = possibleDispatchers(history, attempt)
  const isDuring = ({ at, node }: { readonly at: number; readonly node: number }): boolean =>
    dispatchers.includes(node) && at >= attempt.receivedAt && at <= Math.min(until, endedAt + IN_FLIGHT_MS)
  if (history.tasks?.workerLosses.some(isDuring)) return 'worker loss'
  return outlastedShutdownGrace(history, attempt, dispatchers, endedAt, until) ? 'orderly stop' : undefined
}

/**
 * Returns the fault that may have let two of the nodes run the same task independently, or undefined. A single crash
 * does not qualify, because the next owner receives all committed changes. Omit `tasks` only for state that every node
 * stores.
 */
export function explainSplitBrain(
  history: MeshHistory,
  nodes: readonly number[],
  since: number,
  until: number,
  tasks?: readonly string[],
): string | undefined {
  if (nodes.some(node => wasUnreachable(history, node, since, until))) return 'partition'
  if (nodes.some(node => wasPaused(history, node, since, until))) return 'pause'
  if (history.alarms.some(each => wasWronglyDeclaredAway(history, each, nodes, since, until)))
    return 'held for away'
  if (nodes.some(node => mayHaveMissedPeerAtStartup(history, node, nodes, until))) return 'out of reach'
  const ranges = tasks?.map(id => rangeOf(id, RANGES)) ?? [undefined]
  return ranges.some(range => wereSeveralDown(history, since, until, range)) ? 'several down' : undefined
}

/** A change of a task, such as a call or an attempt's outcome, and a later action that ignored the change. */
interface IgnoredChange {
  readonly task: string
  /** The node that received the call or ran the attempt. */
  readonly origin: number
  readonly since: number
  /** When the change must have been replicated. The loss of a node after this time explains nothing. */
  readonly settledAt: number
  /** The nodes that may have acted without the change. */
  readonly acting: readonly number[]
  readonly until: number
}

/**
 * Returns the fault that explains why a node acted without a change, or undefined. The fault must have affected a node
 * that had the change, or a node that acted. A graceful shutdown or a view change explains nothing.
 */
export function explainIgnoredChange(
  history: MeshHistory,
  { task, origin, since, settledAt, acting, until }: IgnoredChange,
): string | undefined {
  const range = rangeOf(task, RANGES)
  const informed = [origin, ...ownersOf(history, range, since, settledAt)]
  const involved = [...informed, ...acting]
  const hasCrashed = ({ node, at, isOrderly }: MeshHistory['ends'][number]): boolean =>
    isOrderly !== true && informed.includes(node) && at >= since - FORWARDING_MS_MAX && at <= settledAt
  if (history.ends.some(hasCrashed)) return 'crash'
  if (wereSeparated(history, informed, acting, since, until)) return 'partition'
  if (involved.some(node => hadSlowLinks(history, node, since, until))) return 'partition'
  if (involved.some(node => wasPaused(history, node, since, until))) return 'pause'
  if (history.alarms.some(each => wasWronglyDeclaredAway(history, each, involved, since, until)))
    return 'held for away'
  if (acting.some(node => mayHaveMissedPeerAtStartup(history, node, involved, until))) return 'out of reach'
  return wereSeveralDown(history, since, until, range) ? 'several down' : undefined
}

/** Returns the nodes that owned the range at any time in the interval. */
export function ownersOf(history: MeshHistory, range: number, since: number, until: number): number[] {
  const owners = new Set<number>()
  const nodes = new Set(history.ownershipChanges.filter(each => each.range === range).map(({ node }) => node))
  for (const node of nodes) {
    const changes = history.ownershipChanges.filter(
      each => each.range === range && each.node === node && each.at <= until,
    )
    if (changes.some(({ at }) => at >= since) || changes.at(-1)?.acts === true) owners.add(node)
  }
  return [...owners]
}

/** Whether the node was partitioned or its links were too slow. An overloaded machine gets more time to reconnect. */
function wasUnreachable(history: MeshHistory, node: number, since: number, until: number): boolean {
  const cutSince = since - 2 * overloadDelayMs(history, node, since - CATCH_UP_MS, since)
  return wasPartitioned(history, node, cutSince, until) || hadSlowLinks(history, node, since, until)
}

/** Returns the time by which a completion must have reached a write quorum. */
export function replicationDeadline(history: MeshHistory, task: TaskScope, endedAt: number): number {
  const until = endedAt + REPLICATION_MS_MAX
  return latestDeliveryAt(history, nodesOfTask(history, task, endedAt, until), endedAt, until)
}

/**
 * Whether a step's result may have been lost before it was replicated. Only the step's worker and the task's owners have
 * such a result. A shutdown counts only if its grace period has expired.
 */
export function mayHaveLostStepResult(
  history: MeshHistory,
  task: TaskScope,
  { node, since, endedAt }: { readonly node: number; readonly since: number; readonly endedAt: number },
): boolean {
  const isAbrupt = ({ node, at, isOrderly }: MeshHistory['ends'][number]): boolean => {
    const stop = history.stops.findLast(each => each.node === node && each.at <= at)
    return isOrderly !== true || stop === undefined || at >= stop.at + stop.graceMs
  }
  const [from, until] = [since - FORWARDING_MS_MAX, replicationDeadline(history, task, endedAt)]
  const holders = [node, ...ownersOf(history, rangeOf(task.id, RANGES), from, endedAt)]
  return [...history.ends.filter(isAbrupt), ...(history.tasks?.workerLosses ?? [])].some(
    loss => holders.includes(loss.node) && loss.at >= from && loss.at <= until,
  )
}

/** Returns the attempt's node, and every node that had no worker and so may have forwarded the attempt. */
export function possibleDispatchers(history: MeshHistory, { client, receivedAt }: Delivery): number[] {
  const without = history.injectedFaults.filter(
    ({ fault, from, to }) =>
      fault === 'worker-loss' && from <= receivedAt && to + FORWARDING_MS_MAX >= receivedAt,
  )
  return [client, ...without.flatMap(({ nodes }) => nodes)]
}

/** Returns the maximum transit time from `node` to the attempt's worker, including delays from overload. */
function transitMs(history: MeshHistory, { client, receivedAt }: Delivery, node: number): number {
  return (
    overloadDelayMs(history, client, receivedAt, receivedAt) +
    (node === client ? IN_FLIGHT_MS : FORWARDING_MS_MAX)
  )
}

/** Whether a graceful shutdown's grace period expired while the attempt was running. */
function outlastedShutdownGrace(
  history: MeshHistory,
  before: Delivery,
  dispatchers: readonly number[],
  endedAt: number,
  until: number,
): boolean {
  return history.stops.some(({ at, node, graceMs }) => {
    const lateMs = IN_FLIGHT_MS + overloadDelayMs(history, node, before.receivedAt, until)
    const dispatchedAt = before.receivedAt - Math.max(lateMs, transitMs(history, before, node))
    if (!dispatchers.includes(node) || at < dispatchedAt || at > until) return false
    return endedAt + 2 * lateMs >= at + graceMs && until >= at + graceMs
  })
}

/**
 * Whether the fault paused the first attempt's node, or paused the second attempt's node after the run was due. A run
 * that becomes due during a pause does not qualify, because a resumed node first queries its peers.
 */
function isExplainedByPause(
  history: MeshHistory,
  { fault, nodes, from, to }: MeshHistory['injectedFaults'][number],
  dispatchers: readonly number[],
  again: Attempt,
  since: number,
  until: number,
): boolean {
  if (fault !== 'pause' || from > until || to + CATCH_UP_MS < since) return false
  if (nodes.some(each => dispatchers.includes(each))) return true
  return (
    nodes.includes(again.client) && (history.tasks?.toMonotonic(again.instant) ?? 0) <= from + IN_FLIGHT_MS
  )
}

/** Whether the attempt reached its worker at the end of a pause that began before `since`. */
function wasDeliveredAfterPause(
  history: MeshHistory,
  { client, receivedAt }: Delivery,
  since: number,
): boolean {
  return history.injectedFaults.some(
    each =>
      isPauseOf(each, client) && each.from <= since && Math.abs(receivedAt - each.to) <= FORWARDING_MS_MAX,
  )
}

function isPauseOf({ fault, nodes }: MeshHistory['injectedFaults'][number], node: number): boolean {
  return fault === 'pause' && nodes.includes(node)
}

/** Whether the alarm declared one of the nodes unreachable although it was running, and neither paused nor stopping. */
export function wasWronglyDeclaredAway(
  history: MeshHistory,
  { at, node, about }: MeshHistory['alarms'][number],
  involvedNodes: readonly number[],
  since: number,
  until: number,
): boolean {
  if (!involvedNodes.includes(about) || at > until) return false
  if (history.injectedFaults.some(each => isPauseOf(each, about) && each.from <= at && each.to >= at))
    return false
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
  // Measure from when the node was seen live again, because reconnecting is slow under packet loss.
  if (at < since - CATCH_UP_MS && liveAgain !== undefined && liveAgain.at < since - CATCH_UP_MS) return false
  // A stopping node may have announced its own departure, unless it was later seen live again.
  return liveAgain !== undefined || !history.stops.some(each => ofNode(each) && each.at >= start.at)
}

/** Whether the node had just started, and may have timed out connecting to an overloaded peer. */
function mayHaveMissedPeerAtStartup(
  history: MeshHistory,
  node: number,
  involvedNodes: readonly number[],
  until: number,
): boolean {
  const start = history.starts.findLast(each => each.node === node && each.at <= until)
  if (start === undefined || until - start.at > STARTUP_WINDOW_MS) return false
  return involvedNodes.some(other => other !== node && wasOverloaded(history, other, start.at, until))
}
