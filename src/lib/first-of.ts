/** Returns the first `max` items without visiting the others. `max` must be at least 1. */
export function firstOf<T>(items: Iterable<T>, max: number): T[] {
  const first: T[] = []
  for (const item of items) if (first.push(item) === max) break
  return first
}
