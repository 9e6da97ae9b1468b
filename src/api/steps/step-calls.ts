/** Executes a step's function with its timeout and retry policy, and records the result. */

import { AsyncLocalStorage } from 'node:async_hooks'
import { CarillonError } from '../../errors.ts'
import { retryDelayMs } from '../../model/task/retry.ts'
import { NO_BODY, type StepEntry, valueIn } from '../../model/task/steps/entries.ts'
import { firstKey } from '../../model/task/steps/keys.ts'
import type { Timer } from '../../ports/clock.ts'
import { isRetryable, thrownError } from '../handlers/run-errors.ts'
import type { StepLog, Writable } from './step-log.ts'
import {
  NOTHING,
  PLAIN,
  type StepContext,
  type StepPlan,
  type StepsAttempt,
  type StepsHost,
} from './step-options.ts'
import { bodyOf, errorBody, stepError } from './step-values.ts'
import type { Waits } from './waits.ts'

export type StepFunction<T> = (context: StepContext) => T | Promise<T>

/** A step function that is currently executing. */
export interface StepUnderWay {
  readonly of: StepCalls
  readonly key: string
  /** The encoded tasks that the step has scheduled. They are stored together with its result. */
  followUps: Uint8Array[] | undefined
  hasEnded: boolean
}

/** Tracks the step of the current async context, so that nested steps can be rejected. */
const underWay = new AsyncLocalStorage<StepUnderWay>()

interface StepCallsParts {
  readonly host: Pick<StepsHost, 'id' | 'signal' | 'now' | 'random' | 'setTimer'>
  readonly attempt: StepsAttempt
  readonly log: StepLog
  readonly waits: Waits
  /** Registers the compensation function of a completed step. */
  mayUndo(entry: StepEntry, undo: NonNullable<StepPlan['undo']>): void
}

export class StepCalls {
  readonly #parts: StepCallsParts

  constructor(parts: StepCallsParts) {
    this.#parts = parts
  }

  /** The step whose function is the current async context, or undefined outside of steps. */
  get current(): StepUnderWay | undefined {
    const step = underWay.getStore()
    return step?.of === this && !step.hasEnded ? step : undefined
  }

