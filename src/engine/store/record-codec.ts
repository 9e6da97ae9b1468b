/**
 * Encodes the complete state of a task record as one index value, under t/. Fields with default values are omitted,
 * which matters with millions of waiting tasks. Actors are encoded as indexes into this store's actor table.
 *
 * Layout: u8 format, u32 crc32 of what follows, varuint flags, f64 life, varuint rev, f64 hlc, varuint actor, dots
 * (varuint count, varuint actor, varuint n), [varuint n of the definition's change, if its actor has written since],
 * [pause version], [cancel version], [schedule position], [version of the schedule position], [`closed` of other
 * versions: varuint count, version, f64], [runs, each followed by its dot: varuint n, and varuint actor if n > 0],
 * [action log and times of retained runs], [expiry], and then the definition.
 */

import { ByteReader, ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { crc32 } from '../../lib/checksum.ts'
import { isLogTime, logFromTimes, logToTimes } from '../../model/task/actions/codec.ts'
import { readRuns, readTimes, writeRunState, writeTimes } from '../../model/task/change.ts'
import { Definition, withoutPayload } from '../../model/task/definition.ts'
import { hasEnded } from '../../model/task/merge.ts'
import {
  BEFORE_ALL_TIMES,
  type ClosedWatermark,
  NEVER,
  NO_WATERMARKS,
  Run,
  TaskRecord,
} from '../../model/task/record.ts'
import {
  type ActorCodec,
  type Actors,
  CHANGE_AUTHOR,
  type Dot,
  LOCAL_ACTOR_CODEC,
  readVersion,
  SUPERSEDED_FIRST_VERSION,
  writeVersion,
} from '../../model/task/versions.ts'
import type { RecordHead } from '../../protocols/replication/replica-host.ts'
import { RETAINED_PAYLOAD_BYTES_MAX } from './history/ended-run.ts'
import { mayBeTrimmed } from './record-dots.ts'

const FORMAT = 1
const FIRST_GENERATION = 1
const PAUSED = 2
const CANCELLED = 4
const HAS_SCHEDULE_POSITION = 8
const HAS_RUNS = 16
const HAS_RETAINED_RUNS = 32
const HAS_EXPIRY = 64
const HAS_PAUSE_VERSION = 128
const HAS_CANCEL_VERSION = 256
const HAS_POSITION_VERSION = 512
const HAS_CLOSED_WATERMARKS = 1024
const IS_ENDED = 2048
const HAS_DEFINITION_CHANGE_NUMBER = 4096
const FLAGS_END = 8192

const DOTS_MAX = 100_000
const RETAINED_RUNS_MAX = 100_000
const CLOSED_WATERMARKS_MAX = 100_000
const NO_RETAINED_RUNS: readonly number[] = []

/**
 * Encodes a record into a new array, using `out` as scratch space. `actors` writes table indexes for the local index,
 * or start IDs for other replicas. `isCopy` omits the fields that are local to this store.
 */
export function encodeSnapshot<R extends Run>(
  out: ByteWriter,
  record: TaskRecord<R>,
  actors: ActorCodec = LOCAL_ACTOR_CODEC,
  isCopy = false,
): Uint8Array {
  // Each store decides for itself which finished runs it retains, and for how long.
  const retained = isCopy ? NO_RETAINED_RUNS : record.kept
  const { actions } = record
  const kept = actions === undefined ? retained : logToTimes(actions, record.definition).concat(retained)
  const expiresAt = isCopy ? NEVER : record.expiresAt
  const times =
    record.definition.recurring ||
    record.fired > 0 ||
    record.next !== record.definition.at ||
    record.lastAt !== BEFORE_ALL_TIMES ||
    record.closed !== BEFORE_ALL_TIMES
  out.reset()
  out.u8(FORMAT)
  out.u32le(0)
  const { dots, pausedVersion, cancelVersion, timesVersion, closedBefore } = record
  const hasWrittenSince = record.definedN !== lastChangeOf(dots, record.actor)
  out.varuint(
    (record.firstLife ? FIRST_GENERATION : 0) |
      (record.paused ? PAUSED : 0) |
      (record.cancelled ? CANCELLED : 0) |
      (times ? HAS_SCHEDULE_POSITION : 0) |
      (record.runs.length > 0 ? HAS_RUNS : 0) |
      (kept.length > 0 ? HAS_RETAINED_RUNS : 0) |
      (expiresAt === NEVER ? 0 : HAS_EXPIRY) |
      (pausedVersion === undefined ? 0 : HAS_PAUSE_VERSION) |
      (cancelVersion === undefined ? 0 : HAS_CANCEL_VERSION) |
      (timesVersion === undefined ? 0 : HAS_POSITION_VERSION) |
      (closedBefore.length > 0 ? HAS_CLOSED_WATERMARKS : 0) |
      (record.ended ? IS_ENDED : 0) |
      (hasWrittenSince ? HAS_DEFINITION_CHANGE_NUMBER : 0),
  )
  out.f64(record.life)
  out.varuint(record.rev)
  out.f64(record.hlc)
  actors.write(out, record.actor)
  out.varuint(dots.length)
  for (const dot of dots) {
    actors.write(out, dot.actor)
    out.varuint(dot.n)
  }
  if (hasWrittenSince) out.varuint(record.definedN)
  if (pausedVersion !== undefined) writeVersion(out, pausedVersion, actors)
  if (cancelVersion !== undefined) writeVersion(out, cancelVersion, actors)
  if (times) writeTimes(out, record)
  if (timesVersion !== undefined) writeVersion(out, timesVersion, actors)
  if (closedBefore.length > 0) {
    out.varuint(closedBefore.length)
    for (const { version, closed } of closedBefore) {
      writeVersion(out, version, actors)
      out.f64(closed)
    }
  }
  if (record.runs.length > 0) {
    out.varuint(record.runs.length)
    for (const run of record.runs) {
      writeRunState(out, run, actors)
      out.varuint(run.n)
      if (run.n > 0) actors.write(out, run.actor)
    }
  }
  if (kept.length > 0) {
    out.varuint(kept.length)
    for (const instant of kept) out.f64(instant)
  }
  if (expiresAt !== NEVER) out.f64(expiresAt)
  const { source, start, end } = record.definition
  if (onlyReservesId(record)) out.bytes(withoutPayload(record.definition))
  else out.slice(source, start, end)
  out.patchU32(1, crc32(out.view().subarray(5)))
  return out.take()
}

/** An ended task from the inbox keeps its record (record-retention.ts), but must free its space in a full database. */
function onlyReservesId({ cancelled, definition, runs }: TaskRecord): boolean {
  if (!definition.isFromInbox || runs.some(({ steps }) => steps !== undefined)) return false
  if (cancelled) return runs.every(({ attempt }) => attempt === 0)
  const isLarge = definition.end - definition.payloadStart > RETAINED_PAYLOAD_BYTES_MAX
  return isLarge && runs.length > 0 && runs.every(({ state }) => state === 'completed')
}

/** Throws CorruptBytes for anything that encodeSnapshot did not write. */
export function decodeSnapshot<R extends Run>(
  bytes: Uint8Array,
  range: number,
  makeRun: (record: TaskRecord<R>, instant: number, manual: boolean) => R,
  actors: ActorCodec = LOCAL_ACTOR_CODEC,
): TaskRecord<R> {
  const reader = new ByteReader(bytes)
  const format = reader.u8()
  if (format !== FORMAT) throw new CorruptBytes(`unsupported record format ${format} (expected ${FORMAT})`)
  const sum = reader.u32le()
  if (sum !== crc32(bytes.subarray(5))) throw new CorruptBytes('the record does not match its checksum')
  const flags = reader.varuint()
  if (flags >= FLAGS_END) throw new CorruptBytes(`a task record has the unknown flags ${flags}`)
  const life = reader.f64()
  const rev = reader.varuint()
  const hlc = reader.f64()
  const actor = actors.read(reader)
  const dots = readDots(reader, actors)
  const definedN = (flags & HAS_DEFINITION_CHANGE_NUMBER) === 0 ? lastChangeOf(dots, actor) : reader.varuint()
  const pausedVersion = (flags & HAS_PAUSE_VERSION) === 0 ? undefined : readVersion(reader, actors)
  const cancelVersion = (flags & HAS_CANCEL_VERSION) === 0 ? undefined : readVersion(reader, actors)
  const times = (flags & HAS_SCHEDULE_POSITION) === 0 ? undefined : readTimes(reader)
  const timesVersion = (flags & HAS_POSITION_VERSION) === 0 ? undefined : readVersion(reader, actors)
  const closedBefore =
    (flags & HAS_CLOSED_WATERMARKS) === 0 ? undefined : readClosedWatermarks(reader, actors)
  // Skip the runs for now. Building them requires the record, which requires the definition at the end.
  const runsAt = reader.position
  if ((flags & HAS_RUNS) !== 0)
    readRuns(
      reader,
      (instant, manual) => new Run(instant, manual),
      actors,
      run => readDot(reader, run, actors),
    )
  const kept = (flags & HAS_RETAINED_RUNS) === 0 ? [] : readRetainedTimes(reader)
  const expiresAt = (flags & HAS_EXPIRY) === 0 ? NEVER : reader.f64()
  const definition = new Definition(reader, bytes.length)
  const record = new TaskRecord<R>(definition.id, range, life, (flags & FIRST_GENERATION) !== 0, definition)
  record.rev = rev
  record.hlc = hlc
  record.actor = actor
  record.definedN = definedN
  record.dots = dots
  record.paused = (flags & PAUSED) !== 0
  record.cancelled = (flags & CANCELLED) !== 0
  record.pausedVersion = pausedVersion
  record.cancelVersion = cancelVersion
  record.timesVersion = timesVersion
  if (closedBefore !== undefined) record.closedBefore = closedBefore
  record.ended = (flags & IS_ENDED) !== 0
  record.kept = kept
  if (kept.length > 0 && isLogTime(kept[0] as number)) {
    record.actions = logFromTimes(kept.filter(isLogTime))
    record.kept = kept.filter(time => !isLogTime(time))
  }
  record.expiresAt = expiresAt
  if (times !== undefined) Object.assign(record, times)
  if ((flags & HAS_RUNS) !== 0) {
    reader.position = runsAt
    record.runs = readRuns(
      reader,
      (instant, manual) => makeRun(record, instant, manual),
      actors,
      run => readDot(reader, run, actors),
    )
  }
  return record
}

function lastChangeOf(dots: readonly Dot[], actor: number): number {
  return dots.find(dot => dot.actor === actor)?.n ?? 0
}

function readDots(reader: ByteReader, actors: ActorCodec): Dot[] {
  const count = reader.varuint()
  if (count > DOTS_MAX)
    throw new CorruptBytes(`a task record lists ${count} change IDs (the limit is ${DOTS_MAX})`)
  const dots: Dot[] = []
  for (let i = 0; i < count; i++) dots.push({ actor: actors.read(reader), n: reader.varuint() })
  return dots
}

function readDot(reader: ByteReader, run: Run, actors: ActorCodec): void {
  run.n = reader.varuint()
  if (run.n > 0) run.actor = actors.read(reader)
}

function readClosedWatermarks(reader: ByteReader, actors: ActorCodec): ClosedWatermark[] {
  const count = reader.varuint()
  if (count > CLOSED_WATERMARKS_MAX)
    throw new CorruptBytes(
      `a task record lists ${count} earlier schedule versions (the limit is ${CLOSED_WATERMARKS_MAX})`,
    )
  const list: ClosedWatermark[] = []
  for (let i = 0; i < count; i++) {
    const version = readVersion(reader, actors)
    const closed = reader.f64()
    if (Number.isNaN(closed)) throw new CorruptBytes('a timestamp is not a number')
    list.push({ version, closed })
  }
  return list
}

function readRetainedTimes(reader: ByteReader): number[] {
  const count = reader.varuint()
  if (count > RETAINED_RUNS_MAX)
    throw new CorruptBytes(`a task record lists ${count} retained runs (the limit is ${RETAINED_RUNS_MAX})`)
  const kept: number[] = []
  for (let i = 0; i < count; i++) kept.push(reader.f64())
  return kept
}

// --- Records for other replicas. They identify actors by start ID, and omit the local retention fields.

const out = new ByteWriter(4096)

export function encodeForReplica(record: TaskRecord, actors: Actors): Uint8Array {
  return encodeSnapshot(out, record, actors, true)
}

/** Decodes a record from another replica, and adds unknown actors to the actor table. Throws CorruptBytes. */
export function decodeFromReplica<R extends Run>(
  bytes: Uint8Array,
  range: number,
  makeRun: (record: TaskRecord<R>, instant: number, manual: boolean) => R,
  actors: Actors,
): TaskRecord<R> {
  const record = decodeSnapshot(bytes, range, makeRun, actors.learning)
  record.kept = []
  record.expiresAt = NEVER
  return record
}

/** Omits actors, because they are meaningless outside their mesh. */
const NO_ACTORS: ActorCodec = { write: () => undefined, read: () => CHANGE_AUTHOR }

/**
 * Encodes a record for import into an unrelated store. Replication metadata is removed, so every replica produces the
 * same bytes.
 */
export function encodeExport<R extends Run>(record: TaskRecord<R>): Uint8Array {
  const runs = record.runs.map(run =>
    cloneWith<Run>(run, { n: 0, fence: 0, version: run.version && SUPERSEDED_FIRST_VERSION }),
  ) as R[]
  const { paused, pausedVersion: pause } = record
  // Keep the version's timestamp, because it records when the task was paused.
  const pausedVersion = paused && pause !== undefined ? { rev: 1, hlc: pause.hlc, actor: 0 } : undefined
  const versions = { pausedVersion, cancelVersion: undefined, timesVersion: undefined, actions: undefined }
  const copy = cloneWith(record, { runs, ...versions, closedBefore: NO_WATERMARKS, definedN: 0, dots: [] })
  return encodeSnapshot(out, copy, NO_ACTORS, true)
}

/** Decodes a task record that `encodeExport` produced. Throws CorruptBytes. */
export function decodeExport<R extends Run>(
  bytes: Uint8Array,
  range: number,
  makeRun: (record: TaskRecord<R>, instant: number, manual: boolean) => R,
): TaskRecord<R> {
  return decodeSnapshot(bytes, range, makeRun, NO_ACTORS)
}

function cloneWith<T extends object>(original: T, overrides: { readonly [field in keyof T]?: T[field] }): T {
  return Object.assign(Object.create(Object.getPrototypeOf(original) as object) as T, original, overrides)
}

export function headOf(record: TaskRecord): RecordHead {
  const { id, dots, actor, definedN: n } = record
  const definedBy = n === 0 ? undefined : { actor, n }
  const versions = mayBeTrimmed(record)
    ? `${record.life} ${record.rev} ${record.hlc} ${record.pausedVersion?.rev} ${record.paused}`
    : undefined
  return { id, dots, versions, definedBy, ended: hasEnded(record) }
}

/**
 * Returns a string that is identical for equal records, regardless of the order of their changes. `prunes` ignores
 * finished runs, old versions and the dots of a long-lived record, which replicas prune at different times.
 */
export function canonicalRecordString(record: TaskRecord, actors: Actors, prunes = false): string {
  const makeRun = (_: TaskRecord, instant: number, manual: boolean): Run => new Run(instant, manual)
  const copy = decodeFromReplica<Run>(encodeForReplica(record, actors), record.range, makeRun, actors)
  // A replica that has dropped an earlier generation lacks that generation's actions.
  copy.actions = undefined
  if (prunes) {
    copy.runs = copy.runs.filter(run => copy.isOpen(run))
    copy.closedBefore = []
    if (mayBeTrimmed(copy)) copy.dots = []
  }
  copy.dots = [...copy.dots].sort((a, b) => actors.compare(a.actor, b.actor))
  copy.closedBefore = [...copy.closedBefore].sort(
    (a, b) => a.version.rev - b.version.rev || a.version.hlc - b.version.hlc || a.closed - b.closed,
  )
  copy.runs.sort((a, b) => a.instant - b.instant || Number(a.manual) - Number(b.manual))
  for (const { steps } of copy.runs) steps?.sort()
  return Buffer.from(encodeForReplica(copy, actors)).toString('base64')
}
