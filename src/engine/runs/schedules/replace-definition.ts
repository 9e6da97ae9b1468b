/**
 * Replaces the definition of a live task, for example when a new release schedules the task at startup. The new
 * definition determines future occurrences. Queued runs, retries and missed occurrences remain. They execute with the
 * new definition, because the old handler may no longer exist.
 *
 * - If the schedule is unchanged, so is the next occurrence.
 * - A one-off task is moved and runs once at its new time. A run that a worker already has also continues.
 *   That run keeps its payload for further attempts, unless the handler changes.
 * - The unread messages of a run that the replacement ends move to the next run.
 * - Manually skipped occurrences stay skipped, also if they move to another time of their day.
 * - A change of the jitter neither repeats nor drops an occurrence.
 * - `max` keeps counting from the first definition that had one.
 */

import { type Definition, withSchedule } from '../../../model/task/definition.ts'
import { BEFORE_ALL_TIMES, NEVER } from '../../../model/task/record.ts'
import { keepsAutoJitter } from '../../../model/task/schedule/auto-jitter.ts'
import { Jitter } from '../../../model/task/schedule/jitter.ts'
import { movedSkips, scheduleComparisonKey, type Timing } from '../../../model/task/schedule/moved-skips.ts'
import { withExistingRhythm } from '../../../model/task/schedule/moving-start.ts'
import { stableJitter } from '../../../model/task/schedule/recurrence.ts'
import type { RecurringSchedule } from '../../../model/task/schedule/schedule.ts'
import { dependencyIdsOf } from '../../../model/task/schedule/when.ts'
import { isRunEnd } from '../../../model/task/states.ts'
import { workflowStepsOf } from '../../../model/task/steps/steps.ts'
import {
  carriedOccurrenceCount,
  isTaskFinished,
  maxOccurrencesOf,
  replaceDefinition,
} from '../../../model/task/transitions.ts'
import { COMMAND_HANDLER } from '../../../model/wire/command-allowlist.ts'
import { outcomeWithoutResult } from '../../../model/wire/worker-protocol.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { Lifecycle } from '../lifecycle.ts'
import { isCreatedEarly, type LiveRecord, LiveRun } from '../live-run.ts'
import { isCoalesced, outlivesNewCall } from './coalescing.ts'
import { isFromCompletion, lastProcessedAt } from './schedule-exceptions.ts'

interface ReplaceParts {
  readonly store: TaskStore<LiveRun>
  readonly lifecycle: Lifecycle
  readonly now: () => number
}

/**
 * Replaces the definition. Returns false if the task ended first, for example with a due occurrence. A correction passes the
 * timestamp of the original request as `requestHlc`. Unlike a `schedule()` call, an update asks for no run of its own, and
 * does not restart the count of occurrences.
 */
