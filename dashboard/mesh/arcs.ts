/** Geometry for drawing the hash ring as SVG arcs. */

import type { RingView } from '../../src/model/task/views.ts'

const OUTER_RADIUS = 76
const INNER_RADIUS = 60

export interface Arc {
  readonly from: number
  readonly to: number
  readonly owner: number | null
}

/** Merges adjacent ranges with the same owner into one arc. */
export function arcsOf(owners: RingView['owners']): Arc[] {
  const arcs: Arc[] = []
  for (const [range, owner] of owners.entries()) {
    const last = arcs.at(-1)
    if (last?.owner === owner) arcs[arcs.length - 1] = { ...last, to: range + 1 }
    else arcs.push({ from: range, to: range + 1, owner })
  }
  return arcs
}

/** Returns an SVG path. `from` and `to` are fractions of the circle, clockwise from the top. */
export function arcPath(from: number, to: number): string {
  // Stop just short of a full circle, because SVG draws nothing if an arc ends at its start.
  const end = Math.min(to, from + 0.9999)
  const at = (part: number, radius: number): string => {
    const angle = 2 * Math.PI * part
    return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`
  }
  const isLarge = end - from > 0.5 ? 1 : 0
  return `M${at(from, OUTER_RADIUS)}A${OUTER_RADIUS} ${OUTER_RADIUS} 0 ${isLarge} 1 ${at(end, OUTER_RADIUS)}L${at(end, INNER_RADIUS)}A${INNER_RADIUS} ${INNER_RADIUS} 0 ${isLarge} 0 ${at(from, INNER_RADIUS)}z`
}
