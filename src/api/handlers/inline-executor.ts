/** Calls a handler in the current thread, and converts its return value or exception into a run outcome. */

import { AsyncLocalStorage } from 'node:async_hooks'
import { awaitHandler, invokeHandler } from '../../adapters/system/call-stack.ts'
import { trackRun } from '../../adapters/watchdog/current-run.ts'
import { CarillonError } from '../../errors.ts'
import { serializeReturned } from '../../model/task/json-value.ts'
import { resultErrorText } from '../../model/task/run-result.ts'
import { stepDisplayName } from '../../model/task/steps/keys.ts'
import type { RetryHint } from '../../model/wire/retry-hint.ts'
import {
  ABORT_TEXT,
  type AbortReason,
  errorText,
  RESULT_BYTES_MAX,
} from '../../model/wire/worker-protocol.ts'
import type { Executor, ExecutorHost, HandlerRun } from './run.ts'
import { isRetryable, OutcomeUnknownError, serializeThrown } from './run-errors.ts'

export type AnyHandler = (run: HandlerRun) => unknown

export class InlineExecutor implements Executor {
  readonly source: string
  readonly #handle: AnyHandler

  constructor(handle: AnyHandler, source = '') {
    this.#handle = handle
    this.source = source
  }

  start(run: HandlerRun, host: ExecutorHost): void {
    host.started(run)
    if (run.message.steps === undefined) this.#invoke(run, host)
    else run.steps.prepare(() => this.#invoke(run, host))
  }

  #invoke(run: HandlerRun, host: ExecutorHost): void {
    const handle = this.#handle
    let result: unknown
    let promise: Promise<unknown> | undefined
    try {
      result = trackRun(run, () => invokeHandler(handle, run))
      promise = promiseOf(result)
    } catch (error) {
      return failAttempt(run, host, error, false)
    }
    if (promise === undefined) return completeAttempt(run, host, result, false)
    void awaitHandler(
      promise,
      value => completeAttempt(run, host, value, true),
      (error: unknown) => failAttempt(run, host, error, true),
    )
  }

  abort(run: HandlerRun, reason: AbortReason): void {
    abortRun(run, reason)
  }
}

export function abortRun(run: HandlerRun, reason: AbortReason): void {
  run.abort(new CarillonError('ABORTED', ABORT_TEXT[reason]))
}

/** Finishes an attempt with the handler's return value. */
export function completeAttempt(
  run: HandlerRun,
  host: ExecutorHost,
  result: unknown,
  isAsync: boolean,
): void {
  if (isGenerator(result)) return failAttempt(run, host, generatorError(), isAsync)
  if (run.hasSteps && !run.steps.hasEnded) return completeWorkflow(run, host, result)
  host.ended(run, 'completed', serializeResult(result), isAsync)
}

/** The body of a generator function runs only if its result is iterated, so such a handler has done no work. */
function isGenerator(result: unknown): boolean {
  try {
    return (
      typeof result === 'object' &&
      result !== null &&
      GENERATOR_TAGS.includes(Reflect.get(result, Symbol.toStringTag))
    )
  } catch {
    // The result is a proxy that throws.
    return false
  }
}

const GENERATOR_TAGS: readonly unknown[] = ['Generator', 'AsyncGenerator']

function generatorError(): CarillonError {
  const why = 'The handler is a generator function, so its code did not run. Use a plain or async function.'
  return Object.assign(new CarillonError('INVALID', why), { retryable: false })
}

/**
 * Finishes a workflow once its steps have settled. The run completes only if the handler replayed all recorded steps.
 */
function completeWorkflow(run: HandlerRun, host: ExecutorHost, result: unknown): void {
  const { steps } = run
  const failed = (error: unknown): void => failAttempt(run, host, error, true)
  steps.whenReturned(failed, () => {
    if (steps.hasEnded || steps.undo() || steps.suspendIfPostponed()) return
    const forgotten = steps.missingSteps()
    if (forgotten.length === 0) {
      steps.complete()
      return completeAttempt(run, host, result, true)
    }
    // The handler returned without calling some recorded steps, so its code has changed. Block the run until the code
    // is fixed. On the last attempt, fail the run instead, as earlier releases did.
    if (run.message.isLast !== true || steps.hasRenewedAttempts) return steps.holdAtEnd(forgotten)
    const names = forgotten.map(entry => `"${stepDisplayName(entry)}"`).join(', ')
    const why = `The handler returned without calling ${names}, which this run completed earlier. Restore the missing steps and retry the run, or retry with ignoreStepChanges.`
    const error = new CarillonError('STEPS_CHANGED', why)
    steps.fail(error, true)
    host.ended(run, 'failed', errorText(serializeThrown(error)), true)
  })
}

