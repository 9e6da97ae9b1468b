/**
 * The object that a handler receives for one attempt, and the interfaces of the executors that call handlers. Expensive
 * fields are created lazily, because most handlers read only the payload.
 */

import { format } from 'node:util'
import { CarillonError } from '../../errors.ts'
import { utf8Of } from '../../lib/bytes.ts'
import { EFFECT_CALLERS, EFFECT_SCOPE } from '../../lib/effect-scope.ts'
import {
  BACK_OFF,
  type CallPermit,
  DEFAULT_PAUSE_MS,
  RETRY_AFTER_MS_MAX,
  RETRY_PERMIT,
} from '../../lib/retry-permit.ts'
import type { ChildOrigin } from '../../model/task/definition.ts'
import { idempotencyKeyOf } from '../../model/task/failures/moved-dead-letters.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import { backfillSourceOf, runIdOf } from '../../model/task/ids/ids.ts'
import { serializeJson } from '../../model/task/json-value.ts'
import type { Duration, TaskOptions } from '../../model/task/options/options.ts'
import { type Meta, parseMeta } from '../../model/task/policy/meta.ts'
import type { Instant } from '../../model/task/schedule/instant.ts'
import { boundedPauseMs } from '../../model/wire/limits.ts'
import type { RetryHint } from '../../model/wire/retry-hint.ts'
import { decodeRecordedSteps } from '../../model/wire/steps.ts'
import {
  type AbortReason,
  FOLLOW_UPS_BYTES_MAX,
  FOLLOW_UPS_MAX,
  type OutcomeKind,
  type RunMessage,
} from '../../model/wire/worker-protocol.ts'
import type { Timer } from '../../ports/clock.ts'
import type { CallLimit, Permits } from '../limits/permits.ts'
import { requestedPauseMs } from '../limits/rate-limit-error.ts'
import type { EachOptions, EachPage } from '../steps/loop-pages.ts'
import { RunSteps } from '../steps/run-steps.ts'
import type {
  ChildrenOptions,
  SleepOptions,
  StepContext,
  StepOptions,
  StepsHost,
  TimedOutStep,
  WaitOptions,
} from '../steps/step-options.ts'
import type { DelayOf } from './backoff.ts'
import type { Run } from './handler-types.ts'
import { isRetryable } from './run-errors.ts'

export type { Run } from './handler-types.ts'

/** The services that the worker provides to a run. */
export interface RunHost {
  progress(handle: number, json: string): void
  log(handle: number, json: string): void
  /**
   * Encodes a follow-up task. Inside a step, `step` identifies the step and `index` counts only that step's follow-ups.
   */
  followUp(
    run: HandlerRun,
    task: TaskOptions,
    index: number,
    step?: string,
  ): { id: string; bytes: Uint8Array }
  /** Returns whether this attempt is still the run's current attempt. */
  owned(run: HandlerRun): Promise<boolean>
  now(): number
  readonly steps: WorkflowServices
  readonly permits?: Permits | undefined
  /** Pauses the named limit, or else the limits of the run's handler. */
  backOff?(run: HandlerRun, forMs: number, limit: CallLimit | undefined): void
}

/** The additional services that the worker provides to workflow runs. */
export interface WorkflowServices {
  /** Called when an attempt first uses a workflow method. */
  began?(run: HandlerRun): void
  sendSteps(run: HandlerRun, bytes: Uint8Array): void
  child(run: HandlerRun, task: TaskOptions, id: string, child: string, origin: ChildOrigin): Uint8Array
  reportTimedOutStep?(run: HandlerRun, step: TimedOutStep): void
  suspend(run: HandlerRun): void
  failed(run: HandlerRun, error: string, isRetryable: boolean): void
  /**
   * Returns whether the run must stop before its next step and continue in another process, as during a shutdown.
   * `isRequested` is true if the node that owns the task has asked for that.
   */
  handsOver?(run: HandlerRun, isRequested: boolean): boolean
  warn?(line: string): void
  /** Returns a uniformly distributed number in [0, 1). */
  random(): number
  defer(callback: () => void): void
  setTimer(ms: number, callback: () => void): Timer
  /** True in a replay check, which only replays recorded steps (see api/steps/replay-check.ts). */
  readonly isReplayCheck?: true
}

