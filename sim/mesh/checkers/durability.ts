/**
 * Checks that acknowledged work is never lost. Every due task, every trigger and every follow-up of a completed run
 * must have run, however late. Future tasks must be on all their replicas.
 */

import { rangeOf } from '../../../src/lib/hash.ts'
import { parseRunId } from '../../../src/model/task/ids.ts'
import { runsOf, UNDER_WAY_MS } from '../../checkers/story.ts'
import type { Attempt } from '../../history.ts'
import { RANGES } from '../engine-node.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshStory } from '../tasks/mesh-op.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { isLostByHand, wentWithItsDisk } from './by-hand.ts'
import { type MeshChecker, seconds } from './checker.ts'
import { clockCaughtUpAt } from './own-clock.ts'
import { isPoison, unfoundedPoison } from './poison.ts'
import { HANDED_MS, keptBy, ownersOf } from './repetition.ts'
import {
  guaranteeOf,
  type Holding,
  hasCompleted,
  holdingOf,
  isOver,
  setAsideRuns,
  timeoutAt,
  told,
  unknownRunsOf,
  wasSetAside,
} from './task-story.ts'
import { MOVED_MS, SETTLE_MS } from './timeliness.ts'
import { ranWithin, wasBusy, wasCut, wasShaken, wasTroubled } from './trouble.ts'

/** Tasks that become due within this time of the simulation's end may still be retrying. */
export const TAIL_MS = 30_000

/** Maximum number of consecutive attempts that may be lost with their workers before they reach a handler. */
const LOST_MAX = 2

export const durability: MeshChecker = {
  name: 'durability',
  check(history, plan, fail) {
    const { tasks } = history
    if (tasks === undefined) return
    for (const story of tasks.stories.values()) {
      const lost = lostOf(history, tasks, story)
      if (lost !== undefined) fail(`${lost}\n${told(history, story)}`)
    }
    for (const text of unfoundedPoison(history, tasks)) fail(text)
    if (
      plan.tasks !== undefined &&
      tasks.stories.size + (tasks.audit?.tasks.size ?? 0) + (tasks.timing?.entries.length ?? 0) === 0
    )
      fail('nobody asked for anything')
  },
}

/** Describes the task's lost work, or returns undefined if nothing was lost. */
function lostOf(history: MeshHistory, tasks: TaskHistory, story: MeshStory): string | undefined {
  if (story.parent !== undefined) return lostFollowUp(history, tasks, story)
  if (story.loose) return lostOfMany(history, story)
  const holding = holdingOf(history, story)
  if (holding === 'nothing' || holding === 'unknown') return lostTrigger(history, tasks, story)
  const { schedule } = holding.op.spec as NonNullable<Holding['op']['spec']>
  if (schedule.kind === 'at')
    return lostOneShot(history, tasks, story, holding, schedule.at) ?? lostTrigger(history, tasks, story)
  if (schedule.max === undefined && !isEverywhere(tasks, story.id)) {
    return `${story.id} recurs, and ${whereIs(tasks, story.id)}`
  }
  return lostTrigger(history, tasks, story)
}

