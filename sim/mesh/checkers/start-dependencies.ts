/** Finds the faults that can delay the start of a run. A fault counts only if the run had to wait for an affected node. */

import { rangeOf } from '../../../src/lib/hash.ts'
import { ADMISSION_WAIT_MS_MAX } from '../../../src/protocols/membership/admission-order.ts'
import type { ViewMember } from '../../../src/protocols/membership/view.ts'
import type { Attempt } from '../../history.ts'
import { RANGES } from '../engine-node.ts'
import type { InjectedFault, MeshHistory } from '../history.ts'
import type { MeshTaskLog } from '../tasks/mesh-op.ts'
import { ownersOf } from './duplicate-causes.ts'
import { faultsAffecting, overlaps, replicasOf, wasNodeRunning } from './fault-queries.ts'

/** A node has executed or rejected a call within this time. */
const CALL_DEADLINE_MS = 30_000
const DISK_LOSS_FAULTS = ['wipe', 'lone-wipe']

/** The time from a run's due time until its start. */
interface Wait {
  readonly history: MeshHistory
  readonly since: number
  readonly until: number
}

/** A replica's node, and when that node lost the replica's disk, if it did. */
interface Replica {
  readonly node: number
  readonly lostAt: number | undefined
  /** Whether the owner's view lists the replica as live. */
  readonly isLive: boolean
}

export function faultsDelaying(
  history: MeshHistory,
  { id, ops, parent }: MeshTaskLog,
  first: Attempt,
  due: number,
  needsMajority: boolean,
): InjectedFault[] {
  const wait = { history, since: due, until: first.startedAt }
  const range = rangeOf(id, RANGES)
  // The owner executes a call only while it can reach a write quorum, and a majority of the voters.
  const gateways = ops
    .filter(({ method }) => method !== 'cancel' && method !== 'pause')
    .filter(({ sentAt, ackAt }) => sentAt <= wait.until && (ackAt === undefined || ackAt > due))
    .filter(({ sends }) => sends.some(({ at }) => at <= wait.until && at >= due - CALL_DEADLINE_MS))
    .flatMap(({ sends }) => sends.filter(({ at }) => at <= wait.until).map(({ node }) => node))
  // A follow-up is delivered only after a write quorum has the parent's completion.
  const parents = (parent?.attempts ?? []).filter(({ startedAt }) => startedAt <= wait.until)
  return [
    ...faultsOfAttempt(wait, first),
    // The `minority` checker forbids a start by an owner that lacks a majority.
    ...(needsMajority ? faultsOfVoters(wait, range) : []),
    ...(gateways.length === 0
      ? []
      : [...faultsOfEngines(wait, gateways), ...faultsOfQuorum(wait, range), ...faultsOfVoters(wait, range)]),
    ...parents.flatMap(each => [
      ...faultsOfAttempt(wait, each),
      ...faultsOfQuorum(wait, rangeOf(each.story.id, RANGES)),
    ]),
  ]
}

/** An at-least-once run needs its owner and its worker. A strict run also needs the replicas and the Raft leader. */
function faultsOfAttempt(wait: Wait, { story, client, fence }: Attempt): InjectedFault[] {
  const { history, since, until } = wait
  const range = rangeOf(story.id, RANGES)
  const nodes =
    fence === undefined
      ? [client, ...ownersOf(history, range, since, until)]
      : history.starts.map(({ node }) => node)
  const faults = faultsAffecting(history, nodes, since, until)
  const lostVotes = fence === undefined ? [] : faults.flatMap(each => diskLossesProlongedBy(history, each))
  return [...faults, ...lostVotes, ...slowLinksInFlight(wait, nodes), ...faultsOfTakeover(wait, range)]
}

/** A slow link blocks its connections until the frames that were sent over it have arrived, even after the fault has ended. */
function slowLinksInFlight({ history, since, until }: Wait, nodes: readonly number[]): InjectedFault[] {
  return history.congestionPeriods.flatMap(({ from, to }) =>
    from > until || to < since
      ? []
      : faultsAffecting(history, nodes, from, until)
          .filter(each => each.fault === 'slow-links' && overlaps(each, from, until, 0))
          .map(each => ({ ...each, to: Math.max(each.to, to) })),
  )
}

/** A voter that has lost its disk cannot be replaced while a second voter is stopped. Its loss lasts as long as that outage. */
function diskLossesProlongedBy(history: MeshHistory, outage: InjectedFault): InjectedFault[] {
  const stops = history.ends.filter(
    ({ node, at }) => outage.nodes.includes(node) && overlaps(outage, at, at, 0),
  )
  return history.injectedFaults.filter(
    loss =>
      DISK_LOSS_FAULTS.includes(loss.fault) &&
      stops.some(({ node, at }) => !loss.nodes.includes(node) && overlaps(loss, at, outage.to)),
  )
}

