/**
 * A step with `undo` can complete after a timeout. The workflow ignores that result, but a rollback must undo it. The
 * run therefore stores the result as a separate completed step, which no replay delivers to the handler.
 */

import type { StepEntry } from './entries.ts'
import { originalKeyOf } from './keys.ts'

/** No call of a handler has such a key, because the first call of a step has no number. */
const KEY_SUFFIX = ' (after timeout)#1'

/**
 * The owner's response to the report of such a result.
 * - `done`: the run has stored the result, or the result needs no compensation of its own.
 * - `undo`: the rollback is over, so the worker calls the `undo` function.
 * - `wait`: the worker repeats the report.
 * - `unknown`: the owner no longer knows whether the step's run was rolled back.
 */
export const TIMED_OUT_VERDICTS = ['done', 'undo', 'wait', 'unknown'] as const
export type TimedOutVerdict = (typeof TIMED_OUT_VERDICTS)[number]

export function timedOutKeyOf(key: string): string {
  return originalKeyOf(key) + KEY_SUFFIX
}

export function isTimedOutResult({ kind, key }: StepEntry): boolean {
  return kind === 'step' && key.endsWith(KEY_SUFFIX)
}

/** Returns the key that all executions of a step share. It determines their idempotency key. */
export function callKeyOf(key: string): string {
  return key.endsWith(KEY_SUFFIX) ? key.slice(0, -KEY_SUFFIX.length) : originalKeyOf(key)
}

/** True for a timed-out result whose step has also completed in time. Only that execution is undone. */
export function isRepeatedInTime(entry: StepEntry, steps: { values(): Iterable<StepEntry> }): boolean {
  if (!isTimedOutResult(entry)) return false
  const call = callKeyOf(entry.key)
  for (const { kind, key, state } of steps.values())
    if (kind === 'step' && state === 'done' && originalKeyOf(key) === call) return true
  return false
}

/** True if a rollback must undo a step whose only result has arrived after a timeout. */
export function hasUnrepeatedTimedOutResult(steps: { values(): Iterable<StepEntry> }): boolean {
  return [...steps.values()].some(entry => isTimedOutResult(entry) && !isRepeatedInTime(entry, steps))
}