function lostOneShot(
  history: MeshHistory,
  tasks: TaskHistory,
  story: MeshStory,
  holding: Holding,
  instant: number,
): string | undefined {
  const due = Math.max(tasks.atOf(instant), holding.ackAt, holding.resumedAt ?? 0)
  const { op } = holding
  const attempts = story.attempts.filter(each => each.version === op)
  if (mayBeOver(history, attempts)) return undefined
  const isThisRun = (runId: string): boolean =>
    attempts.some(each => each.runId === runId) ||
    Math.abs((parseRunId(runId)?.instant ?? 0) - instant) <= MOVED_MS
  if (unknownRunsOf(tasks, story).some(isThisRun)) return undefined
  if (holding.isPaused || due > history.endedAt + 5000) {
    if (attempts.length > 0 || isEverywhere(tasks, story.id)) return undefined
    if (wasPassedOver(history, tasks, holding, instant)) return undefined
    return `${story.id} was acknowledged at ${seconds(holding.ackAt)}, lies ahead, and ${whereIs(tasks, story.id)}`
  }
  if (due > history.endedAt - TAIL_MS) return undefined
  const triedAt = triedUntil(tasks, attempts)
  if (triedAt > history.endedAt - TAIL_MS) {
    if (isEverywhere(tasks, story.id)) return undefined
    return `${story.id} is to be tried again after ${seconds(triedAt)}, and ${whereIs(tasks, story.id)}`
  }
  const misfire = op.spec?.policy.misfire
  // A task that is resumed after its misfire threshold also counts as missed.
  const isMissed = misfire !== undefined && due > tasks.atOf(instant) + misfire.afterMs
  if (misfire?.kind === 'skip' && (isMissed || wasTroubled(history, due - SETTLE_MS, due + misfire.afterMs)))
    return undefined
  if (wasPassedOver(history, tasks, holding, instant)) return undefined
  if (
    setAsideRuns(history).some(({ id, task }) => task === story.id && isThisRun(id)) &&
    isEverywhere(tasks, story.id)
  )
    return undefined
  return `${story.id} was acknowledged at ${seconds(holding.ackAt)}, due at ${seconds(due)}, and was not carried out`
}

/**
 * Whether the run has finished, possibly through attempts that no handler saw. Each lost worker may have used up one
 * such attempt. The run history must then list the run as failed.
 */
export function mayBeOver(history: MeshHistory, attempts: readonly Attempt[]): boolean {
  if (isOver(attempts)) return true
  const last = attempts.toSorted((a, b) => a.attempt - b.attempt).at(-1)
  const policy = last?.version?.spec?.policy
  if (last?.endedAt === undefined || policy === undefined) return false
  if (!history.tasks?.pastRuns?.some(({ id, state }) => id === last.runId && state === 'failed')) return false
  // The next attempt can start when this one times out, even if its handler is still running.
  const since = Math.min(last.endedAt, timeoutAt(last))
  const until = last.endedAt + TAIL_MS
  const losses = [...history.ends, ...(history.tasks?.workerLosses ?? [])]
  // The loss that ended the last known attempt cannot also account for another attempt.
  const lost = losses.filter(({ at }) => at > since && at <= until).length
  return last.attempt + Math.min(lost, LOST_MAX) + (wasCut(history, since, until) ? 1 : 0) >= policy.retry.max
}

/**
 * Returns the time from which the retry delay counts. It uses the worker's wall clock, so a fast clock postpones the
 * retry.
 */
function triedUntil(tasks: TaskHistory, attempts: MeshStory['attempts']): number {
  return Math.max(...attempts.map(({ endedWall }) => tasks.atOf(endedWall ?? 0)))
}

/** Whether a node may have skipped the run as a misfire, because its clock was fast or it had not received a pause. */
function wasPassedOver(history: MeshHistory, tasks: TaskHistory, holding: Holding, instant: number): boolean {
  const { op, isPaused, isPauseFirm } = holding
  const misfire = op.spec?.policy.misfire
  if (misfire?.kind !== 'skip' || (isPaused && isPauseFirm)) return false
  const lateAt = tasks.atOf(instant + misfire.afterMs)
  if (isPaused && lateAt < history.endedAt && wasTroubled(history, lateAt, history.endedAt)) return true
  return tasks.skews.some(({ at, node, ms }, i) => {
    const until = tasks.skewEnd(i) ?? history.endedAt
    const since = Math.max(at, op.sentAt, lateAt - ms)
    return since < until && ranWithin(history, node, since, until)
  })
}

