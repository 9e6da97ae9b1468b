/**
 * The worker protocol between an engine and any process that runs handlers, over a MessagePort or a mesh stream: hello with
 * handler names and credits, batches of runs, batches of outcomes, abort.
 *
 * Credit: a worker takes at most `window` unanswered attempts, and of each handler at most that handler's `window` (its
 * concurrency and some prefetch, so that its queue never runs dry). An outcome returns the credit. An attempt is named by
 * its handle, a number that an engine uses once per boot.
 */

import { type ByteReader, type ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { bothEnds, jsonBytes } from '../../lib/text.ts'
import { DEFINITION_BYTES_MAX } from '../task/definition.ts'
import { PAYLOAD_BYTES_MAX } from '../task/json-value.ts'
import type { HandlerLimit } from '../task/limits.ts'
import { STEPS_RECORD_BYTES_MAX } from '../task/steps/entries.ts'
import { MESSAGE, type WireError } from './frame.ts'
import type { Seat } from './roll-call.ts'

export interface Hello {
  /** Names this worker; new at each start of it. */
  readonly worker: string
  readonly window: number
  /** A run names its handler by its index in this list. A later hello only appends handlers, or changes the fields of one. */
  readonly handlers: readonly HelloHandler[]
  /** Attempts of an earlier connection that this worker still runs. */
  readonly running: readonly number[]
  /** Attempts (attemptName) that this worker has of an engine which was at the other end before, or is about to end. Earlier versions pass it over. */
  readonly left?: readonly string[] | undefined
  /** Of a client with handlers itself; of an engine those whose gateway it is. Earlier versions pass it over. */
  readonly seats?: readonly Seat[] | undefined
  /** The worker wants `run` and `retry` events. */
  readonly events: boolean
  /** The worker makes spans, or hands runs on to others that may: it wants trace contexts. */
  readonly traces?: true | undefined
  /** The worker wants to know whom runs are for. */
  readonly tenants?: true | undefined
  /** The worker wants an abort of the handle LEAVES when its node closes. It then hands runs over between their steps. */
  readonly handsOver?: true | undefined
  /**
   * The worker says `started` of each run before it enters the handler. So if it dies, what it has not said that of was never begun.
   */
  readonly tellsStarts?: true | undefined
  /** How long a run may go on after its abort, ms; then the connection is closed, and the worker ended. Undefined: for ever. */
  readonly graceMs?: number | undefined
}

export interface HelloHandler {
  readonly name: string
  /** 0: it is busy, and will have room again. */
  readonly window: number
  /** The worker no longer runs this handler: waiting runs need another worker. It may come back. */
  readonly gone?: boolean | undefined
  /** Holds for its runs in the whole mesh, as long as the worker lives. Earlier versions pass it over. */
  readonly limit?: HandlerLimit | undefined
  /** Its `version`, and how many of its name the worker has had; left out: 1. Earlier versions pass them over. */
  readonly version?: number | undefined
  readonly number?: number | undefined
}

const WANTS_STARTED = 1
const FENCED = 2
const FIRST_LIFE = 4
const PRIORITY = 8
const STEPS = 16
const LAST = 32
const WANTS_CARRIER = 64
const ONCE = 128
/** The lowest priority is the byte 0. */
const PRIORITY_ZERO = 128

/** One attempt, as the worker gets it. */
export interface RunMessage {
  readonly handle: number
  readonly handler: number
  readonly taskId: string
  readonly life: number
  readonly firstLife: boolean
  readonly scheduledAt: number
  readonly attempt: number
  /** The worker has to send `started` when it enters the handler: there is a timeout to measure. */
  readonly wantsStarted: boolean
  /** Strict tasks only. */
  readonly fence: string | undefined
  /** For a node that has others run it: the place among the runs that wait there. */
  readonly priority: number
  /** What its handler has done before (task/steps); undefined: nothing. */
  readonly steps?: Uint8Array | undefined
  /** If this attempt fails, there is no other. */
  readonly isLast?: boolean
  /** For another engine: it has to send `carrier`, if its worker has another name than its latest hello. Earlier versions pass it over. */
  readonly wantsCarrier?: boolean
  /** Its task is at-most-once: nothing of it is done a second time. Earlier versions pass it over. */
  readonly isOnce?: boolean
  /** It comes in a message of its own, before this one. */
  readonly tenant?: string | undefined
  /** JSON as UTF-8: bytes [payloadStart, payloadEnd) of the frame; undefined if there is none. */
  readonly source: Uint8Array
  readonly payloadStart: number
  readonly payloadEnd: number
}

export type AttemptFields = Pick<RunMessage, 'taskId' | 'life' | 'scheduledAt' | 'attempt' | 'fence'>

/** Names an attempt whichever engine has handed it out. A clean-up has the fields of the run that was cancelled. */
export function attemptName(fields: AttemptFields, isCleanUp = false): string {
  const { taskId, life, scheduledAt, attempt, fence = '' } = fields
  return `${isCleanUp ? -attempt : attempt} ${fence} ${life} ${scheduledAt} ${taskId}`
}

type RunHeader = Omit<RunMessage, 'source' | 'payloadStart' | 'payloadEnd'>

/** `payload` is bytes [start, end) of `source`. */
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
    (run.wantsStarted ? WANTS_STARTED : 0) |
      (run.fence === undefined ? 0 : FENCED) |
      (run.firstLife ? FIRST_LIFE : 0) |
      (run.priority === 0 ? 0 : PRIORITY) |
      (run.steps === undefined ? 0 : STEPS) |
      (run.isLast === true ? LAST : 0) |
      (run.wantsCarrier === true ? WANTS_CARRIER : 0) |
      (run.isOnce === true ? ONCE : 0),
  )
  out.ascii(run.taskId)
  out.f64(run.life)
  out.f64(run.scheduledAt)
  out.varuint(run.attempt)
  if (run.fence !== undefined) out.ascii(run.fence)
  if (run.priority !== 0) out.u8(Math.min(255, Math.max(0, PRIORITY_ZERO + run.priority)))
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
  const fence = (flags & FENCED) === 0 ? undefined : reader.ascii()
  const priority = (flags & PRIORITY) === 0 ? 0 : reader.u8() - PRIORITY_ZERO
  const steps = (flags & STEPS) === 0 ? undefined : reader.lenBytes(STEPS_RECORD_BYTES_MAX)
  const length = reader.varuint()
  if (length > PAYLOAD_BYTES_MAX)
    throw new CorruptBytes(`a payload of ${length} bytes, at most ${PAYLOAD_BYTES_MAX}`)
  const payloadStart = reader.position
  reader.skip(length)
  return {
    handle,
    handler,
    taskId,
    life,
    firstLife: (flags & FIRST_LIFE) !== 0,
    scheduledAt,
    attempt,
    wantsStarted: (flags & WANTS_STARTED) !== 0,
    fence,
    priority,
    steps,
    isLast: (flags & LAST) !== 0,
    wantsCarrier: (flags & WANTS_CARRIER) !== 0,
    isOnce: (flags & ONCE) !== 0,
    source: reader.source,
    payloadStart,
    payloadEnd: payloadStart + length,
  }
}

