/**
 * The task that `onFailure` creates. It is a follow-up of the failed run, so it is stored in the failure's commit.
 *
 * Invariant: each retry round of a run has at most one hook task, because the ID derives from both. A hook task has no
 * hook itself, so failures cannot start an endless chain. Tested by test/testing/on-failure.test.ts.
 */

import { ByteWriter, utf8Of } from '../../../lib/bytes.ts'
import { type Definition, writeDefinition } from '../definition.ts'
import { callerIdOfRun, followUpIdPrefix } from '../ids/derived-ids.ts'
import { runIdOf } from '../ids/ids.ts'
import { PAYLOAD_BYTES_MAX } from '../json-value.ts'
import { isStrict, policyText } from '../policy/policy.ts'
import { withTenant } from '../policy/policy-text.ts'
import type { Run, TaskRecord } from '../record.ts'
import type { RunErrorView } from '../views.ts'

/**
 * The payload of the handler that `onFailure` names.
 * @typeParam Payload - The payload type of the failed task.
 */
export interface Failure<Payload = unknown> {
  /** The id of the failed task. */
  readonly task: string
  /** The id of the failed run. Pass it to `retry()`, `logs()` or `explain()`. */
  readonly run: string
  /** The name of the failed run's handler. */
  readonly name: string
  /** `unknown` means that an at-most-once run was interrupted, and may have done its work. */
  readonly state: 'failed' | 'unknown'
  /** The error that ended the run. */
  readonly error: RunErrorView
  /** The failed task's payload. Absent if the task has none, or if this object would exceed 256 KiB. */
  readonly payload?: Payload
}

const HOOK_ID_PATTERN = /\/failure\.\d+$/

/** False for hook tasks, and for cleanup tasks, whose run has already failed or was cancelled. */
export function mayHaveFailureHook({ id, kind, extras }: Definition): boolean {
  return kind === 'task' && extras?.cleansUp === undefined && !HOOK_ID_PATTERN.test(id)
}

/** Encodes the task that reports the run's failure to the handler `hook`. */
export function encodeFailureHook(
  hook: string,
  { id: task, life, firstLife, definition }: TaskRecord,
  { instant, retryRound, steps }: Run,
  { state, error }: Pick<Failure, 'state' | 'error'>,
  now: number,
): Uint8Array {
  const run = runIdOf(task, life, firstLife, instant)
  const id = `${followUpIdPrefix(run)}/failure.${retryRound}`
  const failure: Failure = { task, run, name: definition.name, state, error }
  // An at-most-once hook would be lost in the same kind of crash that it reports.
  const policy = isStrict(definition.policy) ? policyText({ guarantee: 'exactly-once' }) : ''
  const at = Math.floor(now)
  const input = {
    id,
    name: hook,
    isGenerated: false,
    ifAbsent: true,
    keyTtlMs: 0,
    madeAt: at,
    schedule: { kind: 'at', at },
    policyText: definition.tenant === undefined ? policy : withTenant(policy, definition.tenant),
    meta: definition.meta,
    payload: withPayloadIfItFits(JSON.stringify(failure), steps?.keptPayload ?? definition.payload),
  } as const
  const out = new ByteWriter(512)
  writeDefinition(out, input, callerIdOfRun(id), 1)
  return out.take()
}

function withPayloadIfItFits(failure: string, payload: Uint8Array): string {
  const whole = `${failure.slice(0, -1)},"payload":${utf8Of(payload)}}`
  return payload.length > 0 && Buffer.byteLength(whole) <= PAYLOAD_BYTES_MAX ? whole : failure
}
