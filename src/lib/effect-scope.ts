/** Lets `once()` and `fetchOnce()` ask a run or a step where they are being called. */

import { CarillonError } from '../errors.ts'

/** Global symbols, because a handlers file and the CLI may load different copies of the package. */
export const EFFECT_SCOPE = Symbol.for('carillon.effectScope')
export const EFFECT_CALLERS = Symbol.for('carillon.effectCallers')

export interface EffectScopes {
  readonly idempotencyKey: string
  /** Returns the suffix for the idempotency key. `name` is the name of the side effect. */
  [EFFECT_SCOPE]?(name: string | undefined, isRead: boolean, isShared: boolean): string
  /** Returns the executions that enclose the call, innermost first: a step's try, loop items and the handler's invocation. */
  [EFFECT_CALLERS]?(): readonly object[]
}

/**
 * Throws INVALID if a side effect cannot get a key of its own, unless it shares its key on purpose. A read has no side
 * effect, and is never rejected.
 */
export function scopedKeyOf(
  run: EffectScopes,
  name: string | undefined,
  isShared: boolean,
  isRead = false,
): string {
  const suffix = run[EFFECT_SCOPE]?.(name, isRead, isShared)
  return suffix ? run.idempotencyKey + suffix : run.idempotencyKey
}

/** `other` describes the earlier user of the key. */
export function reusedKeyError(name: string | undefined, other: string): CarillonError {
  const call = name === undefined ? 'A call without a name' : `The call named '${name}'`
  return new CarillonError(
    'INVALID',
    `${call} has the same idempotency key as ${other}, so its side effect would be skipped. Give each call of once() or fetchOnce() its own name, for example by adding an id. If only the first call should take effect, pass { shared: true }.`,
    { field: 'name' },
  )
}
