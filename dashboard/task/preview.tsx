/** The task form's preview of the runs that the task will have after it is saved. */

import type { JSX } from 'preact'
import { useMemo, useRef } from 'preact/hooks'
import { keepsAutoJitter } from '../../src/model/task/schedule/auto-jitter.ts'
import { Jitter } from '../../src/model/task/schedule/jitter.ts'
import { movedSkips, type Timing } from '../../src/model/task/schedule/moved-skips.ts'
import type { RecurringSchedule, Schedule } from '../../src/model/task/schedule/schedule.ts'
import { withoutSkips } from '../../src/model/task/schedule/skip-spans.ts'
import { isDependencySchedule } from '../../src/model/task/schedule/when.ts'
import type { TaskView } from '../../src/model/task/views.ts'
import { effectiveRecurrence } from '../data/calendars.ts'
import { nextOccurrences } from '../overview/timeline-rows.ts'
import { scheduleInWords } from '../parts/format.ts'
import { UpcomingOccurrences } from './upcoming.tsx'

const PREVIEW_COUNT = 8

interface PreviewProps {
  /** Undefined while the form has an error. */
  valid: Schedule | undefined
  task: TaskView | undefined
  /** Empty if the node will generate the ID. */
  id: string
  now: number
}

export function Preview({ valid, task, id, now }: PreviewProps): JSX.Element {
  // Keep showing the last valid schedule while the user types.
  const latest = useRef(valid)
  latest.current = valid ?? latest.current
  const schedule = latest.current
  const instants = useMemo(
    () => (schedule === undefined ? [] : runTimesOf(schedule, task, id, Date.now())),
    [schedule, task, id, Math.floor(now / 60_000)],
  )
  if (schedule === undefined) return <p class="soft">Enter a schedule to preview its upcoming runs.</p>
  return (
    <section aria-labelledby="preview">
      {valid === undefined && (
        <p class="soft small">The form has an error. This preview shows the last valid schedule.</p>
      )}
      <h2 id="preview">{schedule.kind === 'at' ? 'Scheduled time' : 'Upcoming runs'}</h2>
      <p class="why">{scheduleInWords(schedule, now)}</p>
      {task?.state === 'paused' && <p class="soft small">The task stays paused until you resume it.</p>}
      {!isDependencySchedule(schedule) && <UpcomingOccurrences {...{ schedule, instants, now }} />}
      {!isJitterKnown(schedule, task, id) && (
        <p class="soft small nights">
          These times omit the jitter, because the node chooses it when you save.
        </p>
      )}
    </section>
  )
}

/** The jitter follows from the task's ID. With `auto`, it follows from the load when the task is saved. */
function isJitterKnown(schedule: Schedule, task: TaskView | undefined, id: string): boolean {
  if (schedule.kind === 'at') return true
  if (schedule.autoJitter === undefined) return id !== '' || (schedule.jitterMs ?? 0) === 0
  return task !== undefined && keepsAutoJitter(task.schedule as RecurringSchedule, schedule)
}

function runTimesOf(given: Schedule, task: TaskView | undefined, id: string, now: number): number[] {
  if (given.kind === 'at') return [given.at]
  if (task !== undefined && JSON.stringify(withoutSkips(task.schedule)) === JSON.stringify(given))
    return nextOccurrences({ ...task, state: 'scheduled' }, Number.POSITIVE_INFINITY, PREVIEW_COUNT)
  const timingOf = (schedule: RecurringSchedule): Timing => ({
    schedule,
    jitter: new Jitter({ id, schedule }),
    occurrenceAfter: at =>
      effectiveRecurrence({ ...schedule, skips: undefined }, id).next(at) ?? Number.POSITIVE_INFINITY,
  })
  const before = task?.schedule.kind === 'at' ? undefined : task?.schedule
  const known = isJitterKnown(given, task, id) ? given : { ...given, jitterMs: 0 }
  const schedule = {
    ...known,
    skips: before?.skips && movedSkips(before.skips, timingOf(before), timingOf(known)),
  }
  const nextAt =
    task === undefined && given.first === 'now' ? now : effectiveRecurrence(schedule, id).next(now)
  // Runs count towards `max` only from the first schedule that had one.
  const occurrences = before?.max === undefined ? 0 : (task?.occurrences ?? 0)
  const saved = { id, schedule, state: 'scheduled', nextAt: nextAt ?? null, occurrences } as const
  return nextOccurrences(saved, Number.POSITIVE_INFINITY, PREVIEW_COUNT)
}
