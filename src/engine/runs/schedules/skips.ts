/** Changes the skipped occurrences of a recurring task. Skips are part of the schedule, so each change is a new version of the definition. */

import { withSchedule } from '../../../model/task/definition.ts'
import { elapsedOccurrences } from '../../../model/task/policy/misfire.ts'
import { NEVER } from '../../../model/task/record.ts'
import type { RecurringSchedule, Skip } from '../../../model/task/schedule/schedule.ts'
import { replaceDefinition } from '../../../model/task/transitions.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRecord } from '../live-run.ts'
import type { MissedOccurrences } from './occurrences.ts'
import { isFromCompletion, lastProcessedAt } from './schedule-exceptions.ts'

interface SkipParts extends Pick<RunContext, 'store'> {
  readonly lifecycle: Pick<FeatureLifecycle, 'exceptions' | 'occurrences'>
}

/** Replaces the task's skips. Its origin, creation time, runs and occurrence count stay unchanged. */
export function setSkips(
  { store, lifecycle }: SkipParts,
  record: LiveRecord,
  skips: readonly Skip[],
  done: number,
  hlc: number,
): void {
  const schedule = {
    ...(record.definition.schedule as RecurringSchedule),
    skips: skips.length === 0 ? undefined : skips,
  }
  lifecycle.occurrences.redefining(record)
  const definition = withSchedule(record.definition, schedule)
  // While a task has skips, `next` may be only the time of the next check. After the last skip is removed, `next` must
  // be a real occurrence again.
  const needsOccurrence =
    !definition.hasExtendedSchedule && record.next !== NEVER && !isFromCompletion(schedule)
  const next = needsOccurrence
    ? (lifecycle.occurrences.recurrence({ definition })?.next(done) ?? NEVER)
    : record.next
  // Journal unwritten runs first. The new version marks their occurrences as reached, so a crash would otherwise lose
  // them.
  if (record.runs.some(run => run.n === 0 && record.isOpen(run))) store.updated(record, { times: true })
  replaceDefinition(record, definition, next, record.fired, hlc, store.actorOf(record))
  if (definition.hasExtendedSchedule) lifecycle.exceptions.startVersion(record, done)
  store.created(record)
}

/** Returns the time after which occurrences can still be skipped. */
export function processedUpToOf(record: LiveRecord, now: number): number {
  return Math.min(lastProcessedAt(record), Math.max(record.lastAt, Math.floor(now)))
}

/** Advances a recurring task to its first occurrence after `now`, and returns any skipped occurrences. */
export function skipPausedOccurrences(
  lifecycle: SkipParts['lifecycle'],
  record: LiveRecord,
  now: number,
): Omit<MissedOccurrences, 'why'> | undefined {
  const { definition, nextAt } = record
  const recurrence = lifecycle.occurrences.recurrence(record)
  if (recurrence === undefined || nextAt > now) return undefined
  if (definition.hasExtendedSchedule && !isFromCompletion(definition.schedule as RecurringSchedule))
    return lifecycle.exceptions.skipPausedOccurrences(record, now)
  record.next = recurrence.next(now) ?? NEVER
  return elapsedOccurrences(recurrence, nextAt, now)
}
