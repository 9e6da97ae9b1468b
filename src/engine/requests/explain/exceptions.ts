/** Explains how calendars and skips affect an occurrence. It uses the current calendars, even for past times. */

import { iso } from '../../../lib/text.ts'
import { recurrenceOf } from '../../../model/task/schedule/recurrence.ts'
import type { RecurringSchedule } from '../../../model/task/schedule/schedule.ts'
import type { Reason, Verdict } from '../../../model/task/views.ts'
import { lastProcessedAt } from '../../runs/schedules/schedule-exceptions.ts'
import type { OccurrenceFacts } from './finding.ts'

/** The maximum number of occurrences searched for the original time of a moved occurrence. */
const SEARCHED_OCCURRENCES_MAX = 500

/** Returns a reason if the task is waiting for a calendar. */
export function missingCalendarReason({ definition, exceptions }: OccurrenceFacts): Reason | undefined {
  if (!definition.hasExtendedSchedule || exceptions.of(definition) !== undefined) return undefined
  return exceptions.unavailableReason(definition.schedule as RecurringSchedule)
}

/** Returns a reason if a calendar or a skip excludes the time. */
export function excludedReason({ at, definition, exceptions }: OccurrenceFacts): Reason | undefined {
  const rules = definition.hasExtendedSchedule ? exceptions.of(definition) : undefined
  const against = rules?.exclusionAt(at)
  if (rules === undefined || against === undefined) return undefined
  const { code, text } = against
  if (code === 'skip')
    return {
      code,
      text: `The occurrence is excluded: ${text}. To cancel the task's upcoming skips, run \`carillon skip ${definition.id} --undo\`.`,
    }
  const schedule = definition.schedule as RecurringSchedule
  const isOwn = recurrenceOf(schedule, definition.id).next(at - 1) === at
  const moved = isOwn ? rules.movedTo(at) : undefined
  return {
    code,
    text:
      moved === undefined
        ? `The occurrence is excluded: ${text}.`
        : `The occurrence is excluded: ${text}. The option otherwise: "${schedule.otherwise}" moves it to ${iso(moved)}.`,
  }
}

/** Returns additional reasons if a calendar moved the occurrence or is delaying its catch-up run. */
export function exceptionReasons(
  facts: OccurrenceFacts,
  finding: { readonly verdict: Verdict; readonly reasons: readonly Reason[] },
): Reason[] {
  const { at, now, definition, record, exceptions } = facts
  if (!definition.hasExtendedSchedule) return []
  const rules = exceptions.of(definition)
  if (rules === undefined)
    return finding.reasons.some(({ code }) => code === 'no-calendar') ? [] : [missingCalendarReason(facts)!]
  const reasons: Reason[] = []
  const schedule = definition.schedule as RecurringSchedule
  const own = recurrenceOf(schedule, definition.id)
  if (schedule.otherwise !== undefined && own.next(at - 1) !== at && rules.unskipped().next(at - 1) === at) {
    let from = own.next(schedule.otherwise === 'next' ? rules.closedSince(at) : at)
    for (let n = 0; from !== undefined && n < SEARCHED_OCCURRENCES_MAX && rules.movedTo(from) !== at; n++)
      from = own.next(from)
    const why = from !== undefined && rules.movedTo(from) === at ? rules.exclusionAt(from) : undefined
    if (why !== undefined)
      reasons.push({
        code: 'moved',
        text: `The occurrence was moved here from ${iso(from!)}, which is excluded: ${why.text}.`,
      })
  }
  const isPending = record !== undefined && finding.verdict === 'waiting' && at > lastProcessedAt(record)
  const closed = isPending ? rules.exclusionAt(now) : undefined
  if (closed?.code === 'calendar')
    reasons.push({
      code: 'calendar',
      text: `The run was missed and cannot catch up now, because the current time is excluded: ${closed.text}. The misfire policy applies once the calendar allows runs again.`,
    })
  return reasons
}
