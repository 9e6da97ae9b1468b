/**
 * `carillon import crontab`: updates a node's tasks to match a crontab. `carillon up --crontab` uses the same code for
 * its own node. Only differences are sent, so an unchanged task keeps its state.
 */

import type { Node } from '../../api/types.ts'
import { isCarillonError } from '../../errors.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import type { Schedule } from '../../model/task/schedule/schedule.ts'
import type { TaskView } from '../../model/task/views.ts'
import { CliError, EXIT, pluralize } from '../arguments.ts'
import { type CommandContext, toCliFailure } from '../context.ts'
import { findNode, storeOf } from '../find-node.ts'
import { ProgressBar } from '../progress.ts'
import { type RemoteNode, type RemoteScheduleResult, scheduleInChunks } from '../remote.ts'
import { tableLines } from '../table.ts'
import { instantText, relativeText, wallClockText } from '../texts.ts'
import {
  detectDamage,
  type ImportPlan,
  importTag,
  type LineChangeKind,
  planImport,
  type SuspectedDamage,
} from './import-plan.ts'
import { type CrontabReadOptions, isMachineLabelOf, type LoadedCrontab, readCrontab } from './read-crontab.ts'

const BATCH_SIZE = 200

/** The node methods that an import uses. The target is a remote node or the local node of `carillon up`. */
type ImportTarget = Pick<RemoteNode, 'tasks' | 'scheduleTasks' | 'cancel'>

interface PlanWithExistingTasks extends ImportPlan {
  readonly existing: readonly TaskView[]
  /** Set if the crontab looks truncated or has lost most of its lines. */
  readonly doubt?: SuspectedDamage
}

/**
 * Fetches the tasks of earlier imports and compares them with the crontab. `target` is undefined for a dry run without
 * a node.
 */
export async function planCrontabImport(
  target: ImportTarget | undefined,
  crontab: LoadedCrontab,
  now: number,
): Promise<PlanWithExistingTasks> {
  const existing: TaskView[] = []
  const tasks = target?.tasks({ tag: importTag(crontab.name) }) ?? []
  for await (const task of tasks) existing.push(task)
  // `carillon import` has no --crontab-here. An import into a machine's own crontab keeps the jobs on that machine.
  const label =
    crontab.label ??
    existing.map(({ policy }) => policy.label).find(each => isMachineLabelOf(crontab.name, each))
  const lines =
    label === undefined
      ? crontab.lines
      : crontab.lines.map(line => ({ ...line, options: { ...line.options, label } }))
  const plan = planImport(lines, existing, now, crontab.refusedTexts)
  const doubt = detectDamage(crontab, existing, plan)
  return { ...plan, existing, ...(doubt === undefined ? {} : { doubt }) }
}

/** Lists the lines whose run times have changed, whether or not they were edited. */
export function linesWithChangedTimes(plan: ImportPlan): { line: number; reason: string }[] {
  return plan.lines.flatMap(({ line, schedule, moved }) => {
    if (moved === undefined) return []
    const { before, from, to } = moved
    const reason = `now runs at ${zonedTimeText(to, schedule)} instead of ${zonedTimeText(from, before)}${shiftReason(before, schedule)}.`
    return [{ line, reason }]
  })
}

/** Returns a warning if an earlier version ran these commands in the node's working directory. */
export function workingDirectoryWarning(plan: ImportPlan): string | undefined {
  if (!plan.lines.some(({ isAsCronNow }) => isAsCronNow)) return undefined
  return "Commands now start in HOME with cron's environment variables, instead of in the node's working directory."
}

function shiftReason(before: Schedule, after: Schedule): string {
  if (before.kind !== 'cron' || after.kind !== 'cron' || before.pattern !== after.pattern) return ''
  if (before.tz !== after.tz)
    return `, because cron uses the machine's time zone. Pass --tz ${before.tz} to keep the previous time zone`
  return ', because this pattern keeps its regular interval when clocks change for daylight saving time, as in cron'
}

function zonedTimeText(at: number | null, schedule: Schedule): string {
  if (at === null) return 'no time'
  const zone = schedule.kind === 'cron' ? schedule.tz : 'UTC'
  return `${wallClockText(at, zone).slice(0, 16)} ${zone}`
}

interface ImportOutcome {
  /** The node's error message for each rejected task, by ID. */
  readonly failed: ReadonlyMap<string, string>
  readonly removed: ReadonlySet<string>
}

export async function executeImport(
  target: ImportTarget,
  plan: ImportPlan,
  options: { readonly prune: boolean; readonly onProgress?: (done: number) => void },
): Promise<ImportOutcome> {
  const failed = new Map<string, string>()
  const removed = new Set<string>()
  const todo = plan.lines.filter(({ verdict }) => verdict !== 'unchanged')
  for await (const [{ id }, response] of scheduleInChunks(target, todo, BATCH_SIZE, options.onProgress))
    if ('error' in response) failed.set(id, response.error.message)
  let done = todo.length
  for (const { id } of options.prune ? plan.gone : []) {
    await target.cancel(id)
    removed.add(id)
    done++
    options.onProgress?.(done)
  }
  return { failed, removed }
}

