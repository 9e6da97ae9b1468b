/**
 * Places the steps of a run in time. A step stores its end and its duration. A sleep or a wait stores its start only if
 * other steps ran concurrently. Otherwise, it is drawn from the end of the preceding step.
 */

import type { RunView, StepView } from '../../src/model/task/views.ts'
import type { Span } from '../parts/span.ts'

const AXIS_MS_MIN = 10
/** The number of positions that a row distinguishes. */
const BARS_PER_ROW_MAX = 200

export interface StepSpans {
  readonly axis: Span
  readonly spans: ReadonlyMap<StepView, Span>
}

/** An unfinished step extends to `now`, or to the end of its run. */
export function stepSpans(run: RunView, now: number): StepSpans {
  const { steps = [], scheduledAt, startedAt, endedAt, latenessMs, attempt } = run
  // After a retry, `startedAt` is the start of the latest attempt.
  const runStart =
    latenessMs === undefined && attempt <= 1 ? (startedAt ?? scheduledAt) : scheduledAt + (latenessMs ?? 0)
  const spans = new Map<StepView, Span>()
  let [first, previousEnd] = [runStart, Number.NEGATIVE_INFINITY]
  for (const step of steps) {
    // A running handler stores the end of a sleep only with its next step.
    const deadline = (step.kind === 'sleep' && step.until) || Number.POSITIVE_INFINITY
    const to = step.endedAt ?? Math.min(deadline, Math.max(previousEnd, endedAt ?? now))
    const waitStart = step.startedAt ?? (Number.isFinite(previousEnd) ? previousEnd : runStart)
    const from = isIdle(step) ? Math.min(waitStart, to) : to - (step.ms ?? 0)
    spans.set(step, { from, to })
    first = Math.min(first, from)
    if (step.endedAt !== null) previousEnd = Math.max(previousEnd, to)
  }
  return { axis: { from: first, to: Math.max(first + AXIS_MS_MIN, previousEnd, endedAt ?? now) }, spans }
}

/** True if the handler waits during the step instead of executing code. */
export function isIdle({ kind, endedAt }: StepView): boolean {
  return endedAt === null || (kind !== 'step' && kind !== 'undo')
}

/** Converts spans to fractions of the axis. Adjacent spans are merged, because a loop can have thousands of steps. */
export function barsOf(spans: readonly Span[], axis: Span): Span[] {
  const fraction = (at: number): number => Math.min(1, Math.max(0, (at - axis.from) / (axis.to - axis.from)))
  const bars: Array<{ from: number; to: number }> = []
  for (const span of spans.toSorted((a, b) => a.from - b.from)) {
    const [from, to, last] = [fraction(span.from), fraction(span.to), bars.at(-1)]
    if (last !== undefined && from - last.to <= 1 / BARS_PER_ROW_MAX) last.to = Math.max(last.to, to)
    else bars.push({ from, to })
  }
  return bars
}
