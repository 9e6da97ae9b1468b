/** Finds the wrong clocks that can have affected a task. */

import type { MeshHistory } from '../history.ts'
import type { MeshTaskLog } from '../tasks/mesh-op.ts'
import { nodesOfTask } from './task-faults.ts'
import { scopeOf } from './task-log.ts'

/** A period in which a node's wall clock showed the true time plus `ms`. */
export interface WrongClock {
  readonly node: number
  readonly ms: number
  readonly from: number
  readonly to: number
}

/** Returns the wrong clocks of the task's nodes until the given time. A follow-up gets its due time from its parent's worker. */
export function wrongClocksOf(
  history: MeshHistory,
  taskLog: MeshTaskLog,
  until = history.endedAt,
): WrongClock[] {
  const { tasks, endedAt } = history
  if (tasks === undefined || tasks.skews.length === 0) return []
  const nodes = [
    ...nodesOfTask(history, scopeOf(taskLog), taskLog.ops[0]?.sentAt ?? 0, until),
    ...(taskLog.parent?.attempts ?? []).map(({ client }) => client),
  ]
  return tasks.skews.flatMap(({ at, node, ms }, i) =>
    ms !== 0 && at <= until && nodes.includes(node)
      ? { node, ms, from: at, to: tasks.skewEnd(i) ?? endedAt }
      : [],
  )
}

/** Returns the largest error of these clocks, in either direction. */
export function largestErrorMs(clocks: readonly Pick<WrongClock, 'ms'>[]): number {
  return Math.max(0, ...clocks.map(({ ms }) => Math.abs(ms)))
}
