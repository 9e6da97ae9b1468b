/**
 * `carillon runs` lists finished or current runs, for the whole mesh or for one task. `carillon failures` groups
 * permanently failed runs by error.
 */

import type { FailureFilter } from '../../http/failures.ts'
import { omitUndefined } from '../../lib/omit-undefined.ts'
import { printable } from '../../lib/text.ts'
import { allFailures, failureText } from '../../model/task/failures/failure-groups.ts'
import type { RunsFilter } from '../../model/task/options/run-filter.ts'
import { type ContentFilter, isContentSearch } from '../../model/task/search.ts'
import { isRunEnd, type RunState } from '../../model/task/states.ts'
import type { RunCount, RunView } from '../../model/task/views.ts'
import { EXIT, usageError } from '../arguments.ts'
import { type CommandContext, printJsonArray } from '../context.ts'
import { findNode } from '../find-node.ts'
import type { Flag } from '../flags.ts'
import { parseTimeArg } from '../instants.ts'
import { outcomeText, paintState, shortJson } from '../progress.ts'
import type { RemoteNode } from '../remote.ts'
import { contentFilterOf, searchHistory } from '../search.ts'
import { tableLines } from '../table.ts'
import { commandOfTask, fetchCommands, formatDuration, relativeText, wallClockText } from '../texts.ts'
import { fetchNodeNamer, resolveIdOrKey, runLines, runs as runsOfTask } from './show.ts'

const DEFAULT_LIMIT = 100

export async function runs(context: CommandContext, ids: readonly string[]): Promise<number> {
  const { flags, now, zone } = context
  const [id] = ids
  const rejectFlags = (why: string, ...others: Flag[]): void => {
    const found = others.find(flag => flags.has(flag))
    if (found !== undefined) throw usageError(`${found} ${why}`)
  }
  const filter = {
    ...flags.texts<RunsFilter>('--since', '--until', '--state', '--name', '--tag', '--key', '--node'),
    ...contentFilterOf(flags),
  }
  if (flags.has('--counts')) rejectFlags('cannot be combined with --counts.', '--where', '--text')
  if (id !== undefined) {
    rejectFlags(
      'applies to all tasks and cannot be combined with an ID.',
      '--name',
      '--tag',
      '--key',
      '--counts',
    )
    if (Object.keys(filter).length === 0) return runsOfTask(context, ids)
  }
  const maxRuns = flags.number('--limit', 1, 10_000_000) ?? DEFAULT_LIMIT
  const state = flags.text<RunState>('--state')
  if (state !== undefined && !isRunEnd(state)) {
    rejectFlags(
      `applies only to finished runs and cannot be combined with --state ${state}.`,
      '--since',
      '--until',
      '--counts',
    )
    return printUnfinishedRuns(context, await findNode(context), { ...filter, state, id }, maxRuns)
  }
  const past = { now, zone, side: 'past' } as const
  const since = flags.read('--since', (text, flag) => parseTimeArg(text, flag, past))
  const until = flags.read('--until', (text, flag) => parseTimeArg(text, flag, { ...past, since }))
  const query: RunsFilter = omitUndefined({ ...filter, since, until })
  const node = await findNode(context)
  if (flags.has('--counts')) return printCounts(context, await node.runs(query).counts())
  const history =
    id === undefined
      ? finishedRuns(context, node, { ...query, limit: maxRuns })
      : taskHistory(context, node, await resolveIdOrKey(node, id), query, maxRuns)
  if (!context.json) return printHistory(context, node, history, maxRuns, id !== undefined)
  await printJsonArray(context, history)
  return EXIT.done
}

function finishedRuns(context: CommandContext, node: RemoteNode, filter: RunsFilter): AsyncIterable<RunView> {
  return isContentSearch(filter) ? searchHistory(context, node, filter) : node.runs(filter)
}

/** Yields the runs of exactly this task. The history query alone would also match a key. */
async function* taskHistory(
  context: CommandContext,
  node: RemoteNode,
  id: string,
  query: RunsFilter,
  maxRuns: number,
): AsyncGenerator<RunView> {
  let count = 0
  for await (const run of finishedRuns(context, node, { ...query, task: id })) {
    if (run.task !== id && run.backfillOf !== id) continue
    yield run
    if (++count >= maxRuns) return
  }
  // This call rejects for an unknown ID, so that a typo is not reported as "no matching runs".
  if (count === 0) await node.runs(id, { limit: 1 })
}

