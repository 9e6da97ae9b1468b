/** What needs somebody now, each with its reason and what to do. */

import { frozenText, nodesText } from '../src/model/task/freeze.ts'
import { hangingReason, hangingTitle, subjectOf } from '../src/model/task/hanging.ts'
import { heldTitle } from '../src/model/task/held.ts'
import { FAILURES_MAX } from '../src/model/task/states.ts'
import type { LastRun, RingView, RunView, StatusView, TaskView } from '../src/model/task/views.ts'
import { labelOf } from './labels.ts'
import { meshNeeds } from './mesh-needs.ts'
import { counted, dateText, sentence, shortJson } from './words.ts'

/** From so many in a row on it is not bad luck. */
const FAILURES_BAD = 3

export interface Need {
  readonly key: string
  readonly isBad: boolean
  readonly title: string
  readonly reason: string
  /** Tasks that failed for good, or whose latest run did: they can be run again. */
  readonly dead?: readonly string[]
  /** A run that hangs: it can be ended. */
  readonly end?: string
  /** Where to look on. */
  readonly see?: {
    readonly view: string
    readonly id?: string
    readonly query?: Readonly<Record<string, string>>
  }
  /** It is a freeze, which can be ended. */
  readonly isFreeze?: true
  /** A store that may be gone for good. */
  readonly forget?: string
}

export interface Facts {
  readonly status: StatusView
  readonly ring: RingView | null
  readonly dead: readonly TaskView[]
  /** There are more than those. */
  readonly hasMoreDead: boolean
  /** Recurring tasks whose latest run failed. */
  readonly failing: readonly TaskView[]
  /** The last error of some tasks, by their ids. */
  readonly errors: ReadonlyMap<string, RunView['error']>
  /** The browser's clock. */
  readonly now: number
  /** The same when the status was asked for; default: now. */
  readonly askedAt?: number
}

/** Recurring tasks whose latest run failed. One that is paused is in somebody's hands already. */
export function failingTasks(tasks: readonly TaskView[]): TaskView[] {
  return tasks.filter(({ state, lastRun }) => state !== 'dead' && state !== 'paused' && isFailing(lastRun))
}

/** Failed runs that are looked at, and tasks that are read for them. */
const FAILED_RUNS = 200
const TASKS_READ = 50

/** Among more tasks than the page looks at, those that failed lately are found by their runs. */
export async function failedLately(
  { history, task }: FailedCalls,
  seen: readonly TaskView[],
): Promise<TaskView[]> {
  const known = new Set(seen.map(({ id }) => id))
  const { items } = await history({ state: 'failed', since: '24h' }, FAILED_RUNS)
  const ids = [...new Set(items.map(run => run.task))].filter(id => !known.has(id))
  const found = await Promise.all(ids.slice(0, TASKS_READ).map(task))
  return found.filter(each => each !== null)
}

export interface FailedCalls {
  readonly history: (
    filter: { readonly state: 'failed'; readonly since: string },
    limit: number,
  ) => Promise<{ readonly items: readonly RunView[] }>
  readonly task: (id: string) => Promise<TaskView | null>
}

export function isFailing(lastRun: LastRun | undefined): boolean {
  return lastRun?.state === 'failed' || lastRun?.state === 'unknown'
}

/** How often in a row: '7 times', and more than are counted as 'at least'. */
export function timesText(failures: number): string {
  return `${failures < FAILURES_MAX ? '' : 'at least '}${counted(failures, 'time')}`
}

