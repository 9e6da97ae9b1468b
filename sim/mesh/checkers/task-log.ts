/** Helpers for mesh checkers that derive a task's expected state from its recorded calls, and format its timeline. */

import { parseRunId } from '../../../src/model/task/ids/ids.ts'
import { LOST_ATTEMPTS_MAX } from '../../checkers/completion.ts'
import { failuresUpTo } from '../../checkers/task-log.ts'
import type { Attempt } from '../../history.ts'
import type { Call } from '../audit/audit-history.ts'
import type { MeshHistory } from '../history.ts'
import { INDETERMINATE_CODES } from '../tasks/mesh-client.ts'
import type { MeshOp, MeshTaskLog } from '../tasks/mesh-op.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { formatSeconds } from './checker.ts'
import { mayHaveSplitBrain, nodesOfTask, type TaskScope } from './task-faults.ts'

/** A response that takes at least this long probably waited for unreachable peers. */
const SLOW_RESPONSE_MS = 1000

/** The definition and pause state that a task must have after all its calls. */
export interface FinalTaskState {
  readonly op: MeshOp
  readonly ackAt: number
  readonly isPaused: boolean
  /** Whether the last pause was acknowledged as `firm`, meaning that all replicas had it. */
  readonly isPauseFirm: boolean
  /** When the task was last resumed, if ever. */
  readonly resumedAt: number | undefined
}

/**
 * Derives the task's final state. Returns `nothing` if it was cancelled or never created, and `unknown` if the
 * responses are ambiguous.
 */
export function finalStateOf(
  history: MeshHistory,
  taskLog: MeshTaskLog,
): FinalTaskState | 'nothing' | 'unknown' {
  const changes = taskLog.ops.filter(({ method }) => method !== 'trigger' && method !== 'retry')
  const state = stateAfter(history, taskLog, changes)
  if (state !== 'unknown') return state
  // A later definition overrides the ambiguous calls, unless it can inherit a pause or a wrong clock can reverse them.
  const at = changes.findLastIndex(({ outcome }) => outcome === 'created' || outcome === 'replaced')
  const isOverridden = ({ method, unknown, sends }: MeshOp): boolean =>
    method !== 'pause' && !unknown && sends.every(send => send.at < (changes[at] as MeshOp).sentAt)
  const isCertain = at > 0 && history.tasks?.skews.length === 0 && changes.slice(0, at).every(isOverridden)
  return isCertain ? stateAfter(history, taskLog, changes.slice(at)) : 'unknown'
}

function stateAfter(
  history: MeshHistory,
  taskLog: MeshTaskLog,
  changes: readonly MeshOp[],
): FinalTaskState | 'nothing' | 'unknown' {
  let finalState: FinalTaskState | undefined
  for (const [at, op] of changes.entries()) {
    if (op.ackAt === undefined || op.unknown) return 'unknown'
    const before = changes[at - 1]
    // The changes of a strict task form one linear history, whatever faults occur.
    if (before !== undefined && guaranteeOf(taskLog) === 'at-least-once') {
      const isConcurrent = mayBeConcurrent(history, scopeOf(taskLog), op, before)
      if (mayLoseToEarlierChange(history, op, before, isConcurrent)) return 'unknown'
      if (isConcurrent && isAmbiguous(op, finalState)) return 'unknown'
    }
    const isRepeated = op.sendCount - op.answers.filter(({ code }) => code === 'NOT_OWNER').length > 1
    const { ackAt } = op
    if (op.method === 'schedule') {
      if (op.outcome === 'exists' && !isRepeated && finalState !== undefined) continue
      if (op.outcome !== 'created' && op.outcome !== 'replaced') return 'unknown'
      // A paused task stays paused when it is replaced, but a new generation starts unpaused.
      finalState =
        finalState?.isPaused && op.outcome === 'replaced'
          ? { ...finalState, op, ackAt }
          : { op, ackAt, isPaused: false, isPauseFirm: false, resumedAt: undefined }
    } else if (op.outcome !== 'done') {
      if (isRepeated) return 'unknown'
    } else if (op.method === 'cancel') {
      if (op.answer?.cancelled === true) finalState = undefined
      else if (isRepeated) return 'unknown'
    } else if (finalState !== undefined && op.method === 'pause')
      finalState = { ...finalState, isPaused: true, isPauseFirm: op.answer?.firm === true }
    else if (finalState !== undefined && op.method === 'resume')
      finalState = { ...finalState, isPaused: false, resumedAt: ackAt }
  }
  return finalState ?? 'nothing'
}

