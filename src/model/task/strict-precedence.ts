/**
 * One side of a partition can create an at-least-once task while only the other side knows a strict task of the same id. The greater
 * generation usually wins a merge, but an uncommitted creation must not erase a committed task.
 *
 * Changes arrive in causal order, and an id changes its guarantee only after its task has finished. An at-least-once generation that
 * meets an unfinished strict one is therefore concurrent with it, and is discarded. Tested by: test/engine/mesh/strict/strict-precedence.slow.test.ts.
 */

import type { Change } from './change.ts'
import type { Definition } from './definition.ts'
import { hasEnded } from './merge.ts'
import { isStrict } from './policy/policy.ts'
import { NEVER, type TaskRecord } from './record.ts'

interface Generation {
  readonly life: number
  readonly firstLife: boolean
  readonly definition: Definition | undefined
}

/**
 * Returns true if a strict (at-most-once or exactly-once) task must survive a merge with `other`, a newer at-least-once
 * task with the same id. That is the case if `other` was created without knowing of `record`.
 */
export function strictTaskTakesPrecedence(record: TaskRecord, other: Generation): boolean {
  if (!isStrictWithNewerNonStrict(record, other) || hasEnded(record)) return false
  // `record` may have finished and be retained only for deduplication or a manual retry. `other` is then a valid
  // successor, unless it claims to be the first task with this id (`firstLife`).
  return other.firstLife || record.nextAt !== NEVER || record.hasOpenRun
}

/**
 * Returns true if the change creates a strict (at-most-once or exactly-once) task that must replace `record`, a newer
 * at-least-once task with the same id.
 */
export function strictCreationReplaces(change: Change, record: TaskRecord): boolean {
  return isStrictWithNewerNonStrict(change, record) && change.version?.rev === 1
}

/** Rounds up to an odd generation for a strict task, and to an even one otherwise. Equal generations would merge into one record. */
export function distinctGeneration(life: number, { policy }: Definition): number {
  return (life % 2 === 1) === isStrict(policy) ? life : life + 1
}

function isStrictWithNewerNonStrict({ life, definition }: Generation, other: Generation): boolean {
  if (life >= other.life || definition === undefined || other.definition === undefined) return false
  return isStrict(definition.policy) && !isStrict(other.definition.policy)
}
