/** The commands that show the details of one task: `show`, `steps` and `runs ID`. */

import { meshNamer, type NodeNamer, nodeNamer, printable } from '../../lib/text.ts'
import { placementText } from '../../model/task/hosts/fan-out.ts'
import { hostReportOf } from '../../model/task/hosts/host-report.ts'
import { doneByText } from '../../model/task/policy/done-by.ts'
import { isDependencySchedule } from '../../model/task/schedule/when.ts'
import type { LastRun, RunView, TaskView } from '../../model/task/views.ts'
import { CliError, EXIT } from '../arguments.ts'
import { type CommandContext, toCliFailure } from '../context.ts'
import { findNode } from '../find-node.ts'
import { pacingText } from '../pacing-text.ts'
import {
  commandOutputLines,
  errorOutputLines,
  hostLines,
  outcomeText,
  paintState,
  shortJson,
} from '../progress.ts'
import type { RemoteNode } from '../remote.ts'
import { displayState } from '../states.ts'
import { tableLines } from '../table.ts'
import { formatDuration, instantText, relativeText, scheduleText, wallClockText } from '../texts.ts'
import { follow, progressLine } from './follow.ts'
import { failuresText } from './ls.ts'
import { runText, stepLines } from './steps.ts'

const PRINTED_LINES_MAX = 40

export async function show(context: CommandContext, [given = '']: readonly string[]): Promise<number> {
  const node = await findNode(context)
  const id = await resolveIdOrKey(node, given)
  if (context.flags.has('--follow')) await follow(context, node, toTaskId(id), id)
  const task = await node.task(toTaskId(id))
  const runs = await node.runs(id, { limit: 10 }).catch(error => {
    if (task === null && toCliFailure(error).code === 'NOT_FOUND') throw notFoundError(id)
    throw error
  })
  if (context.json) {
    await context.printJson({ task, runs })
    return EXIT.done
  }
  if (task !== null) for (const line of taskLines(context, task)) await context.print(line)
  else await context.print(`Task ${printable(toTaskId(id))} has finished. Only its run history is retained.`)
  if (task === null && runs[0]?.meta !== undefined)
    await context.print(`meta  ${printable(JSON.stringify(runs[0].meta))}`)
  const shown = new Set(task?.open.map(run => run.id))
  const others = runs.filter(run => !shown.has(run.id))
  if (others.length > 0) {
    await context.print(`\n${context.paint('bold', 'recent runs')}`)
    for (const line of runLines(context, others)) await context.print(line)
  }
  for (const run of selectRunsForSteps(id, task, runs))
    if (hostReportOf(run) === undefined)
      for (const line of stepLines(context, run, task)) await context.print(line)
  await printLatestHostReport(context, runs)
  const failed = runs.find(run => run.error !== undefined)
  if (failed?.error !== undefined) {
    const { name, message, stack } = failed.error
    await context.print(`\n${context.paint('bold', 'last error')} (${failed.id})`)
    const text = stack?.includes(message) === true ? stack : `${name}: ${message}`
    for (const line of text.split('\n').slice(0, 12)) await context.print(`  ${printable(line)}`)
    await printCommandOutput(
      context,
      context.paint('bold', 'output'),
      failed.id,
      errorOutputLines(failed.error),
    )
  }
  const last = runs.find(run => run.result !== undefined || run.error !== undefined)
  if (last !== undefined && last !== failed)
    await printCommandOutput(
      context,
      `${context.paint('bold', 'last output')} (${last.id})`,
      last.id,
      commandOutputLines(last),
    )
  return EXIT.done
}

/** `carillon steps`: lists all steps of a run. `carillon show` lists only the latest ones. */
export async function steps(context: CommandContext, [given = '']: readonly string[]): Promise<number> {
  const node = await findNode(context)
  const id = await resolveIdOrKey(node, given)
  const task = await node.task(toTaskId(id))
  const runs = selectRunsForSteps(id, task, await node.runs(id, { limit: 1 }))
  if (context.json)
    for (const { id: run, state, held, steps = [] } of runs)
      await context.printJson({ run, state, held, steps })
  else {
    const lines = runs.flatMap(run => stepLines(context, run, task, Number.POSITIVE_INFINITY))
    for (const line of lines.length === 0 ? [`${printable(id)} has no steps`] : lines.slice(1))
      await context.print(line)
  }
  return EXIT.done
}

async function printLatestHostReport(context: CommandContext, runs: readonly RunView[]): Promise<void> {
  for (const run of runs) {
    const report = hostReportOf(run)
    if (report === undefined) continue
    await context.print(`\n${context.paint('bold', 'hosts')} (${run.id})`)
    for (const line of hostLines(context, report)) await context.print(line)
    return
  }
}

