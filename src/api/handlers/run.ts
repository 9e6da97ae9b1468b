/**
 * One attempt of a run: what its handler gets, and what carries it out. Everything costly is made when it is first asked
 * for; most handlers look at the payload and nothing else.
 */

import { format } from 'node:util'
import { CarillonError } from '../../errors.ts'
import { utf8Of } from '../../lib/bytes.ts'
import type { FailedChild } from '../../model/task/definition.ts'
import { hashText } from '../../model/task/derived-ids.ts'
import { backfilledOf, runIdOf } from '../../model/task/ids.ts'
import type { Duration, TaskOptions } from '../../model/task/options/options.ts'
import type { Instant } from '../../model/task/schedule/instant.ts'
import { decodeKnown } from '../../model/wire/steps.ts'
import {
  type AbortReason,
  FOLLOW_UPS_BYTES_MAX,
  FOLLOW_UPS_MAX,
  type OutcomeKind,
  type RunMessage,
} from '../../model/wire/worker-protocol.ts'
import type { Timer } from '../../ports/clock.ts'
import { RunSteps } from '../steps/run-steps.ts'
import type {
  ChildrenOptions,
  SleepOptions,
  StepContext,
  StepOptions,
  StepsHost,
  WaitOptions,
} from '../steps/step-options.ts'
import type { Run } from './handler-types.ts'

export type { Run } from './handler-types.ts'

/** The worker, as a run uses it. */
export interface RunHost {
  progress(handle: number, json: string): void
  log(handle: number, json: string): void
  /** `step`: the key of the one that schedules it; `index` counts its own then. */
  followUp(
    run: HandlerRun,
    task: TaskOptions,
    index: number,
    step?: string,
  ): { id: string; bytes: Uint8Array }
  /** Whether the attempt still counts. */
  owned(run: HandlerRun): Promise<boolean>
  now(): number
  readonly steps: StepsOfRuns
}

/** The same, for runs that have steps. */
export interface StepsOfRuns {
  say(run: HandlerRun, bytes: Uint8Array): void
  child(run: HandlerRun, task: TaskOptions, id: string, child: string, again?: FailedChild): Uint8Array
  leave(run: HandlerRun): void
  failed(run: HandlerRun, error: string): void
  /** Whether the run must stop before its next step. `isRequested` is true if the task's owner has asked for that. */
  handsOver?(run: HandlerRun, isRequested: boolean): boolean
  warn?(line: string): void
  /** Uniform in [0, 1). */
  random(): number
  defer(callback: () => void): void
  setTimer(ms: number, callback: () => void): Timer
  /** Handlers are only tried with what is kept (api/steps/rehearsal.ts). */
  readonly isRehearsal?: true
}

/** Carries out the runs of a handler: in this thread, or elsewhere. */
export interface Executor {
  /** The text of the user's function. */
  readonly source?: string
  /** Begins the run, and tells the host what becomes of it, now or later. */
  start(run: HandlerRun, host: ExecutorHost): void
  /** Gives back runs that it has not begun: the process takes no more. */
  release?(): void
  /** The result of the run no longer counts; its end is told all the same. */
  abort(run: HandlerRun, reason: AbortReason): void
}

export interface ExecutorHost {
  /** The handler is entered: timeouts are measured from here. */
  started(run: HandlerRun): void
  /**
   * Told once for each run. `body`: JSON of the result, or of the error. `unstarted`: the handler was not entered, `lost`: nobody
   * knows how far it came. `isAsync`: other runs could go on meanwhile.
   */
  ended(run: HandlerRun, kind: OutcomeKind, body: string | undefined, isAsync: boolean): void
}

const LINE_MAX = 8 * 1024
const LINES_MAX = 1000
/** What a handler awaits that has ended, or was left. */
const NEVER_SETTLED = new Promise<never>(() => undefined)
const NOT_READ = Symbol('not read')
const NO_FOLLOW_UPS: readonly Uint8Array[] = []

/** A handler as it was added; one that replaces it is another. */
export interface AddedHandler {
  readonly name: string
  readonly executor: Executor
  readonly version: number
  /** How many of its name this process has had, with it. */
  readonly number: number
  /** Names it among all that any process has had; made when a run is held with it. */
  edition?: string
}

/** 100,000 of these are made in a second: a field more costs each of them. */
export class HandlerRun implements Run {
  readonly handler: AddedHandler
  readonly message: RunMessage
  /** Called when the worker lets go of it: the handler has ended, or was left. */
  onEnd: (() => void) | undefined
  /** When the handler was entered, epoch ms. */
  startedAt = 0
  readonly #host: RunHost
  #payload: unknown = NOT_READ
  #controller: AbortController | undefined
  #lines = 0
  #followUps: Uint8Array[] | undefined
  #followUpBytes = 0
  #steps: RunSteps | undefined
  #ended = false

