/**
 * Definitions, skips and cancels of one generation share a version order, so a merge keeps only one of two concurrent changes.
 * Without a partition, a skip never revives a cancelled task, and a new definition keeps the skips. This file finds the cancels and
 * skips that a merge has overridden, and encodes them as notices. Tested by: test/engine/mesh/concurrent-changes.test.ts.
 */

import { isAutomatic, type PauseSnapshot } from './automatic-pause.ts'
import type { Change } from './change.ts'
import type { Definition } from './definition.ts'
import { haveSameRequestId } from './inheritance.ts'
import { hasEnded } from './merge.ts'
import { encodeInheritanceNotice } from './notices.ts'
import { isStrict } from './policy.ts'
import type { TaskRecord } from './record.ts'
import type { Skip } from './schedule/schedule.ts'

/** The changes that compete in a merge. */
export interface Conflict {
  readonly hasCancel: boolean
  /** Definitions that were written without knowledge of each other. */
  readonly definitions: readonly Definition[]
}

/** Detects a conflict between a record and an incoming change. Call this before applying the change. */
export function conflictWithChange(record: TaskRecord, change: Change): Conflict | undefined {
  const { life, definition, version, register } = change
  if (life !== record.life) return undefined
  if (register?.what === 'cancelled') return conflictOf(register.rev <= record.rev, [])
  if (definition === undefined || version === undefined) return undefined
  const isConcurrent = version.rev > 1 && version.rev <= record.rev
  return conflictOf(record.cancelled, isConcurrent ? [record.definition, definition] : [])
}

/** Detects a conflict between two replicas of a record. Call this before merging them. */
export function conflictWithReplica(a: TaskRecord, b: TaskRecord): Conflict | undefined {
  if (a.life !== b.life) return undefined
  const isConcurrent = !a.includes(b.actor, b.definedN) && !b.includes(a.actor, a.definedN)
  return conflictOf(a.cancelled !== b.cancelled, isConcurrent ? [a.definition, b.definition] : [])
}

function conflictOf(hasCancel: boolean, definitions: readonly Definition[]): Conflict | undefined {
  return hasCancel || definitions.length > 0 ? { hasCancel, definitions } : undefined
}

/** The notices that restore the changes that the merged record has lost. */
export function overriddenNotices(record: TaskRecord, conflict: Conflict, now: number): Uint8Array[] {
  const { id, life, definition, cancelVersion, hlc } = record
  if (record.outbox || hasEnded(record)) return []
  if (conflict.hasCancel && cancelVersion !== undefined && wasScheduledBefore(record, cancelVersion.hlc))
    return [encodeInheritanceNotice(id, life, { kind: 'cancel', hlc: cancelVersion.hlc, against: hlc }, now)]
  const skips = conflict.definitions.flatMap(loser => {
    // If the winning definition differs only by having fewer skips, the user removed those skips deliberately.
    const isUndo = haveSameRequestId(loser, definition) && missingSkips(definition, loser).length === 0
    return isUndo ? [] : missingSkips(loser, definition)
  })
  return skips.length === 0
    ? []
    : [encodeInheritanceNotice(id, life, { kind: 'skips', skips, against: hlc }, now)]
}

/**
 * Returns the notice that restores a user's pause, if the pause came between two executions of one `resume()` request.
 * The notice's timestamp directly follows the second execution, so every later pause or resume still wins.
 */
export function restoredPauseNotices(
  record: TaskRecord,
  { version }: PauseSnapshot,
  firstResumedAt: number,
  now: number,
): Uint8Array[] {
  const { id, life, paused, pausedVersion } = record
  if (paused || pausedVersion === undefined || hasEnded(record)) return []
  if (isAutomatic(version) || version.hlc / 1000 <= firstResumedAt) return []
  return [encodeInheritanceNotice(id, life, { kind: 'pause', paused: true, hlc: pausedVersion.hlc + 1 }, now)]
}

/**
 * Returns the notice that restores a cancellation, if it came between two executions of one `schedule()` request. The
 * first execution replaced `loser`. The second found that task cancelled, and created `winner`. The notice does not
 * cancel a definition from a later call.
 */
export function restoredCancelNotices(
  loser: TaskRecord,
  winner: TaskRecord,
  requestWindowMs: number,
  now: number,
): Uint8Array[] {
  const { cancelVersion, definition: first } = loser
  const { id, life, definition: retry } = winner
  if (!loser.cancelled || cancelVersion === undefined || loser.rev <= 1) return []
  if (winner.rev > 1 || winner.outbox || hasEnded(winner) || isStrict(retry.policy)) return []
  const isRetry = haveSameRequestId(first, retry) && retry.madeAt - first.madeAt < requestWindowMs
  if (!isRetry || !wasScheduledBefore(loser, cancelVersion.hlc)) return []
  return [encodeInheritanceNotice(id, life, { kind: 'cancel', hlc: (retry.madeAt + 1) * 1000 }, now)]
}

/**
 * Returns true if the task's `schedule()` call preceded `hlc`. Adding a skip does not change the time of that call. A
 * `schedule()` call after a cancellation recreates the task, so that cancellation must stay overridden.
 */
export function wasScheduledBefore({ definition }: TaskRecord, hlc: number): boolean {
  return definition.madeAt < hlc / 1000
}

/** The skips of `source` that `target` lacks. */
function missingSkips(source: Definition, target: Definition): Skip[] {
  const known = skipsOf(target)
  return skipsOf(source).filter(({ from, to }) => !known.some(each => each.from <= from && to <= each.to))
}

function skipsOf({ schedule }: Definition): readonly Skip[] {
  return schedule.kind === 'at' ? [] : (schedule.skips ?? [])
}
