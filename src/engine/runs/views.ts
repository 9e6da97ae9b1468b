/**
 * Converts records and runs to the views that API callers receive (model/task/views.ts). The engine decodes payloads
 * and results only here.
 */

import { createdAtOf } from '../../model/task/definition.ts'
import { fromStoredPolicy } from '../../model/task/hosts/fan-out.ts'
import { childGroupIdPrefix } from '../../model/task/ids/derived-ids.ts'
import { backfillSourceOf, runIdOf } from '../../model/task/ids/ids.ts'
import { metaField } from '../../model/task/policy/meta.ts'
import { DEFAULT_POLICY } from '../../model/task/policy/policy.ts'
import { NEVER, type Run, type TaskRecord } from '../../model/task/record.ts'
import { resultErrorOf } from '../../model/task/run-result.ts'
import { isDependencySchedule } from '../../model/task/schedule/when.ts'
import { isRunEnd, type TaskState } from '../../model/task/states.ts'
import { bytesOfBody, isChunked } from '../../model/task/steps/chunks.ts'
import { storedProgress } from '../../model/task/steps/continuation.ts'
import {
  awaitedChildrenOf,
  durationOf,
  groupMembersOf,
  isAbandonedEntry,
  isVisibleStep,
  type StepEntry,
  startedChildCount,
  totalChildCount,
  visibleStateOf,
} from '../../model/task/steps/entries.ts'
import { childTaskIdsOf } from '../../model/task/steps/family.ts'
import { stepDisplayName } from '../../model/task/steps/keys.ts'
import {
  describeReplayMismatch,
  droppedStepNoteKey,
  mismatchBeingRechecked,
  NOTE,
  noteOf,
  type ReplayMismatch,
  replayMismatchOf,
  waitStartNoteOf,
} from '../../model/task/steps/notes.ts'
import type { Steps } from '../../model/task/steps/steps.ts'
import { isTaskFinished } from '../../model/task/transitions.ts'
import type { HoldView, RunView, StepView, TaskView } from '../../model/task/views.ts'
import { finiteOrNull } from '../events/publisher.ts'
import type { RunNotes } from '../store/history/attempt-notes.ts'
import type { EndedRun } from '../store/history/ended-run.ts'
import type { HistoryRun } from '../store/history/history-format.ts'
import { taskStateOf } from '../store/history/recent-results.ts'
import { type MarkedError, withoutCrashMark } from './crashes/crash-marks.ts'
import { isPostponed, type LiveRecord, type LiveRun } from './live-run.ts'
import { progressFields } from './progress-rate.ts'
import { withoutCalendarMark } from './schedules/postponed-retries.ts'

export function stateOf(record: TaskRecord): TaskState {
  if (record.cancelled) return 'cancelled'
  if (record.paused && !isTaskFinished(record)) return 'paused'
  if (record.nextAt !== NEVER) return 'scheduled'
  if (record.hasOpenRun) {
    const open = record.runs.filter(({ state }) => !isRunEnd(state))
    if (open.some(({ state }) => state === 'running')) return 'running'
    // A task with a queued or retrying run counts as scheduled.
    return open.every(({ state }) => state === 'waiting') ? 'waiting' : 'scheduled'
  }
  const last = record.runs.at(-1)
  return last === undefined ? 'completed' : taskStateOf(last.state)
}

/** `self` is the ID by which other nodes know this node. */
export function taskView(record: LiveRecord, self: string | undefined): TaskView {
  const { definition } = record
  const schedule = definition.schedule
  const state = stateOf(record)
  return {
    id: record.id,
    name: definition.name,
    state,
    schedule,
    policy: fromStoredPolicy(definition.policy),
    ...(definition.tenant === undefined ? {} : { tenant: definition.tenant }),
    ...metaField(definition.meta),
    ...keyField(definition.key),
    payload: payloadOf(record),
    ...(definition.keyTtlMs > 0 ? { keyTtlMs: definition.keyTtlMs } : {}),
    createdAt: createdAtOf(definition),
    ...(definition.extras?.createdAt === undefined ? {} : { rescheduledAt: definition.madeAt }),
    nextAt: isDependencySchedule(schedule) ? null : finiteOrNull(record.nextAt),
    lastAt: finiteOrNull(record.lastAt),
    occurrences: record.fired,
    open: record.runs.filter(run => !isRunEnd(run.state)).map(run => openRunView(record, run, self)),
    ...(definition.origin === undefined ? {} : { origin: definition.origin }),
    ...(state === 'dead' ? errorMessageField(record.runs.at(-1)) : {}),
  }
}

