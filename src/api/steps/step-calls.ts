/** Executes a step's function with its timeout and retry policy, and records the result. */

import { AsyncLocalStorage } from 'node:async_hooks'
import { CarillonError, isCarillonError } from '../../errors.ts'
import { EFFECT_CALLERS } from '../../lib/effect-scope.ts'
import { BACK_OFF, type CallPermit, RETRY_PERMIT } from '../../lib/retry-permit.ts'
import type { Writable } from '../../lib/writable.ts'
import { idempotencyKeyOf } from '../../model/task/failures/moved-dead-letters.ts'
import { retryDelayMs } from '../../model/task/policy/retry.ts'
import { NO_BODY, parseEntryBody, type StepEntry } from '../../model/task/steps/entries.ts'
import { originalKeyOf } from '../../model/task/steps/keys.ts'
import type { Timer } from '../../ports/clock.ts'
import { isRetryable, serializeThrown } from '../handlers/run-errors.ts'
import type { StepLog } from './step-log.ts'
import {
  DEFAULT_STEP_PLAN,
  NEVER_SETTLES,
  type StepContext,
  type StepPlan,
  type StepsAttempt,
  type StepsHost,
} from './step-options.ts'
import { encodeStepError, encodeStepResult, stepError } from './step-values.ts'
import { TimedOutResults, type UndoCall } from './timed-out-steps.ts'
import type { Waits } from './waits.ts'

export type StepFunction<T> = (context: StepContext) => T | Promise<T>

/** A step function that is currently executing. */
export interface ActiveStep {
  readonly owner: StepCalls
  readonly key: string
  /** The encoded tasks that the step has scheduled. They are stored together with its result. */
  followUps: Uint8Array[] | undefined
  hasEnded: boolean
  limit?: StepPlan['limit']
  /** Receives the value that the function returns after the step's timeout. */
  onLateResult?: (value: unknown) => void
}

/** Tracks the step of the current async context, so that nested steps can be rejected. */
const activeStep = new AsyncLocalStorage<ActiveStep>()

/** Returns the limit of the step whose function is the current async context. */
export function activeStepLimit(): StepPlan['limit'] {
  const step = activeStep.getStore()
  return step?.hasEnded === false ? step.limit : undefined
}

interface StepCallsParts {
  readonly host: Pick<
    StepsHost,
    | 'id'
    | 'signal'
    | 'now'
    | 'random'
    | 'setTimer'
    | 'stepPermit'
    | 'retryPermit'
    | 'tooManyRequests'
    | 'backOffAfter'
    | 'reportTimedOutStep'
  >
  readonly attempt: StepsAttempt
  readonly log: StepLog
  readonly waits: Waits
  /** Registers the compensation function of a completed step. */
  addCompensation(entry: StepEntry, undo: NonNullable<StepPlan['undo']>): void
}

export class StepCalls {
  readonly #parts: StepCallsParts
  /** Created by the first step with `undo`. */
  #timedOut: TimedOutResults | undefined

  constructor(parts: StepCallsParts) {
    this.#parts = parts
  }

  /** The step whose function is the current async context, or undefined outside of steps. */
  get current(): ActiveStep | undefined {
    const step = activeStep.getStore()
    return step?.owner === this && !step.hasEnded ? step : undefined
  }

  onAborted(): void {
    this.#timedOut?.onAborted()
  }

  get hasUnconfirmedUndoableStep(): boolean {
    return this.#timedOut?.hasUnconfirmed === true
  }

  onAbandoned(): void {
    this.#timedOut?.reportAll('abandoned')
  }

