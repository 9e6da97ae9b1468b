/**
 * The types and options of workflow steps, and the interfaces shared by the workflow modules.
 *
 * A waiting run is suspended, and its handler is later invoked again from the start. Recorded steps return their stored
 * results during this replay, so only code outside of steps executes again.
 */

import type { CallPermit } from '../../lib/retry-permit.ts'
import { parseCallLimit } from '../../model/task/controls/limits.ts'
import type { ChildOrigin } from '../../model/task/definition.ts'
import { checkStepName } from '../../model/task/options/invalid-input.ts'
import { checkStepShape, parseRetry, type TaskOptions } from '../../model/task/options/options.ts'
import { invalid } from '../../model/task/options/schema.ts'
import type { RetryPolicy } from '../../model/task/policy/retry.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import type { Instant } from '../../model/task/schedule/instant.ts'
import type { Timer } from '../../ports/clock.ts'
import { checkedCallOptions } from '../calls/call-options.ts'
import type { CallLimit } from '../limits/permits.ts'
import type { OutcomeSequencer } from './turns.ts'

export { checkStepName }

/** A step with `undo` that has completed too late to be stored with its attempt. */
export interface TimedOutStep {
  readonly name: string
  /** An attempt is `abandoned` if no engine has resumed it after a lost connection. */
  readonly cause: 'timeout' | 'abandoned'
  /** The step message with the result. */
  readonly message: Uint8Array
  /** Calls the step's `undo` function once. */
  undo(tries: number): Promise<unknown>
}

/** The argument of a step function. */
export interface StepContext {
  /**
   * A key that is unique to this step and the same for all its attempts. Pass the key to external services,
   * so that a retry does not repeat a side effect.
   */
  readonly idempotencyKey: string
  /** The step's attempt number, starting at 1. */
  readonly attempt: number
  /** Aborts when the step times out or `run.signal` aborts. */
  readonly signal: AbortSignal
}

/**
 * The type of a step result after a round trip through JSON. For example, `Date` becomes `string`. A part that JSON
 * cannot represent, such as a `Map` or a `Response`, becomes {@link NotJson}.
 */
export type KeptResult<T> = T extends { toJSON(): infer Json }
  ? Json
  : T extends readonly unknown[]
    ? KeptList<T>
    : T extends string | number | boolean
      ? T
      : T extends Opaque
        ? NotJson<T>
        : T extends object
          ? [T, keyof Error] extends [Error, keyof T]
            ? NotJson<T>
            : { [Key in keyof T]: KeptResult<T[Key]> }
          : T

/**
 * Marks a part of a step's result that JSON cannot represent. Such a step fails its run, except that the methods of a
 * class are only omitted. Return the data that you need instead, such as `[...set]` or `response.status`.
 */
export interface NotJson<T> {
  /** The type that the step function returned. This property does not exist at runtime. */
  readonly 'cannot be stored as JSON': T
}

/** The types that keep their data outside public fields, such as collections, promises, responses and files. */
type Opaque =
  | bigint
  | symbol
  | ((...args: never[]) => unknown)
  | RegExp
  | Iterable<unknown>
  | AsyncIterable<unknown>
  | { readonly [Symbol.toStringTag]: string }
  | { arrayBuffer(): unknown }

/** An array item without a value is stored as null. */
type KeptItem<T> = 0 extends 1 & T ? T : T extends ReturnType<() => void> ? null : KeptResult<T>

/**
 * The type of an array or tuple after a round trip through JSON. For example, `Date[]` becomes `string[]`.
 * Arrays are handled separately from tuples so that recursive types compile.
 */
type KeptList<T extends readonly unknown[]> = number extends T['length']
  ? T extends unknown[]
    ? Array<KeptItem<T[number]>>
    : ReadonlyArray<KeptItem<T[number]>>
  : { [Key in keyof T]: KeptItem<T[Key]> }

/**
 * A helper type that lets `run.step()` return the JSON form of `T` when storing the result changes its type,
 * as when a `Date` becomes a string.
 */
export type IfChanged<T> = 0 extends 1 & T ? [never] : [T] extends [KeptResult<T>] ? [never] : []

/** Options for changing a workflow's code while some of its runs are unfinished. */
export interface DeployOptions {
  /**
   * The previous name, or names, of a renamed step, sleep or wait. A run that stored a result under a
   * previous name reuses that result instead of executing the call again.
   */
  readonly was?: string | readonly string[] | undefined
  /**
   * Set to `true` when you add this step, sleep or wait to the code of a workflow that has unfinished runs.
   * Carillon then treats the call as new, and not as an existing call that you renamed. The new call executes
   * even in runs that had already passed this point.
   * @default false
   */
  readonly added?: boolean | undefined
}