/**
 * Whether the call's effect depends on why its owner found no open task. The task may have finished, or the owner may
 * have lacked it.
 */
function isAmbiguous({ method, outcome, answer }: MeshOp, state: FinalTaskState | undefined): boolean {
  if (method === 'cancel') return answer?.cancelled !== true
  return outcome === 'created' && state?.isPaused === true
}

/** Whether two different owners may have executed the two calls independently. The later call then wins the merge. */
function mayBeConcurrent(history: MeshHistory, task: TaskScope, op: MeshOp, before: MeshOp): boolean {
  const mayBeSplit = ({ sentAt, ackAt = history.endedAt }: MeshOp): boolean =>
    mayHaveSplitBrain(history, task, sentAt, ackAt + SLOW_RESPONSE_MS)
  if (!mayBeSplit(op)) return false
  // If no fault affected the earlier call, it reached every replica. Only a temporary owner without the record can then
  // have missed it, and that owner responds with `created`.
  return mayBeSplit(before) || op.outcome === 'created'
}

/**
 * Whether the earlier change may win the merge because a fast clock timestamped it. That requires that an isolated node
 * executed `op`, which shows as a fault, or as a slow or indeterminate response.
 */
function mayLoseToEarlierChange(
  history: MeshHistory,
  op: MeshOp,
  before: MeshOp,
  isConcurrent: boolean,
): boolean {
  const { tasks } = history
  const { sends, answers, ackAt: until = Number.POSITIVE_INFINITY } = op
  if (tasks === undefined || before.ackAt === undefined) return false
  const sentAt = sends.findLast(({ at }) => at <= until)?.at ?? until
  const wasOpen = answers.some(({ at, code }) => at < until && INDETERMINATE_CODES.has(code))
  if (!wasOpen && until - sentAt < SLOW_RESPONSE_MS && !isConcurrent) return false
  const shown = tasks.highestWall(before.ackAt)
  return sends.some(
    ({ at, node }) => (op.isRouted ? tasks.lowestWall(at, at) : tasks.wallClockOf(node, at)) <= shown,
  )
}

export function hasCompleted(attempt: Attempt): boolean {
  return attempt.end === 'completed'
}

/** Whether the run has completed, failed permanently or exhausted its attempts. */
export function hasFinished(attempts: readonly Attempt[]): boolean {
  return attempts.some(each => {
    const policy = (each.version?.spec ?? each.story.parent?.spec)?.policy
    const isCounted =
      each.end === 'failed' || each.abortReason === 'timeout' || policy?.guarantee === 'at-most-once'
    const max = Math.max(policy?.retry.max ?? 1, isCounted ? 1 : LOST_ATTEMPTS_MAX)
    return (
      hasCompleted(each) ||
      each.end === 'fatal' ||
      (isFailedOrLost(each) && (isCounted ? failuresUpTo(each) : each.attempt) >= max)
    )
  })
}

/**
 * Whether a run of the task failed as poison.
 */
export function hasPoisonRun(history: MeshHistory, { id }: Pick<MeshTaskLog, 'id'>): boolean {
  return poisonRuns(history).some(({ task }) => task === id)
}

