/** Counts the items whose key is at most `max`. The items must be sorted by that key. */
export function upperBound<T>(items: readonly T[], max: number, keyOf: (item: T) => number): number {
  let from = 0
  let to = items.length
  // Check the last item first, because keys usually arrive in order.
  if (to === 0 || keyOf(items[to - 1] as T) <= max) return to
  while (from < to) {
    const middle = (from + to) >> 1
    if (keyOf(items[middle] as T) <= max) from = middle + 1
    else to = middle
  }
  return from
}
