/**
 * The state transitions that an occurrence, an outcome or a user request causes in a task record. Each function
 * modifies only the record or run that it receives. The functions read no clock, time zone data or randomness, so every
 * node that applies a transition gets the same record.
 *
 * Most functions return the update to journal. The others leave the write to a later transition, because most runs
 * finish before their start would be written.
 */

import type { Update } from './change.ts'
import type { Definition } from './definition.ts'
import { hasEnded } from './merge.ts'
import { listOf, NEVER, NO_BYTES, type Run, type TaskRecord } from './record.ts'
import { isHidden } from './record-kind.ts'
import type { Schedule } from './schedule/schedule.ts'
import { assertTransition, isRunEnd, type RunEnd, type RunState } from './states.ts'
import { storedAttemptStart } from './steps/continuation.ts'
import { prepareStepsForRetry } from './steps/retry.ts'

/** Returns true if the task has no open run and no future occurrence. */
export function isTaskFinished(record: TaskRecord): boolean {
  return record.nextAt === NEVER && !record.hasOpenRun && !(record.paused && record.next !== NEVER)
}

/** Returns the last run of a task that has failed permanently, or undefined for any other task. */
export function deadRunOf<R extends Run>(record: TaskRecord<R>): R | undefined {
  const last = record.runs.at(-1)
  if (last === undefined || (last.state !== 'failed' && last.state !== 'unknown')) return undefined
  return record.nextAt !== NEVER || record.hasOpenRun || record.gone || hasEnded(record) ? undefined : last
}

// --- occurrences

/**
 * Adds the run for a due occurrence and advances the schedule to `next`. Returns false if the record already has a run
 * for that time, because all definition versions share an occurrence (docs/internals/replication.md, rule 15).
 */
export function openRun<R extends Run>(record: TaskRecord<R>, run: R, next: number): boolean {
  advanceSchedule(record, run.instant, next)
  record.fired++
  for (const each of record.runs) if (each.instant === run.instant && !each.manual) return false
  record.addRun(run)
  return true
}

/** Like `openRun`, but for a run that was added to the record before it became due. */
export function openPrecreatedRun(record: TaskRecord, run: Run, next: number): void {
  advanceSchedule(record, run.instant, next)
  record.fired++
  setRunState(run, 'queued')
}

/** Advances the schedule position, so that no more runs are opened for occurrences up to `lastAt`. */
export function advanceSchedule(record: TaskRecord, lastAt: number, next: number): void {
  record.lastAt = Math.max(record.lastAt, lastAt)
  record.next = next
}

export function addManualRun<R extends Run>(record: TaskRecord<R>, run: R): Update<R> {
  record.addRun(run)
  record.expiresAt = NEVER
  return { times: true, runs: [run] }
}

// --- attempts

export function startAttempt(run: Run, at: number): void {
  setRunState(run, 'running')
  run.attempt++
  // A message can wake a run before its deadline, which must not count as the time at which the run was queued.
  if (run.retryAt > at) run.retryAt = at
  if (run.steps !== undefined) run.steps.attemptStartedAt ||= storedAttemptStart(run.steps, run.attempt)
  // An attempt that resumes after a wait keeps its original start time.
  run.startedAt = run.steps?.attemptStartedAt || at
}

/** Queues the run again, for example because its retry is due. */
export function requeue(run: Run): void {
  setRunState(run, 'queued')
}

/** Queues a retrying run before its delay has passed. */
export function retryNow(run: Run, now: number): void {
  setRunState(run, 'queued')
  run.retryAt = now
}

/** Requeues a run whose attempt was lost. The attempt keeps its number, but does not count toward the retry limit. */
export function requeueLost(run: Run, error: Uint8Array): void {
  setRunState(run, 'queued')
  run.earlierAttempts = Math.min(run.attempt, run.earlierAttempts + 1)
  run.body = error
}

/** Requeues a run that a worker returned without starting it. The attempt does not count toward the retry limit. */
export function returnUnstarted(run: Run, wasStartJournaled: boolean): void {
  setRunState(run, 'queued')
  run.attempt--
  if (wasStartJournaled) run.returned++
}

/** Records a failed attempt and schedules the next attempt for `retryAt`. */
export function retryLater<R extends Run>(run: R, retryAt: number, error: Uint8Array): Update<R> {
  setRunState(run, 'retrying')
  run.retryAt = retryAt
  run.body = error
  return { times: true, runs: [run] }
}