export async function importCrontab(
  context: CommandContext,
  [file = '-']: readonly string[],
): Promise<number> {
  const { flags } = context
  const crontab = await readCrontab(
    context,
    file,
    flags.texts<CrontabReadOptions>('--name', '--tz', '--form'),
  )
  const isDryRun = flags.has('--dry-run')
  const node = isDryRun ? await findOptionalNode(context, 'the file') : await findNode(context)
  if (node !== undefined) await checkShellCommandsEnabled(context, node, isDryRun)
  const plan = await planCrontabImport(node, crontab, context.now)
  const prune = flags.has('--prune')
  // Without --prune, missing lines are harmless. A truncated line is always rejected, because it would run a different
  // command.
  if (plan.doubt !== undefined && !flags.has('--force') && (prune || plan.doubt.isCut))
    throw new CliError(
      EXIT.failed,
      'CONFLICT',
      `Nothing was imported from ${crontab.file}: ${plan.doubt.why}. If this is intended, pass --force.`,
    )
  const todo = plan.lines.filter(({ verdict }) => verdict !== 'unchanged').length
  const bar = new ProgressBar(context, 'importing', todo + (prune ? plan.gone.length : 0))
  const done: ImportOutcome =
    isDryRun || node === undefined
      ? { failed: new Map(), removed: new Set(prune ? plan.gone.map(({ id }) => id) : []) }
      : await executeImport(node, plan, { prune, onProgress: count => bar.show(count) })
  bar.end()
  await report(context, crontab, plan, done, { isDryRun, isCompared: node !== undefined })
  const isIncomplete = done.failed.size > 0 || (flags.has('--strict') && skippedLines(crontab).length > 0)
  return isIncomplete ? EXIT.failed : EXIT.done
}

const COMMANDS_DISABLED_MESSAGE =
  'This node does not run shell commands. Start it with `carillon up --commands`, then import again.'

/** Throws if the node does not run shell commands. A dry run only prints a warning. */
export async function checkShellCommandsEnabled(
  context: CommandContext,
  node: RemoteNode,
  isDryRun: boolean,
): Promise<void> {
  const { handlers } = await node.status()
  if (handlers.includes('command')) return
  if (!isDryRun) throw new CliError(EXIT.failed, 'NOT_FOUND', COMMANDS_DISABLED_MESSAGE)
  context.warn(`carillon: ${COMMANDS_DISABLED_MESSAGE}`)
}

/**
 * Finds a node for a dry run. An unreachable node is an error only if a flag names it. `what` names the input in the
 * warning, such as 'the file'.
 */
export async function findOptionalNode(
  context: CommandContext,
  what: string,
): Promise<RemoteNode | undefined> {
  try {
    const node = await findNode(context)
    await node.status()
    return node
  } catch (error) {
    const isNamed = context.flags.has('--url') || context.flags.has('--join') || context.flags.has('--store')
    const { code, message } = toCliFailure(error)
    if (isNamed || (code !== 'UNREACHABLE' && storeOf(context) === undefined)) throw error
    context.warn(
      `carillon: No node is reachable, so ${what} was not compared with existing tasks. ${message}`,
    )
    return undefined
  }
}

/** Lists the lines that do not become tasks, with the reason for each. */
function skippedLines(crontab: LoadedCrontab): { line: number; reason: string }[] {
  const reboots = crontab.reboots.map(({ line }) => ({
    line,
    reason: '@reboot lines run when a node starts, so they need `carillon up --crontab`.',
  }))
  return [...crontab.refused, ...reboots]
    .map(({ line, reason }) => ({ line, reason }))
    .sort((a, b) => a.line - b.line)
}

