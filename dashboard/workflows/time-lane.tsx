/** The time axis of a workflow, and the bars of one row under it. The text of each row states the same times. */

import type { JSX } from 'preact'
import { formatDuration, timeWithSecondsText } from '../parts/format.ts'
import type { Outcome } from '../parts/outcomes.ts'
import { useWidth } from '../parts/parts.tsx'
import { type Span, ticksOf } from '../parts/span.ts'
import { barsOf } from './step-spans.ts'

const LABEL_PX = 64

export function TimeAxis({ axis: { from, to } }: { axis: Span }): JSX.Element {
  const [element, width] = useWidth<HTMLDivElement>()
  const length = to - from
  const ticks = ticksOf({ from: 0, to: length }, width, LABEL_PX).filter(
    ms => (1 - ms / length) * width >= 0.7 * LABEL_PX,
  )
  return (
    <div ref={element} class="axis" aria-hidden="true">
      {ticks.map(ms => (
        <span key={ms} style={{ left: `${(100 * ms) / length}%` }}>
          {ms === 0 ? timeWithSecondsText(from) : `+${formatDuration(ms)}`}
        </span>
      ))}
    </div>
  )
}

interface LaneProps {
  axis: Span
  outcome: Outcome
  /** The periods in which code executed, which are drawn as solid bars. */
  busy: readonly Span[]
  /** The periods of waiting, which are drawn as outlines. */
  idle: readonly Span[]
}

export function TimeLane({ axis, outcome, busy, idle }: LaneProps): JSX.Element {
  const bars = (spans: readonly Span[], kind: string): JSX.Element[] =>
    barsOf(spans, axis).map(({ from, to }) => (
      <i key={from} class={kind} style={{ left: `${100 * from}%`, width: `${100 * (to - from)}%` }} />
    ))
  return (
    <span class={`lane tone-${outcome}`} aria-hidden="true">
      {bars(idle, 'idle')}
      {bars(busy, 'busy')}
    </span>
  )
}