async function printHistory(
  context: CommandContext,
  node: RemoteNode,
  runs: AsyncIterable<RunView>,
  maxRuns: number,
  isOneTask: boolean,
): Promise<number> {
  const list: RunView[] = []
  for await (const run of runs) list.push(run)
  if (list.length === 0) {
    await context.print(
      context.withConnectionFlags(
        'No matching runs. `carillon runs --counts` also counts runs whose details were not retained.',
      ),
    )
    return EXIT.done
  }
  // For a single task, show the run IDs, which `retry` and `explain` accept.
  const lines = isOneTask
    ? runLines(context, list)
    : historyLines(context, list, await fetchCommands(node, list))
  for (const line of lines) await context.print(line)
  if (list.length >= maxRuns)
    await context.printUnlessJson(`Showing the newest ${maxRuns}. Use --limit to see more.`)
  return EXIT.done
}

function historyLines(
  context: CommandContext,
  runs: readonly RunView[],
  commands: ReadonlyMap<string, string>,
): string[] {
  // Shell commands share one handler, and the IDs from one crontab share a prefix, so the command is the most useful
  // column.
  const areCommands = runs.every(({ task }) => commands.has(task))
  const columns = [
    { title: 'ENDED', least: 19 },
    { title: 'STATE', least: 9 },
    { title: 'HANDLER', yields: areCommands ? 5 : 2, least: 8 },
    { title: 'TASK', yields: areCommands ? 2 : 1, least: 12 },
    { title: commands.size === 0 ? '' : 'COMMAND', yields: 1, least: areCommands ? 18 : 8 },
    { title: 'LATE', right: true, least: 6 },
    { title: 'TOOK', right: true, least: 6 },
    { title: 'WORKER', yields: 3, least: 8 },
    { title: 'OUTCOME', yields: 4, least: 10 },
  ]
  const rows = runs.map(run => [
    wallClockText(run.endedAt ?? run.scheduledAt, context.zone),
    run.state,
    run.name,
    run.task,
    commands.get(run.task) ?? '',
    run.latenessMs === undefined ? '' : formatDuration(run.latenessMs),
    run.startedAt === null || run.endedAt === null ? '' : formatDuration(run.endedAt - run.startedAt),
    run.worker ?? '',
    // For a backfill run, also show the past occurrence that it makes up for. Its task ID does not show that time in
    // readable form.
    run.backfillOf === undefined
      ? outcomeText(run)
      : `for ${wallClockText(run.scheduledAt, context.zone)} ${outcomeText(run)}`.trim(),
  ])
  return tableLines(columns, rows, context.width, (text, column, row) =>
    row < 0 ? context.paint('bold', text) : column === 1 ? paintState(context, rows[row]![1]!, text) : text,
  )
}

async function printCounts(context: CommandContext, counts: readonly RunCount[]): Promise<number> {
  if (context.json) {
    await context.printJson(counts)
    return EXIT.done
  }
  if (counts.length === 0) {
    await context.print('No finished runs.')
    return EXIT.done
  }
  const states = ['completed', 'failed', 'cancelled', 'missed', 'skipped', 'unknown'] as const
  const columns = [
    { title: 'HOUR', least: 19 },
    { title: 'HANDLER', yields: 1, least: 10 },
    ...states.map(state => ({ title: state.toUpperCase(), right: true, least: 6 })),
  ]
  const rows = counts.map(count => [
    wallClockText(count.hour, context.zone),
    count.name,
    ...states.map(state => (count[state] === 0 ? '-' : String(count[state]))),
  ])
  const paint = (text: string, _: number, row: number): string =>
    row < 0 ? context.paint('bold', text) : text
  for (const line of tableLines(columns, rows, context.width, paint)) await context.print(line)
  return EXIT.done
}

interface UnfinishedRunFilter extends ContentFilter, Pick<RunsFilter, 'name' | 'tag' | 'key' | 'node'> {
  /** The state of an unfinished run. */
  readonly state: RunState
  readonly id: string | undefined
}

interface UnfinishedRun {
  readonly run: RunView
  /** The shell command, or '' for other handlers. */
  readonly command: string
}

const PROGRESS_LENGTH_MAX = 200
const RUNNING_COLUMNS = [
  { title: 'SINCE', least: 19 },
  { title: 'FOR', right: true, least: 6 },
  { title: 'HANDLER', yields: 2, least: 8 },
  { title: 'TASK', yields: 1, least: 12 },
  { title: 'COMMAND', yields: 1, least: 8 },
  { title: 'TRY', right: true, least: 3 },
  { title: 'NODE', least: 8 },
  { title: 'WORKER', yields: 3, least: 8 },
  { title: 'PROGRESS', yields: 4, least: 10 },
]

