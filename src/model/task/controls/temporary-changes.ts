/**
 * A temporary change of a limit covers the earlier changes that outlast it. When it expires, the latest of those
 * changes applies again.
 */

interface Expiring {
  /** In epoch ms, or null for a change that lasts until it is reset. */
  readonly until: number | null
}

export interface Covering<T> {
  /** The covered changes, latest first. Each of them outlasts the one before it. */
  readonly earlier?: readonly T[] | undefined
}

/** Beyond this number, the covered changes that expire first are forgotten. */
export const EARLIER_CHANGES_MAX = 8

/** Puts `change` on top of `before`. A temporary change with the same value is replaced, so that it can be shortened. */
export function coverChange<T extends Expiring>(
  change: T,
  before: (T & Covering<T>) | undefined,
  hasSameValue: (other: T) => boolean,
): T & Covering<T> {
  const { until } = change
  if (until === null || before === undefined) return change
  const { earlier: rest = [], ...latest } = before
  const earlier = [latest as unknown as T, ...rest]
    .filter(each => each.until === null || (each.until > until && !hasSameValue(each)))
    .slice(-EARLIER_CHANGES_MAX)
  return earlier.length === 0 ? change : { ...change, earlier }
}

/** Returns the change that applies at `now`, or undefined if all changes have expired. */
export function changeAt<T extends Expiring>(
  change: T & Covering<T>,
  now: number,
): (T & Covering<T>) | undefined {
  if (change.until === null || now < change.until) return change
  const [next, ...earlier] = change.earlier ?? []
  return next && changeAt<T>(earlier.length === 0 ? next : { ...next, earlier }, now)
}

/** Validates the `earlier` field of a stored change. */
export function areEarlierChanges(earlier: unknown, isChange: (each: unknown) => boolean): boolean {
  return earlier === undefined || (Array.isArray(earlier) && earlier.every(isChange))
}
