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

/**
 * An entry in a calendar import report. Events with the same title, such as each year's "Christmas Day",
 * share one entry.
 */
export interface EventGroup {
  readonly title: string
  /** The number of events with this title in the imported file. A recurring event counts once. */
  readonly count: number
  /** The line number in the imported file of the first event with this title, starting at 1. */
  readonly line: number
  /** The categories, such as `Public holiday`, of the first event with this title. */
  readonly categories: readonly string[]
}

/** Lists which events of a file were added to a calendar, and which were left out. */
export interface CalendarReport {
  /** The events of the imported file that were added to the calendar. At most 2,000 event titles are listed. */
  readonly taken: readonly EventGroup[]
  /**
   * The events of the imported file that were not added to the calendar, and why. At most 2,000 event titles
   * are listed per reason.
   */
  readonly leftOut: ReadonlyArray<EventGroup & { readonly reason: LeftOutReason }>
  /** Human-readable warnings about likely mistakes in the input. */
  readonly warnings: readonly string[]
}

/** The stored calendar, as returned by `calendars.set()`. */
export interface CalendarResult extends CalendarView {
  /**
   * Lists which events of the input were added to the calendar and which were omitted. Present if you
   * imported a file, filtered with `include` or `exclude`, or the input caused warnings.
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
