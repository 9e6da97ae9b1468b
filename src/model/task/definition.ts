/**
 * Binary encoding of task definitions. The calling process encodes a definition once. The same bytes then go to the
 * engine, the journal, the index and the replicas, and a repeated request sends identical bytes.
 *
 * The payload stays encoded until it reaches the handler. The schedule and the policy are JSON strings that are stored
 * only if they differ from the default. Each distinct string is parsed once, so a million tasks with the same policy
 * share one object.
 *
 * Layout: u8 format, u8 flags, f64 madeAt, 8 bytes caller, varuint n, ascii id, ascii name, f64 instant or utf8
 * schedule, [utf8 policy], [varuint key TTL in ms], [utf8 extras], payload up to the end. Only definitions with extras
 * use format 2. All others use format 1, which older releases can read.
 */

import { ByteReader, ByteWriter, CorruptBytes, compactBytes, hexOf } from '../../lib/bytes.ts'
import {
  decodeHandlerName,
  decodeScheduleText,
  encodeRecurring,
  isExtendedScheduleText,
} from './compatibility-codec.ts'
import { intern, parseObject } from './definition-json.ts'
import { PAYLOAD_BYTES_MAX } from './json-value.ts'
import type { Policy, StoredPolicy } from './policy/policy.ts'
import {
  decodeEmbeddedFields,
  decodePolicy,
  type EmbeddedFields,
  encodePolicy,
  metaIn,
  type Origin,
  queueNameOf,
  traceIn,
} from './policy/policy-text.ts'
import { type RecordKind, recordKind } from './record-kind.ts'
import type { EverySchedule, Schedule } from './schedule/schedule.ts'

const FORMAT = 1
const FORMAT_WITH_EXTRAS = 2

const GENERATED_ID_FLAG = 1
const RECURRING_FLAG = 2
const HAS_POLICY_FLAG = 4
const HAS_KEY_FLAG = 8
const CREATE_IF_ABSENT_FLAG = 16
const HAS_PAYLOAD_FLAG = 32
const HAS_EXTRAS_FLAG = 64
const FROM_INBOX_FLAG = 128

export const CALLER_BYTES = 8
/** Maximum size of an encoded definition: the largest payload plus room for the other fields. */
export const DEFINITION_BYTES_MAX = PAYLOAD_BYTES_MAX + 16 * 1024

export interface DefinitionInput extends EmbeddedFields {
  readonly id: string
  /** True if the library generated the id. Such an id is unique, so the engine need not look for an existing task. */
  readonly isGenerated: boolean
  /** If true, an existing task with this id is not replaced. Used for keyed tasks and follow-ups. */
  readonly ifAbsent: boolean
  /** How long the id stays reserved after a keyed task ends, in ms. The value is 0 for a task without a key. */
  readonly keyTtlMs: number
  readonly name: string
  /** When the task was scheduled according to the caller's clock, in epoch ms. */
  readonly madeAt: number
  readonly schedule: Schedule
  /** JSON with the tenant and the fields that differ from DEFAULT_POLICY, or '' if there are none (policy-text.ts). */
  readonly policyText: string
  /** The payload as JSON, or undefined if the task has no payload. */
  readonly payload: string | undefined
  readonly extras?: DefinitionExtras | undefined
}

/** Rarely used fields, most of which link a task to a workflow run. */
interface DefinitionExtras {
  /** The parent run that is waiting for this child task to end. */
  readonly parent?: ParentRun | undefined
  /** Whether the child keeps running after its parent has ended. Releases before 0.5.0 omit this field. */
  readonly isDetached?: boolean | undefined
  /** The id of a failed child task. If that child can be retried, it is retried instead of running this task. */
  readonly again?: string | undefined
  /** How often the failed child task (`again`) had been retried manually before this failure. Absent means 0. */
  readonly againRound?: number | undefined
  /** In a child whose payload an operator has corrected, a hash of the payload that the parent asked for. */
  readonly requestedPayload?: string | undefined
  /** For a cleanup task, the cancelled run whose handler is replayed to execute its compensations. */
  readonly cleansUp?: CancelledRun | undefined
  /** For a follow-up with an `id` or a `key`, when its run or step was committed, in epoch ms with a fraction. */
  readonly committedAt?: number | undefined
  /** When the task was created, if an update has given it a new schedule and therefore a new `madeAt`. */
  readonly createdAt?: number | undefined
}

export interface CancelledRun {
  readonly task: string
  readonly life: number
  readonly firstLife: boolean
  readonly instant: number
}

