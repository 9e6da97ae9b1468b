/** Builds the chronological event list. Every item has an entry for its start, and some also have one for their end. */

import type { Span } from '../../../dashboard/parts/span.ts'
import { KINDS } from '../kinds.ts'
import type { Item, Recording } from '../recording.ts'
import { firstIndexWhere } from './rows.ts'

export interface Entry {
  readonly at: number
  /** The item's index in the recording. */
  readonly item: number
  readonly isEnd: boolean
}

export function entriesOf({ items }: Recording): Entry[] {
  const entries: Entry[] = []
  for (const [item, { kind, from, to }] of items.entries()) {
    entries.push({ at: from, item, isEnd: false })
    if (KINDS[kind].ends !== undefined && to !== undefined && Number.isFinite(to))
      entries.push({ at: to, item, isEnd: true })
  }
  // The sort is stable, so an item's start stays before its end.
  return entries.sort((a, b) => a.at - b.at)
}

/** The entries that the search found, with their context. */
export function matchingEntries(entries: readonly Entry[], ranks: Uint8Array): Entry[] {
  return entries.filter(({ item }) => ranks[item] !== 0)
}

/** The range of entries in the span: [first, last + 1). */
export function entriesIn(entries: readonly Entry[], { from, to }: Span): [number, number] {
  const first = firstIndexWhere(entries.length, at => (entries[at] as Entry).at >= from)
  return [first, firstIndexWhere(entries.length, at => (entries[at] as Entry).at > to)]
}

export function entryText({ isEnd }: Entry, { kind, text, to }: Item): string {
  const { ends, row } = KINDS[kind]
  if (isEnd) return `${ends}: ${text}`
  if (row === 'runs' && to !== undefined)
    return `starts: ${text}${Number.isFinite(to) ? '' : ' (and runs to the end)'}`
  return ends !== undefined && to !== undefined && !Number.isFinite(to)
    ? `${text} (to the end of the run)`
    : text
}

/** Abbreviates IDs for readability. For example, m.656815c74dba2336c7@1735689641834 becomes m.6568..36c7@..41834. */
export function shortIds(text: string): string {
  return text
    .replaceAll(/\bm\.([0-9a-f]{4})[0-9a-f]{10}([0-9a-f]{4})\b/g, 'm.$1..$2')
    .replaceAll(/@\d{8}(\d{5})\b/g, '@..$1')
}
