/**
 * An entry of the dead letter index. The key is `f/<partition>/<id>`, and the value is the time of the failure.
 *
 * In a mesh, the partition is the task's range. A standalone store has only partition 0, so its dead letters sort by ID.
 */

import { readSortableF64, writeSortableF64 } from '../../../lib/bytes.ts'
import { NEVER, type TaskRecord } from '../../../model/task/record.ts'
import { deadRunOf, hasReachedMaxOccurrences } from '../../../model/task/transitions.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { deadLetterKey, taskIdOf } from '../keys.ts'
import type { StoreEntry } from '../pages.ts'

export interface DeadLetter {
  readonly id: string
  /** In epoch ms, or NEVER if no limit may discard the task. */
  readonly failedAt: number
}

const VALUE_BYTES = 8

/** Returns undefined if the task is not dead. */
export function deadLetterOf(record: TaskRecord): DeadLetter | undefined {
  const run = deadRunOf(record)
  if (run === undefined) return undefined
  // These records prevent their runs from being scheduled again.
  const isExempt = hasReachedMaxOccurrences(record) || record.definition.policy.backfill !== undefined
  return { id: record.id, failedAt: isExempt ? NEVER : run.endedAt }
}

export function putDeadLetter(partition: number, { id, failedAt }: DeadLetter): StoreOp {
  const value = new Uint8Array(VALUE_BYTES)
  writeSortableF64(value, 0, failedAt)
  return { type: 'put', key: deadLetterKey(partition, id), value }
}

/** The value needs no checksum, because it is compared with the record before a task is discarded. */
export function decodeDeadLetter([key, value]: StoreEntry): DeadLetter {
  return { id: taskIdOf(key), failedAt: value.length === VALUE_BYTES ? readSortableF64(value, 0) : NEVER }
}
