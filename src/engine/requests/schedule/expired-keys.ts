/** Lets a new task take a key whose `keyTtl` has passed, while the record of the earlier task still exists. */

import { type Definition, withoutKey } from '../../../model/task/definition.ts'
import { isKeyedId, movedIdOf } from '../../../model/task/failures/moved-dead-letters.ts'
import { callerIdOfRun } from '../../../model/task/ids/derived-ids.ts'
import { runIdOf } from '../../../model/task/ids/ids.ts'
import { childrenWithoutOutcome } from '../../../model/task/steps/family.ts'
import { noteEntry, substituteChildNoteKey } from '../../../model/task/steps/notes.ts'
import { deadChildrenOf } from '../../../model/task/steps/relatives.ts'
import type { Steps } from '../../../model/task/steps/steps.ts'
import { deadRunOf, isTaskFinished } from '../../../model/task/transitions.ts'
import type { EngineContext } from '../../runs/context.ts'
import type { Lifecycle } from '../../runs/lifecycle.ts'
import { type LiveRecord, LiveRun } from '../../runs/live-run.ts'
import { decodeExport, encodeExport } from '../../store/record-codec.ts'
import { STORE_LOCAL_FIELDS } from '../backup/restore.ts'

/** `keyTtl: 0` is stored as this value, because 0 means that a task has no key. */
const KEY_TTL_MS_MIN = 1

/** Whether the definition has a key that the finished task no longer holds. */
export function takesExpiredKey(record: LiveRecord, given: Definition, now: number): boolean {
  const last = record.runs.at(-1)
  if (last === undefined || !isTaskFinished(record) || !given.ifAbsent || !isKeyedId(given.id)) return false
  // Children report to the original ID, so a retry of the moved task would wait for them forever.
  if (childrenWithoutOutcome(deadRunOf(record)?.steps).next().done !== true) return false
  const { keyTtlMs } = record.definition
  return keyTtlMs <= KEY_TTL_MS_MIN || now >= last.endedAt + keyTtlMs
}

/** Returns a copy of a dead letter under its new ID, or undefined if the task is not dead. */
export function movedCopyOf(record: LiveRecord): LiveRecord | undefined {
  const dead = deadRunOf(record)
  if (dead === undefined) return undefined
  const id = movedIdOf(record.id, record.life, dead)
  const copy = decodeExport<LiveRun>(
    encodeExport(record),
    record.range,
    (owner, instant, manual) => new LiveRun(owner, instant, manual),
  )
  const definition = withoutKey(record.definition, id, callerIdOfRun(id))
  Object.assign(copy, { id, definition, ...STORE_LOCAL_FIELDS })
  const run = copy.runs.at(-1) as LiveRun
  // The fence also marks a poison run and a run that was rolled back.
  Object.assign(run, { fence: dead.fence, n: 0, journaledAttempts: run.attempt })
  if (run.steps !== undefined)
    noteFailedChildren(run.steps, runIdOf(record.id, record.life, record.firstLife, run.instant))
  run.steps?.markUnjournaled()
  copy.runs = [run]
  return copy
}

/** Stores the IDs of the failed children, which a retry would otherwise derive from the new run ID. */
function noteFailedChildren(steps: Steps, originalRunId: string): void {
  for (const [key, id] of deadChildrenOf(originalRunId, steps))
    steps.add(noteEntry(steps, substituteChildNoteKey(key), id))
}

/** Call this in the turn that replaces or drops the original, so that one commit has both changes. */
export function storeMovedCopy(
  { store, lifecycle }: Pick<EngineContext, 'store'> & { readonly lifecycle: Lifecycle },
  copy: LiveRecord,
): void {
  // Another node has made the same move concurrently.
  if (store.inMemory(copy.id) !== undefined) return
  copy.actor = store.actorOf(copy)
  store.created(copy)
  store.updated(copy, { times: true, runs: copy.runs })
  if (copy.tenure === undefined) store.history.add(copy, copy.runs[0] as LiveRun, true, true)
  lifecycle.adopt(copy)
}