async function report(
  context: CommandContext,
  crontab: LoadedCrontab,
  plan: ImportPlan,
  done: ImportOutcome,
  { isDryRun, isCompared }: { readonly isDryRun: boolean; readonly isCompared: boolean },
): Promise<void> {
  const { now, zone, width } = context
  const refused = skippedLines(crontab)
  const moved = linesWithChangedTimes(plan)
  const gone = plan.gone.map(task => ({ ...task, removed: done.removed.has(task.id) }))
  if (context.json) {
    await context.printJson({
      file: crontab.file,
      name: crontab.name,
      form: crontab.form,
      dryRun: isDryRun,
      ...(isCompared ? {} : { compared: false }),
      lines: plan.lines.map(({ line, id, verdict, nextAt, command }) => {
        const error = done.failed.get(id)
        return { line, id, verdict, nextAt, command, ...(error === undefined ? {} : { error }) }
      }),
      notTaken: refused,
      warnings: crontab.warnings.map(({ line, reason }) => ({ line, reason })),
      moved,
      gone,
      held: plan.held,
    })
    return
  }
  for (const { line, reason } of refused) context.warn(`${crontab.file}:${line} was not imported: ${reason}`)
  for (const { line, reason } of crontab.warnings) context.warn(`${crontab.file}:${line} ${reason}`)
  const users = new Set(crontab.lines.flatMap(({ options }) => options.payload.user ?? []))
  if (users.size > 0)
    context.warn(
      `${crontab.file} names users (${[...users].slice(0, 5).join(', ')}). A line fails unless the node runs as its user or as root.`,
    )
  const place = workingDirectoryWarning(plan)
  if (place !== undefined) context.warn(`${crontab.file}: ${place}`)
  for (const { line, reason } of moved) context.warn(`${crontab.file}:${line} ${reason}`)
  for (const line of plan.lines) {
    const why = done.failed.get(line.id)
    if (why !== undefined) context.warn(`${crontab.file}:${line.line} was rejected by the node: ${why}`)
  }
  const rows = [
    ...plan.lines
      .filter(({ id }) => !done.failed.has(id))
      .map(({ line, verdict, nextAt, id, command }) => [
        String(line),
        verdict,
        nextAt === null
          ? '-'
          : width === undefined || width >= 110
            ? instantText(nextAt, now, zone)
            : relativeText(nextAt, now),
        id,
        command,
      ]),
    ...plan.held.map(({ id, command }) => ['-', 'kept', '-', id, command]),
    ...gone.map(({ id, command, removed }) => ['-', removed ? 'removed' : 'kept', '-', id, command]),
  ]
  const columns = [
    { title: 'LINE', right: true, least: 4 },
    { title: 'STATUS', least: 9 },
    { title: 'NEXT', least: 8, yields: 1 },
    { title: 'ID', yields: 2, least: 12 },
    { title: 'COMMAND', yields: 3, least: 12 },
  ]
  const styles = { added: 'green', changed: 'yellow', removed: 'red', kept: 'yellow' } as const
  if (rows.length > 0) {
    const lines = tableLines(columns, rows, width, (text, column, row) => {
      if (row < 0) return context.paint('bold', text)
      const style = column === 1 ? styles[rows[row]![1] as keyof typeof styles] : undefined
      return style === undefined ? text : context.paint(style, text)
    })
    for (const line of lines) await context.print(line)
  }
  await context.print(summary(plan, done, refused.length, isDryRun))
}

/** `reboots` is the number of `@reboot` lines that the caller runs. */
export function summary(
  plan: ImportPlan,
  done: ImportOutcome,
  refused: number,
  isDryRun: boolean,
  reboots = 0,
): string {
  const count = (verdict: LineChangeKind): number =>
    plan.lines.filter(line => line.verdict === verdict && !done.failed.has(line.id)).length
  const kept = plan.gone.length - done.removed.size
  const parts = [`${count('added')} added`, `${count('changed')} changed`, `${count('unchanged')} unchanged`]
  if (done.removed.size > 0) parts.push(`${done.removed.size} removed`)
  if (kept > 0) parts.push(`${kept} kept but no longer in the file (remove with --prune)`)
  if (plan.held.length > 0) parts.push(`${plan.held.length} kept unchanged because of an invalid line`)
  if (reboots > 0) parts.push(pluralize(reboots, '@reboot line'))
  const no = refused + done.failed.size
  if (plan.lines.length + plan.gone.length + plan.held.length + reboots + no === 0)
    return 'Nothing to import: no line has both a schedule and a command.'
  if (no > 0) parts.push(`${no} not imported`)
  return `${isDryRun ? 'Dry run, nothing was changed: ' : ''}${parts.join(', ')}`
}

/**
 * Adapts this process's node to `ImportTarget`. Tasks are scheduled individually, because a batch `schedule()` reports
 * only the first rejection.
 */
export function localImportTarget(node: Pick<Node, 'tasks' | 'schedule' | 'cancel'>): ImportTarget {
  const one = async (task: object): Promise<RemoteScheduleResult> => {
    try {
      const { id, name, status, copies } = await node.schedule(task as TaskOptions)
      return { id, name, status, copies }
    } catch (error) {
      const { code, message } = toCliFailure(error)
      if (!isCarillonError(error, 'INVALID') && !isCarillonError(error, 'CONFLICT')) throw error
      return { error: { code, message } }
    }
  }
  return {
    tasks: filter => node.tasks(filter),
    scheduleTasks: tasks => Promise.all(tasks.map(one)),
    cancel: id => node.cancel(id),
  }
}