  constructor(handler: AddedHandler, message: RunMessage, host: RunHost) {
    this.handler = handler
    this.message = message
    this.#host = host
  }

  get name(): string {
    return this.handler.name
  }

  get payload(): unknown {
    if (this.#payload === NOT_READ) {
      const text = this.payloadText
      this.#payload = text === '' ? undefined : JSON.parse(text)
    }
    return this.#payload
  }

  /** JSON; empty: it has none. */
  get payloadText(): string {
    const { source, payloadStart, payloadEnd, steps } = this.message
    const later = steps === undefined ? undefined : this.steps.payload
    return later === undefined ? utf8Of(source, payloadStart, payloadEnd) : utf8Of(later)
  }

  /** For the check of payloads: the handler gets this one. */
  takePayload(payload: unknown): void {
    this.#payload = payload
  }

  get tenant(): string | undefined {
    return this.message.tenant
  }

  get version(): number {
    return this.message.steps === undefined ? this.handler.version : this.steps.version
  }

  /** Its steps; for the worker undefined if the handler has none: `hasSteps`. */
  get steps(): RunSteps {
    if (this.#steps === undefined) {
      const known = this.message.steps
      this.#steps = new RunSteps(
        new HostOfSteps(this, this.#host),
        known && decodeKnown(known, this.#host.now()),
      )
    }
    return this.#steps
  }

  get hasSteps(): boolean {
    return this.#steps !== undefined || this.message.steps !== undefined
  }

  step<T>(name: string, fn: (context: StepContext) => T | Promise<T>, options?: StepOptions<T>): Promise<T> {
    return this.#ended ? NEVER_SETTLED : this.steps.step(name, fn, options)
  }

  sleep(duration: Duration, options?: SleepOptions): Promise<void> {
    return this.#ended ? NEVER_SETTLED : this.steps.sleep(duration, options)
  }

  sleepUntil(time: Instant, options?: SleepOptions): Promise<void> {
    return this.#ended ? NEVER_SETTLED : this.steps.sleepUntil(time, options)
  }

  waitFor(name: string, options?: WaitOptions): Promise<never> {
    return this.#ended ? NEVER_SETTLED : this.steps.waitFor<never>(name, options)
  }

  all(tasks: readonly TaskOptions[], options?: ChildrenOptions): Promise<never> {
    return this.#ended ? NEVER_SETTLED : (this.steps.all(tasks, options) as Promise<never>)
  }

  restart(payload: unknown): Promise<never> {
    return this.#ended ? NEVER_SETTLED : this.steps.restart(payload)
  }

  get taskId(): string {
    return backfilledOf(this.message.taskId) ?? this.message.taskId
  }

  get backfilled(): boolean {
    return backfilledOf(this.message.taskId) !== undefined
  }

  get attempt(): number {
    return this.message.attempt
  }

  get scheduledAt(): number {
    return this.message.scheduledAt
  }

  get id(): string {
    return this.idempotencyKey
  }

  get idempotencyKey(): string {
    const { taskId, life, firstLife, scheduledAt } = this.message
    return runIdOf(taskId, life, firstLife, scheduledAt)
  }

  get fence(): string | undefined {
    return this.message.fence
  }

  async assertOwned(): Promise<void> {
    const isOwned = !this.#ended && !this.attemptSignal.aborted && (await this.#host.owned(this))
    if (isOwned) return
    throw new CarillonError(
      'NOT_OWNER',
      `This attempt of run ${this.idempotencyKey} was cancelled, has finished or was replaced by a newer attempt. Stop working on it.`,
    )
  }

  get signal(): AbortSignal {
    return this.#steps?.isCleanUp === true ? cancelOf(this).signal : this.attemptSignal
  }

  /** That of its steps: in the clean-up of a cancelled run they have work to do. */
  get attemptSignal(): AbortSignal {
    this.#controller ??= new AbortController()
    return this.#controller.signal
  }

  progress(value: unknown): void {
    if (this.#ended) return
    const json = JSON.stringify(value) ?? 'null'
    if (json.length > LINE_MAX)
      throw new CarillonError(
        'INVALID',
        `progress is ${json.length} characters as JSON, which exceeds the limit of ${LINE_MAX}. Report a smaller value.`,
        {
          field: 'progress',
        },
      )
    this.#host.progress(this.message.handle, json)
    latestProgress.set(this, json)
  }

  log(...values: unknown[]): void {
    // A handler that is entered again says once more what it said before.
    if (this.#ended || this.#lines >= LINES_MAX || (this.hasSteps && this.steps.isRepeating)) return
    this.#lines++
    const line = format(...values).slice(0, LINE_MAX)
    this.#host.log(this.message.handle, JSON.stringify({ at: this.#host.now(), line }))
  }

  /** For the worker. */
  get hasLogged(): boolean {
    return this.#lines > 0
  }

  schedule(task: TaskOptions): string {
    if (this.#ended) {
      throw new CarillonError(
        'CONFLICT',
        `Cannot schedule a follow-up task, because run ${this.idempotencyKey} has ended. Call run.schedule() before the handler returns.`,
      )
    }
    // What a step has scheduled comes with its result: the step is not done again.
    const step = this.#steps?.current
    const followUps = (step === undefined ? this.#followUps : step.followUps) ?? []
    if (followUps.length >= FOLLOW_UPS_MAX) {
      throw new CarillonError(
        'TOO_MANY',
        `A run can schedule at most ${FOLLOW_UPS_MAX} follow-ups. Use node.schedule() for more tasks.`,
      )
    }
    const { id, bytes } = this.#host.followUp(this, task, followUps.length, step?.key)
    if (this.#followUpBytes + bytes.length > FOLLOW_UPS_BYTES_MAX) {
      throw new CarillonError(
        'TOO_MANY',
        `The tasks created with run.schedule() in this run exceed the total limit of ${FOLLOW_UPS_BYTES_MAX} bytes. Use smaller payloads, or schedule the tasks from several runs.`,
      )
    }
    this.#followUpBytes += bytes.length
    followUps.push(bytes)
    if (step === undefined) this.#followUps = followUps
    else step.followUps = followUps
    return id
  }

  /** For the worker: nothing more is taken of this run; returns its follow-ups. */
  end(): readonly Uint8Array[] {
    this.#ended = true
    this.#steps?.end()
    this.onEnd?.()
    return this.#followUps ?? NO_FOLLOW_UPS
  }

  /** For the executor. */
  abort(reason: CarillonError): void {
    this.#controller ??= new AbortController()
    this.#controller.abort(reason)
    this.#steps?.abort()
  }
}

/** JSON. Not a field, because most runs report no progress. */
const latestProgress = new WeakMap<HandlerRun, string>()

/** Of the few runs that are clean-ups: the controller of the signal that the handler sees. */
const cancels = new WeakMap<HandlerRun, AbortController>()

function cancelOf(run: HandlerRun): AbortController {
  const controller = cancels.get(run) ?? new AbortController()
  cancels.set(run, controller)
  return controller
}

/** The run as its steps see it. */
class HostOfSteps implements StepsHost {
  readonly #run: HandlerRun
  readonly #host: RunHost

  constructor(run: HandlerRun, host: RunHost) {
    this.#run = run
    this.#host = host
  }

  get id(): string {
    return this.#run.idempotencyKey
  }

  get signal(): AbortSignal {
    return this.#run.attemptSignal
  }

  get source(): string {
    return this.#run.handler.executor.source ?? ''
  }

  get edition(): string {
    const { handler } = this.#run
    handler.edition ??= this.random().toString(36).slice(2, 10)
    return handler.edition
  }

  get isRehearsal(): boolean {
    return this.#host.steps.isRehearsal === true
  }

  get scheduledAt(): number {
    return this.#run.scheduledAt
  }

  get progress(): string | undefined {
    return latestProgress.get(this.#run)
  }

  handsOver(isRequested: boolean): boolean {
    return this.#host.steps.handsOver?.(this.#run, isRequested) === true
  }

  warn(text: string): void {
    const { name, message } = this.#run
    this.#host.log(message.handle, JSON.stringify({ at: this.now(), line: `carillon: ${text}` }))
    this.#host.steps.warn?.(`Handler "${name}": ${text}`)
  }

  cancel(reason: Error): void {
    cancelOf(this.#run).abort(reason)
  }

  get handlerVersion(): number {
    return this.#run.handler.version
  }

  get askedBy(): string {
    const { handler, payloadText } = this.#run
    const { version, number, executor } = handler
    return hashText(JSON.stringify([version, number, executor.source, payloadText])).slice(0, 12)
  }

  now(): number {
    return this.#host.now()
  }

  random(): number {
    return this.#host.steps.random()
  }

  defer(callback: () => void): void {
    this.#host.steps.defer(callback)
  }

  setTimer(ms: number, callback: () => void): Timer {
    return this.#host.steps.setTimer(ms, callback)
  }

  say(bytes: Uint8Array): void {
    this.#host.steps.say(this.#run, bytes)
  }

  child(task: TaskOptions, id: string, child: string, again?: FailedChild): Uint8Array {
    return this.#host.steps.child(this.#run, task, id, child, again)
  }

  leave(): void {
    this.#host.steps.leave(this.#run)
  }

  failed(error: string): void {
    this.#host.steps.failed(this.#run, error)
  }
}
