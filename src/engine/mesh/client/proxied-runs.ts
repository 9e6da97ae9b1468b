/**
 * Tracks the attempts that run on a client and relays their worker protocol messages. Two gateways may use the same
 * handle for different attempts, so the proxy gives each attempt a unique local number.
 *
 * An attempt becomes detached (`left` on the wire) when its gateway or its task's owner is lost. It keeps running, and
 * its reports are buffered for the engine that resumes it. Outcomes are not acknowledged, so they are retained for a
 * while after they are sent.
 */

import { type ByteReader, ByteWriter, CorruptBytes } from '../../../lib/bytes.ts'
import { Deque } from '../../../lib/deque.ts'
import { ITEMS_MAX, JSON_BYTES_MAX, MESSAGE } from '../../../model/wire/frame.ts'
import {
  type KeptAttempt,
  type KeptState,
  type Resume,
  readQuestion,
  readResume,
  writeRollCall,
} from '../../../model/wire/roll-call.ts'
import { isCleanUpIn, newsIn, STEPS_MESSAGE_MAX } from '../../../model/wire/steps.ts'
import {
  ABORT_REASONS,
  type AbortReason,
  type AttemptFields,
  attemptName,
  bareOutcome,
  copyOutcome,
  type OutcomeMessage,
  type RunMessage,
  readOutcome,
  readRun,
} from '../../../model/wire/worker-protocol.ts'
import type { Clock } from '../../../ports/clock.ts'
import { AttemptReports, keptOutcome } from '../../dispatch/attempt-reports.ts'
import { KEPT_MS } from '../../dispatch/left-runs.ts'

/**
 * Limits on the retained outcomes. Higher limits use more memory, but fewer runs of a busy client repeat when a node
 * dies.
 */
const ENDS_MAX = 10_000
const ENDS_BYTES_MAX = 32 * 1024 * 1024
/** The value of `remoteHandle` while no gateway tracks the attempt. */
const LEFT = 0

export class ClientAttempt implements AttemptFields {
  readonly number: number
  readonly handler: number
  readonly taskId: string
  readonly life: number
  readonly firstLife: boolean
  readonly scheduledAt: number
  readonly attempt: number
  readonly fence: string | undefined
  readonly isCleanUp: boolean
  remote: number
  /** When the attempt was detached or its outcome was sent, in monotonic ms. */
  since = 0
  isAborted = false
  /** Whether the owner has denied knowing the attempt once since it was detached. */
  wasDenied = false
  reports: AttemptReports | undefined = undefined
  outcome: OutcomeMessage | undefined = undefined
  /** The size of the retained outcome and reports. */
  bytes = 0

  constructor(number: number, message: RunMessage) {
    this.number = number
    this.remote = message.handle
    this.handler = message.handler
    this.taskId = message.taskId
    this.life = message.life
    this.firstLife = message.firstLife
    this.scheduledAt = message.scheduledAt
    this.attempt = message.attempt
    this.fence = message.fence
    this.isCleanUp = message.steps !== undefined && isCleanUpIn(message.steps)
  }

  get state(): KeptState {
    const { outcome, remote } = this
    if (outcome === undefined) return remote === LEFT ? 'left' : 'held'
    return outcome.kind === 'unstarted' || outcome.kind === 'waiting' ? 'returned' : 'ended'
  }
}

export class ProxiedRuns {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #down: ByteWriter
  #next = 1
  /** Attempts whose outcome has not been sent to an engine, by local number. */
  readonly #open = new Map<number, ClientAttempt>()
  readonly #byRemote = new Map<number, ClientAttempt>()
  readonly #left = new Set<ClientAttempt>()
  readonly #ends = new Deque<ClientAttempt>()
  #endsBytes = 0
  /**
   * Attempts listed in a reconciliation response, by local number. They are exempt from eviction until the engine has
   * had time to resume them.
   */
  readonly #named = new Map<number, ClientAttempt>()
  #namedAt = 0
  /** Trace contexts for the next `runs` message, by gateway handle. */
  readonly #traces = new Map<number, string>()
  readonly #resumes = new Map<number, Resume>()
  /**
   * Whether the gateway reconciles attempts. Older versions do not, and their attempts are retried as soon as the
   * gateway is lost.
   */
  #isAsked = false
  /** Whether the detached attempts have changed since the last `hello` message. */
  isHelloDue = false

