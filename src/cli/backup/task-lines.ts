/** Reads the tasks of a mesh, with their pending messages, as lines of a backup. */

import { isFollowUpId } from '../../model/task/ids/derived-ids.ts'
import { paginate } from '../../model/task/options/run-filter.ts'
import { dependencyIdsOf, isDependencySchedule } from '../../model/task/schedule/when.ts'
import {
  type Completion,
  PeriodPairing,
  REMEMBERED_PERIODS_MAX,
} from '../../model/task/schedule/when-periods.ts'
import { zoneOf } from '../../model/task/schedule/zone.ts'
import type { RunView, TaskView } from '../../model/task/views.ts'
import type { BackupPage, BackupSnapshotSet, BackupTask } from '../../model/wire/backup.ts'
import { exportWithChunks } from '../commands/export.ts'
import type { RemoteNode } from '../remote.ts'
import type { BackupLine, TaskLine } from './backup-file.ts'

/** A restore sends each line of last runs as one request, so the lines must stay small. */
const LAST_RUNS_PER_LINE = 10

export async function* linesOfSnapshot(node: RemoteNode, cut: BackupSnapshotSet): AsyncGenerator<BackupLine> {
  const delivered = new Set<string>()
  const undelivered = new Map<string, BackupTask>()
  const waiting: BackupTask[] = []
  const notices: Array<BackupPage['notices'][number]> = []
  const completions: Array<BackupPage['completions'][number]> = []
  for (const { node: owner } of cut.snapshots) {
    const readChunk = async (piece: string): Promise<TaskView | null> =>
      (await node.readBackup(cut.id, { node: owner, piece })).tasks[0]?.view ?? null
    for await (const page of paginate(after => node.readBackup(cut.id, { node: owner, after }))) {
      for (const task of page.tasks) {
        const { id } = task.view
        if (task.isUndelivered === true) {
          undelivered.set(id, task)
          continue
        }
        if (isFollowUpId(id)) delivered.add(id)
        if (task.lifeMin !== undefined) waiting.push(task)
        yield* linesOfTask({ task: readChunk }, task)
      }
      notices.push(...page.notices)
      completions.push(...page.completions)
      for (let from = 0; from < page.lastRuns.length; from += LAST_RUNS_PER_LINE) {
        const runs = page.lastRuns.slice(from, from + LAST_RUNS_PER_LINE)
        yield { history: { runs, starts: {}, counts: [], after: null } }
      }
    }
  }
  // Add the follow-up tasks that were still waiting to be sent to their owner node. Skip those that the owner already
  // has, which happens when a retried attempt creates the same follow-up again.
  for (const [id, task] of undelivered) if (!delivered.has(id)) yield* linesOfTask(node, task)
  for (const { to, notice } of notices) yield { inbox: { notices: [notice] }, of: to }
  const byTask = Map.groupBy(completions, ({ to }) => to)
  for (const task of waiting) yield* completionLines(task, byTask.get(task.view.id) ?? [])
}

/**
 * Returns the backup line that records which of a task's `when` dependencies have completed. Like the engine, it
 * retains only the latest completion of each dependency, in each period.
 */
function completionLines({ view, lifeMin = 0 }: BackupTask, all: BackupPage['completions']): BackupLine[] {
  const { id, createdAt, lastAt, schedule } = view
  const newestFirst = all.filter(({ life }) => life >= lifeMin).sort((a, b) => b.at - a.at)
  const ids = dependencyIdsOf(schedule) ?? []
  const completions: Completion[] = []
  if (isDependencySchedule(schedule) && schedule.when.per !== undefined) {
    const { pending, finished } = new PeriodPairing(
      newestFirst,
      schedule.when.per,
      zoneOf(schedule.tz ?? 'UTC'),
    )
    if (finished.size > 0)
      completions.push({ from: id, at: createdAt, periods: [...finished].slice(0, REMEMBERED_PERIODS_MAX) })
    for (const { from, at, scheduledAt } of [...pending.values()].flat())
      completions.push({ from, at, scheduledAt })
  } else {
    const latest = ids.flatMap(awaited => newestFirst.find(({ from }) => from === awaited) ?? [])
    for (const { from, at } of latest) completions.push({ from, at })
  }
  return completions.length === 0 ? [] : [{ inbox: { when: { createdAt, lastAt, completions } }, of: id }]
}

async function* linesOfTask(
  pieces: Pick<RemoteNode, 'task'>,
  { view, isRestart }: BackupTask,
): AsyncGenerator<BackupLine> {
  const { id, record } = view
  // An import preserves a generated ID only if the line looks exported, which means that it has a `record` or a
  // `paused` field. Add `paused` if there is no record.
  const fields = { id, ...(record === undefined && { paused: view.state === 'paused' }) }
  for await (const line of exportWithChunks(pieces, view))
    yield line.id === id
      ? { ...toTaskLine(view, { ...line, ...fields }), isRestart }
      : { piece: line, of: id }
}

function toTaskLine({ state, schedule, nextAt, open, policy }: TaskView, task: TaskLine['task']): TaskLine {
  const { kind, afterMs } = policy.misfire
  const why = schedule.kind === 'at' ? 'due' : 'instant'
  const next: TaskLine['starts'] =
    nextAt === null ? [] : [{ why, at: nextAt, until: kind === 'skip' ? nextAt + afterMs : undefined }]
  return {
    task,
    state,
    instant: schedule.kind === 'at' ? (nextAt ?? open[0]?.scheduledAt) : undefined,
    starts: state === 'paused' ? [] : [...open.flatMap(pendingStartsOf), ...next],
  }
}

function pendingStartsOf({ state, scheduledAt, startedAt, retryAt, wakeAt }: RunView): TaskLine['starts'] {
  if (state === 'running') return [{ why: 'running', at: startedAt ?? scheduledAt }]
  if (state === 'retrying') return [{ why: 'retry', at: retryAt ?? scheduledAt }]
  if (state !== 'waiting') return [{ why: 'due', at: scheduledAt }]
  return typeof wakeAt === 'number' ? [{ why: 'wakes', at: wakeAt }] : []
}