export function replaceTask(
  parts: ReplaceParts,
  record: LiveRecord,
  given: Definition,
  requestHlc?: number,
  cause: 'schedule' | 'update' = 'schedule',
): boolean {
  const { store, lifecycle, now } = parts
  const before = record.definition
  lifecycle.occurrences.redefining(record)
  const definition = withSkipsOf(lifecycle, record, given)
  // Cancel these runs first, because their cleanup needs the old definition.
  const obsolete = record.runs.filter(run => record.isOpen(run) && changesWorkflow(run, before, definition))
  for (const run of obsolete) lifecycle.cancellation.cancelRun(run, 'replaced')
  if (obsolete.length > 0 && (record.gone || isTaskFinished(record))) return false
  const isUpdate = cause === 'update'
  const continues = (isUpdate && before.at === definition.at) || keepsOccurrences(record, definition)
  const isMoved = !continues && !before.recurring && !definition.recurring
  if (!continues && !isMoved && !record.paused && record.nextAt <= now()) {
    lifecycle.occurrences.openDueRuns(record, now(), lifecycle.occurrences.wasOnTime(record))
    if (record.gone || (record.nextAt === NEVER && !record.hasOpenRun)) return false
  }
  // Journal unwritten runs first. The new version marks their occurrences as reached, so a crash would otherwise lose
  // them.
  if (
    record.runs.some(
      run => run.n === 0 && record.isOpen(run) && !(isMoved && isCancelledByReschedule(run, definition)),
    )
  )
    store.updated(record, { times: true })
  const keepsCount = definition.recurring
    ? isUpdate && maxOccurrencesOf(definition.schedule) === NEVER
    : continues
  const fired = keepsCount ? record.fired : carriedOccurrenceCount(record, definition)
  const messages = lifecycle.steps.movableMessagesOf(runsEndedBy(record, definition, continues))
  const staysAtOldTime = (run: LiveRun): boolean =>
    !run.manual && record.isOpen(run) && !isCancelledByReschedule(run, definition)
  const isNextCall = isMoved && before.name === definition.name
  lifecycle.steps.keepPayloads(record, isNextCall ? record.runs.filter(staysAtOldTime) : [])
  const due = Number.isFinite(record.next) ? record.next : Math.floor(now())
  const changedAt = Math.min(
    continues ? lastProcessedAt(record) : Math.floor(definition.madeAt),
    Math.floor(now()),
  )
  const moved = progressWithNewJitter(lifecycle, record, definition, changedAt)
  // An update can keep an old `madeAt`, from which past occurrences would follow.
  const since = moved?.since ?? (isUpdate ? Math.floor(now()) : undefined)
  const next = nextOccurrenceOf(parts, record, definition, continues, fired, since)
  lifecycle.hooks.taskReplacing(record)
  const hlc = requestHlc ?? lifecycle.actions.replacing(record, definition)
  replaceDefinition(record, definition, next, fired, hlc, store.actorOf(record))
  if (moved !== undefined) record.lastAt = moved.lastAt
  if (definition.hasExtendedSchedule) lifecycle.exceptions.startVersion(record, moved?.since ?? changedAt)
  store.created(record)
  if (!continues) lifecycle.creationGate.add(record)
  if (requestHlc === undefined) lifecycle.actions.replaced(record, before)
  if (before.name !== definition.name) lifecycle.steps.renewKeptPayloads(record)
  const isSameQueue =
    before.queue === definition.queue &&
    // Other workers may allow the new command.
    (definition.name !== COMMAND_HANDLER || Buffer.compare(before.payload, definition.payload) === 0) &&
    before.tenant === definition.tenant &&
    before.policy.priority === definition.policy.priority
  for (const run of [...record.runs]) {
    const isTooEarly =
      isCreatedEarly(run) &&
      run.instant !== (definition.hasExtendedSchedule ? lifecycle.exceptions.earlyRunAt(record) : record.next)
    if ((isMoved && isCancelledByReschedule(run, definition)) || isTooEarly)
      lifecycle.cancellation.cancelRun(run, 'replaced')
    else if (!isSameQueue) withdrawFromQueue(lifecycle, run)
  }
  if (record.next === NEVER && !record.hasOpenRun)
    cancelLastOccurrence(lifecycle, record, Math.max(due, record.lastAt + 1))
  else {
    lifecycle.steps.transferMessages(record, messages)
    lifecycle.adopt(record)
  }
  return true
}

/**
 * Returns the definition with the record's skips. Past skips stay, because a later backfill needs them. They do not
 * replace skips that the definition already has, such as those from a backup.
 */
export function withSkipsOf(lifecycle: Lifecycle, record: LiveRecord, definition: Definition): Definition {
  if (!record.definition.hasExtendedSchedule || !definition.recurring) return definition
  const schedule = definition.schedule as RecurringSchedule
  if (dependencyIdsOf(schedule) !== undefined) return definition
  const since = schedule.skips === undefined ? BEFORE_ALL_TIMES : lastProcessedAt(record)
  const skips = (record.definition.schedule as RecurringSchedule).skips?.filter(({ to }) => to > since) ?? []
  if (skips.length === 0) return definition
  const timingOf = (of: Definition, jitter: Jitter): Timing => ({
    schedule: of.schedule as RecurringSchedule,
    jitter,
    occurrenceAfter: at => occurrenceAfter(lifecycle, of, at),
  })
  const before = timingOf(
    record.definition,
    new Jitter(record.definition, lifecycle.exceptions.of(record.definition)),
  )
  const moved = movedSkips(skips, before, timingOf(definition, new Jitter(definition)))
  return withSchedule(definition, { ...schedule, skips: moved })
}

