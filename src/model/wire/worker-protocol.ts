/**
 * The protocol between an engine and a process that runs handlers, over a MessagePort or a mesh stream. The worker
 * sends a hello and batches of outcomes. The engine sends batches of runs and aborts.
 *
 * Flow control uses credits. A worker accepts at most `window` outstanding attempts. Each handler also has a window,
 * which is its concurrency plus some prefetch. An outcome returns the credit. An attempt is identified by a handle,
 * which is unique within one boot of the engine.
 */

import { type ByteReader, type ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { jsonByteLength, truncateMiddle } from '../../lib/text.ts'
import type { HandlerLimit } from '../task/controls/limits.ts'
import { DEFINITION_BYTES_MAX } from '../task/definition.ts'
import { PAYLOAD_BYTES_MAX } from '../task/json-value.ts'
import type { HandlerDefaults } from '../task/policy/handler-defaults.ts'
import { STEPS_RECORD_BYTES_MAX } from '../task/steps/entries.ts'
import type { ClientRegistration } from './attempt-reconciliation.ts'
import type { AnnouncedAllowlists } from './command-allowlist.ts'
import { MESSAGE, type WireError } from './frame.ts'

export interface Hello {
  /** The worker's ID, which changes at every restart. */
  readonly worker: string
  readonly window: number
  /** A run names its handler by its index in this list. A later hello only appends handlers, or changes the fields of one. */
  readonly handlers: readonly HelloHandler[]
  /** Attempts of an earlier connection that this worker still runs. */
  readonly running: readonly number[]
  /**
   * Registers the clients whose attempts keep running if their engine is lost. A client lists itself, and a node lists
   * the clients that connect through it. A node that executes forwarded runs also lists itself.
   */
  readonly seats?: readonly ClientRegistration[] | undefined
  /** The shell commands that the worker allows. Without this field, the worker receives every command. */
  readonly commands?: AnnouncedAllowlists | undefined
  /** The worker wants `run` and `retry` events. */
  readonly events: boolean
  /** Requests trace contexts, because the worker creates spans or forwards runs to workers that may. */
  readonly traces?: true | undefined
  /** Requests the tenant of each run. */
  readonly tenants?: true | undefined
  /** Requests the meta of each run. */
  readonly meta?: true | undefined
  /** Requests the `earlierAttempts` and the `startBy` of each run. */
  readonly rounds?: true | undefined
  /** The worker answers `costQuery` messages, and reads `paidCosts` messages. */
  readonly costs?: true | undefined
  /**
   * The worker wants to be notified when the node closes, so that it can hand workflows over between two steps. The
   * notification is an `abort` message for SHUTDOWN_HANDLE.
   */
  readonly handsOver?: true | undefined
  /** The worker sends `started` before every handler call. If it dies, attempts without that message never started. */
  readonly tellsStarts?: true | undefined
  /**
   * How long an aborted attempt may keep running before the connection is closed and the worker is terminated.
   * Undefined means no limit.
   */
  readonly graceMs?: number | undefined
}

export interface HelloHandler {
  readonly name: string
  /** The maximum number of outstanding attempts. 0 means that the handler is temporarily busy. */
  readonly window: number
  /** The worker no longer runs this handler: waiting runs need another worker. It may come back. */
  readonly gone?: boolean | undefined
  /** The mesh-wide limit that applies while this worker is connected. */
  readonly limit?: HandlerLimit | undefined
  /** The default `retry` and `timeout` of the handler's tasks. */
  readonly defaults?: HandlerDefaults | undefined
  /**
   * The handler's `version`. `number` counts the worker's registrations of this name, and defaults to 1.
   */
  readonly version?: number | undefined
  readonly number?: number | undefined
  /** A run of the handler has called a workflow method. A shutdown then waits for the handler's cancelled attempts. */
  readonly hasSteps?: true | undefined
}

/** How long a `left` message can still name an attempt that has ended. A lost connection is noticed well within this time. */
export const ENDED_ATTEMPT_RETENTION_MS = 60_000

const REPORT_START_FLAG = 1
const HAS_FENCE_FLAG = 2
const FIRST_GENERATION_FLAG = 4
const HAS_PRIORITY_FLAG = 8
const HAS_STEPS_FLAG = 16
const LAST_ATTEMPT_FLAG = 32
const REPORT_WORKER_FLAG = 64
const AT_MOST_ONCE_FLAG = 128
/** The offset that encodes a signed priority as an unsigned byte. */
const PRIORITY_OFFSET = 128

/** One attempt, as the worker gets it. */
export interface RunMessage {
  readonly handle: number
  readonly handler: number
  readonly taskId: string
  /** The task's generation, which increases when the id of an ended task is reused. */
  readonly life: number
  /** True if no earlier task is known to have had this id. */
  readonly firstLife: boolean
  readonly scheduledAt: number
  readonly attempt: number
  /** If true, the worker must send `started` when it calls the handler, so that the engine can measure the timeout. */
  readonly wantsStarted: boolean
  /** The fencing token. Only at-most-once and exactly-once tasks have one. */
  readonly fence: string | undefined
  /** The run's priority, which a forwarding node uses to order its own queue. */
  readonly priority: number
  /** The workflow's recorded steps (task/steps), if it has any. */
  readonly steps?: Uint8Array | undefined
  /** True if a failure of this attempt will not be retried. */
  readonly isLast?: boolean
  /**
   * Asks a node that forwards this run to report which worker executes it, in a `carrier` message. No report is needed
   * for the worker named in that node's latest hello.
   */
  readonly wantsCarrier?: boolean
  /** True for an at-most-once task, of which no part may be repeated. */
  readonly isOnce?: boolean
  /** The tenant, which arrives in a separate message before the run. */
  readonly tenant?: string | undefined
  /** The task's meta as JSON, which arrives in a separate message before the run. */
  readonly meta?: string | undefined
  /** The computed costs as JSON, if the owner has taken their rate tokens. They also arrive before the run. */
  readonly paidCosts?: string | undefined
  /** The number of attempts that were lost or preceded a manual retry, as text. It also arrives before the run. */
  readonly earlierAttempts?: string | undefined
  /** The time after which the run must not start, in epoch ms as text. It also arrives before the run. */
  readonly startBy?: string | undefined
  /**
   * The frame that holds the JSON payload in bytes [payloadStart, payloadEnd). The span is empty if there is no
   * payload.
   */
  readonly source: Uint8Array
  readonly payloadStart: number
  readonly payloadEnd: number
}

export type AttemptFields = Pick<RunMessage, 'taskId' | 'life' | 'scheduledAt' | 'attempt' | 'fence'>

/**
 * Returns an attempt ID that is the same on every engine. The cleanup that follows a cancellation has the same fields
 * as the cancelled attempt, so its attempt number is negated to keep the IDs distinct.
 */
export function attemptName(fields: AttemptFields, isCleanUp = false): string {
  const { taskId, life, scheduledAt, attempt, fence = '' } = fields
  return `${isCleanUp ? -attempt : attempt} ${fence} ${life} ${scheduledAt} ${taskId}`
}

type RunHeader = Omit<RunMessage, 'source' | 'payloadStart' | 'payloadEnd'>

/** Encodes one run for a worker. The payload is copied from bytes [start, end) of `source`. */
export function writeRun(
  out: ByteWriter,
  run: RunHeader,
  source: Uint8Array,
  start: number,
  end: number,
): void {
  out.varuint(run.handle)
  out.varuint(run.handler)
  out.u8(
    (run.wantsStarted ? REPORT_START_FLAG : 0) |
      (run.fence === undefined ? 0 : HAS_FENCE_FLAG) |
      (run.firstLife ? FIRST_GENERATION_FLAG : 0) |
      (run.priority === 0 ? 0 : HAS_PRIORITY_FLAG) |
      (run.steps === undefined ? 0 : HAS_STEPS_FLAG) |
      (run.isLast === true ? LAST_ATTEMPT_FLAG : 0) |
      (run.wantsCarrier === true ? REPORT_WORKER_FLAG : 0) |
      (run.isOnce === true ? AT_MOST_ONCE_FLAG : 0),
  )
  out.ascii(run.taskId)
  out.f64(run.life)
  out.f64(run.scheduledAt)
  out.varuint(run.attempt)
  if (run.fence !== undefined) out.ascii(run.fence)
  if (run.priority !== 0) out.u8(Math.min(255, Math.max(0, PRIORITY_OFFSET + run.priority)))
  if (run.steps !== undefined) out.lenBytes(run.steps)
  out.varuint(end - start)
  out.slice(source, start, end)
}

export function readRun(reader: ByteReader): RunMessage {
  const handle = reader.varuint()
  const handler = reader.varuint()
  const flags = reader.u8()
  const taskId = reader.ascii()
  const life = reader.f64()
  const scheduledAt = reader.f64()
  const attempt = reader.varuint()
  const fence = (flags & HAS_FENCE_FLAG) === 0 ? undefined : reader.ascii()
  const priority = (flags & HAS_PRIORITY_FLAG) === 0 ? 0 : reader.u8() - PRIORITY_OFFSET
  const steps = (flags & HAS_STEPS_FLAG) === 0 ? undefined : reader.lenBytes(STEPS_RECORD_BYTES_MAX)
  const length = reader.varuint()
  if (length > PAYLOAD_BYTES_MAX)
    throw new CorruptBytes(`a payload has ${length} bytes (the limit is ${PAYLOAD_BYTES_MAX})`)
  const payloadStart = reader.position
  reader.skip(length)
  return {
    handle,
    handler,
    taskId,
    life,
    firstLife: (flags & FIRST_GENERATION_FLAG) !== 0,
    scheduledAt,
    attempt,
    wantsStarted: (flags & REPORT_START_FLAG) !== 0,
    fence,
    priority,
    steps,
    isLast: (flags & LAST_ATTEMPT_FLAG) !== 0,
    wantsCarrier: (flags & REPORT_WORKER_FLAG) !== 0,
    isOnce: (flags & AT_MOST_ONCE_FLAG) !== 0,
    source: reader.source,
    payloadStart,
    payloadEnd: payloadStart + length,
  }
}

/** Writes the message that reports a handler's start. */
export function writeStarted(out: ByteWriter, handle: number, at: number): void {
  out.u8(MESSAGE.started)
  out.varuint(handle)
  out.f64(at)
}

/** The message that names the worker of a forwarded attempt. */
export function writeExecutingWorker(out: ByteWriter, handle: number, worker: string): void {
  out.u8(MESSAGE.carrier)
  out.varuint(handle)
  out.utf8(worker)
}

export const RESULT_BYTES_MAX = 256 * 1024
export const ERROR_BYTES_MAX = 32 * 1024
export const FOLLOW_UPS_MAX = 1000
/** The size limit for all follow-ups of a run, because they are replicated in one message with its outcome. */
export const FOLLOW_UPS_BYTES_MAX = 2 * 1024 * 1024

/**
 * The outcomes of an attempt.
 *
 * - `completed`: `body` is the JSON result, or empty for undefined.
 * - `failed`: `body` is the JSON of a WireError.
 * - `fatal`: like `failed`, but the run must not be retried.
 * - `unstarted`: the worker returns the attempt without having called the handler.
 * - `lost`: the attempt was forwarded to a worker that disappeared. If that worker is known to have died, `body` has
 *   the cause.
 * - `waiting`: the workflow is suspended, and its steps record what it waits for.
 */
export const OUTCOMES = ['completed', 'failed', 'fatal', 'unstarted', 'lost', 'waiting'] as const
export type OutcomeKind = (typeof OUTCOMES)[number]

export interface OutcomeMessage {
  readonly handle: number
  readonly kind: OutcomeKind
  /** When the handler started and ended, in epoch ms by the worker's clock. Both are 0 for `unstarted` and `lost`. */
  readonly startedAt: number
  readonly endedAt: number
  readonly body: Uint8Array
  /** Definitions of follow-up tasks, committed together with the completion; only for `completed`. */
  readonly followUps: readonly Uint8Array[]
}

const NO_FOLLOW_UPS: readonly Uint8Array[] = []

export function writeOutcome(
  out: ByteWriter,
  handle: number,
  kind: OutcomeKind,
  startedAt: number,
  endedAt: number,
  body: string | undefined,
  followUps: readonly Uint8Array[],
): void {
  out.varuint(handle)
  out.u8(OUTCOMES.indexOf(kind))
  out.f64(startedAt)
  out.f64(endedAt)
  if (body === undefined) out.varuint(0)
  else out.utf8(body)
  out.varuint(followUps.length)
  for (const followUp of followUps) out.lenBytes(followUp)
}

/** Writes a received outcome under another handle, to pass it on. */
export function copyOutcome(out: ByteWriter, handle: number, outcome: OutcomeMessage): void {
  const { kind, startedAt, endedAt, body, followUps } = outcome
  out.varuint(handle)
  out.u8(OUTCOMES.indexOf(kind))
  out.f64(startedAt)
  out.f64(endedAt)
  out.lenBytes(body)
  out.varuint(followUps.length)
  for (const followUp of followUps) out.lenBytes(followUp)
}

const NO_BYTES: Uint8Array = new Uint8Array(0)

/** Builds the outcome of an attempt that never started or whose worker disappeared. */
export function outcomeWithoutResult(handle: number, kind: 'unstarted' | 'lost'): OutcomeMessage {
  return { handle, kind, startedAt: 0, endedAt: 0, body: NO_BYTES, followUps: NO_FOLLOW_UPS }
}

/** Builds a `lost` outcome with the cause of the worker's death. The attempt may have caused the crash. */
export function workerDeathOutcome(handle: number, death: string): OutcomeMessage {
  return {
    ...outcomeWithoutResult(handle, 'lost'),
    body: Buffer.from(death.slice(0, DEATH_CAUSE_LENGTH_MAX)),
  }
}

/** Returns how the worker of a lost attempt died, or undefined if it may still be alive. */
export function deathCauseOf({ body }: OutcomeMessage): string | undefined {
  return body.length === 0 ? undefined : Buffer.from(body).toString()
}

const DEATH_CAUSE_LENGTH_MAX = 500

/**
 * Reads the result or error of an outcome. Most bodies are empty and share one array, because creating a view costs
 * more than decoding the rest of the outcome.
 */
function readBody(reader: ByteReader): Uint8Array {
  const length = reader.varuint()
  if (length > RESULT_BYTES_MAX)
    throw new CorruptBytes(`a result has ${length} bytes (the limit is ${RESULT_BYTES_MAX})`)
  return length === 0 ? NO_BYTES : reader.bytes(length)
}

export function readOutcome(reader: ByteReader): OutcomeMessage {
  const handle = reader.varuint()
  const kind = OUTCOMES[reader.u8()]
  if (kind === undefined)
    throw new CorruptBytes(`unknown kind of outcome for the attempt with handle ${handle}`)
  const startedAt = reader.f64()
  const endedAt = reader.f64()
  const body = readBody(reader)
  const count = reader.varuint()
  if (count === 0) return { handle, kind, startedAt, endedAt, body, followUps: NO_FOLLOW_UPS }
  if (count > FOLLOW_UPS_MAX)
    throw new CorruptBytes(`an outcome has ${count} follow-up tasks (the limit is ${FOLLOW_UPS_MAX})`)
  const followUps: Uint8Array[] = []
  for (let i = 0; i < count; i++) followUps.push(reader.lenBytes(DEFINITION_BYTES_MAX))
  return { handle, kind, startedAt, endedAt, body, followUps }
}

/**
 * A handle that no attempt has. Aborting it announces that the engine is about to be replaced. A worker starts no
 * further workflow steps, and a client switches to another gateway.
 */
export const SHUTDOWN_HANDLE = 0

export const ABORT_REASONS = ['cancelled', 'timeout', 'replaced', 'overlap', 'closing', 'elsewhere'] as const
export type AbortReason = (typeof ABORT_REASONS)[number]

/** The abort messages that handlers receive. */
export const ABORT_TEXT: Readonly<Record<AbortReason, string>> = {
  cancelled: 'the run was cancelled',
  timeout: 'the handler did not end within its timeout',
  replaced: 'the task was replaced',
  overlap: 'the next occurrence of the task is due (overlap: cancel-old)',
  closing: 'the node is closing',
  elsewhere: 'the attempt has lost its node, or another node has taken over the run',
}

/** Whether the reason cancels the whole run, which triggers its clean-up, instead of only the attempt. */
export function isCancelReason(reason: AbortReason): boolean {
  return reason === 'cancelled' || reason === 'replaced' || reason === 'overlap'
}

/** Serializes an error for storage, truncating it if necessary. */
export function errorText(error: WireError): string {
  const text = JSON.stringify(error)
  if (text.length <= ERROR_BYTES_MAX / 4) return text
  const { stdout = '', stderr = '', ...rest } = error
  const truncated = {
    ...rest,
    name: error.name.slice(0, 200),
    message: error.message.slice(0, 2000),
    stack: error.stack?.slice(0, 4000),
  }
  if (stdout === '' && stderr === '') return JSON.stringify(truncated)
  // Each stream gets half of the remaining space, plus whatever the other stream does not use.
  const room = ERROR_BYTES_MAX - Buffer.byteLength(JSON.stringify({ ...truncated, stdout: '', stderr: '' }))
  const keptStderr = truncateMiddle(stderr, Math.max(room / 2, room - jsonByteLength(stdout)))
  const keptStdout = truncateMiddle(stdout, room - jsonByteLength(keptStderr))
  return JSON.stringify({ ...truncated, stdout: keptStdout, stderr: keptStderr })
}
