/** An event as the readers of date lists and iCalendar files return it, and its stored form. */

import { DAY_MS } from '../zone.ts'
import { parseSpan } from './calendar.ts'

/** From `from` up to `to`, without that: local times, or instants if it is in UTC. */
export interface DatedEvent {
  readonly from: number
  readonly to: number
  readonly kind: 'days' | 'local' | 'utc'
  readonly title: string
}

const TITLE_MAX = 60
/** No reader stores a date outside these bounds. */
const STORED_FROM = Date.UTC(1166, 0)
const STORED_TO = Date.UTC(10_000, 0)

/** On one line, and without what a terminal would obey. */
export function titleOf(text: string): string {
  return [
    ...text
      .toWellFormed()
      .replace(/[\s\p{Cc}]+/gu, ' ')
      .trim(),
  ]
    .slice(0, TITLE_MAX)
    .join('')
    .trim()
}

/** Such a title could be read as a part of the date, so it is stored in parentheses. Stored calendars depend on this exact pattern. */
export const LIKE_TIMES = /^(?:[-\u2013\u2014.,;:/|"']|(?:to|until) ?\d|\d+[-/.:]\d|\d{8})/i

export function keptTitle(text: string): string {
  const title = titleOf(text)
  return LIKE_TIMES.test(title) ? titleOf(`(${title})`) : title
}

export function timesText({ from, to, kind }: DatedEvent): string {
  const iso = (at: number): string => new Date(at).toISOString()
  if (kind === 'days') return [...new Set([from, to - DAY_MS])].map(at => iso(at).slice(0, 10)).join('..')
  return [from, to]
    .map(at => `${iso(at).slice(0, 19).replace(/:00$/, '')}${kind === 'utc' ? 'Z' : ''}`)
    .join('..')
}

/** The event of an entry that is exactly in the stored form, as in a backup or in the result of `calendars.list()`. */
export function storedEventOf(entry: string): DatedEvent | undefined {
  const span = parseSpan(entry)
  if (span === undefined) return undefined
  const { from, to, title, isDays, isUtc } = span
  const event: DatedEvent = { from, to, title, kind: isDays ? 'days' : isUtc ? 'utc' : 'local' }
  return from >= STORED_FROM && to < STORED_TO && `${timesText(event)} ${keptTitle(title)}`.trim() === entry
    ? event
    : undefined
}
