/**
 * The formats of inbox rows (ports/inbox.ts).
 *
 *   plain tasks:     u8 1, u32 checksum, then for each task: u32 length, definition
 *   deferred calls:  u8 2, u32 checksum, utf8 process, then for each call:
 *                      u8 1, u32 length, definition
 *                      u8 2, 8 bytes caller, varuint n, f64 madeAt, utf8 id
 */

import { ByteReader, ByteWriter, CorruptBytes, readHex, tryDecode, writeHex } from '../../lib/bytes.ts'
import { addChecksum, verifyChecksum } from '../../lib/checksum.ts'
import { CALLER_BYTES, Definition } from '../task/definition.ts'
import type { Policy } from '../task/policy/policy.ts'
import type { ChangeRequest } from './calls.ts'

const PLAIN_FORMAT = 1
const DEFERRED_FORMAT = 2
const SCHEDULE_CALL = 1
const CANCEL_CALL = 2
const TEXT_BYTES_MAX = 4096

/**
 * Begins the ID of the row that shows that a process has the `defer` option. The row has no tasks.
 * Its ID sorts after those of plain rows, which begin with a digit.
 */
export const MARKER_ROW_PREFIX = 'allow_calls_'
/** Begins the ID of a row of deferred calls. These IDs sort last. */
export const DEFERRED_ROW_PREFIX = 'calls_'

/**
 * The IDs in a row of plain tasks were generated within this time of the row's ID, so a search can skip the other rows.
 * The rows that version 0.5.0 has stored span at most the 30 seconds of a call's deadline.
 */
export const PLAIN_ROW_SPAN_MS = 120_000

export interface DeferredCancel extends ChangeRequest {
  /** A task ID or a run ID. */
  readonly id: string
}

/** A `cancel()` call, or one task of a `schedule()` call. Both keep their request ID. */
export type DeferredCall = Definition | DeferredCancel

export interface DeferredRow {
  /** The name of the process that made the calls, for the audit log. */
  readonly process: string
  readonly calls: readonly DeferredCall[]
}

/** Whether the task's creation depends on nothing that a scheduler stores, so that its caller can acknowledge it. */
export function isPlainTask(task: {
  readonly isGenerated: boolean
  readonly recurring: boolean
  readonly policy: Policy
}): boolean {
  const { inOrder, calendars } = task.policy
  return task.isGenerated && !task.recurring && inOrder !== true && calendars === undefined
}

export function encodeInboxRow(tasks: readonly Definition[]): Uint8Array {
  const out = new ByteWriter()
  for (const task of tasks) writeTask(out, task)
  return toRow(PLAIN_FORMAT, out)
}

/** Returns undefined if the row is damaged or has another format. */
export function decodeInboxRow(bytes: Uint8Array): Definition[] | undefined {
  const tasks = readRow(PLAIN_FORMAT, bytes, readTasks)
  return tasks?.every(isPlainTask) === true ? tasks : undefined
}

export function encodeDeferredRow({ process, calls }: DeferredRow): Uint8Array {
  const out = new ByteWriter()
  out.utf8(process)
  for (const call of calls) {
    out.u8(call instanceof Definition ? SCHEDULE_CALL : CANCEL_CALL)
    if (call instanceof Definition) writeTask(out, call)
    else {
      writeHex(out, call.caller, CALLER_BYTES)
      out.varuint(call.n)
      out.f64(call.madeAt)
      out.utf8(call.id)
    }
  }
  return toRow(DEFERRED_FORMAT, out)
}

/** Returns undefined if the row is damaged, or has another format or an unknown kind of call. */
export function decodeDeferredRow(bytes: Uint8Array): DeferredRow | undefined {
  return readRow(DEFERRED_FORMAT, bytes, reader => {
    const process = reader.utf8(TEXT_BYTES_MAX)
    const calls: DeferredCall[] = []
    while (reader.remaining > 0) calls.push(readCall(reader))
    return { process, calls }
  })
}

/** Reads length-prefixed definitions up to the end. Throws CorruptBytes. */
export function readTasks(reader: ByteReader): Definition[] {
  const tasks: Definition[] = []
  while (reader.remaining > 0) tasks.push(readTask(reader))
  return tasks
}

function readCall(reader: ByteReader): DeferredCall {
  const kind = reader.u8()
  if (kind === SCHEDULE_CALL) return readTask(reader)
  if (kind !== CANCEL_CALL) throw new CorruptBytes(`unknown kind ${kind} of a deferred call`)
  const caller = readHex(reader, CALLER_BYTES)
  return { caller, n: reader.varuint(), madeAt: reader.f64(), id: reader.utf8(TEXT_BYTES_MAX) }
}

function readTask(reader: ByteReader): Definition {
  const bytes = reader.bytes(reader.u32le())
  return new Definition(new ByteReader(bytes), bytes.length)
}

function writeTask(out: ByteWriter, { source, start, end }: Definition): void {
  out.u32le(end - start)
  out.slice(source, start, end)
}

function toRow(format: number, body: ByteWriter): Uint8Array {
  return Buffer.concat([Uint8Array.of(format), addChecksum(body.view())])
}

function readRow<T>(format: number, bytes: Uint8Array, read: (body: ByteReader) => T): T | undefined {
  if (bytes[0] !== format) return undefined
  return tryDecode(() => read(new ByteReader(verifyChecksum(bytes.subarray(1)))))
}
