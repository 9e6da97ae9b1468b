/**
 * `carillon schedule`: schedules one task from flags or many from a file. The node validates the tasks. This command
 * only parses the JSON, resolves local times, and checks that the handler is registered, because a task with a
 * misspelled name would wait forever.
 */

import type { ScheduledBody } from '../../api/contracts/common-calls.ts'
import { isCarillonError } from '../../errors.ts'
import { nearest } from '../../lib/nearest.ts'
import { omitUndefined } from '../../lib/omit-undefined.ts'
import { printable } from '../../lib/text.ts'
import { RESERVED_HANDLERS } from '../../model/task/record-kind.ts'
import { indexCalendars } from '../../model/task/schedule/calendars/calendar.ts'
import type { CalendarOptions } from '../../model/task/schedule/calendars/options.ts'
import type { RecurringSchedule } from '../../model/task/schedule/schedule.ts'
import {
  dependencyIdsOf,
  describeDependencies,
  isDependencySchedule,
} from '../../model/task/schedule/when.ts'
import { CliError, EXIT, parseJsonArg, usageError } from '../arguments.ts'
import type { CalendarLine } from '../backup/backup-file.ts'
import { reportLines } from '../calendar-report.ts'
import type { CommandContext } from '../context.ts'
import { findNode, storeOf } from '../find-node.ts'
import { type Flags, longFlag } from '../flags.ts'
import { ProgressBar, waitForEnd, waitTimeoutOf } from '../progress.ts'
import { type RemoteNode, type RemoteScheduleResult, scheduleAll } from '../remote.ts'
import { requireImportRole } from '../require-role.ts'
import { CONNECTION_OPTIONS } from '../specs/options.ts'
import { optionsFromFlags, type TaskOptionsFromFlags, usesLocalZone } from '../task-flags.ts'
import { instantText } from '../texts.ts'
import { warnIfFrozen } from './freeze.ts'
import { pauseText } from './pause-queue.ts'

const BATCH_TASKS_MAX = 500
const BATCH_CHARS_MAX = 2_000_000
const TASKS_PER_FILE_MAX = 1_000_000
/** The maximum number of rejections to print. Every task in a long file may have the same mistake. */
const REJECTIONS_SHOWN_MAX = 20

/** Keeps `--at now` from being reported as a time in the past. */
const PAST_TOLERANCE_MS = 1000

export async function schedule(context: CommandContext, [name]: readonly string[]): Promise<number> {
  const { flags } = context
  const file = flags.text('--file')
  if ([name, flags.text('--command'), file].filter(each => each !== undefined).length !== 1)
    throw usageError(
      'schedule needs exactly one of: a handler name, --command or --file. Example: carillon schedule email.send --after 10m',
    )
  if (file !== undefined) return scheduleFile(context, file)
  const waitMaxMs = waitTimeoutOf(flags)
  const tz = flags.text('--tz') ?? (usesLocalZone(flags) ? context.zone : undefined)
  const task: TaskOptionsFromFlags = omitUndefined<object>({
    name,
    ...(await optionsFromFlags(context, tz ?? context.zone)),
    tz,
  })
  if (flags.has('--command') && task.payload !== undefined)
    throw usageError(
      "--command cannot be combined with a payload, because the command is the task's payload.",
    )
  const node = await findNode(context)
  if (!flags.has('--force')) await checkHandlers(context, node, [name ?? 'command'])
  const [response] = await scheduleAll(node, [task], true)
  if (response === undefined)
    throw new CliError(
      EXIT.failed,
      'INTERNAL',
      'The node returned no result for the task. Check with `carillon ls` whether it was scheduled.',
    )
  if ('error' in response) throw refused(response.error)
  if (flags.has('--wait')) {
    if (!context.json) await printScheduledTask(context, node, response, task)
    return waitForEnd(context, node, response.id, waitMaxMs)
  }
  await printScheduledTask(context, node, response, task)
  return EXIT.done
}

const LOOKUP_MS = 2000

