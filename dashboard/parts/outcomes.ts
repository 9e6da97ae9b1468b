/** Classifies runs into the outcomes that the dashboard displays. Each outcome has its own colour and shape. */

import { backfillSourceOf, parseRunId } from '../../src/model/task/ids/ids.ts'
import { PRECISION_MS, type Precision } from '../../src/model/task/policy/policy.ts'
import type { RunView } from '../../src/model/task/views.ts'

export type Outcome =
  | 'ok'
  | 'retried'
  | 'twice'
  | 'late'
  | 'running'
  | 'waiting'
  | 'retrying'
  | 'missed'
  | 'failed'
  | 'none'
  | 'next'

/** Ordered from best to worst. Where several runs overlap, the worst outcome is displayed. */
export const OUTCOMES: readonly Outcome[] = [
  'next',
  'none',
  'ok',
  'retried',
  'waiting',
  'running',
  'late',
  'twice',
  'retrying',
  'missed',
  'failed',
]

export const OUTCOME_LABELS: Readonly<Record<Outcome, string>> = {
  ok: 'on time',
  retried: 'retried',
  twice: 'started twice',
  late: 'late',
  running: 'running',
  waiting: 'waiting',
  retrying: 'retry pending',
  missed: 'missed',
  failed: 'failed',
  none: 'cancelled or skipped',
  next: 'upcoming',
}

export type DisplayedRun = Pick<
  RunView,
  'id' | 'task' | 'name' | 'state' | 'scheduledAt' | 'startedAt' | 'endedAt'
> & {
  readonly latenessMs?: number | undefined
  readonly attempt?: number | undefined
  readonly manual?: boolean | undefined
  readonly error?: { readonly message: string } | undefined
}

/**
 * Returns the delay from the scheduled time to the first attempt. It is unknown for a retried run without `latenessMs`.
 */
export function latenessOf(run: DisplayedRun): number | undefined {
  if (backfillSourceOf(run.task) !== undefined) return undefined
  if (run.latenessMs !== undefined) return Math.max(0, run.latenessMs)
  if (run.startedAt === null || (run.attempt ?? 1) > 1) return undefined
  return startDelayOf(run.id, run.scheduledAt, run.startedAt)
}

/** A retry with a new payload keeps the scheduled time. Its run ID has the time of the retry as its generation. */
export function startDelayOf(runId: string, scheduledAt: number, startedAt: number): number {
  return Math.max(0, startedAt - Math.max(scheduledAt, parseRunId(runId)?.life ?? 0))
}

/** A run is `late` if it started later than its task's precision allows. */
export function outcomeOf(run: DisplayedRun, precision: Precision = 'normal'): Outcome {
  switch (run.state) {
    case 'failed':
    case 'unknown':
      return 'failed'
    case 'missed':
      return 'missed'
    case 'cancelled':
    case 'skipped':
      return 'none'
    case 'running':
      return 'running'
    case 'retrying':
      return 'retrying'
    case 'queued':
    case 'waiting':
      return 'waiting'
    case 'completed':
      if ((latenessOf(run) ?? 0) > PRECISION_MS[precision]) return 'late'
      return (run.attempt ?? 1) > 1 ? 'retried' : 'ok'
  }
}

export function outcomeOfAttempt(end: string): Outcome {
  if (end === 'completed') return 'ok'
  if (end === 'open') return 'running'
  return end === 'lost' ? 'missed' : 'failed'
}

export function worstOf(outcomes: readonly Outcome[]): Outcome {
  return outcomes.reduce((worst, each) => (OUTCOMES.indexOf(each) > OUTCOMES.indexOf(worst) ? each : worst))
}
