/**
 * The overview's timeline of recent and upcoming runs, with one row per schedule. Each row has a link with a text
 * summary for screen readers.
 */

import type { JSX } from 'preact'
import { clockText, pluralize, relativeTimeText } from '../parts/format.ts'
import { Legend, OutcomeShape } from '../parts/marks.tsx'
import { OUTCOME_LABELS, OUTCOMES } from '../parts/outcomes.ts'
import { useWidth } from '../parts/parts.tsx'
import { type Span, ticksOf } from '../parts/span.ts'
import { hrefOf } from '../route.ts'
import { type Segment, segmentsOf, type TimelineRow } from './timeline-rows.ts'

const ROW_PX = 32
const SLOT_PX = 9

export function Timeline({
  lines,
  span,
  now,
}: {
  lines: readonly TimelineRow[]
  span: Span
  now: number
}): JSX.Element {
  const [containerRef, width] = useWidth<HTMLDivElement>()
  const xOf = (at: number): number => ((at - span.from) / (span.to - span.from)) * width
  const ticks = ticksOf(span, width, 70)
  const height = lines.length * ROW_PX
  const seen = new Set(lines.flatMap(line => segmentsOf(line, span, 200, now).map(({ outcome }) => outcome)))
  return (
    <div class="around">
      <ul class="names">
        {lines.map(line => (
          <li key={line.key}>
            <a
              href={
                line.task === undefined
                  ? hrefOf('tasks', undefined, { name: line.name })
                  : hrefOf('tasks', line.task)
              }
              title={line.name}
            >
              {line.name}
              <span class="unseen">: {rowSummary(line, now)}</span>
            </a>
          </li>
        ))}
      </ul>
      <div class="score" ref={containerRef}>
        {width > 0 && (
          <svg width={width} height={height + 26} aria-hidden="true">
            {ticks.map(at => (
              <g key={at}>
                <line class="grid" x1={xOf(at)} x2={xOf(at)} y1={0} y2={height} />
                {Math.abs(xOf(at) - xOf(now)) > 40 && (
                  <text x={xOf(at)} y={height + 18} text-anchor={textAnchorAt(xOf(at), width)}>
                    {clockText(at)}
                  </text>
                )}
              </g>
            ))}
            {lines.map((line, i) => {
              const y = i * ROW_PX + ROW_PX / 2
              return (
                <g key={line.key}>
                  {segmentsOf(line, span, Math.max(10, Math.floor(width / SLOT_PX)), now).map(piece => (
                    <SegmentShape key={`${piece.outcome} ${piece.from}`} piece={piece} y={y} width={width} />
                  ))}
                </g>
              )
            })}
            <line class="now" x1={xOf(now)} x2={xOf(now)} y1={0} y2={height + 4} />
            <text class="ink" x={xOf(now)} y={height + 18} text-anchor="middle">
              now
            </text>
          </svg>
        )}
      </div>
      <Legend outcomes={OUTCOMES.filter(outcome => seen.has(outcome)).reverse()} />
    </div>
  )
}

function SegmentShape({ piece, y, width }: { piece: Segment; y: number; width: number }): JSX.Element {
  const { from, to, outcome, count, isOpen = false } = piece
  if (isOpen) return <UnfinishedRunBar piece={piece} y={y} width={width} />
  if (from === to)
    return (
      <OutcomeShape
        outcome={outcome}
        x={from * width}
        y={y}
        size={outcome === 'next' ? 3.4 : count > 1 ? 4.4 : 3.8}
      />
    )
  const high = outcome === 'next' ? 1.4 : 6
  const [x, long] = [from * width - 3, (to - from) * width + 6]
  return (
    <rect class={`tone-${outcome} full`} x={x} y={y - high / 2} width={long} height={high} rx={high / 2} />
  )
}

/**
 * Draws an unfinished run as a bar that extends to now. The bar is thick if the run is running and thin if it is
 * waiting.
 */
function UnfinishedRunBar({ piece, y, width }: { piece: Segment; y: number; width: number }): JSX.Element {
  const { from, to, outcome } = piece
  const [x, high] = [Math.max(5, from * width), outcome === 'running' ? 6 : 1.6]
  return (
    <g>
      <rect
        class={`tone-${outcome} full`}
        x={x}
        y={y - high / 2}
        width={Math.max(0, to * width - x)}
        height={high}
        rx={high / 2}
      />
      <OutcomeShape outcome={outcome} x={x} y={y} />
    </g>
  )
}

function rowSummary({ runs, next, worst }: TimelineRow, now: number): string {
  const past =
    runs.length === 0
      ? 'no runs'
      : `${pluralize(runs.length, 'run')}, worst outcome: ${OUTCOME_LABELS[worst]}`
  const [first] = next
  return first === undefined ? past : `${past}; next ${relativeTimeText(first, now)}`
}

function textAnchorAt(x: number, width: number): 'start' | 'middle' | 'end' {
  if (x < 18) return 'start'
  return x > width - 18 ? 'end' : 'middle'
}