/** The message that the handler of an attempt was entered. */
export function writeStarted(out: ByteWriter, handle: number, at: number): void {
  out.u8(MESSAGE.started)
  out.varuint(handle)
  out.f64(at)
}

/** The message that names the worker of a forwarded attempt. */
export function writeCarrier(out: ByteWriter, handle: number, worker: string): void {
  out.u8(MESSAGE.carrier)
  out.varuint(handle)
  out.utf8(worker)
}

export const RESULT_BYTES_MAX = 256 * 1024
export const ERROR_BYTES_MAX = 32 * 1024
export const FOLLOW_UPS_MAX = 1000
/** For all follow-ups of a run: they go to other nodes in one message, with the end of the run. */
export const FOLLOW_UPS_BYTES_MAX = 2 * 1024 * 1024

/**
 * completed: `body` is the result's JSON (empty: undefined). failed: `body` is JSON of a WireError. fatal: the same, not to
 * be retried. waiting: the handler was left while it waits; what for is among its steps. unstarted: the worker gives the attempt back without having entered the handler. lost: the worker had another
 * one run it, and that one went away; if it is known to have died, `body` says how.
 */
export const OUTCOMES = ['completed', 'failed', 'fatal', 'unstarted', 'lost', 'waiting'] as const
export type OutcomeKind = (typeof OUTCOMES)[number]

