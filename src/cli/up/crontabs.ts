/**
 * Synchronizes tasks with the crontabs of `carillon up`, at startup and on SIGHUP. A file that is unreadable, truncated
 * or missing most of its lines may come from a failed deployment. In that case the existing tasks keep running, and the
 * log shows the command that forces the change.
 */

import { closeSync, openSync } from 'node:fs'
import { basename } from 'node:path'
import { whyCannotRunAs } from '../../adapters/shell/account.ts'
import { DEFAULT_DATA_DIR } from '../../adapters/stores/slots.ts'
import { addToAllowlist } from '../../api/handlers/announced-commands.ts'
import { audited } from '../../http/audited.ts'
import { redact } from '../../lib/redact.ts'
import { printable } from '../../lib/text.ts'
import type { AllowedCommand } from '../../model/task/allowed-commands.ts'
import { commandOf } from '../../model/task/task-label.ts'
import type { TaskView } from '../../model/task/views.ts'
import { usageError } from '../arguments.ts'
import { type CommandContext, shellQuote, toCliFailure } from '../context.ts'
import {
  executeImport,
  linesWithChangedTimes,
  localImportTarget,
  planCrontabImport,
  summary,
  workingDirectoryWarning,
} from '../crontab/import.ts'
import { detectDamage, importName, importTag } from '../crontab/import-plan.ts'
import {
  CrontabDamaged,
  type CrontabReadOptions,
  crontabName,
  type LoadedCrontab,
  readCrontab,
} from '../crontab/read-crontab.ts'
import { formatDuration, relativeText, wallClockText } from '../texts.ts'
import { jobsOfLines, jobsOfTasks } from './crontab-jobs.ts'
import type { TaskCalls } from './daemon.ts'
import { CRONTAB_CALLER_PREFIX, type OwnLines } from './own-lines.ts'
import {
  findDuplicateCommands,
  findNewerChange,
  findOtherHosts,
  waitForWithdrawal,
} from './shared-crontab.ts'
import type { UpReport } from './up-report.ts'

const UPCOMING_RUNS_SHOWN_MAX = 20

export interface CrontabSettings {
  readonly report: UpReport
  readonly crontabPaths: readonly string[]
  /** How the crontabs are read. */
  readonly crontabChoices: CrontabReadOptions
  /** The command allowlist, which changes when a crontab is reloaded. Undefined without crontabs and entries. */
  readonly allowed: AllowedCommand[] | undefined
  /** The name of this node. */
  readonly host: string
  readonly crontabs: readonly CrontabAtStartup[]
  readonly dataDir: string | undefined
  /** True if other hosts may load the same crontabs and run their commands. */
  readonly isInMesh: boolean
  readonly ownLines: OwnLines
}

/** A crontab as read at startup. */
export interface CrontabAtStartup {
  readonly file: string
  readonly name: string
  /** The parsed crontab, or the error that prevented reading it. */
  readonly read: LoadedCrontab | CrontabDamaged
}

/**
 * Reads the `--crontab` files at startup. An unreadable file is fatal on a first start. If the node may have stored
 * tasks from that file, the error is returned instead, so that those tasks can keep running.
 */
export async function readCrontabsAtStart(
  context: CommandContext,
  paths: readonly string[],
  choices: CrontabReadOptions,
  mayHaveTasks: boolean,
): Promise<readonly CrontabAtStartup[]> {
  const found: CrontabAtStartup[] = []
  for (const file of paths) {
    const name = crontabName(file, choices)
    const same = found.find(each => each.name === name)
    if (same !== undefined)
      throw usageError(
        `The crontabs ${same.file} and ${file} have the same file name, so their task IDs would collide. Rename one file, or merge them.`,
      )
    const read = await readCrontab(context, file, choices).catch((error: unknown) => {
      if (error instanceof CrontabDamaged && mayHaveTasks) return error
      throw error
    })
    found.push({ file, name, read })
  }
  return found
}

