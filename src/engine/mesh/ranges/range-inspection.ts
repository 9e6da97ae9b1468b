/** Describes a replica for the simulator's checkers. */

import type { Dot } from '../../../model/task/versions.ts'
import type { RangeReplica } from '../../../protocols/replication/range/range-replica.ts'
import type { LiveRun } from '../../runs/live-run.ts'
import { mayBeTrimmed } from '../../store/record-dots.ts'
import type { TaskStore } from '../../store/task-store.ts'

/** Change numbers by the name of their actor. */
type NamedDots = ReadonlyMap<string, number>

export interface RangeInspection {
  readonly owns: boolean
  readonly isListed: boolean
  /** The active records by ID, in a canonical form that can be compared between replicas. */
  readonly records: ReadonlyMap<string, string>
  /** The part of each record that only a journaled change can alter. */
  readonly versions: ReadonlyMap<string, string>
  /** The dots of each long-lived record, oldest first. `records` omits them, because replicas trim them at different times. */
  readonly dots: ReadonlyMap<string, NamedDots>
  /** The changes that the replica has applied without a gap. */
  readonly vector: NamedDots
  /**
   * Tasks with a run that is queued after a lost attempt or in quarantine. The owner does not journal this state until
   * the run starts.
   */
  readonly waiting: ReadonlySet<string>
  /** Tasks with a queued run, if this replica is the owner. */
  readonly queued: ReadonlySet<string>
}

const INSPECTION_PAGE_SIZE = 500

export async function inspectRange(
  store: TaskStore<LiveRun>,
  range: number,
  owns: boolean,
  replica: RangeReplica | undefined,
): Promise<RangeInspection> {
  const records = new Map<string, string>()
  const versions = new Map<string, string>()
  const dots = new Map<string, NamedDots>()
  const named = (list: readonly Dot[]): NamedDots =>
    new Map(list.map(({ actor, n }) => [store.actors.nameOf(actor), n]))
  const isListed = replica?.list.includes(store.identity.meta.store) === true
  const waiting = new Set<string>()
  const queued = new Set<string>()
  for (let after: string | undefined, more = true; more; ) {
    const { heads, isLast } = await store.mesh.pageOf(range, after, INSPECTION_PAGE_SIZE)
    for (const { id, ended } of heads) {
      after = id
      const record = ended ? undefined : store.stored(range, id)
      // Finished runs are left out, because each replica prunes them at a different time.
      if (record === undefined) continue
      records.set(id, store.mesh.canonical(record, true))
      const isTrimmed = mayBeTrimmed(record)
      if (isTrimmed) dots.set(id, named(record.dots))
      const changes = isTrimmed ? [] : [...named(record.dots)].sort()
      const { source, start, end } = record.definition
      const definition = Buffer.from(source.subarray(start, end)).toString('base64')
      versions.set(id, JSON.stringify([record.life, record.rev, record.paused, changes, definition]))
      if (owns && record.runs.some(isRequeued)) waiting.add(id)
      if (owns && record.runs.some(({ state }) => state === 'queued')) queued.add(id)
    }
    more = !isLast
  }
  const applied = replica?.applied
  const vector = named(applied?.actors.map(actor => ({ actor, n: applied.contiguousOf(actor) })) ?? [])
  return { owns, isListed, records, versions, dots, vector, waiting, queued }
}

/**
 * Whether the run is queued again after a lost attempt, or is waiting to run in isolation after a crash. The second
 * case can have no attempts, if the run was merely due when its node died.
 */
function isRequeued({ state, attempt, precaution }: LiveRun): boolean {
  return state === 'queued' && (attempt > 0 || precaution === 'alone')
}