/** Returns the scheduled time of the task's second poison run, which may have paused the task, or Infinity. */
export function pausedByPoisonAt(history: MeshHistory, id: string): number {
  const times = poisonRuns(history).flatMap(({ task, scheduledAt }) => (task === id ? scheduledAt : []))
  return times.sort((a, b) => a - b)[1] ?? Number.POSITIVE_INFINITY
}

export function poisonRuns({ tasks }: MeshHistory): NonNullable<TaskHistory['pastRuns']> {
  return tasks?.pastRuns?.filter(({ error }) => error?.name === 'SetAside') ?? []
}

/**
 * Returns the runs of an at-most-once task that were reported as `unknown`. It also reads the run history, because
 * events can be dropped.
 */
export function unknownRunsOf({ accepted, pastRuns = [] }: TaskHistory, taskLog: MeshTaskLog): string[] {
  if (guaranteeOf(taskLog) !== 'at-most-once') return []
  const isUnknown = ({ state }: { readonly state: string }): boolean => state === 'unknown'
  const ids = [
    ...accepted.filter(isUnknown).map(({ runId }) => runId),
    ...pastRuns.filter(isUnknown).map(({ id }) => id),
  ]
  return ids.filter(id => parseRunId(id)?.taskId === taskLog.id)
}

export function guaranteeOf({ ops, parent }: MeshTaskLog): string {
  const spec = ops.find(each => each.spec !== undefined)?.spec ?? parent?.spec
  return spec?.policy.guarantee ?? 'at-least-once'
}

export function scopeOf(taskLog: MeshTaskLog): TaskScope {
  const { id, ops, attempts } = taskLog
  const gateways = ops.flatMap(({ sends }) => sends.map(({ node }) => node))
  return {
    id,
    participants: [...new Set([...gateways, ...attempts.map(({ client }) => client)])],
    isStrict: guaranteeOf(taskLog) !== 'at-least-once',
  }
}

/** The longest sleep or delay of any simulated handler, with a margin. */
const HANDLER_WAIT_MS_MAX = 30_000

/**
 * Whether a wait that began at `since` may outlast the simulation. That happens if its deadline came from a clock that
 * was ahead and was later set back. The clock must belong to a node of one of the tasks.
 */
export function mayBeDelayedByClockReset(
  history: MeshHistory,
  scopes: readonly TaskScope[],
  since: number,
): boolean {
  const { tasks, endedAt } = history
  return (tasks?.skews ?? []).some(({ at, node, ms }, index) => {
    const until = tasks?.skewEnd(index) ?? endedAt
    if (ms <= 0 || until < since - HANDLER_WAIT_MS_MAX || until + ms + HANDLER_WAIT_MS_MAX <= endedAt)
      return false
    return scopes.some(scope => nodesOfTask(history, scope, at, until).includes(node))
  })
}

/** Returns when the attempt times out, or Infinity if it has no timeout. */
export function timeoutAt({ story: taskLog, version, startedAt }: Attempt): number {
  const timeoutMs = (version?.spec ?? taskLog.parent?.spec)?.policy.timeoutMs ?? 0
  return timeoutMs > 0 ? startedAt + timeoutMs : Number.POSITIVE_INFINITY
}

/** Whether the attempt failed or lost its worker. Both count towards the retry limit. */
function isFailedOrLost({ end }: Attempt): boolean {
  return end === 'failed' || end === 'orphaned' || end === 'killed'
}

export interface TimelineEntry {
  readonly at: number
  readonly text: string
}

export function replyLines(calls: readonly Call<string>[]): TimelineEntry[] {
  return calls.flatMap(({ method, replies }, index) =>
    replies.map(({ at, sentAt, node, error, value }) => ({
      at,
      text: `call ${index}, ${method}, sent to n${node} at ${formatSeconds(sentAt)}: ${error ?? value ?? 'acknowledged'}`,
    })),
  )
}

