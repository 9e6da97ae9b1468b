/** Prints which events of a file went into a calendar, and which were left out. */

import { printable } from '../lib/text.ts'
import {
  type CalendarReport,
  type EventGroup,
  REASON_TEXTS,
} from '../model/task/schedule/calendars/report.ts'
import { pluralize } from './arguments.ts'

const LISTED_NAMES_MAX = 100
/**
 * The maximum number of titles to list for events outside the imported date range. It is low because old events are
 * rarely of interest.
 */
const OUT_OF_RANGE_TITLES_MAX = 5

export function reportLines({ taken, leftOut }: CalendarReport): string[] {
  const categories = [...new Set([...taken, ...leftOut].flatMap(group => group.categories))]
  const lines = taken.length === 0 ? [] : [`imported ${countText(taken, 'event')}: ${titlesText(taken)}`]
  for (const [reason, groups] of Map.groupBy(leftOut, group => group.reason)) {
    const count = countText(groups, reason === 'heading' ? 'line' : 'event')
    const titles = titlesText(groups, reason === 'out-of-range' ? OUT_OF_RANGE_TITLES_MAX : LISTED_NAMES_MAX)
    lines.push(`ignored ${count} ${REASON_TEXTS[reason]}: ${titles}`)
  }
  if (categories.length > 0) lines.push(`categories: ${listText(categories, LISTED_NAMES_MAX)}`)
  return lines.map(line => printable(line))
}

function countText(groups: readonly EventGroup[], noun: string): string {
  return pluralize(
    groups.reduce((sum, { count }) => sum + count, 0),
    noun,
  )
}

function titlesText(groups: readonly EventGroup[], max = LISTED_NAMES_MAX): string {
  const titles = groups.map(({ title, count, line }) =>
    count === 1 ? title || `untitled (line ${line})` : `${title || 'untitled'} (${count})`,
  )
  return listText(titles, max)
}

function listText(names: readonly string[], max: number): string {
  return `${names.slice(0, max).join('; ')}${names.length > max ? ` and ${names.length - max} more` : ''}`
}
