/**
 * What a handler does in steps: their types, and what their options mean.
 *
 * A run that waits leaves its handler, which is entered again from its beginning later. Kept steps give their results at once then, so it
 * comes to where it was. Only what stands outside of steps is done again.
 */

import type { Timer } from '../../ports/clock.ts'
import type { FailedChild } from '../../task/definition.ts'
import { checkStepName } from '../../task/options/invalid-input.ts'
import { checkStepShape, retryOf, type TaskOptions } from '../../task/options/options.ts'
import { invalid } from '../../task/options/schema.ts'
import type { RetryPolicy } from '../../task/retry.ts'
import { parseDuration } from '../../task/schedule/duration.ts'
import type { Instant } from '../../task/schedule/instant.ts'
import { optionsOf } from '../call-options.ts'
import type { Turns } from './turns.ts'

export { checkStepName }

/** What a step gets. */
export interface StepContext {
  /** The same for each try of this step: give it to whatever must not happen twice. */
  readonly idempotencyKey: string
  /** 1 for the first try. */
  readonly attempt: number
  /** Aborts at the step's timeout, and with `run.signal`. */
  readonly signal: AbortSignal
}

/** A result as it is kept, and as a step gives it, the first time too: a `Date` is a text. */
export type KeptResult<T> = T extends { toJSON(): infer Json }
  ? Json
  : T extends readonly unknown[]
    ? KeptList<T>
    : T extends object
      ? { [Key in keyof T]: KeptResult<T[Key]> }
      : T

/** A mapped array is resolved at once, which never ends for a type that holds itself, as those of JSON do. */
type KeptList<T extends readonly unknown[]> = number extends T['length']
  ? T extends unknown[]
    ? Array<KeptResult<T[number]>>
    : ReadonlyArray<KeptResult<T[number]>>
  : { [Key in keyof T]: KeptResult<T[Key]> }

/** No arguments, if JSON makes something else of a T. Of a type that is not known yet, as in a generic function, it is not taken so. */
export type IfChanged<T> = 0 extends 1 & T ? [never] : [T] extends [KeptResult<T>] ? [never] : []

/** For a deploy that changes a handler under its open runs. */
export interface DeployOptions {
  /** Its former name, or names: a run that has kept it under one of these gets that result. */
  readonly was?: string | readonly string[] | undefined
  /** It is no former one by another name: it begins also in runs that have kept others which the handler has not come to yet. */
  readonly added?: boolean | undefined
}

export interface StepOptions<T> extends DeployOptions {
  /** As `retry` of a task. Default: one attempt; its error is thrown where the step stands. */
  readonly retry?: TaskOptions['retry']
  readonly timeout?: string | number | undefined
  /** Takes the step back if the run fails for good, or is cancelled: those that were done last come first. It gets the step's result. */
  readonly undo?: ((result: T, context: StepContext) => unknown) | undefined
  /** It is done in the clean-up of a cancelled run, too: for a step in `finally`. Others throw the reason of the cancel there. */
  readonly always?: boolean | undefined
}

export interface SleepOptions extends Pick<DeployOptions, 'was'> {
  /** By which the run knows it again, if its handler changes. Default: its number among those without a name. */
  readonly name?: string | undefined
}

export interface WaitOptions extends SleepOptions, DeployOptions {
  /** After that the wait throws TIMEOUT. Default: it waits for ever. */
  readonly timeout?: string | number | undefined
  /** The time at which the wait throws TIMEOUT: a `Date`, epoch milliseconds, or an ISO 8601 string with an offset. Excludes `timeout`. */
  readonly deadline?: Instant | undefined
}

export interface ChildrenOptions extends Pick<SleepOptions, 'name'>, Pick<DeployOptions, 'added'> {
  /**
   * `all` (default): waits for all, and throws RUN_FAILED if any has failed. `first-failure`: throws as soon as one has, and cancels the
   * others. `settled`: waits for all, and resolves with what `Promise.allSettled` would.
   */
  readonly until?: 'all' | 'first-failure' | 'settled' | undefined
  /** The children go on if the run is cancelled, or ends before them. Default: they are cancelled. */
  readonly detached?: boolean | undefined
}

export interface Change {
  readonly was: readonly string[]
  readonly added: boolean
}

export interface StepPlan extends Change {
  readonly always: boolean
  readonly retry: RetryPolicy
  /** 0: none. */
  readonly timeoutMs: number
  readonly undo: ((result: never, context: StepContext) => unknown) | undefined
}

