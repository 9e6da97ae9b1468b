/**
 * Both sides of a partition may create the same at-least-once task, for example when a call is retried. The merge keeps only the greater
 * generation, the winner. This file decides what the winner inherits from the loser, and encodes that as notices.
 *
 * The rule is the outcome without a partition. Scheduling a live task again keeps its triggered runs and its messages. The
 * action log decides the definition, the pause, the skips and the cancellation (actions/log.ts).
 */

import { ByteReader, fromBase64, utf8Of } from '../../lib/bytes.ts'
import { asIndependentOneOff, DEFINITION_BYTES_MAX, Definition } from './definition.ts'
import { hasEnded } from './merge.ts'
import { isStrict } from './policy/policy.ts'
import type { Run, TaskRecord } from './record.ts'
import { isChunked } from './steps/chunks.ts'
import {
  encodeInheritanceNotice,
  type InheritanceNotice,
  type LostUserAction,
  type TaskRequest,
  writeNotice,
} from './steps/notices.ts'

/**
 * The revision number that marks an incomplete record of a task that lost a merge. That task's own definition is
 * unknown, so the record uses the winning task's definition.
 */
export const UNKNOWN_DEFINITION_REV = 0

/**
 * Returns true if two tasks with the same id were created independently, for example on both sides of a partition.
 * `winner` is the task that the merge keeps.
 */
export function areConcurrent(loser: TaskRecord, winner: TaskRecord): boolean {
  if (winner.outbox || isStrict(winner.definition.policy)) return false
  if (hasEnded(winner) && (winner.cancelled || unfinishedTriggersOf(loser).length === 0)) return false
  return mayBeUnawareOf(winner, loser)
}

/** Like `areConcurrent`, but also for a winner that has ended. The loser's definition must be known. */
export function wereCreatedConcurrently(loser: TaskRecord, winner: TaskRecord): boolean {
  if (winner.outbox || isStrict(winner.definition.policy) || loser.rev === UNKNOWN_DEFINITION_REV)
    return false
  return mayBeUnawareOf(winner, loser)
}

function mayBeUnawareOf(winner: TaskRecord, loser: TaskRecord): boolean {
  // If the winner knew of no earlier task with this id (`firstLife`), it cannot have seen the loser. Otherwise it may
  // simply have been created later, unless both tasks come from the same request.
  return winner.firstLife || (!loser.firstLife && !hasEnded(loser) && isSameRequest(loser, winner))
}

/**
 * Returns the triggers that an outdated owner applied to `loser` after the task had been created again as
 * `winner`. The callers addressed the new task.
 */
export function misdirectedActions(loser: TaskRecord, winner: TaskRecord): LostUserAction[] {
  if (winner.outbox || winner.cancelled || isStrict(winner.definition.policy)) return []
  return unfinishedTriggersOf(loser, winner.life)
}

/** `isConcurrent` is the result of `areConcurrent` at the time of the merge. */
export function inheritanceNotices(
  loser: TaskRecord,
  winner: TaskRecord,
  isConcurrent: boolean,
  now: number,
): Uint8Array[] {
  const actions = isConcurrent ? userActionsToInherit(loser, winner) : misdirectedActions(loser, winner)
  return [
    ...actions.map(each =>
      encodeInheritanceNotice(
        winner.id,
        winner.life,
        each,
        now,
        each.kind === 'trigger' ? definitionForReopening(winner) : undefined,
      ),
    ),
    ...(isConcurrent ? loser.runs.flatMap(run => childOutcomeNotices(run, winner, now)) : []),
  ].filter(({ length }) => length <= DEFINITION_BYTES_MAX)
}

/** A reopened task must neither continue a schedule nor report a second outcome to a parent. */
function definitionForReopening({ definition }: TaskRecord): Definition {
  return definition.recurring || definition.extras?.parent !== undefined
    ? asIndependentOneOff(definition)
    : definition
}

export function embeddedDefinition({ definition }: InheritanceNotice): Definition | undefined {
  if (definition === undefined) return undefined
  const bytes = fromBase64(definition)
  return new Definition(new ByteReader(bytes), bytes.length)
}

