/**
 * Pure functions that check a partitioned mesh against its acknowledgements, handler invocations and disk contents.
 * mesh-partitions.ts runs the mesh.
 */

import { Placement } from '../../src/engine/mesh/ranges/placement/placement.ts'
import type { MeshView } from '../../src/model/task/views.ts'
import type { StoreListing } from '../support/store-listing.ts'
import type { Step } from './partition-scenarios.ts'

/** A task that the mesh acknowledged to a client. */
export interface Acknowledged {
  readonly id: string
  /** The time of the successful call. `at` is the time of its acknowledgement. */
  readonly calledAt: number
  readonly at: number
  /** The occurrences that must run. */
  readonly instants: readonly number[]
  /** The due time of a task that is due after the test. That task must remain scheduled. */
  readonly armedFor: number | undefined
}

/** An injected fault and its time span in epoch milliseconds. */
export interface Trouble extends Pick<Step, 'losses' | 'stopped' | 'restarted'> {
  readonly from: number
  readonly to: number
}

export interface Attempt {
  readonly key: string
  readonly task: string
  readonly node: number
  readonly due: number
  readonly startedAt: number
  endedAt: number | undefined
}

export interface Duplicates {
  /** Occurrences that completed more than once. */
  readonly runs: number
  /** Completions beyond the first of each. */
  readonly completions: number
  /** Number of duplicated occurrences that involve a suspended node, or two nodes with frame loss between them. */
  readonly acrossCut: number
  /**
   * Descriptions of the other duplicates during a fault. Both attempts may be on one node, because a new owner that has
   * not received the completion can dispatch the run there again.
   */
  readonly inTrouble: readonly string[]
  /** Descriptions of the duplicates that no fault explains. */
  readonly unexplained: readonly string[]
}

/** How long a fault's effects may outlast it, to allow for detection and convergence. */
const AFTERMATH_MS = 10_000

export function attemptsOf(story: string): Attempt[] {
  const attempts: Attempt[] = []
  const open = new Map<string, Attempt>()
  for (const line of story.split('\n')) {
    const [kind, key = '', task = '', node, at, due] = line.split(' ')
    if (kind === 'S') {
      const attempt = {
        key,
        task,
        node: Number(node),
        due: Number(due),
        startedAt: Number(at),
        endedAt: undefined,
      }
      attempts.push(attempt)
      open.set(`${key} ${node}`, attempt)
    }
    const ended = kind === 'E' ? open.get(`${key} ${node}`) : undefined
    if (ended !== undefined) ended.endedAt = Number(at)
  }
  return attempts
}

/**
 * Lists the acknowledged occurrences that no handler completed. For a recurring task, only occurrences after the call
 * count.
 */
export function missing(acknowledged: readonly Acknowledged[], attempts: readonly Attempt[]): string[] {
  const completed = new Set(
    attempts.filter(({ endedAt }) => endedAt !== undefined).map(({ task, due }) => `${task}@${due}`),
  )
  return acknowledged.flatMap(({ id, instants, calledAt, at }) =>
    instants
      .filter(instant => !completed.has(`${id}@${instant}`) && (instants.length === 1 || instant > calledAt))
      .map(
        instant => `${id}@${instant}, called for at ${calledAt} and acknowledged at ${at}, was not completed`,
      ),
  )
}

/** The ID suffix of at-most-once tasks. */
export const AT_MOST_ONCE = '-amo'

/** Lists the at-most-once runs that started again. No fault excuses this. */
export function startedAgain(attempts: readonly Attempt[]): string[] {
  const first = new Map<string, Attempt>()
  const again: string[] = []
  for (const attempt of attempts) {
    if (!attempt.task.endsWith(AT_MOST_ONCE)) continue
    const before = first.get(attempt.key)
    if (before === undefined) first.set(attempt.key, attempt)
    else
      again.push(
        `${attempt.key} is at-most-once, and started on ${before.node} at ${before.startedAt} and on ${attempt.node} at ${attempt.startedAt}`,
      )
  }
  return again
}

/**
 * Returns the sorted start delays of the occurrences between `from` and `to`. A delay counts from when the occurrence
 * was both due and acknowledged.
 */
export function latenessOf(
  acknowledged: readonly Acknowledged[],
  attempts: readonly Attempt[],
  from = Number.NEGATIVE_INFINITY,
  to = Number.POSITIVE_INFINITY,
): number[] {
  const started = new Map<string, number>()
  for (const { task, due, startedAt } of attempts) {
    const name = `${task}@${due}`
    started.set(name, Math.min(startedAt, started.get(name) ?? startedAt))
  }
  return acknowledged
    .flatMap(({ id, at, instants }) =>
      instants
        .filter(instant => instant >= from && instant < to)
        .map(instant => (started.get(`${id}@${instant}`) ?? instant) - Math.max(instant, at)),
    )
    .map(ms => Math.max(0, ms))
    .sort((a, b) => a - b)
}