  constructor(clock: Pick<Clock, 'monotonic'>, down: ByteWriter) {
    this.#clock = clock
    this.#down = down
  }

  /** The number of attempts that are running or have an unsent outcome. */
  get size(): number {
    return this.#open.size
  }

  /** The attempts that no engine tracks, oldest first. */
  get left(): ReadonlySet<ClientAttempt> {
    return this.#left
  }

  /** Maps local attempt numbers to gateway handles, omitting detached attempts. */
  remotesOf(numbers: readonly number[]): number[] {
    return numbers.map(number => this.#open.get(number)?.remote ?? LEFT).filter(remote => remote !== LEFT)
  }

  // --- from the gateway

  /** Handles a worker protocol message from the gateway. Returns false for any other message type. */
  fromGateway(type: number, reader: ByteReader, up: ByteWriter): boolean {
    if (type === MESSAGE.runs) this.#runs(reader, up)
    else if (type === MESSAGE.trace) this.#traces.set(reader.varuint(), reader.ascii())
    else if (type === MESSAGE.resume) this.#resumes.set(...readResume(reader))
    else if (type === MESSAGE.rollCall) writeRollCall(up, readQuestion(reader), JSON.stringify(this.#kept()))
    else if (type === MESSAGE.left) {
      const attempt = this.#byRemote.get(reader.varuint())
      if (attempt !== undefined) this.#leave(attempt)
    } else if (type === MESSAGE.news) {
      const attempt = this.#byRemote.get(reader.varuint())
      const bytes = reader.lenBytes(STEPS_MESSAGE_MAX)
      attempt?.reports?.heard(bytes)
      if (attempt !== undefined) this.#tellNews(attempt, bytes)
    } else return false
    return true
  }

  /** Aborts an attempt at the gateway's request, unless it has already ended. */
  aborted(remote: number, reason: AbortReason): void {
    const attempt = this.#byRemote.get(remote)
    if (attempt !== undefined) this.#abort(attempt, reason)
  }

  #runs(reader: ByteReader, up: ByteWriter): void {
    const count = reader.varuint()
    if (count > ITEMS_MAX) throw new CorruptBytes(`${count} runs in a message`)
    const down = this.#down
    // Use a temporary buffer only if other messages must precede the runs.
    const runs = this.#traces.size + this.#resumes.size === 0 ? down : new ByteWriter(4096)
    if (runs === down) writeHead(down, MESSAGE.runs, count)
    let begun = 0
    for (let i = 0; i < count; i++) {
      const start = reader.position
      reader.varuint()
      const from = reader.position
      reader.position = start
      const message = readRun(reader)
      const { handle } = message
      if (handle === LEFT || this.#byRemote.has(handle))
        throw new CorruptBytes(`attempt ${handle} was handed out twice`)
      const resume = runs === down ? undefined : this.#resumes.get(handle)
      if (resume !== undefined) {
        this.#resumes.delete(handle)
        this.#resume(resume, message, up)
        continue
      }
      const { number } = this.#begin(message)
      begun++
      runs.varuint(number)
      runs.slice(reader.source, from, reader.position)
      const trace = runs === down ? undefined : this.#traces.get(handle)
      if (trace !== undefined) writeHead(down, MESSAGE.trace, number).ascii(trace)
    }
    this.#traces.clear()
    if (runs !== down && begun > 0) writeHead(down, MESSAGE.runs, begun).bytes(runs.view())
  }

  #begin(message: RunMessage): ClientAttempt {
    if (this.#byRemote.size >= ITEMS_MAX) throw new CorruptBytes(`more than ${ITEMS_MAX} attempts at a time`)
    const attempt = new ClientAttempt(this.#next++, message)
    this.#open.set(attempt.number, attempt)
    this.#byRemote.set(attempt.remote, attempt)
    return attempt
  }

  /** Reattaches an attempt to an engine. An abandoned attempt is reported as lost, because it must not start twice. */
  #resume({ number, lines }: Resume, { handle, steps }: RunMessage, up: ByteWriter): void {
    const attempt = this.#open.get(number) ?? this.#named.get(number)
    if (attempt === undefined || attempt.isAborted) return writeEnd(up, handle, bareOutcome(0, 'lost'))
    // Free the slot that the gateway still reserves under the old handle.
    if (this.#byRemote.delete(attempt.remote)) writeEnd(up, attempt.remote, bareOutcome(0, 'lost'))
    if (this.#left.delete(attempt)) this.isHelloDue = true
    attempt.reports?.replay(up, handle, this.#clock.monotonic(), lines)
    if (attempt.outcome !== undefined) {
      writeEnd(up, handle, attempt.outcome)
      if (this.#open.has(number)) this.#sent(attempt, this.#clock.monotonic())
      return
    }
    attempt.remote = handle
    this.#byRemote.set(handle, attempt)
    // Workflow messages may have arrived while the attempt was detached.
    const news = steps === undefined ? undefined : newsIn(steps)
    if (news !== undefined) this.#tellNews(attempt, news)
  }

  #kept(): KeptAttempt[] {
    this.#isAsked = true
    this.#namedAt = this.#clock.monotonic()
    if (this.#named.size > 4 * ENDS_MAX) this.#named.clear()
    const attempts = [...this.#ends, ...this.#open.values()].filter(({ isAborted }) => !isAborted)
    for (const attempt of attempts) this.#named.set(attempt.number, attempt)
    // If two attempts have the same name, the later attempt wins.
    const byName = new Map<string, KeptAttempt>()
    for (const attempt of attempts.sort((a, b) => a.number - b.number)) {
      const name = attemptName(attempt, attempt.isCleanUp)
      byName.set(name, [name, attempt.number, attempt.state])
    }
    return [...byName.values()]
  }

  #tellNews({ number }: ClientAttempt, bytes: Uint8Array): void {
    writeHead(this.#down, MESSAGE.news, number).lenBytes(bytes)
  }

  // --- from the worker

  /** Records a worker's report or outcomes and relays them to the gateway. Returns false for any other message type. */
  fromWorker(type: number, reader: ByteReader, up: ByteWriter): boolean {
    if (type === MESSAGE.outcomes) {
      this.#outcomes(reader, up)
      return true
    }
    if (!REPORTS.includes(type)) return false
    const attempt = this.#open.get(reader.varuint())
    const from = reader.position
    // The report of an abandoned attempt must still be read, to advance the reader.
    const reports = attempt?.reports ?? new AttemptReports()
    if (type === MESSAGE.started) reports.startedAt = reader.f64()
    else if (type === MESSAGE.progress) reports.progress = reader.utf8(JSON_BYTES_MAX)
    else if (type === MESSAGE.log) reports.log(reader.utf8(JSON_BYTES_MAX))
    else reports.said(new Uint8Array(reader.lenBytes(JSON_BYTES_MAX)), this.#clock.monotonic())
    if (attempt === undefined) return true
    attempt.reports = reports
    if (attempt.remote !== LEFT)
      writeHead(up, type, attempt.remote).slice(reader.source, from, reader.position)
    return true
  }

  #outcomes(reader: ByteReader, up: ByteWriter): void {
    const count = reader.varuint()
    if (count > ITEMS_MAX) throw new CorruptBytes(`${count} outcomes in a message`)
    const now = this.#clock.monotonic()
    const sent: ClientAttempt[] = []
    for (let i = 0; i < count; i++) {
      const outcome = readOutcome(reader)
      const attempt = this.#open.get(outcome.handle)
      if (attempt === undefined) continue
      attempt.outcome = keptOutcome(outcome)
      if (attempt.remote === LEFT) this.isHelloDue = true
      else sent.push(attempt)
    }
    if (sent.length > 0) writeHead(up, MESSAGE.outcomes, sent.length)
    for (const attempt of sent) {
      copyOutcome(up, attempt.remote, attempt.outcome as OutcomeMessage)
      this.#byRemote.delete(attempt.remote)
      this.#sent(attempt, now)
    }
  }

  #sent(attempt: ClientAttempt, now: number): void {
    this.#open.delete(attempt.number)
    attempt.remote = LEFT
    if (attempt.isAborted || !this.#isAsked) return
    const { body, followUps } = attempt.outcome as OutcomeMessage
    attempt.since = now
    attempt.bytes = body.length + (attempt.reports?.bytes ?? 0)
    for (const { length } of followUps) attempt.bytes += length
    this.#ends.push(attempt)
    this.#endsBytes += attempt.bytes
    while (this.#ends.length > ENDS_MAX || this.#endsBytes > ENDS_BYTES_MAX) this.#forgetEnd()
  }

  #forgetEnd(): void {
    this.#endsBytes -= this.#ends.shift()?.bytes ?? 0
  }

  // --- detached attempts

  /** Detaches all attempts when the gateway session ends. */
  lost(): void {
    for (const attempt of [...this.#byRemote.values()]) {
      this.#leave(attempt)
      if (!this.#isAsked) this.giveUp(attempt, 'elsewhere')
    }
    this.#isAsked = false
    this.#traces.clear()
    this.#resumes.clear()
  }

  #leave(attempt: ClientAttempt): void {
    this.#byRemote.delete(attempt.remote)
    attempt.remote = LEFT
    attempt.since = this.#clock.monotonic()
    attempt.wasDenied = false
    if (attempt.isAborted) this.#open.delete(attempt.number)
    else this.#left.add(attempt)
    this.isHelloDue = true
  }

  /** Aborts a detached attempt that no engine will resume. Its later reports are dropped. */
  giveUp(attempt: ClientAttempt, reason: AbortReason): void {
    if (!this.#left.delete(attempt)) return
    this.#open.delete(attempt.number)
    this.#abort(attempt, reason)
    this.isHelloDue = true
  }

  /**
   * Abandons attempts that no engine resumed in time, because their owners will have retried them. Outcomes are
   * harmless, so they do not expire while there is no gateway. A standalone node may be down for a long time.
   */
  expire(hasGatewaySince: number): void {
    const before = this.#clock.monotonic() - KEPT_MS
    const areEndsDue = hasGatewaySince <= before
    for (const attempt of this.#left)
      if (attempt.since <= before && (areEndsDue || attempt.outcome === undefined))
        this.giveUp(attempt, 'elsewhere')
    while (areEndsDue && (this.#ends.peek()?.since ?? Number.POSITIVE_INFINITY) <= before) this.#forgetEnd()
    if (this.#namedAt <= before) this.#named.clear()
  }

  /**
   * Aborts all attempts when the client closes. Attempts without a fencing token are reported as unstarted, so they do
   * not use up a retry.
   */
  close(up: ByteWriter): void {
    for (const attempt of this.#open.values()) {
      if (attempt.remote !== LEFT && attempt.fence === undefined)
        writeEnd(up, attempt.remote, bareOutcome(0, 'unstarted'))
      this.#abort(attempt, 'closing')
    }
    this.#open.clear()
    this.#byRemote.clear()
    this.#left.clear()
  }

  #abort(attempt: ClientAttempt, reason: AbortReason): void {
    attempt.isAborted = true
    if (attempt.outcome === undefined)
      writeHead(this.#down, MESSAGE.abort, attempt.number).u8(ABORT_REASONS.indexOf(reason))
  }
}

const REPORTS: readonly number[] = [MESSAGE.started, MESSAGE.progress, MESSAGE.log, MESSAGE.steps]

function writeHead(out: ByteWriter, type: number, number: number): ByteWriter {
  out.u8(type)
  out.varuint(number)
  return out
}

function writeEnd(out: ByteWriter, handle: number, outcome: OutcomeMessage): void {
  copyOutcome(writeHead(out, MESSAGE.outcomes, 1), handle, outcome)
}
