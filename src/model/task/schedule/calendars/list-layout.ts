/** The layout of a date list: its rows, and the column that holds the titles. */

/** Maximum number of lines that one quoted cell may span. */
const CELL_LINES_MAX = 20
const TITLE_HEADING = /^(?:(?:holiday|event)[ _]?)?(?:name|title)$|^(?:holiday|event|summary|subject)$/i

/**
 * Splits the text into lines, and joins the lines of a quoted cell. Empty rows take their place, so that line numbers stay correct.
 * Two lines with dates are never joined, because their quotes are more likely stray.
 */
export function rowsOf(text: string, hasDate: (line: string) => boolean): string[] {
  const rows = text.split(/\r\n|\r|\n/)
  const isOpen = rows.map(row => row.split('"').length % 2 === 0)
  for (let i = 0; i < rows.length; i++) {
    if (!isOpen[i]) continue
    const count = isOpen.slice(i + 1, i + CELL_LINES_MAX).indexOf(true) + 2
    const lines = rows.slice(i, i + count)
    if (count === 1 || /^\s*(?:#|\/\/)/.test(rows[i]!) || lines.filter(hasDate).length > 1) continue
    rows.fill('', i, i + count)
    rows[i] = lines.join(' ')
    i += count - 1
  }
  return rows
}

/** If the heading names a title column, returns a function that reads this column from a row. */
export function titleReaderOf(heading: string): ((row: string) => string | undefined) | undefined {
  const delimiter = /[,;\t|]/.exec(heading)?.[0]
  if (delimiter === undefined) return undefined
  const cell = new RegExp(`[${delimiter}] ?(?:"((?:[^"]|"")*)"|([^${delimiter}]*))`, 'g')
  const cellsOf = (row: string): string[] =>
    [...`${delimiter}${row}`.matchAll(cell)].map(([, quoted, plain = '']) =>
      (quoted?.replaceAll('""', '"') ?? plain).trim(),
    )
  const column = cellsOf(heading).findIndex(name => TITLE_HEADING.test(name))
  return column < 0 ? undefined : row => cellsOf(row)[column]
}
