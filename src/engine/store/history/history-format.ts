/**
 * The storage format of the run history (run-history.ts). An entry can outlive its task by days, so it includes the
 * task's definition. It includes the payload only up to a size limit.
 *
 * All keys start with `h`. `<class>` is a retention class, and `<start>` is the prefix of a process's start ID.
 *
 * - `h r <class> <end> <range> <instant> <id>`: the run. Keys sort newest first, so pages are read sequentially.
 * - `h r 0 <end> <range> <instant> <id>`: the same run with its large result, which the run's own entry omits.
 * - `h t <range> <id> 0 <end> <instant>`: the run's class. This is the index by task, newest first.
 * - `h n <instant> <range> <id> 0 <start>`: the attempt notes that one process wrote (attempt-notes.ts).
 * - `h c <hour> <range>`: hourly counts by handler (run-counts.ts).
 * - `h i <minute modulo 120>`: the counts of one of the latest minutes, by range (minute-counts.ts).
 * - `h b <start>`: the node of that process.
 * - `h l <range> <id>`: the last success of a recurring task (last-successes.ts).
 * - `h v`, `h s`: the ownership history (ownership-history.ts).
 * - `h w`: copied ranges whose history has not been fetched yet (history-transfer.ts).
 * - `h g <page>`: the generations of finished tasks in copied ranges (finished-generations.ts).
 * - `h m`: the size of each class, and the last journal blob that was counted.
 * - `h m n`: the size of the attempt notes (history-size.ts).
 *
 * A run's value is: u8 format, 4 bytes `<start>` of the process that wrote the outcome, and lenBytes of a finished run
 * (ended-run.ts), which has its own checksum.
 */

import {
  ByteReader,
  ByteWriter,
  CorruptBytes,
  readSortableF64,
  writeSortableF64,
} from '../../../lib/bytes.ts'
import { hashedSuffixStart } from '../../../lib/id-generator.ts'
import type { RunState } from '../../../model/task/states.ts'
import { START_PREFIX_BYTES } from '../../../model/task/versions.ts'
import type { StoreEntry } from '../pages.ts'
import { copyRunSummary, decodeEndedRun, type EndedRun, writeEndedRun } from './ended-run.ts'

const HISTORY_PREFIX = 0x68
const RUN_PREFIX = 0x72
const BY_TASK_PREFIX = 0x74
const NOTES_PREFIX = 0x6e
const COUNTS_PREFIX = 0x63
const MINUTE_PREFIX = 0x69
const START_ID_PREFIX = 0x62
const META_PREFIX = 0x6d

const FORMAT = 1
/** An entry from a backup can include all steps of a failed run. */
const ENTRY_BYTES_MAX = 64 * 1024 * 1024
/** A larger result is stored apart from its run, in LARGE_RESULT_CLASS. */
const HISTORY_RESULT_BYTES_MAX = 4096

/** A run's sort position in the history: newest first, then by range, occurrence and task ID. */
export interface HistoryPosition {
  readonly endedAt: number
  readonly range: number
  readonly instant: number
  readonly id: string
}

export interface HistoryRun {
  readonly ended: EndedRun
  /** The start ID prefix of the process that wrote the outcome. It identifies the node and its attempt notes. */
  readonly start: Uint8Array
  /**
   * For a run from a backup, the generation that its recurring task had after the restore. SUPERSEDED once a later task
   * with the same ID has finished. The field follows the run in the stored value, where older versions ignore it.
   */
  readonly restoredInto?: number | undefined
  /** The retention class, as encoded by `classOf`. */
  readonly kind: number
  readonly value: Uint8Array
}

/** No task has this generation (superseded-runs.ts). */
export const SUPERSEDED = -1

type HistoryValue = Pick<HistoryRun, 'ended' | 'start' | 'restoredInto'>

/** Whether the state counts as a failure. Failures are retained longest. */
export function isFailure(state: RunState): boolean {
  return state === 'failed' || state === 'unknown' || state === 'missed'
}

/** Whether several tasks can have this ID in turn. */
export function isReusableId(id: string): boolean {
  return hashedSuffixStart(id) === 0
}

const HOUR_MS = 3_600_000
const FAILURE_CLASS_FLAG = 0x8000
const RETENTION_HOURS_MAX = 0x7fff

