/** Formats virtual times and axis labels. Tick positions come from the dashboard's time axis. */

import { type Span, ticksOf } from '../../../dashboard/parts/span.ts'

export interface Tick {
  readonly at: number
  readonly label: string
}

export function runTicks(span: Span, widthPx: number): Tick[] {
  const ticks = ticksOf(span, widthPx)
  const step = (ticks[1] ?? span.to) - (ticks[0] ?? span.from)
  const digits = step >= 999 ? 0 : Math.min(6, Math.ceil(3 - Math.log10(Math.max(step, 1e-6)) - 1e-9))
  return ticks.map(at => ({ at, label: `${(at / 1000).toFixed(digits)} s` }))
}

/** Formats a time as it appears in checker messages. */
export function formatVirtualTime(ms: number): string {
  return `${(ms / 1000).toFixed(3)} s`
}

export function durationText(ms: number): string {
  if (!Number.isFinite(ms)) return 'to the end'
  if (ms < 1) return `${ms.toFixed(3)} ms`
  if (ms < 1000) return `${ms.toFixed(1)} ms`
  return ms < 120_000
    ? `${(ms / 1000).toFixed(3)} s`
    : `${Math.floor(ms / 60_000)} min ${((ms / 1000) % 60).toFixed(1)} s`
}