/** Finishes an attempt with the error that the handler threw. */
export function failAttempt(run: HandlerRun, host: ExecutorHost, error: unknown, isAsync: boolean): void {
  run.backOffAfter(error)
  const retry = decideRetry(run, error)
  if (!(retry instanceof Promise)) return endFailedAttempt(run, host, error, isAsync, retry)
  const ended = retry.then(decided => endFailedAttempt(run, host, error, true, decided))
  if (run.hasSteps) run.steps.keepBusyUntil(ended)
}

/**
 * Decides how to retry after an error, or returns false if the failure is permanent. The decision is stored on the run,
 * so that middleware sees it in `isLastAttempt` and the `backoff` function is called once per error.
 */
export function decideRetry(run: HandlerRun, error: unknown): RetryHint | false | Promise<RetryHint | false> {
  if (run.failure !== undefined && run.failure.error === error && isRetryable(error)) return run.failure.retry
  run.failure = undefined
  const decide = (retry: RetryHint | false): RetryHint | false => {
    run.failure = { error, retry }
    return retry
  }
  // The handler may have wrapped a call's non-retryable error in its own.
  if (run.hasSteps && run.steps.wouldRepeatFinalCall(error)) return decide(false)
  const pauseMs = run.pauseMsAfter(error)
  if (pauseMs !== undefined) return decide({ pauseMs })
  const { backoff } = run.handler
  if (backoff === undefined || run.isLastAttempt || run.attemptSignal.aborted || !isRetryable(error))
    return decide(isRetryable(error) && {})
  const attempt = Math.max(1, run.attempt - (Number(run.message.earlierAttempts) || 0))
  return backoff(attempt, error).then(
    delayMs => decide(delayMs !== false && { delayMs }),
    (cause: unknown) => {
      run.log(
        'carillon: The backoff function failed, so the retry option applies: %s',
        serializeThrown(cause).message,
      )
      return decide({})
    },
  )
}

/** `retry` is false if the failure is permanent. */
function endFailedAttempt(
  run: HandlerRun,
  host: ExecutorHost,
  error: unknown,
  isAsync: boolean,
  retry: RetryHint | false,
): void {
  if (run.hasSteps && !run.steps.hasEnded) {
    const { steps } = run
    return steps.whenFailed(() => {
      if (steps.hasEnded || startsCompensation(run, error)) return
      steps.fail(error, retry === false || run.isLastAttempt)
      endFailedAttempt(run, host, error, isAsync, retry)
    })
  }
  if (OutcomeUnknownError.is(error)) return host.ended(run, 'lost', error.message, isAsync)
  host.ended(
    run,
    retry === false ? 'fatal' : 'failed',
    errorText({ ...retry, ...serializeThrown(error) }),
    isAsync,
  )
}

/** Starts or resumes compensation if the workflow's failure is final. Returns false if no compensation runs. */
export function startsCompensation(run: HandlerRun, error: unknown): boolean {
  // A rate limit can interrupt a replay before it has registered the compensations. The next replay executes them.
  return run.isLastAttempt && run.steps.undo(errorText(serializeThrown(error)))
}

/**
 * Wraps a thenable in a native promise, because a thenable may call back twice or throw. Returns undefined for other
 * values.
 */
function promiseOf(result: unknown): Promise<unknown> | undefined {
  if (result instanceof Promise) return result
  const isObject = (typeof result === 'object' && result !== null) || typeof result === 'function'
  const isThenable = isObject && typeof (result as { then?: unknown }).then === 'function'
  return isThenable ? Promise.resolve(result) : undefined
}

/** Returns the JSON of a result, or the reason why the result cannot be stored (run-result.ts). */
export function serializeResult(result: unknown): string | undefined {
  if (result === undefined) return undefined
  try {
    return serializeReturned(result, RESULT_BYTES_MAX)
  } catch (error) {
    return resultErrorText((error as CarillonError).message)
  }
}

const CAPTURED_CONSOLE_METHODS = ['log', 'info', 'warn', 'error', 'debug'] as const

let currentRunStorage: AsyncLocalStorage<HandlerRun> | undefined

/**
 * Wraps a handler so that its console output is also written to the run's log. AsyncLocalStorage attributes each line
 * to the correct run when runs are concurrent.
 */
export function withConsoleCapture(handle: AnyHandler): AnyHandler {
  currentRunStorage ??= patchConsole()
  const storage = currentRunStorage
  return run => storage.run(run, handle, run)
}

/** Patches the console methods. This happens only if a handler uses `capture`. */
function patchConsole(): AsyncLocalStorage<HandlerRun> {
  const storage = new AsyncLocalStorage<HandlerRun>()
  for (const method of CAPTURED_CONSOLE_METHODS) {
    const print = console[method]
    console[method] = (...values: unknown[]): void => {
      storage.getStore()?.log(...values)
      print.apply(console, values)
    }
  }
  return storage
}