/** Returns the first occurrence after `at`, even if it is skipped, or NEVER. */
function occurrenceAfter({ exceptions, occurrences }: Lifecycle, definition: Definition, at: number): number {
  return (exceptions.of(definition)?.unskipped() ?? occurrences.recurrence({ definition }))?.next(at) ?? NEVER
}

/**
 * Converts the task's progress to the jitter of its new definition, so that occurrences up to `since` count as
 * processed. Otherwise, a longer delay would repeat the occurrence that has just run, and a shorter delay would drop
 * the pending one. Returns undefined if no conversion is needed.
 */
function progressWithNewJitter(
  lifecycle: Lifecycle,
  { definition: before, lastAt, paused }: LiveRecord,
  after: Definition,
  changedAt: number,
): { readonly since: number; readonly lastAt: number } | undefined {
  if ([before, after].some(({ schedule }) => schedule.kind === 'at' || isFromCompletion(schedule)))
    return undefined
  const byMs = new Jitter(after).delayMs - new Jitter(before).delayMs
  if (byMs === 0) return undefined
  const handled = Math.max(changedAt, lastAt)
  const pending = occurrenceAfter(lifecycle, before, handled)
  const isFixed = pending === NEVER || !new Jitter(before, lifecycle.exceptions.of(before)).appliesTo(pending)
  const pendingAt = isFixed ? pending : pending + byMs
  if (byMs < 0) {
    const isOverdue =
      !paused && pendingAt <= handled && occurrenceAfter(lifecycle, after, pendingAt - 1) === pendingAt
    return isOverdue ? { since: pendingAt - 1, lastAt } : undefined
  }
  if (lastAt === BEFORE_ALL_TIMES || lastAt + byMs <= changedAt) return undefined
  // Moving `lastAt` also keeps a resume, a skip or another replacement from returning to that occurrence.
  const since = Math.min(lastAt + byMs, pendingAt - 1)
  return { since, lastAt: since }
}

/** Returns `given` with the parts of the task's timing that a repeated `schedule()` call must not move. */
export function withExistingTiming({ definition: known, life }: LiveRecord, given: Definition): Definition {
  const schedule = withExistingRhythm(known, given, life)
  return withExistingJitter(known, schedule === undefined ? given : withSchedule(given, schedule))
}

/** Returns `given` with the task's existing `jitter: 'auto'` delay, if that delay still applies. */
export function withExistingJitter(known: Definition, given: Definition): Definition {
  const [before, schedule] = [known.schedule, given.schedule]
  if (before.kind === 'at' || schedule.kind === 'at' || !keepsAutoJitter(before, schedule)) return given
  return withSchedule(given, { ...schedule, jitterMs: before.jitterMs, autoJitter: before.autoJitter })
}

/** Compares two schedules while ignoring skips, which are not a scheduling option. */
export function isSameIgnoringSkips(before: Definition, given: Definition): boolean {
  if (before.scheduleText === given.scheduleText) return true
  return (
    before.hasExtendedSchedule &&
    JSON.stringify({ ...before.schedule, skips: undefined }) === JSON.stringify(given.schedule)
  )
}

/**
 * Ends a task whose new definition has no occurrences. Cancelling the old next occurrence notifies the callers that
 * await it.
 */
function cancelLastOccurrence(lifecycle: Lifecycle, record: LiveRecord, instant: number): void {
  const run = new LiveRun(record, instant, false)
  record.addRun(run)
  lifecycle.cancellation.cancelRun(run, 'replaced')
}

/** Returns true if the new definition has the same occurrences, and the existing runs remain valid for it. */
function keepsOccurrences(record: LiveRecord, definition: Definition): boolean {
  const before = record.definition
  if (before.recurring && definition.recurring) {
    if (before.scheduleText === definition.scheduleText) return true
    return scheduleComparisonKey(before.schedule) === scheduleComparisonKey(definition.schedule)
  }
  if (before.at !== definition.at) return false
  if (record.nextAt !== NEVER) return true
  const run = record.runs.findLast(each => !each.manual && record.isOpen(each))
  if (run === undefined) return false
  // If the handler has already started, a different handler or payload needs its own run.
  const isInHandler = run.state === 'running' || (run.state === 'waiting' && !isCreatedEarly(run))
  return !(isInHandler || (isCoalesced(definition) && outlivesNewCall(run))) || isSameWork(before, definition)
}

