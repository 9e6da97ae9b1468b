/**
 * Compares a task with its action log. On each subject, the latest request wins, and a retried request counts at its first
 * execution. The merge of the records can differ from that outcome, and the owner then corrects the task.
 *
 * A correction reuses the timestamp of the winning action, so it never counts as a newer request.
 */

import type { Definition } from '../definition.ts'
import { hasEnded } from '../merge.ts'
import type { TaskRecord } from '../record.ts'
import { Jitter } from '../schedule/jitter.ts'
import type { Skip } from '../schedule/schedule.ts'
import {
  addSkipSpan,
  mergeOldestSkips,
  removeSkipSpan,
  SKIPS_MAX,
  STORED_SKIPS_MAX,
  shiftSkipSpans,
  skipSameTimes,
  skipsOf,
} from '../schedule/skip-spans.ts'
import { isTaskFinished } from '../transitions.ts'
import { completeLog, withoutJitter } from './inference.ts'
import {
  type Action,
  type ActionLog,
  mayBeConcurrent,
  requestKeyOf,
  SUBJECTS,
  withoutRetries,
} from './log.ts'

export type Correction =
  | { readonly kind: 'cancel'; readonly hlc: number }
  | { readonly kind: 'define'; readonly hlc: number; readonly definition: Definition }
  | { readonly kind: 'pause'; readonly hlc: number; readonly paused: boolean }
  | { readonly kind: 'skips'; readonly hlc: number; readonly skips: readonly Skip[] }

/** Returns the next correction that the task needs, if any. */
export function nextCorrection(record: TaskRecord, now: number): Correction | undefined {
  if (!mayHaveConflict(record) || record.timesVersion !== undefined) return undefined
  const log = completeLog(record)
  const actions = withoutRetries(log)
  const on = (subject: keyof typeof SUBJECTS): Action[] =>
    actions.filter(({ kind }) => SUBJECTS[subject].kinds.includes(kind))
  const correction = definitionCorrection(record, on('definition').at(-1), log)
  if (correction !== undefined || !isActive(record)) return correction
  return pauseCorrection(record, on('pause').at(-1)) ?? skipsCorrection(record, on('skips'), now)
}

/** A first creation is always uncertain, but conflicts only with an earlier action. */
export function mayHaveConflict({ actions: log }: TaskRecord): boolean {
  return (
    log?.actions.some((action, i) => mayBeConcurrent(action) && (i > 0 || action.kind !== 'define')) === true
  )
}

export function isActive(record: TaskRecord): boolean {
  return !hasEnded(record) && !isTaskFinished(record)
}

function definitionCorrection(
  record: TaskRecord,
  winner: Action | undefined,
  log: ActionLog,
): Correction | undefined {
  if (winner === undefined) return undefined
  const { kind, hlc, defines } = winner
  const cancellation = isActive(record) ? ({ kind: 'cancel', hlc } as const) : undefined
  if (kind === 'cancel') return cancellation
  // A recreated child would report a second outcome to its parent.
  const { parent, cleansUp } = record.definition.extras ?? {}
  if ((parent ?? cleansUp) !== undefined) return undefined
  if (!record.cancelled && defines === requestKeyOf(record.definition))
    return isBlockedByCancellation(record) ? cancellation : undefined
  const executions = log.actions.filter(action => action.defines === defines)
  const definition = executions.findLast(action => action.definition !== undefined)?.definition
  if (definition?.ifAbsent === true && !record.cancelled) return undefined
  if (executions.some(({ isFinished }) => isFinished)) return cancellation
  return definition && { kind: 'define', hlc, definition }
}

/**
 * Returns true if an overridden cancellation has ended the run of an upcoming occurrence. Only a new generation can
 * execute that occurrence, so the task is cancelled, and the next correction creates it again.
 */
function isBlockedByCancellation({ cancelVersion, hasOpenRun, runs, nextAt }: TaskRecord): boolean {
  if (cancelVersion === undefined || hasOpenRun) return false
  return runs.some(({ state, manual, instant }) => state === 'cancelled' && !manual && instant === nextAt)
}

function pauseCorrection(record: TaskRecord, winner: Action | undefined): Correction | undefined {
  const paused = winner?.kind === 'pause'
  return winner === undefined || paused === record.paused
    ? undefined
    : { kind: 'pause', hlc: winner.hlc, paused }
}

function skipsCorrection(
  record: TaskRecord,
  actions: readonly Action[],
  now: number,
): Correction | undefined {
  const { definition, hlc, lastAt } = record
  if (!definition.recurring || definition.when !== undefined || actions.length === 0) return undefined
  const all = shiftSkipSpans(
    actions.reduce(applyToSkips, withoutJitter(definition)),
    new Jitter(definition).delayMs,
  )
  const past = all.filter(({ to }) => to <= now)
  const upcoming = all.filter(({ to }) => to > now).slice(0, SKIPS_MAX)
  const open = record.runs
    .filter(run => record.isOpen(run))
    .map(({ instant }) => ({ from: instant, to: instant }))
  const merged = mergeOldestSkips([...past, ...upcoming], Math.min(now, lastAt), open)
  const skips = merged.slice(-STORED_SKIPS_MAX)
  return skipSameTimes(skips, skipsOf(definition.schedule), now) ? undefined : { kind: 'skips', hlc, skips }
}

function applyToSkips(skips: readonly Skip[], { kind, spans }: Action): readonly Skip[] {
  if (kind === 'skip') return spans.reduce(addSkipSpan, skips)
  return kind === 'unskip' ? spans.reduce(removeSkipSpan, [...skips]) : spans
}
