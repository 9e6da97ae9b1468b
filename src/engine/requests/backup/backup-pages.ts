/** Turns the records of a snapshot into pages of a backup. Hidden tasks are left out, except for staged follow-ups and `when` completions. */

import { ByteReader, toBase64, utf8Of } from '../../../lib/bytes.ts'
import { Definition } from '../../../model/task/definition.ts'
import { TaskRecord } from '../../../model/task/record.ts'
import { isHidden } from '../../../model/task/record-kind.ts'
import { isDependencySchedule } from '../../../model/task/schedule/when.ts'
import { type StagedItem, stagedBytes, stagedItems } from '../../../model/task/staged.ts'
import {
  type ChildNotice,
  isCancelNotice,
  isChunkDeletionNotice,
  isInheritanceNotice,
  isOutcomeInquiry,
  noticeTargetOf,
} from '../../../model/task/steps/notices.ts'
import { isScheduleNotice, scheduledTaskOf } from '../../../model/task/steps/schedule-notice.ts'
import { START_PREFIX_BYTES } from '../../../model/task/versions.ts'
import type { TaskView } from '../../../model/task/views.ts'
import type { BackupPage, BackupReadRequest, BackupTask, Notice } from '../../../model/wire/backup.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import type { TaskCalendarRules } from '../../runs/schedules/schedule-exceptions.ts'
import { taskView } from '../../runs/views.ts'
import { decodeMarker, isPairable } from '../../runs/when/markers.ts'
import { copyRunSummary } from '../../store/history/ended-run.ts'
import {
  classOf,
  encodeHistoryValues,
  encodePosition,
  historyPositionOf,
  isFailure,
} from '../../store/history/history-format.ts'
import type { Snapshot } from '../../store/snapshots.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { HistoryQueries } from '../queries/history.ts'
import { cursorOf, LAST_ID, parseTaskCursor, withNextRuns } from '../queries/queries.ts'
import { estimateResponseBytes, listedView } from '../queries/task-lists.ts'
import { chunksOfEarlierRuns, stepsToBackUp } from './backup-steps.ts'

export interface PageParts {
  readonly store: TaskStore<LiveRun>
  readonly clock: Pick<Clock, 'monotonic'>
  readonly history: HistoryQueries
  readonly exceptions: TaskCalendarRules
}

/** A page ends at the first of these limits. */
const PAGE_LIMITS = { records: 500, bytes: 4 * 1024 * 1024, ms: 1000 }
/** The longest retention that the run history supports. */
const LAST_RUN_KEEP_MS = Number.POSITIVE_INFINITY

export async function readBackupPage(
  parts: PageParts,
  snapshot: Snapshot<LiveRun>,
  ranges: readonly number[],
  { after, piece }: BackupReadRequest,
): Promise<BackupPage> {
  const { store, clock } = parts
  if (piece !== undefined) {
    const record = await snapshot.get(store.rangeOf(piece), piece)
    const tasks =
      record !== undefined && record.definition.kind === 'chunk'
        ? [{ view: taskView(record, undefined) }]
        : []
    return { tasks, notices: [], completions: [], lastRuns: [], after: null }
  }
  const from = after === undefined ? { range: 0, id: '' } : parseTaskCursor(after)
  snapshot.releaseRangesBelow(from.range)
  const until = clock.monotonic() + PAGE_LIMITS.ms
  const records: LiveRecord[] = []
  let bytes = 0
  for (const range of ranges.filter(range => range >= from.range + Number(from.id === LAST_ID))) {
    for await (const record of snapshot.records(
      range,
      range === from.range ? from.id : '',
      PAGE_LIMITS.records,
    )) {
      bytes += estimateResponseBytes(record, true)
      const isFull = records.push(record) >= PAGE_LIMITS.records || bytes >= PAGE_LIMITS.bytes
      if (isFull && stagedFollowUps(records).every(({ isComplete }) => isComplete))
        return pageOf(parts, records, cursorOf(record))
    }
    if (clock.monotonic() >= until) return pageOf(parts, records, cursorOf({ range, id: LAST_ID }))
  }
  return pageOf(parts, records, null)
}

