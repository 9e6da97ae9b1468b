/** Decides under which handler and state a record is counted. The result depends only on fields that the index stores. */

import { hasEnded } from '../../../model/task/merge.ts'
import type { TaskRecord } from '../../../model/task/record.ts'
import { recordKind } from '../../../model/task/record-kind.ts'
import type { CountedState, CountGroup } from '../../../model/task/states.ts'
import { deadRunOf, isTaskFinished } from '../../../model/task/transitions.ts'

/** An internal record, such as the clean-up of a cancelled workflow, is counted only as a dead letter without a handler. */
export const INTERNAL_DEAD_LETTERS: CountGroup = { name: '', state: 'dead' }

/** Consecutive records usually have the same group, and share the object. */
let lastGroup: CountGroup = INTERNAL_DEAD_LETTERS

/** Returns undefined if the record is not counted. */
export function groupOf(record: TaskRecord): CountGroup | undefined {
  const state = countedStateOf(record)
  if (state === undefined || record.outbox) return undefined
  if (recordKind(record.definition) !== 'task') return state === 'dead' ? INTERNAL_DEAD_LETTERS : undefined
  const { name } = record.definition
  if (lastGroup.name !== name || lastGroup.state !== state) lastGroup = { name, state }
  return lastGroup
}

function countedStateOf(record: TaskRecord): CountedState | undefined {
  if (deadRunOf(record) !== undefined) return 'dead'
  if (hasEnded(record) || isTaskFinished(record)) return undefined
  if (record.paused) return 'paused'
  let state: CountedState = 'pending'
  for (const run of record.runs) {
    if (!record.isOpen(run)) continue
    if (run.state === 'retrying') return 'retrying'
    if (run.state === 'waiting') state = 'sleeping'
  }
  return state
}