export interface ParentRun {
  readonly task: string
  readonly life: number
  readonly instant: number
  /** The waiting step and this child's number within that step, such as `all/3`. */
  readonly child: string
}

/** Encodes a definition. `caller` and `n` together form the request id. */
export function writeDefinition(
  out: ByteWriter,
  input: DefinitionInput,
  caller: Uint8Array,
  n: number,
): void {
  const recurring = input.schedule.kind !== 'at'
  const { extras } = input
  const policyText = encodePolicy(input.policyText, input)
  out.u8(extras === undefined ? FORMAT : FORMAT_WITH_EXTRAS)
  out.u8(
    (input.isGenerated ? GENERATED_ID_FLAG : 0) |
      (recurring ? RECURRING_FLAG : 0) |
      (policyText === '' ? 0 : HAS_POLICY_FLAG) |
      (input.keyTtlMs > 0 ? HAS_KEY_FLAG : 0) |
      (input.ifAbsent ? CREATE_IF_ABSENT_FLAG : 0) |
      (input.payload === undefined ? 0 : HAS_PAYLOAD_FLAG) |
      (extras === undefined ? 0 : HAS_EXTRAS_FLAG),
  )
  out.f64(input.madeAt)
  out.bytes(caller)
  out.varuint(n)
  out.ascii(input.id)
  if (input.schedule.kind === 'at') {
    out.ascii(input.name)
    out.f64(input.schedule.at)
  } else writeRecurring(out, input.name, input.schedule)
  if (policyText !== '') out.utf8(policyText)
  if (input.keyTtlMs > 0) out.varuint(input.keyTtlMs)
  if (extras !== undefined) out.utf8(JSON.stringify(extras))
  if (input.payload !== undefined) out.rawUtf8(input.payload)
}

function writeRecurring(out: ByteWriter, name: string, schedule: Schedule): void {
  const stored = encodeRecurring(name, schedule)
  out.ascii(stored.name)
  out.utf8(stored.text)
}

/** The most recently decoded handler name. Consecutive definitions usually have the same name and share the string. */
let lastHandlerName = ''
/** The most recently decoded tenant, cached so that consecutive definitions share the string. */
let lastTenant: string | undefined

/** A decoded task definition. It references `source` without copying, so `source` must not be modified. */
export class Definition {
  source: Uint8Array
  start: number
  end: number
  readonly flags: number
  readonly madeAt: number
  readonly requestNumber: number
  readonly id: string
  readonly name: string
  /** Tells users' tasks from the internal ones. */
  readonly kind: RecordKind
  /** The due time of a one-off task in epoch ms, or NaN for a recurring task. */
  readonly at: number
  readonly scheduleText: string
  readonly policy: StoredPolicy
  /** The customer or other group that the task belongs to. */
  readonly tenant: string | undefined
  /** The length of the meta's JSON, or 0 if the task has no meta. */
  readonly metaLength: number
  readonly keyTtlMs: number
  readonly extras: DefinitionExtras | undefined
  payloadStart: number
  /** The hash range of the task id, or -1 until the request has been routed. */
  range = -1

  /** Decodes the bytes from the reader's position up to `end`. Throws CorruptBytes if they are invalid. */
  constructor(reader: ByteReader, end: number) {
    this.source = reader.source
    this.start = reader.position
    this.end = end
    const format = reader.u8()
    if (format !== FORMAT && format !== FORMAT_WITH_EXTRAS)
      throw new CorruptBytes(`unsupported definition format ${format} (expected 1 or 2)`)
    this.flags = reader.u8()
    if (format === FORMAT && (this.flags & HAS_EXTRAS_FLAG) !== 0)
      throw new CorruptBytes('a task definition in format 1 has workflow fields, which need format 2')
    this.madeAt = reader.f64()
    reader.skip(CALLER_BYTES)
    this.requestNumber = reader.varuint()
    this.id = reader.ascii()
    lastHandlerName = reader.asciiLike(lastHandlerName)
    this.name = lastHandlerName
    if ((this.flags & RECURRING_FLAG) === 0) {
      this.at = reader.f64()
      this.scheduleText = ''
      if (!Number.isFinite(this.at)) throw new CorruptBytes(`invalid timestamp ${this.at}`)
    } else {
      this.at = Number.NaN
      this.scheduleText = reader.utf8(JSON_BYTES_MAX)
      this.name = decodeHandlerName(lastHandlerName)
    }
    this.kind = recordKind(this)
    const storedText = (this.flags & HAS_POLICY_FLAG) === 0 ? '' : reader.utf8(JSON_BYTES_MAX)
    const { policy, tenant, metaLength } = decodePolicy(storedText)
    this.metaLength = metaLength
    if (tenant !== undefined && tenant !== lastTenant) lastTenant = tenant
    this.tenant = tenant === undefined ? undefined : lastTenant
    this.policy = policy
    this.keyTtlMs = (this.flags & HAS_KEY_FLAG) === 0 ? 0 : reader.varuint()
    this.extras =
      (this.flags & HAS_EXTRAS_FLAG) === 0
        ? undefined
        : (parseObject(reader.utf8(JSON_BYTES_MAX)) as DefinitionExtras)
    this.payloadStart = reader.position
    if (this.payloadStart > end)
      throw new CorruptBytes(
        `a task definition exceeds its declared length by ${this.payloadStart - end} bytes`,
      )
    if ((this.flags & HAS_PAYLOAD_FLAG) === 0 && this.payloadStart !== end)
      throw new CorruptBytes(
        `${end - this.payloadStart} unexpected bytes follow a task definition that has no payload`,
      )
    reader.position = end
  }

