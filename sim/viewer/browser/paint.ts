/** Paints one row of a lane as spans, points or strips, or as a histogram if the items are too dense. */

import { KINDS } from '../kinds.ts'
import type { PlacedRow } from '../model/layout.ts'
import { columnsOf, type Mark, marksOf } from '../model/marks.ts'
import { visibleIndexRange } from '../model/rows.ts'
import { colourOf } from './dom.ts'
import type { PageState } from './page-state.ts'

export interface PaintContext {
  readonly context: CanvasRenderingContext2D
  readonly state: PageState
  /** The x coordinate at which the visible time span starts. */
  readonly left: number
  readonly width: number
  /** The vertical scroll offset. */
  readonly top: number
}

const DIMMED_ALPHA = 0.13
const CONTEXT_ALPHA = 0.75
const COLUMN_PX = 3
const LABEL_PX_MIN = 34
/** Minimum height of a range's ownership bar if it matches the search. */
const MATCHED_STRIP_PX_MIN = 3
/** Above this many items per pixel, runs are drawn as a histogram. */
const HISTOGRAM_THRESHOLD = 0.5

export function paintRow(brush: PaintContext, row: PlacedRow): void {
  const { row: name } = row.items
  if (name === 'runs' && needsHistogram(brush, row)) return paintColumns(brush, row)
  const { state, width } = brush
  const rank = (item: number): number =>
    state.isShown(item) ? 1 + state.rankOf(item) + (item === state.selected ? 1 : 0) : 0
  const marks = marksOf(row.items, state.recording.items, state.span, width, rank)
  // Draw search matches on top of the other items.
  const isFound = (mark: Mark): boolean => state.rankOf(mark.item) === 2
  for (const mark of marks) if (!isFound(mark)) paintMark(brush, row, mark)
  for (const mark of marks) if (isFound(mark)) paintMark(brush, row, mark)
}

function needsHistogram({ state, width }: PaintContext, row: PlacedRow): boolean {
  if (state.isSearching) return false
  const [first, endIndex] = visibleIndexRange(row.items, state.recording.items, state.span)
  return endIndex - first > width * HISTOGRAM_THRESHOLD
}

function paintMark(brush: PaintContext, row: PlacedRow, { x, width, track, item: index }: Mark): void {
  const { context, state, left, top } = brush
  if (!state.isShown(index)) return
  const item = state.item(index)
  const { tone, isStrip } = KINDS[item.kind]
  const y = row.y - top + (track % row.trackCount) * row.trackPx
  const isChosen = index === state.selected || index === state.hovered
  context.globalAlpha = isChosen ? 1 : alphaOf(brush, index)
  context.fillStyle = item.kind === 'view' ? viewColour(item.text) : colourOf(tone)
  if (item.to === undefined) {
    paintPoint(context, left + x, row, y, item.kind === 'takeover')
  } else {
    const isFound = state.isSearching && state.rankOf(index) !== 0
    const height =
      isStrip === true
        ? Math.max(row.trackPx, isFound ? MATCHED_STRIP_PX_MIN : 1)
        : row.trackPx - (row.trackPx > 3 ? 1 : 0)
    const bar = Math.max(width, 1)
    context.fillRect(left + x, y, bar, height)
    if (item.to === Number.POSITIVE_INFINITY && isStrip !== true) paintOpenEnd(brush, x + width, y, height)
    if (isStrip !== true && height >= 9 && bar > LABEL_PX_MIN)
      paintLabel(brush, item.text, x, width, y, height)
    if (isChosen) outline(context, left + x, y, bar, height)
  }
  context.globalAlpha = 1
}

/** Returns an item's opacity. During a search, matches are opaque, their context is lighter, and the rest is faint. */
function alphaOf({ state }: PaintContext, index: number): number {
  const item = state.item(index)
  if (!state.isSearching) return KINDS[item.kind].isStrip === true ? 0.85 : 1
  const rank = state.rankOf(index)
  if (rank === 2) return 1
  const isGround = ['state', 'view', 'phases'].includes(KINDS[item.kind].row)
  if (rank === 1) return CONTEXT_ALPHA
  return isGround ? 0.45 : DIMMED_ALPHA
}

function paintPoint(
  context: CanvasRenderingContext2D,
  x: number,
  row: PlacedRow,
  y: number,
  isTakeover: boolean,
): void {
  if (isTakeover) {
    // Extend the takeover marker beyond the range's ownership bar, which may be only one pixel high.
    context.fillRect(x - 1, y - 2, 2, Math.max(row.trackPx, 1) + 4)
    return
  }
  const size = Math.min(row.trackPx, 9)
  const middle = y + size / 2
  context.beginPath()
  context.moveTo(x, middle - size / 2)
  context.lineTo(x + size / 2, middle)
  context.lineTo(x, middle + size / 2)
  context.lineTo(x - size / 2, middle)
  context.fill()
}

function paintOpenEnd({ context, left }: PaintContext, x: number, y: number, height: number): void {
  context.beginPath()
  context.moveTo(left + x, y)
  context.lineTo(left + x + height / 2, y + height / 2)
  context.lineTo(left + x, y + height)
  context.fill()
}

function paintLabel(
  { context, left, width: all }: PaintContext,
  text: string,
  x: number,
  width: number,
  y: number,
  height: number,
): void {
  const from = Math.max(x, 0)
  const room = Math.min(x + width, all) - from - 6
  if (room < LABEL_PX_MIN - 6) return
  context.save()
  context.beginPath()
  context.rect(left + from + 3, y, room, height)
  context.clip()
  const isDim = context.globalAlpha < 0.6
  context.globalAlpha = 0.9
  context.fillStyle = colourOf(isDim ? 'text' : 'page')
  context.font = `${Math.min(11, height)}px system-ui, sans-serif`
  context.textBaseline = 'middle'
  context.fillText(text, left + from + 3, y + height / 2 + 0.5)
  context.restore()
}

function outline(
  context: CanvasRenderingContext2D,
  x: number,
  y: number,
  width: number,
  height: number,
): void {
  context.strokeStyle = colourOf('text')
  context.lineWidth = 1.5
  context.strokeRect(x - 1, y - 1, width + 2, height + 2)
}

/** Derives a colour from a membership view's ID, so that the view looks the same in all lanes. */
function viewColour(text: string): string {
  const hue = Number.parseInt(text.slice(0, 4), 16) || 0
  const isDark = matchMedia('(prefers-color-scheme: dark)').matches
  return `hsl(${(hue * 137) % 360} ${isDark ? '35% 62%' : '38% 45%'})`
}

/** Paints a stacked histogram of item start times, grouped by colour. */
function paintColumns(brush: PaintContext, row: PlacedRow): void {
  const { context, state, left, width, top } = brush
  const columns = columnsOf(row.items, state.recording.items, state.span, width, COLUMN_PX, item =>
    state.isShown(item),
  )
  const most = columns.reduce((max, { count }) => Math.max(max, count), 1)
  for (const { x, tones } of columns) {
    let y = row.y - top + row.height
    for (const [tone, count] of [...tones].sort(([a], [b]) => stackPositionOf(a) - stackPositionOf(b))) {
      const height = Math.max((count / most) * row.height, 1)
      y -= height
      context.fillStyle = colourOf(tone)
      context.fillRect(left + x, y, COLUMN_PX - 0.5, height)
    }
  }
}

const COLOUR_STACK_ORDER = ['ok', 'call', 'warn', 'orphan', 'bad']

function stackPositionOf(tone: string): number {
  return COLOUR_STACK_ORDER.indexOf(tone)
}