/** Executes the runs of one handler, in this thread or remotely. */
export interface Executor {
  /** The source code of the user's function. */
  readonly source?: string
  /** Starts the run, and reports the outcome to the host either synchronously or later. */
  start(run: HandlerRun, host: ExecutorHost): void
  /** Returns unstarted runs to the engine when the process drains. */
  release?(): void
  /** Aborts a run whose result is no longer needed. The executor must still report when the run ends. */
  abort(run: HandlerRun, reason: AbortReason): void
}

export interface ExecutorHost {
  /** Called when the handler is invoked. Timeouts are measured from this point. */
  started(run: HandlerRun): void
  /**
   * Called once per run. `body` is the result or error as JSON. The kind `unstarted` means that the handler was never
   * invoked, and `lost` means that the outcome is unknown. `isAsync` is true if the handler yielded to other runs.
   */
  ended(run: HandlerRun, kind: OutcomeKind, body: string | undefined, isAsync: boolean): void
}

const LOG_LINE_LENGTH_MAX = 8 * 1024
const LOG_LINES_PER_ATTEMPT_MAX = 1000
/** Returned by workflow methods after the attempt has ended or been suspended, so that the handler cannot continue. */
const NEVER_SETTLED = new Promise<never>(() => undefined)
const PAYLOAD_NOT_PARSED = Symbol('not read')
const NO_FOLLOW_UPS: readonly Uint8Array[] = []

/** One registration of a handler. Replacing the handler creates a new registration. */
export interface HandlerRegistration {
  readonly name: string
  readonly executor: Executor
  readonly backoff?: DelayOf | undefined
  readonly version: number
  /** How many times this name has been registered in this process, including this registration. */
  readonly number: number
  /**
   * A random ID for this registration, created on demand. A workflow run that is blocked by a code change stores the
   * ID, so that it is not replayed with the same code again.
   */
  edition?: string
}

/** Implements `Run`. Avoid adding fields, because up to 100,000 instances are created per second. */
export class HandlerRun implements Run {
  readonly handler: HandlerRegistration
  readonly message: RunMessage
  /** Called when the worker releases the run, because the handler has finished or been suspended. */
  onEnd: ((kind?: OutcomeKind, body?: string) => void) | undefined
  /** The attempt's latest error. `retry` is false if that error is permanent. */
  failure: { readonly error: unknown; readonly retry: RetryHint | false } | undefined
  /** When the handler was invoked, in epoch ms. */
  startedAt = 0
  readonly #host: RunHost
  #payload: unknown = PAYLOAD_NOT_PARSED
  #controller: AbortController | undefined
  #logLineCount = 0
  #followUps: Uint8Array[] | undefined
  #followUpBytes = 0
  #steps: RunSteps | undefined
  #ended = false

  constructor(handler: HandlerRegistration, message: RunMessage, host: RunHost) {
    this.handler = handler
    this.message = message
    this.#host = host
  }

  get name(): string {
    return this.handler.name
  }

  get payload(): unknown {
    if (this.#payload === PAYLOAD_NOT_PARSED) {
      const text = this.payloadText
      this.#payload = text === '' ? undefined : JSON.parse(text)
    }
    return this.#payload
  }

  /** The payload as JSON, or an empty string if there is no payload. */
  get payloadText(): string {
    const { source, payloadStart, payloadEnd, steps } = this.message
    const later = steps === undefined ? undefined : this.steps.payload
    return later === undefined ? utf8Of(source, payloadStart, payloadEnd) : utf8Of(later)
  }

  /** Replaces the payload with the value that the handler's schema parsed. */
  takePayload(payload: unknown): void {
    this.#payload = payload
  }

  get tenant(): string | undefined {
    return this.message.tenant
  }

  get meta(): Meta {
    return parseMeta(this.message.meta)
  }

