/**
 * A run of another engine's task that runs here. The engine that sent it keeps its record, measures its timeout, counts its
 * attempts and has passed its gates; here it is its message, on the way through the dispatcher.
 */

import type { ByteWriter } from '../../lib/bytes.ts'
import { type OutcomeMessage, type RunMessage, writeRun } from '../../model/wire/worker-protocol.ts'
import { AttemptReports, nameOfAttempt } from './attempt-reports.ts'
import type { DueRun } from './due-run.ts'

/** The link that a forwarded run came over: it is told what becomes of the run. */
export interface Origin {
  /** One of the workers here has it now. */
  carried(run: ForwardedRun, worker: string): void
  started(run: ForwardedRun, at: number): void
  progress(run: ForwardedRun, json: string): void
  log(run: ForwardedRun, json: string): void
  said(run: ForwardedRun, bytes: Uint8Array): void
  /** It is over; said once. */
  answer(run: ForwardedRun, outcome: OutcomeMessage): void
}

export class ForwardedRun implements DueRun {
  readonly name: string
  /** Its handle at the engine that it came from. */
  remoteHandle: number
  /** Undefined: it has been answered, or the link to where it came from is lost. */
  origin: Origin | undefined
  place: DueRun['place'] = 'idle'
  handle = 0
  queue: DueRun['queue'] = undefined
  queuedFor: string | undefined = undefined
  by: DueRun['by'] = undefined
  /** It waited already when waiting forwarded runs were looked at last. */
  hasWaited = false
  readonly trace: string | undefined
  readonly #message: RunMessage
  #reports: AttemptReports | undefined
  /** A copy: the frame that it came in may hold many more. */
  readonly #payload: Uint8Array

  /** The worker that its owner takes to have it, unless it is told; undefined: it does not want to be told. */
  readonly #carrier: string | undefined

  /** `carrier`: the name that this engine has said last. */
  constructor(name: string, message: RunMessage, origin: Origin, carrier: string, trace?: string) {
    const { source, payloadStart, payloadEnd, steps } = message
    this.name = name
    this.remoteHandle = message.handle
    this.origin = origin
    this.trace = trace
    this.#carrier = message.wantsCarrier === true ? carrier : undefined
    this.#payload = source.slice(payloadStart, payloadEnd)
    this.#message = {
      ...message,
      wantsCarrier: false,
      steps: steps?.slice(),
      source: this.#payload,
      payloadStart: 0,
      payloadEnd: this.#payload.length,
    }
  }

  get attemptName(): string {
    return nameOfAttempt(this.#message)
  }

  /** For the next engine in the place of its owner. */
  get reports(): AttemptReports {
    this.#reports ??= new AttemptReports()
    return this.#reports
  }

  get isForwarded(): true {
    return true
  }

  get taskId(): string {
    return this.#message.taskId
  }

  /** Its task is strict: it was claimed before it was sent here. */
  get isFenced(): boolean {
    return this.#message.fence !== undefined
  }

  get attempt(): number {
    return this.#message.attempt
  }

  /** Its owner has given it its turn. */
  get tenant(): undefined {
    return undefined
  }

  get isFor(): string | undefined {
    return this.#message.tenant
  }

  get priority(): number {
    return this.#message.priority
  }

  get timeoutMs(): number {
    return 0
  }

  get payloadBytes(): number {
    return this.#payload.length + (this.#message.steps?.length ?? 0)
  }

  /** Appends its message, for a worker of this engine. */
  write(out: ByteWriter, handle: number, handler: number): void {
    writeRun(out, { ...this.#message, handle, handler }, this.#payload, 0, this.#payload.length)
    this.tellCarrier()
  }

  tellCarrier(): void {
    const worker = this.by?.worker ?? ''
    if (this.#carrier === undefined || worker === '' || worker === this.#carrier) return
    this.origin?.carried(this, worker)
  }
}
