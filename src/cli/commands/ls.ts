/** `carillon ls`: lists tasks with their state, last outcome and next run. */

import { isContentSearch } from '../../model/task/search.ts'
import { CONSECUTIVE_FAILURES_MAX } from '../../model/task/states.ts'
import type { TaskView } from '../../model/task/views.ts'
import { EXIT } from '../arguments.ts'
import { type CommandContext, printJsonArray } from '../context.ts'
import { findNode } from '../find-node.ts'
import { paintState } from '../progress.ts'
import { contentFilterOf, queueFilterOf } from '../search.ts'
import { type DisplayStateFilter, displayState, listTasksByDisplayState } from '../states.ts'
import { tableLines } from '../table.ts'
import { commandOfTask, formatDuration, instantText, relativeText, scheduleText } from '../texts.ts'
import { fetchFreezeState, warnIfFrozen } from './freeze.ts'
import { currentWaitOf } from './steps.ts'

/** The minimum terminal width for showing absolute times. */
const WIDE_TERMINAL_COLUMNS = 110
const [STATE_COLUMN, LAST_RUN_COLUMN, COMMAND_COLUMN] = [2, 3, 6]

/** A node lists tasks unsorted. Even with a smaller `--limit`, up to this many are read to find the ones due next. */
const TASKS_TO_SORT_MAX = 10_000

interface SortableRow {
  readonly at: number
  readonly row: readonly string[]
}

export async function ls(context: CommandContext): Promise<number> {
  const limit = context.flags.number('--limit', 1, 10_000_000) ?? Infinity
  const filter = {
    ...context.flags.texts<DisplayStateFilter>('--state', '--name', '--tag', '--tenant', '--key'),
    ...queueFilterOf(context.flags),
    ...contentFilterOf(context.flags),
  }
  const node = await findNode(context)
  if (context.json) {
    await printJsonArray(context, takeFirst(listTasksByDisplayState(node, filter), limit))
    return EXIT.done
  }
  const frozen = fetchFreezeState(node)
  const exit = await printTaskTable(context, listTasksByDisplayState(node, filter), limit, {
    isFiltered: Object.keys(filter).length > 0,
    isNewestFirst: isContentSearch(filter),
  })
  warnIfFrozen(context, await frozen)
  return exit
}

async function printTaskTable(
  context: CommandContext,
  tasks: AsyncIterable<TaskView>,
  limit: number,
  { isFiltered, isNewestFirst }: { isFiltered: boolean; isNewestFirst: boolean },
): Promise<number> {
  const { now, zone, width } = context
  const lines: SortableRow[] = []
  const timeText = (at: number): string =>
    width === undefined || width >= WIDE_TERMINAL_COLUMNS ? instantText(at, now, zone) : relativeText(at, now)
  for await (const task of takeFirst(tasks, isNewestFirst ? limit : Math.max(limit, TASKS_TO_SORT_MAX))) {
    const command = commandOfTask(task)
    const next = nextRunText(task, now, timeText)
    const when = scheduleText(task.schedule, zone, task.policy.calendars)
    const schedule = task.policy.backfill === undefined ? when : when.replace('once at', 'backfill of')
    const row = [task.id, task.name, displayState(task), lastRunText(task), next, schedule]
    lines.push({ at: isNewestFirst ? lines.length : sortKey(task), row: [...row, command] })
  }
  const rows = lines
    .sort((a, b) => a.at - b.at || ((a.row[0] as string) < (b.row[0] as string) ? -1 : 1))
    .slice(0, limit)
    .map(({ row }) => row)
  if (rows.length === 0) {
    await context.print(
      isFiltered ? 'No matching tasks.' : 'No tasks. See `carillon schedule --help` to create one.',
    )
    return EXIT.done
  }
  // All shell commands share one handler name. On a narrow terminal, drop the name in favour of the ID, which needs 36
  // characters for a crontab entry.
  const areCommands = rows.every(row => row[COMMAND_COLUMN] !== '')
  const columns = [
    { title: 'ID', least: areCommands ? 36 : 12 },
    { title: 'NAME', yields: areCommands ? 4 : 1, least: 10 },
    { title: 'STATE', least: 9 },
    // Hide this column if no task has run yet.
    { title: rows.some(row => row[LAST_RUN_COLUMN] !== '') ? 'LAST' : '', least: 'failed 20x'.length },
    { title: 'NEXT', least: 'in 17h 31m'.length, yields: 2 },
    { title: 'SCHEDULE', yields: 3, least: 12 },
  ]
  if (rows.some(row => row[COMMAND_COLUMN] !== ''))
    columns.push({ title: 'COMMAND', yields: 1, least: areCommands ? 18 : 12 })
  const table = tableLines(columns, rows, width, (text, column, row) =>
    row < 0
      ? context.paint('bold', text)
      : column === STATE_COLUMN || column === LAST_RUN_COLUMN
        ? paintState(context, (rows[row]?.[column] ?? '').replace(/ .*/, ''), text)
        : text,
  )
  for (const line of table) await context.print(line)
  return EXIT.done
}

/** Sorts tasks with unfinished runs first, then the others by due time, and finished tasks last. */
function sortKey({ open, nextAt }: TaskView): number {
  const at = open[0]?.scheduledAt ?? nextAt ?? Number.MAX_VALUE
  return open.length > 0 ? at - Number.MAX_SAFE_INTEGER : at
}

async function* takeFirst<T>(all: AsyncIterable<T>, limit: number): AsyncGenerator<T> {
  let count = 0
  for await (const each of all) {
    yield each
    if (++count >= limit) return
  }
}

function lastRunText({ lastRun }: TaskView): string {
  if (lastRun === undefined) return ''
  const { state, failures } = lastRun
  return failures > 1 ? `${state} ${failures}${failures < CONSECUTIVE_FAILURES_MAX ? '' : '+'}x` : state
}

/** Formats a failure count, such as '7 runs' or '20 runs or more'. */
export function failuresText(failures: number): string {
  return `${failures} runs${failures < CONSECUTIVE_FAILURES_MAX ? '' : ' or more'}`
}

/** Formats the NEXT column: when the task runs or resumes, or how long it has been running or due. */
function nextRunText(task: TaskView, now: number, timeText: (at: number) => string): string {
  if (task.nextAt !== null && task.policy.backfill !== undefined && task.state !== 'paused')
    return 'in backfill queue'
  const skips = 'skips' in task.schedule ? (task.schedule.skips ?? []) : []
  // The SCHEDULE column lists the skips too, but it may be truncated.
  const mark = skips.some(({ from }) => from < (task.nextAt ?? 0)) ? ', after a skip' : ''
  if (task.nextAt !== null) return task.state === 'paused' ? '-' : `${timeText(task.nextAt)}${mark}`
  const wait = currentWaitOf(task)
  if (wait !== undefined) return 'text' in wait ? wait.text : timeText(wait.at)
  const [run] = task.open
  if (run === undefined) return '-'
  if (run.state === 'retrying' && run.retryAt !== null) return `retry ${timeText(run.retryAt)}`
  if (run.state === 'running' && run.startedAt !== null)
    return `running ${formatDuration(now - run.startedAt)}`
  return run.state === 'queued' ? `due ${timeText(run.scheduledAt)}` : '-'
}