/** Postpones a queued run without using up an attempt. The higher `returned` count makes this state win a merge. */
export function postponeRun<R extends Run>(run: R, until: number): Update<R> {
  run.returned++
  return retryLater(run, until, run.body)
}

/** Suspends a workflow run. Its handler is replayed at `wakeAt`, or earlier if an awaited event arrives. */
export function suspend<R extends Run>(run: R, wakeAt: number): Update<R> {
  setRunState(run, 'waiting')
  run.retryAt = wakeAt
  return { times: true, runs: [run] }
}

/** Queues a suspended run. The attempt counter is decremented, so that the run resumes as the same attempt. */
export function wakeRun(run: Run): void {
  setRunState(run, 'queued')
  if (run.attempt === 0) return
  run.attempt--
  run.returned++
}

/**
 * Starts a new retry round with a full set of attempts. A workflow resumes after its last step, unless it was
 * compensated.
 */
export function retryManually<R extends Run>(record: TaskRecord<R>, run: R, now: number): Update<R> {
  retryNow(run, now)
  if (run.steps !== undefined) prepareStepsForRetry(run.steps)
  run.retryRound++
  run.earlierAttempts = run.attempt
  run.endedAt = 0
  record.expiresAt = NEVER
  return { times: true, runs: [run] }
}

// --- outcomes

/** Puts a run into a final state, with its result or error as `body`. `advanceAfterRun` then updates the task. */
export function endRun(run: Run, state: RunEnd, at: number, body: Uint8Array): void {
  setRunState(run, state)
  run.endedAt = at
  run.body = body
}

/**
 * Updates the task after a run has ended. `next` is the next occurrence, or NEVER. The record of a finished task is
 * dropped unless it must be retained. `deadMs` is the retention period of a dead task.
 */
export function advanceAfterRun<R extends Run>(
  record: TaskRecord<R>,
  run: R,
  next: number,
  deadMs: number,
): Update<R> {
  record.next = next
  // In some processes, V8 pretenures an array literal here. Every finished task then survives until a full collection.
  const runs = listOf(run)
  if (isTaskFinished(record)) {
    record.expiresAt = expiryOf(record, deadMs)
    if (record.expiresAt === NEVER) return { runs, dropped: true }
  }
  return { times: true, runs }
}

/**
 * Cancels the task and all of its unfinished runs. `makeRun` creates a run to record the cancellation if none is open.
 */
export function cancelTask<R extends Run>(
  record: TaskRecord<R>,
  now: number,
  hlc: number,
  actor: number,
  makeRun: (instant: number, manual: boolean) => R,
): Update<R> & { readonly runs: readonly R[] } {
  const runs = record.runs.filter(run => !isRunEnd(run.state))
  if (runs.length === 0 && !isTaskFinished(record)) {
    const run = makeRun(Number.isFinite(record.nextAt) ? record.nextAt : Math.floor(now), false)
    record.addRun(run)
    runs.push(run)
  }
  record.cancel(hlc, actor)
  record.next = NEVER
  for (const run of runs) endRun(run, 'cancelled', now, NO_BYTES)
  if (runs.length === 0) runs.push(cancelledCopyOf(record.runs.at(-1), now, makeRun))
  return { register: 'cancelled', runs, dropped: true }
}

/**
 * Returns a cancelled copy of a permanently failed task's last run. If the task's id is reused, this run distinguishes
 * the cancelled task from the new one.
 */
function cancelledCopyOf<R extends Run>(
  last: R | undefined,
  now: number,
  makeRun: (instant: number, manual: boolean) => R,
): R {
  const run = makeRun(last?.instant ?? Math.floor(now), last?.manual ?? false)
  run.state = 'cancelled'
  run.endedAt = now
  if (last === undefined) return run
  const { attempt, retryRound, earlierAttempts, returned, version, fence } = last
  return Object.assign(run, { attempt, retryRound, earlierAttempts, returned, version, fence })
}

// --- the task

/** Pauses or resumes the task. When resuming, `next` is the task's next occurrence. */
export function setPaused(
  record: TaskRecord,
  paused: boolean,
  next: number,
  hlc: number,
  actor: number,
): Update<never> {
  record.setPaused(paused, hlc, actor)
  record.next = next
  return { times: true, register: 'paused' }
}

/**
 * Replaces the definition, which the caller journals separately. `fired` is the count that applies to the new `max`.
 */
export function replaceDefinition(
  record: TaskRecord,
  definition: Definition,
  next: number,
  fired: number,
  hlc: number,
  actor: number,
): void {
  record.replace(definition, next, hlc, actor)
  record.fired = fired
  // A one-off task may be rescheduled to a time before `lastAt`, and must still become due.
  if (!definition.recurring) record.lastAt = Math.min(record.lastAt, next - 1)
}