/** Prints the unfinished runs in the given state across the mesh, oldest first. */
async function printUnfinishedRuns(
  context: CommandContext,
  node: RemoteNode,
  filter: UnfinishedRunFilter,
  limit: number,
): Promise<number> {
  const all = await fetchUnfinishedRuns(node, filter)
  const shown = all.slice(0, limit)
  const runs = shown.map(({ run }) => run)
  if (context.json) {
    await printJsonArray(context, runs)
    return EXIT.done
  }
  if (runs.length === 0) {
    await context.print(
      filter.state === 'running' ? 'No runs are in flight.' : `No runs are ${filter.state}.`,
    )
    return EXIT.done
  }
  const { now, zone } = context
  const nameOf = await fetchNodeNamer(node)
  const areCommands = shown.some(({ command }) => command !== '')
  const columns = RUNNING_COLUMNS.map(column =>
    column.title === 'COMMAND' && !areCommands ? { ...column, title: '' } : column,
  )
  const rows = shown.map(
    ({ run: { startedAt, scheduledAt, name, task, attempt, node: ranBy, worker, progress }, command }) => [
      wallClockText(startedAt ?? scheduledAt, zone),
      formatDuration(Math.max(0, now - (startedAt ?? scheduledAt))),
      name,
      task,
      command,
      String(attempt),
      ranBy === undefined ? '' : nameOf(ranBy, worker),
      worker ?? '',
      progress === undefined ? '' : shortJson(progress, PROGRESS_LENGTH_MAX),
    ],
  )
  const lines = tableLines(columns, rows, context.width, (text, _, row) =>
    row < 0 ? context.paint('bold', text) : text,
  )
  for (const line of lines) await context.print(line)
  if (all.length > runs.length)
    await context.printUnlessJson(
      `Showing the first ${runs.length} of ${all.length}. Use --limit to see more.`,
    )
  return EXIT.done
}

async function fetchUnfinishedRuns(
  node: RemoteNode,
  { state, id, name, tag, key, where, text, node: wanted = '' }: UnfinishedRunFilter,
): Promise<UnfinishedRun[]> {
  const runs: UnfinishedRun[] = []
  const tasks = node.tasks({ ...(state === 'running' ? { state } : {}), name, tag, key, where, text })
  for await (const task of tasks)
    for (const run of task.open) {
      if (run.state !== state || (id !== undefined && id !== run.task && id !== run.id)) continue
      const { node: at = '' } = run
      if (at.startsWith(wanted) || at.endsWith(wanted)) runs.push({ run, command: commandOfTask(task) })
    }
  return runs.sort((a, b) => startedOrScheduledAt(a) - startedOrScheduledAt(b))
}

function startedOrScheduledAt({ run: { startedAt, scheduledAt } }: UnfinishedRun): number {
  return startedAt ?? scheduledAt
}

const FAILURE_COLUMNS = [
  { title: 'COUNT', right: true },
  { title: 'HANDLER', yields: 1, least: 10 },
  { title: 'LATEST' },
  { title: 'ID' },
  { title: 'ERROR', yields: 2, least: 20 },
] as const

export async function failures(context: CommandContext): Promise<number> {
  const past = { now: context.now, zone: context.zone, side: 'past' } as const
  const since = context.flags.read('--since', (text, flag) =>
    new Date(parseTimeArg(text, flag, past)).toISOString(),
  )
  const node = await findNode(context)
  const filter = { since, ...context.flags.texts<FailureFilter>('--name', '--tag') }
  const found = await allFailures(after => node.failures(omitUndefined({ ...filter, after })))
  if (context.json) {
    await context.printJson(found)
    return EXIT.done
  }
  if (found.failures.length === 0) await context.print('No failed runs are awaiting a manual retry.')
  const rows = found.failures.map(group => [
    String(group.count),
    group.name,
    relativeText(group.lastAt, context.now),
    group.id,
    printable(`${group.error.name}: ${failureText(group)}`),
  ])
  if (rows.length > 0) {
    for (const line of tableLines(FAILURE_COLUMNS, rows, context.width)) await context.print(line)
    if (!found.isWhole)
      await context.print('More failures exist. Narrow the list with --since, --name or --tag.')
    await context.print(
      context.paint(
        'dim',
        context.withConnectionFlags(
          'Retry one group with `carillon retry --failure ID`, or every group with `--all`.',
        ),
      ),
    )
  }
  return EXIT.done
}
