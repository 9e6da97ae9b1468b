/** Decides under which handler and state a record is counted. */

import type { QueueState } from '../../../model/task/controls/queues.ts'
import { hasEnded } from '../../../model/task/merge.ts'
import { NEVER, type TaskRecord } from '../../../model/task/record.ts'
import type { CountGroup } from '../../../model/task/states.ts'
import { hasOpenFamily } from '../../../model/task/steps/family.ts'
import { deadRunOf, isTaskFinished } from '../../../model/task/transitions.ts'
import { isCreatedEarly, isPostponed } from '../../../model/task/unstarted-runs.ts'

/** An internal record, such as the clean-up of a cancelled workflow, is counted only as a dead letter without a handler. */
export const INTERNAL_DEAD_LETTERS: CountGroup = { name: '', state: 'dead' }

/** Parents and children are also counted under this reserved name, so that the family check can skip other ranges. */
export const FAMILIES: CountGroup = { name: '/families', state: 'sleeping' }

/** Consecutive records usually have the same group, and share the object. */
let lastGroup: CountGroup = INTERNAL_DEAD_LETTERS

/** Returns undefined if the record is not counted. The result depends only on fields that the index stores. */
export function groupOf(record: TaskRecord): CountGroup | undefined {
  const group = queueGroupOf(record)
  return group !== undefined && hasOpenFamily(record) ? { ...group, hasFamily: true } : group
}

function queueGroupOf(record: TaskRecord): CountGroup | undefined {
  const state = countedStateOf(record)
  if (state === undefined || record.outbox) return undefined
  if (record.definition.kind !== 'task') return state === 'dead' ? INTERNAL_DEAD_LETTERS : undefined
  const { name } = record.definition
  const isTimed = endsWithTime(state)
  if (isTimed && wakeTimeOf(record) !== record.dueAt) return { name, state, wakeAt: wakeTimeOf(record) }
  if (lastGroup.name !== name || lastGroup.state !== state || lastGroup.isTimed !== isTimed)
    lastGroup = { name, state, isTimed }
  return lastGroup
}

/** Returns the task's state in `queues()`, or undefined for an internal record and for a finished task that is not dead. */
export function queueStateOf(record: TaskRecord, now: number): QueueState | undefined {
  const state = countedStateOf(record)
  if (state === undefined || record.outbox || record.definition.kind !== 'task') return undefined
  return endsWithTime(state) && wakeTimeOf(record) <= now ? 'queued' : state
}

/** Returns how many of a task's runs are in this state, not counting the run that determines the task's own state. */
export function furtherRunsOf(record: TaskRecord, state: 'queued' | 'running', now: number): number {
  const own = record.runs.length < 2 ? undefined : queueStateOf(record, now)
  if (own !== 'queued' && own !== 'running') return 0
  const count = record.runs.filter(run => run.state === state && record.isOpen(run)).length
  return Math.max(0, own === state ? count - 1 : count)
}

/** Returns true if `queues()` counts the task, or one of its further runs, under this state. */
export function isCountedAs(record: TaskRecord, state: QueueState, now: number): boolean {
  return queueStateOf(record, now) === state || (state === 'queued' && furtherRunsOf(record, state, now) > 0)
}

/** Returns when a queued task became due. A task that was scheduled for the past has waited only since its creation. */
export function queuedSince(record: TaskRecord): number {
  let since = wakeTimeOf(record)
  for (const run of record.runs) {
    if (run.state !== 'queued' || !record.isOpen(run)) continue
    // A running attempt does not store `retryAt`, so a manual retry that was lost in a crash counts from its start.
    const dueAt = run.retryRound > 0 ? Math.max(run.instant, run.startedAt) : run.instant
    since = Math.min(since, Math.max(dueAt, Math.min(run.retryAt, run.steps?.readyAt ?? NEVER)))
  }
  return Math.max(since, record.definition.madeAt)
}

/** Returns true if the index counts the task as queued, and the task has neither changed nor started since. */
export function isStillQueued({ indexedGroup, segment, runs }: TaskRecord): boolean {
  if (indexedGroup?.state !== 'queued' || segment !== 0) return false
  return runs.length === 0 || (runs.length === 1 && runs[0]?.state === 'queued')
}

/** Returns true if the index shows a running attempt that has ended. */
export function hasStaleStart(record: TaskRecord): boolean {
  return record.indexedGroup?.state === 'running' && countedStateOf(record) !== 'running'
}

function countedStateOf(record: TaskRecord): QueueState | undefined {
  if (hasEnded(record)) return undefined
  if (record.nextAt === NEVER && !record.hasOpenRun) {
    if (deadRunOf(record) !== undefined) return 'dead'
    if (isTaskFinished(record)) return undefined
  }
  if (record.paused) return 'paused'
  let state: QueueState = 'scheduled'
  for (const run of record.runs) {
    if (!record.isOpen(run)) continue
    if (run.state === 'running') return 'running'
    if (run.state === 'queued') state = 'queued'
    if (state === 'queued' || isPostponed(run) || isCreatedEarly(run)) continue
    if (state !== 'retrying') state = run.state === 'retrying' ? 'retrying' : 'sleeping'
  }
  // Every task with a due summary must be `queued` here, because the due loader does not load such a task.
  return !record.definition.recurring && record.nextAt <= record.definition.madeAt ? 'queued' : state
}

function endsWithTime(state: QueueState): boolean {
  return state === 'scheduled' || state === 'retrying' || state === 'sleeping'
}

/** Returns the earliest time of the next occurrence, a retry or the end of a sleep. */
function wakeTimeOf(record: TaskRecord): number {
  let at = record.nextAt
  for (const run of record.runs)
    if ((run.state === 'retrying' || run.state === 'waiting') && record.isOpen(run))
      at = Math.min(at, record.resumeTimeOf(run))
  return at
}
