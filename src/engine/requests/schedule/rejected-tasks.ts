/**
 * Stores the task of a permanently rejected deferred call as a dead letter, because its caller has been acknowledged.
 *
 * Invariant: the dead letter is committed before the rejection is reported, which lets the inbox delete the call. Its ID
 * derives from the request, so a row that is read twice leaves one dead letter.
 */

import { type CarillonError, isCarillonError } from '../../../errors.ts'
import {
  asIndependentOneOff,
  type Definition,
  withoutKey,
  withTimes,
} from '../../../model/task/definition.ts'
import { callerIdOfRun } from '../../../model/task/ids/derived-ids.ts'
import { findIdInSlot, hashSlotOfId } from '../../../model/task/ids/ids.ts'
import { NEVER } from '../../../model/task/record.ts'
import { openRun, startAttempt } from '../../../model/task/transitions.ts'
import type { LogPosition } from '../../runs/commit-log.ts'
import { LiveRun } from '../../runs/live-run.ts'
import { isPermanentRejection } from '../call-order.ts'
import type { ScheduleResult } from './results.ts'
import type { TaskUpsertParts } from './upsert.ts'

interface Batch {
  readonly results: ReadonlyArray<ScheduleResult | undefined>
  readonly position: LogPosition
}

type Parts = Omit<TaskUpsertParts, 'queueRefusal'>

/** Returns the batch once its position includes the dead letters. A dead letter that must wait replaces its result by the reason. */
export function keepRejectedTasks<B extends Batch>(
  parts: Parts,
  definitions: readonly Definition[],
  batch: B,
): B | Promise<B> {
  const rejected = definitions.flatMap((given, i) => {
    const error = batch.results[i]
    return isCarillonError(error) && isPermanentRejection(error)
      ? [{ i, given, error, id: deadLetterIdOf(given) }]
      : []
  })
  if (rejected.length === 0) return batch
  return parts.store.load(rejected.map(({ id }) => id)).then(() => {
    const results = [...batch.results]
    for (const { i, given, error, id } of rejected)
      results[i] = storeDeadLetter(parts, id, given, error, batch.position) ?? error
    return { ...batch, results }
  })
}

/** The ID is in the range of the rejected task, so both have one owner. */
function deadLetterIdOf({ id, caller, requestNumber }: Definition): string {
  return findIdInSlot(hashSlotOfId(id), n => `${id}/rejected.${caller}.${requestNumber}-${n}`)
}

/** Returns an error if this node cannot store the dead letter now. */
function storeDeadLetter(
  { store, ownership, creator, lifecycle, now }: Parts,
  id: string,
  given: Definition,
  { name, code, message }: CarillonError,
  position: LogPosition,
): CarillonError | undefined {
  const at = Math.floor(now())
  const definition = withTimes(withoutKey(asIndependentOneOff(given), id, callerIdOfRun(id)), at, at)
  const task = { range: store.rangeOf(id), definition }
  const rejection = ownership().rejectionOf(task)
  if (rejection !== undefined) return rejection
  position.addStrict(task)
  if (store.lastGenerationOf(id) !== undefined) {
    position.addAll(task.range, store.inMemory(id)?.dots ?? [])
    return undefined
  }
  const record = creator.createRecord(definition, task.range, 1, true)
  const run = new LiveRun(record, at, false)
  const error = {
    name,
    code,
    message: `The deferred schedule() call for task "${given.id}" was rejected. ${message}`,
  }
  lifecycle.reporter.taskCreated(record)
  openRun(record, run, NEVER)
  // The rejection counts as the first attempt.
  startAttempt(run, at)
  lifecycle.end(run, 'failed', at, Buffer.from(JSON.stringify(error)))
  position.add(record)
  return undefined
}
