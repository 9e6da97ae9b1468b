/** Identifies manually triggered runs from the recorded calls. */

import type { Attempt } from '../../history.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshStory } from '../tasks/mesh-op.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { keptBy } from './repetition.ts'
import { guaranteeOf } from './task-story.ts'
import { MOVED_MS } from './timeliness.ts'
import { heardUntil, ranWithin, wereSeveralDown } from './trouble.ts'

/**
 * Whether a trigger call may have created the run. A retried trigger can create a second run, and the retry of a
 * rejected trigger counts as a new request.
 */
export function isByHand(
  history: MeshHistory,
  tasks: TaskHistory,
  story: MeshStory,
  runId: string,
  instant: number,
): boolean {
  return story.ops.some(({ method, outcome, answer, answers, sendCount, isRouted, sentAt, ackAt }) => {
    if (method !== 'trigger') return false
    if (answer?.run === runId) return true
    // One request never makes two runs of a strict task.
    if (answer !== undefined && guaranteeOf(story) !== 'at-least-once') return false
    // While several nodes are down, a node may not recognize the retry and may create another run.
    const isNew = (each: (typeof answers)[number]): boolean =>
      each.code === 'done' && each.at > (ackAt ?? sentAt) && wereSeveralDown(history, each.at)
    if (answers.some(each => isNew(each) && Math.abs(tasks.atOf(instant) - each.at) <= MOVED_MS)) return true
    if (answer !== undefined && sendCount === 1 && !isRouted) return false
    const at = tasks.atOf(instant)
    const skewMs = latestWall(tasks, 0) - tasks.wallOffset
    const doneAt = outcome === 'done' ? undefined : answers.find(({ code }) => code === 'done')?.at
    const until = heardUntil(history, sentAt, doneAt ?? ackAt ?? history.endedAt)
    return at >= sentAt - skewMs - MOVED_MS && at <= until + skewMs + MOVED_MS
  })
}

/** Returns an upper bound on any node's wall clock at the monotonic time `at`. */
export function latestWall({ skews, wallOffset }: TaskHistory, at: number): number {
  return at + wallOffset + Math.max(0, ...skews.map(({ ms }) => Math.abs(ms)))
}

/**
 * Whether a triggered run was lost with a disk before it was replicated or acknowledged. The retried trigger then
 * creates a different run, whereas a scheduled run would be repeated.
 */
export function isLostByHand(history: MeshHistory, tasks: TaskHistory, attempt: Attempt): boolean {
  const { runId, instant } = attempt
  const story = attempt.story as MeshStory
  if (story.ops.some(({ answer }) => answer?.run === runId)) return false
  return isByHand(history, tasks, story, runId, instant) && wentWithItsDisk(history, attempt)
}

/** Whether a disk was lost before the attempt's outcome had to be replicated, or before any other node was running. */
export function wentWithItsDisk(history: MeshHistory, { endedAt = 0 }: Attempt): boolean {
  const until = keptBy(history, endedAt)
  const nodes = new Set(history.starts.map(({ node }) => node))
  return history.starts.some(({ at, node, disk }) => {
    if (at < endedAt) return false
    if (at > until && [...nodes].some(other => other !== node && ranWithin(history, other, endedAt, at)))
      return false
    const before = history.starts.findLast(each => each.node === node && each.at < endedAt)
    return before !== undefined && before.disk !== disk
  })
}
