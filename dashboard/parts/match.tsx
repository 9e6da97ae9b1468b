/** Shows where a row of search results contains the search text. */

import type { JSX } from 'preact'

export interface Match {
  readonly field: string
  readonly before: string
  readonly found: string
  readonly after: string
}

const CHARS_BEFORE = 10
const CHARS_AFTER = 40

/** Returns the first value in the fields that contains the text. A nested value is named by its own key. */
export function findMatch(fields: object, text: string, parent = ''): Match | undefined {
  if (text === '') return undefined
  for (const [key, value] of Object.entries(fields)) {
    const field = Array.isArray(fields) ? parent : key
    const match =
      typeof value === 'object'
        ? findMatch(value ?? {}, text, field)
        : matchIn(field, String(value ?? ''), text)
    if (match !== undefined) return match
  }
  return undefined
}

function matchIn(field: string, value: string, text: string): Match | undefined {
  const from = value.toLowerCase().indexOf(text.toLowerCase())
  if (from < 0) return undefined
  const to = from + text.length
  const before = `${from > CHARS_BEFORE ? '…' : ''}${value.slice(Math.max(0, from - CHARS_BEFORE), from)}`
  return { field, before, found: value.slice(from, to), after: value.slice(to, to + CHARS_AFTER) }
}

export function MatchText({ field, before, found, after }: Match): JSX.Element {
  return (
    <span class="soft" title={`${field}: ${before}${found}${after}`}>
      {field}: {before}
      <mark>{found}</mark>
      {after}
    </span>
  )
}
