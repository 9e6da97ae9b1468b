/** A failed run of a recurring task may have left the task's record. A manual retry first restores the run from the run history. */

import { lateCleanUpIdOf } from '../../../model/task/ids/derived-ids.ts'
import { parseRunId, runIdOf } from '../../../model/task/ids/ids.ts'
import { Steps } from '../../../model/task/steps/steps.ts'
import { type LiveRecord, LiveRun } from '../../runs/live-run.ts'
import { failureEntry } from '../../runs/steps/late-rollbacks.ts'
import { readStoredRuns } from '../../runs/steps/stored-run.ts'
import type { EndedRun } from '../../store/history/ended-run.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { HistoryQueries } from '../queries/history.ts'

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
  const wasUndone = failed !== undefined && (await hasLateCleanUp(store, history, record, failed))
  if (failed === undefined || record.gone || record.findRun(failed.run.instant) !== undefined)
    return undefined
  const { run } = failed
  // The record can have an older failed run, which a rejected retry has revived.
  if (instant === undefined && record.runs.some(own => own.state === 'failed' && own.instant > run.instant))
    return undefined
  const revived = new LiveRun(record, run.instant, run.manual)
  revived.state = run.state
  revived.attempt = run.attempt
  revived.retryRound = run.retryRound
  revived.earlierAttempts = run.earlierAttempts
  revived.returned = run.returned
  revived.fence = run.fence
  // The error tells whether the run has paused its task, and whether each host has its own task.
  revived.body = run.body
  // Keep the run's steps, messages and own payload. Write them again, because other replicas may have pruned them.
  if (run.state === 'failed' && run.steps !== undefined) {
    revived.steps = new Steps()
    revived.steps.merge(run.steps)
    revived.steps.markUnjournaled()
  }
  if (wasUndone) {
    revived.steps ??= new Steps()
    revived.steps.generation = run.steps?.generation ?? 0
    revived.steps.add(failureEntry(run))
  }
  return revived
}

/** True if the run failed with nothing to undo, and a step was undone later. The run's stored outcome does not show that. */
async function hasLateCleanUp(
  store: TaskStore<LiveRun>,
  history: HistoryQueries,
  record: LiveRecord,
  { run }: EndedRun,
): Promise<boolean> {
  if (
    run.state !== 'failed' ||
    run.steps?.isCompensating === true ||
    record.findRun(run.instant) !== undefined
  )
    return false
  const runId = runIdOf(record.id, record.life, record.firstLife, run.instant)
  for (let n = 1; ; n++) {
    const id = lateCleanUpIdOf(record.id, runId, n)
    const cleanUp = (await readStoredRuns(store, id)).runs[0] ?? (await history.entriesOf(id, 1))[0]?.ended
    if (cleanUp === undefined) return false
    if ((cleanUp.run.steps?.generation ?? 0) === (run.steps?.generation ?? 0)) return true
  }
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
