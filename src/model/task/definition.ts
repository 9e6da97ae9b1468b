/**
 * A task's definition: the user's request, encoded once by the user's library. The same bytes go over the channel, into the
 * journal, into the index and to the replicas; no other part encodes them again, and a repeated request has the same bytes.
 *
 * The payload stays bytes except on the handler's side. Schedule and policy are JSON texts, kept only if they differ from
 * the default, and parsed once per distinct text: a million tasks with one policy share one object.
 *
 * Layout: u8 format, u8 flags, f64 madeAt, 8 bytes caller, varuint n, ascii id, ascii name, then f64 instant or utf8 schedule, [utf8
 * policy], [varuint key TTL in ms], [utf8 extras], and the payload up to the end. Format 2 is one with extras; others keep format 1,
 * which earlier versions read.
 */

import { ByteReader, ByteWriter, CorruptBytes, hexOf } from '../../lib/bytes.ts'
import {
  decodeHandlerName,
  decodeScheduleText,
  encodeRecurring,
  isExtendedScheduleText,
} from './compatibility-codec.ts'
import { PAYLOAD_BYTES_MAX } from './json-value.ts'
import { DEFAULT_POLICY, type Policy } from './policy.ts'
import {
  labelled,
  type Origin,
  originIn,
  tenantIn,
  traceIn,
  withOrigin,
  withoutOrigin,
  withoutTenant,
  withoutTrace,
  withTrace,
} from './policy-text.ts'
import type { Schedule } from './schedule/schedule.ts'

const FORMAT = 1
const FORMAT_WITH_EXTRAS = 2

const MINTED = 1
const RECURRING = 2
const POLICY = 4
const KEYED = 8
const IF_ABSENT = 16
const PAYLOAD = 32
const EXTRAS = 64

export const CALLER_BYTES = 8
/** Longest definition that is accepted: a payload and room for the rest. */
export const DEFINITION_BYTES_MAX = PAYLOAD_BYTES_MAX + 16 * 1024

export interface DefinitionInput {
  readonly id: string
  /** The library generated the id: no other task can have it, so no look-up is needed. */
  readonly isGenerated: boolean
  /** Leave an existing task as it is instead of replacing it: for a `key`, or a follow-up. */
  readonly ifAbsent: boolean
  /** Keyed tasks: how long after the end the id can't be created again, ms; 0: not keyed. */
  readonly keyTtlMs: number
  readonly name: string
  /** Epoch ms at the caller. */
  readonly madeAt: number
  readonly schedule: Schedule
  /** JSON of the differences from DEFAULT_POLICY, and the tenant (policy-text.ts); '' if there are none. */
  readonly policyText: string
  /** JSON as UTF-8, or undefined for none. */
  readonly payload: string | undefined
  readonly extras?: DefinitionExtras | undefined
  /** The trace context of the call (policy-text.ts). */
  readonly trace?: string | undefined
  /** Recurring tasks that no program schedules. */
  readonly origin?: Origin | undefined
}

/** Few tasks have any of these. */
interface DefinitionExtras {
  /** A run waits for the end of this task. */
  readonly parent?: ParentRun | undefined
  /** The id of a child task that has failed: if that can be started again, it is, in place of this one. */
  readonly again?: string | undefined
  /** The retry round in which that child failed. Absent means 0. */
  readonly againRound?: number | undefined
  /** The cancelled run whose handler is entered once more by this task. */
  readonly cleansUp?: CancelledRun | undefined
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
  /** The step that waits, and the number of this child in it: `all/3`. */
  readonly child: string
}

