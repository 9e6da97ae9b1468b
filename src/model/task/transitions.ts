/**
 * Transitions: what an instant, an outcome or a user's request makes of a record. Each takes the record, or a copy of it, with
 * all else that it needs as values, and changes nothing else. It reads no clock, zone data or chance, so each store that carries
 * out the same gets the same record.
 *
 * Most return the update that describes the change, to be journaled. Those that return none leave that to the next one: a run
 * that opens or starts has mostly ended by then.
 */

import type { Update } from './change.ts'
import type { Definition } from './definition.ts'
import { NEVER, NO_BYTES, type Run, type TaskRecord } from './record.ts'
import type { Schedule } from './schedule/schedule.ts'
import { checkMove, isRunEnd, type RunEnd, type RunState } from './states.ts'
import { storedStart } from './steps/continuation.ts'
import { readyForRetry } from './steps/retry.ts'

/** No run of the task is open, and none will follow. */
export function isOver(record: TaskRecord): boolean {
  return record.nextAt === NEVER && !record.hasOpenRun && !(record.paused && record.next !== NEVER)
}

// --- instants

/** An instant is reached, and `next` follows. False: the record has its run, since an occurrence is the same in each version (docs/internals/replication.md, rule 15). */
export function openRun<R extends Run>(record: TaskRecord<R>, run: R, next: number): boolean {
  passOver(record, run.instant, next)
  record.fired++
  for (const each of record.runs) if (each.instant === run.instant && !each.manual) return false
  record.addRun(run)
  return true
}

/** The same, of a run that was made before its instant. */
export function openEarly(record: TaskRecord, run: Run, next: number): void {
  passOver(record, run.instant, next)
  record.fired++
  move(run, 'queued')
}

/** The instants up to `lastAt` get no further runs. */
export function passOver(record: TaskRecord, lastAt: number, next: number): void {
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
  move(run, 'running')
  run.attempt++
  if (run.steps !== undefined) run.steps.enteredAt ||= storedStart(run.steps, run.attempt)
  // One that goes on after a wait began before it.
  run.startedAt = run.steps?.enteredAt || at
}

/** Its retry is due, or its attempt was lost: it waits for a worker. */
export function requeue(run: Run): void {
  move(run, 'queued')
}

/** A worker gave the attempt back untouched: it does not count. `isWritten`: a change has said that it runs. */
export function returnUnstarted(run: Run, isWritten: boolean): void {
  move(run, 'queued')
  run.attempt--
  if (isWritten) run.returned++
}

/** The attempt failed, and the next one starts at `retryAt`. */
export function retryLater<R extends Run>(run: R, retryAt: number, error: Uint8Array): Update<R> {
  move(run, 'retrying')
  run.retryAt = retryAt
  run.body = error
  return { times: true, runs: [run] }
}

/** The handler has been left, and is entered again at `wakeAt`, or sooner. */
export function suspend<R extends Run>(run: R, wakeAt: number): Update<R> {
  move(run, 'waiting')
  run.retryAt = wakeAt
  return { times: true, runs: [run] }
}

/** What the run waited for has come: the same attempt goes on. */
export function wakeRun(run: Run): void {
  move(run, 'queued')
  if (run.attempt === 0) return
  run.attempt--
  run.returned++
}

/** A user asked for a failed run again: it has all its attempts once more, and goes on behind its last step, if none was undone. */
export function retryByHand<R extends Run>(record: TaskRecord<R>, run: R): Update<R> {
  move(run, 'queued')
  if (run.steps !== undefined) readyForRetry(run.steps)
  run.retryRound++
  run.earlierAttempts = run.attempt
  run.endedAt = 0
  record.expiresAt = NEVER
  return { times: true, runs: [run] }
}

// --- ends

/** `body`: its result or error. What its end makes of the task is said by `afterEnd`. */
export function endRun(run: Run, state: RunEnd, at: number, body: Uint8Array): void {
  move(run, state)
  run.endedAt = at
  run.body = body
}

/**
 * The run of the task has ended, and `next` follows, if anything. The record of a task that is over goes, unless it is kept for
 * a while: `deadMs` for a dead one.
 */
export function afterEnd<R extends Run>(
  record: TaskRecord<R>,
  run: R,
  next: number,
  deadMs: number,
): Update<R> {
  record.next = next
  if (isOver(record)) {
    record.expiresAt = expiryOf(record, deadMs)
    if (record.expiresAt === NEVER) return { runs: [run], dropped: true }
  }
  return { times: true, runs: [run] }
}