  /** Moves the definition out of a much larger frame. This changes `source` and the offsets, so read them together. */
  releaseFrame(): void {
    const { source, start, end } = this
    this.source = compactBytes(source.subarray(start, end))
    this.start = 0
    this.end = end - start
    this.payloadStart -= start
  }

  get isGenerated(): boolean {
    return (this.flags & GENERATED_ID_FLAG) !== 0
  }

  /** True if the request comes from the database's inbox (docs/internals/inbox.md). Only plain tasks are stored with the flag. */
  get isFromInbox(): boolean {
    return (this.flags & FROM_INBOX_FLAG) !== 0
  }

  get recurring(): boolean {
    return (this.flags & RECURRING_FLAG) !== 0
  }

  /** The schedule uses calendars, skips, an RRULE or Quartz day syntax (compatibility-codec.ts). */
  get hasExtendedSchedule(): boolean {
    return (this.flags & RECURRING_FLAG) !== 0 && isExtendedScheduleText(this.scheduleText)
  }

  get ifAbsent(): boolean {
    return (this.flags & CREATE_IF_ABSENT_FLAG) !== 0
  }

  get hasPayload(): boolean {
    return (this.flags & HAS_PAYLOAD_FLAG) !== 0
  }

  get schedule(): Schedule {
    return this.recurring ? scheduleOf(this.scheduleText) : { kind: 'at', at: this.at }
  }

  /** The tasks that this task depends on, if it has the `when` option. */
  get when(): EverySchedule['when'] {
    // This is read for every run, so it avoids parsing schedules that cannot have the field.
    if (!this.recurring || !this.scheduleText.includes('"when":')) return undefined
    const { schedule } = this
    return schedule.kind === 'every' ? schedule.when : undefined
  }

  /** True if the task uses `when.per`. Its runs are scheduled in the past, and can open in any order. */
  get runsByPeriod(): boolean {
    return this.when?.per !== undefined
  }

  /** The name of the queue from which workers receive the task's runs: `handler` or `handler@label`. */
  get queue(): string {
    return this.policy.label === undefined ? this.name : queueNameOf(this.name, this.policy.label)
  }

  /** The trace context of the call that scheduled the task. It is decoded on demand, because few tasks have one. */
  get trace(): string | undefined {
    return traceIn(this.storedPolicyText)
  }

  /** The task's meta as JSON. It is decoded on demand, so that it is not in memory twice. */
  get meta(): string | undefined {
    return this.metaLength === 0 ? undefined : metaIn(this.storedPolicyText)
  }

  /** The deduplication key, decoded on demand. Earlier releases did not store it. */
  get key(): string | undefined {
    return this.id.startsWith('key-') ? decodeEmbeddedFields(this.storedPolicyText).key : undefined
  }

  get ambientMask(): string | undefined {
    return this.metaLength === 0 ? undefined : decodeEmbeddedFields(this.storedPolicyText).ambientMask
  }

  /** How the task was created, decoded on demand. Undefined means by application code, or unknown. */
  get origin(): Origin | undefined {
    return this.recurring ? decodeEmbeddedFields(this.storedPolicyText).origin : undefined
  }

  /** Returns the stored policy JSON, including the tenant, meta, origin and trace context. */
  get storedPolicyText(): string {
    if ((this.flags & HAS_POLICY_FLAG) === 0) return ''
    const reader = new ByteReader(this.source)
    reader.position = this.start
    definitionIdOf(reader)
    reader.ascii()
    if (this.recurring) reader.utf8(JSON_BYTES_MAX)
    else reader.f64()
    return reader.utf8(JSON_BYTES_MAX)
  }

