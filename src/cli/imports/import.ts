/**
 * The shared flow of the `carillon import` commands except `crontab`: read the source, compare it with the node's
 * tasks, and send the differences. An import never removes tasks or modifies the source.
 */

import { checkZone } from '../../model/task/schedule/zone.ts'
import type { TaskView } from '../../model/task/views.ts'
import { EXIT, pluralize, usageError } from '../arguments.ts'
import { type CommandContext, toCliFailure } from '../context.ts'
import { checkShellCommandsEnabled, findOptionalNode } from '../crontab/import.ts'
import { findNode } from '../find-node.ts'
import { ProgressBar } from '../progress.ts'
import { type RemoteNode, scheduleInChunks } from '../remote.ts'
import { requireImportRole } from '../require-role.ts'
import type { Action } from '../specs/command.ts'
import { tableLines } from '../table.ts'
import { commandOfTask, instantText, scheduleText } from '../texts.ts'
import { type PlannedTask, planTasks, type TaskChangeKind } from './plan.ts'
import { ImportCollector, type Importer, type SourceLocation } from './reading.ts'

const BATCH_SIZE = 200
/** The maximum number of queued jobs in the table. `--json` lists all of them. */
const JOBS_SHOWN_MAX = 20

export function importCommand(source: string, importer: Importer): Action {
  return async (context, words) => {
    const { flags } = context
    const name = flags.text('--name') ?? source
    if (!/^[\w.-]{1,60}$/.test(name))
      throw usageError(`--name is '${name}'. Expected 1 to 60 letters, digits, underscores, dots or hyphens.`)
    try {
      checkZone(String(flags.given.get('--tz') ?? 'UTC'))
    } catch (error) {
      throw usageError(`--${toCliFailure(error).message}`)
    }
    const reading = new ImportCollector()
    await importer(context, words, reading)

    const isDryRun = flags.has('--dry-run')
    const node = isDryRun ? await findOptionalNode(context, 'the source') : await findNode(context)
    const existing = new Map<string, TaskView>()
    for await (const task of node?.tasks({ tag: `import:${name}` }) ?? []) existing.set(task.id, task)
    let tasks = planTasks(reading, { name, now: context.now, existing, isPaused: flags.has('--paused') })
    if (node !== undefined) await checkHandlers(context, node, tasks, reading, isDryRun)

    const isFaulty = (): boolean => reading.notTaken.length > 0
    const isLossy = reading.omissions.size > 0 || tasks.some(({ remarks }) => remarks.length > 0)
    const isBlockedByStrict = flags.has('--strict') && (isFaulty() || isLossy)
    if (node !== undefined && !isDryRun && !isBlockedByStrict)
      tasks = await executePlan(context, node, tasks, reading)
    await report(context, reading, tasks, {
      isChanged: !isDryRun && !isBlockedByStrict,
      isCompared: node !== undefined,
    })
    return isBlockedByStrict || isFaulty() ? EXIT.failed : EXIT.done
  }
}

async function checkHandlers(
  context: CommandContext,
  node: RemoteNode,
  tasks: readonly PlannedTask[],
  reading: ImportCollector,
  isDryRun: boolean,
): Promise<void> {
  const { handlers } = await node.status()
  const missing = new Set(
    tasks.flatMap(({ verdict, options: { name } }) =>
      verdict === 'past' || handlers.includes(name) ? [] : [name],
    ),
  )
  if (missing.delete('command')) await checkShellCommandsEnabled(context, node, isDryRun)
  if (missing.size > 0)
    reading.notes.add(
      `Handlers missing on this node: ${[...missing].join(', ')}. Their runs will wait for a worker.`,
    )
}

/** Resolves with the tasks that the node accepted. Rejections are recorded in `reading`. */
async function executePlan(
  context: CommandContext,
  node: RemoteNode,
  tasks: readonly PlannedTask[],
  reading: ImportCollector,
): Promise<PlannedTask[]> {
  const accepted = new Set(tasks)
  const todo = tasks.filter(({ verdict }) => verdict === 'added' || verdict === 'changed')
  await requireImportRole(
    node,
    todo.map(({ options }) => options),
  )
  const bar = new ProgressBar(context, 'importing', todo.length)
  for await (const [task, response] of scheduleInChunks(node, todo, BATCH_SIZE, done => bar.show(done))) {
    if ('error' in response) {
      reading.reject(task, `The node rejected the task: ${response.error.message}`)
      accepted.delete(task)
    } else if (response.status === 'exists' && task.verdict === 'added') task.verdict = 'unchanged'
  }
  bar.end()
  return [...accepted]
}