/** The task ends with all its runs. `makeRun`: of the record, by its instant and whether it is manual. */
export function cancelTask<R extends Run>(
  record: TaskRecord<R>,
  now: number,
  hlc: number,
  actor: number,
  makeRun: (instant: number, manual: boolean) => R,
): Update<R> & { readonly runs: readonly R[] } {
  const runs = record.runs.filter(run => !isRunEnd(run.state))
  if (runs.length === 0 && !isOver(record)) {
    const run = makeRun(Number.isFinite(record.nextAt) ? record.nextAt : Math.floor(now), false)
    record.addRun(run)
    runs.push(run)
  }
  record.cancel(hlc, actor)
  record.next = NEVER
  for (const run of runs) endRun(run, 'cancelled', now, NO_BYTES)
  if (runs.length === 0) runs.push(cancelledLike(record.runs.at(-1), now, makeRun))
  return { register: 'cancelled', runs, dropped: true }
}

/** The last run of a dead task, as cancelled: it tells the id's next life from this one. */
function cancelledLike<R extends Run>(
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

/** The task is paused, or resumed: then `next` is its next instant. */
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

/** The task gets another definition, which is a change of its own kind. `fired`: occurrences that its `max` counts. */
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
  // A one-shot may lie before what was reached already.
  if (!definition.recurring) record.lastAt = Math.min(record.lastAt, next - 1)
}

/** That an exhausted task was scheduled again is written this often at most, ms. */
const REMEMBERED_MS = 86_400_000

/** An exhausted task was scheduled again: it is remembered for as long from now on. Undefined: that was said lately. */
export function remember(record: TaskRecord, now: number, deadMs: number): Update<never> | undefined {
  if (now - lastScheduledAt(record) < REMEMBERED_MS) return undefined
  // All that it had up to now has ended, which is true, and grows on each store that keeps it.
  record.closed = Math.floor(now)
  record.expiresAt = expiryOf(record, deadMs)
  return { times: true }
}

/** A move made by the engine itself. */
function move(run: Run, to: RunState): void {
  checkMove(run.state, to)
  run.state = to
}

// --- How long the record of an ended task is kept. One with a key refuses that key, as a backfill does also if it has failed, and a dead one can be retried. One that has
// exhausted its `max` is remembered as long as its program schedules it, which it does at each start: it must not get as many
// runs once more. An `end` needs no such memory: the definition tells that it is past.

/** An exhausted task is remembered for so long after its last run, and after it was last scheduled, ms. More: more of the disk. */
const EXHAUSTED_MS = 366 * 86_400_000

/** Until when the record of an ended task is kept; NEVER: it is not. `deadMs`: how long a dead task can be retried. */
export function expiryOf(record: TaskRecord, deadMs: number): number {
  const last = record.runs.at(-1)
  if (last === undefined) return NEVER
  const isDead = last.state === 'failed' || last.state === 'unknown'
  const { keyTtlMs, policy } = record.definition
  const keptMs = isDead && policy.backfill === undefined ? deadMs : keyTtlMs
  const until = Math.max(
    keptMs > 0 ? last.endedAt + keptMs : 0,
    isExhausted(record) ? lastScheduledAt(record) + EXHAUSTED_MS : 0,
  )
  return until > 0 ? until : NEVER
}

/** The task has had all the runs that its `max` allows. */
export function isExhausted(record: TaskRecord): boolean {
  const { definition } = record
  if (!definition.recurring || definition.isGenerated || definition.keyTtlMs > 0) return false
  return record.fired >= maxOf(definition.schedule) && !record.cancelled
}

/** Its record is there only so that this is known: for all but the program that schedules it, there is no such task. */
export function isOnlyRemembered(record: TaskRecord): boolean {
  if (record.nextAt !== NEVER || !isExhausted(record) || record.hasOpenRun) return false
  const last = record.runs.at(-1)?.state
  return last !== 'failed' && last !== 'unknown'
}

/** When an exhausted task was last scheduled, or ended (see `remember` in transitions.ts). */
function lastScheduledAt(record: TaskRecord): number {
  return Math.max(record.runs.at(-1)?.endedAt ?? 0, record.closed)
}

/** How often the task has fired, as far as the `max` of the new definition counts it. */
export function firedUnder(record: TaskRecord, { recurring, schedule }: Definition): number {
  const isCounted = recurring && maxOf(record.definition.schedule) < NEVER && maxOf(schedule) < NEVER
  return isCounted ? record.fired : 0
}

export function maxOf(schedule: Schedule): number {
  return schedule.kind === 'at' ? 1 : (schedule.max ?? NEVER)
}
