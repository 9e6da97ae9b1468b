/**
 * Renders text tables that fit the terminal. If a table is too wide, its columns are truncated in descending order of
 * `yields`. Without a terminal nothing is truncated, so that scripts get complete IDs.
 */

import stringWidth from 'string-width'
import { printable } from '../lib/text.ts'

interface Column {
  readonly title: string
  /** Aligns the column to the right. */
  readonly right?: boolean
  /** Truncation priority. Columns with higher values are truncated first. Defaults to 0. */
  readonly yields?: number
  /** The minimum width after truncation. Defaults to 8. */
  readonly least?: number
}

const COLUMN_GAP = 2
const DEFAULT_MIN_WIDTH = 8

/**
 * Returns the header and the rows, with control characters made printable. `paint` can colour a cell after it is
 * truncated and padded.
 */
export function tableLines(
  columns: readonly Column[],
  rows: readonly (readonly string[])[],
  width: number | undefined,
  paint: (text: string, column: number, row: number) => string = text => text,
): string[] {
  const cells = [columns.map(({ title }) => title), ...rows.map(row => row.map(printable))]
  const natural = columns.map((_, i) => cells.reduce((most, row) => Math.max(most, widthOf(row[i] ?? '')), 0))
  const widths = fitWidths(columns, natural, width)
  return cells.map((row, r) => {
    const parts = columns.map((column, i) => {
      const isLast = i === columns.length - 1
      const text = truncate(row[i] ?? '', widths[i] as number)
      const padded = isLast && column.right !== true ? text : pad(text, widths[i] as number, column.right)
      return paint(padded, i, r - 1)
    })
    return parts
      .filter((_, i) => (widths[i] as number) > 0)
      .join(' '.repeat(COLUMN_GAP))
      .trimEnd()
  })
}

/** Returns each column's width, reduced as needed to fit. A width of 0 hides the column. */
function fitWidths(
  columns: readonly Column[],
  natural: readonly number[],
  width: number | undefined,
): number[] {
  const widths = [...natural]
  if (width === undefined) return widths
  const total = (): number => {
    const shown = widths.filter(each => each > 0)
    return shown.reduce((sum, each) => sum + each, 0) + COLUMN_GAP * Math.max(0, shown.length - 1)
  }
  const order = columns
    .map((column, i) => ({ i, yields: column.yields ?? 0, least: column.least ?? DEFAULT_MIN_WIDTH }))
    .sort((a, b) => b.yields - a.yields || b.i - a.i)
  for (const { i, least } of order) {
    const over = total() - width
    if (over <= 0) return widths
    widths[i] = Math.max(Math.min(least, widths[i] as number), (widths[i] as number) - over)
  }
  // The table is still too wide. Hide the optional columns (`yields` above 0), and then shrink the rest below their
  // minimum width.
  for (const { i, yields } of order) {
    if (total() <= width) return widths
    if (yields > 0) widths[i] = 0
  }
  for (const { i } of order) {
    const over = total() - width
    if (over <= 0) return widths
    widths[i] = Math.max(1, (widths[i] as number) - over)
  }
  return widths
}

const PRINTABLE_ASCII = /^[\x20-\x7e]*$/

/**
 * Returns the display width in terminal columns. Text is measured by grapheme, so an emoji of five code points is two
 * columns wide.
 */
export function widthOf(text: string): number {
  return PRINTABLE_ASCII.test(text) ? text.length : stringWidth(text)
}

/** Shortens the text to at most `width` columns, ending with an ellipsis. */
export function truncate(text: string, width: number): string {
  if (widthOf(text) <= width) return text
  if (width <= 1) return width === 1 ? '…' : ''
  if (PRINTABLE_ASCII.test(text)) return `${text.slice(0, width - 1)}…`
  let taken = ''
  let used = 0
  for (const { segment } of graphemes.segment(text.slice(0, width * 20))) {
    const more = widthOf(segment)
    if (used + more > width - 1) break
    taken += segment
    used += more
  }
  return `${taken}…`
}

/** Pads the text with spaces to `width` columns. */
export function pad(text: string, width: number, right = false): string {
  const blanks = ' '.repeat(Math.max(0, width - widthOf(text)))
  return right ? blanks + text : text + blanks
}

const graphemes = new Intl.Segmenter()
