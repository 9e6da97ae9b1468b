/**
 * `carillon plan` and `carillon apply`: compare a schedule file with the node's tasks, and send the differences.
 * Removed tasks are cancelled last, and only if all other tasks were accepted, so renaming a task never leaves a gap.
 */

import { collectRejections } from '../../http/route.ts'
import type { RejectedIds } from '../../http/schemas/shared.ts'
import { inParallel } from '../../lib/in-parallel.ts'
import { printable } from '../../lib/text.ts'
import { NEVER } from '../../model/task/record.ts'
import { indexCalendars } from '../../model/task/schedule/calendars/calendar.ts'
import { formatExactDuration } from '../../model/task/schedule/duration.ts'
import { dependencyIdsOf } from '../../model/task/schedule/when.ts'
import type { TaskView } from '../../model/task/views.ts'
import { CliError, EXIT, pluralize } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { type RemoteNode, scheduleInChunks } from '../remote.ts'
import {
  type Action,
  belongsToFile,
  type Change,
  missingDependencyWarnings,
  type PlannedTask,
  planSchedules,
} from './plan.ts'
import { readSchedules, type SchedulesFile, tagOf } from './schedules-file.ts'

/** Tasks per call. If the node rejects a call, its tasks are sent again one by one. */
const BATCH_SIZE = 500
/** Concurrent batches of cancellations, which share their disk syncs. */
const CONCURRENT_CANCEL_BATCHES = 8
/** Listing this many tasks costs about as much as fetching one by its id. */
const LOOKUP_COST_IN_LISTED_TASKS = 20
/** Fewer ids than this are always fetched one by one. */
const MIN_IDS_FOR_FULL_LISTING = 50

interface Comparison {
  readonly node: RemoteNode
  readonly file: SchedulesFile
  readonly tasks: readonly PlannedTask[]
  /** The reason to suspect that the file is damaged, for example by a failed deployment. */
  readonly doubt: string | undefined
}

export async function plan(context: CommandContext, [path = '-']: readonly string[]): Promise<number> {
  const { node, file, tasks: planned, doubt } = await compare(context, path)
  const tasks = await withFinishedTasks(node, file, planned)
  if (doubt !== undefined) context.warn(`carillon: ${doubt}. Applying this file will require --force.`)
  await report(context, file, tasks, false)
  const differs = tasks.some(({ action }) => action in SYMBOL_BY_ACTION)
  return tasks.some(hasError) || (differs && context.flags.has('--check')) ? EXIT.failed : EXIT.done
}

export async function apply(context: CommandContext, [path = '-']: readonly string[]): Promise<number> {
  const { node, file, tasks, doubt } = await compare(context, path)
  if (tasks.some(hasError)) {
    await report(context, file, tasks, false)
    return EXIT.failed
  }
  if (doubt !== undefined && !context.flags.has('--force'))
    throw new CliError(
      EXIT.failed,
      'CONFLICT',
      `Nothing was changed: ${doubt}. If this is intended, pass --force.`,
    )
  const done = await executePlan(node, file, tasks)
  await report(context, file, done, true)
  return done.some(hasError) ? EXIT.failed : EXIT.done
}

async function compare(context: CommandContext, path: string): Promise<Comparison> {
  const file = await readSchedules(context, path)
  const node = await findNode(context)
  const known = new Map<string, TaskView>()
  for await (const task of node.tasks({ tag: tagOf(file.name) }))
    if (belongsToFile(file.name, task)) known.set(task.id, task)
  const before = known.size
  const definitions = file.tasks.map(({ definition }) => definition)
  const ids = new Set(definitions.flatMap(({ id, schedule }) => [id, ...(dependencyIdsOf(schedule) ?? [])]))
  for (const id of known.keys()) ids.delete(id)
  for (const task of await findTasks(node, ids)) known.set(task.id, task)
  const { handlers } = await node.status()
  // An unknown handler is only a warning, because the deployment may add it next.
  for (const name of new Set(definitions.map(({ name }) => name)))
    if (!handlers.includes(name))
      context.warn(`carillon: No worker has the handler '${name}' yet. Its runs will wait.`)
  const present = { tasks: known, calendars: indexCalendars(await node.calendars.list()), now: context.now }
  const doubt =
    file.tasks.length * 2 < before
      ? `${path} has ${pluralize(file.tasks.length, 'task')}, but previously had ${before}`
      : undefined
  const tasks = planSchedules(file, present, context.flags.has('--adopt'))
  // Only a warning, because a program or another file may create the awaited task later.
  for (const warning of missingDependencyWarnings(file, present, tasks)) context.warn(`carillon: ${warning}`)
  return { node, file, tasks, doubt }
}

/**
 * Marks the tasks that look new, but have reached their `max`. Only an export lists such a task. `apply` still sends
 * it, because the node forgets a finished task that is no longer scheduled.
 */
async function withFinishedTasks(
  node: RemoteNode,
  file: SchedulesFile,
  planned: readonly PlannedTask[],
): Promise<readonly PlannedTask[]> {
  const maxById = new Map(
    planned.flatMap(({ id, action, changes }) =>
      changes.flatMap(({ option, to }) =>
        action === 'add' && option === 'max' ? [[id, Number(to)] as const] : [],
      ),
    ),
  )
  if (maxById.size === 0) return planned
  const finished = new Set<string>()
  for await (const { id, schedule, occurrences } of node.tasks({ tag: tagOf(file.name), whole: true }))
    if (schedule.kind !== 'at' && schedule.max !== undefined && occurrences >= (maxById.get(id) ?? NEVER))
      finished.add(id)
  return planned.map(task => (finished.has(task.id) ? { id: task.id, action: 'over', changes: [] } : task))
}

