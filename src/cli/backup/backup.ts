/**
 * `carillon backup`: writes a consistent snapshot of all tasks (engine/requests/backup/backup-cut.ts), plus calendars, queue
 * pauses, limit changes and run history. Finished tasks are included while they are retained.
 */

import { decodePosition } from '../../engine/store/history/history-format.ts'
import { type ErrorCode, isCarillonError } from '../../errors.ts'
import { fromBase64 } from '../../lib/bytes.ts'
import { paginate } from '../../model/task/options/run-filter.ts'
import type { StatusView } from '../../model/task/views.ts'
import type { BackupSnapshotSet } from '../../model/wire/backup.ts'
import type { CopiedRuns } from '../../model/wire/history.ts'
import { EXIT, pluralize, usageError } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import type { RemoteNode } from '../remote.ts'
import { type BackupLine, type BackupSummary, writeBackup } from './backup-file.ts'
import { controlsOf } from './controls.ts'
import { linesOfSnapshot } from './task-lines.ts'

type AddBackupLine = (line: BackupLine) => Promise<void>

/** The target length of a run history line, in characters. A restore sends each line as one request. */
const HISTORY_LINE_TARGET_LENGTH = 1_000_000
const SUCCESSES_PER_LINE = 2000
const LISTED_NAMES_MAX = 5
/**
 * The maximum number of backup attempts. A retry is needed when a node fails or restarts, because it loses its
 * snapshot.
 */
const BACKUP_ATTEMPTS_MAX = 4
/** The errors of a process that stops. Another process may soon respond at its address, for example in a deploy. */
const STOPPED_CODES: readonly ErrorCode[] = ['UNREACHABLE', 'CLOSED', 'ENGINE_STOPPED']
const RESTART_PAUSE_MS = 5000

export async function backup(context: CommandContext, [path = '']: readonly string[]): Promise<number> {
  if (path === '-' && context.json)
    throw usageError('--json cannot be used when the backup is written to stdout. Pass a file path.')
  const node = await findNode(context)
  const summary = await writeWithRetries(context, node, path)
  warnIfIncomplete(context, summary)
  if (context.json) await context.printJson({ file: path, ...summary })
  else if (path !== '-') await context.print(`${path} contains ${contentText(summary)}`)
  return EXIT.done
}

async function writeWithRetries(
  context: CommandContext,
  node: RemoteNode,
  path: string,
): Promise<BackupSummary> {
  let hasResponded = false
  for (let attempt = 1; ; attempt++) {
    let snapshotId: string | undefined
    let canRetry = attempt < BACKUP_ATTEMPTS_MAX
    try {
      const before = await node.status()
      hasResponded = true
      const cut = await node.openBackup()
      snapshotId = cut.id
      if (canRetry && !mayBeMissingWrites(before) && unacknowledgedFollowUpHandlers(cut).length > 0) continue
      // A backup to stdout cannot be retried from here on, because the lines of the failed attempt would remain in the
      // output.
      if (path === '-') canRetry = false
      return await writeBackup(
        context,
        path,
        add => writeBackupContent(context, node, add, before, cut),
        cut.key,
      )
    } catch (error) {
      const hasStopped = hasResponded && STOPPED_CODES.some(code => isCarillonError(error, code))
      if (!canRetry || !(hasStopped || isCarillonError(error, 'NOT_OWNER'))) throw error
      if (hasStopped) await context.world.sleep(RESTART_PAUSE_MS)
    } finally {
      // A snapshot that can't be discarded now expires by itself.
      if (snapshotId !== undefined) await node.closeBackup(snapshotId).catch(() => undefined)
    }
  }
}

function unacknowledgedFollowUpHandlers(cut: BackupSnapshotSet): string[] {
  return [...new Set(cut.snapshots.flatMap(({ inDoubt }) => inDoubt))]
}

async function writeBackupContent(
  context: CommandContext,
  node: RemoteNode,
  add: AddBackupLine,
  before: StatusView,
  cut: BackupSnapshotSet,
): Promise<BackupSummary> {
  const hasHistory = !context.flags.has('--without-history')
  const after = await node.status()
  const isUnsure = [before, after].some(mayBeMissingWrites) || cut.snapshots.some(each => each.isUnsure)
  let [tasks, runs] = [0, 0]
  for await (const line of linesOfSnapshot(node, cut)) {
    if ('history' in line && !hasHistory) continue
    if ('history' in line) runs += line.history.runs.length
    if ('task' in line) tasks++
    await add(line)
  }
  const at = context.now
  // Calendars are read after the tasks, so they include every calendar that a task names.
  const calendars = await node.calendars.list()
  for (const { name, tz, dates, hours } of calendars) await add({ calendar: name, tz, dates, hours })
  if (hasHistory) runs += await addHistory(node, add, cut)
  const [alerts, keys] = await Promise.all([
    namesIfPermitted(node.alerts.list()),
    namesIfPermitted(node.keys.list()),
  ])
  return {
    began: before.now,
    at,
    tasks,
    calendars: calendars.length,
    runs,
    alerts,
    keys,
    controls: controlsOf(after, cut.rates),
    isConsistent: true,
    inDoubt: unacknowledgedFollowUpHandlers(cut),
    isUnsure,
    torn: [],
    chains: [],
  }
}