/** Appends a definition. `caller` and `n` are its requestId. */
export function writeDefinition(
  out: ByteWriter,
  input: DefinitionInput,
  caller: Uint8Array,
  n: number,
): void {
  const recurring = input.schedule.kind !== 'at'
  const { extras, trace, origin } = input
  const ownText = origin === undefined ? input.policyText : withOrigin(input.policyText, origin)
  const policyText = trace === undefined ? ownText : withTrace(ownText, trace)
  out.u8(extras === undefined ? FORMAT : FORMAT_WITH_EXTRAS)
  out.u8(
    (input.isGenerated ? MINTED : 0) |
      (recurring ? RECURRING : 0) |
      (policyText === '' ? 0 : POLICY) |
      (input.keyTtlMs > 0 ? KEYED : 0) |
      (input.ifAbsent ? IF_ABSENT : 0) |
      (input.payload === undefined ? 0 : PAYLOAD) |
      (extras === undefined ? 0 : EXTRAS),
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

/** Consecutive definitions mostly have the same handler: they share its name. */
let lastName = ''
/** So do those of one tenant. */
let lastTenant: string | undefined

/** A decoded definition. It refers to `source`, which must not change, and copies nothing. */
export class Definition {
  readonly source: Uint8Array
  readonly start: number
  readonly end: number
  readonly flags: number
  readonly madeAt: number
  readonly requestNumber: number
  readonly id: string
  readonly name: string
  /** The instant of a one-shot; NaN for a recurring task. */
  readonly at: number
  readonly scheduleText: string
  readonly policy: Policy
  /** Whom the task is for. */
  readonly tenant: string | undefined
  readonly keyTtlMs: number
  readonly extras: DefinitionExtras | undefined
  readonly payloadStart: number
  /** That of its id, once the call that brings it has been routed; else -1. */
  range = -1

  /** Reads the definition that ends at `end`; throws CorruptBytes on anything else. */
  constructor(reader: ByteReader, end: number) {
    this.source = reader.source
    this.start = reader.position
    this.end = end
    const format = reader.u8()
    if (format !== FORMAT && format !== FORMAT_WITH_EXTRAS)
      throw new CorruptBytes(`unsupported definition format ${format} (expected 1 or 2)`)
    this.flags = reader.u8()
    if (format === FORMAT && (this.flags & EXTRAS) !== 0) throw new CorruptBytes('extras in format 1')
    this.madeAt = reader.f64()
    reader.skip(CALLER_BYTES)
    this.requestNumber = reader.varuint()
    this.id = reader.ascii()
    lastName = reader.asciiLike(lastName)
    this.name = lastName
    if ((this.flags & RECURRING) === 0) {
      this.at = reader.f64()
      this.scheduleText = ''
      if (!Number.isFinite(this.at)) throw new CorruptBytes(`invalid timestamp ${this.at}`)
    } else {
      this.at = Number.NaN
      this.scheduleText = reader.utf8(TEXT_MAX)
      this.name = decodeHandlerName(lastName)
    }
    const policyText = (this.flags & POLICY) === 0 ? '' : reader.utf8(TEXT_MAX)
    const tenant = policyText === '' ? undefined : tenantIn(policyText)
    if (tenant !== undefined && tenant !== lastTenant) lastTenant = tenant
    this.tenant = tenant === undefined ? undefined : lastTenant
    if (policyText === '') this.policy = DEFAULT_POLICY
    else this.policy = policyOf(tenant === undefined ? policyText : withoutTenant(policyText, tenant))
    this.keyTtlMs = (this.flags & KEYED) === 0 ? 0 : reader.varuint()
    this.extras =
      (this.flags & EXTRAS) === 0 ? undefined : (parseObject(reader.utf8(TEXT_MAX)) as DefinitionExtras)
    this.payloadStart = reader.position
    if (this.payloadStart > end) throw new CorruptBytes('definition longer than its frame')
    if ((this.flags & PAYLOAD) === 0 && this.payloadStart !== end)
      throw new CorruptBytes('payload without its flag')
    reader.position = end
  }

  get isGenerated(): boolean {
    return (this.flags & MINTED) !== 0
  }

  get recurring(): boolean {
    return (this.flags & RECURRING) !== 0
  }

  /** The schedule uses calendars, skips, an RRULE or Quartz day syntax (compatibility-codec.ts). */
  get hasExtendedSchedule(): boolean {
    return (this.flags & RECURRING) !== 0 && isExtendedScheduleText(this.scheduleText)
  }

  get ifAbsent(): boolean {
    return (this.flags & IF_ABSENT) !== 0
  }

  get hasPayload(): boolean {
    return (this.flags & PAYLOAD) !== 0
  }

  get schedule(): Schedule {
    return this.recurring ? scheduleOf(this.scheduleText) : { kind: 'at', at: this.at }
  }

  /** Under which workers get its runs. */
  get queue(): string {
    return this.policy.label === undefined ? this.name : labelled(this.name, this.policy.label)
  }

  /** The trace context of the call that scheduled it. Read when it is asked for, as few tasks have one. */
  get trace(): string | undefined {
    return traceIn(this.#policyText())
  }

  /** Undefined: a program schedules it, or it is not known. Read when it is asked for, too. */
  get origin(): Origin | undefined {
    return this.recurring ? originIn(withoutTrace(this.#policyText())) : undefined
  }

  /** As it was written, with all that is no policy. */
  #policyText(): string {
    if ((this.flags & POLICY) === 0) return ''
    const reader = new ByteReader(this.source)
    reader.position = this.start
    definitionIdOf(reader)
    reader.ascii()
    if (this.recurring) reader.utf8(TEXT_MAX)
    else reader.f64()
    return reader.utf8(TEXT_MAX)
  }

  /** The caller's half of the requestId, as text. */
  get caller(): string {
    return callerAt(this.source, this.start + 10)
  }

  /** The payload as sent, JSON in UTF-8; empty if there is none. A view, not a copy. */
  get payload(): Uint8Array {
    return this.source.subarray(this.payloadStart, this.end)
  }
}

/** The same one-shot for another instant, as if made at `madeAt`. */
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

/** The same recurring task with another schedule. */
export function withSchedule({ source, start, end, name }: Definition, schedule: Schedule): Definition {
  const reader = new ByteReader(source)
  reader.position = start
  definitionIdOf(reader)
  const out = new ByteWriter(end - start + 256)
  out.slice(source, start, reader.position)
  reader.ascii()
  reader.utf8(TEXT_MAX)
  writeRecurring(out, name, schedule)
  out.slice(source, reader.position, end)
  const bytes = out.take()
  return new Definition(new ByteReader(bytes), bytes.length)
}

/** A copy of the definition's bytes without the payload. */
export function withoutPayload({ source, start, payloadStart }: Definition): Uint8Array {
  // A Buffer's slice() is no copy.
  const bytes = new Uint8Array(source.subarray(start, payloadStart))
  bytes[1] = (bytes[1] as number) & ~PAYLOAD
  return bytes
}

/** The id of the definition at the reader's position; throws CorruptBytes. */
export function definitionIdOf(reader: ByteReader): string {
  reader.skip(1 + 1 + 8 + CALLER_BYTES)
  reader.varuint()
  return reader.ascii()
}

/** The id of the definition at the reader's position. `isPlain`: it is a one-shot with a generated id. */
export function readDefinitionHead(reader: ByteReader): { readonly id: string; readonly isPlain: boolean } {
  reader.skip(1)
  const flags = reader.u8()
  reader.skip(8 + CALLER_BYTES)
  reader.varuint()
  return { id: reader.ascii(), isPlain: (flags & (MINTED | RECURRING | KEYED | IF_ABSENT)) === MINTED }
}

/** The request and the handler of the definition at the reader's position. */
export interface DefinitionRequest {
  readonly caller: string
  readonly n: number
  readonly madeAt: number
  readonly name: string
}

export function readDefinitionRequest(reader: ByteReader): DefinitionRequest {
  reader.skip(2)
  const madeAt = reader.f64()
  const caller = callerAt(reader.source, reader.position)
  reader.skip(CALLER_BYTES)
  const n = reader.varuint()
  reader.skip(reader.u8())
  lastName = reader.asciiLike(lastName)
  return { caller, n, madeAt, name: decodeHandlerName(lastName) }
}

/** Longest schedule or policy text. */
const TEXT_MAX = 8 * 1024
const TEXTS_MAX = 4096

/** Consecutive definitions are mostly from the same caller. */
let lastCaller = { bytes: new Uint8Array(CALLER_BYTES), text: '0'.repeat(2 * CALLER_BYTES) }

function callerAt(source: Uint8Array, at: number): string {
  for (let i = 0; i < CALLER_BYTES; i++) {
    if (source[at + i] === lastCaller.bytes[i]) continue
    const bytes = source.slice(at, at + CALLER_BYTES)
    lastCaller = { bytes, text: hexOf(bytes) }
    break
  }
  return lastCaller.text
}

const policies = new Map<string, Policy>()
const schedules = new Map<string, Schedule>()

function policyOf(written: string): Policy {
  const known = policies.get(written)
  if (known !== undefined) return known
  const text = withoutOrigin(withoutTrace(written))
  if (text === '{}') return DEFAULT_POLICY
  return interned(policies, text, () =>
    Object.freeze({ ...DEFAULT_POLICY, ...(parseObject(text) as Partial<Policy>) }),
  )
}

function scheduleOf(text: string): Schedule {
  return interned(schedules, text, () => Object.freeze(parseObject(decodeScheduleText(text))) as Schedule)
}

function interned<T>(cache: Map<string, T>, text: string, make: () => T): T {
  const known = cache.get(text)
  if (known !== undefined) return known
  const made = make()
  if (cache.size >= TEXTS_MAX) cache.clear()
  cache.set(text, made)
  return made
}

function parseObject(text: string): object {
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch (cause) {
    throw new CorruptBytes(`not JSON: ${text.slice(0, 80)}`, { cause })
  }
  if (typeof value !== 'object' || value === null)
    throw new CorruptBytes(`not an object: ${text.slice(0, 80)}`)
  return value
}

/** Identifies the failure of a child that its parent retries. */
export type FailedChild = Pick<DefinitionExtras, 'again' | 'againRound'>