/**
 * A task that has run `max` times is retained longer each time it is scheduled again. This is the minimum interval
 * between the writes that extend its retention.
 */
const RETENTION_REFRESH_MS = 86_400_000

/** Extends the retention of an exhausted task that was scheduled again. Returns undefined if this was done recently. */
export function extendRetention(record: TaskRecord, now: number, deadMs: number): Update<never> | undefined {
  if (now - lastScheduledAt(record) < RETENTION_REFRESH_MS) return undefined
  // Store the time of this call in `closed`, which normally holds the time up to which all runs have finished. This is
  // safe because the task has no more runs, and merges keep the higher value.
  record.closed = Math.floor(now)
  record.expiresAt = expiryOf(record, deadMs)
  return { times: true }
}

/** Changes the run's state, and asserts that the transition is legal. */
function setRunState(run: Run, to: RunState): void {
  assertTransition(run.state, to)
  run.state = to
}

// --- Retention of ended tasks. A keyed task is retained to deduplicate its key, and so is a backfill task, even a
// failed one. A dead task is retained so that it can be retried. A task that has exhausted its `max` is retained while
// the application keeps scheduling it at startup, because it would otherwise run `max` more times. A task that is past
// its `end` needs no retention, because the definition itself shows that.

/**
 * How long a task that has run `max` times is retained after its last run or `schedule()` call. While it is retained,
 * scheduling it again does not reset its count.
 */
const EXHAUSTED_RETENTION_MS = 366 * 86_400_000
/** How long an ended task from the inbox keeps its ID reserved, in case its row is read again. */
export const INBOX_RETENTION_MS = 7 * 86_400_000

/**
 * Returns when an ended task's record expires, or NEVER if it is not retained. `deadMs` is the retention of dead tasks.
 */
export function expiryOf(record: TaskRecord, deadMs: number): number {
  const last = record.runs.at(-1)
  const { isFromInbox, madeAt } = record.definition
  const reservedUntil = isFromInbox ? Math.floor(madeAt) + INBOX_RETENTION_MS : undefined
  const { keyTtlMs, policy } = record.definition
  // An outbox receipt is a hidden task that only has a key.
  if (last === undefined)
    return keyTtlMs > 0 && isHidden(record.id) ? madeAt + keyTtlMs : (reservedUntil ?? NEVER)
  const isDead = last.state === 'failed' || last.state === 'unknown'
  const retentionMs = isDead && policy.backfill === undefined ? Math.max(deadMs, keyTtlMs) : keyTtlMs
  const until = Math.max(
    reservedUntil ?? 0,
    retentionMs > 0 ? last.endedAt + retentionMs : 0,
    hasReachedMaxOccurrences(record) ? lastScheduledAt(record) + EXHAUSTED_RETENTION_MS : 0,
  )
  return until > 0 ? until : NEVER
}

/** Returns true if a recurring task with an explicit id has used all the occurrences that its `max` allows. */
export function hasReachedMaxOccurrences(record: TaskRecord): boolean {
  const { definition } = record
  if (!definition.recurring || definition.isGenerated || definition.keyTtlMs > 0) return false
  return record.fired >= maxOccurrencesOf(definition.schedule) && !record.cancelled
}

/** Returns true if the record exists only to remember that `max` was reached. Only `schedule()` can see such a task. */
export function isExhaustedTombstone(record: TaskRecord): boolean {
  if (record.nextAt !== NEVER || !hasReachedMaxOccurrences(record) || record.hasOpenRun) return false
  const last = record.runs.at(-1)?.state
  return last !== 'failed' && last !== 'unknown'
}

/** Returns when an exhausted task ended or was last scheduled, whichever is later (see `extendRetention`). */
function lastScheduledAt(record: TaskRecord): number {
  return Math.max(record.runs.at(-1)?.endedAt ?? 0, record.closed)
}

/**
 * Returns the occurrence count to carry over to a new definition. It carries over only if both definitions have a
 * `max`.
 */
export function carriedOccurrenceCount(record: TaskRecord, { recurring, schedule }: Definition): number {
  const isCounted =
    recurring && maxOccurrencesOf(record.definition.schedule) < NEVER && maxOccurrencesOf(schedule) < NEVER
  return isCounted ? record.fired : 0
}

export function maxOccurrencesOf(schedule: Schedule): number {
  return schedule.kind === 'at' ? 1 : (schedule.max ?? NEVER)
}