async function printCommandOutput(
  context: CommandContext,
  title: string,
  run: string,
  lines: readonly string[],
): Promise<void> {
  if (lines.length === 0) return
  await context.print(`\n${title}`)
  if (lines.length > PRINTED_LINES_MAX)
    await context.print(
      printable(`  ... (last ${PRINTED_LINES_MAX} lines, see all with: carillon logs ${run})`),
    )
  for (const line of lines.slice(-PRINTED_LINES_MAX)) await context.print(`  ${printable(line)}`)
}

const RUNS_WITH_STEPS_MAX = 3

/** Selects the runs whose steps are shown: the requested run, or else the unfinished runs, or else the latest run. */
function selectRunsForSteps(id: string, task: TaskView | null, runs: readonly RunView[]): readonly RunView[] {
  const all = [...(task?.open ?? []), ...runs.filter(run => !task?.open.some(open => open.id === run.id))]
  if (toTaskId(id) !== id) return all.filter(run => run.id === id)
  return task !== null && task.open.length > 0 ? task.open.slice(0, RUNS_WITH_STEPS_MAX) : all.slice(0, 1)
}

function taskLines(context: CommandContext, task: TaskView): string[] {
  const { now, zone } = context
  const { schedule } = task
  const policy = { ...task.policy, ...task.handlerDefaults }
  const { retry, misfire } = policy
  const retryText =
    retry.max === 1
      ? 'no retry'
      : `${retry.max} attempts, ${retry.kind}${retry.kind === 'immediate' ? '' : ` backoff from ${formatDuration(retry.baseMs)}, at most ${formatDuration(retry.maxDelayMs)}`}`
  const limits =
    schedule.kind === 'at'
      ? ''
      : [
          schedule.first === undefined ? '' : 'first run on creation',
          schedule.start === undefined || isDependencySchedule(schedule)
            ? ''
            : `from ${wallClockText(schedule.start, zone)}`,
          schedule.end === undefined ? '' : `until ${wallClockText(schedule.end, zone)}`,
          schedule.max === undefined ? '' : `at most ${schedule.max} times`,
          schedule.kind === 'cron' ? `DST gap ${schedule.dst.gap}, overlap ${schedule.dst.overlap}` : '',
        ]
          .filter(text => text !== '')
          .join(', ')
  const rows: (readonly [string, string])[] = [
    ['id', task.id],
    ['handler', task.name],
    ['key', printable(task.key ?? '')],
    ['state', paintState(context, displayState(task))],
    ['progress', task.open.map(run => progressLine(run, now)).find(Boolean) ?? ''],
    task.waitsFor === undefined
      ? ['next', instantText(task.nextAt, now, zone)]
      : ['waits for', task.waitsFor.join(', ')],
    ['previous', instantText(task.lastAt, now, zone)],
    ['last run', task.lastRun === undefined ? '' : lastRunText(context, task.lastRun)],
    [
      'succeeded',
      task.lastSuccess === undefined || task.lastRun?.state === 'completed'
        ? ''
        : `${instantText(task.lastSuccess.endedAt, now, zone)}, most recent success`,
    ],
    ['schedule', scheduleText(schedule, zone, task.policy.calendars)],
    ['', limits],
    ['occurrences', String(task.occurrences)],
    ['guarantee', `${policy.guarantee}, precision ${policy.precision}, priority ${policy.priority}`],
    ['runs on', placementText(policy)],
    ['pacing', pacingText(policy)],
    ['tenant', printable(task.tenant ?? '')],
    ['meta', task.meta === undefined ? '' : printable(JSON.stringify(task.meta))],
    ['retry', retryText],
    ['timeout', policy.timeoutMs === 0 ? 'none' : formatDuration(policy.timeoutMs)],
    ['on failure', printable(policy.onFailure || '')],
    [
      'misfire',
      `${misfire.kind}${misfire.kind === 'all' ? ` (at most ${misfire.max})` : ''}, when more than ${formatDuration(misfire.afterMs)} late`,
    ],
    ['overlap', schedule.kind === 'at' ? '' : policy.overlap],
    ['done by', printable(doneByText(task))],
    ['tags', policy.tags.map(printable).join(', ')],
    ['payload', task.payload === undefined ? '' : shortJson(task.payload, 2000)],
    ['source', originText(task)],
    ['created', `${relativeText(task.createdAt, now)} (${wallClockText(task.createdAt, zone)})`],
  ]
  const lines = rows
    .filter(([, text]) => text !== '')
    .map(([title, text]) => `${context.paint('dim', title.padEnd(12))}${text}`)
  if (task.open.length === 0) return lines
  return [...lines, '', context.paint('bold', 'unfinished runs'), ...runLines(context, task.open)]
}

