/** Keeps a recurring task whose handler crashes its process from causing another crash at every occurrence. */

import { automaticHlc, toggleLatestRunPoison, wasLatestRunPoison } from '../../model/task/automatic-pause.ts'
import { NEVER } from '../../model/task/record.ts'
import { setPaused } from '../../model/task/transitions.ts'
import type { EngineContext } from './context.ts'
import { crashMarkOf, hasFailedInIsolation, isQuarantined, madeProgress } from './crash-marks.ts'
import type { LiveRun } from './live-run.ts'
import { isUserRequested } from './occurrences.ts'

/** Returns true if the run must wait, because another run of its task is quarantined or poison has paused the task. */
export function isHeldByCrashes(run: LiveRun): boolean {
  const { record } = run
  if (isUserRequested(run)) return false
  if (record.paused && wasLatestRunPoison(record)) return true
  if (record.runs.length < 2 || isQuarantined(run)) return false
  return record.runs.some(other => isQuarantined(other) && record.isOpen(other))
}

/** Returns true if the run has not started, and the task's previous run was poison. That counts as its first crash. */
export function followsPoisonRun(run: LiveRun): boolean {
  return (
    wasLatestRunPoison(run.record) &&
    run.attempt === 0 &&
    !run.steps?.attemptStartedAt &&
    !isUserRequested(run)
  )
}

/** Returns true if the lost attempt outlasted its suspicion, and the task's previous run was poison. */
export function isSlowLossAfterPoison(run: LiveRun): boolean {
  return (
    wasLatestRunPoison(run.record) &&
    crashMarkOf(run).stage === 'cleared' &&
    !isUserRequested(run) &&
    !madeProgress(run)
  )
}

/** Called when a run has ended. Pauses the task after its second consecutive poison run. */
export function countPoisonRuns({ store, hlc }: EngineContext, run: LiveRun): void {
  const { record, state } = run
  const [isPoisonNow, wasPoison] = [hasFailedInIsolation(run), wasLatestRunPoison(record)]
  if (!isPoisonNow && !wasPoison) return
  if (state !== 'completed' && state !== 'failed') return
  if (record.gone || record.paused || record.nextAt === NEVER) return
  const actor = store.actorOf(record)
  store.updated(
    record,
    isPoisonNow && wasPoison
      ? setPaused(record, true, record.next, automaticHlc(hlc()), actor)
      : toggleLatestRunPoison(record, actor),
  )
}