/** Reports an acknowledged trigger that never ran, unless the task was later replaced or cancelled. */
function lostTrigger(history: MeshHistory, tasks: TaskHistory, story: MeshStory): string | undefined {
  const runs = runsOf(story)
  for (const [at, op] of story.ops.entries()) {
    if (op.method !== 'trigger' || op.outcome !== 'done' || op.ackAt === undefined) continue
    const changed = story.ops.slice(at + 1).some(({ method }) => method === 'schedule' || method === 'cancel')
    const run = String(op.answer?.run)
    const due = Math.max(op.ackAt, clockCaughtUpAt(history), triedUntil(tasks, runs.get(run) ?? []))
    if (changed || due > history.endedAt - TAIL_MS) continue
    if (mayBeOver(history, runs.get(run) ?? []) || isPoison(history, run)) continue
    if (unknownRunsOf(tasks, story).includes(run)) continue
    return `${run} was asked for by hand, acknowledged at ${seconds(op.ackAt)}, and was not carried out`
  }
  return undefined
}

/** Reports a task with a deduplication key that was acknowledged as created and never ran. */
function lostOfMany(history: MeshHistory, story: MeshStory): string | undefined {
  const made = story.ops.find(
    ({ outcome, ackAt, spec }) =>
      outcome === 'created' && ackAt !== undefined && spec?.policy.misfire.kind !== 'skip',
  )
  if (made?.spec?.schedule.kind !== 'at' || made.ackAt === undefined) return undefined
  const { tasks } = history
  if (tasks === undefined || unknownRunsOf(tasks, story).length > 0) return undefined
  const due = Math.max(tasks.atOf(made.spec.schedule.at), made.ackAt, triedUntil(tasks, story.attempts))
  if (due > history.endedAt - TAIL_MS || isOver(story.attempts) || wasSetAside(history, story))
    return undefined
  return `${story.id} was made at ${seconds(made.ackAt)}, and was never carried out`
}

/**
 * Reports a follow-up that never ran. Follow-ups are stored with the parent's completion, and a parent whose completion
 * is lost runs again.
 */
function lostFollowUp(history: MeshHistory, tasks: TaskHistory, story: MeshStory): string | undefined {
  const makers = story.parent?.attempts ?? []
  if (story.attempts.length > 0 && !makers.some(hasCompleted))
    return `${story.id} was started, and no run asked for it`
  const [maker] = makers
  const ofRun = maker?.story.attempts.filter(({ runId }) => runId === maker.runId) ?? []
  const last = ofRun
    .filter(hasCompleted)
    .toSorted((a, b) => a.startedAt - b.startedAt)
    .at(-1)
  if (last === undefined || !makers.includes(last)) return undefined
  if (
    mayBeOver(history, story.attempts) ||
    wasSetAside(history, story) ||
    unknownRunsOf(tasks, story).length > 0
  )
    return undefined
  const isSuperseded = ofRun.some(({ startedAt }) => startedAt > last.startedAt)
  if (!isCommitted(tasks, last) && (isSuperseded || mayNotCount(history, tasks, last))) return undefined
  // The due time came from the clock of the parent's node, which may have been wrong.
  const schedule = story.parent?.spec.schedule
  const instant = schedule?.kind === 'at' ? tasks.atOf(schedule.at) : 0
  const due = Math.max(last.endedAt as number, instant)
  if (due > history.endedAt + 5000 && story.attempts.length === 0) {
    if (isEverywhere(tasks, story.id)) return undefined
    return `${story.id} follows ${last.runId}, lies ahead, and ${whereIs(tasks, story.id)}`
  }
  if (due > history.endedAt - TAIL_MS) return undefined
  return `${story.id} follows ${last.runId}, which completed at ${seconds(last.endedAt as number)}, and was not carried out`
}

/** Users can see that the run completed, so no fault excuses the loss of its follow-ups. */
function isCommitted({ accepted, pastRuns = [] }: TaskHistory, { story, runId }: Attempt): boolean {
  if (pastRuns.some(({ id, state }) => id === runId && state === 'completed')) return true
  // The event of an at-least-once run may precede its replication.
  if (guaranteeOf(story as MeshStory) === 'at-least-once') return false
  return accepted.some(each => each.runId === runId && each.state === 'completed')
}

