/** Calls a handler in the user's thread, and makes an outcome of what it returns or throws. */

import { AsyncLocalStorage } from 'node:async_hooks'
import { invokeHandler } from '../../adapters/system/call-stack.ts'
import { CarillonError } from '../../errors.ts'
import { lostPart } from '../../model/task/json-value.ts'
import { shownName } from '../../model/task/steps/keys.ts'
import {
  ABORT_TEXT,
  type AbortReason,
  errorText,
  RESULT_BYTES_MAX,
} from '../../model/wire/worker-protocol.ts'
import type { Executor, ExecutorHost, HandlerRun } from './run.ts'
import { EndUnknown, isRetryable, thrownError } from './run-errors.ts'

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
    if (run.message.steps === undefined) this.#enter(run, host)
    else run.steps.prepare(() => this.#enter(run, host))
  }

  #enter(run: HandlerRun, host: ExecutorHost): void {
    const handle = this.#handle
    let result: unknown
    let promise: Promise<unknown> | undefined
    try {
      result = invokeHandler(handle, run)
      promise = promiseOf(result)
    } catch (error) {
      return failed(run, host, error, false)
    }
    if (promise === undefined) return completed(run, host, result, false)
    promise.then(
      value => completed(run, host, value, true),
      (error: unknown) => failed(run, host, error, true),
    )
  }

  abort(run: HandlerRun, reason: AbortReason): void {
    abortRun(run, reason)
  }
}

export function abortRun(run: HandlerRun, reason: AbortReason): void {
  run.abort(new CarillonError('ABORTED', ABORT_TEXT[reason]))
}

/** Ends a run with what its handler returned. */
export function completed(run: HandlerRun, host: ExecutorHost, result: unknown, isAsync: boolean): void {
  if (run.hasSteps && !run.steps.hasEnded) return withSteps(run, host, result)
  let body: string | undefined
  try {
    body = result === undefined ? undefined : resultText(result)
  } catch (error) {
    return host.ended(run, 'fatal', errorText(thrownError(error)), isAsync)
  }
  if (body !== undefined && typeof result === 'object') tellLost(run, result, body)
  host.ended(run, 'completed', body, isAsync)
}

/** The work is done, and who looks for its result has to find out why a part is missing. */
function tellLost(run: HandlerRun, result: unknown, text: string): void {
  const lost = lostPart(result, text)
  if (lost !== undefined)
    run.log(
      'carillon: Results are stored as JSON, which cannot represent result%s (%s).',
      lost.path,
      lost.found,
    )
}

/** A handler ends once its steps have, and as it should only if it has asked for all that it did before. */
function withSteps(run: HandlerRun, host: ExecutorHost, result: unknown): void {
  const { steps } = run
  steps.whenIdle(() => {
    if (steps.hasEnded || steps.undo() || steps.leaveIfPostponed()) return
    const forgotten = steps.forgotten()
    if (forgotten.length === 0) {
      steps.complete()
      return completed(run, host, result, true)
    }
    // Released programs count on an end where no attempt is left.
    if (run.message.isLast !== true) return steps.holdAtEnd(forgotten)
    const names = forgotten.map(entry => `"${shownName(entry)}"`).join(', ')
    const why = `The handler returned without calling ${names}, which this run completed earlier. Restore the missing steps and retry the run, or retry with ignoreStepChanges.`
    const error = new CarillonError('STEPS_CHANGED', why)
    steps.fail(error)
    host.ended(run, 'failed', errorText(thrownError(error)), true)
  })
}

/** Ends a run with what its handler threw. */
export function failed(run: HandlerRun, host: ExecutorHost, error: unknown, isAsync: boolean): void {
  if (run.hasSteps && !run.steps.hasEnded) {
    const { steps } = run
    return steps.whenFailed(() => {
      const isLast = run.message.isLast === true || !isRetryable(error)
      if (steps.hasEnded || steps.undo(isLast ? errorText(thrownError(error)) : undefined)) return
      steps.fail(error)
      failed(run, host, error, isAsync)
    })
  }
  if (EndUnknown.is(error)) return host.ended(run, 'lost', error.message, isAsync)
  host.ended(run, isRetryable(error) ? 'failed' : 'fatal', errorText(thrownError(error)), isAsync)
}

/** Anything with a `then` may call back twice, or throw: a promise around it does not. */
function promiseOf(result: unknown): Promise<unknown> | undefined {
  if (result instanceof Promise) return result
  const isObject = (typeof result === 'object' && result !== null) || typeof result === 'function'
  const isThenable = isObject && typeof (result as { then?: unknown }).then === 'function'
  return isThenable ? Promise.resolve(result) : undefined
}

/** Throws INVALID. */
export function resultText(result: unknown): string | undefined {
  let text: string | undefined
  try {
    text = JSON.stringify(result)
  } catch (cause) {
    const why = cause instanceof Error ? cause.message : String(cause)
    throw new CarillonError(
      'INVALID',
      `The handler completed, but its result cannot be stored as JSON: ${why}`,
      { cause, field: 'result' },
    )
  }
  if (text === undefined) {
    throw new CarillonError(
      'INVALID',
      `The handler completed, but its result is a ${typeof result}, which cannot be stored. Return a JSON value.`,
      { field: 'result' },
    )
  }
  const bytes = text.length > RESULT_BYTES_MAX / 3 ? Buffer.byteLength(text) : text.length
  if (bytes > RESULT_BYTES_MAX) {
    throw new CarillonError(
      'INVALID',
      `The handler completed, but its result is ${bytes} bytes as JSON, which exceeds the limit of ${RESULT_BYTES_MAX}. Store large data elsewhere and return a reference to it.`,
      { field: 'result' },
    )
  }
  return text
}

const METHODS = ['log', 'info', 'warn', 'error', 'debug'] as const

let runs: AsyncLocalStorage<HandlerRun> | undefined

/**
 * The handler, with what it writes to the console kept as lines of its run; it is printed all the same. A line belongs
 * to the run in whose asynchronous context it is written, so runs that go on at the same time keep theirs apart.
 */
export function withConsole(handle: AnyHandler): AnyHandler {
  runs ??= watchConsole()
  const storage = runs
  return run => storage.run(run, handle, run)
}

/** Only programs that capture have a changed console. */
function watchConsole(): AsyncLocalStorage<HandlerRun> {
  const storage = new AsyncLocalStorage<HandlerRun>()
  for (const method of METHODS) {
    const print = console[method]
    console[method] = (...values: unknown[]): void => {
      storage.getStore()?.log(...values)
      print.apply(console, values)
    }
  }
  return storage
}
