/**
 * Checks that ranges converge in bounded time after the faults end and the views settle. Each range must have exactly
 * one owner, and all its replicas must have equal records. In rush mixes, this must happen while calls continue. By the
 * end, former replicas must have deleted their records.
 *
 * Exception: a task's runs and due time may differ while a run waits for a permit or is quarantined after a crash.
 */

import { RECENT_DOTS } from '../../../src/engine/store/record-dots.ts'
import type { Inspection } from '../tasks/task-history.ts'
import type { MeshChecker } from './checker.ts'

export const convergenceChecker: MeshChecker = {
  name: 'convergence',
  check({ tasks }, _plan, fail) {
    if (tasks === undefined || tasks.inspections.length === 0) return
    for (const [, why] of tasks.laggingRanges)
      fail(`no convergence in time under load, although the views agreed: ${why}`, 'liveness')
    // Recurring tasks keep running, so a change may be in flight during the final inspection.
    const inTheEnd = findUnconvergedRanges(tasks.inspections, true)
    const stillDiverged = findUnconvergedRanges(
      tasks.inspections,
      false,
      tasks.flow?.waitingIn(tasks.inspections),
    )
    for (const [range, why] of tasks.unconvergedRanges) {
      const later = stillDiverged.has(range) ? 'still diverged' : 'converged later'
      fail(
        `no convergence in time after the views settled (${later}): ${why}`,
        stillDiverged.has(range) ? 'safety' : 'liveness',
      )
    }
    for (const [range, why] of inTheEnd)
      if (!tasks.unconvergedRanges.has(range)) fail(`in the final state, ${why}`)
  },
}

const NO_TASK_IDS: ReadonlySet<string> = new Set()

/**
 * Returns the ranges that have not converged, each with a reason. With `isEnd`, it checks that non-replicas have no
 * records instead of comparing the replicas. The runs of tasks in `waiting` may differ.
 */
export function findUnconvergedRanges(
  inspections: readonly Inspection[],
  isEnd = false,
  waiting = NO_TASK_IDS,
): Map<number, string> {
  const ranges = new Map<number, Inspection[]>()
  for (const each of inspections) {
    const known = ranges.get(each.range)
    if (known === undefined) ranges.set(each.range, [each])
    else known.push(each)
  }
  const found = new Map<number, string>()
  for (const [range, each] of ranges) {
    const why = describeDivergence(each, isEnd, waiting)
    if (why !== undefined) found.set(range, `range ${range}: ${why}`)
  }
  return found
}

function describeDivergence(
  stores: readonly Inspection[],
  isEnd: boolean,
  waiting: ReadonlySet<string>,
): string | undefined {
  const owners = stores.filter(({ owns }) => owns)
  if (owners.length !== 1) {
    return owners.length === 0 ? 'no node owns it' : `it has several owners: ${formatNodeNames(owners)}`
  }
  const left = stores.filter(({ isListed, records }) => !isListed && records.size > 0)
  if (isEnd && left.length > 0) return `${formatNodeNames(left)} are not replicas, but still have records`
  const listed = stores.filter(({ isListed }) => isListed)
  if (listed.length === 0) return 'it has no replicas'
  if (!owners.every(({ isListed }) => isListed))
    return `${formatNodeNames(owners)} owns it, but is not a replica`
  if (isEnd) return undefined
  const later = owners[0]?.waiting ?? NO_TASK_IDS
  const stateOf = ({ records, versions }: Inspection, id: string): string | undefined =>
    (waiting.has(id) || later.has(id) ? versions : records).get(id)
  const first = listed[0] as Inspection
  for (const other of listed.slice(1)) {
    const ids = new Set([...first.records.keys(), ...other.records.keys()])
    const differing = [...ids].filter(id => stateOf(first, id) !== stateOf(other, id))
    if (differing.length === 0) continue
    const id = differing[0] as string
    return `n${first.node} and n${other.node} differ in ${differing.length} records, for example ${id}:\n      ${stateOf(first, id) ?? 'not there'}\n      ${stateOf(other, id) ?? 'not there'}`
  }
  for (const id of first.dots.keys()) {
    const missing = describeMissingDot(id, listed)
    if (missing !== undefined) return missing
  }
  return undefined
}

/**
 * Compares the dots of a long-lived record. A replica may lack a dot only if the replica can have trimmed it: the
 * version vector covers the dot, and the actor is not among the record's latest writers.
 */
function describeMissingDot(id: string, replicas: readonly Inspection[]): string | undefined {
  const all = replicas.flatMap(({ dots }) => [...(dots.get(id) ?? [])])
  for (const { node, dots, vector } of replicas) {
    const own = new Map(dots.get(id))
    const recent = [...own.keys()].slice(-RECENT_DOTS)
    for (const [actor, n] of all) {
      const mayBeTrimmed = !recent.includes(actor) && (vector.get(actor) ?? 0) >= n
      if ((own.get(actor) ?? 0) < n && !mayBeTrimmed)
        return `the record ${id} on n${node} lacks change ${n} of actor ${actor}`
    }
  }
  return undefined
}

function formatNodeNames(stores: readonly Inspection[]): string {
  return stores.map(({ node }) => `n${node}`).join(' ')
}
