/** Evaluates a handler's `backoff` option. */

import { utf8Of } from '../../lib/bytes.ts'
import type { Duration } from '../../model/task/options/options.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import type { CostAnswer, CostQuery } from '../../model/wire/limits.ts'
import { encodeStepError, stepError } from '../steps/step-values.ts'
import { isError } from './error-properties.ts'
import { serializeThrown } from './run-errors.ts'

/**
 * Chooses the delay after a failed attempt. `attempt` is the number of that attempt, starting at 1 and
 * again after a manual retry. Return milliseconds or a duration, `false` to fail the run permanently, or `undefined` to use the task's `retry` delay.
 */
export type Backoff = (attempt: number, error: Error) => Duration | false | undefined

/** A validated `Backoff`. Rejects if the user's function throws or returns an invalid value. */
export type DelayOf = (attempt: number, error: unknown) => Promise<number | false | undefined>

const DELAY_MS_MAX = 366 * 86_400_000

export function localBackoff(backoff: Backoff | undefined): DelayOf | undefined {
  if (backoff === undefined) return undefined
  return async (attempt, thrown) => {
    const error = isError(thrown)
      ? thrown
      : Object.assign(
          new Error(serializeThrown(thrown).message, { cause: thrown }),
          typeof thrown === 'object' ? thrown : {},
        )
    const delay = await backoff(attempt, error)
    if (delay === false || delay === undefined) return delay
    const ms = typeof delay === 'number' && delay >= 0 ? delay : parseDuration(delay, 'The result of backoff')
    return Math.min(Math.ceil(ms), DELAY_MS_MAX)
  }
}

/** Evaluates the option for a handler thread or process, by asking the application thread that has the function. */
export function remoteBackoff(
  ask: (query: Omit<CostQuery, 'id'>) => Promise<CostAnswer>,
  handler: string,
): DelayOf {
  return async (attempt, thrown) => {
    const payload = utf8Of(encodeStepError(stepError(thrown)))
    const { delay, error } = await ask({ handler, payload, attempt })
    if (error !== undefined) throw new Error(error)
    return delay
  }
}
