/**
 * Frames between an engine and its clients (ports/worker-channel): a frame is a sequence of messages, each one type byte and
 * self-delimiting fields. Frequent messages (schedule, runs, outcomes) are binary and batched; rare ones are JSON inside a
 * call or an event. A decoder checks every length before it reads, and throws CorruptBytes.
 *
 * Both directions share one number space, so that a misdirected message is recognized.
 */

import { CarillonError, type ErrorCode } from '../../errors.ts'
import { type ByteReader, type ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { RANGES_MAX } from '../../lib/hash.ts'

export const MESSAGE = {
  // client -> engine
  /** varuint call, varuint mark, varuint count, count times: u32 length, definition (task/definition). */
  schedule: 1,
  /** varuint call, utf8 JSON of a CallRequest. */
  call: 2,
  /** utf8 JSON of a Hello. */
  hello: 3,
  /** varuint attempt handle, f64 instant: the handler was entered (only sent if the run wants it). */
  started: 4,
  /** varuint count, count times an outcome (wire/work). */
  outcomes: 5,
  /** varuint attempt handle, utf8 JSON: the handler's latest progress. */
  progress: 6,
  /** varuint attempt handle, utf8 JSON of { at, line }. */
  log: 7,
  /** varuint: the round of the following messages (requests/rounds). */
  round: 8,
  /** varuint attempt handle, lenBytes: steps of the run (wire/steps). */
  steps: 9,
  /** varuint attempt handle, utf8 name: the worker of this engine that carries it out (only sent if the run wants it). */
  carrier: 10,
  /** The fields of `rollCall`, utf8 JSON of the attempts that the client has (wire/roll-call). */
  kept: 11,
  // engine -> client
  /**
   * varuint call, varuint count, varuint copies (the least of its items), u8 0: all created; or u8 1, count times: u8 status
   * [utf8 JSON error].
   */
  scheduled: 32,
  /** varuint call, u8 ok, utf8 JSON: the answer, or an error. */
  answer: 33,
  /** varuint count, count times a run (wire/work). */
  runs: 34,
  /** varuint attempt handle, u8 AbortReason. */
  abort: 35,
  /** utf8 JSON of an engine event. */
  event: 36,
  /** varuint number of all ranges, varuint count, count varuints: ranges that the engine owns. */
  near: 37,
  /** varuint attempt handle, lenBytes: answers about its steps, and news for it (wire/steps). */
  news: 38,
  /** varuint attempt handle, ascii traceparent: of a run in the next `runs`; only to workers whose hello wants it. */
  trace: 39,
  /** varuint attempt handle, utf8 tenant: of a run in the next `runs`; only to workers whose hello wants it. */
  tenant: 40,
  /** utf8 asker, utf8 worker, varuint number: which attempts has that client? This and the next two only where a hello has seats. */
  rollCall: 41,
  /** varuint attempt handle, the fields of a Resume: of a run in the next `runs`, whose attempt a client has already. */
  resume: 42,
  /** varuint attempt handle: the gateway has lost the attempt's owner, and the client keeps it. */
  left: 43,
} as const

/** Longest JSON text in a call, an answer or an event, bytes. */
export const JSON_BYTES_MAX = 64 * 1024 * 1024
/** Most items in one schedule, runs or outcomes message. */
export const ITEMS_MAX = 100_000

export const SCHEDULE_STATUS = ['created', 'replaced', 'exists', 'error'] as const
export type ScheduleStatus = (typeof SCHEDULE_STATUS)[number]
/** Instead of a status: the same error as the previous refused item. A whole batch is often refused for one reason. */
export const SAME_ERROR = SCHEDULE_STATUS.length

/** An error serialized as a plain object. */
export interface WireError {
  /** The name of the error class. */
  readonly name: string
  /** The error message. */
  readonly message: string
  /** The error code, if the error has one. */
  readonly code?: string | undefined
  /** The stack trace. */
  readonly stack?: string | undefined
  /** For `INVALID` errors, the path of the rejected option, such as `retry.max`. */
  readonly field?: string | undefined
  /** The node that is currently responsible for the task, if known. Set only on `NOT_OWNER` errors. */
  readonly owner?: string | undefined
  /** False if the failed step must not be retried. */
  readonly retryable?: false | undefined
  /** The standard output of a failed command. */
  readonly stdout?: string | undefined
  /** The standard error output of a failed command. */
  readonly stderr?: string | undefined
}

/** The parts of an error that the other side needs to show it, or to branch on. */
export function wireError(error: unknown): WireError {
  if (error instanceof CarillonError) {
    return {
      name: error.name,
      message: error.message,
      code: error.code,
      field: error.field,
      owner: error.owner,
      stack: error.stack,
    }
  }
  if (error instanceof Error) return { name: error.name, message: error.message, stack: error.stack }
  return { name: 'Error', message: String(error) }
}

/** An engine's own error, with its code and message. */
export function rebuiltError(error: WireError): CarillonError {
  return new CarillonError((error.code ?? 'ENGINE_STOPPED') as ErrorCode, error.message, {
    field: error.field,
    owner: error.owner,
  })
}

/** The error of a refusal that came over a channel. Throws CorruptBytes. */
export function readError(text: string): CarillonError {
  const error = parseJson(text) as Partial<Record<keyof WireError, unknown>> | null
  if (typeof error?.message !== 'string') throw new CorruptBytes('a refusal without its reason')
  for (const field of [error.code, error.field, error.owner])
    if (field !== undefined && typeof field !== 'string')
      throw new CorruptBytes('a refusal that can not be read')
  return rebuiltError(error as WireError)
}

/** The results of a `scheduled` message, from their count on. `undefined` for all: each was created. */
export function readScheduled(reader: ByteReader): ScheduledAnswer {
  const count = reader.varuint()
  const copies = reader.varuint()
  if (count > ITEMS_MAX) throw new CorruptBytes(`${count} items in an answer`)
  if (reader.u8() === 0) return { count, copies, results: undefined }
  const results: Array<Exclude<ScheduleStatus, 'error'> | CarillonError> = []
  let error: CarillonError | undefined
  for (let i = 0; i < count; i++) {
    const code = reader.u8()
    const status = SCHEDULE_STATUS[code]
    if (status === 'error') error = readError(reader.utf8(JSON_BYTES_MAX))
    if (status === 'error' || code === SAME_ERROR) {
      if (error === undefined) throw new CorruptBytes('an error that is the same as none')
      results.push(error)
    } else if (status === undefined) throw new CorruptBytes(`status ${code} of a task`)
    else results.push(status)
  }
  return { count, copies, results }
}

interface ScheduledAnswer {
  readonly count: number
  readonly copies: number
  readonly results: ReadonlyArray<Exclude<ScheduleStatus, 'error'> | CarillonError> | undefined
}

/** Ranges that an engine owns: tasks that are due at once run there soonest. */
export interface OwnedRanges {
  /** The number of all ranges. */
  readonly of: number
  readonly ranges: readonly number[]
}

/** If the engine owns more ranges than this, only some are sent. */
export const OWNED_RANGES_MAX = 512

export function writeOwnedRanges(out: ByteWriter, { of, ranges }: OwnedRanges): void {
  out.u8(MESSAGE.near)
  out.varuint(of)
  out.varuint(ranges.length)
  for (const range of ranges) out.varuint(range)
}

/** The content behind the type. Throws CorruptBytes. */
export function readOwnedRanges(reader: ByteReader): OwnedRanges {
  const of = reader.varuint()
  const count = reader.varuint()
  if (of === 0 || of > RANGES_MAX || count > OWNED_RANGES_MAX)
    throw new CorruptBytes(`${count} of ${of} ranges`)
  return { of, ranges: Array.from({ length: count }, () => reader.varuint()) }
}

/** JSON that came over a channel. Throws CorruptBytes. */
export function parseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch (cause) {
    throw new CorruptBytes('what should be JSON is not', { cause })
  }
}