/**
 * Applies the crontabs at startup, and returns the entries to run and display. Rejects if a file is unreadable and the
 * node has no tasks from it.
 */
export async function applyCrontabsAtStart(
  context: CommandContext,
  node: TaskCalls,
  crontabs: readonly CrontabAtStartup[],
  settings: CrontabSettings,
): Promise<readonly LoadedCrontab[]> {
  const applied: LoadedCrontab[] = []
  for (const { file, name, read } of crontabs) {
    if (!(read instanceof CrontabDamaged)) {
      const isApplied = await applyCrontab(context, node, read, settings)
      const reboots = read.reboots.filter(({ line }) => isApplied || line !== read.openLine)
      applied.push(isApplied ? read : { ...read, lines: [], reboots })
      continue
    }
    const kept: TaskView[] = []
    for await (const task of node.tasks({ tag: importTag(name) })) kept.push(task)
    if (kept.length === 0) throw read
    keepExistingTasks(
      { file, name },
      read.message,
      kept,
      `carillon cancel --all --tag ${importTag(name)}`,
      settings,
    )
  }
  return applied
}

/** Lets the tasks of a damaged crontab keep running, and logs how to force the change. */
function keepExistingTasks(
  { file, name }: Pick<LoadedCrontab, 'file' | 'name'>,
  why: string,
  tasks: readonly TaskView[],
  command: string,
  { report, allowed, dataDir }: CrontabSettings,
): void {
  const commands = tasks.map(({ id, payload }) => ({ id, command: commandOf(payload) }))
  addToAllowlist(allowed, jobsOfTasks(name, tasks))
  report.name(commands)
  const place = dataDir === undefined || dataDir === DEFAULT_DATA_DIR ? '' : ` --data ${shellQuote(dataDir)}`
  report.warn(
    `The tasks from ${file} were not updated. To apply the change anyway, run \`${command}${place}\`. Cause: ${why}`,
  )
  report.printJson('crontab', { file, held: why, kept: tasks.map(({ id }) => id) })
}

/**
 * Returns false if the file looks damaged, in which case its tasks stay unchanged.
 * `isEdited` means that the file has changed since this daemon last read it.
 */
