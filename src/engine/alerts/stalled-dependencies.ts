/** Finds the dependencies of a `when` task that have no pending run, although the task should have received their completion. */

import { isCarillonError } from '../../errors.ts'
import { recurrenceOf } from '../../model/task/schedule/recurrence.ts'
import { calendarsOf } from '../../model/task/schedule/schedule.ts'
import { awaitedIds, isDependencySchedule } from '../../model/task/schedule/when.ts'
import type { RunView, TaskView } from '../../model/task/views.ts'
import { scheduledSinceOf } from '../../model/task/views.ts'
import type { InternalCalls } from '../mesh/peers/internal-calls.ts'

export interface StalledDependency {
  readonly id: string
  /** The scheduled time that the waiting task's deadline follows, in epoch ms. */
  readonly dueAt: number
}

const RUNS_PER_DEPENDENCY = 100

/** One search. A dependency that merely runs less often than the other dependencies is not stalled. */
export class StalledDependencies {
  readonly #calls: Pick<InternalCalls, 'ask'>
  readonly #now: number
  readonly #visited = new Set<string>()

  constructor(calls: Pick<InternalCalls, 'ask'>, now: number) {
    this.#calls = calls
    this.#now = now
  }

  /** Returns the stalled dependency that decides the task's deadline. `dependents` wait for the task. */
  async find(task: TaskView, dependents: readonly TaskView[] = []): Promise<StalledDependency | undefined> {
    const { schedule, waitsFor = [] } = task
    if (!isDependencySchedule(schedule) || this.#visited.has(task.id)) return undefined
    this.#visited.add(task.id)
    const needsOne = schedule.when.any !== undefined
    const stalled: StalledDependency[] = []
    for (const id of waitsFor) {
      const found = await this.#check(id, waitingSince(task), [task, ...dependents])
      if (found !== undefined) stalled.push(found)
      else if (needsOne) return undefined
    }
    return stalled.sort((a, b) => a.dueAt - b.dueAt).at(needsOne ? -1 : 0)
  }

  async #check(
    id: string,
    since: number,
    dependents: readonly TaskView[],
  ): Promise<StalledDependency | undefined> {
    const { task } = await this.#calls.ask<'task'>({ method: 'task', id })
    if (task?.waitsFor?.length && task.state !== 'paused') return this.find(task, dependents)
    const passedAt = task === null ? undefined : this.#passedOccurrence(task, since)
    const willRun = task !== null && task.state !== 'paused' && (task.nextAt !== null || task.open.length > 0)
    if (willRun && passedAt === undefined) return undefined
    // The completion may still be on its way to the waiting task.
    if ((await this.#runsSince(id, passedAt ?? since)).some(({ state }) => state === 'completed'))
      return undefined
    const hasCalendars = task !== null && task.schedule.kind !== 'at' && calendarsOf(task.schedule).length > 0
    if (passedAt !== undefined && !hasCalendars) return { id, dueAt: passedAt }
    // Only a run shows that the waiting task was expected. On a holiday, for example, no dependency runs.
    const dueAt = Math.max(passedAt ?? 0, await this.#earliestRunAt(dependents))
    return dueAt <= this.#now ? { id, dueAt } : undefined
  }

  /** Returns the first occurrence after `since` and after the latest success, if it has passed. Skips and calendars are ignored. */
  #passedOccurrence(task: TaskView, since: number): number | undefined {
    const { id, schedule, lastSuccess } = task
    const after = Math.max(since, scheduledSinceOf(task), lastSuccess?.endedAt ?? 0)
    const at = schedule.kind === 'at' ? schedule.at : recurrenceOf(schedule, id).next(after)
    return at !== undefined && at >= after && at <= this.#now ? at : undefined
  }

  /** Returns the earliest scheduled time among the dependencies' runs that ended while these tasks waited, or Infinity. */
  async #earliestRunAt(dependents: readonly TaskView[]): Promise<number> {
    let earliest = Number.POSITIVE_INFINITY
    for (const task of dependents)
      for (const id of isDependencySchedule(task.schedule) ? awaitedIds(task.schedule.when) : [])
        for (const { scheduledAt } of await this.#runsSince(id, waitingSince(task)))
          earliest = Math.min(earliest, scheduledAt)
    return earliest
  }

  async #runsSince(id: string, since: number): Promise<RunView[]> {
    const { runs } = await this.#calls
      .ask<'runs'>({ method: 'runs', id, limit: RUNS_PER_DEPENDENCY })
      .catch((error: unknown) => {
        if (!isCarillonError(error, 'NOT_FOUND')) throw error
        return { runs: [] }
      })
    return runs.filter(({ state, endedAt }) => state !== 'skipped' && (endedAt ?? 0) >= since)
  }
}

function waitingSince(task: TaskView): number {
  return Math.max(scheduledSinceOf(task), (task.lastAt ?? 0) + 1, (task.lastRun?.endedAt ?? 0) + 1)
}
