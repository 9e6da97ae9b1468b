/**
 * `carillon restore`: verifies a backup, lists the tasks that would run immediately, and imports the backup
 * (api/scheduling/imports.ts).
 *
 * A restore adds two rules to those of an import:
 * - Existing tasks stay unchanged, so a restore can be repeated. An import would replace them, or retry them if they
 *   are dead. Only a recurring task that was created again gets its pause, its skips and its run count back.
 * - Nothing runs until all tasks are restored. Otherwise a child task could finish before its parent exists.
 */

import { isCarillonError } from '../../errors.ts'
import { IMPORT_ROLE, RESTORE_HISTORY_ROLE } from '../../http/contract.ts'
import { printable } from '../../lib/text.ts'
import { toExportedTask } from '../../model/task/options/export.ts'
import type { AnyTaskOptions } from '../../model/task/options/options.ts'
import { requiredCount } from '../../model/task/schedule/when.ts'
import { PeriodPairing } from '../../model/task/schedule/when-periods.ts'
import { zoneOf } from '../../model/task/schedule/zone.ts'
import { FINAL_TASK_STATES, type TaskState } from '../../model/task/states.ts'
import type { TaskView } from '../../model/task/views.ts'
import type { PendingNotices } from '../../model/wire/backup.ts'
import type { CopiedRuns } from '../../model/wire/history.ts'
import { EXIT, pluralize } from '../arguments.ts'
import { warnIfFrozen } from '../commands/freeze.ts'
import { addCalendars } from '../commands/schedule.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { ProgressBar } from '../progress.ts'
import { type RemoteNode, scheduleAll } from '../remote.ts'
import { requireRole } from '../require-role.ts'
import { tableLines } from '../table.ts'
import { instantText, relativeText } from '../texts.ts'
import { abbreviateList, contentText, namesIfPermitted, warnIfIncomplete } from './backup.ts'
import { type Backup, type CalendarLine, openBackup, type TaskLine } from './backup-file.ts'
import {
  type BackupControl,
  isFromElsewhere,
  isPause,
  missingControls,
  restoreControls,
  subjectOf,
} from './controls.ts'
import { type FifoLine, fifoPlaceOf, fifoTasksOf } from './fifo-order.ts'
import { restoreHistory } from './restore-history.ts'

interface RestorePlan {
  readonly calendars: readonly CalendarLine[]
  /** The IDs of tasks to skip, because they already exist or have run here since the backup. */
  readonly known: ReadonlySet<string>
  /** The skipped tasks that are paused in the backup but active here, because they were rescheduled or resumed since. */
  readonly unpaused: readonly string[]
  /** The skipped recurring tasks that are paused in the backup, and that startup code has created again since. */
  readonly toPause: readonly string[]
  /** The recurring tasks that startup code has created again, with their current options and their backed-up state. */
  readonly toContinue: ReadonlyArray<TaskLine['task']>
  readonly controls: readonly BackupControl[]
  /** Pending messages, each with the id of its task. */
  readonly pendingNotices: ReadonlyArray<{ readonly inbox: PendingNotices; readonly of: string }>
  readonly hasHistory: boolean
  /** The number of tasks to restore, by state. */
  readonly states: Partial<Record<TaskState, number>>
  /** The tasks that would run immediately, most overdue first. */
  readonly atOnce: ReadonlyArray<{ readonly id: string; readonly name: string } & TaskLine['starts'][number]>
}

const START_REASONS: Readonly<Record<TaskLine['starts'][number]['why'], string>> = {
  running: 'was running',
  due: 'is due',
  retry: 'retry is due',
  wakes: 'sleep or wait is over',
  instant: 'missed an occurrence',
}
const TASKS_SHOWN_MAX = 20
const BATCH_TASKS_MAX = 500
const BATCH_LENGTH_MAX = 2_000_000
/**
 * A restore freezes the mesh (no runs start) for this long, and renews the freeze while it works. If the restore fails
 * or is killed, the mesh stays frozen for at most this long.
 */
const FREEZE_MS = 120_000
const FREEZE_RENEWAL_MS = 20_000
const SUBSCRIBE_TIMEOUT_MS = 10_000
const FREEZE_REASON = 'a backup is restored'

