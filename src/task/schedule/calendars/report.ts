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

/** Lists which events of a file were added to a calendar, and which were left out. */
export interface CalendarReport {
  /** The events that the calendar contains. Lists at most 2,000 titles. */
  readonly taken: readonly EventGroup[]
  /** The events that the calendar does not contain. Lists at most 2,000 titles per reason. */
  readonly leftOut: ReadonlyArray<EventGroup & { readonly reason: LeftOutReason }>
  /** Human-readable warnings about likely mistakes in the input. */
  readonly warnings: readonly string[]
}

/** The stored calendar, as returned by `calendars.set()`. */
export interface CalendarResult extends CalendarView {
  /**
   * Which events were added or left out. Present if `ics`, a string of `dates`, `include` or `exclude` was given, or if there are
   * warnings.
   */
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