/**
 * Encodes a retention class: the retention time in whole hours, plus a failure flag. Runs of one class are deleted
 * together.
 */
export function classOf(keepMs: number, failure: boolean): number {
  const hours = Math.min(RETENTION_HOURS_MAX, Math.max(1, Math.ceil(keepMs / HOUR_MS)))
  return failure ? FAILURE_CLASS_FLAG | hours : hours
}

/** How long every result is retained, even if it is large or its run is not in the sample. */
export const RESULT_RETENTION_MS = HOUR_MS
/**
 * The class of large results. Its entries are not runs: they have no key in the index by task, and no list shows them.
 * Lists therefore stay small, and a run outlives its large result.
 */
export const LARGE_RESULT_CLASS = 0

export function isRun({ kind }: Pick<UnflushedRun, 'kind'>): boolean {
  return kind !== LARGE_RESULT_CLASS
}

export function retentionMsOf(kind: number): number {
  return kind === LARGE_RESULT_CLASS ? RESULT_RETENTION_MS : (kind & RETENTION_HOURS_MAX) * HOUR_MS
}

export function isFailureClass(kind: number): boolean {
  return (kind & FAILURE_CLASS_FLAG) !== 0
}

export function encodeHistoryRun({ ended, start, restoredInto }: HistoryValue): Uint8Array {
  writeEndedRun(runWriter, ended, false)
  entryWriter.reset()
  entryWriter.u8(FORMAT)
  entryWriter.bytes(start)
  entryWriter.lenBytes(runWriter.view())
  if (restoredInto !== undefined) entryWriter.f64(restoredInto)
  return entryWriter.take()
}

const [runWriter, entryWriter] = [new ByteWriter(), new ByteWriter()]

/** Decodes the stored value of a run history entry. Throws CorruptBytes. */
export function decodeHistoryRun(bytes: Uint8Array, range: number): HistoryValue {
  const reader = new ByteReader(bytes)
  const format = reader.u8()
  if (format !== FORMAT)
    throw new CorruptBytes(`unsupported run history format ${format} (expected ${FORMAT})`)
  const start = reader.bytes(START_PREFIX_BYTES)
  const ended = decodeEndedRun(reader.lenBytes(ENTRY_BYTES_MAX), range)
  return { start, ended, restoredInto: reader.position < bytes.length ? reader.f64() : undefined }
}

/** Encodes a run for its own class. If the result is large, `whole` is the value for LARGE_RESULT_CLASS. */
export function encodeHistoryValues(entry: HistoryValue): { value: Uint8Array; whole?: Uint8Array } {
  const { ended } = entry
  const whole = encodeHistoryRun(entry)
  if (ended.run.state !== 'completed' || ended.run.body.length <= HISTORY_RESULT_BYTES_MAX)
    return { value: whole }
  const run = Object.assign(copyRunSummary(ended.run), { steps: ended.run.steps })
  const withoutResult = { ...ended, run, isResultOmitted: true }
  return { value: encodeHistoryRun({ ...entry, ended: withoutResult }), whole }
}

export function historyPositionOf({ range, taskId, run }: EndedRun): HistoryPosition {
  return { endedAt: run.endedAt, range, instant: run.instant, id: taskId }
}

/** A history entry that has not been flushed to the index yet. */
export interface UnflushedRun {
  readonly kind: number
  /** The run's encoded sort position in the history. */
  readonly place: Uint8Array
  readonly value: Uint8Array
  readonly runsMax: number | undefined
  /** The generation of the run's task. */
  readonly life: number
}

// --- keys

/** Encodes a position as sortable bytes. In a run's key, these bytes follow the class. */
export function encodePosition({ endedAt, range, instant, id }: HistoryPosition): Uint8Array {
  const key = new Uint8Array(18 + id.length)
  writeSortableF64(key, 0, -endedAt)
  key[8] = range >> 8
  key[9] = range & 255
  writeSortableF64(key, 10, instant)
  putAscii(key, 18, id)
  return key
}

/** Decodes a run's sort position from the bytes that `encodePosition` produced. Throws CorruptBytes. */
export function decodePosition(bytes: Uint8Array, at = 0): HistoryPosition {
  if (bytes.length < at + 19) throw new CorruptBytes('truncated run history cursor')
  const endedAt = 0 - readSortableF64(bytes, at)
  const range = ((bytes[at + 8] as number) << 8) | (bytes[at + 9] as number)
  return { endedAt, range, instant: readSortableF64(bytes, at + 10), id: readAscii(bytes, at + 18) }
}

