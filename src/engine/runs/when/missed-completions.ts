/** Finds the completions that a `when` task missed because its subscription reached the awaited task late. */

import { isTransientStoreError } from '../../../errors.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { backfillSourceOf } from '../../../model/task/ids/ids.ts'
import { NEVER } from '../../../model/task/record.ts'
import type { EndedRun } from '../../store/history/ended-run.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { LiveRun } from '../live-run.ts'
import type { Marker } from './markers.ts'

const HISTORY_PAGE_SIZE = 500
/** Time zone offsets are multiples of 15 minutes, so a quarter of an hour never spans two periods. */
const QUARTER_HOUR_MS = 900_000

export type MissedCompletion = EndedRun & Pick<Marker, 'scheduledAt'>

/**
 * Returns the awaited task's completions after `since` that the subscriber needs. Without `per`, that is the latest
 * completion. With `per`, it is at least one completion in each period, including those of backfill runs.
 */
export async function readMissedCompletions(
  store: TaskStore<LiveRun>,
  { to: id, hasPeriod }: Marker,
  since: number,
  nominalTimeOf: (definition: Definition, run: EndedRun['run']) => number,
): Promise<MissedCompletion[]> {
  const [record] = await store.loadForEngine([id])
  const missed = new Map<number, MissedCompletion>()
  const add = (ended: EndedRun): void => {
    const { run, task = record } = ended
    if (run.state !== 'completed' || run.endedAt <= since) return
    const scheduledAt = hasPeriod && (task ? nominalTimeOf(task.definition, run) : run.instant)
    const quarter = Math.floor((scheduledAt ?? 0) / QUARTER_HOUR_MS)
    if (!missed.has(quarter)) missed.set(quarter, { ...ended, scheduledAt })
  }
  try {
    // The recent results have only a few runs and no backfill runs, but the history may be sampled or disabled.
    for (const ended of await store.endedRuns(id, record, Number.POSITIVE_INFINITY)) add(ended)
    if (hasPeriod) for await (const ended of completionsInHistory(store, id, since)) add(ended)
  } catch (error) {
    // A temporarily unavailable store is tolerated, because the other replicas make the same repair.
    if (!isTransientStoreError(error)) throw error
  } finally {
    if (record !== undefined) store.release(record)
  }
  return [...missed.values()]
}

/** Yields the completions of a task and of its backfill runs, newest first. */
async function* completionsInHistory(
  store: TaskStore<LiveRun>,
  id: string,
  since: number,
): AsyncGenerator<EndedRun> {
  let after: Uint8Array | undefined
  do {
    const page = await store.readHistory(
      history =>
        history.page({
          since,
          until: NEVER,
          state: 'completed',
          ranges: new Set([store.rangeOf(id)]),
          after,
          limit: HISTORY_PAGE_SIZE,
          fits: ({ ended: { taskId } }) => (backfillSourceOf(taskId) ?? taskId) === id,
        }),
      { runs: [], after: undefined },
    )
    for (const { ended } of page.runs) yield ended
    after = page.after
  } while (after !== undefined)
}
