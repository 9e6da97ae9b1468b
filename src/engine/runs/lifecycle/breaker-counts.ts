/** Decides which attempts tell a circuit breaker that the handler's service is healthy, or that it is failing. */

import type { Policy } from '../../../model/task/policy/policy.ts'
import { handlerOf } from '../../../model/task/policy/policy-text.ts'
import { mayRetry } from '../../../model/task/policy/retry.ts'
import { NOTE, noteOf } from '../../../model/task/steps/notes.ts'
import type { OutcomeKind } from '../../../model/wire/worker-protocol.ts'
import type { LiveRun } from '../live-run.ts'
import type { LifecycleCore } from './core.ts'

/** Reports an attempt to its handler's circuit breaker. Clean-ups and the workflow of the `on` option do not count. */
export function countForBreaker(lifecycle: LifecycleCore, run: LiveRun, hasFailed: boolean): void {
  const { pauses } = lifecycle.context.host.limits
  const { definition } = run.record
  if (!pauses.hasBreakers || lifecycle.attempts.isCountedForBreaker(run)) return
  if (definition.extras?.cleansUp === undefined && definition.policy.on === undefined)
    pauses.recordAttempt(handlerOf(run.name), hasFailed)
}

/** Counts an outcome other than a retryable error, which retries.ts counts. */
export function countOutcomeForBreaker(lifecycle: LifecycleCore, run: LiveRun, kind: OutcomeKind): void {
  if (!lifecycle.context.host.limits.pauses.hasBreakers) return
  const policy = lifecycle.context.host.dispatcher.defaults.policyOf(run.record.definition)
  const hasFailed = hasServiceFailed(run, kind, policy)
  if (hasFailed !== undefined) countForBreaker(lifecycle, run, hasFailed)
}

/** Returns undefined if the outcome says nothing about the service, as after an error in the task's own data. */
function hasServiceFailed(
  { steps, roundAttempts }: LiveRun,
  kind: OutcomeKind,
  policy: Policy,
): boolean | undefined {
  if (kind === 'completed') return false
  if (steps === undefined || kind === 'failed') return undefined
  // A rollback reports every error as fatal. Before the last attempt, only a non-retryable error starts a rollback.
  if (kind === 'fatal') return (steps.isCompensating && !mayRetry(roundAttempts, policy)) || undefined
  const unfinished = steps.open().filter(entry => entry.kind === 'step')
  // The run waits for the retry of a step. `ms` counts the tries that met a rate limit.
  if (unfinished.some(({ tries, ms }) => tries > ms)) return true
  const isInterrupted =
    unfinished.length > 0 || steps.isCompensating || noteOf(steps, NOTE.hold) !== undefined
  return isInterrupted ? undefined : false
}
