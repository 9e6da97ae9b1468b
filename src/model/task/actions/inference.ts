/**
 * Combines the action logs of records and changes, also across generations of a task.
 *
 * Plain creations, automatic pauses and older releases write no log entries. Their actions are inferred from the versions
 * that they wrote, before a merge or another request overwrites those versions.
 */

import type { Change } from '../change.ts'
import type { Definition } from '../definition.ts'
import { isAutomatic } from '../failures/automatic-pause.ts'
import { hasEnded } from '../merge.ts'
import { isStrict } from '../policy/policy.ts'
import type { TaskRecord } from '../record.ts'
import { Jitter } from '../schedule/jitter.ts'
import type { Skip } from '../schedule/schedule.ts'
import { SKIPS_MAX, STORED_SKIPS_MAX, shiftSkipSpans, skipsOf } from '../schedule/skip-spans.ts'
import {
  type Action,
  type ActionKind,
  type ActionLog,
  CERTAINTY,
  EMPTY_LOG,
  joinLogs,
  newAction,
  requestKeyOf,
  withActions,
} from './log.ts'

type DefinitionVersion = Pick<TaskRecord, 'definition' | 'firstLife' | 'rev' | 'hlc'>

const KIND_BY_REGISTER = { paused: 'pause', resumed: 'resume', cancelled: 'cancel' } as const

/** Only one owner at a time can change a strict task, and users cannot change internal records. */
export function canHaveLog(definition: Definition): boolean {
  return !isStrict(definition.policy) && definition.kind === 'task'
}

/** Returns `log` with the actions that the record's state implies. */
export function completeLog(record: TaskRecord, log = record.actions ?? EMPTY_LOG): ActionLog {
  const { paused, pausedVersion, cancelled, cancelVersion } = record
  const actions = definitionActions(log, record, hasEnded(record) && !cancelled)
  if (pausedVersion !== undefined)
    actions.push(...registerActions(log, paused ? 'pause' : 'resume', pausedVersion.hlc))
  if (cancelVersion !== undefined) actions.push(...registerActions(log, 'cancel', cancelVersion.hlc))
  return withActions(log, actions)
}

/** Returns the log for the result of merging two records with one ID. Call this before the merge. */
export function logOfBoth(a: TaskRecord, b: TaskRecord): ActionLog | undefined {
  if (!needsLog(a, b) || !canHaveLog(b.definition)) return undefined
  return completeLog(b, completeLog(a, joinLogs(a.actions ?? EMPTY_LOG, b.actions ?? EMPTY_LOG)))
}

/** Returns the log after a change of any generation, or undefined if the log is unaffected. Call this before the merge. */
export function logAfterChange(record: TaskRecord, change: Change): ActionLog | undefined {
  if (!needsLog(record, change)) return undefined
  const { actions, definition, firstLife, version, register, dropped } = change
  if ((actions ?? definition ?? register) === undefined && !dropped) return undefined
  if (definition !== undefined && !canHaveLog(definition)) return undefined
  const known = record.actions ?? EMPTY_LOG
  const log = completeLog(record, actions === undefined ? known : joinLogs(known, actions))
  if (register !== undefined)
    return withActions(log, registerActions(log, KIND_BY_REGISTER[register.what], register.hlc))
  if (version === undefined) return log
  if (definition !== undefined)
    return withActions(log, definitionActions(log, { ...version, definition, firstLife }, false))
  const finished = log.actions.filter(({ hlc }) => dropped && hlc === version.hlc)
  return withActions(
    log,
    finished.map(action => ({ ...action, isFinished: true })),
  )
}

/** Removes the task's jitter from skipped periods, because the winning definition may have another jitter. */
export function withoutJitter(definition: Definition, skips = skipsOf(definition.schedule)): Skip[] {
  return skips.length === 0 ? [] : shiftSkipSpans(skips, -new Jitter(definition).delayMs)
}

/** Returns the action that sets the definition's skips. A definition can have more skips than an action holds. */
export function skipListActions(definition: Definition, hlc: number): Action[] {
  const spans = withoutJitter(definition)
  if (spans.length > STORED_SKIPS_MAX) return []
  return [newAction('set-skips', hlc, { spans: spans.slice(-SKIPS_MAX) })]
}

/** Without a log on either side, only two independent creations of the task can conflict. */
function needsLog(record: TaskRecord, other: Pick<Change, 'actions' | 'life' | 'firstLife'>): boolean {
  const areIndependent = record.life !== other.life && (record.life > other.life ? record : other).firstLife
  if (record.actions === undefined && other.actions === undefined && !areIndependent) return false
  return !record.outbox && canHaveLog(record.definition)
}

function definitionActions(
  log: ActionLog,
  { definition, firstLife, rev, hlc }: DefinitionVersion,
  isFinished: boolean,
): Action[] {
  // The log can outlive the flush that would release the frame.
  definition.releaseFrame()
  const request = requestKeyOf(definition)
  const known = log.actions.filter(({ defines }) => defines === request)
  const actions: Action[] = known
    .slice(-1)
    .filter(action => action.definition === undefined || isFinished)
    .map(action => ({ ...action, definition, isFinished }))
  // A later revision of a known definition has only changed the skips.
  if (!known.some(action => rev > 1 || action.hlc === hlc)) {
    const kind = rev === 1 && !firstLife ? 'recreate' : 'define'
    const certainty = rev === 1 && firstLife ? CERTAINTY.uncertain : CERTAINTY.inferred
    actions.push(newAction(kind, hlc, { request, certainty, defines: request, definition, isFinished }))
  }
  if (definition.recurring && !hasActionAt(log, hlc) && (rev > 1 || skipsOf(definition.schedule).length > 0))
    actions.push(...skipListActions(definition, hlc))
  return actions
}

function registerActions(log: ActionLog, kind: ActionKind, hlc: number): Action[] {
  const onlyCountsPoison = kind === 'resume' && isAutomatic({ hlc })
  return onlyCountsPoison || hasActionAt(log, hlc) ? [] : [newAction(kind, hlc)]
}

function hasActionAt({ actions }: ActionLog, hlc: number): boolean {
  return actions.some(action => action.hlc === hlc)
}
