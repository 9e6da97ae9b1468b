/**
 * Encodings that carry a feature inside a format which predates the feature. Stored data has these encodings, so they
 * cannot change. A new feature should announce a capability instead (model/wire/capabilities.ts).
 */

import { calendarsOf, type Schedule } from './schedule/schedule.ts'

/** Handler names cannot contain a slash, so no worker receives a task whose stored name has this suffix. */
export const RESERVED_NAME_SUFFIX = '/needs-a-newer-carillon'

// --- Extended schedules use calendars, skips, an RRULE or Quartz day syntax. They are stored inside a placeholder interval, under a
// reserved handler name. The wrapper also marks the record's `next` as a time to check, not an occurrence (engine/runs/schedules/schedule-exceptions.ts).

const EXTENDED_SCHEDULE_PREFIX = '{"kind":"every","from":"completion","everyMs":1,"anchor":0,"is":'
/** Matches the Quartz day-of-month syntax in a cron pattern, such as `L-3`, `LW` or `15W`. */
const QUARTZ_DAYS = /\b(?:l-\d|lw|\d+w)/i

/** The stored handler name and schedule text of a recurring task. */
export function encodeRecurring(name: string, schedule: Schedule): { name: string; text: string } {
  const text = JSON.stringify(schedule)
  if (!isExtended(schedule)) return { name, text }
  return { name: name + RESERVED_NAME_SUFFIX, text: `${EXTENDED_SCHEDULE_PREFIX}${text}}` }
}

function isExtended(schedule: Schedule): boolean {
  if (schedule.kind === 'at') return false
  if (schedule.skips !== undefined || calendarsOf(schedule).length > 0) return true
  return schedule.kind === 'cron' && (schedule.isRrule === true || QUARTZ_DAYS.test(schedule.pattern))
}

export function isExtendedScheduleText(text: string): boolean {
  return text.startsWith(EXTENDED_SCHEDULE_PREFIX)
}

export function decodeScheduleText(text: string): string {
  return isExtendedScheduleText(text) ? text.slice(EXTENDED_SCHEDULE_PREFIX.length, -1) : text
}

export function decodeHandlerName(name: string): string {
  return name.endsWith(RESERVED_NAME_SUFFIX) ? name.slice(0, -RESERVED_NAME_SUFFIX.length) : name
}

// --- A run that failed as poison has this value in its `fence` field. At-least-once runs have no fencing token.
// Version 0.4.0 and earlier also store 1 there for a suspect. That value is ignored.

export const POISON_FENCE = 2

// --- The `retry` call has two further names.

/** The name from which a call's request ID is derived. It cannot change, because a call may be repeated after an upgrade. */
export function requestIdMethod(method: string, fields: object): string {
  if (method !== 'retry') return method
  const { payload, from, asItIs } = fields as Record<string, unknown>
  if (from !== undefined || asItIs !== undefined) return 'retry-steps'
  return payload === undefined ? 'retry' : 'redrive'
}

/** Version 0.6.1 sends a retry under these names. */
export function decodeCall<Request extends { readonly method?: unknown }>(request: Request): Request {
  const isAlias = request.method === 'redrive' || request.method === 'retry-steps'
  return isAlias ? { ...request, method: 'retry' } : request
}
