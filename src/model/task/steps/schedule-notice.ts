/**
 * A follow-up with an `id` or a `key` may replace or match an existing task, which only that task's owner can decide. The
 * run therefore commits a notice whose payload is the task's encoded definition. The notice hashes to the task's range.
 *
 * Version 0.6.1 discards an unknown notice, but keeps a hidden task that no worker takes. This notice has the form of
 * such a task, so it waits until an upgraded node owns the range.
 */

import { ByteReader, ByteWriter } from '../../../lib/bytes.ts'
import {
  Definition,
  type DefinitionInput,
  withCommitTime,
  withTimes,
  writeDefinition,
} from '../definition.ts'
import { callerIdOfRun, hashText } from '../ids/derived-ids.ts'
import { findIdInSlot, hashSlotOfId } from '../ids/ids.ts'
import { isStrict, policyText } from '../policy/policy.ts'
import { policyOfInput } from '../policy/policy-text.ts'
import { RESERVED_HANDLERS } from '../record-kind.ts'

export function isScheduleNotice({ name }: Pick<Definition, 'name'>): boolean {
  return name === RESERVED_HANDLERS.schedule
}

/** `call` identifies the `run.schedule()` call, so that a repeated attempt encodes the same notice. */
export function encodeScheduleNotice(task: DefinitionInput, call: string): Uint8Array {
  const name = hashText(`${call} ${task.id}`).slice(0, 24)
  const input = {
    id: findIdInSlot(hashSlotOfId(task.id), n => `~schedule/${name}.${n}`),
    name: RESERVED_HANDLERS.schedule,
    isGenerated: false,
    ifAbsent: true,
    keyTtlMs: 0,
    madeAt: task.madeAt,
    schedule: { kind: 'at', at: Math.floor(task.madeAt) },
    // A strict notice is delivered once, and is dropped in the same Raft commit that changes the task.
    policyText: isStrict(policyOfInput(task)) ? policyText({ guarantee: 'exactly-once' }) : '',
    payload: '',
  } as const
  const [out, caller] = [new ByteWriter(1024), callerIdOfRun(name)]
  writeDefinition(out, input, caller, 1)
  writeDefinition(out, task, caller, 2)
  return out.take()
}

/** Returns the definition in the notice. The call counts as made at the run's commit, which is the notice's `madeAt`. */
export function scheduledTaskOf({ payload, madeAt: committedAt }: Definition): Definition {
  const task = withCommitTime(new Definition(new ByteReader(payload), payload.length), committedAt)
  const { debounce, throttleMs } = task.policy
  if (debounce === undefined && throttleMs === undefined) return task
  const madeAt = Math.floor(committedAt)
  return withTimes(task, madeAt + (debounce?.waitMs ?? 0), madeAt)
}