export async function restore(context: CommandContext, [path = '']: readonly string[]): Promise<number> {
  const { flags } = context
  const backup = await openBackup(context, path)
  const { summary } = backup
  const node = await findNode(context)
  const plan = await planRestore(backup, node, context.now)
  const { known, unpaused, states, atOnce } = plan
  const report = { backup: summary, known: [...known], unpaused, states, atOnce }
  await printPlan(context, backup, plan)
  warnIfIncomplete(context, summary)
  if (unpaused.length > 0)
    context.warn(
      `carillon: These tasks are paused in the backup, but already exist here and are not paused: ${abbreviateList(unpaused)}. Use \`carillon pause\` to pause them.`,
    )
  const isDry = flags.has('--dry-run')
  const hasHistory = plan.hasHistory && !flags.has('--without-history')
  if (!isDry) {
    await requireRole(node, IMPORT_ROLE, 'restoring tasks')
    if (hasHistory)
      await requireRole(
        node,
        RESTORE_HISTORY_ROLE,
        'restoring run history',
        '. Pass --without-history to restore only the tasks',
      )
  }
  if (isDry || (atOnce.length > 0 && !flags.has('--yes'))) {
    if (context.json) await context.printJson({ ...report, restored: null })
    if (isDry) return EXIT.done
    context.warn(
      'carillon: Nothing was restored because some tasks would run immediately. Pass --yes to allow this.',
    )
    return EXIT.failed
  }
  await addCalendars(context, node, plan.calendars)
  await restoreControls(node, plan.controls, context.now)
  for (const id of plan.toPause) await node.pause(id)
  const refused = await restoreTasks(context, node, backup, plan)
  const tasks = summary.tasks - new Set([...known, ...refused.map(({ id }) => id)]).size
  const omitted = hasHistory ? await restoreHistory(node, backup, tasks) : { runs: summary.runs }
  const restored = { tasks, runs: Math.max(0, summary.runs - omitted.runs) }
  if (context.json) await context.printJson({ ...report, restored, refused })
  await context.printUnlessJson(
    `restored ${pluralize(restored.tasks, 'task')} and ${pluralize(restored.runs, 'past run')}`,
  )
  for (const { id, message } of refused.slice(0, TASKS_SHOWN_MAX))
    context.warn(`carillon: Task ${id} was rejected: ${message}`)
  if (refused.length > TASKS_SHOWN_MAX)
    context.warn(
      `carillon: ${refused.length - TASKS_SHOWN_MAX} more tasks were rejected. Use --json to list them all.`,
    )
  if (omitted.reason !== undefined)
    context.warn(
      `carillon: Part of the run history was not restored. Fix the cause and repeat the restore. Cause: ${omitted.reason}`,
    )
  await warnOfMissingAlertsAndKeys(context, node, backup)
  return refused.length === 0 && omitted.reason === undefined ? EXIT.done : EXIT.failed
}

function isEmpty({ runs, counts, successes = [] }: CopiedRuns): boolean {
  return runs.length + counts.length + successes.length === 0
}

async function planRestore({ summary, lines }: Backup, node: RemoteNode, now: number): Promise<RestorePlan> {
  const existing = new Map<string, TaskState>()
  const status = await node.status()
  const backedUp = isFromElsewhere(summary.controls, status) ? summary.controls : undefined
  const recreated = new Map<string, TaskView>()
  for await (const task of node.tasks({ whole: true })) {
    const { id, state, schedule, createdAt } = task
    existing.set(id, state)
    if (
      backedUp !== undefined &&
      schedule.kind !== 'at' &&
      createdAt > summary.at &&
      !FINAL_TASK_STATES.includes(state)
    )
      recreated.set(id, task)
  }
  const controls = backedUp === undefined ? [] : missingControls(backedUp, status)
  const pauses = new Set(controls.filter(isPause).map(({ name, tenant = '' }) => `${name}/${tenant}`))
  const toPause: string[] = []
  const toContinue: Array<TaskLine['task']> = []
  // Read the runs after the tasks, so that a task that finishes in between appears in at least one list.
  const ran = new Set<string>()
  const since = Math.floor(summary.began ?? summary.at)
  for await (const { task, scheduledAt } of node.runs({ since, state: 'completed' }))
    ran.add(`${task} ${scheduledAt}`)
  const calendars: CalendarLine[] = []
  const known = new Set<string>()
  const unpaused: string[] = []
  const states: RestorePlan['states'] = {}
  const atOnce: Array<RestorePlan['atOnce'][number]> = []
  const pendingNotices: Array<RestorePlan['pendingNotices'][number]> = []
  const waiting = new Map<string, WaitingTask>()
  let hasHistory = false
  for await (const line of lines()) {
    if ('history' in line && !isEmpty(line.history)) hasHistory = true
    if ('calendar' in line) calendars.push(line)
    if ('inbox' in line) pendingNotices.push(line)
    if (!('task' in line)) continue
    const { id, name, tenant = '' } = line.task
    if (existing.has(id) || ran.has(`${id} ${line.instant}`)) {
      known.add(id)
      const [current, { record }] = [recreated.get(id), line.task]
      if (current !== undefined && record !== undefined)
        toContinue.push({ ...toExportedTask(current), id, record })
      const state = existing.get(id) ?? 'paused'
      if (line.state === 'paused' && state !== 'paused' && !FINAL_TASK_STATES.includes(state))
        (recreated.has(id) ? toPause : unpaused).push(id)
      continue
    }
    states[line.state] = (states[line.state] ?? 0) + 1
    if (pauses.has(`${name}/`) || pauses.has(`${name}/${tenant}`)) continue
    const start = line.starts.find(
      ({ why, at, until = now }) => why === 'running' || (at <= now && now <= until),
    )
    if (start !== undefined) atOnce.push({ id, name, why: start.why, at: start.at })
    else if (line.state === 'waiting' || (line.task.when !== undefined && line.state !== 'paused'))
      waiting.set(id, { name, when: line.task.when, tz: line.task.tz })
  }
  for (const { inbox, of: id } of pendingNotices) {
    const task = waiting.get(id)
    if (task === undefined || !wouldWake(inbox, task)) continue
    atOnce.push({ id, name: task.name, why: 'wakes', at: summary.at })
    waiting.delete(id)
  }
  return {
    hasHistory,
    pendingNotices,
    calendars,
    known,
    unpaused,
    toPause,
    toContinue,
    controls,
    states,
    atOnce: atOnce.sort((a, b) => a.at - b.at),
  }
}

