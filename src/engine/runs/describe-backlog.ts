/** Chooses the lanes and the tasks of a checkpoint (backlog-checkpoint.ts). */

import { BEFORE_ALL_TIMES } from '../../model/task/record.ts'
import type { Backlog } from './backlog.ts'
import type { BacklogCheckpoint, StoredLane } from './backlog-checkpoint.ts'
import type { Lane } from './backlog-lanes.ts'
import type { LiveRun } from './live-run.ts'
import { idOfEntry, timeOfEntry, weightOfEntry } from './queue-entry.ts'

/** The waiting tasks of one handler, priority and tenant. The runs in the dispatcher come first. */
interface Waiting {
  readonly key: Lane['key']
  runs: readonly LiveRun[]
  lane: Lane | undefined
  size: number
}

interface Level {
  readonly queue: string
  readonly priority: number
  readonly byKey: Map<Lane['key'], Waiting>
  size: number
}

export interface BacklogSource {
  readonly backlog: Pick<Backlog, 'lanesOf' | 'laneOf'>
  readonly queues: () => Iterable<string>
  /** Returns one list for each priority and tenant. */
  readonly queuedRuns: (queue: string) => ReadonlyArray<readonly LiveRun[]>
  readonly running: () => readonly LiveRun[]
}

/** Lists the running tasks, and waiting tasks with a total weight of about `weightMax`. */
export function describeBacklog(
  source: BacklogSource,
  weightMax: number,
  now: number,
): Pick<BacklogCheckpoint, 'ids' | 'levels'> {
  const ids = source.running().map(({ record }) => record.id)
  const levels = [...source.queues()].flatMap(queue => levelsOf(source, queue))
  const complete = new Set<Waiting>()
  shareFairly(levels, weightMax, (level, levelShare) =>
    shareFairly([...level.byKey.values()], levelShare, (waiting, share) => {
      const before = ids.length
      const weight = listFirstTasks(waiting, share, ids)
      if (ids.length - before === waiting.size) complete.add(waiting)
      return weight
    }),
  )
  const toStored = (each: Waiting): StoredLane =>
    complete.has(each) ? [each.key] : [each.key, Math.ceil(lastDueOf(each, now))]
  return {
    ids,
    levels: levels.map(({ queue, priority, byKey }) => ({
      queue,
      priority,
      lanes: Array.from(byKey.values(), toStored),
    })),
  }
}

function levelsOf({ backlog, queuedRuns }: BacklogSource, queue: string): Level[] {
  const levels = new Map<number, Level>()
  const count = (priority: number, key: Lane['key'], size: number): Waiting => {
    const level: Level = levels.get(priority) ?? { queue, priority, byKey: new Map(), size: 0 }
    const waiting = level.byKey.get(key) ?? { key, runs: [], lane: undefined, size: 0 }
    levels.set(priority, level)
    level.byKey.set(key, waiting)
    level.size += size
    waiting.size += size
    return waiting
  }
  for (const runs of queuedRuns(queue)) {
    const [first] = runs
    if (first === undefined) continue
    const key = backlog.laneOf(first.record.definition)?.key ?? first.tenant ?? ''
    const waiting = count(first.priority, key, runs.length)
    waiting.runs = waiting.runs.concat(runs)
  }
  for (const lane of backlog.lanesOf(queue)) count(lane.priority, lane.key, lane.size).lane = lane
  return [...levels.values()]
}

/** Max-min fair sharing: small items are served first, and leave the rest to large items. Returns the amount used. */
function shareFairly<T extends { readonly size: number }>(
  items: readonly T[],
  total: number,
  use: (item: T, share: number) => number,
): number {
  let used = 0
  for (const [i, item] of items.toSorted((a, b) => a.size - b.size).entries()) {
    if (used >= total) break
    used += use(item, (total - used) / (items.length - i))
  }
  return used
}

/** Appends IDs until their weight reaches `share`, and returns that weight. */
function listFirstTasks({ runs, lane }: Waiting, share: number, ids: string[]): number {
  let weight = 0
  for (const run of runs) {
    if (weight >= share) break
    ids.push(run.record.id)
    weight += run.queuedWeight
  }
  // The tasks that are being read come next, and the lane does not know their IDs.
  if (lane === undefined || lane.loading > 0) return weight
  for (let i = 0, entry = lane.list.at(0); entry !== undefined && weight < share; entry = lane.list.at(++i)) {
    ids.push(idOfEntry(entry))
    weight += weightOfEntry(entry)
  }
  return weight
}

function lastDueOf({ runs, lane }: Waiting, now: number): number {
  const last = lane?.list.upperBound
  if (lane !== undefined && last === undefined) return now
  const lastInLane = last === undefined ? BEFORE_ALL_TIMES : timeOfEntry(last)
  return Math.min(now, Math.max(lastInLane, runs.at(-1)?.record.dueAt ?? BEFORE_ALL_TIMES))
}