async function applyCrontab(
  context: CommandContext,
  node: TaskCalls,
  crontab: LoadedCrontab,
  settings: CrontabSettings,
  isEdited = false,
): Promise<boolean> {
  const { report, allowed, host } = settings
  const target = localImportTarget(node)
  const { file, name, refused } = crontab
  const isShared = settings.isInMesh && crontab.label === undefined
  const whole = await planCrontabImport(target, crontab, context.now)
  let otherHosts = await findOtherHosts(node, isShared ? whole.gone : [], host)
  const isOwn = ({ id }: { readonly id: string }): boolean => !otherHosts.has(id)
  let plan = { ...whole, gone: whole.gone.filter(isOwn) }
  // The lines of other hosts are no sign of damage, unless the file is empty or truncated.
  const doubt =
    whole.doubt?.isCut === true || crontab.lines.length + crontab.reboots.length === 0
      ? whole.doubt
      : detectDamage(crontab, whole.existing.filter(isOwn), plan)
  if (doubt !== undefined) {
    keepExistingTasks(
      crontab,
      doubt.why,
      plan.existing,
      forceImportCommand(crontab, settings.crontabChoices),
      settings,
    )
    return false
  }
  const newer =
    isShared && !isEdited ? await findNewerChange(node, crontab.changedAt, plan, plan.existing) : undefined
  if (newer !== undefined)
    report.warn(
      `Applying ${file} for all hosts, although this copy of the shared crontab is older than ${newer}. If that is unintended, install the current file and reload, or run \`${forceImportCommand(crontab, settings.crontabChoices)}\` on a host that has it. If each host has its own crontab, use --crontab-here.`,
    )
  // The tasks of invalid lines are retained, so their commands must stay allowed.
  const heldIds = new Set(plan.held.map(({ id }) => id))
  const held = plan.existing.filter(({ id }) => heldIds.has(id))
  const jobs = [
    ...jobsOfLines(name, { ...crontab, lines: plan.lines }, host),
    ...jobsOfTasks(name, held, host),
  ]
  addToAllowlist(allowed, jobs)
  report.name([...plan.lines, ...plan.held, ...crontab.reboots])
  const { failed } = await executeImport(target, plan, { prune: false })
  // A mesh routes commands by allowlist.
  if (settings.isInMesh) addToAllowlist(allowed, jobs, name)
  if (isShared) settings.ownLines.set(file, plan.lines, held)
  if (isEdited && otherHosts.size > 0) {
    otherHosts = await waitForWithdrawal(node, whole.gone, host)
    plan = { ...whole, gone: whole.gone.filter(isOwn) }
  }
  const pruner = localImportTarget(audited(node, CRONTAB_CALLER_PREFIX + host))
  const { removed } = await executeImport(pruner, { ...plan, lines: [] }, { prune: true })
  const done = { failed, removed }
  for (const [id, other] of otherHosts)
    report.printUnlessQuiet(`  ${file} has no line for ${id}, which continues on ${printable(other)}.`)
  for (const { id, command } of isShared ? plan.gone : [])
    report.warn(
      `Cancelled ${id} for all hosts, because ${file} has no line for \`${printable(redact(command))}\`.`,
    )
  // File times cannot reveal every older copy, so each change is logged.
  for (const { id, line, verdict } of isShared && plan.existing.length > 0 ? plan.lines : [])
    if (verdict !== 'unchanged' && !done.failed.has(id))
      report.warn(`${verdict === 'added' ? 'Added' : 'Changed'} ${id} for all hosts, from ${file}:${line}.`)
  for (const [line, id] of isShared ? await findDuplicateCommands(node, crontab.name, plan) : [])
    report.warn(
      `${file}:${line} has the same command as ${id}, so both jobs may run on the same host. To tie jobs to a host, use --crontab-here.`,
    )
  for (const { line, reason } of refused)
    report.print(context.paint('yellow', `  ${file}:${line} is not taken: ${printable(reason)}`))
  for (const { line, payload } of [
    ...crontab.lines.map(each => ({ ...each, ...each.options })),
    ...crontab.reboots,
  ]) {
    const why = payload.user === undefined ? undefined : whyCannotRunAs(payload.user)
    if (why !== undefined)
      report.warn(`${file}:${line} cannot run as ${payload.user} here: ${why}. Edit the user column.`)
  }
  const { warnings } = crontab
  for (const { line, reason } of warnings) report.printUnlessQuiet(`  ${file}:${line} ${printable(reason)}`)
  const place = workingDirectoryWarning(plan)
  if (place !== undefined) report.print(`  ${file}: ${place}`)
  const moved = linesWithChangedTimes(plan)
  for (const { line, reason } of moved) report.print(`  ${file}:${line} ${printable(reason)}`)
  for (const { line, id } of plan.lines) {
    const why = done.failed.get(id)
    if (why !== undefined)
      report.print(context.paint('yellow', `  ${file}:${line} is not taken: ${printable(why)}`))
  }
  report.printUnlessQuiet(`  ${file}: ${summary(plan, done, refused.length, false, crontab.reboots.length)}`)
  report.printJson('crontab', {
    file,
    notTaken: refused.map(({ line, reason }) => ({ line, reason })),
    warnings: warnings.map(({ line, reason }) => ({ line, reason })),
    moved,
    lines: plan.lines.map(({ line, id, verdict, nextAt }) => ({ line, id, verdict, nextAt })),
    removed: [...done.removed],
    kept: plan.held.map(({ id }) => id),
  })
  return true
}

/** Returns the command that imports the file despite the suspected damage. */
function forceImportCommand({ file, name }: LoadedCrontab, { tz, form }: CrontabReadOptions): string {
  const flags = [
    ...(name === importName(file) ? [] : ['--name', name]),
    ...(tz === undefined ? [] : ['--tz', tz]),
    ...(form === undefined ? [] : ['--form', form]),
  ]
  return ['carillon import crontab', shellQuote(file), '--prune --force', ...flags].join(' ')
}