const ERROR_MESSAGE_LENGTH_MAX = 300

/** Returns the error message of a failed run, shortened so that it adds little to a page of tasks. */
export function errorMessageField(run: Run | undefined): Pick<TaskView, 'errorMessage'> {
  if ((run?.state !== 'failed' && run?.state !== 'unknown') || run.body.length === 0) return {}
  const message = (parseStoredJson(run.body) as { readonly message?: unknown } | null)?.message
  if (typeof message !== 'string') return {}
  return { errorMessage: message.slice(0, ERROR_MESSAGE_LENGTH_MAX).toWellFormed() }
}

function keyField(key: string | undefined): Pick<TaskView, 'key'> {
  return key === undefined ? {} : { key }
}

function payloadOf(record: LiveRecord): unknown {
  const payload = storedPayloadOf(record)
  return payload && parseStoredJson(payload)
}

/** Returns the task's payload, or the replacement payload if a one-off task's run was given one. */
export function storedPayloadOf({ definition, runs, nextAt }: TaskRecord): Uint8Array | undefined {
  const last = runs.at(-1)
  // A run from an earlier definition stores that definition's payload, which the task's next run does not get.
  const hasNextRun = definition.recurring || (last?.version !== undefined && nextAt !== NEVER)
  const later = hasNextRun ? undefined : last?.steps?.payload
  return later ?? (definition.hasPayload ? definition.payload : undefined)
}

/** Returns the view of an unfinished run, including the node and worker that execute it. */
export function openRunView(record: LiveRecord, run: LiveRun, self: string | undefined): RunView {
  const view = runView(record, run, runIdOf(record.id, record.life, record.firstLife, run.instant))
  if (run.state !== 'running' || run.by === undefined) return view
  const node = run.by.node || self
  return {
    ...view,
    ...(node === undefined ? {} : { node }),
    ...(run.by.worker === '' ? {} : { worker: run.by.worker }),
  }
}

/** Reconstructs the final view of a task whose record has been deleted. */
export function endedTaskView(ended: EndedRun): TaskView {
  const { task, run, name } = ended
  const definition = task?.definition
  return {
    id: ended.taskId,
    name,
    state: taskStateOf(run.state),
    // Earlier versions stored only the run, without the definition.
    schedule: definition?.schedule ?? { kind: 'at', at: run.instant },
    policy: fromStoredPolicy(definition?.policy ?? DEFAULT_POLICY),
    ...(definition?.tenant === undefined ? {} : { tenant: definition.tenant }),
    ...metaField(definition?.meta),
    ...keyField(definition?.key),
    payload: definition?.hasPayload === true ? parseStoredJson(definition.payload) : undefined,
    createdAt: definition === undefined ? ended.life : createdAtOf(definition),
    nextAt: null,
    lastAt: finiteOrNull(task?.lastAt ?? run.instant),
    occurrences: task?.fired ?? 1,
    open: [],
  }
}

export function runView(record: LiveRecord, run: LiveRun, id: string): RunView {
  const view = viewOf(record.id, record.definition.name, id, run, record.definition.meta)
  const progress =
    run.progress ??
    (isRunEnd(run.state) ? undefined : (storedProgress(run.steps) ?? progressOfChildren(view)))
  return progress === undefined
    ? view
    : { ...view, ...progressFields(run, progress, json => parseStoredJson(Buffer.from(json))) }
}

/** Returns the share of the awaited children that have ended, as JSON. */
function progressOfChildren({ steps = [] }: RunView): string | undefined {
  const awaited = steps.flatMap(({ tasks }) => tasks ?? [])
  const sumOf = (field: 'ended' | 'count'): number => awaited.reduce((sum, tasks) => sum + tasks[field], 0)
  return sumOf('count') === 0 ? undefined : JSON.stringify({ done: sumOf('ended'), total: sumOf('count') })
}