/** The handler returned, but the mesh may never have recorded the completion. */
function mayNotCount(history: MeshHistory, tasks: TaskHistory, last: Attempt): boolean {
  // Cancelling or replacing the task ends its run, whatever the handler reports afterwards.
  const isChanged = (last.story as MeshStory).ops.some(
    ({ method, sentAt, ackAt, answers }) =>
      (method === 'cancel' || method === 'schedule') &&
      // The outcome takes longer to reach the owner if the worker is on another node.
      sentAt <=
        (last.endedAt as number) + (answers.at(-1)?.node === last.client ? UNDER_WAY_MS : HANDED_MS) &&
      (ackAt ?? history.endedAt) >= last.startedAt,
  )
  if (isChanged || last.abortReason !== undefined) return true
  // A strict run has one outcome. If another outcome was reported, this completion was not committed.
  if (guaranteeOf(last.story as MeshStory) !== 'at-least-once')
    return (
      tasks.accepted.some(({ runId }) => runId === last.runId) ||
      (tasks.pastRuns ?? []).some(({ id }) => id === last.runId)
    )
  // A run whose completion was lost is not repeated if it has ended otherwise, was withdrawn, or is too late.
  const isListed = tasks.pastRuns?.some(({ id }) => id === last.runId) === true
  if ((isListed || wasWithdrawn(last) || mayBePassedOver(last)) && mayBeUnknown(history, last)) return true
  return isLostByHand(history, tasks, last)
}

/** The outcome may have been lost with a process or a disk, or delayed on its way from another node's worker to the owner. */
function mayBeUnknown(history: MeshHistory, attempt: Attempt): boolean {
  const { client, story, receivedAt, endedAt = 0 } = attempt
  const owners = ownersOf(history, rangeOf(story.id, RANGES), receivedAt - HANDED_MS, receivedAt)
  const nodes = owners.includes(client) ? [client] : [client, ...owners]
  const until = keptBy(history, endedAt)
  const died = history.ends.some(({ node, at }) => nodes.includes(node) && at >= receivedAt && at <= until)
  const isDelayed =
    (nodes.length > 1 && wasShaken(history, endedAt, endedAt + HANDED_MS)) ||
    nodes.some(node => wasBusy(history, node, endedAt, endedAt))
  return died || isDelayed || wentWithItsDisk(history, attempt)
}

/** A later call has cancelled, replaced or paused the definition that the attempt executed. */
function wasWithdrawn({ story, version }: Attempt): boolean {
  const later = story.ops
    .slice(version === undefined ? 1 : story.ops.indexOf(version) + 1)
    .filter(({ outcome }) => outcome !== 'exists' && outcome !== 'NOT_FOUND')
  return (
    later.some(({ method }) => method === 'cancel' || method === 'schedule') ||
    later.findLast(({ method }) => method === 'pause' || method === 'resume')?.method === 'pause'
  )
}

/** Whether the misfire policy may skip a repeat of the run. It may not if the run's ID was returned to a caller. */
function mayBePassedOver({ story, runId, version }: Attempt): boolean {
  if (story.ops.some(({ answer }) => answer?.run === runId)) return false
  const { misfire } = version?.spec?.policy ?? {}
  return misfire?.kind === 'skip' || (misfire?.kind === 'once' && version?.spec?.schedule.kind !== 'at')
}

/** Whether every replica of the task's range has its record. Also true if no replica was inspected. */
function isEverywhere({ inspections }: TaskHistory, id: string): boolean {
  const holder = inspections.find(({ records }) => records.has(id))
  if (holder === undefined) return inspections.length === 0
  return inspections.every(
    ({ range, isListed, records }) => range !== holder.range || !isListed || records.has(id),
  )
}

function whereIs({ inspections }: TaskHistory, id: string): string {
  const holders = inspections.filter(({ records }) => records.has(id))
  if (holders.length === 0) return 'no store has it'
  const { range } = holders[0] as (typeof holders)[0]
  const listed = inspections.filter(each => each.range === range && each.isListed)
  return `of n${listed.map(({ node }) => node).join(' n')} only n${holders.map(({ node }) => node).join(' n')} have it`
}