export function needsOf({
  status,
  ring,
  dead,
  hasMoreDead,
  errors,
  failing,
  now,
  askedAt = now,
}: Facts): Need[] {
  const { withoutWorker, takesWork, refusal } = status
  const needs = [...freezeNeeds(status, now), ...hangingNeeds(status, now), ...heldNeeds(status)]
  if (!takesWork)
    needs.push({
      key: 'work',
      isBad: true,
      title: 'This node is rejecting new tasks',
      reason: `${sentence(refusal ?? 'The disk is full, or the node is shutting down')} Existing tasks are retained.`,
    })
  for (const { name, waiting } of withoutWorker)
    needs.push({
      key: `worker ${name}`,
      isBad: true,
      title: `No worker for ${name}: ${counted(waiting, 'run')} waiting`,
      reason:
        'No process has registered this handler. Start a process that has the handler, or cancel the tasks.',
      see: { view: 'tasks', query: { name } },
    })
  for (const [name, tasks] of Map.groupBy(dead, task => task.name)) {
    const error = errorOf(tasks, errors)
    const count = `${counted(tasks.length, 'task')}${hasMoreDead ? ' or more' : ''}`
    needs.push({
      key: `dead ${name}`,
      isBad: true,
      title:
        tasks.length === 1
          ? `${labelOf(tasks[0] as TaskView)} failed permanently`
          : `${name} failed permanently: ${count}`,
      reason: error === undefined ? 'All attempts have failed.' : shortJson(error.message, 300),
      dead: tasks.map(({ id }) => id),
      see:
        tasks.length === 1
          ? { view: 'tasks', id: tasks[0]?.id as string }
          : { view: 'tasks', query: { state: 'dead', name } },
    })
  }
  for (const [name, tasks] of Map.groupBy(failing, task => task.name)) {
    const error = errorOf(tasks, errors)
    const [first] = tasks as [TaskView]
    const { failures = 1, endedAt = now } = first.lastRun ?? {}
    const last = `at ${dateText(endedAt, now)}`
    needs.push({
      key: `failing ${name}`,
      isBad: tasks.some(({ lastRun }) => (lastRun?.failures ?? 0) >= FAILURES_BAD),
      title:
        tasks.length > 1
          ? `The latest runs of ${counted(tasks.length, 'task')} failed (handler ${name})`
          : failures > 1
            ? `${labelOf(first)} failed ${timesText(failures)} in a row, most recently ${last}`
            : `The last run of ${labelOf(first)} failed ${last}`,
      reason: error === undefined ? 'All attempts have failed.' : shortJson(error.message, 300),
      dead: tasks.map(({ id }) => id),
      see: tasks.length === 1 ? { view: 'tasks', id: first.id } : { view: 'tasks', query: { name } },
    })
  }
  return [...needs, ...meshNeeds(status, ring, askedAt)]
}

function freezeNeeds({ freeze }: StatusView, now: number): Need[] {
  if (freeze === undefined) return []
  const { since, except } = freeze
  const others = except === undefined ? '' : ` Not frozen: ${nodesText(except)}.`
  return [
    {
      key: 'freeze',
      isBad: except !== undefined,
      title: `The mesh is ${frozenText(freeze, at => dateText(at, now))}`,
      reason: `No runs have started since ${dateText(since, now)}. New tasks are still accepted. After the freeze, each task's misfire policy decides whether missed occurrences run.${others}`,
      isFreeze: true,
    },
  ]
}

function hangingNeeds({ hanging = [], now: nodeNow }: StatusView, now: number): Need[] {
  const clock = (at: number): string => dateText(at, now)
  return hanging.map(each => ({
    key: `hanging ${subjectOf(each)}`,
    isBad: true,
    title: hangingTitle(each, nodeNow, clock),
    reason: sentence(hangingReason(each, nodeNow, clock)),
    end: each.run,
    see: { view: 'tasks', id: each.task },
  }))
}

function heldNeeds({ held = [] }: StatusView): Need[] {
  return held.map(each => ({
    key: `held ${each.name}`,
    isBad: true,
    title: heldTitle(each),
    reason:
      'The handler no longer matches the recorded steps. No step was repeated or undone. Deploy a compatible handler, or open the run and choose "Ignore step changes".',
    see: { view: 'tasks', id: each.task },
  }))
}

/** That of the first task whose error is known: tasks of one handler mostly fail alike. */
function errorOf(tasks: readonly TaskView[], errors: Facts['errors']): RunView['error'] {
  return tasks.map(({ id }) => errors.get(id)).find(error => error !== undefined)
}