export function contentText({
  tasks,
  calendars,
  runs,
}: Pick<BackupSummary, 'tasks' | 'calendars' | 'runs'>): string {
  return `${pluralize(tasks, 'task')}, ${pluralize(calendars, 'calendar')} and ${pluralize(runs, 'past run')}`
}

export function warnIfIncomplete(context: CommandContext, summary: BackupSummary): void {
  const { torn, chains = [], inDoubt = [], isUnsure, isConsistent } = summary
  const advice = 'Run `carillon freeze` before a backup to get a consistent snapshot.'
  if (isUnsure === true)
    context.warn(
      'carillon: The backup may be missing tasks, because too few nodes were reachable when it was made, or because calls that clients had stored in the database could not be executed.',
    )
  if (isConsistent === false)
    context.warn(
      'carillon: The backup is not a consistent snapshot, because a node ran an older version of Carillon. It does not record which `when` dependencies had completed. Unless the mesh was frozen, follow-ups and child tasks may be missing or duplicated. Upgrade all nodes and make a new backup.',
    )
  if (inDoubt.length > 0)
    context.warn(
      `carillon: Some tasks created by run.schedule() were still being sent to another node when the backup was made (${abbreviateList(inDoubt)}). They are in the backup, but may already have run. Make a new backup once all nodes are reachable.`,
    )
  if (torn.length > 0)
    context.warn(
      `carillon: The backup is missing child tasks that started or finished while it was being made. After a restore, ${pluralize(torn.length, 'task')} would wait for them forever (${abbreviateList(torn)}). ${advice}`,
    )
  if (chains.length > 0)
    context.warn(
      `carillon: Handlers created follow-up tasks faster than the backup could read them (${abbreviateList(chains)}). These tasks may be missing or duplicated in the backup. ${advice}`,
    )
}

export function abbreviateList(names: readonly string[]): string {
  return `${names.slice(0, LISTED_NAMES_MAX).join(', ')}${names.length > LISTED_NAMES_MAX ? ', ...' : ''}`
}

function mayBeMissingWrites({ mesh }: StatusView): boolean {
  return (mesh?.ranges.belowQuorum ?? 0) + (mesh?.ranges.unsure ?? 0) > 0
}

/**
 * Adds the run history and returns the number of runs. Runs that finished after the snapshot are omitted, because the
 * backup still lists them as pending.
 */
async function addHistory(node: RemoteNode, add: AddBackupLine, cut: BackupSnapshotSet): Promise<number> {
  const cutAt = new Map(cut.snapshots.flatMap(({ ranges, at }) => ranges.map(range => [range, at] as const)))
  const isBeforeCut = ([, place]: CopiedRuns['runs'][number]): boolean => {
    const { range, endedAt } = decodePosition(fromBase64(place))
    return Math.floor(endedAt) <= (cutAt.get(range) ?? endedAt)
  }
  const addPart = (part: Partial<CopiedRuns>): Promise<void> =>
    add({ history: { runs: [], starts: {}, counts: [], ...part, after: null } })
  let count = 0
  for await (const page of paginate(after => node.copyHistory(after))) {
    const { starts, counts, successes = [] } = page
    const runs = page.runs.filter(isBeforeCut)
    // Run counts are stored per hour and hash range. Put all counts of an hour on one line, so that a restore into a
    // mesh with fewer ranges can add them up.
    for (const hour of Map.groupBy(counts, ([hour]) => hour).values()) await addPart({ counts: hour })
    for (let from = 0; from < successes.length; from += SUCCESSES_PER_LINE)
      await addPart({ successes: successes.slice(from, from + SUCCESSES_PER_LINE) })
    let [from, length] = [0, 0]
    for (const [i, [, place, value, notes]] of runs.entries()) {
      length += place.length + value.length + notes.length
      if (length < HISTORY_LINE_TARGET_LENGTH && i < runs.length - 1) continue
      await addPart({ runs: runs.slice(from, i + 1), starts })
      ;[from, length] = [i + 1, 0]
    }
    count += runs.length
  }
  return count
}

/** Returns no names if listing is forbidden, so that a read-only access key can still make a backup. */
export async function namesIfPermitted(
  listed: Promise<ReadonlyArray<{ readonly name: string }>>,
): Promise<string[]> {
  try {
    return (await listed).map(({ name }) => name)
  } catch (error) {
    if (isCarillonError(error, 'FORBIDDEN')) return []
    throw error
  }
}
