/** Explains a run that has ended, from its entry in the run history. */

import { iso, type NodeNamer } from '../../../lib/text.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { PRECISION_MS } from '../../../model/task/policy/policy.ts'
import { formatExactDuration } from '../../../model/task/schedule/duration.ts'
import type { AttemptView, Reason } from '../../../model/task/views.ts'
import type { HistoryRun } from '../../store/history/history-format.ts'
import { attemptLocationText, createFinding, type Finding, type OccurrenceFacts } from './finding.ts'

/** `returned` is the first attempt that a shutdown interrupted, if any. */
export function explainEndedRun(
  { ended }: HistoryRun,
  attempts: readonly AttemptView[],
  { definition, nameOf }: OccurrenceFacts,
  returned: AttemptView | undefined,
): Finding {
  const { run } = ended
  const error = messageOf(run.body)
  const startedAttempts = attempts.filter(({ startedAt }) => startedAt !== null)
  switch (run.state) {
    case 'skipped':
      if ((skippedFrom(run.body) ?? jsonOf(run.body).code) !== undefined) return explainSkipped(ended)
      return createFinding(
        'did-not-run',
        'overlap',
        error ?? 'The overlap policy skipped this run because the previous run had not finished.',
      )
    case 'missed':
      return createFinding('did-not-run', 'misfire', error ?? missedText(definition))
    case 'cancelled':
      return run.startedAt === 0
        ? createFinding(
            'did-not-run',
            'cancelled',
            `The run was cancelled at ${iso(run.endedAt)}, before it started.`,
          )
        : createFinding(
            'ran',
            'cancelled',
            `The run was cancelled at ${iso(run.endedAt)}, while it was running.`,
          )
    case 'unknown':
      return createFinding(
        'unknown',
        'lost',
        `An attempt started, but its outcome is unknown: ${error ?? 'the worker disconnected.'}`,
      )
    default: {
      const [how, why] =
        run.state === 'completed'
          ? ['completed', '.']
          : ['failed permanently', `: ${error ?? 'no error was recorded.'}`]
      const tries = run.attempt === 1 ? '' : `, after ${run.attempt} attempts`
      const reasons: Reason[] = [
        { code: run.state, text: `The run ${how} at ${iso(run.endedAt)}${tries}${why}` },
      ]
      // During a partition, an earlier attempt may have completed on the other side.
      const earlier = startedAttempts.slice(0, -1)
      const unsuccessful = earlier.filter(({ end }) => end !== 'completed')
      for (const { end, attempt, worker, node, error: why } of unsuccessful)
        reasons.push({
          code: end === 'lost' ? 'attempt-lost' : 'attempt-failed',
          text: `Attempt ${attempt} on ${attemptLocationText({ node, worker }, nameOf)} ${end === 'lost' ? 'was lost' : 'failed'}${why === undefined ? '.' : `: ${why}`}`,
        })
      if (unsuccessful.length < earlier.length)
        reasons.push({
          code: 'ran-twice',
          text: 'The handler ran more than once, because a node started the run without knowing the result of another attempt.',
        })
      else if (startedAttempts.some(({ end }) => end === 'lost' || end === 'open'))
        reasons.push({
          code: 'ran-twice',
          text: 'The handler may have done its work more than once, because an attempt was lost before its result was stored.',
        })
      const late = lateReason(
        run,
        returned === undefined ? startedAttempts : [returned, ...startedAttempts],
        definition,
      )
      return { verdict: 'ran', reasons: late === undefined ? reasons : [...reasons, late] }
    }
  }
}

/** Explains an attempt that a shutdown interrupted. It does not count, so the next attempt reuses its number. */
export function requeuedReason({ startedAt, endedAt, ...where }: AttemptView, nameOf: NodeNamer): Reason {
  return {
    code: 'attempt-returned',
    text: `The run started at ${iso(startedAt ?? 0)} on ${attemptLocationText(where, nameOf)}, which shut down at ${iso(endedAt ?? 0)} before the run finished. The run was requeued without using up an attempt.`,
  }
}

function lateReason(
  run: HistoryRun['ended']['run'],
  startedAttempts: readonly AttemptView[],
  { policy, madeAt, runsByPeriod }: Definition,
): Reason | undefined {
  if (runsByPeriod) return undefined
  const [first] = startedAttempts
  // Lateness is unknown if the first attempt was not recorded.
  if (run.attempt > 1 && first?.attempt !== 1) return undefined
  const startedAt = first?.startedAt ?? run.startedAt
  const lateMs = startedAt - Math.max(run.instant, madeAt)
  if (startedAt === 0 || lateMs <= PRECISION_MS[policy.precision] || policy.backfill !== undefined)
    return undefined
  return {
    code: 'late',
    text: `The run started ${formatExactDuration(lateMs)} after ${run.instant < madeAt ? 'the task was created' : 'its scheduled time'}. Possible causes: ${policy.calendars === undefined ? '' : 'its calendars postponed it, '}${policy.inOrder === true ? 'earlier tasks were ahead in the queue, ' : ''}no worker was free, or no node could start it.`,
  }
}

/** Explains occurrences that were skipped by a pause, the misfire policy, a calendar or an operator. */
export function explainSkipped({ run }: HistoryRun['ended']): Finding {
  const { code = run.state === 'skipped' ? 'paused' : 'misfire' } = jsonOf(run.body)
  return createFinding('did-not-run', String(code), messageOf(run.body) ?? '')
}

function missedText({ policy }: Definition): string {
  return `No node could start the run within ${formatExactDuration(policy.misfire.afterMs)} of its scheduled time, or before the next occurrence. The misfire policy is "${policy.misfire.kind}".`
}

/** Adds the run's error to its last attempt, if the attempt has no error of its own. */
export function withError(attempt: AttemptView, ended: HistoryRun | undefined): AttemptView {
  const { run } = ended?.ended ?? {}
  const isLast = run !== undefined && run.state !== 'completed' && run.attempt === attempt.attempt
  const error = attempt.error ?? (isLast ? messageOf(run.body) : undefined)
  return error === undefined ? attempt : { ...attempt, error }
}

function messageOf(body: Uint8Array): string | undefined {
  const { message } = jsonOf(body)
  return typeof message === 'string' ? message : undefined
}

export function skippedFrom(body: Uint8Array): number | undefined {
  const { from } = jsonOf(body)
  return typeof from === 'number' ? from : undefined
}

function jsonOf(body: Uint8Array): {
  readonly message?: unknown
  readonly from?: unknown
  readonly code?: unknown
} {
  try {
    return (JSON.parse(Buffer.from(body).toString()) ?? {}) as object
  } catch {
    return {}
  }
}
