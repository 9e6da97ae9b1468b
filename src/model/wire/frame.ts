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
import { BusyOwnerError } from './busy-owner-error.ts'
import { typeText } from './shapes.ts'
import { StoredRejectionError } from './stored-rejection-error.ts'

export const MESSAGE = {
  // client -> engine
  /**
   * Schedules a batch of tasks. Fields: varuint call number, varuint mark, varuint count, and for each task a u32
   * length and its definition (model/task/definition.ts).
   */
  schedule: 1,
  /** An RPC request. Fields: varuint call number, utf8 JSON of a CallRequest. */
  call: 2,
  /** A worker announces its handlers and capacity. Field: utf8 JSON of a Hello. */
  hello: 3,
  /** Reports that the handler was called, if the run requested it: varuint attempt handle, f64 timestamp. */
  started: 4,
  /** Reports finished attempts. Fields: varuint count, followed by that many outcomes (worker-protocol.ts). */
  outcomes: 5,
  /** varuint attempt handle, utf8 JSON: the handler's latest progress. */
  progress: 6,
  /** A log line from a handler. Fields: varuint attempt handle, utf8 JSON of { at, line }. */
  log: 7,
  /** varuint: the round of the following messages (requests/rounds). */
  round: 8,
  /** Reports workflow steps. Fields: varuint attempt handle, length-prefixed steps message (steps.ts). */
  steps: 9,
  /** Names the worker of a forwarded attempt, if the run requested it: varuint attempt handle, utf8 name. */
  carrier: 10,
  /** The response to `rollCall`: the query's fields, then utf8 JSON of the client's attempts (attempt-reconciliation.ts). */
  kept: 11,
  /** The response to `costQuery`: varuint query number, utf8 JSON of the costs, or null (run-costs.ts). */
  costAnswer: 12,
  /** Precedes a `schedule` or `call` message that may be deferred. The gateway client removes it, so no engine receives it. */
  deferrable: 13,
  // engine -> client
  /**
   * The response to `schedule`: varuint call, varuint count, varuint lowest replica count. Then u8 0 if all tasks were
   * created, or u8 1 and, for each task, u8 status [utf8 JSON error].
   */
  scheduled: 32,
  /** The response to `call`: varuint call, u8 ok, utf8 JSON of the result or the error. */
  answer: 33,
  /** Gives a worker runs to execute. Fields: varuint count, followed by that many runs (worker-protocol.ts). */
  runs: 34,
  /** Asks the worker to abort an attempt. Fields: varuint attempt handle, u8 AbortReason. */
  abort: 35,
  /** utf8 JSON of an engine event. */
  event: 36,
  /** The ranges that the engine owns: varuint total number of ranges, varuint count, and one varuint per range. */
  near: 37,
  /** Step acknowledgements and incoming entries for a workflow (steps.ts): varuint attempt handle, lenBytes. */
  news: 38,
  /**
   * The trace context of a run in the next `runs` message, if the hello requested it: varuint attempt handle, ascii
   * traceparent.
   */
  trace: 39,
  /** The tenant of a run in the next `runs` message, if the hello requested it: varuint attempt handle, utf8 tenant. */
  tenant: 40,
  /**
   * Asks a client which attempts it is running. Fields: utf8 requesting node, utf8 worker, varuint query number. This
   * message, `resume` and `left` are sent only to workers whose hello contains client registrations (`seats`).
   */
  rollCall: 41,
  /**
   * Reattaches a run in the next `runs` message to a client's existing attempt: varuint attempt handle, the fields of a
   * Resume.
   */
  resume: 42,
  /**
   * Notifies a client that the node it is connected to has lost contact with the task's owner. The client should keep
   * the attempt running. To a worker, the message means that no engine will resume the attempt.
   * Field: varuint attempt handle.
   */
  left: 43,
  /** The meta of a run in the next `runs` message, if the hello requested it: varuint attempt handle, utf8 JSON. */
  meta: 50,
  /** Asks for the costs of a queued run, if the hello offered them: varuint query number, utf8 handler, lenBytes payload. */
  costQuery: 51,
  /** The rate tokens that the owner has taken for a run in the next `runs` message: varuint attempt handle, utf8 JSON. */
  paidCosts: 52,
  /** The gateway client's response to a request that it has stored in the inbox: varuint call. */
  deferred: 53,
  /**
   * How many attempts of a run in the next `runs` message do not count towards its backoff, if the hello requested it:
   * varuint attempt handle, utf8 number.
   */
  earlierAttempts: 54,
  /**
   * When a run in the next `runs` message must have started, if the hello requested it: varuint attempt handle, utf8
   * epoch ms.
   */
  startBy: 55,
  /** Sent only to the engine's own application: utf8 JSON of PeerRates. */
  peerLoad: 56,
} as const

/** For each busy handler, the runs per second that another member finishes (engine/mesh/ranges/peer-load.ts). */
export type PeerRates = ReadonlyArray<readonly [handler: string, perSecond: number]>
/** The moving averages behind PeerRates are multiplied by this factor every second. */
export const LOAD_DECAY = 0.8
/** Lists of tasks stay on a node only while its load is at most this multiple of another member's load. */
export const LOCAL_LOAD_FACTOR_MAX = 1.5

