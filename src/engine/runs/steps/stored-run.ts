/** Finds the committed state of a run, whether its task is active or has finished. */

import type { Run } from '../../../model/task/record.ts'
import { isRunEnd, type RunEnd } from '../../../model/task/states.ts'
import { ENDED_RUNS_MAX } from '../../store/change-applier.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'

export interface StoredRun {
  readonly life: number
  readonly run: Run
  /** Undefined while the run is open. */
  readonly end: RunEnd | undefined
}

/**
 * Returns the task's runs in its record, followed by those in the recent results. `record` is set for an active task, and
 * `retained` also for a finished task that still has a record.
 */
export async function readStoredRuns(
  store: TaskStore<LiveRun>,
  id: string,
): Promise<{ record: LiveRecord | undefined; retained: LiveRecord | undefined; runs: StoredRun[] }> {
  const [record] = await store.loadStored([id])
  const retained = record ?? store.stored(store.rangeOf(id), id)
  const ended = await store.endedRuns(id, record, ENDED_RUNS_MAX)
  const runs = [
    ...(retained?.runs ?? []).map(run => ({ life: run.record.life, run, end: endOf(run) })),
    ...ended.map(({ life, run }) => ({ life, run, end: run.state as RunEnd })),
  ]
  return { record, retained, runs }
}

/** A merge can end a run without changing its state, if the node that ended the task did not know the run. */
export function endOf(run: LiveRun): RunEnd | undefined {
  if (isRunEnd(run.state)) return run.state
  if (run.record.isClosed(run)) return 'unknown'
  return run.record.cancelled ? 'cancelled' : undefined
}