const TIMEOUT_MS_MAX = 2_147_483_647
const ONCE = retryOf(false, 'retry')
export const PLAIN: StepPlan = {
  retry: ONCE,
  timeoutMs: 0,
  undo: undefined,
  always: false,
  was: [],
  added: false,
}

/** The options that also apply to a stored step. `withLimits` adds the others. */
export function planOf<T>(options: StepOptions<T> | undefined): StepPlan {
  if (options === undefined) return PLAIN
  const checked = optionsOf(options, ['retry', 'timeout', 'undo', 'always', 'was', 'added'])
  const { undo, always } = checked
  if (undo !== undefined && typeof undo !== 'function') throw invalid('undo', undo, 'a function')
  return {
    retry: ONCE,
    timeoutMs: 0,
    undo: undo as StepPlan['undo'],
    always: flagOf(always, 'always'),
    ...changeOf(checked),
  }
}

/** Validates `retry` and `timeout` of a step that is about to execute. Values computed from the clock may be invalid on replay. */
export function withLimits<T>(plan: StepPlan, options: StepOptions<T> | undefined): StepPlan {
  const retry = options?.retry
  const timeout = options?.timeout
  if (retry === undefined && timeout === undefined) return plan
  checkStepShape({ retry, timeout })
  const timeoutMs = timeout === undefined ? 0 : parseDuration(timeout, 'timeout')
  if (timeout !== undefined && (timeoutMs < 1 || timeoutMs > TIMEOUT_MS_MAX))
    throw invalid('timeout', timeout, 'a duration from 1 ms to 24 days')
  return { ...plan, retry: retry === undefined ? ONCE : retryOf(retry, 'retry'), timeoutMs }
}

export function changeOf({ was = [], added }: DeployOptions): Change {
  const names = (Array.isArray(was) ? was : [was]).map(name => checkStepName(name, 'was'))
  return { was: names, added: flagOf(added, 'added') }
}

function flagOf(value: unknown, field: string): boolean {
  if (value !== undefined && typeof value !== 'boolean') throw invalid(field, value, 'true or false')
  return value === true
}

// --- What the steps of an attempt need of its run, and what its parts need of the attempt.

/** The run and its worker, as its steps use them. */
export interface StepsHost {
  readonly id: string
  readonly signal: AbortSignal
  readonly handlerVersion: number
  /** Which handler this is, and with which payload: the same only for who asks for the same. */
  readonly askedBy: string
  /** The text of the handler. */
  readonly source: string
  /** Names the handler as this process has it now: one that replaces it, here or by a new start, has another. */
  readonly edition: string
  /** The handler is only tried with what is kept: nothing begins. */
  readonly isRehearsal: boolean
  /** When the run was due, epoch ms. */
  readonly scheduledAt: number
  /** The latest progress of this invocation, as JSON. */
  readonly progress: string | undefined
  /** Whether the run must stop before its next step. `isRequested` is true if the task's owner has asked for that. */
  handsOver(isRequested: boolean): boolean
  /** Writes to the logs of the run and of the node. */
  warn(text: string): void
  now(): number
  /** Uniform in [0, 1). */
  random(): number
  defer(callback: () => void): void
  setTimer(ms: number, callback: () => void): Timer
  /** Sends what the steps have to say (wire/steps). */
  say(bytes: Uint8Array): void
  /** The definition of a child task with that id; `child` names it in the step that waits; `again`: the failed child that it retries. */
  child(task: TaskOptions, id: string, child: string, again?: FailedChild): Uint8Array
  /** Aborts the signal that the handler sees, in the clean-up of a cancelled run. That of its steps stays as it is. */
  cancel(reason: Error): void
  /** The handler waits: the run leaves its worker. */
  leave(): void
  /** The run has failed for good, and its steps are undone. */
  failed(error: string): void
}

export interface StepsAttempt {
  readonly turns: Turns
  /** Nothing more comes of the handler. */
  readonly hasEnded: boolean
  /** A step is under way, or a result is about to be given: the handler is not left. */
  readonly isBusy: boolean
  /** One more is. */
  began(): void
  /** It no longer is. */
  ended(): void
  /** What a handler awaits in place of a further try, if the attempt no longer counts. */
  refusal(): Promise<never> | undefined
  /** Resolves once all that was noted is committed, and these tasks with it. */
  keep(followUps?: readonly Uint8Array[]): Promise<void>
  /** Calls back once no step is under way. */
  whenIdle(done: () => void): void
  /** Nothing more comes of the handler. */
  end(): void
  /** The same, and the run leaves its worker. */
  leave(): void
}

/** What a handler that was left awaits. */
export const NOTHING = new Promise<never>(() => undefined)
