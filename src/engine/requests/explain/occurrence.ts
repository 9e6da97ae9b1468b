/** Explains a time for which the task has no run, by recomputing the schedule. */

import { iso } from '../../../lib/text.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { BEFORE_ALL_TIMES } from '../../../model/task/record.ts'
import { formatExactDuration } from '../../../model/task/schedule/duration.ts'
import { type Recurrence, recurrenceOf } from '../../../model/task/schedule/recurrence.ts'
import type { RecurringSchedule } from '../../../model/task/schedule/schedule.ts'
import { describeDependencies, isDependencySchedule } from '../../../model/task/schedule/when.ts'
import type { Reason } from '../../../model/task/views.ts'
import { pauseChangedAt, pausedText } from '../../runs/task-pauses.ts'
import { stateOf } from '../../runs/views.ts'
import { explainSkipped, skippedFrom } from './ended-run.ts'
import { excludedReason, missingCalendarReason } from './exceptions.ts'
import { createFinding, type Finding, type OccurrenceFacts } from './finding.ts'

export function explainFutureOccurrence(facts: OccurrenceFacts): Finding {
  const { at, definition, record } = facts
  const { schedule, name } = definition
  if (record === undefined || record.nextAt === Number.POSITIVE_INFINITY)
    return createFinding(
      'will-not-run',
      'ended',
      `The task is ${record === undefined ? 'finished' : stateOf(record)} and has no further occurrences.`,
    )
  const notScheduled = notScheduledReason(facts)
  if (notScheduled !== undefined) return { verdict: 'will-not-run', reasons: [notScheduled] }
  if (record.paused)
    return createFinding(
      'will-not-run',
      'paused',
      `${pausedText(record)}. Resume it with \`carillon resume\`.`,
    )
  if (schedule.kind !== 'at' && schedule.max !== undefined && runsLeft(facts) <= 0)
    return createFinding(
      'will-not-run',
      'max',
      `The task will have reached its maximum of ${schedule.max} runs by then.`,
    )
  const due: Reason = { code: 'scheduled', text: `${scheduleText(definition)} is due at ${iso(at)}.` }
  const noWorker = facts.noWorkerReason(name)
  return { verdict: 'will-run', reasons: noWorker === undefined ? [due] : [due, noWorker] }
}

export function explainPastOccurrence(facts: OccurrenceFacts): Finding {
  const { at, definition, record, past } = facts
  const notScheduled = notScheduledReason(facts)
  if (notScheduled !== undefined) return { verdict: 'did-not-run', reasons: [notScheduled] }
  const passed = past.find(({ ended: { run } }) => {
    const from = run.attempt === 0 ? skippedFrom(run.body) : undefined
    return from !== undefined && from <= at && run.instant >= at
  })
  if (passed !== undefined) return explainSkipped(passed.ended)
  if (at < definition.madeAt)
    return createFinding(
      'did-not-run',
      'later',
      `The schedule did not exist at that time. The task was created or rescheduled at ${iso(definition.madeAt)}.`,
    )
  if (record?.paused === true) return createFinding('did-not-run', 'paused', `${pausedText(record)}.`)
  const resumedAt = pauseChangedAt(record)
  if (resumedAt !== undefined && at < resumedAt)
    return createFinding(
      'did-not-run',
      'paused',
      `The task was paused until ${iso(resumedAt)}. Occurrences during a pause are skipped.`,
    )
  if (record !== undefined && at > record.lastAt)
    return createFinding(
      'waiting',
      'not-reached',
      'The occurrence is due, but the node responsible for the task has not processed it yet.',
    )
  return createFinding(
    'unknown',
    'not-kept',
    'The run is no longer in the run history. `carillon runs --counts` shows the totals for that hour.',
  )
}

/** Explains why the schedule has no occurrence at the time. Returns undefined if it has one. */
function notScheduledReason(facts: OccurrenceFacts): Reason | undefined {
  const { at, definition, past, record } = facts
  const { schedule } = definition
  const isRun = past.some(({ ended }) => ended.run.instant === at)
  if (isRun) return undefined
  if (isDependencySchedule(schedule))
    return {
      code: 'not-scheduled',
      text: `The task has no time-based schedule. It runs ${describeDependencies(schedule)}.`,
    }
  if (schedule.kind === 'at')
    return schedule.at === at
      ? undefined
      : { code: 'not-scheduled', text: `The task is scheduled only for ${iso(schedule.at)}.` }
  const leftOut = missingCalendarReason(facts) ?? excludedReason(facts)
  if (leftOut !== undefined) return leftOut
  if (schedule.kind === 'every' && schedule.from === 'completion') return undefined
  if (schedule.first !== undefined && record?.lastAt === BEFORE_ALL_TIMES && at === record.next)
    return undefined
  const next = effectiveRecurrence(facts, schedule).next(at - 1)
  if (next === at) return undefined
  const text =
    next === undefined ? 'There are no later occurrences' : `The next occurrence is at ${iso(next)}`
  return {
    code: 'not-scheduled',
    text: `${scheduleText(definition)} has no occurrence at ${iso(at)}. ${text}.`,
  }
}

/** Returns how many runs `max` will still allow at the requested time. */
function runsLeft(facts: OccurrenceFacts): number {
  const { at, definition, record, exceptions } = facts
  const { schedule } = definition
  if (schedule.kind === 'at' || schedule.max === undefined || record === undefined) return 1
  let count = schedule.max - record.fired
  const recurrence = effectiveRecurrence(facts, schedule)
  for (
    let next: number | undefined = definition.hasExtendedSchedule
      ? exceptions.upcoming(record)
      : record.nextAt;
    next !== undefined && next < at && count > 0;
    count--
  )
    next = recurrence.next(next)
  return count
}

/** Returns the task's recurrence with its calendars and skips applied. */
function effectiveRecurrence(
  { id, definition, record, exceptions }: OccurrenceFacts,
  schedule: RecurringSchedule,
): Recurrence {
  if (!definition.hasExtendedSchedule) return recurrenceOf(schedule, id)
  if (record?.definition === definition) return exceptions.recurrence(record)
  return exceptions.of(definition)?.recurrence() ?? recurrenceOf(schedule, id)
}

function scheduleText({ schedule }: Definition): string {
  if (schedule.kind === 'at') return 'The task'
  if (schedule.kind === 'every') return `The schedule "every ${formatExactDuration(schedule.everyMs)}"`
  if (schedule.isRrule) return `The rule "${schedule.pattern.replaceAll('\n', ' ')}" in ${schedule.tz}`
  return `The pattern "${schedule.pattern}" in ${schedule.tz}`
}
