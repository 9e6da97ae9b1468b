/**
 * Reads the tasks that this member keeps because other replicas have lost them, for `carillon export --retained`. The
 * active records of the mismatched ranges come first, and then the archive. A range copy moves records in the same
 * direction, so it cannot hide a record from the export.
 */

import type { TaskView } from '../../../model/task/views.ts'
import type { BackupPage, BackupReadRequest } from '../../../model/wire/backup.ts'
import { type LiveRecord, LiveRun } from '../../runs/live-run.ts'
import { taskView } from '../../runs/views.ts'
import { ARCHIVE_KEYS, archiveKey } from '../../store/keys.ts'
import { readEntries } from '../../store/pages.ts'
import { decodeFromReplica } from '../../store/record-codec.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { cursorOf, LAST_ID, parseTaskCursor } from '../queries/queries.ts'
import { listedView } from '../queries/task-lists.ts'

interface RecordPage {
  readonly records: readonly LiveRecord[]
  readonly after: string | null
}

/** A page of the largest payloads must fit in one response. */
const PAGE_SIZE = 8
/** The prefix of a cursor within the archive. */
const ARCHIVE_CURSOR = 'archive/'

export async function readRetainedTasks(
  store: TaskStore<LiveRun>,
  mismatchedRanges: readonly number[],
  { after, piece }: BackupReadRequest,
): Promise<BackupPage> {
  if (piece !== undefined) return toBackupPage(await readChunk(store, piece), null)
  const page = after?.startsWith(ARCHIVE_CURSOR)
    ? await readArchive(store, after.slice(ARCHIVE_CURSOR.length), PAGE_SIZE)
    : await readRanges(store, mismatchedRanges, after)
  const tasks = page.records.filter(({ definition, gone }) => !gone && definition.kind === 'task')
  return toBackupPage(
    tasks.map(record => listedView(store, record, true)),
    page.after,
  )
}

async function readRanges(
  store: TaskStore<LiveRun>,
  ranges: readonly number[],
  after: string | undefined,
): Promise<RecordPage> {
  const from = after === undefined ? { range: -1, id: LAST_ID } : parseTaskCursor(after)
  const range = Math.min(...ranges.filter(each => each >= from.range + Number(from.id === LAST_ID)))
  if (!Number.isFinite(range)) return { records: [], after: ARCHIVE_CURSOR }
  const { heads, isLast } = await store.mesh.pageOf(
    range,
    range === from.range ? from.id : undefined,
    PAGE_SIZE,
  )
  return {
    records: heads.flatMap(({ id }) => store.stored(range, id) ?? []),
    after: cursorOf({ range, id: isLast ? LAST_ID : (heads.at(-1)?.id ?? LAST_ID) }),
  }
}

/** Reads the archived records whose names follow `after`. A name consists of the task's ID, a slash and a digest. */
async function readArchive(store: TaskStore<LiveRun>, after: string, limit: number): Promise<RecordPage> {
  const { entries, isLast } = await readEntries(
    store.shared,
    archiveKey(`${after}\0`),
    ARCHIVE_KEYS.lt,
    limit,
  )
  const makeRun = (record: LiveRecord, instant: number, manual: boolean): LiveRun =>
    new LiveRun(record, instant, manual)
  const records: LiveRecord[] = []
  let name = after
  for (const [key, value] of entries) {
    name = Buffer.from(key).toString('utf8', ARCHIVE_KEYS.gte.length)
    const range = store.rangeOf(name.slice(0, name.lastIndexOf('/')))
    records.push(decodeFromReplica(value, range, makeRun, store.actors))
  }
  return { records, after: isLast ? null : ARCHIVE_CURSOR + name }
}

async function readChunk(store: TaskStore<LiveRun>, id: string): Promise<TaskView[]> {
  const record = (await store.load([id]))[0] ?? (await readArchive(store, `${id}/`, 1)).records[0]
  return record?.id === id && record.definition.kind === 'chunk' ? [taskView(record, undefined)] : []
}

function toBackupPage(views: readonly TaskView[], after: string | null): BackupPage {
  return { tasks: views.map(view => ({ view })), notices: [], completions: [], lastRuns: [], after }
}
