/** The `doneBy` option: a time of day with an optional time zone, such as '06:00' or '06:00 Europe/Paris'. */

import { invalid } from '../options/invalid-input.ts'
import { INSTANT_MAX, INSTANT_MIN, instantOfLocal, isZone, localFields } from '../schedule/zone.ts'
import type { Policy } from './policy.ts'

export const DONE_BY_HINT =
  "a 24-hour time of day with an optional IANA time zone, like '06:00' or '06:00 Europe/Paris'"
const MINUTE_MS = 60_000
const DONE_BY_PATTERN = /^([01]?\d|2[0-3]):([0-5]\d)(?: (\S+))?$/

interface DeadlineTask {
  readonly policy: Pick<Policy, 'doneBy'>
  readonly schedule: { readonly kind: string; readonly tz?: string | undefined }
}

/** Validates the option. Appends `tz` if the text names no time zone. Throws INVALID. */
export function parseDoneBy(
  text: string,
  field: string,
  { tz }: { readonly tz?: string | undefined },
): string {
  const [time, , , zone] = DONE_BY_PATTERN.exec(text) ?? []
  if (time === undefined || !isZone(zone ?? 'UTC')) throw invalid(field, text, DONE_BY_HINT)
  return zone === undefined && tz !== undefined ? `${text} ${tz}` : text
}

/** Returns the task's deadline with its effective time zone, or '' if the task has no deadline. */
export function doneByText({ policy: { doneBy = '' }, schedule }: DeadlineTask): string {
  return doneBy === '' || doneBy.includes(' ') ? doneBy : `${doneBy} ${schedule.tz ?? 'UTC'}`
}

/** Returns the first `doneBy` time after a run's scheduled time, or null if the run has no deadline. */
export function deadlineOf(task: DeadlineTask, scheduledAt: number): number | null {
  const [, hour, minute, tz = ''] = DONE_BY_PATTERN.exec(doneByText(task)) ?? []
  if (!isZone(tz) || scheduledAt < INSTANT_MIN || scheduledAt > INSTANT_MAX) return null
  const { year, month, day, ...time } = localFields(tz, scheduledAt)
  const on = (date: number): number => instantOfLocal(tz, year, month, date, Number(hour), Number(minute))
  if (on(day) > scheduledAt) return on(day)
  // After the clocks move back, a time that has passed once can come again.
  const minutesLeft = (Number(hour) - time.hour) * 60 + Number(minute) - time.minute
  return minutesLeft > 0 ? (Math.floor(scheduledAt / MINUTE_MS) + minutesLeft) * MINUTE_MS : on(day + 1)
}
