/**
 * Marks a retry whose backoff has elapsed, and that now waits only for its calendars (quiet-hours.ts). The mark is the last
 * field of the run's latest error, so the next error erases it. Older versions wait for the run's next check instead.
 */

import type { Run } from '../../model/task/record.ts'
import { isPostponed } from '../../model/task/unstarted-runs.ts'

const MARK = Buffer.from(',"waitsForCalendar":true}')
const OBJECT_END = Buffer.from('}')

/** Returns true if calendars have postponed the run's next attempt, which may be its first. */
export function waitsForCalendar(run: Run): boolean {
  return run.state === 'retrying' && (isPostponed(run) || endsWith(run.body, MARK))
}

/** Returns the error with the mark. A first attempt has no error and needs no mark. */
export function withCalendarMark(error: Uint8Array): Uint8Array {
  const hasFields = error.length > 2 && endsWith(error, OBJECT_END)
  return hasFields && !endsWith(error, MARK) ? Buffer.concat([error.subarray(0, -1), MARK]) : error
}

export function withoutCalendarMark(error: Uint8Array): Uint8Array {
  return endsWith(error, MARK) ? Buffer.concat([error.subarray(0, -MARK.length), OBJECT_END]) : error
}

function endsWith(bytes: Uint8Array, suffix: Buffer): boolean {
  return bytes.length >= suffix.length && suffix.compare(bytes, bytes.length - suffix.length) === 0
}
