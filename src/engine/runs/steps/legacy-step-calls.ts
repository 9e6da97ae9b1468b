/**
 * Translates between step reports (late-reports.ts) and the calls of version 0.5.0. That version sends each step of a
 * former owner with `remote-steps`, and the steps that a rollback has missed with `late-steps`.
 */

import { isCarillonError } from '../../../errors.ts'
import { cleanUpIdOf } from '../../../model/task/ids/derived-ids.ts'
import { parseRunId, runIdOf } from '../../../model/task/ids/ids.ts'
import { isStrict } from '../../../model/task/policy/policy.ts'
import { uncoveredSteps } from '../../../model/task/steps/rollback.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import type { LifecycleHost, RunContext } from '../lifecycle/host.ts'
import type { CleanUps } from './clean-ups.ts'
import type { LateRollbacks } from './late-rollbacks.ts'
import { parseReport, parseSteps, type StepReport } from './step-report.ts'

/** True for the error with which version 0.5.0 rejects a call that it does not know. */
export function isUnknownCallError(error: unknown): boolean {
  return isCarillonError(error, 'INVALID') && error.field === 'method'
}

/** Delivers a report to an owner that runs 0.5.0. Resolves to false if the report must be repeated. */
export async function deliverToLegacyOwner(host: LifecycleHost, report: StepReport): Promise<boolean> {
  const { id, steps, cleanUp, retryRound, isRolledBack, formerOwner, successor } = report
  if (successor !== undefined) return false
  const { definition, of, steps: parsed } = parseReport(report, 0)
  // No call of that version reports only the end of an attempt.
  const isOnlyEnd = report.endedAttempt !== undefined && formerOwner === undefined
  if (isOnlyEnd && uncoveredSteps(parsed).length === 0) return true
  const strict = isStrict(definition.policy)
  if (formerOwner !== undefined) {
    const isFirst = formerOwner === 'first-step'
    const { state } = await host.askOwner<'remote-steps'>({
      method: 'remote-steps',
      id: runIdOf(id, of.life, of.firstLife, of.instant),
      life: of.life,
      strict,
      steps,
      cleanUp: isFirst ? cleanUp : undefined,
      // The owner would undo all the steps, including those that a rollback has covered.
      isCancelled: strict && isRolledBack,
    })
    if (state === 'pending') return false
    // A repetition after `over` could undo the steps again, once the owner has forgotten the cleanup.
    if (strict) return isFirst && state !== 'running'
  }
  // The `late-steps` call cannot change a strict task, so the report waits for the upgrade of the owner.
  if (strict) return false
  const request = { method: 'late-steps', id, steps, cleanUp, retryRound, isRolledBack } as const
  return (await host.askOwner<'late-steps'>(request)).isDone
}

/** The first step of a run has no predecessors, so it makes a complete report. */
export function reportOfFirstStep(
  id: string,
  steps: string,
  cleanUp: string,
  isCancelled = false,
): StepReport {
  const report = { method: 'step-report', id, steps, cleanUp, retryRound: 0 } as const
  return { ...report, isRolledBack: isCancelled, formerOwner: 'first-step' }
}

/** The call lacks the run's earlier steps, so a later step can only join the waiting cleanup task. */
export async function receiveRemoteSteps(
  { store, now, ownership }: RunContext,
  { cleanUps, lateRollbacks }: { readonly cleanUps: CleanUps; readonly lateRollbacks: LateRollbacks },
  request: CallRequest<'remote-steps'>,
): Promise<CallResponses['remote-steps']['state']> {
  const { id, life, strict } = request
  const { taskId = id, instant = 0 } = parseRunId(id) ?? {}
  if (request.cleanUp !== undefined) {
    const report = reportOfFirstStep(taskId, request.steps, request.cleanUp, request.isCancelled)
    return (await lateRollbacks.receive(report)) ? 'over' : 'pending'
  }
  const steps = parseSteps(taskId, request.steps, now())
  const entries = [...steps.values()]
  const cleanUpId = cleanUpIdOf(taskId, id)
  await store.loadForEngine([taskId, cleanUpId])
  if (!ownership().ownsTask(store.changeTargetIn(store.rangeOf(taskId), strict))) return 'pending'
  const record = store.inMemory(taskId)
  const run = record?.life === life && !record.gone ? record.findRun(instant) : undefined
  if (run?.record.isOpen(run) === true)
    return entries.every(({ kind, key }) => run.steps?.get(kind, key)?.state === 'done')
      ? 'running'
      : 'pending'
  const [cleanUp] = store.inMemory(cleanUpId)?.runs ?? []
  if (cleanUp?.record.definition.extras?.cleansUp?.life !== life) return 'over'
  if (!ownership().ownsTask(cleanUp.record)) return 'pending'
  if (cleanUp.state === 'waiting') cleanUps.addSteps(cleanUp, steps.generation, entries)
  return (await cleanUps.isCommitted(cleanUp.record)) ? 'cancelled' : 'pending'
}