/**
 * Returns true if a user action that was lost in a merge (`notice`) should be applied to this record. The record must
 * be the task generation that the notice addresses, or must have replaced that generation without a user intending it.
 */
export function shouldInherit(record: TaskRecord, notice: InheritanceNotice, writtenAt: number): boolean {
  const { life, firstLife, definition } = record
  if (life === notice.parent.life) return true
  if (isStrict(definition.policy) || notice.inheritance.kind === 'cancel') return false
  const request = embeddedDefinition(notice)
  if (request !== undefined && haveSameRequestId(request, definition)) return true
  return firstLife && life <= writtenAt
}

function userActionsToInherit(loser: TaskRecord, winner: TaskRecord): LostUserAction[] {
  if (hasEnded(loser)) return []
  return [
    ...unfinishedTriggersOf(loser),
    ...loser.runs.flatMap(run => messagesOf(run, repeatsRun(loser, winner, run))),
  ]
}

function isSameRequest({ definition: a, rev }: TaskRecord, { definition: b }: TaskRecord): boolean {
  return rev !== UNKNOWN_DEFINITION_REV && haveSameRequestId(a, b)
}

export function haveSameRequestId(a: TaskRequest, b: TaskRequest): boolean {
  return a.requestNumber === b.requestNumber && a.caller === b.caller
}

/**
 * Returns true if the task that won the merge is a one-off task that will execute this run of the discarded task again.
 */
function repeatsRun(loser: TaskRecord, winner: TaskRecord, { instant }: Run): boolean {
  const { at, recurring, ifAbsent } = winner.definition
  return !recurring && (at === instant || ifAbsent || isSameRequest(loser, winner))
}

/**
 * Returns the unfinished, manually triggered runs of the task that a merge discarded, so that the surviving task can
 * run them. Runs that the merge aborted are included, because they have no end time. `when.per` runs count as triggered,
 * because they have consumed their period's completions.
 */
function unfinishedTriggersOf(loser: TaskRecord, after = Number.NEGATIVE_INFINITY): LostUserAction[] {
  return loser.runs
    .filter(run => (run.manual || loser.definition.runsByPeriod) && run.endedAt === 0 && run.instant > after)
    .map(({ instant }) => ({ kind: 'trigger', instant }))
}

/**
 * Returns the workflow messages of a run that a merge discarded, for delivery to the surviving task. If that task
 * repeats the run from the start (`isRepeated`), consumed messages are included. Large messages from before a workflow
 * restart are omitted, because their bodies are no longer stored (steps/consumed-messages.ts).
 */
function messagesOf({ steps, endedAt }: Run, isRepeated: boolean): LostUserAction[] {
  if (steps === undefined || endedAt > 0) return []
  return [...steps.incomingEntries()]
    .filter(each => each.kind === 'message' && !isChunked(each))
    .filter(({ state, tries, body }) => state === 'open' || (isRepeated && (tries === 0 || body.length > 0)))
    .sort((a, b) => a.order - b.order)
    .map(({ key, body }) => ({ kind: 'message', key, json: utf8Of(body) }))
}

/**
 * Builds the notices that pass child task outcomes from a discarded run to the task that won the merge. Both runs share
 * the same children, and a child reports its outcome only once.
 */
function childOutcomeNotices(
  { steps, instant, endedAt }: Run,
  winner: TaskRecord,
  now: number,
): Uint8Array[] {
  if (steps?.generation !== 0 || endedAt > 0 || !winner.firstLife) return []
  if (winner.definition.at !== instant && winner.findRun(instant) === undefined) return []
  const { id: task, life } = winner
  return [...steps.incomingEntries()]
    .filter(each => each.kind === 'child' && !isChunked(each))
    .map(({ key, state, body }) =>
      writeNotice('child', task, `${task} ${life} ${instant} ${key}`, now, {
        parent: { task, life, instant, child: key },
        ok: state === 'done',
        body: body.length === 0 ? undefined : utf8Of(body),
      }),
    )
}
