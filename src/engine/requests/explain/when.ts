/**
 * Explains what a `when` task is waiting for. Its owner knows which dependencies have completed, and queries the owners
 * of the rest.
 */

import { isCarillonError } from '../../../errors.ts'
import { iso } from '../../../lib/text.ts'
import {
  awaitedIds,
  cycleText,
  type DependencySchedule,
  dependencyIdsOf,
  findDependencyCycle,
  formatIdList,
} from '../../../model/task/schedule/when.ts'
import type { Reason, RunView, TaskView } from '../../../model/task/views.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { TaskDependencies } from '../../runs/when/when.ts'

export interface OtherTasks {
  readonly clock: Pick<Clock, 'setTimer'>
  task(id: string): Promise<TaskView | null>
  /** Rejects with NOT_FOUND for an unknown task. */
  runs(id: string): Promise<readonly RunView[]>
}

/** Limits how long an unreachable owner can delay the explanation. */
const QUERY_TIMEOUT_MS = 2000

const LISTED_PERIODS_MAX = 10

export async function waitReasons(
  id: string,
  schedule: DependencySchedule,
  dependencies: Pick<TaskDependencies, 'waitsFor' | 'incompletePeriods'>,
  others: OtherTasks,
): Promise<Reason[]> {
  const { any, per } = schedule.when
  const all = awaitedIds(schedule.when)
  const missing = dependencies.waitsFor(id, schedule)
  const done = all.filter(each => !missing.includes(each))
  const have = (ids: readonly string[]): string =>
    any === undefined && ids.length > 1 ? `${formatIdList(ids)} have` : `${formatIdList(ids, 'or')} has`
  if (missing.length === 0) return [{ code: 'when', text: `${have(all)} completed, so the next run is due.` }]
  const scope = per === undefined ? '' : ` for ${done.length === 0 ? 'a new' : 'the latest'} ${per}`
  const text = `The task waits until ${have(missing)} completed${scope}.${done.length === 0 ? '' : ` ${have(done)} already completed.`}`
  const periods = dependencies
    .incompletePeriods(id, schedule)
    .slice(0, LISTED_PERIODS_MAX)
    .map(({ start, missing }) => ({
      code: 'period',
      text: `${have(missing)} not completed for the ${per} that starts at ${iso(start)}.`,
    }))
  const awaited = async (each: string): Promise<readonly string[] | undefined> => {
    const task = each === id ? undefined : await others.task(each)
    return task === undefined ? all : task === null ? undefined : dependencyIdsOf(task.schedule)
  }
  const [cycle, ...reasons] = await Promise.all([
    withTimeout(others, findDependencyCycle([id], awaited)),
    ...missing.map(each => withTimeout(others, reasonOf(each, others))),
  ])
  return [
    { code: 'when', text },
    ...periods,
    // Concurrent `schedule()` calls can create a cycle that neither call detects.
    ...(cycle === undefined
      ? []
      : [
          {
            code: 'circle',
            text: `The task can never run because of a dependency cycle: ${cycleText(cycle)}.`,
          },
        ]),
    ...reasons.map(
      (reason, i) =>
        reason ?? { code: 'awaited', text: `The node responsible for "${missing[i]}" did not respond.` },
    ),
  ]
}

async function reasonOf(id: string, others: OtherTasks): Promise<Reason> {
  const task = await others.task(id)
  const runs = await others.runs(id).catch((error: unknown) => {
    if (isCarillonError(error, 'NOT_FOUND')) return []
    throw error
  })
  const [open] = task?.open ?? []
  const last = runs.find(({ endedAt }) => endedAt !== null)
  const toReason = (text: string, code = 'awaited'): Reason => ({ code, text: `"${id}" ${text}.` })
  if (open !== undefined)
    return toReason(
      open.state === 'retrying'
        ? `failed and will be retried at ${iso(open.retryAt ?? 0)}`
        : `is ${open.state}`,
    )
  const next = task === null ? '' : nextText(task)
  if (last?.state === 'failed' || last?.state === 'unknown') {
    const failure = `failed permanently at ${iso(last.endedAt ?? 0)}: ${last.error?.message ?? 'no error was recorded'}`
    return toReason(
      `${failure}. Retry it with \`carillon retry ${id}\`${next && `. Otherwise it ${next}`}`,
      'awaited-failed',
    )
  }
  if (next !== '') return toReason(next)
  const text = last === undefined ? 'does not exist' : `finished at ${iso(last.endedAt ?? 0)}`
  return toReason(
    `${text}. The wait continues until a task with that id is created and completes`,
    'awaited-missing',
  )
}

/** Describes a task's next run, or returns an empty string if there is none. */
function nextText({ id, state, nextAt, waitsFor = [] }: TaskView): string {
  if (state === 'paused') return 'is paused'
  if (waitsFor.length > 0) return `waits for ${formatIdList(waitsFor)}. See \`carillon explain ${id}\``
  return nextAt === null ? '' : `is due at ${iso(nextAt)}`
}

/** Resolves with undefined if the query fails or times out. */
function withTimeout<T>({ clock }: OtherTasks, answer: Promise<T>): Promise<T | undefined> {
  return new Promise(resolve => {
    const timer = clock.setTimer(QUERY_TIMEOUT_MS, () => resolve(undefined))
    answer.then(resolve, () => resolve(undefined)).finally(() => timer.cancel())
  })
}
