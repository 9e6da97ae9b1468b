/**
 * Encodes action logs. Releases up to 0.4.0 reject unknown sections, so a log travels in fields that they tolerate:
 *
 * - In a change, the log is the response to a request from a reserved caller.
 * - In a record, the log precedes the times of the retained runs, as times that no run can have. An older release ignores
 *   that list in a copied record. After a rollback, it finds no runs for those times, and drops them as the oldest.
 *
 * Layout: f64 floor, varuint count, actions. Action: u8 kind, u8 certainty, u8 isFinished, f64 hlc, ascii request, ascii
 * defines, varuint count, spans (f64 from, f64 to), lenBytes definition (empty if absent).
 */

import { ByteReader, ByteWriter, CorruptBytes, fromBase64, readCount, toBase64 } from '../../../lib/bytes.ts'
import { CALLER_BYTES, DEFINITION_BYTES_MAX, Definition } from '../definition.ts'
import { SKIPS_MAX } from '../schedule/skip-spans.ts'
import { ACTION_KINDS, type Action, type ActionLog, CERTAINTY, requestKeyOf, SUBJECTS } from './log.ts'

export const ACTIONS_CALLER = 'ac'.repeat(CALLER_BYTES)

const ACTIONS_MAX = Object.values(SUBJECTS).reduce((sum, { max }) => sum + max, 0)
const ACTION_BYTES_MIN = 15
const SPAN_BYTES = 16
const BYTES_PER_TIME = 6
/** Each time that carries log bytes is this value minus those bytes. */
const DATA_BASE = -(2 ** 50)
/** The first time is this value minus the log's length in bytes. */
const HEADER_BASE = -(2 ** 51)

const out = new ByteWriter(1024)

/** Encodes a log for a change. The definitions are omitted, because they have their own changes. */
export function logToText(log: ActionLog): string {
  return toBase64(encodeLog(log, []))
}

/** Throws CorruptBytes. */
export function logFromText(text: string): ActionLog {
  return decodeLog(fromBase64(text))
}

/** Encodes a log for the record that has the definition `current`. */
export function logToTimes(log: ActionLog, current: Definition): number[] {
  const bytes = encodeLog(log, actionsWithStoredDefinition(log, current))
  const padded = Buffer.concat([bytes], bytes.length + BYTES_PER_TIME)
  const times = [HEADER_BASE - bytes.length]
  for (let at = 0; at < bytes.length; at += BYTES_PER_TIME)
    times.push(DATA_BASE - padded.readUIntLE(at, BYTES_PER_TIME))
  return times
}

export function isLogTime(time: number): boolean {
  return time <= DATA_BASE
}

/** Returns undefined if an older release has dropped some of the times. Throws CorruptBytes. */
export function logFromTimes([header = 0, ...times]: readonly number[]): ActionLog | undefined {
  const length = HEADER_BASE - header
  if (Math.ceil(length / BYTES_PER_TIME) !== times.length) return undefined
  const bytes = Buffer.allocUnsafe(times.length * BYTES_PER_TIME)
  for (const [i, time] of times.entries()) {
    const value = DATA_BASE - time
    if (!(value >= 0 && value <= 256 ** BYTES_PER_TIME - 1))
      throw new CorruptBytes(`an action log has the invalid value ${time}`)
    bytes.writeUIntLE(value, i * BYTES_PER_TIME, BYTES_PER_TIME)
  }
  return decodeLog(bytes.subarray(0, length))
}

/** Selects the latest definitions that the record lacks, up to the size of one largest definition. */
function actionsWithStoredDefinition({ actions }: ActionLog, current: Definition): Action[] {
  const stored = new Set([requestKeyOf(current)])
  let bytes = 0
  return actions.toReversed().filter(({ definition, defines }) => {
    if (definition === undefined || stored.has(defines)) return false
    stored.add(defines)
    bytes += definition.end - definition.start
    return bytes <= DEFINITION_BYTES_MAX
  })
}

/** The result is valid until the next call. */
function encodeLog({ floor, actions }: ActionLog, withDefinition: readonly Action[]): Uint8Array {
  out.reset()
  out.f64(floor)
  out.varuint(actions.length)
  for (const action of actions) {
    const { kind, certainty, isFinished, hlc, request, defines, spans, definition } = action
    out.u8(ACTION_KINDS.indexOf(kind))
    out.u8(certainty)
    out.u8(isFinished ? 1 : 0)
    out.f64(hlc)
    out.ascii(request)
    out.ascii(defines)
    out.varuint(spans.length)
    for (const { from, to } of spans) {
      out.f64(from)
      out.f64(to)
    }
    if (definition === undefined || !withDefinition.includes(action)) out.varuint(0)
    else out.lenBytes(definition.source.subarray(definition.start, definition.end))
  }
  return out.view()
}

function decodeLog(bytes: Uint8Array): ActionLog {
  const reader = new ByteReader(bytes)
  const floor = readTime(reader)
  const length = readCount(reader, ACTIONS_MAX, ACTION_BYTES_MIN)
  const actions = Array.from({ length }, () => readAction(reader))
  if (reader.remaining > 0)
    throw new CorruptBytes(`${reader.remaining} unexpected bytes follow an action log`)
  return { floor, actions }
}

function readAction(reader: ByteReader): Action {
  const [code, certainty, finished] = [reader.u8(), reader.u8(), reader.u8()]
  const kind = ACTION_KINDS[code]
  if (kind === undefined || certainty > CERTAINTY.certain || finished > 1)
    throw new CorruptBytes(`an action has the unknown header ${code}, ${certainty}, ${finished}`)
  const [hlc, request, defines] = [readTime(reader), readRequestKey(reader), readRequestKey(reader)]
  const length = readCount(reader, SKIPS_MAX, SPAN_BYTES)
  const spans = Array.from({ length }, () => ({ from: readTime(reader), to: readTime(reader) }))
  const bytes = reader.lenBytes(DEFINITION_BYTES_MAX)
  const definition =
    bytes.length === 0 ? undefined : new Definition(new ByteReader(new Uint8Array(bytes)), bytes.length)
  return { kind, hlc, request, certainty, spans, defines, definition, isFinished: finished === 1 }
}

function readRequestKey(reader: ByteReader): string {
  const key = reader.ascii()
  if (!/^[ -~]*$/.test(key)) throw new CorruptBytes('an action has an invalid request ID')
  return key
}

function readTime(reader: ByteReader): number {
  const time = reader.f64()
  if (!Number.isFinite(time)) throw new CorruptBytes(`an action log has the invalid timestamp ${time}`)
  return time
}