/** Options for `run.step()`. */
export interface StepOptions<T> extends DeployOptions {
  /**
   * The step's retry policy, in the same format as a task's `retry` option. It replaces the run's policy, so an
   * uncaught failure of the last try fails the run permanently. With `false`, the step has one try.
   * @default One try in each attempt of the run.
   */
  readonly retry?: TaskOptions['retry']
  /**
   * The time limit for each attempt of the step, in milliseconds or as a string such as `'30s'`, up to 24
   * days. A slower attempt fails with `TIMEOUT`.
   * @default No limit.
   */
  readonly timeout?: string | number | undefined
  /**
   * A compensation function that reverses the step if the run later fails permanently or is cancelled. The
   * function receives the step's result. Compensations execute in reverse order. A compensation that fails
   * three times is retried in the background for about a day.
   */
  readonly undo?: ((result: T, context: StepContext) => unknown) | undefined
  /**
   * Executes the step even after the run is cancelled. Use this option for clean-up steps in a `finally`
   * block. In a cancelled run, other new steps throw the cancellation error.
   * @default false
   */
  readonly always?: boolean | undefined
  /**
   * The name of a limit from which each attempt of the step takes a permit. The step's `timeout` starts after
   * the wait. A step that returns a stored result takes no permit.
   */
  readonly limit?: string | undefined
  /**
   * How much of the rate of `limit` each attempt uses, as a whole number.
   * @default 1
   */
  readonly cost?: number | undefined
}

/** Options for `run.sleep()` and `run.sleepUntil()`. */
export interface SleepOptions extends Pick<DeployOptions, 'was'> {
  /**
   * A name that identifies this call within the run. Unnamed calls are identified by their order, which can
   * shift when you edit the handler. Set a name if you may deploy new code while a run is unfinished.
   */
  readonly name?: string | undefined
}

/** Options for `run.waitFor()`. */
export interface WaitOptions extends SleepOptions, DeployOptions {
  /**
   * How long to wait before throwing `TIMEOUT`, in milliseconds or as a string such as `'7d'`.
   * @default No limit.
   */
  readonly timeout?: string | number | undefined
  /**
   * The time at which `run.waitFor()` throws `TIMEOUT` if no message has arrived: a `Date`, epoch
   * milliseconds, or an ISO 8601 string with an offset. Cannot be combined with `timeout`.
   */
  readonly deadline?: Instant | undefined
}

/** Options for `run.all()`. */
export interface ChildrenOptions extends Pick<SleepOptions, 'name'>, Pick<DeployOptions, 'added'> {
  /**
   * How to handle failed child tasks.
   * - `'all'`: wait for every child, then throw `RUN_FAILED` if any child failed.
   * - `'first-failure'`: throw as soon as one child fails, and cancel the other children.
   * - `'settled'`: wait for every child and return the outcomes, like `Promise.allSettled()`.
   * @default 'all'
   */
  readonly until?: 'all' | 'first-failure' | 'settled' | undefined
  /**
   * Lets the child tasks continue if the parent run is cancelled or finishes first. Otherwise the children
   * are cancelled.
   * @default false
   */
  readonly detached?: boolean | undefined
  /**
   * The maximum number of these children that are active at a time. The children start in the order of the list. A child
   * keeps its place while it sleeps or waits for a retry. Default: no limit.
   */
  readonly concurrency?: number | undefined
}

export interface DeployHints {
  /** The call's previous names. */
  readonly was: readonly string[]
  readonly added: boolean
}

export interface StepPlan extends DeployHints {
  readonly always: boolean
  readonly limit?: CallLimit | undefined
  readonly retry: RetryPolicy
  readonly hasOwnRetry?: boolean
  /** 0 means no timeout. */
  readonly timeoutMs: number
  readonly undo: ((result: never, context: StepContext) => unknown) | undefined
}

const TIMEOUT_MS_MAX = 2_147_483_647
const NO_RETRY = parseRetry(false, 'retry')
export const DEFAULT_STEP_PLAN: StepPlan = {
  retry: NO_RETRY,
  timeoutMs: 0,
  undo: undefined,
  always: false,
  was: [],
  added: false,
}

/**
 * Parses the step options that are needed even when a stored result is replayed. `withRetryAndTimeout` adds the options
 * that matter only when the step executes.
 */
export function parseStepOptions<T>(options: StepOptions<T> | undefined): StepPlan {
  if (options === undefined) return DEFAULT_STEP_PLAN
  const checked = checkedCallOptions(options, [
    'retry',
    'timeout',
    'undo',
    'always',
    'was',
    'added',
    'limit',
    'cost',
  ])
  const { undo, always, limit, cost } = checked
  if (undo !== undefined && typeof undo !== 'function') throw invalid('undo', undo, 'a function')
  return {
    retry: NO_RETRY,
    timeoutMs: 0,
    undo: undo as StepPlan['undo'],
    always: parseBooleanOption(always, 'always'),
    limit: (limit ?? cost) === undefined ? undefined : parseCallLimit(limit, cost),
    ...parseDeployHints(checked),
  }
}

/**
 * Validates and adds the `retry` and `timeout` options of a step that is about to execute. Replayed steps skip this,
 * because a value such as `deadline - Date.now()` may have become negative.
 */
