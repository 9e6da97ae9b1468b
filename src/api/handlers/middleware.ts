/**
 * Calls a handler through its middleware. The promise of `next()` always settles when the attempt leaves the worker,
 * although the promise of a suspended workflow handler never does. `finally` blocks in middleware therefore always run.
 */

import { awaitHandler, invokeHandler } from '../../adapters/system/call-stack.ts'
import { CarillonError } from '../../errors.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import type { Middleware } from './handler-types.ts'
import { type AnyHandler, decideRetry, startsCompensation } from './inline-executor.ts'
import type { HandlerRun } from './run.ts'
import { rebuildHandlerError } from './run-errors.ts'

/** Validates a list of middleware. Throws INVALID. */
export function checkedMiddleware(list: unknown = []): readonly Middleware[] {
  if (!Array.isArray(list))
    throw invalid('middleware', list, 'an array of functions like [(run, next) => next()]')
  for (const each of list)
    if (typeof each !== 'function') throw invalid('middleware', each, 'a function like (run, next) => next()')
  return [...list]
}

/** Returns a module's `middleware` export. A function without a `next` parameter is a handler with that name. */
export function exportedMiddleware(module: Readonly<Record<string, unknown>>): readonly Middleware[] {
  // The exports of a CommonJS module are properties of its default export.
  const found: unknown = module.middleware ?? Object(module.default).middleware
  const isSingle = typeof found === 'function' && found.length === 2
  return checkedMiddleware(isSingle ? [found] : Array.isArray(found) ? found : [])
}

/** Calls the handler through `list`, whose first element is the outermost. */
export function callThrough(list: readonly Middleware[], handle: AnyHandler, run: HandlerRun): unknown {
  if (list.length === 0) return handle(run)
  const chainEnd = Promise.withResolvers<void>()
  return callChain(list, 0, run, () => callHandler(handle, run, chainEnd.promise)).finally(chainEnd.resolve)
}

async function callChain(
  list: readonly Middleware[],
  index: number,
  run: HandlerRun,
  last: () => Promise<unknown>,
): Promise<unknown> {
  const middleware = list[index]
  if (middleware === undefined) return last()
  let inner: Promise<unknown> | undefined
  let hasInnerFailed = false
  let hasReturned = false
  const next = (): Promise<unknown> => {
    const isAllowed = inner === undefined && !hasReturned
    const promise = isAllowed ? callChain(list, index + 1, run, last) : Promise.reject(misuseError())
    inner ??= promise
    promise.catch(() => {
      hasInnerFailed ||= isAllowed
    })
    return promise
  }
  try {
    const result = await middleware(run, next)
    // Middleware that returns nothing keeps the handler's outcome, unless the middleware has caught the error.
    return result === undefined && !hasInnerFailed ? inner : result
  } catch (error) {
    // Outer middleware reads the decision from `run.isLastAttempt`.
    if (index > 0) await decideRetry(run, error)
    throw error
  } finally {
    hasReturned = true
  }
}

function misuseError(): Error {
  const why = 'Middleware can call next() only once, before it returns. To retry the run, throw an error.'
  return Object.assign(new CarillonError('INVALID', why, { field: 'middleware' }), { retryable: false })
}

/** Settles after the handler and any compensation, or resolves with undefined when the workflow is suspended. */
function callHandler(handle: AnyHandler, run: HandlerRun, chainEnd: Promise<void>): Promise<unknown> {
  const { promise, resolve, reject } = Promise.withResolvers<unknown>()
  let thrown: unknown
  const { onEnd } = run
  run.onEnd = (kind, body) => {
    onEnd?.(kind, body)
    if (kind === 'waiting') resolve(undefined)
    else if (kind === 'fatal') reject(thrown ?? rebuildHandlerError(JSON.parse(body ?? '{}')))
  }
  const deliver = (settle: () => void, endsElsewhere: () => boolean): void => {
    if (run.steps.hasEnded || endsElsewhere()) return
    // A wait that lost a race is still pending, and must not suspend the run while the middleware finishes.
    run.steps.keepBusyUntil(chainEnd)
    settle()
  }
  const returned = (result: unknown): void => {
    if (!run.hasSteps) return resolve(result)
    const { steps } = run
    steps.whenReturned(failed, () =>
      deliver(
        () => resolve(result),
        () => steps.undo() || steps.suspendIfPostponed(),
      ),
    )
  }
  const failed = (error: unknown): void => {
    thrown = error
    const decided = Promise.resolve(decideRetry(run, error))
    if (!run.hasSteps) return void decided.then(() => reject(error))
    run.steps.keepBusyUntil(decided)
    run.steps.whenFailed(() =>
      deliver(
        () => reject(error),
        () => startsCompensation(run, error),
      ),
    )
  }
  try {
    void awaitHandler(invokeHandler(handle, run), returned, failed)
  } catch (error) {
    failed(error)
  }
  return promise
}
