/**
 * Keeps a recurring task whose handler crashes its process from causing another crash at every occurrence.
 *
 * A quarantined run may be a victim of other crashes, so the task's next runs start as suspects, called probes. If a probe
 * completes, the schedule continues. If a probe is lost, it is quarantined too, and the later runs wait.
 */

import {
  automaticHlc,
  toggleLatestRunPoison,
  wasLatestRunPoison,
} from '../../../model/task/failures/automatic-pause.ts'
import { NEVER } from '../../../model/task/record.ts'
import { setPaused } from '../../../model/task/transitions.ts'
import type { EngineContext } from '../context.ts'
import type { LiveRun } from '../live-run.ts'
import { isUserRequested } from '../schedules/occurrences.ts'
import {
  crashMarkOf,
  hasFailedInIsolation,
  isQuarantined,
  isSlowSuspect,
  madeProgress,
} from './crash-marks.ts'

/** Returns true if the run must wait, because other runs of its task are quarantined or poison has paused the task. */
export function isHeldByCrashes(run: LiveRun, node: { readonly isStable: boolean }): boolean {
  if (isUserRequested(run)) return false
  if (run.record.paused && wasLatestRunPoison(run.record)) return true
  const others = quarantinedBeside(run)
  if (others.length !== 1) return others.length > 1
  const other = others[0] as LiveRun
  if (hasLaterRunCompleted(other)) return false
  // A stable node isolates runs, and the crash of a probe would be blamed on them.
  return (
    node.isStable ||
    other.state !== 'queued' ||
    isSlowSuspect(crashMarkOf(other)) ||
    wasLatestRunPoison(run.record)
  )
}

/** Returns the quarantined run for which this run would be a probe, if any. */
export function probedBy(run: LiveRun): LiveRun | undefined {
  const other = quarantinedBeside(run)[0]
  return other === undefined || hasLaterRunCompleted(other) ? undefined : other
}

/** A record retains its finished runs while an earlier scheduled run is open. */
function hasLaterRunCompleted(run: LiveRun): boolean {
  // An earlier completion proves nothing, because a deploy may have broken the handler since.
  const { waitingSince = run.startedAt } = crashMarkOf(run)
  return run.record.runs.some(each => each.state === 'completed' && each.endedAt > waitingSince)
}

const NO_RUNS: readonly LiveRun[] = []

function quarantinedBeside(run: LiveRun): readonly LiveRun[] {
  const { runs } = run.record
  return runs.length < 2 || isUserRequested(run) || isQuarantined(run)
    ? NO_RUNS
    : runs.filter(isOpenInQuarantine)
}

function isOpenInQuarantine(run: LiveRun): boolean {
  return isQuarantined(run) && run.record.isOpen(run)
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
