/** Identifies manually triggered runs from the recorded calls. */

import { rangeOf } from '../../../src/lib/hash.ts'
import type { Attempt } from '../../history.ts'
import { RANGES } from '../engine-node.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshTaskLog } from '../tasks/mesh-op.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { replicationDeadline } from './duplicate-causes.ts'
import { latestDeliveryAt, wasNodeRunning, wereSeveralDown } from './fault-queries.ts'
import { nodesOfTask } from './task-faults.ts'
import { guaranteeOf, scopeOf } from './task-log.ts'
import { COLLISION_SHIFT_MS } from './timeliness.ts'
import { largestErrorMs, wrongClocksOf } from './wrong-clocks.ts'

/**
 * Whether a trigger call may have created the run. A retried trigger can create a second run, and the retry of a
 * rejected trigger counts as a new request.
 */
export function mayBeManualRun(
  history: MeshHistory,
  tasks: TaskHistory,
  taskLog: MeshTaskLog,
  runId: string,
  instant: number,
): boolean {
  return taskLog.ops.some(({ method, outcome, answer, answers, sendCount, isRouted, sentAt, ackAt }) => {
    if (method !== 'trigger') return false
    if (answer?.run === runId) return true
    // One request never makes two runs of a strict task.
    if (answer !== undefined && guaranteeOf(taskLog) !== 'at-least-once') return false
    // While several nodes are down, a node may not recognize the retry and may create another run.
    const isNew = (each: (typeof answers)[number]): boolean =>
      each.code === 'done' &&
      each.at > (ackAt ?? sentAt) &&
      wereSeveralDown(history, each.at, each.at, rangeOf(taskLog.id, RANGES))
    if (
      answers.some(
        each => isNew(each) && Math.abs(tasks.toMonotonic(instant) - each.at) <= COLLISION_SHIFT_MS,
      )
    )
      return true
    if (answer !== undefined && sendCount === 1 && !isRouted) return false
    const at = tasks.toMonotonic(instant)
    const skewMs = largestErrorMs(wrongClocksOf(history, taskLog))
    const doneAt = outcome === 'done' ? undefined : answers.find(({ code }) => code === 'done')?.at
    const answeredAt = doneAt ?? ackAt ?? history.endedAt
    const until = latestDeliveryAt(
      history,
      nodesOfTask(history, scopeOf(taskLog), sentAt, answeredAt),
      sentAt,
      answeredAt,
    )
    return at >= sentAt - skewMs - COLLISION_SHIFT_MS && at <= until + skewMs + COLLISION_SHIFT_MS
  })
}

/**
 * Whether a triggered run was lost with a disk before it was replicated or acknowledged. The retried trigger then
 * creates a different run, whereas a scheduled run would be repeated.
 */
export function isLostManualRun(history: MeshHistory, tasks: TaskHistory, attempt: Attempt): boolean {
  const { runId, instant } = attempt
  const taskLog = attempt.story as MeshTaskLog
  if (taskLog.ops.some(({ answer }) => answer?.run === runId)) return false
  return mayBeManualRun(history, tasks, taskLog, runId, instant) && mayBeLostWithDisk(history, attempt)
}

/** Whether a disk was lost before the attempt's outcome had to be replicated, or before any other node was running. */
export function mayBeLostWithDisk(history: MeshHistory, { story, endedAt = 0 }: Attempt): boolean {
  const until = replicationDeadline(history, scopeOf(story as MeshTaskLog), endedAt)
  const nodes = new Set(history.starts.map(({ node }) => node))
  return history.starts.some(({ at, node, disk }) => {
    if (at < endedAt) return false
    if (at > until && [...nodes].some(other => other !== node && wasNodeRunning(history, other, endedAt, at)))
      return false
    const before = history.starts.findLast(each => each.node === node && each.at < endedAt)
    return before !== undefined && before.disk !== disk
  })
}
