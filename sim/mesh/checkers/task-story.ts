/** Helpers for mesh checkers that derive a task's expected state from its recorded calls, and format its timeline. */

import { parseRunId } from '../../../src/model/task/ids.ts'
import type { Attempt } from '../../history.ts'
import type { MeshHistory } from '../history.ts'
import { UNSURE } from '../tasks/mesh-client.ts'
import type { MeshOp, MeshStory } from '../tasks/mesh-op.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { seconds } from './checker.ts'
import { wasShaken } from './trouble.ts'

/** A response that takes at least this long probably waited for unreachable peers. */
const ALONE_MS = 1000

/** The definition and pause state that a task must have after all its calls. */
export interface Holding {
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
export function holdingOf(history: MeshHistory, story: MeshStory): Holding | 'nothing' | 'unknown' {
  const changes = story.ops.filter(({ method }) => method !== 'trigger' && method !== 'retry')
  // The changes of a strict task form one linear history, whatever faults occur.
  const mayConflict = (op: MeshOp, at: number): boolean =>
    mayBeConcurrent(history, op, changes[at - 1]) || mayLoseTo(history, op, changes[at - 1])
  if (guaranteeOf(story) === 'at-least-once' && changes.some(mayConflict)) return 'unknown'
  let holding: Holding | undefined
  for (const op of changes) {
    if (op.ackAt === undefined || op.unknown) return 'unknown'
    const isRepeated = op.sendCount - op.answers.filter(({ code }) => code === 'NOT_OWNER').length > 1
    const { ackAt } = op
    if (op.method === 'schedule') {
      if (op.outcome === 'exists' && !isRepeated && holding !== undefined) continue
      if (op.outcome !== 'created' && op.outcome !== 'replaced') return 'unknown'
      // A paused task stays paused when it is replaced, but a new generation starts unpaused.
      holding =
        holding?.isPaused && op.outcome === 'replaced'
          ? { ...holding, op, ackAt }
          : { op, ackAt, isPaused: false, isPauseFirm: false, resumedAt: undefined }
    } else if (op.outcome !== 'done') {
      if (isRepeated) return 'unknown'
    } else if (op.method === 'cancel') {
      if (op.answer?.cancelled === true) holding = undefined
      else if (isRepeated) return 'unknown'
    } else if (holding !== undefined && op.method === 'pause')
      holding = { ...holding, isPaused: true, isPauseFirm: op.answer?.firm === true }
    else if (holding !== undefined && op.method === 'resume')
      holding = { ...holding, isPaused: false, resumedAt: ackAt }
  }
  return holding ?? 'nothing'
}

/** Two owners may have executed the two changes without knowing of each other. One change wins, and the responses do not show which. */
function mayBeConcurrent(history: MeshHistory, op: MeshOp, before: MeshOp | undefined): boolean {
  const isShaken = ({ sentAt, ackAt = history.endedAt }: MeshOp): boolean =>
    wasShaken(history, sentAt, ackAt + ALONE_MS)
  if (before === undefined || !isShaken(op)) return false
  // The earlier change reached every replica, so only a temporary owner without the record can have missed it.
  return isShaken(before) || op.outcome === 'created'
}

/**
 * Whether the earlier change may win the merge because a fast clock timestamped it. That requires that an isolated node
 * executed `op`, which shows as a slow or indeterminate response.
 */
function mayLoseTo({ tasks }: MeshHistory, op: MeshOp, before: MeshOp | undefined): boolean {
  const { sends, answers, ackAt: until = Number.POSITIVE_INFINITY } = op
  if (tasks === undefined || before?.ackAt === undefined) return false
  const sentAt = sends.findLast(({ at }) => at <= until)?.at ?? until
  const wasOpen = answers.some(({ at, code }) => at < until && UNSURE.has(code))
  if (!wasOpen && until - sentAt < ALONE_MS) return false
  const shown = tasks.highestWall(before.ackAt)
  return sends.some(({ at, node }) => tasks.wallOf(node, at) <= shown)
}

export function hasCompleted(attempt: Attempt): boolean {
  return attempt.end === 'completed'
}

/** Whether the run has completed, failed permanently or exhausted its attempts. */
export function isOver(attempts: readonly Attempt[]): boolean {
  return attempts.some(each => {
    const max = (each.version?.spec ?? each.story.parent?.spec)?.policy.retry.max ?? 1
    return hasCompleted(each) || each.end === 'fatal' || (hasNotDone(each) && each.attempt >= max)
  })
}

/**
 * Whether a run of the task failed as poison after two crashes. The task is then paused until a user retries that run.
 */
export function wasSetAside(history: MeshHistory, { id }: Pick<MeshStory, 'id'>): boolean {
  return setAsideRuns(history).some(({ task }) => task === id)
}

export function setAsideRuns({ tasks }: MeshHistory): NonNullable<TaskHistory['pastRuns']> {
  return tasks?.pastRuns?.filter(({ error }) => error?.name === 'SetAside') ?? []
}

/**
 * Returns the runs of an at-most-once task that were reported as `unknown`. It also reads the run history, because
 * events can be dropped.
 */
export function unknownRunsOf({ accepted, pastRuns = [] }: TaskHistory, story: MeshStory): string[] {
  if (guaranteeOf(story) !== 'at-most-once') return []
  const isUnknown = ({ state }: { readonly state: string }): boolean => state === 'unknown'
  const ids = [
    ...accepted.filter(isUnknown).map(({ runId }) => runId),
    ...pastRuns.filter(isUnknown).map(({ id }) => id),
  ]
  return ids.filter(id => parseRunId(id)?.taskId === story.id)
}

export function guaranteeOf({ ops, parent }: MeshStory): string {
  const spec = ops.find(each => each.spec !== undefined)?.spec ?? parent?.spec
  return spec?.policy.guarantee ?? 'at-least-once'
}

/** The longest sleep or delay of any simulated handler, with a margin. */
const WAIT_MS_MAX = 30_000

/**
 * A wait that began at `since` may have been timed by a clock that was ahead and has been set back. The wait then lasts until the
 * clock reaches that time again, which is after the end of the simulation.
 */
export function waitsForClock({ tasks, endedAt }: MeshHistory, since: number): boolean {
  return (tasks?.skews ?? []).some(({ ms }, index) => {
    const until = tasks?.skewEnd(index) ?? endedAt
    return ms > 0 && until >= since - WAIT_MS_MAX && until + ms + WAIT_MS_MAX > endedAt
  })
}

/** Returns when the attempt times out, or Infinity if it has no timeout. */
export function timeoutAt({ story, version, startedAt }: Attempt): number {
  const timeoutMs = (version?.spec ?? story.parent?.spec)?.policy.timeoutMs ?? 0
  return timeoutMs > 0 ? startedAt + timeoutMs : Number.POSITIVE_INFINITY
}

/** Whether the attempt failed or lost its worker. Both count towards the retry limit. */
function hasNotDone({ end }: Attempt): boolean {
  return end === 'failed' || end === 'orphaned' || end === 'killed'
}

interface Line {
  readonly at: number
  readonly text: string
}

/** Formats a task's events and the concurrent faults in chronological order, for a failure message. */
export function told(history: MeshHistory, story: MeshStory, further: readonly Line[] = []): string {
  const lines = [...further]
  const maker = story.parent?.attempts[0]?.story as MeshStory | undefined
  for (const op of [...(maker?.ops ?? []), ...story.ops]) {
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
  for (const each of [...(maker?.attempts ?? []), ...story.attempts]) {
    const name = `${each.runId} attempt ${each.attempt} on n${each.client}`
    lines.push({ at: each.startedAt, text: `${name} starts, its clock shows ${each.startedWall}` })
    if (each.endedAt !== undefined)
      lines.push({ at: each.endedAt, text: `${name} is ${each.end}${reason(each)}` })
  }
  const instants = [...lines.map(({ at }) => at), ...dueOf(history, story)]
  const [from, to] = [Math.min(...instants), Math.min(history.endedAt, Math.max(...instants) + AFTER_MS)]
  for (const { fault, nodes, others, ...strike } of history.strikes) {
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
    .map(({ at, text }) => `      ${seconds(at).padStart(12)} ${text}`)
  // Omit the middle of a long timeline, because recurring tasks have many events.
  if (all.length > LINES_MAX) all.splice(LINES_MAX / 4, all.length - LINES_MAX, '               ...')
  return all.join('\n')
}

const LINES_MAX = 80
/** The timeline includes faults up to this long after the task's last event, because they may explain a missing run. */
const AFTER_MS = 5000

function dueOf(history: MeshHistory, story: MeshStory): number[] {
  return story.ops.flatMap(({ spec }) =>
    spec?.schedule.kind === 'at' ? [history.tasks?.atOf(spec.schedule.at) ?? 0] : [],
  )
}

function reason({ abortReason }: Attempt): string {
  return abortReason === undefined ? '' : `, after it was aborted: ${abortReason}`
}
