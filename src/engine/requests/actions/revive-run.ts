/** A failed run of a recurring task may have left the task's record. A manual retry first restores the run from the run history. */

import { parseRunId } from '../../../model/task/ids.ts'
import { Steps } from '../../../model/task/steps.ts'
import { type LiveRecord, LiveRun } from '../../runs/live-run.ts'
import type { EndedRun } from '../../store/history/ended-run.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { HistoryQueries } from '../history.ts'

/** The maximum number of history entries to read. A run gains an entry with each manual retry. */
const HISTORY_ENTRIES_MAX = 100

/** Returns the run, which the caller adds to the record. `id` is a run id, or the task's id for its latest failed run. */
export async function reviveFailedRun(
  store: TaskStore<LiveRun>,
  history: HistoryQueries,
  record: LiveRecord,
  id: string,
): Promise<LiveRun | undefined> {
  const instant = parseRunId(id)?.instant
  const recent = await store.endedRuns(record.id, record, Number.POSITIVE_INFINITY)
  const failed =
    recent.find(({ run }) => (instant === undefined ? run.state === 'failed' : run.instant === instant)) ??
    (instant === undefined ? undefined : await findInHistory(history, record, instant))
  if (failed === undefined || record.gone || record.findRun(failed.run.instant) !== undefined)
    return undefined
  if (instant === undefined && record.runs.some(run => run.state === 'failed')) return undefined
  const { run } = failed
  const revived = new LiveRun(record, run.instant, run.manual)
  revived.state = run.state
  revived.attempt = run.attempt
  revived.retryRound = run.retryRound
  revived.earlierAttempts = run.earlierAttempts
  revived.returned = run.returned
  revived.fence = run.fence
  // The error tells whether the run has paused its task, and whether each host has its own task.
  revived.body = run.body
  // Keep the completed steps, and write them again because other replicas may have pruned them.
  if (run.state === 'failed' && run.steps !== undefined && run.steps.version > 0) {
    revived.steps = new Steps()
    revived.steps.merge(run.steps)
    revived.steps.markUnjournaled()
  }
  return revived
}

/** Finds a run's latest outcome in the history, which outlasts the task's recent results. */
async function findInHistory(
  history: HistoryQueries,
  { id, life }: LiveRecord,
  instant: number,
): Promise<EndedRun | undefined> {
  const ends = await history.entriesOf(id, HISTORY_ENTRIES_MAX, instant)
  return ends.find(({ ended }) => ended.life === life)?.ended
}