type WaitingTask = Pick<AnyTaskOptions, 'name' | 'when' | 'tz'>

/** Returns true if the pending messages would wake the task. */
function wouldWake(inbox: PendingNotices, { when, tz = 'UTC' }: WaitingTask): boolean {
  if (inbox.notices?.some(({ kind }) => kind !== 'sweep')) return true
  if (when === undefined || inbox.when === undefined) return false
  const { completions } = inbox.when
  if (when.per === undefined) return completions.length >= requiredCount(when)
  return new PeriodPairing(completions, when.per, zoneOf(tz)).firstReady(requiredCount(when)) !== undefined
}

async function printPlan(context: CommandContext, { summary }: Backup, plan: RestorePlan): Promise<void> {
  const { now, zone, width } = context
  const { known, states, atOnce } = plan
  await context.printUnlessJson(
    `backup verified, created ${instantText(summary.at, now, zone)}: ${contentText(summary)}`,
  )
  const byState = Object.entries(states).map(([state, count]) => `${count} ${state}`)
  await context.printUnlessJson(`to restore: ${byState.join(', ') || 'no tasks'}`)
  if (known.size > 0)
    await context.printUnlessJson(
      `skipped: ${pluralize(known.size, 'task')} (already present or completed here)`,
    )
  const changes = [...plan.controls.map(subjectOf), ...plan.toPause.map(id => `the pause of task ${id}`)]
  if (changes.length > 0) await context.printUnlessJson(`also to restore: ${abbreviateList(changes)}`)
  if (atOnce.length === 0) return context.printUnlessJson('No tasks would run immediately.')
  await context.printUnlessJson(`${pluralize(atOnce.length, 'task')} would run immediately:`)
  const rows = atOnce
    .slice(0, TASKS_SHOWN_MAX)
    .map(({ id, name, why, at }) => [id, name, START_REASONS[why], relativeText(at, now)])
  const columns = [{ title: 'ID', yields: 1 }, { title: 'NAME' }, { title: 'REASON' }, { title: 'SINCE' }]
  await context.printUnlessJson(tableLines(columns, rows, width).join('\n'))
  if (atOnce.length <= TASKS_SHOWN_MAX) return
  const byName = [...Map.groupBy(atOnce, ({ name }) => name)].map(
    ([name, { length }]) => `${length} for ${name}`,
  )
  await context.printUnlessJson(
    `and ${atOnce.length - TASKS_SHOWN_MAX} more (use --json to list all). Totals by handler: ${printable(byName.join(', '))}`,
  )
}

