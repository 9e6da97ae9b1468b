/**
 * Skips occurrences of a recurring task manually. Skips are stored in a new version of the task's definition, so they
 * are persisted and replicated with it. They survive when an application schedules the task again
 * (engine/runs/schedules/replace-definition.ts).
 *
 * A skipped day is stored as a period, so it stays skipped if a deployment or a calendar changes the time of day.
 */

import { CarillonError } from '../../errors.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import { NEVER } from '../../model/task/record.ts'
import { readInstant } from '../../model/task/schedule/instant.ts'
import { Jitter } from '../../model/task/schedule/jitter.ts'
import type { Recurrence } from '../../model/task/schedule/recurrence.ts'
import { type RecurringSchedule, type Skip, zoneNameOf } from '../../model/task/schedule/schedule.ts'
import {
  addSkipSpan,
  mergeOldestSkips,
  removeSkipSpan,
  SKIPS_MAX,
  STORED_SKIPS_MAX,
} from '../../model/task/schedule/skip-spans.ts'
import { dependencyIdsOf } from '../../model/task/schedule/when.ts'
import { checkZone, DAY_MS, INSTANT_MAX, localToInstant } from '../../model/task/schedule/zone.ts'
import type { Skipped } from '../../model/task/views.ts'
import type { CallRequest } from '../../model/wire/calls.ts'
import type { Lifecycle } from '../runs/lifecycle.ts'
import type { LiveRecord, LiveRun } from '../runs/live-run.ts'
import type { Ownership } from '../runs/ownership.ts'
import { isFromCompletion } from '../runs/schedules/schedule-exceptions.ts'
import { processedUpToOf, setSkips } from '../runs/schedules/skips.ts'
import type { TaskStore } from '../store/task-store.ts'

interface SkipParts {
  readonly lifecycle: Lifecycle
  readonly ownership: Pick<Ownership, 'mayLackChanges'>
  readonly store: TaskStore<LiveRun>
  readonly now: () => number
}

/** The maximum number of occurrences listed in a response. */
const LISTED_OCCURRENCES_MAX = 100

export function skip(
  parts: SkipParts,
  { at, tz, undo, caller, n }: CallRequest<'skip'>,
  record: LiveRecord,
): Skipped {
  const { exceptions } = parts.lifecycle
  const { id, definition } = record
  if (!definition.recurring)
    throw new CarillonError(
      'CONFLICT',
      `Cannot skip task "${id}", because it is not recurring. Cancel or reschedule it instead.`,
    )
  const schedule = definition.schedule as RecurringSchedule
  if (dependencyIdsOf(schedule) !== undefined)
    throw new CarillonError(
      'CONFLICT',
      `Cannot skip task "${id}", because it is triggered by its dependencies. Pause it, or skip a dependency.`,
    )
  const processedUpTo = processedUpToOf(record, parts.now())
  const before = schedule.skips ?? []
  const instants = recurrenceWithoutSkips(parts, record)
  const next = definition.hasExtendedSchedule ? exceptions.upcoming(record) : record.nextAt
  let span = at === undefined ? undefined : parseSpan(at, tz ?? zoneNameOf(schedule), parts.now())
  // If an undo matches a stored skip exactly, do not shift it by the task's jitter. Earlier releases stored skipped
  // days without that shift.
  const isStored = undo === true && before.some(({ from, to }) => from === span?.from && to === span.to)
  if (span !== undefined && !isStored)
    span = applyJitterToSpan(span, new Jitter(definition, exceptions.of(definition)), instants)
  let requested: Skip
  let changed: readonly Skip[]
  let skips: readonly Skip[]
  if (undo === true) {
    // Past skips stay unless the caller names them, because a backfill must still omit those occurrences.
    const pastUpTo = record.paused ? Math.floor(parts.now()) : processedUpTo
    requested = span ?? { from: pastUpTo + 1, to: INSTANT_MAX }
    const { from, to } = requested
    changed = before.map(each => ({ from: Math.max(each.from, from), to: Math.min(each.to, to) }))
    skips = removeSkipSpan(before, requested)
  } else {
    if (span === undefined && next === NEVER)
      throw new CarillonError('CONFLICT', `Task "${id}" has no upcoming occurrence to skip.`)
    span ??= { from: next, to: next }
    if (occurrencesWithin(instants, span, processedUpTo).length === 0)
      throw noOccurrenceError(at, span, instants, processedUpTo)
    // Start the skip after any open run. A run inside a skip would be mistaken for one started by an owner that had not
    // received the skip.
    const { from, to } = span
    if (
      record.runs.some(
        run => !run.manual && run.instant >= from && run.instant <= processedUpTo && record.isOpen(run),
      )
    )
      span = { from: processedUpTo + 1, to }
    requested = span
    changed = [span]
    skips = addSkipSpan(before, span)
  }
  // A merged skip must not cover an open run, which would be skipped if it has not started or is returned.
  const open = record.runs
    .filter(run => record.isOpen(run))
    .map(({ instant }) => ({ from: instant, to: instant }))
  skips = mergeOldestSkips(skips, processedUpTo, undo === true ? [requested, ...open] : open)
  if (skips.length > STORED_SKIPS_MAX || skips.filter(({ to }) => to > processedUpTo).length > SKIPS_MAX)
    throw new CarillonError(
      'TOO_MANY',
      `Task "${id}" already has the maximum of ${SKIPS_MAX} skips. To exclude more dates, set \`except\` to a calendar.`,
    )
  const hlc = parts.lifecycle.actions.command(record, undo === true ? 'unskip' : 'skip', { caller, n }, [
    requested,
  ])
  // A repeated skip gets a new version, so that the merge itself overrides a concurrent undo.
  const mayBeUndone =
    undo !== true && record.actions !== undefined && parts.ownership.mayLackChanges(record.range)
  if (mayBeUndone || JSON.stringify(skips) !== JSON.stringify(before))
    setSkips(parts, record, skips, processedUpTo, hlc)
  const nextAt = record.definition.hasExtendedSchedule ? exceptions.upcoming(record) : record.nextAt
  // Undoing an explicit period also lists past occurrences, which a backfill can now run.
  const listAfter = undo === true && span !== undefined ? 0 : processedUpTo
  return {
    id,
    instants: changed
      .flatMap(each => occurrencesWithin(instants, each, listAfter))
      .slice(0, LISTED_OCCURRENCES_MAX),
    nextAt: nextAt === NEVER ? null : nextAt,
  }
}

