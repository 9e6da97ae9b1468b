/** Interprets the values that handlers pass to `run.progress()`. */

/** Returns the finished share of the work, from 0 to 1. Returns undefined if the value does not state a share. */
export function fractionOf(progress: unknown): number | undefined {
  if (typeof progress === 'number')
    return progress > 100 ? undefined : ratio(progress, progress <= 1 ? 1 : 100)
  const { percent, done, total } = (progress ?? {}) as Record<string, unknown>
  return ratio(percent, 100) ?? ratio(done, total)
}

function ratio(part: unknown, whole: unknown): number | undefined {
  const isValid = typeof part === 'number' && typeof whole === 'number' && part >= 0 && whole > 0
  return isValid ? Math.min(1, part / whole) : undefined
}
