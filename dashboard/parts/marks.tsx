/** The icons for run outcomes, used in legends, text and timelines. */

import type { JSX } from 'preact'
import { OUTCOME_LABELS, type Outcome } from './outcomes.ts'

/** `size` is half the icon's width. */
export function OutcomeShape({
  outcome,
  x,
  y,
  size = 4,
}: {
  outcome: Outcome
  x: number
  y: number
  size?: number
}): JSX.Element {
  const tone = `tone-${outcome}`
  const ring = size - 0.8
  switch (outcome) {
    case 'ok':
      return <circle class={`${tone} full`} cx={x} cy={y} r={size} />
    case 'retried':
      return (
        <path
          class={`${tone} ring`}
          d={`M${x} ${y - size * 1.1}l${size * 1.1} ${size * 1.1}l${-size * 1.1} ${size * 1.1}l${-size * 1.1} ${-size * 1.1}z`}
          stroke-width={1.8}
        />
      )
    case 'twice':
      return (
        <g class={`${tone} full`}>
          <circle cx={x - size * 0.6} cy={y} r={size * 0.75} />
          <circle class="ring" cx={x + size * 0.7} cy={y} r={size * 0.6} stroke-width={1.6} />
        </g>
      )
    case 'late':
      return <circle class={`${tone} ring`} cx={x} cy={y} r={ring} stroke-width={2} />
    case 'failed': {
      const d = `M${x} ${y - size * 1.2}l${size * 1.25} ${size * 2.2}h${-size * 2.5}z`
      return <path class={`${tone} full`} d={d} />
    }
    case 'missed': {
      const d = `M${x - ring} ${y - ring}l${2 * ring} ${2 * ring}m0 ${-2 * ring}l${-2 * ring} ${2 * ring}`
      return <path class={`${tone} ring`} d={d} stroke-width={2} />
    }
    case 'retrying':
      return (
        <path
          class={`${tone} full`}
          d={`M${x} ${y - size * 1.2}l${size * 1.2} ${size * 1.2}l${-size * 1.2} ${size * 1.2}l${-size * 1.2} ${-size * 1.2}z`}
        />
      )
    case 'running':
      return (
        <rect
          class={`${tone} full`}
          x={x - size * 1.4}
          y={y - size * 0.7}
          width={size * 2.8}
          height={size * 1.4}
          rx={size * 0.7}
        />
      )
    case 'waiting':
      return (
        <rect
          class={`${tone} ring`}
          x={x - ring}
          y={y - ring}
          width={2 * ring}
          height={2 * ring}
          rx={1}
          stroke-width={1.6}
        />
      )
    case 'none':
      return <path class={`${tone} ring`} d={`M${x - size} ${y}h${2 * size}`} stroke-width={2} />
    case 'next':
      return <circle class={`${tone} ring`} cx={x} cy={y} r={ring} stroke-width={1.2} />
  }
}

/** An outcome icon with its label. Without `isNamed`, the label is available only to screen readers. */
export function OutcomeIcon({
  outcome,
  word = OUTCOME_LABELS[outcome],
  isNamed = false,
}: {
  outcome: Outcome
  word?: string
  isNamed?: boolean
}): JSX.Element {
  return (
    <span class="mark">
      <svg width="14" height="12" viewBox="0 0 14 12" aria-hidden="true">
        <OutcomeShape outcome={outcome} x={7} y={6} />
      </svg>
      {isNamed ? word : <span class="unseen">{word}</span>}
    </span>
  )
}

export function Legend({ outcomes }: { outcomes: readonly Outcome[] }): JSX.Element {
  return (
    <p class="legend">
      {outcomes.map(outcome => (
        <OutcomeIcon key={outcome} outcome={outcome} isNamed />
      ))}
    </p>
  )
}