async function report(
  context: CommandContext,
  { notTaken, notes, omissions }: ImportCollector,
  tasks: readonly PlannedTask[],
  { isChanged, isCompared }: { readonly isChanged: boolean; readonly isCompared: boolean },
): Promise<void> {
  if (context.json) {
    const listed = tasks.map(({ schedule: _, isJob: _isJob, ...task }) => task)
    await context.printJson({
      dryRun: !isChanged,
      compared: isCompared,
      tasks: listed,
      notTaken,
      notes: [...omissions, ...notes],
    })
    return
  }
  const { now, zone, width } = context
  const jobs = tasks.filter(({ isJob }) => isJob)
  const shown = [...tasks.filter(({ isJob }) => !isJob), ...jobs.slice(0, JOBS_SHOWN_MAX)]
  const rows = shown.map(({ verdict, options, next, schedule, isJob, name }) => [
    options.paused === true && verdict !== 'past' ? `${verdict}, paused` : verdict,
    isJob ? `job ${name}` : options.id,
    next[0] === undefined ? '-' : instantText(next[0], now, zone),
    schedule === undefined ? '-' : scheduleText(schedule, zone),
    commandOfTask({ name: options.name, payload: options.payload }) || options.name,
  ])
  const columns = [
    { title: 'STATUS', least: 9 },
    { title: 'ID', yields: 1, least: 12 },
    { title: 'NEXT', yields: 1 },
    { title: 'SCHEDULE', yields: 2, least: 12 },
    { title: 'RUNS', yields: 3, least: 12 },
  ]
  const paint = (text: string, _: number, row: number): string =>
    row < 0 ? context.paint('bold', text) : text
  if (rows.length > 0) for (const line of tableLines(columns, rows, width, paint)) await context.print(line)
  if (jobs.length > JOBS_SHOWN_MAX)
    await context.print(`and ${pluralize(jobs.length - JOBS_SHOWN_MAX, 'more job')}`)
  for (const line of fieldWarningLines(tasks)) context.warn(line)
  for (const each of notTaken) context.warn(`${originText(each)} was not imported: ${each.reason}`)
  for (const note of [...omissions, ...notes]) context.warn(note)
  await context.print(`${isChanged ? '' : 'Nothing was changed: '}${summary(tasks, notTaken.length)}`)
}

/**
 * Formats the warnings about fields that were not imported exactly. Fields with the same reason share a line, and
 * queued jobs are grouped by handler.
 */
function fieldWarningLines(tasks: readonly PlannedTask[]): string[] {
  const groups = Map.groupBy(tasks, ({ isJob, options }) => (isJob ? `jobs of ${options.name}` : options.id))
  return [...groups].flatMap(([title, group]) => {
    const remarks = group.flatMap(task => task.remarks)
    const lines = [...Map.groupBy(remarks, ({ reason }) => reason)].map(
      ([reason, same]) => `  ${[...new Set(same.map(({ field }) => field))].join(', ')}: ${reason}`,
    )
    return lines.length === 0 ? [] : [`${title} (${group[0]?.from})`, ...lines]
  })
}

function originText({ from, name }: SourceLocation): string {
  return name === '' ? from : `${name} (${from})`
}

function summary(tasks: readonly PlannedTask[], notTaken: number): string {
  if (tasks.length + notTaken === 0) return 'the source has nothing to import'
  const count = (wanted: TaskChangeKind): number => tasks.filter(({ verdict }) => verdict === wanted).length
  const parts = [`${count('added')} added`, `${count('changed')} changed`, `${count('unchanged')} unchanged`]
  if (count('past') > 0) parts.push(`${count('past')} already ended`)
  if (notTaken > 0) parts.push(`${notTaken} not imported`)
  const compared = tasks.filter(({ sameTimes }) => sameTimes !== undefined)
  const same = compared.filter(({ sameTimes }) => sameTimes).length
  const times = `. Same run times as the source for the next year: ${same} of ${pluralize(compared.length, 'pattern')}`
  return `${parts.join(', ')}${compared.length === 0 ? '' : times}`
}
