/** Draws the attempts of a run on a timeline, with one row per node. */

import type { JSX } from 'preact'
import type { AttemptView } from '../../src/model/task/views.ts'
import { formatDuration, nodeText, timeWithSecondsText } from '../parts/format.ts'
import { OutcomeShape } from '../parts/marks.tsx'
import { outcomeOfAttempt } from '../parts/outcomes.ts'
import { useWidth } from '../parts/parts.tsx'
import { assignTracks, padSpan, ticksOf } from '../parts/span.ts'

const ROW_HEIGHT_PX = 26
const BAR_HEIGHT_PX = 13
const MARGIN_LEFT = 84
/** Leaves room for the last axis label. */
const MARGIN_RIGHT = 12

export function AttemptsTimeline({
  at,
  attempts,
  now,
}: {
  /** The run's scheduled time. */
  at: number
  attempts: readonly AttemptView[]
  now: number
}): JSX.Element {
  const [containerRef, width] = useWidth<HTMLDivElement>()
  const bars = attempts.flatMap(attempt =>
    attempt.startedAt === null
      ? []
      : [{ attempt, from: attempt.startedAt, to: Math.max(attempt.startedAt, attempt.endedAt ?? now) }],
  )
  const tracks = [...Map.groupBy(bars, ({ attempt }) => attempt.node)].flatMap(([node, own]) => {
    const placed = assignTracks(own)
    return Array.from({ length: Math.max(...placed) + 1 }, (_, track) => ({
      node,
      isFirst: track === 0,
      bars: own.filter((_, i) => placed[i] === track),
    }))
  })
  const from = Math.min(at, ...bars.map(bar => bar.from))
  const to = Math.max(...bars.map(bar => bar.to))
  const bounds = { from, to: from + Math.max(10, (to - from) * 1.04) }
  const span = padSpan(bounds, bounds, 0, 10)
  const plotWidth = Math.max(1, width - MARGIN_LEFT - MARGIN_RIGHT)
  const xOf = (instant: number): number =>
    MARGIN_LEFT + ((instant - span.from) / (span.to - span.from)) * plotWidth
  const height = tracks.length * ROW_HEIGHT_PX
  return (
    <div ref={containerRef} class="attempts">
      {width > 0 && (
        <svg width={width} height={height + 22} aria-hidden="true">
          {ticksOf({ from: 0, to: span.to - span.from }, plotWidth, 70).map(ms => (
            <g key={ms}>
              <line class="grid" x1={xOf(from + ms)} x2={xOf(from + ms)} y1={0} y2={height} />
              <text x={xOf(from + ms)} y={height + 16} text-anchor={ms === 0 ? 'start' : 'middle'}>
                {ms === 0 ? timeWithSecondsText(from) : formatDuration(ms)}
              </text>
            </g>
          ))}
          {tracks.map(({ node, isFirst, bars: own }, line) => {
            const middle = line * ROW_HEIGHT_PX + ROW_HEIGHT_PX / 2
            return (
              <g key={`${node} ${line}`}>
                {isFirst && (
                  <text class="name" x={0} y={middle + 4}>
                    {node === '' ? 'unknown' : nodeText(node, own[0]?.attempt.worker)}
                  </text>
                )}
                {own.map(({ attempt, from: start, to: end }) => {
                  const outcome = outcomeOfAttempt(attempt.end)
                  const long = Math.max(3, xOf(end) - xOf(start))
                  return (
                    <g key={attempt.attempt}>
                      <rect
                        class={`tone-${outcome} full`}
                        x={xOf(start)}
                        y={middle - BAR_HEIGHT_PX / 2}
                        width={long}
                        height={BAR_HEIGHT_PX}
                        rx={2}
                      />
                      {outcome !== 'ok' && outcome !== 'running' && (
                        <g class="ended">
                          <OutcomeShape outcome={outcome} x={xOf(start) + long + 9} y={middle} />
                        </g>
                      )}
                    </g>
                  )
                })}
              </g>
            )
          })}
        </svg>
      )}
    </div>
  )
}
