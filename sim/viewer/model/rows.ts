/**
 * Groups each lane's items into rows, and indexes them by time. Overlapping items are placed on separate tracks of
 * their row.
 */

import { assignTracks, type Span } from '../../../dashboard/parts/span.ts'
import { KINDS, ROWS, type Row } from '../kinds.ts'
import type { Item, Recording } from '../recording.ts'

export interface RowItems {
  readonly lane: number
  readonly row: Row
  /** Indices into the recording's items, sorted by start time. */
  readonly items: readonly number[]
  /** The track number of each item. */
  readonly tracks: readonly number[]
  readonly trackCount: number
  /**
   * Running maximum of the items' end times. It allows a binary search for the first item that overlaps a given time.
   */
  readonly reach: readonly number[]
}

export function endOf({ from, to }: Item): number {
  return to ?? from
}

export function rowsOf({ lanes, items, ranges }: Recording): RowItems[] {
  const byPlace = new Map<string, number[]>()
  for (const [index, { lane, kind }] of items.entries()) {
    const place = `${lane} ${KINDS[kind].row}`
    const known = byPlace.get(place)
    if (known === undefined) byPlace.set(place, [index])
    else known.push(index)
  }
  return lanes.flatMap((_, lane) =>
    ROWS.flatMap(row => {
      const own = byPlace.get(`${lane} ${row}`)
      return own === undefined ? [] : [rowOf(lane, row, own, items, ranges)]
    }),
  )
}

function rowOf(
  lane: number,
  row: Row,
  own: readonly number[],
  items: readonly Item[],
  ranges: number,
): RowItems {
  const isStrip =
    own.every(index => items[index]?.range !== undefined) && (row === 'acts' || row === 'owners')
  const tracks = isStrip
    ? own.map(index => items[index]?.range ?? 0)
    : assignTracks(own.map(index => items[index] as Item))
  let latest = Number.NEGATIVE_INFINITY
  const reach = own.map(index => {
    latest = Math.max(latest, endOf(items[index] as Item))
    return latest
  })
  const trackCount = isStrip ? ranges : tracks.reduce((most, track) => Math.max(most, track + 1), 1)
  return { lane, row, items: own, tracks, trackCount, reach }
}

/** The part of `row.items` that may be visible: [first, last + 1). */
export function visibleIndexRange(
  row: RowItems,
  items: readonly Item[],
  { from, to }: Span,
): [number, number] {
  const first = firstIndexWhere(row.reach.length, at => (row.reach[at] as number) >= from)
  const endIndex = firstIndexWhere(row.items.length, at => (items[row.items[at] as number] as Item).from > to)
  return [Math.min(first, endIndex), endIndex]
}

/**
 * Binary search for the first index at which the monotonic predicate `holds` is true. Returns `count` if there is none.
 */
export function firstIndexWhere(count: number, holds: (at: number) => boolean): number {
  let [low, high] = [0, count]
  while (low < high) {
    const middle = (low + high) >> 1
    if (holds(middle)) high = middle
    else low = middle + 1
  }
  return low
}
