/** Answers queries about one task: its state, its runs and its log lines. */

import { isCarillonError } from '../../../errors.ts'
import { utf8Of } from '../../../lib/bytes.ts'
import { parseRunId, toTaskId } from '../../../model/task/ids/ids.ts'
import { applicableDefaults } from '../../../model/task/policy/handler-defaults.ts'
import { queueNameOf } from '../../../model/task/policy/policy-text.ts'
import { isDependencySchedule } from '../../../model/task/schedule/when.ts'
import type { TaskView } from '../../../model/task/views.ts'
import type { MeshCalls } from '../../../model/wire/calls/mesh-calls.ts'
import type { KnownTask } from '../../../model/wire/calls/peers.ts'
import type { CallResponses } from '../../../model/wire/calls.ts'
import type { Lifecycle } from '../../runs/lifecycle.ts'
import { remoteRuns } from '../merge-responses.ts'
import type { HistoryQueries } from './history.ts'
import { notFound, type Queries, type RecentLogs, RUNS_MAX } from './queries.ts'

interface TaskDetailsParts {
  readonly queries: Queries
  readonly history: HistoryQueries
  readonly logs: RecentLogs
  readonly lifecycle: Lifecycle
  /** Returns undefined on a standalone node. */
  readonly mesh: () => MeshCalls | undefined
}

/** The number of finished runs whose log lines are returned. */
const RUNS_WITH_LOGS_MAX = 10
/** The maximum number of a task's runs reported to another node. */
const REPORTED_RUNS_MAX = 100

export class TaskDetails {
  readonly #parts: TaskDetailsParts

  constructor(parts: TaskDetailsParts) {
    this.#parts = parts
  }

  async task(id: string): Promise<CallResponses['task']> {
    const { task: stored } = await this.#parts.queries.task(id)
    const task = stored && withHandlerDefaults(this.#parts.lifecycle, stored)
    if (task === null || !isDependencySchedule(task.schedule)) return { task }
    const { when } = this.#parts.lifecycle
    const isWaiting = task.occurrences < (task.schedule.max ?? Number.POSITIVE_INFINITY)
    const waitsFor = isWaiting ? when.waitsFor(id, task.schedule) : []
    return { task: { ...task, waitsFor, ...(when.hasUndeliveredSubscription(id) && { isUntold: true }) } }
  }

  async taskWithRunPayload(id: string): Promise<CallResponses['task']> {
    const [record] = await this.#parts.lifecycle.context.store.loadStored([id])
    const own = record?.runs.at(-1)?.steps?.payload
    return { ...(await this.task(id)), runPayload: own === undefined ? null : utf8Of(own) }
  }

  /** Returns the local replica's state of a task, for a query from the task's owner. */
  async known(id: string): Promise<KnownTask> {
    const { task } = await this.#parts.queries.task(id)
    const runs = this.#parts.queries.runs(id, REPORTED_RUNS_MAX).catch((error: unknown) => {
      if (isCarillonError(error, 'NOT_FOUND')) return { runs: [] }
      throw error
    })
    return { task, ...(await runs) }
  }

  /** Merges the logs of finished runs from the history with the in-memory logs of other runs. */
  async logs(id: string): Promise<CallResponses['logs']['logs']> {
    const parsedRunId = parseRunId(id)
    const lines = await this.#parts.history.linesOf(toTaskId(id), parsedRunId?.instant, RUNS_WITH_LOGS_MAX)
    const past = lines.filter(({ run }) => parsedRunId === undefined || run === id)
    const ended = new Set(past.map(({ run }) => run))
    const open = this.#parts.logs.of(toTaskId(id), parsedRunId && id).filter(({ run }) => !ended.has(run))
    return [...past, ...open].sort((a, b) => a.at - b.at)
  }

  /** Returns a task's runs, or a single run if `id` is a run ID. */
  async runs(id: string, limit: number): Promise<CallResponses['runs']> {
    const taskId = toTaskId(id)
    if (taskId === id) return this.#runsOf(id, limit)
    const { runs } = await this.#runsOf(taskId, RUNS_MAX)
    const found = runs.filter(run => run.id === id)
    if (found.length === 0) throw notFound(id)
    return { runs: found }
  }

  async #runsOf(id: string, limit: number): Promise<CallResponses['runs']> {
    try {
      return await this.#parts.queries.runs(id, limit)
    } catch (error) {
      const mesh = this.#parts.mesh()
      if (mesh === undefined || !isCarillonError(error, 'NOT_FOUND')) throw error
      const runs = remoteRuns(await mesh.others.known(id))
      if (runs === undefined) throw error
      return { runs: runs.slice(0, limit) }
    }
  }
}

export function withHandlerDefaults({ dispatcher }: Lifecycle, task: TaskView): TaskView {
  const declared = dispatcher.defaults.of(queueNameOf(task.name, task.policy.label))
  return declared === undefined
    ? task
    : { ...task, handlerDefaults: applicableDefaults(task.policy, declared) }
}