/**
 * Describes where a recurring task was defined, because application code or a crontab will overwrite manual changes.
 */
function originText({ schedule, origin, policy }: TaskView): string {
  if (schedule.kind === 'at') return ''
  if (origin === 'cli') return 'CLI (carillon schedule)'
  if (origin === 'http') return 'HTTP API'
  const isOfCrontab = policy.tags.some(tag => tag.startsWith('crontab:'))
  return `${isOfCrontab ? 'a crontab, so the next import' : 'probably application code, so restarting the application'} overwrites manual changes`
}

function lastRunText(context: CommandContext, { state, endedAt, failures }: LastRun): string {
  const many = failures > 1 ? `; ${failuresText(failures)} in a row have failed` : ''
  return `${paintState(context, state)} ${instantText(endedAt, context.now, context.zone)}${many}`
}

export async function runs(context: CommandContext, [id = '']: readonly string[]): Promise<number> {
  const limit = context.flags.number('--limit', 1, 1000) ?? 100
  const node = await findNode(context)
  const list = await node.runs(id, { limit })
  if (context.json) await context.printJson(list)
  else if (list.length === 0) await context.print(`${printable(id)} has no runs yet.`)
  else for (const line of runLines(context, list)) await context.print(line)
  return EXIT.done
}

export function runLines(context: CommandContext, list: readonly RunView[]): string[] {
  const { zone } = context
  const columns = [
    { title: 'RUN', yields: 1, least: 16 },
    { title: 'STATE', least: 9 },
    { title: 'SCHEDULED', least: 19 },
    { title: 'LATE', right: true, least: 6, yields: 2 },
    { title: 'TOOK', right: true, least: 6 },
    { title: 'TRY', right: true, least: 3 },
    { title: 'OUTCOME', yields: 3, least: 10 },
  ]
  const rows = list.map(run => [
    run.id,
    run.state,
    `${wallClockText(run.scheduledAt, zone)}${run.manual ? ' manual' : run.backfillOf === undefined ? '' : ' backfilled'}`,
    run.startedAt === null || run.attempt > 1 || run.backfillOf !== undefined
      ? ''
      : formatDuration(Math.max(0, run.startedAt - run.scheduledAt)),
    run.startedAt === null || run.endedAt === null ? '' : formatDuration(run.endedAt - run.startedAt),
    String(run.attempt),
    run.retryAt === null
      ? runText(context, run)
      : `retry ${relativeText(run.retryAt, context.now)}: ${outcomeText(run)}`,
  ])
  return tableLines(columns, rows, context.width, (text, column, row) =>
    row < 0 ? context.paint('bold', text) : column === 1 ? paintState(context, rows[row]![1]!, text) : text,
  )
}

/**
 * Extracts the task ID from a run ID, such as `report` from `report@1767225600000`. A task ID is returned unchanged.
 */
export function toTaskId(id: string): string {
  return id.replace(/(?:~\d+)?@\d+$/, '')
}

/** Resolves an argument that is either an ID or a task's `key` to an ID. */
export async function resolveIdOrKey(
  node: Pick<RemoteNode, 'task' | 'tasks' | 'runs'>,
  text: string,
): Promise<string> {
  if (toTaskId(text) !== text || (await node.task(text)) !== null) return text
  for await (const { id } of node.tasks({ key: text })) return id
  for await (const { task } of node.runs({ key: text, limit: 1 })) return task
  return text
}

function notFoundError(id: string): CliError {
  return new CliError(
    EXIT.failed,
    'NOT_FOUND',
    `No ${toTaskId(id) === id ? 'task' : 'run'} '${id}' was found. The ID is wrong, or its history has expired. List tasks with \`carillon ls\`.`,
  )
}

/**
 * Returns a function that gives a node's display name. It falls back to node IDs if the ring is unavailable, as on a
 * standalone node.
 */
export async function fetchNodeNamer(node: RemoteNode): Promise<NodeNamer> {
  const ring = await node.ring().catch(() => undefined)
  // A mesh without replicas may be on a shared database, whose instances only the status lists.
  const status = ring?.replicas === 1 ? await node.status().catch(() => undefined) : undefined
  return status === undefined ? nodeNamer(ring?.nodes) : meshNamer(status.mesh)
}
