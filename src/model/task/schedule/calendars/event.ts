/** The calendar event that the date list and iCalendar parsers return, and its conversion to a stored string. */

import { DAY_MS } from '../zone.ts'
import { parseSpan } from './calendar.ts'

/** An event in the interval [from, to). The bounds are epoch ms if `kind` is 'utc', and local times otherwise. */
export interface DatedEvent {
  readonly from: number
  readonly to: number
  readonly kind: 'days' | 'local' | 'utc'
  readonly title: string
}

const TITLE_LENGTH_MAX = 60
/** The parsers never produce a date outside these bounds. */
const STORED_DATE_MIN = Date.UTC(1166, 0)
const STORED_DATE_MAX = Date.UTC(10_000, 0)

/** Reduces a title to one short line without control characters, so that it is safe to print in a terminal. */
export function sanitizeTitle(text: string): string {
  return [
    ...text
      .toWellFormed()
      .replace(/[\s\p{Cc}]+/gu, ' ')
      .trim(),
  ]
    .slice(0, TITLE_LENGTH_MAX)
    .join('')
    .trim()
}

/**
 * Matches a title that could be mistaken for part of the date. Such a title is stored in parentheses. Stored calendars
 * depend on this exact pattern.
 */
export const DATE_LIKE_TITLE = /^(?:[-\u2013\u2014.,;:/|"']|(?:to|until) ?\d|\d+[-/.:]\d|\d{8})/i

export function storedTitle(text: string): string {
  const title = sanitizeTitle(text)
  return DATE_LIKE_TITLE.test(title) ? sanitizeTitle(`(${title})`) : title
}

export function formatEventPeriod({ from, to, kind }: DatedEvent): string {
  const iso = (at: number): string => new Date(at).toISOString()
  if (kind === 'days') return [...new Set([from, to - DAY_MS])].map(at => iso(at).slice(0, 10)).join('..')
  return [from, to]
    .map(at => `${iso(at).slice(0, 19).replace(/:00$/, '')}${kind === 'utc' ? 'Z' : ''}`)
    .join('..')
}

/**
 * Parses an entry that is exactly in the stored form, as in a backup or `calendars.list()`. Otherwise returns
 * undefined.
 */
export function storedEventOf(entry: string): DatedEvent | undefined {
  const span = parseSpan(entry)
  if (span === undefined) return undefined
  const { from, to, title, isDays, isUtc } = span
  const event: DatedEvent = { from, to, title, kind: isDays ? 'days' : isUtc ? 'utc' : 'local' }
  return from >= STORED_DATE_MIN &&
    to < STORED_DATE_MAX &&
    `${formatEventPeriod(event)} ${storedTitle(title)}`.trim() === entry
    ? event
    : undefined
}
