/**
 * Types for alerts, which specify the incidents to report and where to send them. Alerts are shared settings of the
 * mesh (model/wire/settings.ts), and every node evaluates them (engine/alerts/notifier.ts).
 */

import type { Integer } from '../../../lib/integer.ts'

/**
 * The kinds of incident that an alert can report.
 *
 * - `failed`: a run failed permanently, or a circuit breaker is open.
 * - `late`: runs started late, miss their `doneBy` deadline, or are waiting for a failed dependency.
 * - `never-ran`: a run is overdue, stalled, or blocked by a replay mismatch.
 * - `dead`: the number of dead tasks is growing.
 * - `clock`: a node's clock differs from the other clocks.
 * - `copies`: tasks are under-replicated.
 * - `disk`: a node is low on disk space or cannot write to its database.
 * - `outage`: all nodes were down while tasks were due.
 * - `calendar`: a calendar is missing or ends soon.
 * - `process`: the event loop of a process was blocked, or a process ran out of memory.
 */
export const ALERT_KINDS = [
  'failed',
  'late',
  'never-ran',
  'dead',
  'clock',
  'copies',
  'disk',
  'outage',
  'calendar',
  'process',
] as const
export type AlertKind = (typeof ALERT_KINDS)[number]

/** The stored settings of an alert: which problems to report, and where to send the message. */
export interface Alert {
  /** The kinds of problem that fire the alert, such as `'failed'` or `'late'`. */
  readonly on: readonly AlertKind[]
  /**
   * The alert reports failed, late and overdue runs only for the handlers with these names. `undefined` means
   * all handlers.
   */
  readonly handlers?: readonly string[] | undefined
  /** The webhook URL. An alert has either `url` or `command`. */
  readonly url?: string | undefined
  /** The shell command that delivers the alert. */
  readonly command?: string | undefined
  /**
   * The alert fires when a run starts more than this many milliseconds after its scheduled time (a `late`
   * incident).
   */
  readonly lateMs: number
  /**
   * The alert fires when a run has still not started this many milliseconds after it was due (a `never-ran`
   * incident).
   */
  readonly neverRanMs: number
  /** The alert fires when the number of permanently failed tasks grows by this much (a `dead` incident). */
  readonly dead: Integer
  /** The alert fires when a node's clock is off by this many milliseconds (a `clock` incident). */
  readonly skewMs: number
  /** The alert fires when a node has fewer than this many bytes of free storage (a `disk` incident). */
  readonly freeBytes: number
  /** The minimum time between two messages about the same incident, in milliseconds. */
  readonly againMs: number
}

export const DEFAULT_ALERT: Omit<Alert, 'url' | 'command' | 'handlers'> = {
  on: ALERT_KINDS.filter(kind => kind !== 'calendar' && kind !== 'process'),
  lateMs: 60_000,
  neverRanMs: 300_000,
  dead: 10,
  skewMs: 1000,
  freeBytes: 2 ** 30,
  againMs: 3_600_000,
}

/**
 * Returns true if the alert reports this kind of incident for this handler. Older releases store "all kinds" as a list
 * without `calendar` and `process`, so an alert with that full list also reports those kinds.
 */
export function alertCovers({ on, handlers }: Alert, kind: AlertKind, handler: string | undefined): boolean {
  if (handler !== undefined && handlers !== undefined && !handlers.includes(handler)) return false
  return on.includes(kind) || DEFAULT_ALERT.on.every(each => on.includes(each))
}

/** One incident in an alert message. */
export interface ReportedIncident {
  readonly kind: AlertKind
  readonly subject: string
  readonly text: string
  /** Set if the incident has been resolved. */
  readonly isOver?: true
}

/** An alert notification. It groups the incidents that occurred together, with the root cause first. */
export interface AlertMessage {
  /** The name of the alert. */
  readonly alert: string
  readonly kind: AlertKind | 'test'
  /** The affected handler or node, or '' if the message concerns the whole mesh. */
  readonly subject: string
  /** A human-readable description. */
  readonly text: string
  readonly at: number
  /** All incidents in the message. The top-level `kind` and `subject` describe the first incident. */
  readonly incidents?: readonly ReportedIncident[]
  /** The URL of the dashboard, if it is known. */
  readonly link?: string
  /** Set if all incidents in the message have been resolved. */
  readonly isOver?: true
}
