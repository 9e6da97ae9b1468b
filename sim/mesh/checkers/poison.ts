/**
 * Checks runs that failed as poison, meaning that they are suspected of crashing their process. That is allowed only if
 * the handler was invoked, the run was interrupted twice, and one of the task's processes died at least a minute later. A partition can
 * explain the first two interruptions, but not the last.
 */

import type { RunView } from '../../../src/model/task/views.ts'
import { FLOW_CONTROL_HANDLER_NAMES } from '../flow/flow-handlers.ts'
import type { MeshHistory } from '../history.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { TIMED_HANDLER } from '../timing/timing-history.ts'
import { FORWARDING_MS_MAX } from './duplicate-causes.ts'
import { mayHaveDelayedMessages } from './fault-queries.ts'
import { nodesOfTask } from './task-faults.ts'
import { poisonRuns } from './task-log.ts'

/** A run is isolated only after this long without a crash. The value allows for clock drift. */
const STABLE_MS = 55_000

export function isPoison(history: MeshHistory, runId: string): boolean {
  return poisonRuns(history).some(({ id }) => id === runId)
}

/** Describes each run that the history lists as poison without cause. */
export function* findUnjustifiedPoisonRuns(history: MeshHistory, tasks: TaskHistory): Iterable<string> {
  for (const run of poisonRuns(history)) {
    const invocations = invocationsOf(tasks, run)
    if (invocations === undefined) continue
    const starts = invocations.map(({ at }) => at)
    history.count('poison runs')
    if (starts.length === 0) {
      yield `${run.id} failed as poison, but its handler was never invoked`
      continue
    }
    const since = Math.min(tasks.toMonotonic(run.scheduledAt), ...starts) - FORWARDING_MS_MAX
    const crashes = [
      ...history.ends.filter(
        ({ at, node, isOrderly }) => isOrderly !== true && crashDetectedAt(history, node, at) >= since,
      ),
      ...tasks.workerLosses.filter(({ at }) => at >= since),
    ].sort((a, b) => a.at - b.at)
    const scope = { id: run.task, participants: invocations.map(({ node }) => node), isStrict: false }
    const nodes = nodesOfTask(history, scope, since, history.endedAt)
    const wasUnreachable =
      mayHaveDelayedMessages(history, nodes, since, history.endedAt) ||
      history.injectedFaults.some(
        each =>
          each.fault === 'busy-machine' && each.to >= since && each.nodes.some(node => nodes.includes(node)),
      )
    // The task's previous poison run counts as the first crash.
    const isSecond = poisonRuns(history).some(
      each => each.task === run.task && each.scheduledAt < run.scheduledAt,
    )
    const quarantinedAt = wasUnreachable ? since : (crashes[isSecond ? 0 : 1]?.at ?? Number.POSITIVE_INFINITY)
    const isolatedAt = Math.max(quarantinedAt + STABLE_MS, ...starts.slice(0, 1))
    if (!crashes.some(({ at, node }) => at >= isolatedAt && nodes.includes(node)))
      yield `${run.id} failed as poison after ${crashes.length} crashes, none of them in isolation`
  }
}

/** When a node first saw that the crashed process had ended. Runs that became due before then count as possibly started. */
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

/** The invocations of the run's handler. Undefined if the run belongs to another workload. */
function invocationsOf(
  { stories, flow, timing }: TaskHistory,
  { id, task, name }: RunView,
): Array<{ readonly at: number; readonly node: number }> | undefined {
  if (name === TIMED_HANDLER) return timing?.entries.filter(({ run }) => run === id)
  if (FLOW_CONTROL_HANDLER_NAMES.includes(name)) return flow?.entries.filter(({ taskId }) => taskId === task)
  return stories
    .get(task)
    ?.attempts.filter(({ runId }) => runId === id)
    .map(({ startedAt, client }) => ({ at: startedAt, node: client }))
}
