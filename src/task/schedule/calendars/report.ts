/** Describes which events of a file went into a calendar. The report is returned by `calendars.set` and is not stored. */

import type { CalendarView } from './calendar.ts'

export const LEFT_OUT_REASONS = [
  'observance',
  'working-day',
  'not-included',
  'excluded',
  'no-duration',
  'cancelled',
  'superseded',
  'out-of-range',
  'heading',
] as const

export type LeftOutReason = (typeof LEFT_OUT_REASONS)[number]

/** The events of a file that share a title. */
export interface EventGroup {
  readonly title: string
  /** Number of events. A recurring event counts once. */
  readonly count: number
  /** The line on which the first event begins, from 1. */
  readonly line: number
  /** The categories of the first event. */
  readonly categories: readonly string[]
}

export interface CalendarReport {
  /** The events that the calendar contains. Lists at most 2,000 titles. */
  readonly taken: readonly EventGroup[]
  /** The events that the calendar does not contain. Lists at most 2,000 titles per reason. */
  readonly leftOut: ReadonlyArray<EventGroup & { readonly reason: LeftOutReason }>
  /** Likely mistakes, as messages for people. */
  readonly warnings: readonly string[]
}

export interface CalendarResult extends CalendarView {
  /** Present if the calendar was read from `ics` or from a string of `dates`, or if `include` or `exclude` was given. */
  readonly report?: CalendarReport | undefined
}

export const REASON_TEXTS: Readonly<Record<LeftOutReason, string>> = {
  observance: 'marked as an observance',
  'working-day': 'marked as a working day',
  'not-included': 'not included',
  excluded: 'excluded',
  'no-duration': 'without a duration',
  cancelled: 'cancelled',
  superseded: 'replaced by a later version with the same UID',
  'out-of-range': 'outside the stored period',
  heading: 'read as a heading',
}
