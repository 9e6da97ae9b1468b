/** Lists a schedule's next occurrences and the daylight saving transitions in its time zone. */

import type { JSX } from 'preact'
import {
  type ClockChange,
  clockChangeEffectText,
  isAcrossChange,
  nextClockChange,
} from '../../src/model/task/schedule/clock-changes.ts'
import type { Schedule } from '../../src/model/task/schedule/schedule.ts'
import { BROWSER_ZONE, dateText, dayText, formatDuration, relativeTimeText } from '../parts/format.ts'

export function UpcomingOccurrences({
  schedule,
  instants,
  now,
}: {
  schedule: Schedule
  instants: readonly number[]
  now: number
}): JSX.Element {
  const zone = ('tz' in schedule && schedule.tz) || BROWSER_ZONE
  return (
    <>
      <ul class="card list">
        {instants.map((at, i) => (
          <li key={at}>
            <span class="at">{dateText(at, now, zone)}</span>
            {isAcrossChange(zone, instants[i - 1] ?? now, at) ? (
              <span class="late">after a clock change, {relativeTimeText(at, now)}</span>
            ) : (
              <span>{relativeTimeText(at, now)}</span>
            )}
          </li>
        ))}
      </ul>
      <p class="soft small list-zone">Times in {zone}</p>
      {schedule.kind === 'cron' && <DstTransitions schedule={schedule} now={now} />}
    </>
  )
}

/** Explains how the next two daylight saving transitions affect the schedule. */
function DstTransitions({
  schedule,
  now,
}: {
  schedule: Schedule & { kind: 'cron' }
  now: number
}): JSX.Element | null {
  const first = nextClockChange(schedule.tz, now)
  if (first === undefined) return null
  const second = nextClockChange(schedule.tz, first.at + 1)
  const changes = second === undefined ? [first] : [first, second]
  const effects = changes.map(change => ({ change, text: clockChangeEffectText(schedule, change) }))
  const dayOf = ({ at }: ClockChange): string => dayText(at - 1, schedule.tz)
  if (effects.every(({ text }) => text === undefined))
    return (
      <p class="soft small nights">
        Clocks in {schedule.tz} change on {changes.map(dayOf).join(' and ')}. This schedule has no occurrences
        in the skipped or repeated hours.
      </p>
    )
  return (
    <ul class="nights">
      {effects.map(({ change, text }) => (
        <li key={change.at}>
          <b>
            {dayOf(change)}: clocks in {schedule.tz} go {formatDuration(Math.abs(change.byMs))}{' '}
            {change.byMs > 0 ? 'forward' : 'back'}
          </b>
          <br />
          {text ?? 'No occurrence falls in that hour'}.
        </li>
      ))}
    </ul>
  )
}