export const HISTORY_KEY_PREFIX_BYTES = 4

export function historyKey(kind: number, place: Uint8Array): Uint8Array {
  const key = new Uint8Array(HISTORY_KEY_PREFIX_BYTES + place.length)
  key.set([HISTORY_PREFIX, RUN_PREFIX, kind >> 8, kind & 255])
  key.set(place, HISTORY_KEY_PREFIX_BYTES)
  return key
}

/** The key range of a class's runs that ended at or before `at` (epoch ms). */
export function historyKeysOlderThan(
  kind: number,
  at = Number.POSITIVE_INFINITY,
): { gte: Uint8Array; lt: Uint8Array } {
  const gte = new Uint8Array(HISTORY_KEY_PREFIX_BYTES + 8)
  gte.set([HISTORY_PREFIX, RUN_PREFIX, kind >> 8, kind & 255])
  writeSortableF64(gte, HISTORY_KEY_PREFIX_BYTES, -at)
  return { gte, lt: classEndKey(kind) }
}

export function classEndKey(kind: number): Uint8Array {
  return kind === 0xffff
    ? Uint8Array.of(HISTORY_PREFIX, RUN_PREFIX + 1)
    : Uint8Array.of(HISTORY_PREFIX, RUN_PREFIX, (kind + 1) >> 8, (kind + 1) & 255)
}

/** Whether the encoded position belongs to this task ID. This is much faster than decoding the position. */
export function isPositionOfTask(place: Uint8Array, id: string): boolean {
  if (place.length !== 18 + id.length) return false
  for (let i = id.length - 1; i >= 0; i--) if (place[18 + i] !== id.charCodeAt(i)) return false
  return true
}

export function historyTaskKey({ endedAt, range, instant, id }: HistoryPosition): Uint8Array {
  const key = new Uint8Array(21 + id.length)
  const at = writeTaskKeyPrefix(key, range, id)
  writeSortableF64(key, at, -endedAt)
  writeSortableF64(key, at + 8, instant)
  return key
}

/** The key range of one task's runs. */
export function historyKeysOfTask(range: number, id: string): { gte: Uint8Array; lt: Uint8Array } {
  const gte = new Uint8Array(5 + id.length)
  writeTaskKeyPrefix(gte, range, id)
  const lt = gte.slice()
  lt[lt.length - 1] = 1
  return { gte, lt }
}

export const HISTORY_TASK_KEY_PREFIX: readonly number[] = [HISTORY_PREFIX, BY_TASK_PREFIX]

/** Returns the start of the key range of the task that a key made by `historyTaskKey` belongs to. */
export function taskOfHistoryTaskKey(key: Uint8Array): Uint8Array {
  return key.subarray(0, -16)
}

/** Returns the class and the key of the run that an entry of the index by task refers to. */
export function historyKeyOfTaskEntry([key, value]: StoreEntry): { kind: number; key: Uint8Array } {
  const kind = ((value[0] as number) << 8) | (value[1] as number)
  return { kind, key: historyKey(kind, encodePosition(positionOfTaskKey(key))) }
}

/** Decodes the position from a key made by `historyTaskKey`. Throws CorruptBytes. */
export function positionOfTaskKey(key: Uint8Array): HistoryPosition {
  const end = key.length - 17
  if (end < 5 || key[end] !== 0) throw new CorruptBytes('malformed run history key')
  const range = ((key[2] as number) << 8) | (key[3] as number)
  return {
    endedAt: 0 - readSortableF64(key, end + 1),
    range,
    instant: readSortableF64(key, end + 9),
    id: readAscii(key.subarray(0, end), 4),
  }
}

export function notesKey(place: Omit<HistoryPosition, 'endedAt'>, start: Uint8Array): Uint8Array {
  const key = notesKeyPrefix(place, START_PREFIX_BYTES)
  key.set(start.subarray(0, START_PREFIX_BYTES), key.length - START_PREFIX_BYTES)
  return key
}