async function pageOf(
  parts: PageParts,
  records: readonly LiveRecord[],
  after: string | null,
): Promise<BackupPage> {
  const visible = records.filter(({ id }) => !isHidden(id))
  const tasks = records.filter(({ definition }) => definition.kind === 'task')
  const listed = await withNextRuns(
    parts.exceptions,
    await Promise.all(tasks.map(async record => ({ view: await viewOf(parts, record), times: record }))),
  )
  return {
    tasks: [
      ...listed.map(({ view, times }) => taskOf(times, view)),
      ...stagedFollowUps(records)
        .filter(({ isComplete }) => isComplete)
        .map(item => stagedTaskOf(parts, item)),
      ...records
        .filter(({ definition }) => isScheduleNotice(definition))
        .map(record => uncreatedTaskOf(parts, record.definition, record)),
    ],
    notices: visible
      .filter(
        ({ definition }) =>
          definition.kind === 'notice' && !isInheritanceNotice(definition) && !isOutcomeInquiry(definition),
      )
      .map(record => ({ to: noticeTargetOf(record.id), notice: noticeOf(record) })),
    completions: records
      .filter(({ definition }) => definition.kind === 'marker')
      .map(decodeMarker)
      .filter(isPairable)
      .map(({ to, from, at, scheduledAt, periods, stamp: [life] }) => ({
        to,
        from,
        at,
        scheduledAt,
        periods,
        life,
      })),
    lastRuns: (await Promise.all(tasks.map(record => missingLastRun(parts, record)))).flat(),
    after,
  }
}

async function viewOf({ store }: PageParts, record: LiveRecord): Promise<TaskView> {
  const view = listedView(store, record, true)
  const chunks = await chunksOfEarlierRuns(store, record)
  return chunks.length === 0 ? view : { ...view, pieces: [...(view.pieces ?? []), ...chunks] }
}

/**
 * Returns the at-most-once and exactly-once follow-up tasks that at-least-once runs have scheduled, and that are still
 * waiting for their Raft commit.
 */
function stagedFollowUps(records: readonly LiveRecord[]): StagedItem<LiveRecord>[] {
  return stagedItems(
    records.filter(({ definition }) => definition.kind === 'staged'),
    'follow-up',
  )
}

function stagedTaskOf(parts: PageParts, item: StagedItem<LiveRecord>): BackupTask {
  const bytes = stagedBytes(item)
  return uncreatedTaskOf(
    parts,
    new Definition(new ByteReader(bytes), bytes.length),
    item.parts[0] as LiveRecord,
  )
}

function uncreatedTaskOf({ store }: PageParts, stored: Definition, { range, hlc }: LiveRecord): BackupTask {
  const definition = isScheduleNotice(stored) ? scheduledTaskOf(stored) : stored
  const record = new TaskRecord<LiveRun>(
    definition.id,
    range,
    Math.floor(definition.madeAt),
    true,
    definition,
  )
  Object.assign(record, { hlc, outbox: true })
  // Omit the internal record of a recurring task. Its first occurrence is not computed yet, and the restore computes it
  // when the record is absent. A follow-up with an `id` or a `key` has none either, so it is restored as a call.
  return taskOf(record, listedView(store, record, !definition.recurring && definition === stored))
}

function taskOf({ outbox, definition, life, firstLife }: LiveRecord, view: TaskView): BackupTask {
  return {
    view,
    ...(outbox && { isUndelivered: true }),
    ...(definition.extras?.again !== undefined && { isRestart: true }),
    ...(isDependencySchedule(view.schedule) && { lifeMin: firstLife ? 0 : life }),
  }
}

function noticeOf({ definition }: LiveRecord): Notice {
  if (isCancelNotice(definition)) return { kind: 'cancel' }
  const content = JSON.parse(utf8Of(definition.payload)) as ChildNotice
  return { kind: isChunkDeletionNotice(definition) ? 'sweep' : 'child', at: definition.at, content }
}

/** The task's last run as an entry of the run history, unless the history has it or the task's `keep` option excludes it. */
async function missingLastRun(
  { store, history }: PageParts,
  record: LiveRecord,
): Promise<BackupPage['lastRuns']> {
  const { id, definition, kept, fired, lastAt } = record
  const instant = kept.at(-1)
  if (instant === undefined || definition.policy.keep !== undefined) return []
  if ((await history.entriesOf(id, 1, instant)).length > 0) return []
  return (await store.endedAt([{ id, instant }])).map(last => {
    const run = Object.assign(copyRunSummary(last.run), { body: last.run.body, steps: stepsToBackUp(last) })
    const ended = { ...last, run, recurring: false, task: { definition, fired, lastAt, earlier: [] } }
    const { value } = encodeHistoryValues({ ended, start: new Uint8Array(START_PREFIX_BYTES) })
    return [
      classOf(LAST_RUN_KEEP_MS, isFailure(run.state)),
      toBase64(encodePosition(historyPositionOf(ended))),
      toBase64(value),
      '',
    ]
  })
}
