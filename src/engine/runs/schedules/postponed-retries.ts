/**
 * Marks a retry whose backoff has elapsed, and that now waits only for its calendars (quiet-hours.ts). The mark is the last
 * field of the run's latest error, so the next error erases it.
 */

import { NO_BYTES, type Run } from '../../../model/task/record.ts'
import { isPostponed } from '../../../model/task/unstarted-runs.ts'

const MARK = Buffer.from(',"waitsForCalendar":true}')
/** Stands in for the error of a started run that has none. Clearing a crash mark can erase the error. */
const MARK_ALONE = Buffer.from('{"waitsForCalendar":true}')
const OBJECT_END = Buffer.from('}')

/** Returns true if calendars have postponed the run's next attempt, which may be its first. */
export function waitsForCalendar(run: Run): boolean {
  return (
    run.state === 'retrying' && (isPostponed(run) || endsWith(run.body, MARK) || MARK_ALONE.equals(run.body))
  )
}

/** Returns the run's error with the mark. A first attempt needs no mark. */
export function withCalendarMark({ attempt, body: error }: Run): Uint8Array {
  if (error.length === 0 && attempt > 0) return MARK_ALONE
  const hasFields = error.length > 2 && endsWith(error, OBJECT_END) && !MARK_ALONE.equals(error)
  return hasFields && !endsWith(error, MARK) ? Buffer.concat([error.subarray(0, -1), MARK]) : error
}

export function withoutCalendarMark(error: Uint8Array): Uint8Array {
  if (MARK_ALONE.equals(error)) return NO_BYTES
  return endsWith(error, MARK) ? Buffer.concat([error.subarray(0, -MARK.length), OBJECT_END]) : error
}

function endsWith(bytes: Uint8Array, suffix: Buffer): boolean {
  return bytes.length >= suffix.length && suffix.compare(bytes, bytes.length - suffix.length) === 0
}