async function printScheduledTask(
  context: CommandContext,
  node: RemoteNode,
  response: ScheduledBody,
  { at, first }: TaskOptionsFromFlags,
): Promise<void> {
  if (context.json) return context.printJson(response)
  // The task is stored even if no node is running to describe it.
  const task = await (storeOf(context) === undefined
    ? node.task(response.id)
    : node.task(response.id, { signal: AbortSignal.timeout(LOOKUP_MS) }).catch(() => null))
  const next = task?.nextAt ?? null
  const { now, zone } = context
  // Print a due time in the past, so that the user notices a mistyped date.
  const isPast = response.status !== 'exists' && typeof at === 'number' && at < now - PAST_TOLERANCE_MS
  const [what, instant] = isPast ? ['due', at] : ['next', next]
  const awaited = task ? dependencyIdsOf(task.schedule) : undefined
  const when =
    instant === null
      ? task === null || !isDependencySchedule(task.schedule)
        ? ''
        : `, to run ${describeDependencies(task.schedule)}`
      : `, ${what} ${instantText(instant, now, zone)}`
  const copies = response.copies > 1 ? `, stored on ${response.copies} nodes` : ''
  const same = response.ended === true ? 'already finished, not restarted:' : 'already exists, unchanged:'
  const did = { created: 'scheduled', replaced: 'replaced', exists: same }[response.status]
  const hasStarted = first !== undefined && response.status === 'created' && (task?.occurrences ?? 1) > 0
  await context.print(`${did} ${response.id}${hasStarted ? ', first run now' : ''}${when}${copies}`)
  if (response.ended === true && task === null && hasEnd(context.flags))
    context.warn(`carillon: Task ${response.id} will not run, because its schedule ends in the past.`)
  const {
    tz = 'UTC',
    except,
    only,
  } = (task?.policy.calendars ?? task?.schedule ?? {}) as Partial<RecurringSchedule>
  const hasCalendars = (except ?? only) !== undefined
  if (
    hasCalendars &&
    first !== undefined &&
    response.status === 'created' &&
    !hasStarted &&
    (next ?? 0) > context.now
  )
    await context.print(
      `The task will not run immediately, because its calendars exclude the current time. To run it anyway, use \`carillon trigger ${response.id}\`.`,
    )
  if (hasCalendars && !context.flags.has('--tz') && tz === 'UTC' && zone !== 'UTC')
    await context.print(
      context.paint(
        'dim',
        "Calendars without a time zone use the task's zone, which is UTC. Use --tz to change it.",
      ),
    )
  // Warn about unknown dependencies, because nothing else would reveal a mistyped ID.
  for (const id of awaited ?? [])
    if ((await node.task(id)) === null)
      context.warn(
        `carillon: The dependency '${id}' does not exist yet. Task ${response.id} will wait until a task with that ID completes.`,
      )
  if (usesLocalZone(context.flags) && !context.flags.has('--tz'))
    await context.print(
      context.paint('dim', `Times without an offset use this machine's time zone, ${zone}.`),
    )
}

/** Returns true if the schedule is bounded by `--end` or by its RRULE, and not by `--max`. */
function hasEnd(flags: Flags): boolean {
  return !flags.has('--max') && (flags.has('--end') || /UNTIL|COUNT/i.test(flags.text('--rrule') ?? ''))
}

/** Rejects handler names that no process has registered, and warns if the mesh is frozen. */
async function checkHandlers(
  context: CommandContext,
  node: RemoteNode,
  names: readonly string[],
): Promise<void> {
  const status = await node.status().catch((error: unknown) => {
    if (!isCarillonError(error, 'NOT_CONNECTED') || storeOf(context) === undefined) throw error
    throw new CliError(
      EXIT.unreachable,
      error.code,
      'Nothing was scheduled, because no node responded to the check of the handler name. Start a node, or pass --force to store one-off tasks until a node starts.',
    )
  })
  const { handlers } = status
  const unknown = names.find(name => !handlers.includes(name))
  for (const pause of status.pausedQueues ?? [])
    if (pause.tenant === null && names.includes(pause.name))
      context.warn(`carillon: ${pauseText(context, pause)}`)
  if (unknown === undefined) return warnIfFrozen(context, status)
  if (unknown === 'command') {
    throw new CliError(
      EXIT.failed,
      'NOT_FOUND',
      'Shell commands are disabled on this node. Start it with `carillon up --commands` (or createNode({ commands })), or pass --force to schedule the task anyway.',
    )
  }
  const near = nearest(unknown, handlers)
  const known =
    handlers.length === 0
      ? 'The node has no handlers.'
      : `Registered handlers: ${handlers.slice(0, 20).join(', ')}.`
  throw new CliError(
    EXIT.failed,
    'NOT_FOUND',
    `No handler is registered for '${unknown}'. ${near === undefined ? '' : `Did you mean ${near}? `}${known} Pass --force to schedule the task and let it wait for a worker.`,
  )
}