/** `record` supplies the meta of a run that was stored without its task's definition. */
export function endedRunView(ended: EndedRun, record?: LiveRecord): RunView {
  const { taskId, life, firstLife, run } = ended
  const task = ended.task ?? (record?.life === life ? record : undefined)
  const view = viewOf(
    taskId,
    ended.name,
    runIdOf(taskId, life, firstLife, run.instant),
    run,
    task?.definition.meta,
  )
  return ended.isResultOmitted === true ? { ...view, resultError: RESULT_OMITTED } : view
}

export const RESULT_OMITTED = 'The result exceeds 4 KiB, so only result() returns it, for up to an hour.'

/** Returns the view of a run from the history, including its node, worker and lateness. */
export function historyRunView(
  { ended }: HistoryRun,
  notes: RunNotes | undefined,
  owner: string | undefined,
): RunView {
  const view = endedRunView(ended)
  const ran = notes?.attempts.findLast(({ node }) => node !== '')
  const node = ran?.node ?? owner
  const first = notes?.attempts.find(({ startedAt }) => startedAt > 0)
  const isFirst = ended.run.attempt === 1 && ended.run.startedAt > 0
  const startedAt = first?.attempt === 1 ? first.startedAt : isFirst ? ended.run.startedAt : undefined
  // A retry with a new payload keeps the scheduled time, but its run was not due before the retry.
  const dueAt = Math.max(ended.run.instant, ended.firstLife ? 0 : (ended.task?.definition.madeAt ?? 0))
  return {
    ...view,
    ...(node === undefined ? {} : { node }),
    ...(ran === undefined || ran.worker === '' ? {} : { worker: ran.worker }),
    ...(startedAt === undefined || view.backfillOf !== undefined
      ? {}
      : { latenessMs: Math.max(0, startedAt - dueAt) }),
  }
}

function viewOf(task: string, name: string, id: string, run: Run, meta: string | undefined): RunView {
  const state = isPostponed(run) ? 'queued' : run.state
  const ended = isRunEnd(state)
  const rollbackTask = noteOf<string>(run.steps, NOTE.rollback)
  const hold = replayMismatchOf(run) ?? mismatchBeingRechecked(run)
  const backfillOf = backfillSourceOf(task)
  const bytes = ended ? run.body : withoutCalendarMark(run.body)
  const stored = bytes.length === 0 ? undefined : parseStoredJson(bytes)
  const body = ended ? stored : withoutCrashMark(stored as MarkedError | undefined)
  return {
    id,
    task,
    name,
    state,
    scheduledAt: run.instant,
    manual: run.manual,
    ...(backfillOf === undefined ? {} : { backfillOf }),
    ...metaField(meta),
    attempt: run.attempt,
    startedAt: run.startedAt === 0 ? null : run.startedAt,
    endedAt: ended ? run.endedAt : null,
    retryAt: state === 'retrying' ? run.retryAt : null,
    ...(run.state === 'waiting' ? { wakeAt: finiteOrNull(run.retryAt) } : {}),
    ...(run.steps === undefined || run.steps.isOnlyRetryNote || run.steps.isOnlyPayload
      ? {}
      : { steps: stepViews(run.steps, ended, hold), ...childrenField(id, run.steps) }),
    ...(hold === undefined ? {} : { held: holdView(hold) }),
    ...(rollbackTask === undefined ? {} : { rollbackTask }),
    ...(body === undefined
      ? {}
      : run.state === 'completed'
        ? resultFields(bytes, body)
        : { error: body as RunView['error'] & object }),
  }
}

function resultFields(bytes: Uint8Array, result: unknown): Pick<RunView, 'result' | 'resultError'> {
  const resultError = resultErrorOf(bytes)
  return resultError === undefined ? { result } : { resultError }
}

function holdView({ by: _, isDoubtful, isShared, ...hold }: ReplayMismatch): HoldView {
  return { ...hold, text: describeReplayMismatch({ ...hold, isDoubtful, isShared }) }
}