/** Returns the task's recurrence without its skips. */
function recurrenceWithoutSkips({ lifecycle }: SkipParts, record: LiveRecord): Recurrence {
  const { definition, nextAt } = record
  const exceptions = lifecycle.exceptions.of(definition)
  if (exceptions === undefined)
    throw new CarillonError(
      'CONFLICT',
      `Cannot skip task "${record.id}", because one of its calendars is missing. Run \`carillon explain\` to see which.`,
    )
  if (nextAt === NEVER && !isFromCompletion(definition.schedule as RecurringSchedule))
    return { next: () => undefined }
  if (!isFromCompletion(definition.schedule as RecurringSchedule)) return exceptions.unskipped()
  // For an interval measured from completion, only the next occurrences are known.
  const known = [
    exceptions.opensAt(nextAt === NEVER ? INSTANT_MAX : nextAt),
    lifecycle.exceptions.upcoming(record),
  ]
  return { next: after => known.find(each => each > after && each < INSTANT_MAX) }
}

/** Parses a time, a date or a date range. Throws INVALID. */
function parseSpan(at: number | string, tz: string, now: number): Skip {
  checkZone(tz)
  const [, first, last = first] = /^\s*(\d{4}-\d\d-\d\d)(?:\.\.(\d{4}-\d\d-\d\d))?\s*$/.exec(String(at)) ?? []
  const [from = 0, lastAt = 0] = [first ?? at, last ?? at].map(each => readInstant(each, 'at', { tz, now }))
  if (from < 0 || lastAt > INSTANT_MAX - 2 * DAY_MS)
    throw invalid('at', at, 'a time in the years 1970 to 9999')
  if (lastAt < from) throw invalid('at', at, 'a date range whose first day is not after its last day')
  return { from, to: last === undefined ? from : localToInstant(Date.parse(last) + DAY_MS, tz) - 1 }
}

/**
 * Shifts a skipped period by the task's jitter. Users give the times without jitter, but skips store the times at which
 * runs are actually due.
 */
function applyJitterToSpan({ from, to }: Skip, jitter: Jitter, instants: Recurrence): Skip {
  if (from < to)
    return { from: jitter.boundaryOf(from, instants), to: jitter.boundaryOf(to + 1, instants) - 1 }
  const at = jitter.dueOf(from, instants)
  return { from: at, to: at }
}

function occurrencesWithin(instants: Recurrence, { from, to }: Skip, processedUpTo: number): number[] {
  const found: number[] = []
  let at = instants.next(Math.max(from - 1, processedUpTo))
  for (; at !== undefined && at <= to && found.length < LISTED_OCCURRENCES_MAX; at = instants.next(at))
    found.push(at)
  return found
}

function noOccurrenceError(
  at: unknown,
  { from, to }: Skip,
  instants: Recurrence,
  processedUpTo: number,
): CarillonError {
  const next = instants.next(Math.max(to, processedUpTo))
  // The user may have meant a slightly earlier occurrence, so mention it.
  const earlier =
    from === to ? occurrencesWithin(instants, { from: from - DAY_MS / 2, to }, processedUpTo) : []
  const before = earlier.length < LISTED_OCCURRENCES_MAX ? earlier.at(-1) : undefined
  const none =
    before === undefined
      ? 'the task has no occurrence at that time'
      : `the task has no occurrence at that time (the previous one is ${new Date(before).toISOString()})`
  const why = to <= processedUpTo ? 'that time is in the past' : none
  const after =
    next === undefined
      ? 'and no later occurrence is known'
      : `and the next occurrence is ${new Date(next).toISOString()}`
  return invalid(
    'at',
    typeof at === 'number' ? new Date(at) : at,
    `an upcoming occurrence of the task, or its day: ${why}, ${after}`,
  )
}