export function printUpcoming(
  context: CommandContext,
  crontabs: readonly LoadedCrontab[],
  report: UpReport,
): void {
  const { now, zone } = context
  for (const { file, lines } of crontabs) {
    const next = lines.flatMap(({ nextAt, schedule, command }) =>
      nextAt === null ? [] : [{ at: nextAt, tz: schedule.kind === 'cron' ? schedule.tz : zone, command }],
    )
    if (next.length === 0) continue
    report.printUnlessQuiet(`\n  next from ${file}:`)
    next.sort((a, b) => a.at - b.at)
    for (const { at, tz, command } of next.slice(0, UPCOMING_RUNS_SHOWN_MAX)) {
      const there = tz === zone ? '' : `(${wallClockText(at, tz).slice(11, 16)} ${tz}) `
      report.printUnlessQuiet(
        `    ${wallClockText(at, zone).slice(0, 16)}  ${relativeText(at, now).padEnd(10)}  ${there}${printable(command.slice(0, 60))}`,
      )
    }
    if (next.length > UPCOMING_RUNS_SHOWN_MAX)
      report.printUnlessQuiet(`    and ${next.length - UPCOMING_RUNS_SHOWN_MAX} more`)
  }
}

/** On SIGHUP, reloads the crontabs or calls `end`. A crontab that fails to reload leaves its tasks unchanged. */
export function installSighupHandler(
  context: CommandContext,
  started: Promise<TaskCalls | undefined>,
  settings: CrontabSettings,
  end: () => void,
): { stop(): void } {
  const { report, crontabPaths, crontabChoices } = settings
  const changeTimes = new Map(
    settings.crontabs.map(({ file, read }) => [file, read instanceof Error ? undefined : read.changedAt]),
  )
  const shouldStop = createHangUpCheck(crontabPaths.length > 0, context.world.env)
  let reloading = Promise.resolve()
  const reread = async (): Promise<void> => {
    const node = await started.catch(() => undefined)
    if (node === undefined) return
    const began = performance.now()
    for (const path of crontabPaths) {
      try {
        const crontab = await readCrontab(context, path, crontabChoices)
        const isEdited = crontab.changedAt !== changeTimes.get(path)
        changeTimes.set(path, crontab.changedAt)
        await applyCrontab(context, node, crontab, settings, isEdited)
      } catch (error) {
        report.warn(`The tasks from ${path} were not updated: ${toCliFailure(error).message}`)
      }
    }
    report.printUnlessQuiet(`  crontabs reloaded in ${formatDuration(performance.now() - began)}`)
  }
  const onHangUp = (): void => {
    if (shouldStop()) end()
    else reloading = reloading.then(reread)
  }
  process.on('SIGHUP', onHangUp)
  return { stop: () => void process.off('SIGHUP', onHangUp) }
}

/**
 * SIGHUP means either that the terminal was closed or that the crontabs should be reloaded. Call this at startup. On
 * each SIGHUP, the returned function reports whether the node should stop.
 */
export function createHangUpCheck(
  hasCrontabs: boolean,
  env: Readonly<Record<string, string | undefined>>,
  hasTerminal = canOpenTerminal,
): () => boolean {
  // Never stop on SIGHUP under nohup(1). Node.js undoes nohup's signal setting, so detect nohup through `$_`, which
  // names the program that the shell launched.
  if (basename(env._ ?? '') === 'nohup') return () => false
  const hadTerminal = hasTerminal()
  return () => !hasCrontabs || (hadTerminal && !hasTerminal())
}

/** Returns true if this process has a controlling terminal, even if all its streams are redirected. */
function canOpenTerminal(): boolean {
  try {
    closeSync(openSync('/dev/tty', 'r'))
    return true
  } catch {
    return false
  }
}
