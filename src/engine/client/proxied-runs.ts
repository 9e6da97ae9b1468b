/**
 * Tracks the attempts that run on a client and forwards their worker protocol messages. Two gateways may use the same
 * handle for different attempts, so the proxy gives each attempt a unique local number.
 *
 * An attempt becomes detached (`left` on the wire) when its gateway or its task's owner is lost. It keeps running, and
 * its reports are buffered for the engine that resumes it. See kept-attempts.ts.
 */

import { ByteReader, ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { ChurnMap } from '../../lib/collections/fast-maps.ts'
import {
  type AttemptReattachment,
  readAttemptQuery,
  readResume,
  writeReconciliation,
} from '../../model/wire/attempt-reconciliation.ts'
import { ITEMS_PER_MESSAGE_MAX, JSON_BYTES_MAX, MESSAGE } from '../../model/wire/frame.ts'
import { RunAnnotations, writeAnnotation } from '../../model/wire/run-annotations.ts'
import { readCostAnswer, readCostQuery, writeCostAnswer, writeCostQuery } from '../../model/wire/run-costs.ts'
import { extractStepUpdate, STEPS_MESSAGE_BYTES_MAX } from '../../model/wire/steps.ts'
import {
  ABORT_REASONS,
  type AbortReason,
  copyOutcome,
  ENDED_ATTEMPT_RETENTION_MS,
  type OutcomeMessage,
  outcomeWithoutResult,
  type RunMessage,
  readOutcome,
  readRun,
  SHUTDOWN_HANDLE,
  workerDeathOutcome,
} from '../../model/wire/worker-protocol.ts'
import type { Clock } from '../../ports/clock.ts'
import { AttemptReports, cloneOutcome } from '../dispatch/remote/attempt-reports.ts'
import { KeptAttempt, KeptAttempts, NO_REMOTE_HANDLE } from '../dispatch/remote/kept-attempts.ts'
import type { GatewayCheck } from './gateway-check.ts'

export class ClientAttempt extends KeptAttempt {
  readonly handler: number
  /** The messages for the worker, while the attempt waits for the gateway check. */
  withheld: ByteWriter | undefined = undefined

  constructor(number: number, message: RunMessage) {
    super(number, message)
    this.handler = message.handler
  }
}

interface StepsInTransit {
  /** The attempt's local number. */
  readonly number: number
  /** When the attempt ended, in monotonic ms. */
  readonly at: number
  /** The gateway can still lose the task's owner afterwards, and then sends `left`. */
  hasReachedGateway: boolean
}

export class ProxiedRuns {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #toWorker: ByteWriter
  readonly #onAborted: ((attempt: ClientAttempt) => void) | undefined
  /** The local numbers of the aborted attempts that still occupy the worker. */
  readonly abortedNumbers = new Set<number>()
  /** Includes the outcomes that were sent again. */
  sentOutcomeCount = 0
  #outcomeSentAt = Number.NEGATIVE_INFINITY
  /** True once the worker has exited. */
  #hasWorkerEnded = false
  #nextNumber = 1
  /** Attempts whose outcome has not been sent to an engine, by local number. */
  readonly #openAttempts = new ChurnMap<number, ClientAttempt>()
  readonly #attemptsByRemoteHandle = new ChurnMap<number, ClientAttempt>()
  /** The aborted attempts that have ended, but whose last steps may not have reached the owner. By gateway handle, oldest first. */
  readonly #stepsInTransit = new Map<number, StepsInTransit>()
  readonly kept: KeptAttempts<ClientAttempt>
  /** Trace contexts for the next `runs` message, by gateway handle. */
  readonly #traces = new Map<number, string>()
  readonly #annotations = new RunAnnotations()
  /** The gateway's number for each unanswered cost query, by local number. */
  readonly #costQueries = new Map<number, number>()
  readonly #resumes = new Map<number, AttemptReattachment>()
  /**
   * Whether the gateway has asked for this client's attempts. Until then, the attempts are aborted if the gateway is lost.
   */
  #gatewayReconciles = false
  /** Whether the detached attempts have changed since the last `hello` message. */
  isHelloDue = false
  /** Undefined unless the session crosses a network. */
  gatewayCheck: GatewayCheck | undefined

  constructor(
    clock: Pick<Clock, 'monotonic'>,
    toWorker: ByteWriter,
    onAborted?: (attempt: ClientAttempt) => void,
  ) {
    this.#onAborted = onAborted
    this.#clock = clock
    this.#toWorker = toWorker
    this.kept = new KeptAttempts(clock, (attempt, reason) => this.abandon(attempt, reason))
  }

  /** The number of attempts that are running or have an unsent outcome. */
  get size(): number {
    return this.#openAttempts.size
  }

  /** Maps local attempt numbers to gateway handles, omitting detached attempts. */
  remoteHandlesOf(numbers: readonly number[]): number[] {
    return numbers
      .map(number => this.#openAttempts.get(number)?.remoteHandle ?? NO_REMOTE_HANDLE)
      .filter(remoteHandle => remoteHandle !== NO_REMOTE_HANDLE)
  }

  // --- from the gateway

  /** Handles a worker protocol message from the gateway. Returns false for any other message type. */
  fromGateway(type: number, reader: ByteReader, toGateway: ByteWriter): boolean {
    if (this.#annotations.read(type, reader)) return true
    if (type === MESSAGE.runs) this.#forwardRuns(reader, toGateway)
    else if (type === MESSAGE.trace) this.#traces.set(reader.varuint(), reader.ascii())
    else if (type === MESSAGE.resume) this.#resumes.set(...readResume(reader))
    else if (type === MESSAGE.rollCall) {
      this.#gatewayReconciles = true
      writeReconciliation(toGateway, readAttemptQuery(reader), this.kept.report(this.#openAttempts.values()))
    } else if (type === MESSAGE.costQuery) {
      const [id, query] = readCostQuery(reader)
      this.#costQueries.set(this.#nextNumber, id)
      writeCostQuery(this.#toWorker, this.#nextNumber++, query)
    } else if (type === MESSAGE.left) {
      const handle = reader.varuint()
      const attempt = this.#attemptsByRemoteHandle.get(handle)
      const ended = this.#stepsInTransit.get(handle)
      if (attempt !== undefined) this.#detach(attempt)
      else if (ended !== undefined) writeHead(this.#toWorker, MESSAGE.left, ended.number)
    } else if (type === MESSAGE.news) {
      const attempt = this.#attemptsByRemoteHandle.get(reader.varuint())
      const bytes = reader.lenBytes(STEPS_MESSAGE_BYTES_MAX)
      attempt?.reports?.acknowledgeSteps(bytes)
      if (attempt !== undefined) this.#forwardWorkflowUpdate(attempt, bytes)
    } else return false
    return true
  }

  /** Aborts an attempt at the gateway's request, unless it has already ended. */
  aborted(remoteHandle: number, reason: AbortReason, toGateway: ByteWriter): void {
    const attempt = this.#attemptsByRemoteHandle.get(remoteHandle)
    if (attempt === undefined) return
    const outcome = this.#endIfWithheld(attempt)
    this.#abort(attempt, reason)
    if (outcome !== undefined) this.#sendOutcome(attempt, outcome, toGateway)
  }

  /**
   * Returns the attempts that the worker has not received, and reports whether there were any. Call this before leaving
   * a gateway, because the gateway would otherwise report a forwarded attempt as lost.
   */
  returnWithheld(toGateway: ByteWriter): boolean {
    const { size } = this.#attemptsByRemoteHandle
    for (const attempt of [...this.#attemptsByRemoteHandle.values()]) {
      const outcome = this.#endIfWithheld(attempt)
      if (outcome !== undefined) this.#sendOutcome(attempt, outcome, toGateway)
    }
    return this.#attemptsByRemoteHandle.size < size
  }

  #sendOutcome(attempt: ClientAttempt, outcome: OutcomeMessage, toGateway: ByteWriter): void {
    writeSingleOutcome(toGateway, attempt.remoteHandle, outcome)
    this.#attemptsByRemoteHandle.delete(attempt.remoteHandle)
    this.#onOutcomeSent(attempt, this.#clock.monotonic())
  }

  #forwardRuns(reader: ByteReader, toGateway: ByteWriter): void {
    const count = reader.varuint()
    if (count > ITEMS_PER_MESSAGE_MAX)
      throw new CorruptBytes(`a message has ${count} runs (the limit is ${ITEMS_PER_MESSAGE_MAX})`)
    const toWorker = this.#toWorker
    const followsStall = this.gatewayCheck?.followsStall() === true
    const mustWait = followsStall || this.gatewayCheck?.mustWait() === true
    // Use a temporary buffer only if other messages must precede the runs, or if some runs may be withheld.
    const runs =
      !mustWait && this.#traces.size + this.#annotations.size + this.#resumes.size === 0
        ? toWorker
        : new ByteWriter(4096)
    if (runs === toWorker) writeHead(toWorker, MESSAGE.runs, count)
    let begun = 0
    for (let i = 0; i < count; i++) {
      const start = reader.position
      reader.varuint()
      const from = reader.position
      reader.position = start
      const message = this.#annotations.attach(readRun(reader))
      const { handle } = message
      if (handle === NO_REMOTE_HANDLE || this.#attemptsByRemoteHandle.has(handle))
        throw new CorruptBytes(`the attempt handle ${handle} is reserved or already in use`)
      const trace = runs === toWorker ? undefined : this.#traces.get(handle)
      if (trace !== undefined) this.#traces.delete(handle)
      const resume = runs === toWorker ? undefined : this.#resumes.get(handle)
      if (resume !== undefined) {
        this.#resumes.delete(handle)
        this.#resume(resume, message, toGateway)
        continue
      }
      if (this.#hasWorkerEnded) {
        writeSingleOutcome(toGateway, handle, outcomeWithoutResult(0, 'unstarted'))
        continue
      }
      const attempt = this.#trackNewAttempt(message)
      if (followsStall || attempt.fence !== undefined) this.#checkGateway(attempt, mustWait)
      const { number, withheld } = attempt
      const out = withheld ?? toWorker
      if (trace !== undefined) writeHead(out, MESSAGE.trace, number).ascii(trace)
      writeAnnotation(out, MESSAGE.tenant, number, message.tenant)
      writeAnnotation(out, MESSAGE.meta, number, message.meta)
      writeAnnotation(out, MESSAGE.paidCosts, number, message.paidCosts)
      writeAnnotation(out, MESSAGE.earlierAttempts, number, message.earlierAttempts)
      writeAnnotation(out, MESSAGE.startBy, number, message.startBy)
      if (withheld === undefined) begun++
      const list = withheld === undefined ? runs : writeHead(withheld, MESSAGE.runs, 1)
      list.varuint(number)
      list.slice(reader.source, from, reader.position)
    }
    if (runs !== toWorker && begun > 0) writeHead(toWorker, MESSAGE.runs, begun).bytes(runs.view())
  }

  #checkGateway(attempt: ClientAttempt, mustWait: boolean): void {
    if (!mustWait) return this.gatewayCheck?.arrived()
    attempt.withheld = new ByteWriter(256)
    this.gatewayCheck?.arrived(() => {
      if (attempt.withheld !== undefined) this.#toWorker.bytes(attempt.withheld.view())
      attempt.withheld = undefined
    })
  }

  /** If the worker has not received the attempt, ends the attempt as unstarted and returns that outcome. */
  #endIfWithheld(attempt: ClientAttempt): OutcomeMessage | undefined {
    if (attempt.withheld === undefined) return undefined
    attempt.withheld = undefined
    attempt.outcome = outcomeWithoutResult(0, 'unstarted')
    return attempt.outcome
  }

  #trackNewAttempt(message: RunMessage): ClientAttempt {
    if (this.#attemptsByRemoteHandle.size >= ITEMS_PER_MESSAGE_MAX)
      throw new CorruptBytes(`the node sent more than ${ITEMS_PER_MESSAGE_MAX} concurrent attempts`)
    const attempt = new ClientAttempt(this.#nextNumber++, message)
    this.#openAttempts.set(attempt.number, attempt)
    this.#attemptsByRemoteHandle.set(attempt.remoteHandle, attempt)
    return attempt
  }

  /** Reattaches an attempt to an engine. An abandoned attempt is reported as lost, because it must not start twice. */
  #resume(
    { number, lines }: AttemptReattachment,
    { handle, steps }: RunMessage,
    toGateway: ByteWriter,
  ): void {
    const attempt = this.#openAttempts.get(number) ?? this.kept.reported(number)
    if (attempt === undefined || attempt.isAborted)
      return writeSingleOutcome(toGateway, handle, outcomeWithoutResult(0, 'lost'))
    // Free the slot that the gateway still reserves under the old handle.
    if (this.#attemptsByRemoteHandle.delete(attempt.remoteHandle))
      writeSingleOutcome(toGateway, attempt.remoteHandle, outcomeWithoutResult(0, 'lost'))
    if (this.kept.removeDetached(attempt)) this.isHelloDue = true
    attempt.reports?.replay(toGateway, handle, this.#clock.monotonic(), lines)
    if (attempt.outcome !== undefined) {
      writeSingleOutcome(toGateway, handle, attempt.outcome)
      if (this.#openAttempts.has(number)) this.#onOutcomeSent(attempt, this.#clock.monotonic())
      else this.sentOutcomeCount++
      return
    }
    attempt.remoteHandle = handle
    this.#attemptsByRemoteHandle.set(handle, attempt)
    // Workflow messages may have arrived while the attempt was detached.
    const news = steps === undefined ? undefined : extractStepUpdate(steps)
    if (news !== undefined) this.#forwardWorkflowUpdate(attempt, news)
  }

  #forwardWorkflowUpdate({ number, withheld }: ClientAttempt, bytes: Uint8Array): void {
    writeHead(withheld ?? this.#toWorker, MESSAGE.news, number).lenBytes(bytes)
  }

  // --- from the worker

  /** Records a worker's report or outcomes and forwards them to the gateway. Returns false for any other message type. */
  fromWorker(type: number, reader: ByteReader, toGateway: ByteWriter): boolean {
    if (type === MESSAGE.outcomes) {
      this.#forwardOutcomes(reader, toGateway)
      return true
    }
    if (type === MESSAGE.costAnswer) {
      const [number, costs] = readCostAnswer(reader)
      const id = this.#costQueries.get(number)
      this.#costQueries.delete(number)
      if (id !== undefined) writeCostAnswer(toGateway, id, costs)
      return true
    }
    if (!REPORT_MESSAGE_TYPES.includes(type)) return false
    const attempt = this.#openAttempts.get(reader.varuint())
    const from = reader.position
    // The report of an abandoned attempt must still be read, to advance the reader.
    const reports = attempt?.reports ?? new AttemptReports()
    if (type === MESSAGE.started) reports.startedAt = reader.f64()
    else if (type === MESSAGE.progress) reports.progress = reader.utf8(JSON_BYTES_MAX)
    else if (type === MESSAGE.log) reports.log(reader.utf8(JSON_BYTES_MAX))
    else reports.addStepMessage(new Uint8Array(reader.lenBytes(JSON_BYTES_MAX)), this.#clock.monotonic())
    if (attempt === undefined) return true
    attempt.reports = reports
    if (attempt.remoteHandle !== NO_REMOTE_HANDLE)
      writeHead(toGateway, type, attempt.remoteHandle).slice(reader.source, from, reader.position)
    return true
  }

  #forwardOutcomes(reader: ByteReader, toGateway: ByteWriter): void {
    const count = reader.varuint()
    if (count > ITEMS_PER_MESSAGE_MAX)
      throw new CorruptBytes(`a message has ${count} outcomes (the limit is ${ITEMS_PER_MESSAGE_MAX})`)
    const now = this.#clock.monotonic()
    const sent: ClientAttempt[] = []
    for (let i = 0; i < count; i++) {
      const outcome = readOutcome(reader)
      if (this.abortedNumbers.size > 0) this.abortedNumbers.delete(outcome.handle)
      const attempt = this.#openAttempts.get(outcome.handle)
      if (attempt === undefined) continue
      attempt.outcome = cloneOutcome(outcome)
      if (attempt.remoteHandle === NO_REMOTE_HANDLE) this.isHelloDue = true
      else sent.push(attempt)
    }
    if (sent.length > 0) writeHead(toGateway, MESSAGE.outcomes, sent.length)
    for (const attempt of sent) {
      copyOutcome(toGateway, attempt.remoteHandle, attempt.outcome as OutcomeMessage)
      this.#attemptsByRemoteHandle.delete(attempt.remoteHandle)
    }
    for (const attempt of sent) {
      if (attempt.isAborted) this.#trackLastSteps(attempt, now)
      this.#onOutcomeSent(attempt, now)
    }
  }

  /** An aborted attempt ends without waiting for the commit of its steps, and is never resumed. */
  #trackLastSteps({ number, remoteHandle, reports }: ClientAttempt, now: number): void {
    if (reports?.hasUnacknowledgedSteps !== true) return
    for (const [handle, { at }] of this.#stepsInTransit) {
      if (now - at < ENDED_ATTEMPT_RETENTION_MS) break
      this.#stepsInTransit.delete(handle)
    }
    const steps = { number, at: now, hasReachedGateway: this.gatewayCheck === undefined }
    this.#stepsInTransit.set(remoteHandle, steps)
    this.gatewayCheck?.afterDelivery(() => {
      steps.hasReachedGateway = true
    })
  }

  /** Ends the attempts of a worker that has exited. If the worker reports its starts, the other attempts never began. */
  workerEnded(
    toGateway: ByteWriter,
    { death, reportsStarts }: { readonly death: string | undefined; readonly reportsStarts: boolean },
  ): void {
    this.#hasWorkerEnded = true
    const running = [...this.#openAttempts.values()].filter(({ outcome }) => outcome === undefined)
    const outcomes = new ByteWriter()
    outcomes.varuint(running.length)
    for (const attempt of running) {
      const { number, reports } = attempt
      const wasWithheld = this.#endIfWithheld(attempt) !== undefined
      const mayHaveBegun = !wasWithheld && (!reportsStarts || (reports?.startedAt ?? 0) > 0)
      copyOutcome(
        outcomes,
        number,
        mayHaveBegun ? workerDeathOutcome(0, death ?? '') : outcomeWithoutResult(0, 'unstarted'),
      )
    }
    this.#forwardOutcomes(new ByteReader(outcomes.take()), toGateway)
  }

  /** Tells the worker to start no further workflow steps. */
  announceShutdown(): void {
    writeHead(this.#toWorker, MESSAGE.abort, SHUTDOWN_HANDLE).u8(ABORT_REASONS.indexOf('elsewhere'))
  }

  hasSentOutcomeWithin(ms: number): boolean {
    return this.#clock.monotonic() - this.#outcomeSentAt < ms
  }

  #onOutcomeSent(attempt: ClientAttempt, now: number): void {
    this.#openAttempts.delete(attempt.number)
    attempt.remoteHandle = NO_REMOTE_HANDLE
    if (attempt.isAborted || !this.#gatewayReconciles) return
    this.sentOutcomeCount++
    this.#outcomeSentAt = now
    this.kept.retainOutcome(attempt, now)
  }

  // --- detached attempts

  /** Detaches all attempts when the gateway session ends. */
  onSessionLost(): void {
    for (const attempt of [...this.#attemptsByRemoteHandle.values()]) {
      this.#detach(attempt)
      if (!this.#gatewayReconciles) this.abandon(attempt, 'elsewhere')
    }
    for (const { number, hasReachedGateway } of this.#stepsInTransit.values())
      if (!hasReachedGateway) writeHead(this.#toWorker, MESSAGE.left, number)
    this.#stepsInTransit.clear()
    this.#gatewayReconciles = false
    this.gatewayCheck = undefined
    this.kept.forgetQueries()
    this.#traces.clear()
    this.#resumes.clear()
    this.#costQueries.clear()
    this.#annotations.clear()
  }

  #detach(attempt: ClientAttempt): void {
    this.#endIfWithheld(attempt)
    this.#attemptsByRemoteHandle.delete(attempt.remoteHandle)
    if (attempt.isAborted) this.#forget(attempt)
    else this.kept.detach(attempt)
    this.isHelloDue = true
  }

  /** Aborts a detached attempt that no engine will resume. */
  abandon(attempt: ClientAttempt, reason: AbortReason): void {
    if (!this.kept.removeDetached(attempt)) return
    this.#abort(attempt, reason)
    this.#forget(attempt)
    this.isHelloDue = true
  }

  /** The attempt's unconfirmed and later reports reach no engine. The worker must report the steps that need compensation. */
  #forget({ number, outcome }: ClientAttempt): void {
    this.#openAttempts.delete(number)
    if (outcome === undefined) writeHead(this.#toWorker, MESSAGE.left, number)
  }

  /**
   * Aborts all attempts when the client closes. Attempts without a fencing token are reported as unstarted, so they do
   * not use up a retry.
   */
  close(toGateway: ByteWriter): void {
    for (const attempt of this.#openAttempts.values()) {
      const wasWithheld = this.#endIfWithheld(attempt) !== undefined
      if (attempt.remoteHandle !== NO_REMOTE_HANDLE && (attempt.fence === undefined || wasWithheld))
        writeSingleOutcome(toGateway, attempt.remoteHandle, outcomeWithoutResult(0, 'unstarted'))
      this.#abort(attempt, 'closing')
      this.kept.removeDetached(attempt)
    }
    this.#openAttempts.clear()
    this.#attemptsByRemoteHandle.clear()
  }

  #abort(attempt: ClientAttempt, reason: AbortReason): void {
    attempt.isAborted = true
    if (attempt.outcome !== undefined) return
    writeHead(this.#toWorker, MESSAGE.abort, attempt.number).u8(ABORT_REASONS.indexOf(reason))
    this.abortedNumbers.add(attempt.number)
    this.#onAborted?.(attempt)
  }
}

const REPORT_MESSAGE_TYPES: readonly number[] = [
  MESSAGE.started,
  MESSAGE.progress,
  MESSAGE.log,
  MESSAGE.steps,
]

function writeHead(out: ByteWriter, type: number, number: number): ByteWriter {
  out.u8(type)
  out.varuint(number)
  return out
}

function writeSingleOutcome(out: ByteWriter, handle: number, outcome: OutcomeMessage): void {
  copyOutcome(writeHead(out, MESSAGE.outcomes, 1), handle, outcome)
}
