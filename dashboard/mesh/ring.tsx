/** Draws the hash ring, with each range in the colour of its owner. */

import type { JSX } from 'preact'
import type { RingView } from '../../src/model/task/views.ts'
import { pluralize } from '../parts/format.ts'
import { arcPath, arcsOf } from './arcs.ts'

/** Returns the colour of the node at this index. All nodes have the same role, so they use shades of one colour. */
export function nodeColour(index: number, count: number): string {
  const share = count < 2 ? 100 : 100 - (index / (count - 1)) * 72
  return `color-mix(in srgb, var(--bronze) ${Math.round(share)}%, var(--card))`
}

export function Ring({ ring }: { ring: RingView }): JSX.Element {
  const { owners, nodes, replicas } = ring
  const live = nodes.filter(({ stores }) => stores.some(({ state }) => state === 'live')).length
  return (
    <svg class="ring-of-nodes" viewBox="-80 -80 160 160" aria-hidden="true">
      {arcsOf(owners).map(({ from, to, owner }) => (
        <path
          key={from}
          d={arcPath(from / owners.length, to / owners.length)}
          class={owner === null ? 'nobody' : ''}
          style={owner === null ? {} : { fill: nodeColour(owner, nodes.length) }}
        />
      ))}
      <text class="count" y={2} text-anchor="middle">
        {pluralize(live, 'node')}
      </text>
      <text y={18} text-anchor="middle">
        {live < nodes.length
          ? `${nodes.length - live} unreachable`
          : pluralize(Math.min(replicas, nodes.length), 'replica')}
      </text>
    </svg>
  )
}