function isSameWork(a: Definition, b: Definition): boolean {
  return a.name === b.name && Buffer.compare(a.payload, b.payload) === 0
}

/** Returns the runs whose messages move to the next run when the definition is replaced. */
export function runsEndedBy(
  record: LiveRecord,
  definition: Definition,
  continues = keepsOccurrences(record, definition),
): LiveRun[] {
  const isMoved = !record.definition.recurring && !definition.recurring && !continues
  return record.runs.filter(
    run => isCreatedEarly(run) || (isMoved && isCancelledByReschedule(run, definition)),
  )
}

/** Returns true if moving a one-off task cancels this run, which belongs to the old time. */
function isCancelledByReschedule(run: LiveRun, definition: Definition): boolean {
  // Debounce and throttle interrupt nothing, not even an attempt that a former owner is executing.
  if (isCoalesced(definition) && outlivesNewCall(run)) return false
  // An at-most-once or exactly-once run may be executing even if this node did not dispatch it, because it was started
  // under an earlier ownership term.
  const isWithWorker = run.place === 'sent' || (run.isFenced && run.place === 'idle')
  const isInHandler =
    (run.state === 'running' && isWithWorker) || (run.state === 'waiting' && !isCreatedEarly(run))
  return !run.manual && !isRunEnd(run.state) && !isInHandler
}

/** True if adding or removing the `on` option would pass a started run's steps from the built-in workflow to the handler, or back. */
function changesWorkflow(run: LiveRun, before: Definition, after: Definition): boolean {
  const wasFanOut = before.policy.on !== undefined
  return (
    wasFanOut !== (after.policy.on !== undefined) &&
    run.attempt > 0 &&
    (wasFanOut || workflowStepsOf(run) !== undefined)
  )
}

/** Withdraws a run that is queued under the old handler, label, tenant or priority, so that it can be offered again. */
function withdrawFromQueue(lifecycle: Lifecycle, run: LiveRun): void {
  if (run.place !== 'queued' && run.place !== 'claiming') return
  lifecycle.withdrawRun(run, 'replaced')
  // The run was claimed but never started, so revert the claim.
  if (run.state === 'running') lifecycle.attempts.outcome(run, outcomeWithoutResult(0, 'unstarted'))
}

/** Returns the next occurrence under the new definition, or NEVER. */
function nextOccurrenceOf(
  { lifecycle, now }: ReplaceParts,
  record: LiveRecord,
  definition: Definition,
  continues: boolean,
  fired: number,
  givenSince: number | undefined,
): number {
  const recurrence = lifecycle.occurrences.recurrence({ definition })
  if (recurrence === undefined) return continues ? record.next : unusedRunTime(record, definition.at)
  const schedule = definition.schedule as RecurringSchedule
  if (fired >= maxOccurrencesOf(schedule)) return NEVER
  // The old schedule had calendars or skips, so its `next` may be only the time of the next check. Compute the real
  // occurrence.
  if (
    continues &&
    record.definition.hasExtendedSchedule &&
    !definition.hasExtendedSchedule &&
    !isFromCompletion(schedule)
  )
    return recurrence.next(lastProcessedAt(record)) ?? NEVER
  if (continues && record.next !== NEVER) {
    const { end = NEVER, jitterMs = 0 } = schedule
    return record.next - stableJitter(definition.id, jitterMs) > end ? NEVER : record.next
  }
  // The next occurrence is unknown until the open run ends.
  if (isFromCompletion(schedule) && record.runs.some(run => !run.manual && record.isOpen(run)))
    return record.lastAt
  // The caller's clock may be ahead, which must not skip any occurrence.
  const since = givenSince ?? Math.min(Math.floor(definition.madeAt), Math.floor(now()))
  return recurrence.next(Math.max(since, record.lastAt)) ?? NEVER
}

/**
 * Returns the first time at or after `from` that no run of the task has used. Reusing a time would duplicate a run ID.
 */
function unusedRunTime(record: LiveRecord, from: number): number {
  let at = from
  while (record.findRun(at) !== undefined || at === record.lastAt || record.kept.includes(at)) at++
  return at
}