  /** The caller part of the request id, in hex. */
  get caller(): string {
    return readCallerId(this.source, this.start + 10)
  }

  /** The payload as UTF-8 JSON, or an empty array if there is none. This is a view into `source`. */
  get payload(): Uint8Array {
    return this.source.subarray(this.payloadStart, this.end)
  }
}

export function createdAtOf({ extras, madeAt }: Definition): number {
  return extras?.createdAt ?? madeAt
}

/** Returns a copy of a one-off definition with a new due time and creation time. */
export function withTimes({ source, start, end }: Definition, at: number, madeAt: number): Definition {
  const bytes = new Uint8Array(source.subarray(start, end))
  const reader = new ByteReader(bytes)
  definitionIdOf(reader)
  reader.ascii()
  const view = new DataView(bytes.buffer, bytes.byteOffset)
  view.setFloat64(2, madeAt, true)
  view.setFloat64(reader.position, at, true)
  return new Definition(new ByteReader(bytes), bytes.length)
}

/** Returns a copy of a definition with another request ID, request time or inbox flag. */
export function withRequest(
  definition: Definition,
  {
    caller = definition.caller,
    n = definition.requestNumber,
    madeAt = definition.madeAt,
    isFromInbox = definition.isFromInbox,
  },
): Definition {
  const { source, start, end, flags } = definition
  const reader = new ByteReader(source)
  reader.position = start
  const out = new ByteWriter(end - start + 16)
  out.u8(reader.u8())
  out.u8(isFromInbox ? flags | FROM_INBOX_FLAG : flags & ~FROM_INBOX_FLAG)
  out.f64(madeAt)
  out.bytes(Buffer.from(caller, 'hex'))
  out.varuint(n)
  reader.skip(1 + 8 + CALLER_BYTES)
  reader.varuint()
  out.slice(source, reader.position, end)
  return new Definition(new ByteReader(out.view()), out.position)
}

/** Returns a copy of a follow-up's definition whose only extra field is `committedAt`. */
export function withCommitTime(definition: Definition, committedAt: number): Definition {
  const { source, start, end, payloadStart, flags, recurring } = definition
  const reader = new ByteReader(source, start, end)
  definitionIdOf(reader)
  reader.ascii()
  if (recurring) reader.utf8(JSON_BYTES_MAX)
  else reader.f64()
  if ((flags & HAS_POLICY_FLAG) !== 0) reader.utf8(JSON_BYTES_MAX)
  if ((flags & HAS_KEY_FLAG) !== 0) reader.varuint()
  const out = new ByteWriter(end - start + 64)
  out.u8(FORMAT_WITH_EXTRAS)
  out.u8(flags | HAS_EXTRAS_FLAG)
  out.slice(source, start + 2, reader.position)
  out.utf8(JSON.stringify({ committedAt } satisfies DefinitionExtras))
  out.slice(source, payloadStart, end)
  const bytes = out.take()
  return new Definition(new ByteReader(bytes), bytes.length)
}

/** Returns a copy of a recurring definition with a new schedule. */
export function withSchedule({ source, start, end, name }: Definition, schedule: Schedule): Definition {
  const reader = new ByteReader(source)
  reader.position = start
  definitionIdOf(reader)
  const out = new ByteWriter(end - start + 256)
  out.slice(source, start, reader.position)
  reader.ascii()
  reader.utf8(JSON_BYTES_MAX)
  writeRecurring(out, name, schedule)
  out.slice(source, reader.position, end)
  const bytes = out.take()
  return new Definition(new ByteReader(bytes), bytes.length)
}

/** Returns a copy of a definition as a one-off task that has no parent. */
export function asIndependentOneOff(definition: Definition): Definition {
  const { source, start, end, payloadStart, flags, name, recurring, at, madeAt, keyTtlMs } = definition
  const reader = new ByteReader(source, start, end)
  definitionIdOf(reader)
  const out = new ByteWriter(end - start)
  out.u8(FORMAT)
  out.u8(flags & ~(RECURRING_FLAG | HAS_EXTRAS_FLAG))
  out.slice(source, start + 2, reader.position)
  out.ascii(name)
  out.f64(recurring ? Math.floor(madeAt) : at)
  reader.ascii()
  if (recurring) reader.utf8(JSON_BYTES_MAX)
  else reader.f64()
  if ((flags & HAS_POLICY_FLAG) !== 0) out.utf8(reader.utf8(JSON_BYTES_MAX))
  if ((flags & HAS_KEY_FLAG) !== 0) out.varuint(keyTtlMs)
  out.slice(source, payloadStart, end)
  return new Definition(new ByteReader(out.take()), out.position)
}

