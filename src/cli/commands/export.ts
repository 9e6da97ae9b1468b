/**
 * `carillon export`: prints one line of scheduling options per task, as input for `carillon schedule --file`. Each
 * calendar is printed before the first task that uses it.
 */

import type { TasksFilter } from '../../api/contracts/common-calls.ts'
import { isCarillonError } from '../../errors.ts'
import { printable } from '../../lib/text.ts'
import { frozenText } from '../../model/task/controls/freeze.ts'
import { type ExportedTask, toExportedTask } from '../../model/task/options/export.ts'
import { paginate } from '../../model/task/options/run-filter.ts'
import type { CalendarView } from '../../model/task/schedule/calendars/calendar.ts'
import { calendarsOf } from '../../model/task/schedule/schedule.ts'
import { FINAL_TASK_STATES } from '../../model/task/states.ts'
import type { TaskView } from '../../model/task/views.ts'
import { type BackupPage, RETAINED_TASKS_BACKUP } from '../../model/wire/backup.ts'
import { EXIT, usageError } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import type { RemoteNode } from '../remote.ts'
import { timeText } from '../texts.ts'
import { fetchFreezeState } from './freeze.ts'

const CHUNK_FETCH_CONCURRENCY = 16

/** Holds one page of tasks in memory. The next page is fetched only after stdout has accepted the previous one. */
export async function exportTasks(context: CommandContext): Promise<number> {
  const filter = context.flags.texts<TasksFilter>('--state', '--name', '--tag')
  const isRetained = context.flags.has('--retained')
  if (isRetained && (filter.state ?? filter.name ?? filter.tag) !== undefined)
    throw usageError(
      '--retained cannot be combined with --state, --name or --tag. Filter the output instead.',
    )
  const node = await findNode(context)
  if (isRetained) return exportRetainedTasks(context, node)
  const frozen = fetchFreezeState(node)
  const written = new Set<string>()
  let calendars: readonly CalendarView[] | undefined
  for await (const task of node.tasks({ ...filter, whole: true })) {
    // Finished tasks would run again after an import, so they are exported only if `--state` selects them.
    if (filter.state === undefined && FINAL_TASK_STATES.includes(task.state)) continue
    for (const name of calendarsOf(task.policy.calendars ?? task.schedule).filter(
      each => !written.has(each),
    )) {
      written.add(name)
      calendars ??= await node.calendars.list()
      const { tz, dates, hours } = calendars.find(each => each.name === name) ?? {}
      if (dates === undefined)
        context.warn(`carillon: Task ${task.id} uses the calendar ${name}, which does not exist.`)
      else await context.printJson({ calendar: name, tz, dates, hours })
    }
    for await (const line of exportWithChunks(node, task)) await context.printJson(line)
  }
  const { freeze } = await frozen
  if (freeze !== undefined)
    context.warn(
      `carillon: The mesh is ${printable(frozenText(freeze, at => timeText(at, context.now, context.zone)))}. An export does not include the freeze. To keep the tasks from starting at the destination, run \`carillon freeze\` there first.`,
    )
  return EXIT.done
}

/** Prints the tasks that members keep because a range has different contents. Fails if any member cannot be read. */
async function exportRetainedTasks(context: CommandContext, node: RemoteNode): Promise<number> {
  const { stores = [] } = (await node.status()).mesh ?? {}
  const names = new Map(stores.filter(({ role }) => role !== 'standby').map(each => [each.node, each.name]))
  let exit: number = EXIT.done
  const exported = new Set<string>()
  // Importing a second line for a dead workflow would retry the workflow.
  const isFirstCopy = (id: string): boolean => {
    const isFirst = !exported.has(id)
    exported.add(id)
    if (!isFirst)
      context.warn(
        `carillon: Task "${printable(id)}" has several retained copies. The exported copy may not be the newest.`,
      )
    return isFirst
  }
  for (const [member, name = member] of names) {
    try {
      for await (const line of retainedTasksOf(node, member, isFirstCopy)) await context.printJson(line)
    } catch (error) {
      if (!isCarillonError(error, 'NOT_OWNER')) throw error
      context.warn(
        `carillon: Cannot export the retained tasks of node ${printable(name)}. Check that all nodes are reachable.`,
      )
      exit = EXIT.failed
    }
  }
  return exit
}

/** Omits the tasks that the mesh has, or knows to have finished. */
async function* retainedTasksOf(
  node: RemoteNode,
  member: string,
  isFirstCopy: (id: string) => boolean,
): AsyncGenerator<ExportedTask> {
  const read = (part: { after?: string | undefined; piece?: string }): Promise<BackupPage> =>
    node.readBackup(RETAINED_TASKS_BACKUP, { node: member, ...part })
  const readChunk = async (piece: string): Promise<TaskView | null> =>
    (await read({ piece })).tasks[0]?.view ?? null
  for await (const { tasks } of paginate(after => read({ after })))
    for (const { view } of tasks)
      if (
        (view.state === 'dead' || !FINAL_TASK_STATES.includes(view.state)) &&
        (await node.task(view.id)) === null &&
        isFirstCopy(view.id)
      )
        yield* exportWithChunks({ task: readChunk }, view)
}

/**
 * Yields the export lines of a task. Large step results are stored separately as chunks, which come first so that they
 * already exist when the task is imported.
 */
export async function* exportWithChunks(
  node: Pick<RemoteNode, 'task'>,
  task: TaskView,
): AsyncGenerator<ExportedTask> {
  const { pieces = [] } = task
  for (let from = 0; from < pieces.length; from += CHUNK_FETCH_CONCURRENCY) {
    const page = await Promise.all(
      pieces.slice(from, from + CHUNK_FETCH_CONCURRENCY).map(id => node.task(id)),
    )
    // A missing chunk belongs to a run that has since finished. The `paused` field marks the line as exported, which
    // preserves its ID on import.
    for (const chunk of page) if (chunk !== null) yield { ...toExportedTask(chunk), paused: false }
  }
  yield toExportedTask(task)
}