/** Formats a task's events and the concurrent faults in chronological order, for a failure message. */
export function formatTimeline(
  history: MeshHistory,
  taskLog: MeshTaskLog,
  extraLines: readonly TimelineEntry[] = [],
): string {
  const lines = [...extraLines]
  const parentLog = taskLog.parent?.attempts[0]?.story as MeshTaskLog | undefined
  for (const op of [...(parentLog?.ops ?? []), ...taskLog.ops]) {
    const of = op.spec === undefined ? '' : ` ${JSON.stringify(op.spec.schedule)}`
    lines.push({
      at: op.sentAt,
      text: `${op.method} n=${op.n} of ${op.caller.slice(0, 4)} is sent to n${op.sends[0]?.node}${of}`,
    })
    for (const { at, node } of op.sends.slice(1))
      lines.push({ at, text: `${op.method} n=${op.n}: again to n${node}` })
    for (const { at, node, code } of op.answers) {
      lines.push({ at, text: `${op.method} n=${op.n}: n${node} answers ${code}` })
    }
    if (op.ackAt !== undefined) {
      const answer = op.answer === undefined ? '' : ` ${JSON.stringify(op.answer)}`
      lines.push({ at: op.ackAt, text: `${op.method} n=${op.n} is acknowledged: ${op.outcome}${answer}` })
    }
  }
  for (const each of [...(parentLog?.attempts ?? []), ...taskLog.attempts]) {
    const name = `${each.runId} attempt ${each.attempt} on n${each.client}`
    lines.push({ at: each.startedAt, text: `${name} starts, its clock shows ${each.startedWall}` })
    if (each.endedAt !== undefined)
      lines.push({ at: each.endedAt, text: `${name} is ${each.end}${formatAbortReason(each)}` })
  }
  const instants = [...lines.map(({ at }) => at), ...oneOffDueTimes(history, taskLog)]
  const [from, to] = [
    Math.min(...instants),
    Math.min(history.endedAt, Math.max(...instants) + TIMELINE_MARGIN_MS),
  ]
  for (const { fault, nodes, others, ...strike } of history.injectedFaults) {
    if (strike.from > to || strike.to < from) continue
    const whom = `${fault} ${nodes.map(each => `n${each}`).join(' ')}${others.length > 0 ? ' | ' : ''}${others.map(each => `n${each}`).join(' ')}`
    lines.push({ at: strike.from, text: `- ${whom}` })
    if (strike.to <= to) lines.push({ at: strike.to, text: `- ${whom} ends` })
  }
  for (const { at, node } of history.ends)
    if (at >= from && at <= to) lines.push({ at, text: `- n${node} ends` })
  for (const { at, node, boot } of history.starts)
    if (at >= from && at <= to) lines.push({ at, text: `- n${node} starts, boot ${boot}` })
  for (const { at, node } of history.tasks?.workerLosses ?? [])
    if (at >= from && at <= to) lines.push({ at, text: `- n${node} loses its worker` })
  const all = lines
    .sort((a, b) => a.at - b.at)
    .map(({ at, text }) => `      ${formatSeconds(at).padStart(12)} ${text}`)
  // Omit the middle of a long timeline, because recurring tasks have many events.
  if (all.length > TIMELINE_LINES_MAX)
    all.splice(TIMELINE_LINES_MAX / 4, all.length - TIMELINE_LINES_MAX, '               ...')
  return all.join('\n')
}

const TIMELINE_LINES_MAX = 80
/** The timeline includes faults up to this long after the task's last event, because they may explain a missing run. */
const TIMELINE_MARGIN_MS = 5000

function oneOffDueTimes(history: MeshHistory, taskLog: MeshTaskLog): number[] {
  return taskLog.ops.flatMap(({ spec }) =>
    spec?.schedule.kind === 'at' ? [history.tasks?.toMonotonic(spec.schedule.at) ?? 0] : [],
  )
}

function formatAbortReason({ abortReason }: Attempt): string {
  return abortReason === undefined ? '' : `, after it was aborted: ${abortReason}`
}