/** The maximum size of the JSON in a request, a response or an event. */
export const JSON_BYTES_MAX = 64 * 1024 * 1024
/** The maximum number of items in one schedule, runs or outcomes message. */
export const ITEMS_PER_MESSAGE_MAX = 100_000

export const SCHEDULE_STATUS = ['created', 'replaced', 'exists', 'error'] as const
export type ScheduleStatus = (typeof SCHEDULE_STATUS)[number]
/** A status code that repeats the previous item's error. A whole batch is often rejected for one reason. */
export const REPEATED_ERROR_STATUS = SCHEDULE_STATUS.length

/** An error serialized as a plain object. */
export interface WireError {
  /** The name of the error class. */
  readonly name: string
  /** The error message. */
  readonly message: string
  /** The error code, if the error has one. */
  readonly code?: string | undefined
  /** The error's `code`, if it is a number. `code` then has the same value as a string. */
  readonly numericCode?: number | undefined
  /** The numeric `status` or `statusCode` of the error or of its `response`. */
  readonly status?: number | undefined
  /** The first 10 distinct inner errors, from `cause` and from the `errors` of an `AggregateError`. */
  readonly causes?: ReadonlyArray<Pick<WireError, 'name' | 'message' | 'code' | 'status'>> | undefined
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

/** Serializes the fields that the receiver needs to display or handle an error. */
export function wireError(error: unknown): WireError {
  if (error instanceof CarillonError) {
    return {
      name: error.name,
      message: error.message,
      code: error.code,
      field: error.field,
      owner: error.owner,
      ...(error instanceof BusyOwnerError && { busyScope: error.scope }),
      ...(error instanceof StoredRejectionError && { isStored: true }),
      stack: error.stack,
    }
  }
  if (error instanceof Error) return { name: error.name, message: error.message, stack: error.stack }
  return { name: 'Error', message: String(error) }
}

/** Rebuilds a CarillonError from its serialized form. */
export function fromWireError(
  error: WireError & { readonly busyScope?: unknown; readonly isStored?: unknown },
): CarillonError {
  if (error.code === 'NOT_OWNER' && (error.busyScope === 'range' || error.busyScope === 'call'))
    return new BusyOwnerError(error.message, error.busyScope)
  const Class = error.isStored === true ? StoredRejectionError : CarillonError
  return new Class((error.code ?? 'ENGINE_STOPPED') as ErrorCode, error.message, {
    field: error.field,
    owner: error.owner,
  })
}

/** Parses and validates a received error. Throws CorruptBytes. */
export function readError(text: string): CarillonError {
  const error = parseJson(text) as Partial<Record<keyof WireError, unknown>> | null
  if (typeof error?.message !== 'string') throw new CorruptBytes('an error response has no message')
  for (const field of [error.code, error.field, error.owner])
    if (field !== undefined && typeof field !== 'string')
      throw new CorruptBytes(
        `the code, field or owner of an error response is ${typeText(field)} (expected a string)`,
      )
  return fromWireError(error as WireError)
}

/** Reads a `scheduled` message, starting at its count. `results` is undefined if all tasks were created. */
export function readScheduled(reader: ByteReader): ScheduledResponse {
  const count = reader.varuint()
  const copies = reader.varuint()
  if (count > ITEMS_PER_MESSAGE_MAX)
    throw new CorruptBytes(`a batch response has ${count} results (the limit is ${ITEMS_PER_MESSAGE_MAX})`)
  if (reader.u8() === 0) return { count, copies, results: undefined }
  const results: Array<Exclude<ScheduleStatus, 'error'> | CarillonError> = []
  let error: CarillonError | undefined
  for (let i = 0; i < count; i++) {
    const code = reader.u8()
    const status = SCHEDULE_STATUS[code]
    if (status === 'error') error = readError(reader.utf8(JSON_BYTES_MAX))
    if (status === 'error' || code === REPEATED_ERROR_STATUS) {
      if (error === undefined)
        throw new CorruptBytes(
          `result ${results.length} of a batch response repeats the previous error, but there is no previous error`,
        )
      results.push(error)
    } else if (status === undefined)
      throw new CorruptBytes(`a batch response has the unknown task status ${code}`)
    else results.push(status)
  }
  return { count, copies, results }
}

interface ScheduledResponse {
  readonly count: number
  readonly copies: number
  readonly results: ReadonlyArray<Exclude<ScheduleStatus, 'error'> | CarillonError> | undefined
}

/** The ranges that an engine owns. An immediately due task starts soonest if it is in one of them. */
export interface OwnedRanges {
  /** The total number of ranges. */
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

/** Reads the message body after the type byte. Throws CorruptBytes. */
export function readOwnedRanges(reader: ByteReader): OwnedRanges {
  const of = reader.varuint()
  const count = reader.varuint()
  if (of === 0 || of > RANGES_MAX || count > OWNED_RANGES_MAX)
    throw new CorruptBytes(
      `a node claims to own ${count} of ${of} ranges (expected at most ${OWNED_RANGES_MAX} of 1 to ${RANGES_MAX})`,
    )
  return { of, ranges: Array.from({ length: count }, () => reader.varuint()) }
}

/** Parses received JSON. Throws CorruptBytes. */
export function parseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    // The SyntaxError is not attached, because it quotes the text, which may contain user data.
    throw new CorruptBytes(`a message of ${text.length} characters is not valid JSON`)
  }
}

/** Whether a decoded value is a non-negative safe integer. */
export function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0
}
