/** Explains a run that has not ended: where it is running, or what it is waiting for. */

import { iso } from '../../../lib/text.ts'
import { runIdOf } from '../../../model/task/ids/ids.ts'
import { heldAdvice } from '../../../model/task/steps/held.ts'
import { describeReplayMismatch, replayMismatchOf } from '../../../model/task/steps/notes.ts'
import { isPostponed, type LiveRun } from '../../runs/live-run.ts'
import type { StartRules } from '../../runs/start-rules/start-rules.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { attemptLocationText, createFinding, type Finding, type OccurrenceFacts } from './finding.ts'

interface OpenRunParts {
  readonly store: Pick<TaskStore<LiveRun>, 'node'>
  readonly startRules: StartRules
}

export function explainOpenRun(
  run: LiveRun,
  { at, now, nameOf, noWorkerReason }: OccurrenceFacts,
  { store, startRules }: OpenRunParts,
): Finding {
  if (run.state === 'running') {
    const by = run.by && { node: run.by.node || (store.node ?? ''), worker: run.by.worker }
    return createFinding(
      'running',
      'running',
      `Attempt ${run.attempt} has been running${by === undefined ? '' : ` on ${attemptLocationText(by, nameOf)}`} since ${iso(run.startedAt || at)}.`,
    )
  }
  const isRetry = run.state === 'retrying' && !isPostponed(run)
  const reason = startRules.reasonOf(run, isRetry ? Math.max(now, run.retryAt) : now)
  if ((reason.code === 'calendar' && run.state !== 'waiting') || run.record.isRunPaused(run))
    return { verdict: 'waiting', reasons: [reason] }
  if (isRetry)
    return createFinding(
      'waiting',
      'retry',
      `Attempt ${run.attempt} failed. The next attempt starts at ${iso(run.retryAt)}.`,
    )
  const hold = replayMismatchOf(run)
  if (hold !== undefined) {
    const id = runIdOf(run.record.id, run.record.life, run.record.firstLife, run.instant)
    return createFinding(
      'waiting',
      'held',
      `Since ${iso(hold.since)}, the run has been blocked ${describeReplayMismatch(hold)}. To resume the run, ${heldAdvice(id)}.`,
    )
  }
  if (run.state === 'waiting')
    return createFinding(
      'waiting',
      'steps',
      'The workflow is sleeping, or waiting for a message or for child tasks.',
    )
  // The explainer also knows since when the worker has been missing.
  const detailed = reason.code === 'no-worker' ? noWorkerReason(run.name) : undefined
  return { verdict: 'waiting', reasons: [detailed ?? reason] }
}
