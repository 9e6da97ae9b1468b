/**
 * Encodes requests and decodes responses for simulated clients. They cannot use the library for this, because they must
 * be able to resend identical bytes.
 */

import { ByteReader, ByteWriter } from '../src/lib/bytes.ts'
import { writeDefinition } from '../src/model/task/definition.ts'
import { DEFAULT_POLICY, type Policy } from '../src/model/task/policy/policy.ts'
import { withTenant } from '../src/model/task/policy/policy-text.ts'
import type { CallRequest } from '../src/model/wire/calls.ts'
import type { EngineEvent } from '../src/model/wire/engine-event.ts'
import { MESSAGE, REPEATED_ERROR_STATUS, SCHEDULE_STATUS, type WireError } from '../src/model/wire/frame.ts'
import { type Hello, type RunMessage, readRun } from '../src/model/wire/worker-protocol.ts'
import type { TaskSpec } from './history.ts'

/** An error response from the engine. It does not extend Error, because capturing stack traces is slow. */
export class CallFailed {
  readonly code: string
  readonly message: string

  constructor(error: WireError) {
    this.code = error.code ?? error.name
    this.message = error.message
  }
}

/** Encodes a task definition. `callerBytes` and `n` form its request ID. */
export function encodeTaskDefinition(
  id: string,
  spec: TaskSpec,
  callerBytes: Uint8Array,
  n: number,
): Uint8Array {
  const out = new ByteWriter(256)
  const { isGenerated, ifAbsent, keyTtlMs, name, madeAtWall: madeAt, schedule, payload } = spec
  const own = policyTextOf(spec.policy)
  const policyText = spec.tenant === undefined ? own : withTenant(own, spec.tenant)
  writeDefinition(
    out,
    { id, isGenerated: isGenerated, ifAbsent, keyTtlMs, name, madeAt, schedule, policyText, payload },
    callerBytes,
    n,
  )
  return out.take()
}

export function encodeScheduleCall(
  definitions: readonly Uint8Array[],
  call: number,
  mark: number,
): Uint8Array {
  const out = new ByteWriter(512)
  out.u8(MESSAGE.schedule)
  out.varuint(call)
  out.varuint(mark)
  out.varuint(definitions.length)
  for (const definition of definitions) {
    out.u32le(definition.length)
    out.bytes(definition)
  }
  return out.take()
}

export function encodeCall(call: number, request: CallRequest): Uint8Array {
  const out = new ByteWriter(256)
  out.u8(MESSAGE.call)
  out.varuint(call)
  out.utf8(JSON.stringify(request))
  return out.take()
}

export function writeHello(out: ByteWriter, hello: Hello): void {
  out.u8(MESSAGE.hello)
  out.utf8(JSON.stringify(hello))
}

/** Encodes only the fields that differ from the default policy, as the library does. */
function policyTextOf(policy: Policy): string {
  const defaults: Readonly<Record<string, unknown>> = { ...DEFAULT_POLICY }
  const parts: Record<string, unknown> = {}
  for (const [key, value] of Object.entries(policy)) {
    if (JSON.stringify(value) !== JSON.stringify(defaults[key])) parts[key] = value
  }
  return Object.keys(parts).length === 0 ? '' : JSON.stringify(parts)
}

export interface FrameEvents {
  scheduled(call: number, results: ReadonlyArray<string | CallFailed>): void
  answered(call: number, answer: Record<string, unknown> | CallFailed): void
  run(message: RunMessage): void
  abort(handle: number, reason: number): void
  event(event: EngineEvent): void
  unknown(type: number): void
}

/** Decodes a frame from the engine, and calls `events` for each message in it. */
export function readFrame(bytes: Uint8Array, events: FrameEvents): void {
  const reader = new ByteReader(bytes)
  while (reader.remaining > 0) {
    const type = reader.u8()
    if (type === MESSAGE.scheduled) events.scheduled(reader.varuint(), readResults(reader))
    else if (type === MESSAGE.answer) {
      const call = reader.varuint()
      const ok = reader.u8() === 1
      const answer = JSON.parse(reader.utf8(2 ** 26)) as Record<string, unknown>
      events.answered(call, ok ? answer : new CallFailed(answer as unknown as WireError))
    } else if (type === MESSAGE.runs) {
      const count = reader.varuint()
      for (let i = 0; i < count; i++) events.run(readRun(reader))
    } else if (type === MESSAGE.abort) events.abort(reader.varuint(), reader.u8())
    // These workers have no steps to report for an abandoned attempt.
    else if (type === MESSAGE.left) reader.varuint()
    else if (type === MESSAGE.event) events.event(JSON.parse(reader.utf8(2 ** 24)) as EngineEvent)
    else if (type === MESSAGE.peerLoad) reader.utf8(2 ** 24)
    else if (type === MESSAGE.near) {
      // This message hints at the ranges that a client should prefer for generated task IDs. Simulated clients only
      // validate it.
      const of = reader.varuint()
      for (let left = reader.varuint(); left > 0; left--)
        if (reader.varuint() >= of) return events.unknown(type)
    } else return events.unknown(type)
  }
}

function readResults(reader: ByteReader): Array<string | CallFailed> {
  const count = reader.varuint()
  reader.varuint() // Skip the replica count.
  const special = reader.u8() === 1
  const results: Array<string | CallFailed> = []
  for (let i = 0; i < count; i++) {
    const code = special ? reader.u8() : 0
    const status = SCHEDULE_STATUS[code]
    if (status === 'error') results.push(new CallFailed(JSON.parse(reader.utf8(2 ** 24)) as WireError))
    else if (code === REPEATED_ERROR_STATUS)
      results.push(results.findLast(each => each instanceof CallFailed) ?? '?')
    else results.push(status ?? '?')
  }
  return results
}