/** The tasks that exist with these ids. Lists all tasks while that is cheaper than one request per id. */
async function findTasks(node: RemoteNode, ids: ReadonlySet<string>): Promise<TaskView[]> {
  const found: TaskView[] = []
  const missing = new Set(ids)
  if (ids.size >= MIN_IDS_FOR_FULL_LISTING) {
    let budget = ids.size * LOOKUP_COST_IN_LISTED_TASKS
    for await (const task of node.tasks()) {
      if (missing.delete(task.id)) found.push(task)
      if (--budget === 0) break
    }
    if (budget > 0) return found
  }
  await inParallel([...missing], async id => {
    const task = await node.task(id)
    if (task !== null) found.push(task)
  })
  return found
}

/** Executes the plan and returns it with the actual outcome of each task. */
async function executePlan(
  node: RemoteNode,
  file: SchedulesFile,
  planned: readonly PlannedTask[],
): Promise<PlannedTask[]> {
  const tasks = new Map(planned.map(task => [task.id, task]))
  const wanted = file.tasks.filter(({ definition }) => tasks.get(definition.id)!.action in SYMBOL_BY_ACTION)
  for await (const [task, response] of scheduleInChunks(node, wanted, BATCH_SIZE)) {
    const { id } = task.definition
    if ('error' in response) tasks.set(id, { ...tasks.get(id)!, error: response.error.message })
    else if (response.ended === true) tasks.set(id, { id, action: 'over', changes: [] })
  }
  const allAccepted = ![...tasks.values()].some(hasError)
  const ending = planned.filter(({ action }) => action === 'end').map(({ id }) => id)
  const notCancelled = allAccepted
    ? await cancelAll(node, ending)
    : ending.map(id => ({
        id,
        message: 'The task was not cancelled, because another task in the file was rejected.',
      }))
  for (const { id, message } of notCancelled) tasks.set(id, { ...tasks.get(id)!, error: message })
  return [...tasks.values()]
}

/** Returns the tasks that could not be cancelled. */
async function cancelAll(node: RemoteNode, ids: readonly string[]): Promise<RejectedIds> {
  const lanes = Map.groupBy(ids, (_, index) => Math.floor(index / BATCH_SIZE) % CONCURRENT_CANCEL_BATCHES)
  return (await Promise.all(Array.from(lanes.values(), lane => cancelInBatches(node, lane)))).flat()
}

async function cancelInBatches(node: RemoteNode, ids: readonly string[]): Promise<RejectedIds> {
  if (node.each === undefined) return collectRejections(ids, id => node.cancel(id), undefined)
  const pages: RejectedIds[] = []
  for await (const { refused } of node.each('cancel', ids)) pages.push(refused)
  return pages.flat()
}

function hasError({ error }: PlannedTask): boolean {
  return error !== undefined
}

// --- The report.

/** The symbol and colour of each action that changes a task. */
const SYMBOL_BY_ACTION = { add: ['+', 'green'], change: ['~', 'yellow'], end: ['-', 'red'] } as const
const PAST_TENSE_BY_ACTION = { add: 'added', change: 'changed', end: 'ended' } as const
const DURATION_OPTIONS = ['every', 'jitter', 'timeout', 'startWithin']
const VALUE_LENGTH_MAX = 200

async function report(
  context: CommandContext,
  { name }: SchedulesFile,
  tasks: readonly PlannedTask[],
  isApplied: boolean,
): Promise<void> {
  if (context.json) return context.printJson({ name, applied: isApplied, tasks })
  for (const { id, action, changes, error } of tasks) {
    if (action === 'unchanged' || action === 'over') continue
    const [mark, style] = error === undefined ? SYMBOL_BY_ACTION[action] : (['!', 'red'] as const)
    const why = error === undefined ? '' : `: ${context.withConnectionFlags(error)}`
    await context.print(context.paint(style, printable(`${mark} ${id}${why}`)))
    for (const change of changes) await context.print(`    ${changeText(change, action)}`)
  }
  const count = (action: Action): number => tasks.filter(task => task.action === action && !task.error).length
  const parts = (['add', 'change', 'end'] as const).map(
    action => `${count(action)} ${isApplied ? PAST_TENSE_BY_ACTION[action] : `to ${action}`}`,
  )
  parts.push(`${count('unchanged')} unchanged`)
  if (count('over') > 0) parts.push(`${count('over')} already finished`)
  if (tasks.some(hasError)) parts.push(`${tasks.filter(hasError).length} rejected`)
  await context.print(`${name}: ${parts.join(', ')}${isApplied ? '' : '. Nothing was changed'}`)
}

function changeText({ option, from, to }: Change, action: Action): string {
  const textOf = (value: unknown): string => {
    if (value === undefined) return '(none)'
    if (typeof value === 'number' && DURATION_OPTIONS.includes(option)) return formatExactDuration(value)
    const text = typeof value === 'string' && option !== 'payload' ? value : JSON.stringify(value)
    return printable(text.length > VALUE_LENGTH_MAX ? `${text.slice(0, VALUE_LENGTH_MAX)}...` : text)
  }
  return `${option}: ${action === 'add' ? '' : `${textOf(from)} -> `}${textOf(to)}`
}