export function withRetryAndTimeout<T>(plan: StepPlan, options: StepOptions<T> | undefined): StepPlan {
  const retry = options?.retry
  const timeout = options?.timeout
  if (retry === undefined && timeout === undefined) return plan
  checkStepShape({ retry, timeout })
  const timeoutMs = timeout === undefined ? 0 : parseDuration(timeout, 'timeout')
  if (timeout !== undefined && (timeoutMs < 1 || timeoutMs > TIMEOUT_MS_MAX))
    throw invalid('timeout', timeout, 'a duration from 1 ms to 24 days')
  if (retry === undefined) return { ...plan, timeoutMs }
  return { ...plan, retry: parseRetry(retry, 'retry'), hasOwnRetry: true, timeoutMs }
}

export function parseDeployHints({ was = [], added }: DeployOptions): DeployHints {
  const names = (Array.isArray(was) ? was : [was]).map(name => checkStepName(name, 'was'))
  return { was: names, added: parseBooleanOption(added, 'added') }
}

function parseBooleanOption(value: unknown, field: string): boolean {
  if (value !== undefined && typeof value !== 'boolean') throw invalid(field, value, 'true or false')
  return value === true
}

// --- Internal interfaces

/** The services that the workflow code needs from the run and its worker. */
export interface StepsHost {
  /** True if no retries were left when the attempt started. */
  readonly startedAsLast?: boolean
  readonly id: string
  readonly signal: AbortSignal
  readonly attempt: number
  /** True if the attempt's start was committed before the handler was called, as for an exactly-once task. */
  readonly isClaimed: boolean
  readonly handlerVersion: number
  /** A hash of the handler and the payload. Invocations with the same hash are expected to make the same calls. */
  readonly fingerprint: string
  /** The handler's source code. */
  readonly source: string
  /** Identifies the handler's registration. It changes when the handler is replaced or the process restarts. */
  readonly edition: string
  /** True in a replay check, which replays recorded steps but starts nothing new. */
  readonly isReplayCheck: boolean
  /** When the run was due, epoch ms. */
  readonly scheduledAt: number
  /** The latest progress of this invocation, as JSON. */
  readonly progress: string | undefined
  reportProgress(value: unknown): void
  /**
   * Returns whether the run must stop before its next step and continue in another process, as during a shutdown.
   * `isRequested` is true if the node that owns the task has asked for that.
   */
  handsOver(isRequested: boolean): boolean
  /** Writes to the logs of the run and of the node. */
  warn(text: string): void
  now(): number
  /** Returns a uniformly distributed number in [0, 1). */
  random(): number
  defer(callback: () => void): void
  setTimer(ms: number, callback: () => void): Timer
  /** Waits for the permit of a step's attempt. See `Permits.forStep`. */
  stepPermit?(limit: CallLimit | undefined, isFirst: boolean): Promise<CallPermit | undefined> | undefined
  /** Waits for the permit of a repeated request in the current step. */
  retryPermit?(signal: AbortSignal): Promise<CallPermit | undefined> | undefined
  /** Reports a 429 response in the current step. */
  tooManyRequests?(retryAfterMs: number | undefined): void
  /** Like `HandlerRun.backOffAfter`, but also returns the remaining pause if the step has received a 429 response. */
  backOffAfter?(error: unknown, step?: Pick<StepPlan, 'limit'>): number | undefined
  /** Sends an encoded step update to the engine. */
  sendSteps(bytes: Uint8Array): void
  /** Reports a step to the task's owner, even after the attempt has ended. */
  reportTimedOutStep?(step: TimedOutStep): void
  /** Encodes a child task. `child` is its key in the parent run. */
  child(task: TaskOptions, id: string, child: string, origin: ChildOrigin): Uint8Array
  /** Aborts `run.signal` during the cleanup of a cancelled run. The steps' signals are not aborted. */
  cancel(reason: Error): void
  /** Suspends the run and frees its worker slot. */
  suspend(): void
  /** Ends the attempt after its compensations. `isRetryable` is true if a cleanup task has compensations left. */
  failed(error: string, isRetryable: boolean): void
}

export interface StepsAttempt {
  readonly turns: OutcomeSequencer
  /** True once this invocation has finished or been suspended. */
  readonly hasEnded: boolean
  /** True while a step is in flight or a result is about to be delivered. A busy handler is not suspended. */
  readonly isBusy: boolean
  /** Increments the count of operations that keep the attempt busy. */
  beginWork(): void
  /** Decrements the count of operations that keep the attempt busy. */
  endWork(): void
  /** If the attempt was aborted, returns a promise that never settles, to use instead of starting a step. */
  blockIfAborted(): Promise<never> | undefined
  /** Resolves once all buffered entries and these follow-up tasks are committed. */
  commit(followUps?: readonly Uint8Array[]): Promise<void>
  /** Calls back once no step is in flight. */
  whenIdle(done: () => void): void
  /** Ends this invocation. Further workflow calls have no effect. */
  end(): void
  /** Ends this invocation and frees the worker slot, so that the run can resume later. */
  suspend(): void
}

/** Returned to a suspended handler, so that its code never continues. */
export const NEVER_SETTLES = new Promise<never>(() => undefined)
