/** Lets `once()` and `fetchOnce()` ask a run for the idempotency key of its current loop item. */

/** A global symbol, because a handlers file and the CLI may load different copies of the package. */
export const EFFECT_SCOPE = Symbol.for('carillon.effectScope')

interface EffectScopes {
  readonly idempotencyKey: string
  /** Returns the suffix for the idempotency key. `name` is the name of the side effect. */
  [EFFECT_SCOPE]?(name: string | undefined, isRead: boolean): string
}

/** Throws INVALID if a side effect cannot get a key of its own. A read has no side effect, and is never rejected. */
export function scopedKeyOf(run: EffectScopes, name: string | undefined, isRead = false): string {
  const suffix = run[EFFECT_SCOPE]?.(name, isRead)
  return suffix ? run.idempotencyKey + suffix : run.idempotencyKey
}