export interface OutcomeMessage {
  readonly handle: number
  readonly kind: OutcomeKind
  /** When the handler was entered and left, epoch ms at the worker; 0 for `unstarted` and `lost`. */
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

/** The outcome of an attempt without one from a handler: it never started, or its worker is gone. */
export function bareOutcome(handle: number, kind: 'unstarted' | 'lost'): OutcomeMessage {
  return { handle, kind, startedAt: 0, endedAt: 0, body: NO_BYTES, followUps: NO_FOLLOW_UPS }
}

/** The worker that had the attempt has died, and how: so the attempt may have been what killed it. */
export function deathOutcome(handle: number, death: string): OutcomeMessage {
  return { ...bareOutcome(handle, 'lost'), body: Buffer.from(death.slice(0, DEATH_LENGTH_MAX)) }
}

/** How the worker of a lost attempt died; undefined: it may live. */
export function deathIn({ body }: OutcomeMessage): string | undefined {
  return body.length === 0 ? undefined : Buffer.from(body).toString()
}

const DEATH_LENGTH_MAX = 500

/** Making a view costs more than reading all the rest, and most outcomes have no body. */
function readBody(reader: ByteReader): Uint8Array {
  const length = reader.varuint()
  if (length > RESULT_BYTES_MAX)
    throw new CorruptBytes(`a result of ${length} bytes, at most ${RESULT_BYTES_MAX}`)
  return length === 0 ? NO_BYTES : reader.bytes(length)
}

export function readOutcome(reader: ByteReader): OutcomeMessage {
  const handle = reader.varuint()
  const kind = OUTCOMES[reader.u8()]
  if (kind === undefined) throw new CorruptBytes('unknown kind of outcome')
  const startedAt = reader.f64()
  const endedAt = reader.f64()
  const body = readBody(reader)
  const count = reader.varuint()
  if (count === 0) return { handle, kind, startedAt, endedAt, body, followUps: NO_FOLLOW_UPS }
  if (count > FOLLOW_UPS_MAX) throw new CorruptBytes(`${count} follow-ups, at most ${FOLLOW_UPS_MAX}`)
  const followUps: Uint8Array[] = []
  for (let i = 0; i < count; i++) followUps.push(reader.lenBytes(DEFINITION_BYTES_MAX))
  return { handle, kind, startedAt, endedAt, body, followUps }
}

/**
 * No attempt has this handle. To abort it says that the engine is about to end, and another one to take its place: the worker says in a hello which
 * attempts it keeps for that one. A client goes to another gateway. Earlier versions pass it over.
 */
export const LEAVES = 0

export const ABORT_REASONS = ['cancelled', 'timeout', 'replaced', 'overlap', 'closing', 'elsewhere'] as const
export type AbortReason = (typeof ABORT_REASONS)[number]

/** What the handler is told. */
export const ABORT_TEXT: Readonly<Record<AbortReason, string>> = {
  cancelled: 'the run was cancelled',
  timeout: 'the handler did not end within its timeout',
  replaced: 'the task was replaced',
  overlap: 'the next occurrence of the task is due (overlap: cancel-old)',
  closing: 'the node is closing',
  elsewhere: 'the run has finished on another node',
}

/** Those that end the run, and not only its attempt: it is cleaned up. */
export function isCancelReason(reason: AbortReason): boolean {
  return reason === 'cancelled' || reason === 'replaced' || reason === 'overlap'
}

/** An error in its stored form and size. */
export function errorText(error: WireError): string {
  const text = JSON.stringify(error)
  if (text.length <= ERROR_BYTES_MAX / 4) return text
  const { stdout = '', stderr = '', ...rest } = error
  const cut = {
    ...rest,
    name: error.name.slice(0, 200),
    message: error.message.slice(0, 2000),
    stack: error.stack?.slice(0, 4000),
  }
  if (stdout === '' && stderr === '') return JSON.stringify(cut)
  // Each stream gets half of the room, and what the other leaves.
  const room = ERROR_BYTES_MAX - Buffer.byteLength(JSON.stringify({ ...cut, stdout: '', stderr: '' }))
  const keptStderr = bothEnds(stderr, Math.max(room / 2, room - jsonBytes(stdout)))
  const keptStdout = bothEnds(stdout, room - jsonBytes(keptStderr))
  return JSON.stringify({ ...cut, stdout: keptStdout, stderr: keptStderr })
}
