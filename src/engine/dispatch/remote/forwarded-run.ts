/**
 * A run that another engine owns and has sent to this node's workers. The owner stores the record, enforces the
 * timeout, counts the attempts and applies the gates. This engine only passes the run's message through its dispatcher.
 */

import type { ByteWriter } from '../../../lib/bytes.ts'
import type { Writable } from '../../../lib/writable.ts'
import { extractStepUpdate } from '../../../model/wire/steps.ts'
import { type OutcomeMessage, type RunMessage, writeRun } from '../../../model/wire/worker-protocol.ts'
import type { DueRun } from '../due-run.ts'
import { AttemptReports } from './attempt-reports.ts'
import { KeptAttempt } from './kept-attempts.ts'

/** Receives the reports about a forwarded run. This is the link over which the run arrived or was resumed. */
export interface RunOrigin {
  /** Calls back once the owner has responded to a new request. Never calls back if the link closes first. */
  afterRoundTrip(done: () => void): void
  /** Whether the link may have stalled, and no round trip has confirmed it since. */
  followsStall(): boolean
  /** Reports which local worker has the run. */
  reportWorker(run: ForwardedRun, worker: string): void
  started(run: ForwardedRun, at: number): void
  progress(run: ForwardedRun, json: string): void
  log(run: ForwardedRun, json: string): void
  reportSteps(run: ForwardedRun, bytes: Uint8Array): void
  /** Reports the run's outcome. Called once per run. */
  reportOutcome(run: ForwardedRun, outcome: OutcomeMessage): void
}

/** The part of a forwarded run that stays in memory after the run's outcome. */
export class ForwardedAttempt extends KeptAttempt {
  /** Undefined once the run has an outcome. */
  run: ForwardedRun | undefined = undefined
}

export class ForwardedRun implements DueRun {
  readonly name: string
  readonly kept: ForwardedAttempt
  /** True if this node keeps the attempt when its link is lost (detached-runs.ts). */
  isKept = false
  /** Undefined after the outcome has been reported or the link to the owner is lost. */
  origin: RunOrigin | undefined
  place: DueRun['place'] = 'idle'
  handle = 0
  queue: DueRun['queue'] = undefined
  queuedTenant: string | undefined = undefined
  queuedWeight = 1
  hasEnteredGate = false
  by: DueRun['by'] = undefined
  /** True if the run was already queued at the previous check for waiting runs. */
  hasWaited = false
  /** Tells the worker of the aborted attempt that its steps can no longer reach the owner. Undefined before an abort. */
  abandon: (() => void) | undefined = undefined
  readonly trace: string | undefined
  readonly #message: Writable<RunMessage>
  /** The payload is copied, so that it does not keep the whole incoming frame in memory. */
  readonly #payload: Uint8Array

  /** The worker that the owner assumes has the run. Undefined if the owner did not ask which worker has it. */
  readonly #assumedWorker: string | undefined

  /** The run modifies `message`. `assumedWorker` is the worker name that this engine last announced to the owner. */
  constructor(
    number: number,
    name: string,
    message: RunMessage,
    origin: RunOrigin,
    assumedWorker: string,
    trace?: string,
  ) {
    const { source, payloadStart, payloadEnd, steps } = message
    this.name = name
    this.kept = new ForwardedAttempt(number, message)
    this.kept.run = this
    this.origin = origin
    this.trace = trace
    this.#assumedWorker = message.wantsCarrier === true ? assumedWorker : undefined
    this.#payload = source.slice(payloadStart, payloadEnd)
    // Copying the message would cost as much as decoding it.
    const own: Writable<RunMessage> = message
    own.wantsCarrier = false
    own.steps = steps?.slice()
    own.source = this.#payload
    own.payloadStart = 0
    own.payloadEnd = this.#payload.length
    this.#message = own
  }

  /** The run's handle on the owning engine. */
  get remoteHandle(): number {
    return this.kept.remoteHandle
  }

  /**
   * The worker's reports about this attempt. They are buffered for replay in case another engine replaces the run's
   * owner.
   */
  get reports(): AttemptReports {
    this.kept.reports ??= new AttemptReports()
    return this.kept.reports
  }

  /** The workflow messages and child results in the run's message. */
  get stepUpdate(): Uint8Array | undefined {
    const { steps } = this.#message
    return steps === undefined ? undefined : extractStepUpdate(steps)
  }

  get isForwarded(): true {
    return true
  }

  get taskId(): string {
    return this.#message.taskId
  }

  /** True for an at-most-once or exactly-once run, which its owner claimed before forwarding it. */
  get isFenced(): boolean {
    return this.#message.fence !== undefined
  }

  get attempt(): number {
    return this.#message.attempt
  }

  /** Always undefined, because the owner has already applied tenant fairness. */
  get tenant(): undefined {
    return undefined
  }

  get reportedTenant(): string | undefined {
    return this.#message.tenant
  }

  get meta(): string | undefined {
    return this.#message.meta
  }

  get startBy(): number | undefined {
    return Number(this.#message.startBy) || undefined
  }

  get earlierAttempts(): number {
    return Number(this.#message.earlierAttempts ?? 0)
  }

  get paidCosts(): string | undefined {
    return this.#message.paidCosts
  }

  get priority(): number {
    return this.#message.priority
  }

  get timeoutMs(): number {
    return 0
  }

  get input(): NonNullable<DueRun['input']> {
    return { payload: this.#payload }
  }

  get payloadBytes(): number {
    return this.#payload.length + (this.#message.steps?.length ?? 0) + (this.meta?.length ?? 0)
  }

  /** Appends the run's protocol message for a local worker. */
  write(out: ByteWriter, handle: number, handler: number): void {
    this.#message.handle = handle
    this.#message.handler = handler
    writeRun(out, this.#message, this.#payload, 0, this.#payload.length)
    this.reportWorker()
  }

  reportWorker(): void {
    const worker = this.by?.worker ?? ''
    if (this.#assumedWorker === undefined || worker === '' || worker === this.#assumedWorker) return
    this.origin?.reportWorker(this, worker)
  }
}