export function early(attempts: readonly Attempt[]): string[] {
  return attempts
    .filter(({ due, startedAt }) => startedAt < due)
    .map(({ key, due, startedAt }) => `${key} started ${due - startedAt} ms early`)
}

export function duplicatesOf(attempts: readonly Attempt[], troubles: readonly Trouble[]): Duplicates {
  const byKey = new Map<string, Attempt[]>()
  for (const attempt of attempts)
    if (attempt.endedAt !== undefined) byKey.set(attempt.key, [...(byKey.get(attempt.key) ?? []), attempt])
  const twice = [...byKey.values()].filter(({ length }) => length > 1)
  let acrossCut = 0
  const inTrouble: string[] = []
  const unexplained: string[] = []
  for (const each of twice) {
    const from = Math.min(...each.map(({ startedAt }) => startedAt))
    const to = Math.max(...each.map(({ endedAt = 0 }) => endedAt))
    const meanwhile = troubles.filter(trouble => trouble.from < to && trouble.to + AFTERMATH_MS > from)
    const nodes = [...new Set(each.map(({ node }) => node))]
    if (meanwhile.some(trouble => isBetween(trouble, nodes))) acrossCut++
    else {
      const reasonless = meanwhile.length > 0 ? inTrouble : unexplained
      reasonless.push(`${each[0]?.key} completed on ${each.map(told).join(', ')}`)
    }
  }
  const completions = twice.reduce((sum, each) => sum + each.length - 1, 0)
  return { runs: twice.length, completions, acrossCut, inTrouble, unexplained }
}

function isBetween({ losses, stopped }: Trouble, nodes: readonly number[]): boolean {
  return (
    stopped.some(machine => nodes.includes(machine)) ||
    losses.some(({ from, to }) => nodes.includes(from) && nodes.includes(to))
  )
}

function told({ node, startedAt, endedAt }: Attempt): string {
  return `${node} from ${startedAt} to ${endedAt}`
}

/** Lists the records that differ between the replicas of each range. */
export function unequal(listings: readonly StoreListing[], view: MeshView): string[] {
  const placement = placementOf(view)
  const byStore = new Map(listings.map(listing => [listing.store, listing]))
  const found: string[] = []
  for (let range = 0; range < view.ranges.of; range++) {
    const listed = placement.list(range).map(({ store }) => byStore.get(store)?.ranges.get(range))
    const ids = new Set(listed.flatMap(tasks => [...(tasks?.keys() ?? [])]))
    for (const id of ids) {
      const records = listed.map(tasks => tasks?.get(id)?.record)
      if (records.some(record => record !== records[0]))
        found.push(`range ${range}, ${id}: ${records.map(record => record ?? 'not there').join(' | ')}`)
    }
  }
  return found
}

/** Lists the acknowledged future tasks that too few disks store with the correct due time. */
export function unarmed(
  acknowledged: readonly Acknowledged[],
  listings: readonly StoreListing[],
  replicas: number,
): string[] {
  const copies = new Map<string, number>()
  for (const { ranges } of listings)
    for (const tasks of ranges.values())
      for (const [id, { dueAt }] of tasks) {
        const name = `${id} for ${dueAt}`
        copies.set(name, (copies.get(name) ?? 0) + 1)
      }
  return acknowledged
    .filter(({ armedFor }) => armedFor !== undefined)
    .map(({ id, armedFor }) => `${id} for ${armedFor}`)
    .filter(name => (copies.get(name) ?? 0) < replicas)
    .map(name => `${name} is on ${copies.get(name) ?? 0} disks`)
}

/**
 * Lists the reasons why the mesh is unhealthy. All nodes must see each other, and each range must have one up-to-date
 * owner.
 */
export function broken(views: readonly (MeshView | undefined)[]): string[] {
  const [first] = views
  const found: string[] = []
  let owned = 0
  for (const [machine, view] of views.entries()) {
    if (view === undefined) {
      found.push(`node ${machine} does not answer`)
      continue
    }
    const { ranges, stores } = view
    owned += ranges.owned
    const live = stores.filter(({ state, suspect }) => state === 'live' && !suspect).length
    if (live < views.length) found.push(`node ${machine} sees ${live} of ${views.length}`)
    if (ranges.unsure > 0) found.push(`node ${machine} acts unsure for ${ranges.unsure} ranges`)
    if (view.view !== first?.view) found.push(`node ${machine} has another view than node 0`)
  }
  if (first !== undefined && owned !== first.ranges.of)
    found.push(`${owned} of ${first.ranges.of} ranges are acted for`)
  return found
}

/** Uses the settings that the mesh was bootstrapped with. */
function placementOf({ stores, ranges }: MeshView): Placement {
  return new Placement(stores, { ranges: ranges.of, replicas: 3, ownership: 'spread' })
}