async function scheduleFile(context: CommandContext, path: string): Promise<number> {
  const allowed = ['--file', '--force', ...CONNECTION_OPTIONS.map(longFlag)]
  const other = [...context.flags.given.keys()].find(flag => !allowed.includes(flag))
  if (other !== undefined)
    throw usageError(`--file cannot be combined with ${other}. Set task options in the file.`)
  const { tasks, lines, sizes, calendars } = parseTaskFile(await context.read(path, 'the task file'), path)
  const node = await findNode(context)
  if (!context.flags.has('--force'))
    await checkHandlers(
      context,
      node,
      handlerNames(tasks).filter(name => name !== RESERVED_HANDLERS.chunk),
    )
  await requireImportRole(node, tasks)
  if (calendars.length > 0) await addCalendars(context, node, calendars)
  const bar = new ProgressBar(context, 'scheduling', tasks.length)
  const counts = { created: 0, replaced: 0, exists: 0, refused: 0 }
  for await (const [i, response] of sendTasks(node, tasks, sizes, done => bar.show(done))) {
    if ('error' in response) {
      if (++counts.refused <= REJECTIONS_SHOWN_MAX) {
        bar.end()
        const line = lines[i]
        const place = line === undefined || line === i + 1 ? '' : ` (line ${line})`
        context.warn(`carillon: Task ${i + 1} of ${path}${place} was rejected: ${response.error.message}`)
      }
    } else counts[response.status]++
    if (context.json) await context.printJson(response)
  }
  bar.end()
  const { created, replaced, exists, refused: no } = counts
  if (no > REJECTIONS_SHOWN_MAX)
    context.warn(
      `carillon: ${no - REJECTIONS_SHOWN_MAX} more tasks were rejected. Use --json to list them all.`,
    )
  await context.printUnlessJson(
    `${tasks.length} tasks: ${created} scheduled, ${replaced} replaced, ${exists} unchanged${no === 0 ? '' : `, ${no} rejected`}`,
  )
  return no === 0 ? EXIT.done : EXIT.failed
}

/** Sends the tasks in batches. Yields each task's index and result in the order of the file. */
async function* sendTasks(
  node: RemoteNode,
  tasks: TaskFile['tasks'],
  sizes: TaskFile['sizes'],
  onProgress: (done: number) => void,
): AsyncGenerator<readonly [number, RemoteScheduleResult]> {
  // The record decoder belongs to the engine, which the help must not load.
  const { importOrderOf } = await import('../backup/fifo-order.ts')
  const order = importOrderOf(tasks)
  const orderedSizes = order.map(i => sizes[i] as number)
  const results = new Map<number, RemoteScheduleResult>()
  for (let sent = 0, next = 0; sent < order.length; ) {
    const indexes = order.slice(sent, sent + batchSize(orderedSizes, sent))
    const batch = indexes.map(i => tasks[i] as object)
    for (const [n, result] of (await scheduleAll(node, batch, true)).entries())
      results.set(indexes[n] as number, result)
    for (; results.has(next); results.delete(next++)) yield [next, results.get(next) as RemoteScheduleResult]
    sent += indexes.length
    onProgress(sent)
  }
}