/** Returns a copy of a keyed definition with another ID and caller. The copy reserves no key, but still displays it. */
export function withoutKey(definition: Definition, id: string, caller: Uint8Array): Definition {
  const { source, start, end, flags, recurring, madeAt } = definition
  const reader = new ByteReader(source)
  reader.position = start
  definitionIdOf(reader)
  const nameStart = reader.position
  reader.ascii()
  if (recurring) reader.utf8(JSON_BYTES_MAX)
  else reader.f64()
  if ((flags & HAS_POLICY_FLAG) !== 0) reader.utf8(JSON_BYTES_MAX)
  const out = new ByteWriter(end - start + id.length)
  out.u8(source[start] as number)
  out.u8(flags & ~(HAS_KEY_FLAG | CREATE_IF_ABSENT_FLAG | FROM_INBOX_FLAG))
  out.f64(madeAt)
  out.bytes(caller)
  out.varuint(1)
  out.ascii(id)
  out.slice(source, nameStart, reader.position)
  if ((flags & HAS_KEY_FLAG) !== 0) reader.varuint()
  out.slice(source, reader.position, end)
  const bytes = out.take()
  return new Definition(new ByteReader(bytes), bytes.length)
}

/** A copy of the definition's bytes without the payload. */
export function withoutPayload({ source, start, payloadStart }: Definition): Uint8Array {
  // Copy explicitly, because `source` may be a Buffer, whose slice() returns a view.
  const bytes = new Uint8Array(source.subarray(start, payloadStart))
  bytes[1] = (bytes[1] as number) & ~HAS_PAYLOAD_FLAG
  return bytes
}

/** Reads only the task id of an encoded definition. Throws CorruptBytes. */
export function definitionIdOf(reader: ByteReader): string {
  reader.skip(1 + 1 + 8 + CALLER_BYTES)
  reader.varuint()
  return reader.ascii()
}

/** Returns true for a one-off task with a generated id. Leaves the reader at the task id. */
export function readIsPlainDefinition(reader: ByteReader): boolean {
  reader.skip(1)
  const flags = reader.u8()
  reader.skip(8 + CALLER_BYTES)
  reader.varuint()
  const relevant = GENERATED_ID_FLAG | RECURRING_FLAG | HAS_KEY_FLAG | CREATE_IF_ABSENT_FLAG | FROM_INBOX_FLAG
  return (flags & relevant) === GENERATED_ID_FLAG
}

/** The fields of a definition that identify its `schedule` request and its handler. */
interface DefinitionRequest {
  readonly caller: string
  readonly n: number
  readonly madeAt: number
  readonly name: string
}

export function readDefinitionRequest(reader: ByteReader): DefinitionRequest {
  reader.skip(2)
  const madeAt = reader.f64()
  const caller = readCallerId(reader.source, reader.position)
  reader.skip(CALLER_BYTES)
  const n = reader.varuint()
  reader.skip(reader.u8())
  lastHandlerName = reader.asciiLike(lastHandlerName)
  return { caller, n, madeAt, name: decodeHandlerName(lastHandlerName) }
}

/** Maximum size of the schedule, policy or extras JSON. */
export const JSON_BYTES_MAX = 8 * 1024

/** The most recently decoded caller id, cached because consecutive definitions usually come from the same caller. */
let lastCaller = { bytes: new Uint8Array(CALLER_BYTES), text: '0'.repeat(2 * CALLER_BYTES) }

function readCallerId(source: Uint8Array, at: number): string {
  for (let i = 0; i < CALLER_BYTES; i++) {
    if (source[at + i] === lastCaller.bytes[i]) continue
    const bytes = source.slice(at, at + CALLER_BYTES)
    lastCaller = { bytes, text: hexOf(bytes) }
    break
  }
  return lastCaller.text
}

const scheduleCache = new Map<string, Schedule>()

function scheduleOf(text: string): Schedule {
  return intern(scheduleCache, text, () => Object.freeze(parseObject(decodeScheduleText(text))) as Schedule)
}

/** How a parent has started a child: detached or not, and possibly as the retry of a failed child. */
export type ChildOrigin = Pick<DefinitionExtras, 'isDetached' | 'again' | 'againRound'> &
  Pick<Policy, 'window'>
