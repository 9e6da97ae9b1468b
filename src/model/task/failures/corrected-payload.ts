/** Builds the definition of a dead task that an operator retries with a new payload. */

import { ByteReader, ByteWriter, utf8Of } from '../../../lib/bytes.ts'
import { Definition, writeDefinition } from '../definition.ts'
import { callerIdOfRun, hashText } from '../ids/derived-ids.ts'

/** `request` identifies the retry. */
export function withCorrectedPayload(
  definition: Definition,
  payload: string,
  now: number,
  request: { readonly caller: string; readonly n: number },
): Definition {
  const { id, name, ifAbsent, keyTtlMs, storedPolicyText, extras, policy } = definition
  // The run keeps its scheduled time, unless it would then be too late to start.
  const mayBeLate = policy.startWithinMs === undefined && policy.misfire.kind !== 'skip'
  const out = new ByteWriter(definition.payloadStart - definition.start + 3 * payload.length + 64)
  const input = {
    // The task has had an earlier generation, which a generated ID rules out.
    id,
    name,
    isGenerated: false,
    ifAbsent,
    keyTtlMs,
    payload,
    madeAt: now,
    schedule: { kind: 'at', at: mayBeLate ? Math.min(definition.at, now) : now },
    policyText: storedPolicyText,
    extras: extras?.parent && {
      ...extras,
      again: undefined,
      createdAt: undefined,
      requestedPayload: requestedPayloadHashOf(definition),
    },
  } as const
  writeDefinition(out, input, callerIdOfRun(`${request.caller} ${request.n}`), 1)
  const bytes = out.take()
  return new Definition(new ByteReader(bytes), bytes.length)
}

/** Returns a hash of the payload that the task's parent asked for. */
export function requestedPayloadHashOf({ extras, payload }: Definition): string {
  return extras?.requestedPayload ?? hashText(utf8Of(payload)).slice(0, 20)
}