/** Creates the missing calendars. Existing calendars stay unchanged, because other tasks may depend on them. */
export async function addCalendars(
  context: CommandContext,
  node: RemoteNode,
  lines: readonly CalendarLine[],
): Promise<void> {
  const known = indexCalendars(await node.calendars.list())
  const textOf = ({ tz, dates, hours }: CalendarOptions): string => JSON.stringify([tz, dates, hours])
  for (const { calendar: name, ...calendar } of lines) {
    const existing = known.get(name)
    if (existing === undefined) {
      const { report } = await node.calendars.set(name, calendar)
      await context.printUnlessJson(`saved calendar ${name}`)
      if (report === undefined) continue
      for (const line of reportLines(report)) await context.printUnlessJson(line)
      for (const warning of report.warnings) context.warn(`carillon: ${warning}`)
    } else if (textOf(existing) !== textOf(calendar))
      context.warn(
        `carillon: The existing calendar ${name} differs from the one in the file and was not changed. Use \`carillon calendar set\` to replace it.`,
      )
  }
}

function isCalendarLine(line: object): line is CalendarLine {
  return 'calendar' in line && !('name' in line) && !('command' in line)
}

interface TaskFile {
  readonly calendars: readonly CalendarLine[]
  readonly tasks: readonly object[]
  /** The line number at which each task starts. Empty if the file is a JSON array. */
  readonly lines: readonly number[]
  /** The approximate size of each task, in characters. */
  readonly sizes: readonly number[]
}

/**
 * Parses a JSON array of tasks or a sequence of JSON objects. An object may span several lines, as in the output of
 * `jq`.
 */
export function parseTaskFile(text: string, path: string): TaskFile {
  const isArray = text.trimStart().startsWith('[')
  const found = isArray ? [] : splitJsonObjects(text)
  const texts = found.map(({ lines }) => lines.join('\n'))
  const values = isArray
    ? (parseJsonArg(text, path) as unknown[])
    : texts.map((each, i) => parseJsonArg(each, `${path}:${found[i]?.number}`))
  if (values.length === 0)
    throw usageError(`${path} contains no tasks. Expected a JSON array of tasks, or one task per line.`)
  if (values.length > TASKS_PER_FILE_MAX)
    throw usageError(
      `${path} contains ${values.length} tasks, but the maximum is ${TASKS_PER_FILE_MAX}. Split the file.`,
    )
  const wrong = values.findIndex(value => typeof value !== 'object' || value === null || Array.isArray(value))
  if (wrong >= 0)
    throw usageError(`Task ${wrong + 1} of ${path} must be a JSON object, like {"name":"email.send"}.`)
  const sizes = isArray
    ? values.map(value => JSON.stringify(value).length)
    : texts.map(({ length }) => length)
  const objects = values as object[]
  const isTask = (_: unknown, i: number): boolean => !isCalendarLine(objects[i] as object)
  return {
    calendars: objects.filter(isCalendarLine),
    tasks: objects.filter(isTask),
    lines: found.filter(isTask).map(({ number }) => number),
    sizes: sizes.filter(isTask),
  }
}

/** Returns how many tasks, starting at index `from`, fit within a node's request size limit. */
function batchSize(sizes: readonly number[], from: number): number {
  let count = 1
  for (let size = sizes[from] ?? 0; count < BATCH_TASKS_MAX && from + count < sizes.length; count++) {
    size += sizes[from + count] ?? 0
    if (size > BATCH_CHARS_MAX) break
  }
  return count
}

/**
 * Splits the text into JSON objects, each with its first line number. A line that starts with whitespace, a quote or a
 * closing bracket continues the previous object.
 */
function splitJsonObjects(text: string): Array<{ readonly lines: string[]; readonly number: number }> {
  const found: Array<{ lines: string[]; number: number }> = []
  for (const [i, line] of text.split(/\r\n?|\n/).entries()) {
    if (line.trim() === '') continue
    const open = /^[\s"}\]]/.test(line) ? found.at(-1) : undefined
    if (open === undefined) found.push({ lines: [line], number: i + 1 })
    else open.lines.push(line)
  }
  return found
}

function handlerNames(tasks: readonly object[]): string[] {
  const names = new Set<string>()
  for (const task of tasks) {
    const { name, command } = task as { name?: unknown; command?: unknown }
    if (typeof name === 'string') names.add(name)
    else if (command !== undefined) names.add('command')
  }
  return [...names]
}

function refused(error: { code: string; message: string }): CliError {
  return new CliError(
    error.code === 'INVALID' ? EXIT.usage : EXIT.failed,
    error.code,
    printable(error.message),
  )
}
