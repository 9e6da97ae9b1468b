/** Changes the skipped occurrences of a recurring task. Skips are part of the schedule, so each change is a new version of the definition. */

import { withSchedule } from '../../model/task/definition.ts'
import { NEVER } from '../../model/task/record.ts'
import type { RecurringSchedule, Skip } from '../../model/task/schedule/schedule.ts'
import { replaceDefinition } from '../../model/task/transitions.ts'
import type { FeatureLifecycle } from './lifecycle/feature-lifecycle.ts'
import type { RunContext } from './lifecycle/host.ts'
import type { LiveRecord } from './live-run.ts'
import { isFromCompletion } from './schedule-exceptions.ts'

interface SkipParts extends Pick<RunContext, 'store' | 'hlc'> {
  readonly lifecycle: Pick<FeatureLifecycle, 'exceptions' | 'occurrences'>
}

/** The number of skips is limited because they are stored in the task's definition. */
export const SKIPS_MAX = 50

/** Replaces the task's skips. Its origin, creation time, runs and occurrence count stay unchanged. */
export function setSkips(
  { store, lifecycle, hlc }: SkipParts,
  record: LiveRecord,
  skips: readonly Skip[],
  done: number,
): void {
  const schedule = {
    ...(record.definition.schedule as RecurringSchedule),
    skips: skips.length === 0 ? undefined : skips,
  }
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
  replaceDefinition(record, definition, next, record.fired, hlc(), store.actorOf(record))
  if (definition.hasExtendedSchedule) lifecycle.exceptions.startVersion(record, done)
  store.created(record)
}

export function addSkipSpan(skips: readonly Skip[], span: Skip): readonly Skip[] {
  return [...removeSkipSpan(skips, span), span].sort((a, b) => a.from - b.from)
}

export function removeSkipSpan(skips: readonly Skip[], removed: Skip): Skip[] {
  return skips
    .flatMap(({ from, to }) => [
      { from, to: Math.min(to, removed.from - 1) },
      { from: Math.max(from, removed.to + 1), to },
    ])
    .filter(({ from, to }) => from <= to)
}