  #createActiveStep(key: string): ActiveStep {
    return { owner: this, key, followUps: undefined, hasEnded: false }
  }

  /** Executes a step. `known` is its open entry, if an earlier invocation already tried the step. */
  execute<T>(key: string, fn: StepFunction<T>, plan: StepPlan, known: StepEntry | undefined): Promise<T> {
    const isPlain = plan === DEFAULT_STEP_PLAN && known === undefined && !this.#parts.waits.handsOver
    return isPlain ? this.#executeOnce(key, fn) : this.#executeWithRetries(key, fn, plan, known)
  }

  // --- Fast path: one attempt without a timeout

  #executeOnce<T>(key: string, fn: StepFunction<T>): Promise<T> {
    const { host, attempt } = this.#parts
    if (attempt.hasEnded) return NEVER_SETTLES
    const startedAt = host.now()
    attempt.beginWork()
    const step = this.#createActiveStep(key)
    let result: T | Promise<T>
    try {
      result = activeStep.run(step, fn, new LazyStepContext(host, this.#idempotencySuffix(key), 1))
    } catch (error) {
      step.hasEnded = true
      return this.#onThrown(step, fn, error)
    }
    if (!isThenable(result)) return this.#onSuccess(key, startedAt, result, step)
    return Promise.resolve(result).then(
      value => this.#onSuccess(key, startedAt, value, step),
      (error: unknown) => {
        step.hasEnded = true
        return this.#onThrown(step, fn, error)
      },
    )
  }

  #onSuccess<T>(key: string, startedAt: number, value: T, step: ActiveStep): Promise<T> {
    step.hasEnded = true
    const turn = this.#parts.attempt.turns.waitForResultTurn()
    if (turn === undefined) return this.#commitResult(key, startedAt, value, step)
    return turn.then(() => this.#commitResult(key, startedAt, value, step))
  }

  #commitResult<T>(key: string, startedAt: number, value: T, step: ActiveStep): Promise<T> {
    const { host, attempt, log } = this.#parts
    if (attempt.hasEnded) return NEVER_SETTLES
    try {
      const body = encodeStepResult(value)
      log.checkCapacity(0, body.length)
      log.settleNew(createStepEntry(key, 1, host.now() - startedAt, false), 'done', body)
      // Return the JSON form that a replay would return, in which a Date is a string.
      const given = isPlain(value) ? value : (parseEntryBody(body) as T)
      return attempt.commit(step.followUps).then(() => {
        this.#onDelivered()
        return given
      })
    } catch (error) {
      return this.#onFailure(key, error)
    }
  }

  #onThrown<T>(step: ActiveStep, fn: StepFunction<T>, error: unknown): Promise<T> {
    const { key } = step
    const pending = this.#postponeIfRateLimited(step, error, 1, 0)
    if (pending === undefined) return this.#onFailure(key, error)
    this.#onDelivered()
    return this.#executeWithRetries(key, fn, DEFAULT_STEP_PLAN, undefined, pending)
  }

  /** After a RateLimitError or a 429, records that the step repeats after the pause. `uncounted` tries used no attempt. */
  #postponeIfRateLimited(
    step: ActiveStep,
    error: unknown,
    tries: number,
    uncounted: number,
  ): StepEntry | undefined {
    const { host, attempt, log } = this.#parts
    const pauseMs = host.backOffAfter?.(error, step)
    if (pauseMs === undefined || attempt.hasEnded) return undefined
    const body = encodeStepError(serializeThrown(error))
    const pending = {
      ...createStepEntry(step.key, tries, uncounted + 1, false),
      at: host.now() + pauseMs,
      body,
    }
    log.append(pending)
    log.flush()
    return pending
  }

  async #onFailure(key: string, error: unknown): Promise<never> {
    const { attempt, log } = this.#parts
    const turn = attempt.turns.waitForTurn()
    if (turn !== undefined) await turn
    if (attempt.hasEnded) return NEVER_SETTLES
    const failed = log.fail(createStepEntry(key, 1, 0, false), stepError(error))
    this.#onDelivered()
    throw failed
  }

  #onDelivered(): void {
    this.#parts.waits.onResultDelivered()
    this.#parts.attempt.endWork()
  }

  // --- Steps with retries, a timeout or a compensation

  async #executeWithRetries<T>(
    key: string,
    fn: StepFunction<T>,
    { retry, hasOwnRetry, timeoutMs, undo, limit }: StepPlan,
    before: StepEntry | undefined,
    latest = before,
  ): Promise<T> {
    const { host, attempt, log, waits, addCompensation } = this.#parts
    let pending = latest
    for (;;) {
      const begunAt = pending?.ms ?? 0
      const tries = (pending?.tries ?? 0) + 1
      const attemptNumber = tries - begunAt
      // After a rate limit error, the entry has an error although no attempt has been used.
      const isRepeat = attemptNumber > 1 || (pending?.body.length ?? 0) > 0
      if (pending !== undefined && isRepeat) await waits.until(pending)
      const blocked = attempt.hasEnded ? NEVER_SETTLES : attempt.blockIfAborted()
      if (blocked !== undefined) return blocked
      if (waits.handsOver)
        return waits.postpone(pending ?? { ...createStepEntry(key, 0, 0, false), at: host.now() })
      attempt.beginWork()
      const step = this.#createActiveStep(key)
      step.limit = limit
      try {
        // A retry counts against the handler's limits, unless the step has its own limit.
        const wait =
          limit === undefined && !isRepeat ? undefined : host.stepPermit?.(limit, pending === before)
        const permit = wait === undefined ? undefined : await this.#awaitPermit(wait)
        if (permit === 'interrupted') {
          // A run that was aborted before its first step is not blocked, so it must not wait again.
          if (attempt.blockIfAborted() === undefined) host.signal.throwIfAborted()
          continue
        }
        const startedAt = host.now()
        const onReturned = undo && this.#watchForTimeouts(step, attemptNumber, undo)
        const body = encodeStepResult(await this.call(key, fn, attemptNumber, timeoutMs, step, permit))
        onReturned?.(body)
        const turn = attempt.turns.waitForResultTurn()
        if (turn !== undefined) await turn
        if (attempt.hasEnded) return NEVER_SETTLES
        log.checkCapacity(0, body.length)
        const entry = createStepEntry(key, attemptNumber, host.now() - startedAt, undo !== undefined)
        const settled = log.settle(entry, 'done', body)
        if (undo !== undefined) addCompensation(settled, undo)
        await attempt.commit(step.followUps)
        if (undo !== undefined) this.#timedOut?.committed(key)
        return parseEntryBody(body) as T
      } catch (error) {
        const postponed = this.#postponeIfRateLimited(step, error, tries, begunAt)
        if (postponed !== undefined) {
          pending = postponed
          continue
        }
        const isLast = attemptNumber >= retry.max || !isRetryable(error)
        const turn = isLast ? attempt.turns.waitForTurn() : undefined
        if (turn !== undefined) await turn
        if (attempt.hasEnded) return NEVER_SETTLES
        const entry = createStepEntry(key, attemptNumber, 0, false)
        // The run's attempts must not multiply the step's own. An abort is not the step's failure.
        const isFinal = hasOwnRetry === true && !host.signal.aborted
        if (isLast) throw log.fail(entry, { ...stepError(error), ...(isFinal && { retryable: false }) })
        const at = host.now() + retryDelayMs(retry, attemptNumber - 1, () => host.random())
        const failed = { ...entry, at, body: encodeStepError(serializeThrown(error)) }
        log.reportFailedTries(failed)
        pending = { ...failed, tries, ms: begunAt }
        log.append(pending)
        log.flush()
      } finally {
        this.#onDelivered()
      }
    }
  }

  /** Returns the function to call with a result that arrives within the step's own timeout. */
  #watchForTimeouts(
    step: ActiveStep,
    tries: number,
    undo: NonNullable<StepPlan['undo']>,
  ): (body: Uint8Array) => void {
    const { host, log } = this.#parts
    if (this.#timedOut === undefined) {
      this.#timedOut = new TimedOutResults(host, log)
      // The attempt may have timed out before its first step.
      this.#timedOut.onAborted()
    }
    const results = this.#timedOut
    const startedAt = host.now()
    const entryOf = (body: Uint8Array): StepEntry => ({
      ...createStepEntry(step.key, tries, host.now() - startedAt, true),
      body,
    })
    const suffix = this.#idempotencySuffix(`undo ${step.key}`)
    // The compensation outlives the attempt, whose signal may be aborted.
    const callUndo: UndoCall = async (result, undoTries) =>
      undo(
        result as never,
        new LazyStepContext({ id: host.id, signal: new AbortController().signal }, suffix, undoTries),
      )
    step.onLateResult = value => results.report(entryOf(encodeStepResult(value)), callUndo)
    return body => results.returned(entryOf(body), callUndo)
  }

  /** Waits for a permit. Resolves with 'interrupted' if the step must not start here anymore. */
  async #awaitPermit(wait: Promise<CallPermit | undefined>): Promise<CallPermit | undefined | 'interrupted'> {
    const { host, attempt, waits } = this.#parts
    try {
      const permit = await wait
      if (!attempt.hasEnded && !host.signal.aborted && !waits.handsOver) return permit
      permit?.release()
    } catch (error) {
      if (!isCarillonError(error, 'ABORTED')) throw error
    }
    return 'interrupted'
  }

  /** Calls the function once. Rejects after `timeoutMs` (0 means no limit), and passes a later result to `step`. */
  async call<T>(
    key: string,
    fn: StepFunction<T>,
    tries: number,
    timeoutMs: number,
    step = this.#createActiveStep(key),
    permit?: CallPermit,
  ): Promise<T> {
    const { host } = this.#parts
    const name = this.#idempotencySuffix(key)
    const controller = timeoutMs === 0 ? undefined : new AbortController()
    const context = new LazyStepContext(host, name, tries, controller?.signal)
    let timer: Timer | undefined
    try {
      permit?.begin()
      if (controller === undefined) return await activeStep.run(step, fn, context)
      const timeout = new Promise<never>((_, reject) => {
        timer = host.setTimer(timeoutMs, () => {
          const error = new CarillonError(
            'TIMEOUT',
            `Step "${originalKeyOf(key)}" timed out after ${timeoutMs} ms.`,
          )
          controller.abort(error)
          reject(error)
          // A step that throws or has an invalid result has not completed.
          result.then(step.onLateResult).catch(() => undefined)
        })
      })
      const result = Promise.resolve(activeStep.run(step, fn, context))
      return await Promise.race([result, timeout])
    } finally {
      step.hasEnded = true
      timer?.cancel()
      permit?.release()
    }
  }

  /** Returns the part of the step's idempotency key that follows the run ID. */
  #idempotencySuffix(key: string): string {
    const { generation } = this.#parts.log.steps
    return generation === 0 ? key : `${generation}/${key}`
  }
}