  get isLastAttempt(): boolean {
    const retry = this.failure?.retry
    // Middleware can replace the error after the compensation, but cannot change the outcome.
    if (retry === false || this.#steps?.hasBegunCompensation === true) return true
    if (retry?.pauseMs !== undefined) return false
    if (!this.hasSteps) return this.message.isLast === true
    return this.steps.isCompensating || (this.message.isLast === true && !this.steps.hasRenewedAttempts)
  }

  get hasEnded(): boolean {
    return this.#ended
  }

  get isSuspended(): boolean {
    return suspendedRuns.has(this)
  }

  get version(): number {
    return this.message.steps === undefined ? this.handler.version : this.steps.version
  }

  /** The workflow state, created on first access. Check `hasSteps` first to avoid creating it for an ordinary run. */
  get steps(): RunSteps {
    if (this.#steps === undefined) {
      const known = this.message.steps
      this.#steps = new RunSteps(
        new RunStepsHost(this, this.#host),
        known && decodeRecordedSteps(known, this.#host.now()),
      )
      this.#host.steps.began?.(this)
      if (abandonedRuns.has(this)) this.#steps.onAbandoned()
    }
    return this.#steps
  }

  get hasSteps(): boolean {
    return this.#steps !== undefined || this.message.steps !== undefined
  }

  step<T>(name: string, fn: (context: StepContext) => T | Promise<T>, options?: StepOptions<T>): Promise<T> {
    return this.#ended ? NEVER_SETTLED : this.steps.step(name, fn, options)
  }

  each<Item, Cursor>(
    name: string,
    fetchPage: (cursor: Cursor | undefined) => EachPage<Item> | PromiseLike<EachPage<Item>>,
    options?: EachOptions<Item>,
  ): AsyncIterableIterator<Item> {
    if (this.#ended) this.steps.end()
    return this.steps.each(name, fetchPage, options)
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
    return this.#ended ? NEVER_SETTLED : markHandled(this.steps.all(tasks, options) as Promise<never>)
  }

  restart(payload: unknown): Promise<never> {
    return this.#ended ? NEVER_SETTLED : this.steps.restart(payload)
  }

  get taskId(): string {
    return backfillSourceOf(this.message.taskId) ?? this.message.taskId
  }

  get backfilled(): boolean {
    return backfillSourceOf(this.message.taskId) !== undefined
  }

  get attempt(): number {
    return this.message.attempt
  }

  get scheduledAt(): number {
    return this.message.scheduledAt
  }

  get id(): string {
    const { taskId, life, firstLife, scheduledAt } = this.message
    return runIdOf(taskId, life, firstLife, scheduledAt)
  }

  get idempotencyKey(): string {
    const restarts = this.hasSteps ? this.steps.restarts : 0
    return restarts === 0 ? idempotencyKeyOf(this.id) : `${idempotencyKeyOf(this.id)}:${restarts}`
  }

  get fence(): string | undefined {
    return this.message.fence
  }

  async assertOwned(): Promise<void> {
    const isOwned = !this.#ended && !this.attemptSignal.aborted && (await this.#host.owned(this))
    if (isOwned) return
    throw new CarillonError(
      'NOT_OWNER',
      `This attempt of run ${this.id} was cancelled, has finished or was replaced by a newer attempt. Stop working on it.`,
    )
  }

  get signal(): AbortSignal {
    return this.#steps?.isCleanUp === true ? cancelControllerOf(this).signal : this.attemptSignal
  }

  /**
   * The signal that steps receive. Unlike `signal`, it stays unaborted while a cancelled run executes its cleanup
   * steps.
   */
  get attemptSignal(): AbortSignal {
    this.#controller ??= new AbortController()
    return this.#controller.signal
  }

  /** The limit of the enclosing `withLimit()` call or step. */
  get #currentLimit(): CallLimit | undefined {
    return this.#host.permits?.currentLimit ?? this.#steps?.current?.limit
  }

  [EFFECT_SCOPE](name: string | undefined, isRead: boolean, isShared: boolean): string {
    return this.#steps?.effectKeySuffix(name, isRead, isShared) ?? ''
  }

  [EFFECT_CALLERS](): readonly object[] {
    return [...(this.#steps?.enclosingExecutions() ?? []), this]
  }

  [RETRY_PERMIT](signal: AbortSignal): Promise<CallPermit | undefined> | undefined {
    return this.#host.permits?.forRetry(this, this.#currentLimit, signal)
  }

  [BACK_OFF](retryAfterMs: number | undefined): void {
    const forMs = boundedPauseMs(Math.min(retryAfterMs ?? DEFAULT_PAUSE_MS, RETRY_AFTER_MS_MAX))
    this.#host.backOff?.(this, forMs, this.#currentLimit)
    for (const scope of [this, this.#steps?.current ?? this])
      rateLimitedUntil.set(scope, this.#host.now() + forMs)
  }

  /** If the error is a RateLimitError, starts its pause. Returns the pause in ms if the work may then be repeated. */
  backOffAfter(error: unknown, limit?: CallLimit): number | undefined {
    const forMs = requestedPauseMs(error)
    if (forMs === undefined) return undefined
    this.#host.backOff?.(this, forMs, this.#host.permits?.pausedLimits.get(Object(error)) ?? limit)
    return this.message.isOnce === true ? undefined : forMs
  }

  /** Returns the remaining pause in ms if a failure with this error is due to a rate limit and uses no attempt. */
  pauseMsAfter(error: unknown, runOrStep: object = this): number | undefined {
    if (this.message.isOnce === true || !isRetryable(error)) return undefined
    const leftMs = Math.ceil((rateLimitedUntil.get(runOrStep) ?? 0) - this.#host.now())
    return requestedPauseMs(error) ?? (leftMs > 0 ? leftMs : undefined)
  }

  progress(value: unknown): void {
    if (this.#ended) return
    const json = serializeJson(value ?? null, 'progress')
    if (json.length > LOG_LINE_LENGTH_MAX)
      throw new CarillonError(
        'INVALID',
        `progress is ${json.length} characters as JSON, which exceeds the limit of ${LOG_LINE_LENGTH_MAX}. Report a smaller value.`,
        {
          field: 'progress',
        },
      )
    this.#host.progress(this.message.handle, json)
    latestProgress.set(this, json)
  }

  log(...values: unknown[]): void {
    // Drop lines during replay, because an earlier invocation already logged them.
    if (
      this.#ended ||
      this.#logLineCount >= LOG_LINES_PER_ATTEMPT_MAX ||
      (this.hasSteps && this.steps.isReplaying)
    )
      return
    this.#logLineCount++
    const line = format(...values).slice(0, LOG_LINE_LENGTH_MAX)
    this.#host.log(this.message.handle, JSON.stringify({ at: this.#host.now(), line }))
  }

  get hasLogged(): boolean {
    return this.#logLineCount > 0
  }

  schedule(task: TaskOptions): string {
    if (this.#ended) {
      throw new CarillonError(
        'CONFLICT',
        `Cannot schedule a follow-up task, because run ${this.id} has ended. Call run.schedule() before the handler returns.`,
      )
    }
    // A step's follow-ups are stored with its result, because a replay does not execute the step again.
    const item = this.#steps?.loopScope()
    const step = this.#steps?.current ?? item
    const followUps = (step === undefined ? this.#followUps : step.followUps) ?? []
    if (followUps.length >= FOLLOW_UPS_MAX) {
      throw new CarillonError(
        'TOO_MANY',
        `A run can schedule at most ${FOLLOW_UPS_MAX} follow-ups. Use node.schedule() for more tasks.`,
      )
    }
    // Step keys repeat after a restart or a rollback, and a follow-up with an earlier ID would be dropped as a duplicate.
    const generation = this.#steps?.generation ?? 0
    const scope = step && (generation === 0 ? step.key : `${generation}/${step.key}`)
    const { id, bytes } = this.#host.followUp(this, task, followUps.length, scope)
    // In a loop, the size limit applies to each item.
    const usedBytes =
      item === undefined ? this.#followUpBytes : followUps.reduce((sum, { length }) => sum + length, 0)
    if (usedBytes + bytes.length > FOLLOW_UPS_BYTES_MAX) {
      throw new CarillonError(
        'TOO_MANY',
        `The tasks created with run.schedule() in this run exceed the total limit of ${FOLLOW_UPS_BYTES_MAX} bytes. Use smaller payloads, or schedule the tasks from several runs.`,
      )
    }
    if (item === undefined) this.#followUpBytes += bytes.length
    followUps.push(bytes)
    if (step === undefined) this.#followUps = followUps
    else step.followUps = followUps
    return id
  }

  /** Called by the worker to end the attempt. Returns the follow-up tasks. */
  end(kind?: OutcomeKind, body?: string): readonly Uint8Array[] {
    this.#ended = true
    this.#steps?.end()
    if (kind === 'waiting') suspendedRuns.add(this)
    this.onEnd?.(kind, body)
    return this.#followUps ?? NO_FOLLOW_UPS
  }

  /** Called by the executor to abort the attempt's signal and its steps. */
  abort(reason: CarillonError): void {
    this.#controller ??= new AbortController()
    this.#controller.abort(reason)
    this.#steps?.abort()
  }

  /** Called after the abort if no engine will receive this attempt's steps any more. */
  abandon(): void {
    abandonedRuns.add(this)
    this.#steps?.onAbandoned()
  }
}

/** Each run's latest progress, as JSON. This is not a field of the run, because most runs report no progress. */
const latestProgress = new WeakMap<HandlerRun, string>()

const suspendedRuns = new WeakSet<HandlerRun>()

const abandonedRuns = new WeakSet<HandlerRun>()

/** When the pause after the latest 429 response of an attempt or step ends, in epoch ms. */
const rateLimitedUntil = new WeakMap<object, number>()

/** The controllers behind `run.signal` for the few runs that clean up after a cancellation. */
const cancelControllers = new WeakMap<HandlerRun, AbortController>()

function cancelControllerOf(run: HandlerRun): AbortController {
  const controller = cancelControllers.get(run) ?? new AbortController()
  cancelControllers.set(run, controller)
  return controller
}

/** A handler may await a call later, or never if another call throws first. Node.js would end the process meanwhile. */
export function markHandled<T>(call: Promise<T>): Promise<T> {
  call.catch(() => undefined)
  return call
}

/** Adapts a run and its worker to the interface that the workflow code needs. */
class RunStepsHost implements StepsHost {
  readonly #run: HandlerRun
  readonly #host: RunHost

  constructor(run: HandlerRun, host: RunHost) {
    this.#run = run
    this.#host = host
  }

  get id(): string {
    return this.#run.id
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

  get isClaimed(): boolean {
    return this.#run.message.fence !== undefined
  }

  get isReplayCheck(): boolean {
    return this.#host.steps.isReplayCheck === true
  }

  get scheduledAt(): number {
    return this.#run.scheduledAt
  }

  get progress(): string | undefined {
    return latestProgress.get(this.#run)
  }

  reportProgress(value: unknown): void {
    this.#run.progress(value)
  }

  get attempt(): number {
    return this.#run.attempt
  }

  get startedAsLast(): boolean {
    return this.#run.message.isLast === true
  }

  handsOver(isRequested: boolean): boolean {
    return this.#host.steps.handsOver?.(this.#run, isRequested) === true
  }

  warn(text: string): void {
    const { name, message } = this.#run
    this.#host.log(message.handle, JSON.stringify({ at: this.now(), line: `carillon: ${text}` }))
    this.#host.steps.warn?.(`Handler "${name}": ${text}`)
  }

  stepPermit(limit: CallLimit | undefined, isFirst: boolean): Promise<CallPermit | undefined> | undefined {
    return this.#host.permits?.forStep(this.#run, limit, isFirst)
  }

  retryPermit(signal: AbortSignal): Promise<CallPermit | undefined> | undefined {
    return this.#run[RETRY_PERMIT](signal)
  }

  tooManyRequests(retryAfterMs: number | undefined): void {
    this.#run[BACK_OFF](retryAfterMs)
  }

  backOffAfter(error: unknown, step?: { readonly limit?: CallLimit | undefined }): number | undefined {
    const run = this.#run
    const pauseMs = run.backOffAfter(error, step?.limit)
    return pauseMs ?? (step === undefined || run.signal.aborted ? undefined : run.pauseMsAfter(error, step))
  }

  cancel(reason: Error): void {
    cancelControllerOf(this.#run).abort(reason)
  }

  get handlerVersion(): number {
    return this.#run.handler.version
  }

  get fingerprint(): string {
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

  sendSteps(bytes: Uint8Array): void {
    this.#host.steps.sendSteps(this.#run, bytes)
  }

  reportTimedOutStep(step: TimedOutStep): void {
    this.#host.steps.reportTimedOutStep?.(this.#run, step)
  }

  child(task: TaskOptions, id: string, child: string, origin: ChildOrigin): Uint8Array {
    return this.#host.steps.child(this.#run, task, id, child, origin)
  }

  suspend(): void {
    this.#host.steps.suspend(this.#run)
  }

  failed(error: string, isRetryable: boolean): void {
    this.#host.steps.failed(this.#run, error, isRetryable)
  }
}