/** A takeover needs the previous owner, a quorum, and the successor, which is the first live replica. */
function faultsOfTakeover(wait: Wait, range: number): InjectedFault[] {
  const changes = wait.history.ownershipChanges.filter(each => each.range === range && each.at <= wait.until)
  if (!changes.some(({ at, acts }) => acts && at >= wait.since)) return []
  const previous = changes.filter(({ at, acts }) => acts && at < wait.since).slice(-1)
  // Each successor since the range's release may have become its owner, and must say that it has not.
  const last = changes.findLast(({ at }) => at < wait.since)
  const since = last?.acts === false ? last.at : wait.since
  // A new node waits only for a limited time for an unreachable member of an unreplicated mesh. The join can then move a
  // range to that member.
  const outlastedJoin = ({ node }: Replica): boolean =>
    !wasNodeRunning(wait.history, node, since - ADMISSION_WAIT_MS_MAX, since)
  const successors = replicaSetsOf({ ...wait, since }, range).flatMap(
    ({ replicas }) =>
      replicas.find(each => each.isLive || (replicas.length === 1 && outlastedJoin(each))) ?? [],
  )
  const needed = [...previous, ...successors].map(({ node }) => node)
  return [...faultsOfEngines(wait, needed), ...faultsOfQuorum(wait, range)]
}

/** Returns the faults of the range's replicas at the moments when the unaffected replicas were too few for a quorum. */
function faultsOfQuorum(wait: Wait, range: number): InjectedFault[] {
  const { history, since, until } = wait
  const moments = [
    since,
    ...history.injectedFaults.flatMap(({ from }) => (from > since && from <= until ? from : [])),
  ]
  return replicaSetsOf(wait, range).flatMap(({ replicas, quorum }) =>
    moments.flatMap(moment => {
      const faults = replicas.map(({ node, lostAt = moment }) => {
        // A member without a disk stays in the roster, so its fault never ends.
        const at = Math.min(moment, lostAt)
        return faultsOfEngines({ history, since: at, until: at }, [node])
      })
      const healthyCount = faults.filter(({ length }) => length === 0).length
      return healthyCount < quorum ? faults.flat() : []
    }),
  )
}

/** Returns the faults of the voters at the moments when a fault left the range's owner without a majority of them. */
function faultsOfVoters({ history, since, until }: Wait, range: number): InjectedFault[] {
  const owners = ownersOf(history, range, since, until)
  return history.voterSets.flatMap(({ at, node, voters }) => {
    if (at > until || !owners.includes(node)) return []
    const moment = Math.max(at, since)
    const faults = voters.map(voter =>
      faultsOfEngines({ history, since: moment, until: moment }, [voter]).filter(({ from }) => from <= at),
    )
    return 2 * faults.filter(({ length }) => length === 0).length > voters.length ? [] : faults.flat()
  })
}

function faultsOfEngines({ history, since, until }: Wait, nodes: readonly number[]): InjectedFault[] {
  return faultsAffecting(history, nodes, since, until).filter(({ fault }) => fault !== 'worker-loss')
}

/** Returns the range's replicas in each view that one of its owners had during the wait. */
function replicaSetsOf(
  { history, since, until }: Wait,
  range: number,
): Array<{ readonly replicas: Replica[]; readonly quorum: number }> {
  const starts = history.starts.filter(({ at }) => at <= until)
  const toReplica = ({ store, state }: ViewMember): Replica[] => {
    const start = starts.findLast(each => each.store === store)
    if (start === undefined) return []
    const { node, at } = start
    return [
      { node, isLive: state === 'live', lostAt: starts.find(each => each.node === node && each.at > at)?.at },
    ]
  }
  return ownersOf(history, range, since, until).flatMap(owner => {
    const views = history.views.filter(({ node, at }) => node === owner && at <= until)
    return views
      .filter((_, i) => (views[i + 1]?.at ?? until) >= since)
      .map(({ view }) => {
        const size = Math.min(view.replicas, view.stores.length)
        const listed = replicasOf(view, range)
        // A gone member leaves the replica set, but still counts towards the quorum if no member can replace it.
        const unreplaced =
          listed.length < size ? view.stores.filter(({ store }) => !listed.includes(store)) : []
        const stores = [
          ...listed.flatMap(id => view.stores.filter(({ store }) => store === id)),
          ...unreplaced,
        ]
        return { replicas: stores.flatMap(toReplica), quorum: Math.floor(size / 2) + 1 }
      })
  })
}
