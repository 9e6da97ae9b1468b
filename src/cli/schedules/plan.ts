/**
 * Plans the changes for a schedule file, as a pure function of the file and the node's tasks. Only recurring tasks with
 * the file's tag are changed or cancelled. Any other task with the same ID is a conflict, unless `--adopt` is set.
 */

import { isDeepStrictEqual } from 'node:util'
import type { DefinitionInput } from '../../model/task/definition.ts'
import { fromStoredPolicy } from '../../model/task/hosts/fan-out.ts'
import { toExportedTask } from '../../model/task/options/export.ts'
import { metaField } from '../../model/task/policy/meta.ts'
import { DEFAULT_POLICY, type Policy } from '../../model/task/policy/policy.ts'
import type { CalendarsByName } from '../../model/task/schedule/calendars/calendar.ts'
import { missingCalendar } from '../../model/task/schedule/calendars/names.ts'
import { hasScheduleEnded, recurrenceOf } from '../../model/task/schedule/recurrence.ts'
import type { RecurringSchedule } from '../../model/task/schedule/schedule.ts'
import { dependencyIdsOf } from '../../model/task/schedule/when.ts'
import { FINAL_TASK_STATES } from '../../model/task/states.ts'
import type { TaskView } from '../../model/task/views.ts'
import { type DeclaredTask, owningFileName, type SchedulesFile } from './schedules-file.ts'

/** `end` cancels the task. `over` means that the task has already reached its `max` or its end time. */
export type Action = 'add' | 'change' | 'end' | 'unchanged' | 'over'

export interface Change {
  readonly option: string
  readonly from: unknown
  readonly to: unknown
}

export interface PlannedTask {
  readonly id: string
  readonly action: Action
  readonly changes: readonly Change[]
  /** The reason why the action cannot be applied. */
  readonly error?: string
}

interface ExistingState {
  /** The relevant tasks by ID: those with the file's tag, those with an ID in the file, and those named in a `when`. */
  readonly tasks: ReadonlyMap<string, TaskView>
  readonly calendars: CalendarsByName
  readonly now: number
}

type Options = Readonly<Record<string, unknown>>

export function planSchedules(file: SchedulesFile, present: ExistingState, adopts: boolean): PlannedTask[] {
  const live = new Map([...present.tasks].filter(([, { state }]) => !FINAL_TASK_STATES.includes(state)))
  const planned = file.tasks.map((wanted): PlannedTask => {
    const { id } = wanted.definition
    const schedule = wanted.definition.schedule as RecurringSchedule
    const task = live.get(id)
    if (task === undefined && hasScheduleEnded(recurrenceOf(schedule, id), schedule, present.now))
      return { id, action: 'over', changes: [] }
    const changes = diffOptions(
      task === undefined ? {} : normalizedOptions(task),
      normalizedOptions(viewOf(wanted)),
    )
    if (changes.length === 0) return { id, action: 'unchanged', changes }
    const calendar = missingCalendar(schedule, present.calendars)
    const error =
      calendar === undefined
        ? task && conflictOf(task, wanted, file.name, adopts)
        : `The calendar ${calendar} does not exist. Create it with \`carillon calendar set\`.`
    return { id, action: task === undefined ? 'add' : 'change', changes, ...(error && { error }) }
  })
  const ids = new Set(planned.map(({ id }) => id))
  const ending = [...live.values()].filter(task => !ids.has(task.id) && belongsToFile(file.name, task))
  return [...planned, ...ending.map(({ id }) => ({ id, action: 'end' as const, changes: [] })).sort(byId)]
}

/** A warning for each id in a `when` that has no live task once the plan is applied. */
export function missingDependencyWarnings(
  file: SchedulesFile,
  present: ExistingState,
  planned: readonly PlannedTask[],
): string[] {
  const actions = new Map(planned.map(({ id, action }) => [id, action]))
  const problemOf = (id: string): string | undefined => {
    const action = actions.get(id)
    if (action === 'end') return 'which will be cancelled because it was removed from the file'
    if (action === 'over') return 'whose schedule has ended'
    const task = present.tasks.get(id)
    if (action !== undefined || (task !== undefined && !FINAL_TASK_STATES.includes(task.state)))
      return undefined
    return 'which is neither in the file nor scheduled on the node'
  }
  return file.tasks.flatMap(({ definition: { id, schedule } }) =>
    (dependencyIdsOf(schedule) ?? []).flatMap(awaited => {
      const problem = problemOf(awaited)
      return problem === undefined
        ? []
        : `'${id}' waits for '${awaited}', ${problem}. Check the \`when\` option.`
    }),
  )
}

/**
 * Returns true if the named file owns the task. One-shot backfill tasks inherit the file's tag but do not belong to the
 * file.
 */
export function belongsToFile(name: string, { schedule, policy, state }: TaskView): boolean {
  return schedule.kind !== 'at' && owningFileName(policy.tags) === name && !FINAL_TASK_STATES.includes(state)
}

function conflictOf(task: TaskView, wanted: DeclaredTask, name: string, adopts: boolean): string | undefined {
  const { guarantee, tags } = task.policy
  if (!adopts && !belongsToFile(name, task)) {
    const owner = owningFileName(tags)
    return `A task with this id ${owner === undefined ? 'already exists and belongs to no schedule file' : `belongs to the schedule file named ${owner}`}. Use another id, or take the task over with --adopt.`
  }
  if (guarantee === wanted.options.guarantee) return undefined
  return `Cannot change the guarantee of an existing task from ${guarantee} to ${wanted.options.guarantee}. Cancel the task first, or use another id.`
}

/** Builds the view that the node would return for the task, with enough detail to derive its options. */
function viewOf({ definition, options }: DeclaredTask): TaskView {
  const { id, name, schedule, payload, madeAt }: DefinitionInput = definition
  const { tenant: _, ...policy } = JSON.parse(definition.policyText) as Policy & { tenant?: string }
  return {
    id,
    name,
    state: 'scheduled',
    schedule,
    tenant: options.tenant,
    ...metaField(definition.meta),
    policy: fromStoredPolicy({ ...DEFAULT_POLICY, ...policy }),
    payload: payload === undefined ? undefined : JSON.parse(payload),
    createdAt: madeAt,
    nextAt: null,
    lastAt: null,
    occurrences: 0,
    open: [],
  }
}

/**
 * Returns normalized options, so that '1h' equals '60m'. Runs, pauses and skips are omitted, because an apply preserves
 * them.
 */
function normalizedOptions(task: TaskView): Options {
  const { id: _, occurrences: _fired, paused: _paused, ...options } = toExportedTask(task)
  const { guarantee, precision } = options
  return JSON.parse(
    JSON.stringify({
      ...options,
      guarantee: guarantee === DEFAULT_POLICY.guarantee ? undefined : guarantee,
      precision: precision === DEFAULT_POLICY.precision ? undefined : precision,
    }),
  ) as Options
}

function diffOptions(before: Options, after: Options): Change[] {
  return Object.keys({ ...after, ...before })
    .filter(option => !isDeepStrictEqual(before[option], after[option]))
    .map(option => ({ option, from: before[option], to: after[option] }))
}

function byId(a: { id: string }, b: { id: string }): number {
  return a.id < b.id ? -1 : 1
}