/** The key prefix of one run's notes, followed by `more` unused bytes. */
function notesKeyPrefix({ range, instant, id }: Omit<HistoryPosition, 'endedAt'>, more: number): Uint8Array {
  const key = new Uint8Array(13 + id.length + more)
  key[0] = HISTORY_PREFIX
  key[1] = NOTES_PREFIX
  writeSortableF64(key, 2, instant)
  key[10] = range >> 8
  key[11] = range & 255
  putAscii(key, 12, id)
  return key
}

export function isNotesKey(key: Uint8Array): boolean {
  return key[0] === HISTORY_PREFIX && key[1] === NOTES_PREFIX && key.length > 13 + START_PREFIX_BYTES
}

/** The key range of one run's notes. */
export function notesKeysOfRun(place: Omit<HistoryPosition, 'endedAt'>): { gte: Uint8Array; lt: Uint8Array } {
  const gte = notesKeyPrefix(place, 0)
  const lt = gte.slice()
  lt[lt.length - 1] = 1
  return { gte, lt }
}

/** The key range of the notes of runs that were due before `instant`. */
export function notesKeysBefore(instant: number): { gte: Uint8Array; lt: Uint8Array } {
  const lt = new Uint8Array(10)
  lt.set([HISTORY_PREFIX, NOTES_PREFIX])
  writeSortableF64(lt, 2, instant)
  return { gte: Uint8Array.of(HISTORY_PREFIX, NOTES_PREFIX), lt }
}

/** Converts a timestamp to whole hours since 1970. */
export function hourOf(at: number): number {
  return Math.floor(at / HOUR_MS)
}

export function countsKey(hour: number, range: number): Uint8Array {
  const key = new Uint8Array(12)
  key.set([HISTORY_PREFIX, COUNTS_PREFIX])
  writeSortableF64(key, 2, hour)
  key[10] = range >> 8
  key[11] = range & 255
  return key
}

export function minuteKey(slot: number): Uint8Array {
  return Uint8Array.of(HISTORY_PREFIX, MINUTE_PREFIX, slot)
}

/** The key range of the counts from hour `from` (inclusive) to hour `to` (exclusive). */
export function countKeysBetween(from: number, to: number): { gte: Uint8Array; lt: Uint8Array } {
  return { gte: countsKey(from, 0).subarray(0, 10), lt: countsKey(to, 0).subarray(0, 10) }
}

/** Extracts the hour and the range from the key of an hourly run count. Throws CorruptBytes. */
export function decodeCountsKey(key: Uint8Array): { hour: number; range: number } {
  return { hour: readSortableF64(key, 2), range: ((key[10] as number) << 8) | (key[11] as number) }
}

/** The key range that maps start IDs to nodes. */
export const START_ID_KEY_RANGE = {
  gte: Uint8Array.of(HISTORY_PREFIX, START_ID_PREFIX),
  lt: Uint8Array.of(HISTORY_PREFIX, START_ID_PREFIX + 1),
}

export function startIdKey(start: Uint8Array): Uint8Array {
  return Uint8Array.of(HISTORY_PREFIX, START_ID_PREFIX, ...start.subarray(0, START_PREFIX_BYTES))
}

export const HISTORY_RUN_KEYS = { gte: classEndKey(LARGE_RESULT_CLASS), lt: classEndKey(0xffff) }
export const HISTORY_META_KEY = Uint8Array.of(HISTORY_PREFIX, META_PREFIX)
export const NOTES_SIZE_KEY = Uint8Array.of(HISTORY_PREFIX, META_PREFIX, NOTES_PREFIX)
export const NOTES_KEYS = notesKeysBefore(Number.POSITIVE_INFINITY)
export const FINISHED_GENERATIONS_KEY = Uint8Array.of(HISTORY_PREFIX, 0x67)
export const UNFETCHED_RANGES_KEY = Uint8Array.of(HISTORY_PREFIX, 0x77)

function writeTaskKeyPrefix(key: Uint8Array, range: number, id: string): number {
  key.set([HISTORY_PREFIX, BY_TASK_PREFIX, range >> 8, range & 255])
  putAscii(key, 4, id)
  return 5 + id.length
}

function putAscii(key: Uint8Array, at: number, text: string): void {
  for (let i = 0; i < text.length; i++) key[at + i] = text.charCodeAt(i)
}

function readAscii(bytes: Uint8Array, from: number): string {
  let text = ''
  for (let i = from; i < bytes.length; i++) text += String.fromCharCode(bytes[i] as number)
  return text
}
