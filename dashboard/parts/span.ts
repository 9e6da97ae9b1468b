/** Ticks, zooming and panning for a time axis. The simulator's trace viewer uses this file too. */

export interface Span {
  readonly from: number
  readonly to: number
}

/** The shortest span to which the user can zoom. */
const SPAN_MS_MIN = 0.5
const [SECOND, MINUTE, HOUR, DAY] = [1000, 60_000, 3_600_000, 86_400_000]
/** Natural tick intervals of one second and longer. */
const TICK_INTERVALS: readonly number[] = [
  ...[1, 2, 5, 10, 15, 30].map(count => count * SECOND),
  ...[1, 2, 5, 10, 15, 30].map(count => count * MINUTE),
  ...[1, 2, 3, 6, 12].map(count => count * HOUR),
  ...[1, 2, 7, 14, 30, 90, 365].map(count => count * DAY),
]

/** Returns tick times at multiples of a round interval, far enough apart to fit their labels. */
export function ticksOf({ from, to }: Span, widthPx: number, labelPx = 90): number[] {
  const least = ((to - from) * labelPx) / Math.max(widthPx, 1)
  const step = roundTickInterval(least)
  const ticks: number[] = []
  for (let n = Math.ceil(from / step); n * step <= to; n++) ticks.push(n * step)
  return ticks
}

function roundTickInterval(least: number): number {
  const known = least > SECOND / 2 ? TICK_INTERVALS.find(step => step >= least) : undefined
  if (known !== undefined) return known
  const power = 10 ** Math.floor(Math.log10(least))
  return ([1, 2, 5, 10].find(each => each * power >= least) ?? 10) * power
}

/** Zooms while keeping `at` at the same position. A `factor` below 1 zooms in. */
export function zoomSpan({ from, to }: Span, bounds: Span, at: number, factor: number): Span {
  const length = Math.min(Math.max((to - from) * factor, SPAN_MS_MIN), bounds.to - bounds.from)
  const share = (at - from) / (to - from)
  return clampSpan({ from: at - share * length, to: at + (1 - share) * length }, bounds)
}

export function panSpan({ from, to }: Span, bounds: Span, ms: number): Span {
  return clampSpan({ from: from + ms, to: to + ms }, bounds)
}

/** Extends both sides of the span by the fraction `share` of its length, to a total of at least `leastMs`. */
export function padSpan({ from, to }: Span, bounds: Span, share: number, leastMs: number): Span {
  const length = Math.max((to - from) * (1 + 2 * share), leastMs)
  const middle = (from + to) / 2
  return clampSpan({ from: middle - length / 2, to: middle + length / 2 }, bounds)
}

/** Shifts or shortens the span to fit within the bounds. */
export function clampSpan({ from, to }: Span, bounds: Span): Span {
  const length = Math.min(Math.max(to - from, SPAN_MS_MIN), bounds.to - bounds.from)
  const start = Math.min(Math.max(from, bounds.from), bounds.to - length)
  return { from: start, to: start + length }
}

/**
 * Assigns each item the first free track, so that overlapping items are stacked. The items must be sorted by start. An
 * item without an end occupies no space.
 */
export function assignTracks(
  items: ReadonlyArray<{ readonly from: number; readonly to?: number | undefined }>,
): number[] {
  const freeAt: number[] = []
  return items.map(({ from, to }) => {
    if (to === undefined) return 0
    let track = freeAt.findIndex(at => at <= from)
    if (track < 0) track = freeAt.length
    freeAt[track] = to
    return track
  })
}
