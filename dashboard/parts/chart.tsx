/** A small uPlot time series chart in the dashboard's colours. The legend shows the values under the pointer. */

import type { JSX } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import uPlot from 'uplot'
import { clockText } from './format.ts'
import { useWidth } from './parts.tsx'

export interface Series {
  readonly label: string
  /** The name of a CSS colour variable in style/base.css. */
  readonly tone: string
  readonly values: readonly (number | null)[]
  readonly isFilled?: boolean
}

const HEIGHT = 120

const INTEGER_TICK_STEPS = Array.from({ length: 27 }, (_, i) => [1, 2, 5][i % 3]! * 10 ** Math.floor(i / 3))
const LOG_SCALE_TICKS = [1, 10, 100, 1000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000]

function isolatedPoints(plot: uPlot, index: number): number[] {
  const values = plot.data[index] ?? []
  const hasValue = (i: number): boolean => typeof values[i] === 'number'
  return [...values.keys()].filter(i => hasValue(i) && !hasValue(i - 1) && !hasValue(i + 1))
}

export function Chart({
  at,
  series,
  text,
  about,
  isLogarithmic = false,
}: {
  at: readonly number[]
  series: readonly Series[]
  /** Formats a value for the axis and the legend. */
  text: (value: number) => string
  /** A one-sentence summary for screen readers. */
  about: string
  isLogarithmic?: boolean
}): JSX.Element {
  const [containerRef, width] = useWidth<HTMLDivElement>()
  const plot = useRef<uPlot | undefined>(undefined)
  const [pointed, setPointed] = useState<number | undefined>()
  const kind = series.map(({ label }) => label).join()
  const data = [at.map(each => each / 1000), ...series.map(({ values }) => values)] as uPlot.AlignedData
  const latest = useRef({ data, series, text, width })
  latest.current = { data, series, text, width }
  useEffect(() => {
    if (containerRef.current === null || width === 0) return undefined
    const element = containerRef.current
    // A canvas cannot resolve light-dark(), so read the computed colour from an element.
    const colourOf = (tone: string): string => {
      element.style.color = `var(--${tone})`
      const { color } = getComputedStyle(element)
      element.style.color = ''
      return color
    }
    const draw = (): void => {
      plot.current?.destroy()
      const axis = {
        stroke: colourOf('soft'),
        // uPlot scales only an integer font size to the screen's pixel ratio.
        font: '12px system-ui, sans-serif',
        ticks: { show: false },
        grid: { stroke: colourOf('line'), width: 1 },
      }
      const drawn = latest.current.series.map(({ label, tone, isFilled = false }) => ({
        label,
        stroke: colourOf(tone),
        width: 1.7,
        // Draw a dot for each value that has no neighbours, because no line would show it.
        points: { show: true, size: 4, fill: colourOf(tone), filter: isolatedPoints },
        ...(isFilled ? { fill: `color-mix(in srgb, ${colourOf(tone)} 16%, transparent)` } : {}),
        value: (_: uPlot, value: number | null) => (value === null ? 'none' : latest.current.text(value)),
      }))
      plot.current = new uPlot(
        {
          width: latest.current.width,
          height: HEIGHT,
          // Leave room for the right half of the last axis label.
          padding: [8, 16, 0, 0],
          legend: { show: false },
          cursor: { y: false, points: { show: false }, drag: { x: false, y: false, setScale: false } },
          hooks: { setCursor: [({ cursor }) => setPointed(cursor.idx ?? undefined)] },
          scales: {
            y: isLogarithmic
              ? { distr: 3, range: (_, least, most) => [Math.max(1, least / 2), Math.max(10, most * 1.5)] }
              : { range: (_, __, most) => [0, Math.max(1, most * 1.1)] },
          },
          axes: [
            {
              ...axis,
              size: 22,
              space: 70,
              grid: { show: false },
              values: (_, ticks) => ticks.map(tick => clockText(tick * 1000)),
            },
            {
              ...axis,
              size: 44,
              ...(isLogarithmic && {
                splits: (_, __, least, most) => LOG_SCALE_TICKS.filter(ms => ms >= least && ms <= most),
              }),
              space: 34,
              // Use integer ticks, because run counts are never fractional.
              incrs: INTEGER_TICK_STEPS,
              values: (_, ticks) => ticks.map(tick => (tick === null ? '' : latest.current.text(tick))),
            },
          ],
          series: [{}, ...drawn],
        },
        latest.current.data,
        element,
      )
    }
    draw()
    const scheme = matchMedia('(prefers-color-scheme: dark)')
    scheme.addEventListener('change', draw)
    return () => {
      scheme.removeEventListener('change', draw)
      plot.current?.destroy()
      plot.current = undefined
    }
  }, [width > 0, kind, isLogarithmic])
  useEffect(() => plot.current?.setSize({ width, height: HEIGHT }), [width])
  useEffect(() => plot.current?.setData(latest.current.data), [data.flat().join()])
  return (
    <>
      <div class="chart" ref={containerRef} role="img" aria-label={about} />
      <ChartLegend at={at} series={series} text={text} pointed={pointed} />
    </>
  )
}

function ChartLegend({
  at,
  series,
  text,
  pointed,
}: {
  at: readonly number[]
  series: readonly Series[]
  text: (value: number) => string
  pointed: number | undefined
}): JSX.Element {
  const instant = pointed === undefined ? undefined : at[pointed]
  const shown = series.filter(({ values }) => values.some(value => value !== null))
  return (
    <p class="legend" aria-hidden="true">
      {shown.map(({ label, tone, isFilled = false, values }) => (
        <span key={label} class="mark">
          <i class={isFilled ? 'filled' : ''} style={{ color: `var(--${tone})` }} />
          {label}
          {instant !== undefined && <b>{valueText(values[pointed as number], text)}</b>}
        </span>
      ))}
      {instant !== undefined && <span>at {clockText(instant)}</span>}
    </p>
  )
}

function valueText(value: number | null | undefined, text: (value: number) => string): string {
  return value == null ? '–' : text(value)
}
