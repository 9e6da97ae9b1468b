/**
 * `carillon backup`: an export of all tasks, also of those that have ended and are still kept, with calendars and past runs. Each task is one
 * record, read by its owner in one turn. The mesh goes on meanwhile, so two tasks may be of different moments.
 *
 * The hazard: a task ends before it is read, and its follow-up lands in a range that has been read, so the backup has neither. A second round
 * picks those up. A chain whose links live shorter than a round can slip through both: the backup names it.
 */

import { isCarillonError } from '../../errors.ts'
import { followUpHead } from '../../task/derived-ids.ts'
import { isNotice } from '../../task/notices.ts'
import { pages } from '../../task/options/run-filter.ts'
import type { RunView, StatusView, TaskView } from '../../task/views.ts'
import type { CopiedRuns } from '../../wire/history.ts'
import { counted, EXIT, wrongUse } from '../arguments.ts'
import { withPieces } from '../commands/export.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import type { RemoteNode } from '../remote.ts'
import { type BackupLine, type BackupSummary, type TaskLine, writeBackup } from './backup-file.ts'

type Add = (line: BackupLine) => Promise<void>

/** Of one line of past runs, in characters: a restore sends it as one request. */
const LINE_LENGTH = 1_000_000
const SUCCESSES_AT_ONCE = 2000
const NAMED_MAX = 5
/** Runs that are due later are not expected to end during a backup, and take none of its memory. */
const SOON_MS = 3_600_000
/** The id of a task that a run leaves behind: the head of the run, and a number (task/derived-ids.ts). */
const FOLLOW_UP = /^(.+)\/(?:clean-up\.)?\d+$/

export async function backup(context: CommandContext, [path = '']: readonly string[]): Promise<number> {
  if (path === '-' && context.json)
    throw wrongUse('--json is given, and the backup goes to stdout: name a file')
  const node = await findNode(context)
  const summary = await writeBackup(context, path, async add => {
    const before = await node.status()
    const tasks = await addTasks(node, add, before.now)
    const at = context.now
    const isUnsure = [before, await node.status()].some(mayLack)
    const chains = await chainsSince(node, before.now)
    // After the tasks: one that was made meanwhile may name a new calendar.
    const calendars = await node.calendars.list()
    for (const { name, tz, dates, hours } of calendars) await add({ calendar: name, tz, dates, hours })
    const runs = context.flags.has('--without-history') ? 0 : await addHistory(node, add)
    const [alerts, keys] = await Promise.all([namesOf(node.alerts.list()), namesOf(node.keys.list())])
    return {
      began: before.now,
      at,
      ...tasks,
      chains,
      isUnsure,
      calendars: calendars.length,
      runs,
      alerts,
      keys,
    }
  })
  warnOfGaps(context, summary)
  if (context.json) await context.data({ file: path, ...summary })
  else if (path !== '-') await context.say(`${path} has ${contentText(summary)}`)
  return EXIT.done
}

export function contentText({
  tasks,
  calendars,
  runs,
}: Pick<BackupSummary, 'tasks' | 'calendars' | 'runs'>): string {
  return `${counted(tasks, 'task')}, ${counted(calendars, 'calendar')} and ${counted(runs, 'past run')}`
}

export function warnOfGaps(context: CommandContext, { torn, chains = [], isUnsure }: BackupSummary): void {
  const advice = 'A backup under `carillon freeze` has all tasks of one moment'
  if (isUnsure === true)
    context.warn(
      'carillon: the backup was made while too few nodes were up to know all that the mesh has acknowledged: it has what those knew, and may lack tasks',
    )
  if (torn.length > 0)
    context.warn(
      `carillon: child tasks began or ended while the backup was made, and are not in it: once restored, ${counted(torn.length, 'task')} would wait for them in vain (${firstOf(torn)}). ${advice}`,
    )
  if (chains.length > 0)
    context.warn(
      `carillon: follow-ups made follow-ups faster than the backup was read (${firstOf(chains)}): such a chain may be missing from it, or be in it twice. ${advice}`,
    )
}

export function firstOf(names: readonly string[]): string {
  return `${names.slice(0, NAMED_MAX).join(', ')}${names.length > NAMED_MAX ? ', ...' : ''}`
}

function mayLack({ mesh }: StatusView): boolean {
  return (mesh?.ranges.belowQuorum ?? 0) + (mesh?.ranges.unsure ?? 0) > 0
}

