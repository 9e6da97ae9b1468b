/** Explains how far a clean-up task has rolled back a cancelled or failed workflow. */

import { isCarillonError } from '../../../errors.ts'
import { cleanUpIdOf, rollbackIdOf } from '../../../model/task/ids/derived-ids.ts'
import { isCleanUpId, runIdOf } from '../../../model/task/ids/ids.ts'
import { isFailed, isRunEnd } from '../../../model/task/states.ts'
import type { Reason, RunView } from '../../../model/task/views.ts'
import type { HistoryRun } from '../../store/history/history-format.ts'
import type { Queries } from '../queries/queries.ts'

const LISTED_STEPS_MAX = 5

/** Returns the run of the clean-up task that belongs to this run. For a clean-up task, that is its own run. */
export async function findCleanUp(
  runs: Queries['runs'],
  { ended }: HistoryRun,
): Promise<RunView | undefined> {
  const { taskId, life, firstLife, run } = ended
  if (run.state !== 'cancelled' && !isFailed(run)) return undefined
  const runId = runIdOf(taskId, life, firstLife, run.instant)
  const idOfOther = (): string =>
    run.state === 'cancelled' ? cleanUpIdOf(taskId, runId) : rollbackIdOf(taskId, runId, run.retryRound)
  try {
    const [found] = (await runs(isCleanUpId(taskId) ? taskId : idOfOther(), 1)).runs
    // A clean-up task that ends without an attempt only records the end of its run, or was revoked by a retry.
    return found?.state === 'cancelled' && found.attempt === 0 ? undefined : found
  } catch (error) {
    if (isCarillonError(error, 'NOT_FOUND')) return undefined
    throw error
  }
}

/** `explained` is the ID of the task that the caller asked about. */
export function cleanUpReason({ task, state, steps = [] }: RunView, explained: string): Reason {
  const subject = task === explained ? 'This clean-up task' : `The clean-up task "${task}"`
  const undone = steps.filter(step => step.kind === 'undo' && step.state === 'completed')
  const names = undone.slice(0, LISTED_STEPS_MAX).map(({ name }) => `"${name}"`)
  const more = undone.length > names.length ? ` and ${undone.length - names.length} more` : ''
  const progress = undone.length === 0 ? '' : ` Steps that are now undone: ${names.join(', ')}${more}.`
  if (!isRunEnd(state)) return { code: 'cleaning-up', text: `${subject} continues the rollback.${progress}` }
  return isFailed({ state })
    ? { code: 'clean-up-failed', text: `${subject} has failed, so the rollback is incomplete.${progress}` }
    : { code: 'cleaned-up', text: `${subject} has ended.${progress}` }
}