function stepViews(steps: Steps, hasEnded: boolean, hold: ReplayMismatch | undefined): StepView[] {
  const isUnasked = (entry: StepEntry): boolean =>
    noteOf(steps, droppedStepNoteKey(entry)) === true ||
    (entry.kind !== 'sleep' && hold?.left.includes(stepDisplayName(entry)) === true)
  const entries = [...steps.values()]
    .filter(entry => isVisibleStep(entry) && !isAbandonedEntry(entry))
    .sort((a, b) => (a.order || NEVER) - (b.order || NEVER))
  // The groups of one `run.all()` call appear as one step.
  const calls = Map.groupBy(entries, entry =>
    entry.kind === 'all' ? `${entry.state} ${stepDisplayName(entry)}` : entry,
  )
  return [...calls.values()].map(same => {
    const entry = same[0] as StepEntry
    return { ...stepView(entry, same, steps, hasEnded), ...(isUnasked(entry) ? { unasked: true } : {}) }
  })
}

function stepView(entry: StepEntry, groups: readonly StepEntry[], steps: Steps, hasEnded: boolean): StepView {
  const { kind, at, body } = entry
  const isOpen = entry.state === 'open'
  const [ms, tries] = isOpen ? [0, entry.tries - entry.ms] : [durationOf(entry), entry.tries]
  const state = visibleStateOf(entry, hasEnded)
  const isWaiting = state === 'waiting'
  const value = body.length === 0 || kind === 'all' || isChunked(entry) ? undefined : parseStoredJson(body)
  const start = waitStartNoteOf(steps, entry)
  return {
    name: stepDisplayName(entry),
    kind: kind as StepView['kind'],
    state,
    ...(start === undefined ? {} : { startedAt: start.at }),
    endedAt: isOpen ? null : at,
    ...(isWaiting ? { until: finiteOrNull(at) } : {}),
    ...(isWaiting && kind === 'all' ? { tasks: childrenView(groups, steps) } : {}),
    ...(isChunked(entry) ? { bytes: bytesOfBody(entry) } : {}),
    ...(ms > 0 ? { ms } : {}),
    ...(tries > 1 ? { attempt: tries } : {}),
    ...(value === undefined
      ? {}
      : state === 'completed'
        ? { result: value }
        : { error: value as StepView['error'] & object }),
  }
}

/** Includes the groups of failed attempts, because a later attempt reuses their children. */
function childrenField(runId: string, steps: Steps): Pick<RunView, 'children'> {
  const children = []
  const groups = [...steps.values()].filter(({ kind }) => kind === 'all')
  // The keys of one call's groups differ in a number at their end.
  for (const entry of groups.sort((a, b) => a.key.length - b.key.length || (a.key < b.key ? -1 : 1))) {
    const members = steps.get('begin', entry.key)
    const count = members === undefined ? 0 : startedChildCount(members)
    if (count === 0) continue
    const idPrefix = childGroupIdPrefix(runId, steps.generation, entry.key)
    const slot = members && groupMembersOf(members)?.slot
    children.push({ step: stepDisplayName(entry), idPrefix, count, ...(slot === undefined ? {} : { slot }) })
  }
  return children.length === 0 ? {} : { children }
}

const CHILDREN_SHOWN_MAX = 10

function childrenView(groups: readonly StepEntry[], steps: Steps): StepView['tasks'] & object {
  const view = { count: 0, ended: 0, failed: 0, open: [] as string[] }
  for (const entry of groups) {
    const group = awaitedChildrenOf(entry)
    const { ended, failed } = steps.childOutcomeCounts(entry.key)
    const count = totalChildCount(group)
    for (let n = 1; n <= count && ended < count && view.open.length < CHILDREN_SHOWN_MAX; n++)
      if (steps.get('child', `${entry.key}/${n}`) === undefined)
        view.open.push(childTaskIdsOf(group, n).at(-1) as string)
    view.count += count
    view.ended += ended
    view.failed += failed
  }
  return view
}

/** Returns the `code` field of a stored error. */
export function errorCodeOf(body: Uint8Array): unknown {
  return (parseStoredJson(body) as { readonly code?: unknown } | null)?.code
}

/** Parses stored JSON. Corrupt JSON yields an `Unreadable` placeholder instead of an exception. */
export function parseStoredJson(bytes: Uint8Array): unknown {
  const text = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString()
  try {
    return JSON.parse(text)
  } catch {
    return { name: 'Unreadable', message: text.slice(0, 200) }
  }
}