async function addTasks(
  node: RemoteNode,
  add: Add,
  now: number,
): Promise<Pick<BackupSummary, 'tasks' | 'torn'>> {
  let tasks = 0
  /** Only ids that the library has made for another task have a slash. */
  const derived = new Set<string>()
  const parents = new Map<string, readonly string[]>()
  /** Heads of runs that make their follow-ups once they are restored. One that was there as well could run twice. */
  const ahead = new Set<string>()
  const addAll = async (isWanted: (id: string) => boolean): Promise<void> => {
    for await (const task of node.tasks({ whole: true })) {
      // A notice is on its way for a moment, and can't be scheduled.
      if (isNotice(task) || !isWanted(task.id)) continue
      // An older one is of an earlier life of that task.
      if (task.createdAt >= Math.floor(now) && ahead.has(FOLLOW_UP.exec(task.id)?.[1] ?? '')) continue
      for (const run of runsAhead(task, now + SOON_MS)) ahead.add(followUpHead(run))
      for await (const line of withPieces(node, task))
        await add(line.id === task.id ? lineOf(task, { ...line, id: task.id }) : { piece: line, of: task.id })
      tasks++
      if (task.id.includes('/')) derived.add(task.id)
      const awaited = task.open.flatMap(({ steps = [] }) => steps.flatMap(step => step.tasks?.open ?? []))
      if (awaited.length > 0) parents.set(task.id, awaited)
    }
  }
  await addAll(() => true)
  // No other child: its parent, as the backup has it, is yet to begin it.
  const children = new Set([...parents.values()].flat())
  await addAll(id => !derived.has(id) && (FOLLOW_UP.test(id) || children.has(id)))
  const torn = [...parents].filter(([, awaited]) => !awaited.every(id => derived.has(id)))
  return { tasks, torn: torn.map(([id]) => id) }
}

/** A step that is done has made its follow-ups, and does not make them again. */
function runsAhead({ id, open, nextAt }: TaskView, until: number): string[] {
  const begun = open.flatMap(run => (run.steps === undefined ? run.id : []))
  return nextAt !== null && nextAt <= until ? [...begun, `${id}@${nextAt}`] : begun
}

/** The handlers of follow-ups that have completed since then, as have the follow-ups that made them. */
async function chainsSince(node: RemoteNode, since: number): Promise<string[]> {
  const links = new Map<string, { readonly name: string; readonly maker: string }>()
  for await (const { id, task, name } of node.runs({ since: Math.floor(since), state: 'completed' })) {
    const maker = FOLLOW_UP.exec(task)?.[1]
    if (maker !== undefined) links.set(followUpHead(id), { name, maker })
  }
  return [...new Set([...links.values()].flatMap(({ name, maker }) => (links.has(maker) ? name : [])))]
}

function lineOf({ state, schedule, nextAt, open, policy }: TaskView, task: TaskLine['task']): TaskLine {
  const { kind, afterMs } = policy.misfire
  const why = schedule.kind === 'at' ? 'due' : 'instant'
  const next: TaskLine['starts'] =
    nextAt === null ? [] : [{ why, at: nextAt, until: kind === 'skip' ? nextAt + afterMs : undefined }]
  return {
    ...{ task, state },
    instant: schedule.kind === 'at' ? (nextAt ?? open[0]?.scheduledAt) : undefined,
    starts: state === 'paused' ? [] : [...open.flatMap(startOf), ...next],
  }
}

function startOf({ state, scheduledAt, startedAt, retryAt, wakeAt }: RunView): TaskLine['starts'] {
  if (state === 'running') return [{ why: 'running', at: startedAt ?? scheduledAt }]
  if (state === 'retrying') return [{ why: 'retry', at: retryAt ?? scheduledAt }]
  if (state !== 'waiting') return [{ why: 'due', at: scheduledAt }]
  return typeof wakeAt === 'number' ? [{ why: 'wakes', at: wakeAt }] : []
}

/** Returns the number of runs. */
async function addHistory(node: RemoteNode, add: Add): Promise<number> {
  const addPart = (part: Partial<CopiedRuns>): Promise<void> =>
    add({ history: { runs: [], starts: {}, counts: [], ...part, after: null } })
  let count = 0
  for await (const { runs, starts, counts, successes = [] } of pages(after => node.copyHistory(after))) {
    // All ranges of an hour stay together: a mesh with fewer ranges adds them up.
    for (const hour of Map.groupBy(counts, ([hour]) => hour).values()) await addPart({ counts: hour })
    for (let from = 0; from < successes.length; from += SUCCESSES_AT_ONCE)
      await addPart({ successes: successes.slice(from, from + SUCCESSES_AT_ONCE) })
    let [from, length] = [0, 0]
    for (const [i, [, place, value, notes]] of runs.entries()) {
      length += place.length + value.length + notes.length
      if (length < LINE_LENGTH && i < runs.length - 1) continue
      await addPart({ runs: runs.slice(from, i + 1), starts })
      ;[from, length] = [i + 1, 0]
    }
    count += runs.length
  }
  return count
}

/** A key that may only read can make a backup, too. */
export async function namesOf(listed: Promise<ReadonlyArray<{ readonly name: string }>>): Promise<string[]> {
  try {
    return (await listed).map(({ name }) => name)
  } catch (error) {
    if (isCarillonError(error, 'FORBIDDEN')) return []
    throw error
  }
}