/** Computes the idempotency key and the signal only if the step reads them. */
class LazyStepContext implements StepContext {
  readonly attempt: number
  readonly #host: Pick<StepsHost, 'id' | 'signal' | 'retryPermit' | 'tooManyRequests'>
  readonly #key: string
  readonly #timeout: AbortSignal | undefined

  constructor(
    host: Pick<StepsHost, 'id' | 'signal' | 'retryPermit' | 'tooManyRequests'>,
    key: string,
    attempt: number,
    timeout?: AbortSignal,
  ) {
    this.#host = host
    this.#key = key
    this.attempt = attempt
    this.#timeout = timeout
  }

  [EFFECT_CALLERS](): readonly object[] {
    return [this]
  }

  [RETRY_PERMIT](signal: AbortSignal): Promise<CallPermit | undefined> | undefined {
    return this.#host.retryPermit?.(signal)
  }

  [BACK_OFF](retryAfterMs: number | undefined): void {
    this.#host.tooManyRequests?.(retryAfterMs)
  }

  get idempotencyKey(): string {
    return `${idempotencyKeyOf(this.#host.id)}/${originalKeyOf(this.#key)}`
  }

  get signal(): AbortSignal {
    const { signal } = this.#host
    return this.#timeout === undefined ? signal : AbortSignal.any([signal, this.#timeout])
  }
}

function createStepEntry(key: string, tries: number, ms: number, undo: boolean): Writable<StepEntry> {
  return {
    kind: 'step',
    key,
    state: 'open',
    order: 0,
    at: 0,
    ms: Math.max(0, Math.round(ms)),
    tries,
    undo,
    body: NO_BODY,
  }
}

/** Returns true for strings and numbers that a JSON round trip does not change. */
function isPlain(value: unknown): boolean {
  return typeof value === 'string' || (Number.isFinite(value) && !Object.is(value, -0))
}

function isThenable<T>(value: T | Promise<T>): value is Promise<T> {
  return value instanceof Promise || typeof (value as { then?: unknown } | null)?.then === 'function'
}
