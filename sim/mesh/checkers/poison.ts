/**
 * Checks runs that failed as poison, meaning that they are suspected of crashing their process. That is allowed only if
 * the handler was invoked, and two nodes died or became unreachable while the run was unfinished.
 */

import type { RunView } from '../../../src/model/task/views.ts'
import { FLOW_CONTROL_HANDLER_NAMES } from '../flow/flow-handlers.ts'
import type { MeshHistory } from '../history.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { TIMED_HANDLER } from '../timing/timing-history.ts'
import { FORWARDING_MS_MAX } from './duplicate-causes.ts'
import { mayHaveSplitBrain } from './fault-queries.ts'
import { poisonRuns } from './task-log.ts'

export function isPoison(history: MeshHistory, runId: string): boolean {
  return poisonRuns(history).some(({ id }) => id === runId)
}

/** Describes each run that the history lists as poison without cause. */
export function* findUnjustifiedPoisonRuns(history: MeshHistory, tasks: TaskHistory): Iterable<string> {
  for (const run of poisonRuns(history)) {
    const starts = handlerStartTimes(tasks, run)
    if (starts === undefined) continue
    history.count('poison runs')
    if (starts.length === 0) {
      yield `${run.id} failed as poison, but its handler was never invoked`
      continue
    }
    const since = Math.min(tasks.toMonotonic(run.scheduledAt), ...starts) - FORWARDING_MS_MAX
    const crashes = history.ends.filter(
      ({ at, node, isOrderly }) => isOrderly !== true && crashDetectedAt(history, node, at) >= since,
    ).length
    const wasUnreachable =
      mayHaveSplitBrain(history, since, history.endedAt) ||
      history.injectedFaults.some(({ fault, to }) => fault === 'busy-machine' && to >= since)
    if (crashes < 2 && !wasUnreachable) yield `${run.id} failed as poison after ${crashes} crashes`
  }
}

/** When a node first saw that the crashed process had ended. Runs that became due before then count as possibly started (docs/reference/edge-cases.md). */
function crashDetectedAt({ starts, views }: MeshHistory, node: number, crashedAt: number): number {
  // A restarted node's first view comes from its disk. If that view lists an earlier process of the crashed node as live,
  // the restarted node has not detected the crash.
  const startIds = starts
    .filter(start => start.node === node && start.at <= crashedAt)
    .map(start => start.startId)
  const first = views.find(
    ({ at, view }) =>
      at >= crashedAt &&
      !view.stores.some(({ startId, state }) => startIds.includes(startId) && state === 'live'),
  )
  return first?.at ?? crashedAt
}

/** When the run's handler was invoked. Undefined if the run belongs to another workload. */
function handlerStartTimes(
  { stories, flow, timing }: TaskHistory,
  { id, task, name }: RunView,
): number[] | undefined {
  if (name === TIMED_HANDLER) return timing?.entries.filter(({ run }) => run === id).map(({ at }) => at)
  if (FLOW_CONTROL_HANDLER_NAMES.includes(name))
    return flow?.entries.filter(({ taskId }) => taskId === task).map(({ at }) => at)
  return stories
    .get(task)
    ?.attempts.filter(({ runId }) => runId === id)
    .map(({ startedAt }) => startedAt)
}