/** Returns the tasks that the node rejected. */
async function restoreTasks(
  context: CommandContext,
  node: RemoteNode,
  { summary, lines }: Backup,
  { known, pendingNotices, toContinue }: RestorePlan,
): Promise<ReadonlyArray<{ readonly id: string; readonly message: string }>> {
  if (summary.tasks === known.size && pendingNotices.length + toContinue.length === 0) return []
  const freeze = await createRestoreFreeze(context, node)
  const bar = new ProgressBar(context, 'restoring', summary.tasks - known.size)
  const refused: Array<{ id: string; message: string }> = []
  let chunk: Array<{ readonly id: string; readonly task: object }> = []
  let [length, done] = [0, 0]
  const send = async (): Promise<void> => {
    await freeze.renew()
    const answers = await scheduleAll(
      node,
      chunk.map(({ task }) => task),
      true,
    )
    for (const [i, answer] of answers.entries())
      if ('error' in answer) refused.push({ id: chunk[i]?.id ?? '', message: answer.error.message })
    ;[chunk, length] = [[], 0]
    bar.show(done)
  }
  const add = async (id: string, task: object): Promise<void> => {
    length += JSON.stringify(task).length
    if (chunk.push({ id, task }) === BATCH_TASKS_MAX || length >= BATCH_LENGTH_MAX) await send()
  }
  const addTask = (task: TaskLine['task']): Promise<void> => {
    done++
    return add(task.id, task)
  }
  /**
   * The tasks to restore last: those that restart a child task or have `when` dependencies. They act on other tasks as
   * soon as they exist, even in a frozen mesh.
   */
  const dependents: Array<TaskLine['task']> = []
  const ordered: FifoLine[] = []
  try {
    for (const task of toContinue) await add(task.id, task)
    for await (const line of lines()) {
      if ('piece' in line && !known.has(line.of)) await add(line.of, line.piece)
      if (!('task' in line) || known.has(line.task.id)) continue
      const { task } = line
      const place = fifoPlaceOf(task)
      if (line.isRestart === true || task.when !== undefined) dependents.push(task)
      else if (place !== undefined) ordered.push({ ...place, length: JSON.stringify(task).length })
      else await addTask(task)
    }
    for await (const task of fifoTasksOf(lines, ordered)) await addTask(task)
    if (chunk.length > 0) await send()
    for (const task of dependents) await addTask(task)
    if (chunk.length > 0) await send()
    // Existing tasks get their messages too, because an earlier restore may have failed before this point.
    for (const { inbox, of: id } of pendingNotices) {
      await freeze.renew()
      await restoreInbox(node, id, inbox)
    }
    for (const { id } of dependents) {
      await freeze.renew()
      await waitUntilSubscribed(context, node, id)
    }
  } finally {
    bar.end()
  }
  await freeze.end()
  return refused
}

async function restoreInbox(node: RemoteNode, id: string, inbox: PendingNotices): Promise<void> {
  try {
    await node.restoreInbox(id, inbox)
  } catch (error) {
    if (!isCarillonError(error, 'NOT_FOUND') && !isCarillonError(error, 'CONFLICT')) throw error
    // If the task no longer exists, its messages are obsolete and the error is harmless.
    if ((await node.task(id)) !== null) throw error
  }
}

/**
 * Waits until a task has subscribed to its `when` dependencies. The mesh must stay frozen until then, or the task could
 * miss the completion of a dependency.
 */
async function waitUntilSubscribed(context: CommandContext, node: RemoteNode, id: string): Promise<void> {
  const until = context.now + SUBSCRIBE_TIMEOUT_MS
  while ((await node.task(id))?.isUntold === true) {
    if (context.now >= until)
      return context.warn(
        `carillon: Task ${id} may not notice when its dependencies (\`when\`) complete, because the nodes responsible for them are unreachable.`,
      )
    await context.world.sleep(20)
  }
}

/** Keeps the mesh frozen during the restore. A freeze that the user started is neither extended nor ended. */
async function createRestoreFreeze(
  context: CommandContext,
  node: RemoteNode,
): Promise<{ renew(): Promise<void>; end(): Promise<void> }> {
  let ownExpiry: number | undefined
  let checkedAt = Number.NEGATIVE_INFINITY
  return {
    async renew() {
      if (context.now - checkedAt < FREEZE_RENEWAL_MS) return
      checkedAt = context.now
      const { freeze } = await node.frozen()
      // A freeze with the restore's own reason may be left over from an earlier restore, so it can be replaced.
      if (freeze !== null && freeze.why !== FREEZE_REASON) return
      if (freeze !== null && ownExpiry !== undefined && freeze.until !== ownExpiry) return
      ownExpiry = (await node.freeze({ for: FREEZE_MS, why: FREEZE_REASON, wait: false })).until
    },
    async end() {
      const { freeze } = await node.frozen()
      if (freeze?.until !== ownExpiry) return warnIfFrozen(context, freeze === null ? {} : { freeze })
      if (ownExpiry !== undefined) await node.thaw()
    },
  }
}

async function warnOfMissingAlertsAndKeys(
  context: CommandContext,
  node: RemoteNode,
  { summary }: Backup,
): Promise<void> {
  for (const [what, names, listed, command] of [
    ['alerts', summary.alerts, node.alerts, 'alert set'],
    ['access keys', summary.keys, node.keys, 'keys add'],
  ] as const) {
    const existing = names.length === 0 ? [] : await namesIfPermitted(listed.list())
    const missing = names.filter(name => !existing.includes(name))
    if (missing.length > 0)
      context.warn(
        `carillon: Backups do not include ${what}, and these are missing here: ${missing.join(', ')}. Recreate them with \`carillon ${command}\`.`,
      )
  }
}