  #begin(key: string): StepUnderWay {
    return { of: this, key, followUps: undefined, hasEnded: false }
  }

  /** Executes a step. `known` is its open entry, if an earlier invocation already tried the step. */
  carryOut<T>(key: string, fn: StepFunction<T>, plan: StepPlan, known: StepEntry | undefined): Promise<T> {
    const isPlain = plan === PLAIN && known === undefined && !this.#parts.waits.handsOver
    return isPlain ? this.#once(key, fn) : this.#retried(key, fn, plan, known)
  }

  // --- Fast path: one attempt without a timeout

  #once<T>(key: string, fn: StepFunction<T>): Promise<T> {
    const { host, attempt } = this.#parts
    if (attempt.hasEnded) return NOTHING
    const startedAt = host.now()
    attempt.began()
    const step = this.#begin(key)
    let result: T | Promise<T>
    try {
      result = underWay.run(step, fn, new Context(host, this.#nameOf(key), 1))
    } catch (error) {
      step.hasEnded = true
      return this.#failedOnce(key, error)
    }
    if (!isThenable(result)) return this.#doneOnce(key, startedAt, result, step)
    return Promise.resolve(result).then(
      value => this.#doneOnce(key, startedAt, value, step),
      (error: unknown) => {
        step.hasEnded = true
        return this.#failedOnce(key, error)
      },
    )
  }

  #doneOnce<T>(key: string, startedAt: number, value: T, step: StepUnderWay): Promise<T> {
    step.hasEnded = true
    const turn = this.#parts.attempt.turns.ofResult()
    if (turn === undefined) return this.#keepOnce(key, startedAt, value, step)
    return turn.then(() => this.#keepOnce(key, startedAt, value, step))
  }

  #keepOnce<T>(key: string, startedAt: number, value: T, step: StepUnderWay): Promise<T> {
    const { host, attempt, log } = this.#parts
    if (attempt.hasEnded) return NOTHING
    try {
      const body = bodyOf(value)
      log.checkRoom(0, body.length)
      log.settleNew(entryOf(key, 1, host.now() - startedAt, false), 'done', body)
      // Return the JSON form that a replay would return, in which a Date is a string and NaN is null.
      const given = isPlain(value) ? value : (valueIn(body) as T)
      return attempt.keep(step.followUps).then(() => {
        this.#gave()
        return given
      })
    } catch (error) {
      return this.#failedOnce(key, error)
    }
  }

  async #failedOnce(key: string, error: unknown): Promise<never> {
    const { attempt, log } = this.#parts
    const turn = attempt.turns.ofOther()
    if (turn !== undefined) await turn
    if (attempt.hasEnded) return NOTHING
    const failed = log.fail(entryOf(key, 1, 0, false), stepError(error))
    this.#gave()
    throw failed
  }

  #gave(): void {
    this.#parts.waits.gave()
    this.#parts.attempt.ended()
  }

  // --- Steps with retries, a timeout or a compensation

  async #retried<T>(
    key: string,
    fn: StepFunction<T>,
    { retry, timeoutMs, undo }: StepPlan,
    before: StepEntry | undefined,
  ): Promise<T> {
    const { host, attempt, log, waits, mayUndo } = this.#parts
    let again = before
    for (;;) {
      const begunAt = again?.ms ?? 0
      const tries = (again?.tries ?? 0) + 1
      const attemptNumber = tries - begunAt
      if (again !== undefined && attemptNumber > 1) await waits.until(again)
      const refusal = attempt.hasEnded ? NOTHING : attempt.refusal()
      if (refusal !== undefined) return refusal
      if (waits.handsOver) return waits.postpone(again ?? { ...entryOf(key, 0, 0, false), at: host.now() })
      const startedAt = host.now()
      attempt.began()
      const step = this.#begin(key)
      try {
        const body = bodyOf(await this.call(key, fn, attemptNumber, timeoutMs, step))
        const turn = attempt.turns.ofResult()
        if (turn !== undefined) await turn
        if (attempt.hasEnded) return NOTHING
        log.checkRoom(0, body.length)
        const entry = entryOf(key, attemptNumber, host.now() - startedAt, undo !== undefined)
        const kept = log.settle(entry, 'done', body)
        if (undo !== undefined) mayUndo(kept, undo)
        await attempt.keep(step.followUps)
        return valueIn(body) as T
      } catch (error) {
        const isLast = attemptNumber >= retry.max || !isRetryable(error)
        const turn = isLast ? attempt.turns.ofOther() : undefined
        if (turn !== undefined) await turn
        if (attempt.hasEnded) return NOTHING
        const entry = entryOf(key, attemptNumber, 0, false)
        if (isLast) throw log.fail(entry, stepError(error))
        const at = host.now() + retryDelayMs(retry, attemptNumber - 1, () => host.random())
        const failed = { ...entry, at, body: errorBody(thrownError(error)) }
        log.tried(failed)
        again = { ...failed, tries, ms: begunAt }
        log.take(again)
        log.say()
      } finally {
        this.#gave()
      }
    }
  }

  /** Calls the function once. Rejects after `timeoutMs` (0 means no limit) and ignores any later result. */
  async call<T>(
    key: string,
    fn: StepFunction<T>,
    tries: number,
    timeoutMs: number,
    step = this.#begin(key),
  ): Promise<T> {
    const { host } = this.#parts
    const name = this.#nameOf(key)
    const controller = timeoutMs === 0 ? undefined : new AbortController()
    const context = new Context(host, name, tries, controller?.signal)
    let timer: Timer | undefined
    try {
      if (controller === undefined) return await underWay.run(step, fn, context)
      const late = new Promise<never>((_, reject) => {
        timer = host.setTimer(timeoutMs, () => {
          const error = new CarillonError(
            'TIMEOUT',
            `Step "${firstKey(key)}" timed out after ${timeoutMs} ms.`,
          )
          controller.abort(error)
          reject(error)
        })
      })
      return await Promise.race([underWay.run(step, fn, context), late])
    } finally {
      step.hasEnded = true
      timer?.cancel()
    }
  }

  /** Returns the part of the step's idempotency key that follows the run ID. */
  #nameOf(key: string): string {
    const { generation } = this.#parts.log.steps
    return generation === 0 ? key : `${generation}/${key}`
  }
}

/** Computes the idempotency key and the signal only if the step reads them. */
class Context implements StepContext {
  readonly attempt: number
  readonly #host: Pick<StepsHost, 'id' | 'signal'>
  readonly #key: string
  readonly #timeout: AbortSignal | undefined

  constructor(host: Pick<StepsHost, 'id' | 'signal'>, key: string, attempt: number, timeout?: AbortSignal) {
    this.#host = host
    this.#key = key
    this.attempt = attempt
    this.#timeout = timeout
  }

  get idempotencyKey(): string {
    return `${this.#host.id}/${firstKey(this.#key)}`
  }

  get signal(): AbortSignal {
    const { signal } = this.#host
    return this.#timeout === undefined ? signal : AbortSignal.any([signal, this.#timeout])
  }
}

function entryOf(key: string, tries: number, ms: number, undo: boolean): Writable<StepEntry> {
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
