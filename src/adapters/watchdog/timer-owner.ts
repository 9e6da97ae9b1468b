/**
 * Decides whether a timer callback works for the run that started the timer. The callback has the run's context, but a
 * shared timer keeps that context while it works for other code.
 *
 * The callback must call the interrupted code by name, which rules out a queue of other code's functions. In addition,
 * the callback must be written inside the handler, or the run must be the only code that awaits the callback.
 */

import { executionAsyncResource } from 'node:async_hooks'
import { microtask } from '../../lib/time/microtask.ts'
import type { CallStack } from '../system/call-stack.ts'
import { currentTag, forkTag, type RunTag, type TrackedRun } from './current-run.ts'
import { observePromiseCallbacks } from './promise-checkpoints.ts'

/** Collects the promise callbacks that one call of a timer callback makes runnable. */
interface Observation {
  readonly id: number
  readonly tag: RunTag | undefined
  /** The context of the timer callback's own promises, which do not show that the run has waited. */
  fork: RunTag | undefined
  resumesRun: boolean
  resumesOthers: boolean
}

const { nextTick } = process

export class TimerOwners {
  #observation: Observation | undefined
  #nextId = 0
  #awaited: number[] = []

  /**
   * Returns true if the executing callback belongs to the run, and false if that is unknown. A number means that the
   * callback belongs to the run if `takeAwaited()` returns that number later. `callers` is innermost first.
   */
  belongsTo(run: TrackedRun, callers: CallStack): boolean | number {
    const { source: handlerSource = '' } = run.handler.executor
    const source = callbackSource()
    if (source === undefined || !callsDirectly(source ?? handlerSource, callers)) return false
    // Without frames, the callback has returned, and may have called anything.
    if (callers.length > 0 && source !== null && handlerSource.includes(source)) return true
    return this.#observe()?.id ?? false
  }

  /** Returns the callbacks that only their run has awaited, and forgets them. */
  takeAwaited(): number[] {
    return this.#awaited.splice(0)
  }

  #observe(): Observation | undefined {
    if (this.#observation !== undefined) return this.#observation
    const tag = currentTag()
    const seen: Observation = {
      id: this.#nextId++,
      tag,
      fork: undefined,
      resumesRun: false,
      resumesOthers: false,
    }
    const end = (): void => {
      const isComplete = observePromiseCallbacks(undefined)
      if (isComplete && seen.resumesRun && !seen.resumesOthers) this.#awaited.push(seen.id)
      this.#observation = undefined
    }
    // A tick that a microtask queues executes after all microtasks, and before the next timer.
    microtask(() => nextTick(end))
    const isObserving = observePromiseCallbacks(() => {
      const resumed = currentTag()
      if (resumed === tag) seen.resumesRun = true
      else if (resumed !== seen.fork) seen.resumesOthers = true
    })
    if (!isObserving) return undefined
    seen.fork = forkTag()
    this.#observation = seen
    return seen
  }
}

/**
 * Returns the source of the executing timeout, interval, immediate, tick or microtask. Returns null if the timer has
 * cleared itself, which drops its callback. Returns undefined in an I/O callback.
 */
function callbackSource(): string | null | undefined {
  const { _onTimeout, _onImmediate, callback } = executionAsyncResource() as Record<string, unknown>
  if (_onTimeout === null) return null
  const fn = _onTimeout ?? _onImmediate ?? callback
  return typeof fn === 'function' ? Function.prototype.toString.call(fn) : undefined
}

/** Whether the outermost function, which has this source, names or contains the function that it is calling. */
function callsDirectly(source: string, callers: CallStack): boolean {
  const [caller, callee] = [callers.at(-1), callers.at(-2)]
  if (caller === undefined || callee === undefined) return true
  const name = callee.getFunctionName()
  if (name) return mentions(source, name)
  const line = (callee.getEnclosingLineNumber() ?? 0) - (caller.getEnclosingLineNumber() ?? 0)
  const isAfter =
    line > 0 || (callee.getEnclosingColumnNumber() ?? 0) > (caller.getEnclosingColumnNumber() ?? 0)
  const lines = source.split('\n')
  return callee.getFileName() === caller.getFileName() && isAfter && lines[line]?.includes('=>') === true
}

/** Finds a whole identifier without a regular expression, which would overwrite `RegExp.$1`. */
function mentions(source: string, name: string): boolean {
  for (let at = source.indexOf(name); at >= 0; at = source.indexOf(name, at + 1))
    if (!isIdentifierPart(source[at - 1]) && !isIdentifierPart(source[at + name.length])) return true
  return false
}

function isIdentifierPart(char = ' '): boolean {
  return char.toLowerCase() !== char.toUpperCase() || '0123456789_$'.includes(char)
}
