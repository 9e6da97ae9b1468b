/**
 * Binary encoding of changes. A change is a partial task record, and is the unit that is journaled and replicated.
 * Every modification of a record is expressed as a change. Changes can be merged in any order, provided that the
 * changes of each actor (writer) stay in sequence (see merge.ts).
 *
 * Layout: u8 flags, followed by one section per flag.
 *
 * - Definition: f64 life (generation), u8 firstLife, varuint rev, f64 hlc, lenBytes definition (contains the id).
 * - If there is no definition: ascii id, f64 life.
 * - Version: varuint rev, f64 hlc. With FOREIGN_ACTOR_FLAG, the 8-byte start id of the version's actor follows.
 * - Pause or cancel: u8 value (0 resumed, 1 paused, 2 cancelled), varuint rev, f64 hlc.
 * - Times: f64 next, varuint fired, f64 lastAt, f64 closed.
 * - Runs: varuint count, runs.
 * - Request: 8 bytes caller, varuint n, utf8 response (the request id of a call other than `schedule`). This
 *   section can hold new entries of the action log instead (actions/codec.ts).
 * - Task ended: no data. The record can be deleted.
 *
 * A version without an explicit actor belongs to the actor that wrote the change.
 *
 * The times, the runs and the end of the task apply to one version of the definition, which the definition or version
 * section identifies. Most tasks have only one version, so the first version is implied if both sections are absent.
 * This means the writing actor's first version or, for a generated id, the only possible first version.
 *
 * Run layout: u8 state and flags, f64 instant, varuint attempt, varuint fence, f64 startedAt, f64 endedAt or retryAt,
 * lenBytes body, followed by one section per flag.
 *
 * - Retried manually: varuint retry round, varuint attempts in earlier rounds.
 * - Requeued: varuint number of requeued attempts.
 * - Other version: varuint rev, f64 hlc, 8-byte start id. A single 0 means an unspecified first version.
 *
 * If the state is HAS_STEPS, the real state follows in a second u8, and the run ends with its new step entries
 * (steps.ts). If that second u8 is STEPS_ONLY, only the instant and the steps follow, because the actor that executes
 * the run writes its state.
 *
 * Follow-up tasks are separate changes in the same journal blob, which makes them atomic with the completion.
 */

import { InvariantError } from '../../errors.ts'
import { type ByteReader, type ByteWriter, CorruptBytes, hexOf } from '../../lib/bytes.ts'
import { NOTICE_ID_SEPARATOR } from '../../lib/hash.ts'
import { ACTIONS_CALLER, logFromText, logToText } from './actions/codec.ts'
import type { ActionLog } from './actions/log.ts'
import { CALLER_BYTES, DEFINITION_BYTES_MAX, Definition, readIsPlainDefinition } from './definition.ts'
import { listOf, Run, type TaskRecord } from './record.ts'
import { isRunEnd, RUN_STATES, type RunState } from './states.ts'
import { readSteps } from './steps/steps.ts'
import {
  type ActorCodec,
  CHANGE_AUTHOR,
  readHlc,
  readVersion,
  type Version,
  writeVersion,
} from './versions.ts'

const HAS_DEFINITION_FLAG = 1
const HAS_PAUSE_OR_CANCEL_FLAG = 2
const HAS_TIMES_FLAG = 4
const HAS_RUNS_FLAG = 8
const HAS_REQUEST_FLAG = 16
const TASK_ENDED_FLAG = 32
const HAS_VERSION_FLAG = 64
const FOREIGN_ACTOR_FLAG = 128

const PAUSE_OR_CANCEL_VALUES = ['resumed', 'paused', 'cancelled'] as const
type PauseOrCancelValue = (typeof PAUSE_OR_CANCEL_VALUES)[number]

const STATE_MASK = 15
/** State code for a run that has steps. The real state follows in the next byte. */
const HAS_STEPS = 15
/** Follows HAS_STEPS instead of the real state when the change carries only the run's new steps. */
const STEPS_ONLY = 255
const RETRY_COUNTS_FLAG = 16
const REQUEUED_FLAG = 32
const OTHER_VERSION_FLAG = 64
const MANUAL_RUN_FLAG = 128
const RUNS_MAX = 1_000_000
const NO_RUNS: readonly never[] = []
const BODY_BYTES_MAX = 512 * 1024
const RESPONSE_BYTES_MAX = 4096

/** The request id and response of a call, stored so that a repeated call can be deduplicated. */
export interface RequestDedupEntry {
  readonly caller: string
  readonly n: number
  readonly answer: string
}

/** Selects the parts of a record that `writeUpdate` encodes. */
export interface Update<R extends Run = Run> {
  readonly register?: 'paused' | 'cancelled'
  readonly times?: boolean
  readonly runs?: readonly R[]
  /**
   * Runs for which only the new workflow steps are written. Their state is omitted, because another node may be
   * executing the run and writing that state.
   */
  readonly news?: readonly R[]
  readonly request?: RequestDedupEntry | undefined
  /** New entries of the action log. An update cannot have both these and a request. */
  readonly actions?: ActionLog
  readonly dropped?: boolean
}

/** The actor that writes a change, and the codec for references to other actors. */
export interface ChangeWriter {
  readonly actor: number
  readonly actors: ActorCodec
}

/** Writes the change that creates or replaces a task. The definition's bytes are copied without re-encoding. */
export function writeCreated(out: ByteWriter, record: TaskRecord): void {
  const times = record.definition.recurring || record.rev > 1
  out.u8(times ? HAS_DEFINITION_FLAG | HAS_TIMES_FLAG : HAS_DEFINITION_FLAG)
  out.f64(record.life)
  out.u8(record.firstLife ? 1 : 0)
  out.varuint(record.rev)
  out.f64(record.hlc)
  const { source, start, end } = record.definition
  out.varuint(end - start)
  out.slice(source, start, end)
  if (times) writeTimes(out, record)
}

/** Writes a change that contains the parts of the record that `update` selects. */
export function writeUpdate<R extends Run>(
  out: ByteWriter,
  record: TaskRecord<R>,
  update: Update<R>,
  writer: ChangeWriter,
): void {
  const { actions, register, news = NO_RUNS } = update
  const request =
    actions === undefined ? update.request : { caller: ACTIONS_CALLER, n: 0, answer: logToText(actions) }
  const runs = update.runs ?? (news.length > 0 ? NO_RUNS : undefined)
  const isVersioned = update.times === true || runs !== undefined || update.dropped === true
  out.u8(
    (isVersioned ? versionFlags(record, writer) : 0) |
      (register === undefined ? 0 : HAS_PAUSE_OR_CANCEL_FLAG) |
      (update.times === true ? HAS_TIMES_FLAG : 0) |
      (runs === undefined ? 0 : HAS_RUNS_FLAG) |
      (request === undefined ? 0 : HAS_REQUEST_FLAG) |
      (update.dropped === true ? TASK_ENDED_FLAG : 0),
  )
  out.ascii(record.id)
  out.f64(record.life)
  if (isVersioned) writeRecordVersion(out, record, writer)
  if (register !== undefined) writePauseOrCancel(out, record, register)
  if (update.times === true) writeTimes(out, record)
  if (runs !== undefined) {
    out.varuint(runs.length + news.length)
    for (const run of runs) writeRunUpdate(out, run, writer.actors)
    for (const run of news) writeSteps(out, run)
  }
  if (request !== undefined) writeRequest(out, request)
}

/**
 * Writes a change that only records a request. It has the form of the end of a task that cannot exist, because every
 * release accepts such an end without a record.
 */
export function writeRequestOnly(out: ByteWriter, request: RequestDedupEntry): void {
  out.u8(HAS_REQUEST_FLAG | TASK_ENDED_FLAG)
  out.ascii(NOTICE_ID_SEPARATOR)
  out.f64(0)
  writeRequest(out, request)
}

function writeRequest(out: ByteWriter, { caller, n, answer }: RequestDedupEntry): void {
  for (let i = 0; i < CALLER_BYTES * 2; i += 2) out.u8(Number.parseInt(caller.slice(i, i + 2), 16))
  out.varuint(n)
  out.utf8(answer)
}

/** Fast path of `writeUpdate` for the most common change, a one-off task that ends with its first run. */
export function writeEnded(out: ByteWriter, record: TaskRecord, run: Run, writer: ChangeWriter): void {
  out.u8(HAS_RUNS_FLAG | TASK_ENDED_FLAG | versionFlags(record, writer))
  out.ascii(record.id)
  out.f64(record.life)
  writeRecordVersion(out, record, writer)
  out.varuint(1)
  writeRunUpdate(out, run, writer.actors)
}

/** Writes the state of a run, and the steps that have not been journaled yet. */
function writeRunUpdate(out: ByteWriter, run: Run, actors: ActorCodec): void {
  writeRunState(out, run, actors, false)
  run.steps?.markJournaled()
}

function writeSteps(out: ByteWriter, { instant, manual, steps }: Run): void {
  if (steps === undefined)
    throw new InvariantError(`the run scheduled for ${instant} has no workflow steps to write`)
  out.u8(HAS_STEPS | (manual ? MANUAL_RUN_FLAG : 0))
  out.u8(STEPS_ONLY)
  out.f64(instant)
  steps.write(out, false)
  steps.markJournaled()
}

/**
 * Returns the flags that announce the change's version section. Returns 0 if the section can be omitted, because the
 * reader can infer that the task's first version is meant.
 */
function versionFlags(record: TaskRecord, writer: ChangeWriter): number {
  const isOwn = record.actor === writer.actor
  if (record.rev === 1 && (isOwn || record.definition.isGenerated)) return 0
  return isOwn ? HAS_VERSION_FLAG : HAS_VERSION_FLAG | FOREIGN_ACTOR_FLAG
}

function writeRecordVersion(out: ByteWriter, record: TaskRecord, writer: ChangeWriter): void {
  if (record.timesVersion !== undefined)
    throw new InvariantError(`task "${record.id}" was changed before its latest definition arrived`)
  const flags = versionFlags(record, writer)
  if (flags === 0) return
  out.varuint(record.rev)
  out.f64(record.hlc)
  if ((flags & FOREIGN_ACTOR_FLAG) !== 0) writer.actors.write(out, record.actor)
}

function writePauseOrCancel(out: ByteWriter, record: TaskRecord, register: 'paused' | 'cancelled'): void {
  const version = register === 'paused' ? record.pausedVersion : record.cancelVersion
  if (version === undefined)
    throw new InvariantError(`the ${register} flag of task "${record.id}" was written without a version`)
  const what: PauseOrCancelValue = register === 'paused' && !record.paused ? 'resumed' : register
  out.u8(PAUSE_OR_CANCEL_VALUES.indexOf(what))
  out.varuint(version.rev)
  out.f64(version.hlc)
}

/**
 * A decoded change to a task record. The bytes do not name the change's own author, so its versions refer to that
 * author by the placeholder CHANGE_AUTHOR.
 */
export interface Change {
  readonly id: string
  /** The task's generation, which increases when the id of an ended task is reused. */
  readonly life: number
  readonly firstLife: boolean
  readonly definition: Definition | undefined
  /**
   * The version of the task definition that the change applies to. Undefined means the version with which the task was
   * created.
   */
  readonly version: Version | undefined
  readonly register:
    | { readonly what: PauseOrCancelValue; readonly rev: number; readonly hlc: number }
    | undefined
  readonly times: SchedulePosition | undefined
  /** Changed runs. A run's `version` is undefined if it equals the version of the change. */
  readonly runs: readonly Run[]
  /** Runs for which the change carries only new steps and no state. */
  readonly news: readonly Run[]
  readonly request: RequestDedupEntry | undefined
  readonly actions?: ActionLog | undefined
  /** True if the task has ended, so its record can be deleted. */
  readonly dropped: boolean
}

export interface SchedulePosition {
  readonly next: number
  /** The number of occurrences that have become runs so far. */
  readonly fired: number
  readonly lastAt: number
  /** Every scheduled occurrence up to this time has finished. */
  readonly closed: number
}

/**
 * Decodes all remaining bytes as one change, or throws CorruptBytes. To avoid decoding the definition again, pass the
 * definition that the task had when the change was written as `known`.
 */
export function readChange(reader: ByteReader, actors: ActorCodec, known?: Definition): Change {
  const flags = reader.u8()
  let definition: Definition | undefined
  let version: Version | undefined
  let id: string
  let life: number
  let firstLife = false
  if ((flags & HAS_DEFINITION_FLAG) !== 0) {
    if ((flags & (HAS_VERSION_FLAG | FOREIGN_ACTOR_FLAG)) !== 0)
      throw new CorruptBytes(`a change has both a definition and a separate version (flags ${flags})`)
    life = reader.f64()
    firstLife = reader.u8() === 1
    version = { rev: reader.varuint(), hlc: readHlc(reader), actor: CHANGE_AUTHOR }
    const length = reader.varuint()
    if (known !== undefined) reader.skip(length)
    definition = known ?? readDefinition(reader, length)
    id = definition.id
  } else {
    id = known === undefined ? reader.ascii() : reader.asciiLike(known.id)
    life = reader.f64()
  }
  if ((flags & HAS_VERSION_FLAG) !== 0) {
    const rev = reader.varuint()
    const hlc = readHlc(reader)
    version = { rev, hlc, actor: (flags & FOREIGN_ACTOR_FLAG) === 0 ? CHANGE_AUTHOR : actors.read(reader) }
  } else if ((flags & FOREIGN_ACTOR_FLAG) !== 0)
    throw new CorruptBytes(`a change has the unknown flags ${flags}`)
  const register = (flags & HAS_PAUSE_OR_CANCEL_FLAG) === 0 ? undefined : readPauseOrCancel(reader)
  const times = (flags & HAS_TIMES_FLAG) === 0 ? undefined : readTimes(reader)
  const news: Run[] = []
  const all = (flags & HAS_RUNS_FLAG) === 0 ? [] : readRuns(reader, createPlainRun, actors, undefined, news)
  const runs = news.length === 0 ? all : excludeRuns(all, new Set(news))
  let request: RequestDedupEntry | undefined
  if ((flags & HAS_REQUEST_FLAG) !== 0) {
    const caller = hexOf(reader.bytes(CALLER_BYTES))
    request = { caller, n: reader.varuint(), answer: reader.utf8(RESPONSE_BYTES_MAX) }
  }
  if (reader.remaining > 0) throw new CorruptBytes(`${reader.remaining} unexpected bytes follow a change`)
  const actions = request?.caller === ACTIONS_CALLER ? logFromText(request.answer) : undefined
  const dropped = (flags & TASK_ENDED_FLAG) !== 0
  return {
    id,
    life,
    firstLife,
    definition,
    version,
    register,
    times,
    runs,
    news,
    request: actions === undefined ? request : undefined,
    actions,
    dropped,
  }
}

function excludeRuns(runs: readonly Run[], others: ReadonlySet<Run>): Run[] {
  return runs.filter(run => !others.has(run))
}

const createPlainRun: MakeRun<Run> = (instant, manual) => new Run(instant, manual)

/** Estimates when a change was written from its latest timestamp (epoch ms). Returns 0 if it has none. */
export function changeTimeOf({ version, register, runs }: Change): number {
  const clocks = [version?.hlc ?? 0, register?.hlc ?? 0].map(hlc => Math.floor(hlc / 1000))
  return Math.max(0, ...clocks, ...runs.map(({ startedAt, endedAt }) => Math.max(startedAt, endedAt)))
}

/** Returns true if the encoded change contains a task definition. */
export function definesTask(bytes: Uint8Array): boolean {
  return ((bytes[0] ?? 0) & HAS_DEFINITION_FLAG) !== 0
}

/** Reads only the task id of an encoded change. Throws CorruptBytes. */
export function readChangeTaskId(reader: ByteReader): string {
  readChangeKind(reader)
  return reader.ascii()
}

/**
 * The lifecycle stage that a change represents for a one-off task with a generated id. `other` covers changes to other
 * tasks, and changes that a user requested.
 */
type ChangeKind = 'made' | 'started' | 'ended' | 'other'

/** Checks the first byte of an encoded change for the flag that marks the end of the task. */
export function mayEndTask(flags: number): boolean {
  return (flags & TASK_ENDED_FLAG) !== 0
}

/** Reads the kind of a change, and leaves the reader at the task id. Throws CorruptBytes. */
export function readChangeKind(reader: ByteReader): ChangeKind {
  const flags = reader.u8()
  if ((flags & HAS_DEFINITION_FLAG) === 0) {
    const isPlain =
      (flags & (HAS_PAUSE_OR_CANCEL_FLAG | HAS_REQUEST_FLAG | HAS_VERSION_FLAG | FOREIGN_ACTOR_FLAG)) === 0
    return isPlain ? ((flags & TASK_ENDED_FLAG) === 0 ? 'started' : 'ended') : 'other'
  }
  reader.skip(8)
  const firstLife = reader.u8()
  const rev = reader.varuint()
  reader.skip(8)
  reader.varuint()
  const isPlain = readIsPlainDefinition(reader)
  return flags === HAS_DEFINITION_FLAG && firstLife === 1 && rev === 1 && isPlain ? 'made' : 'other'
}

/** Whether a change of the kind `ended` may have a result or an error. It decodes nothing. Throws CorruptBytes. */
export function mayHaveOutcomeBody(reader: ByteReader): boolean {
  const flags = reader.u8()
  if ((flags & HAS_RUNS_FLAG) === 0) return false
  reader.skip(reader.u8() + 8) // The task ID and its generation.
  if ((flags & HAS_TIMES_FLAG) !== 0) {
    reader.skip(8)
    reader.varuint()
    reader.skip(16)
  }
  if (reader.varuint() !== 1) return true
  if ((reader.u8() & STATE_MASK) === HAS_STEPS && reader.u8() === STEPS_ONLY) return true
  reader.skip(8)
  reader.varuint()
  reader.varuint()
  reader.skip(16)
  return reader.varuint() > 0
}

/** Reads the generation from a change that creates a task, and leaves the reader at the definition. Throws CorruptBytes. */
export function readCreatedLife(reader: ByteReader): number {
  reader.skip(1)
  const life = reader.f64()
  reader.skip(1)
  reader.varuint()
  reader.skip(8)
  reader.varuint()
  return life
}

/** Reads a definition of `length` bytes. */
export function readDefinition(reader: ByteReader, length: number): Definition {
  if (length > DEFINITION_BYTES_MAX || length > reader.remaining)
    throw new CorruptBytes(
      `a task definition declares ${length} bytes (${reader.remaining} remain, and the limit is ${DEFINITION_BYTES_MAX})`,
    )
  return new Definition(reader, reader.position + length)
}

function readPauseOrCancel(reader: ByteReader): NonNullable<Change['register']> {
  const code = reader.u8()
  const what = PAUSE_OR_CANCEL_VALUES[code]
  if (what === undefined) throw new CorruptBytes(`a change has the unknown pause or cancel code ${code}`)
  return { what, rev: reader.varuint(), hlc: readHlc(reader) }
}

export function writeTimes(out: ByteWriter, record: TaskRecord): void {
  out.f64(record.next)
  out.varuint(record.fired)
  out.f64(record.lastAt)
  out.f64(record.closed)
}

export function readTimes(reader: ByteReader): SchedulePosition {
  const times = { next: reader.f64(), fired: reader.varuint(), lastAt: reader.f64(), closed: reader.f64() }
  if (Number.isNaN(times.next) || Number.isNaN(times.lastAt) || Number.isNaN(times.closed)) {
    throw new CorruptBytes('a timestamp is not a number')
  }
  return times
}

/**
 * Encodes a run. The run's version is omitted unless `actors` is given. If `withAllSteps` is false, only new steps are
 * written.
 */
export function writeRunState(out: ByteWriter, run: Run, actors?: ActorCodec, withAllSteps = true): void {
  const version = actors === undefined ? undefined : run.version
  const { steps } = run
  const state = RUN_STATES.indexOf(run.state)
  const hasRetryCounts = run.retryRound > 0 || run.earlierAttempts > 0
  out.u8(
    (steps === undefined ? state : HAS_STEPS) |
      (run.manual ? MANUAL_RUN_FLAG : 0) |
      (hasRetryCounts ? RETRY_COUNTS_FLAG : 0) |
      (run.returned > 0 ? REQUEUED_FLAG : 0) |
      (version === undefined ? 0 : OTHER_VERSION_FLAG),
  )
  if (steps !== undefined) out.u8(state)
  out.f64(run.instant)
  out.varuint(run.attempt)
  out.varuint(run.fence)
  out.f64(run.startedAt)
  out.f64(storesRetryTime(run.state) ? run.retryAt : run.endedAt)
  out.lenBytes(run.body)
  if (hasRetryCounts) {
    out.varuint(run.retryRound)
    out.varuint(run.earlierAttempts)
  }
  if (run.returned > 0) out.varuint(run.returned)
  if (version !== undefined) writeVersion(out, version, actors as ActorCodec)
  if (steps !== undefined) steps.write(out, withAllSteps)
}

/** Version 0.5.0 writes 0 for a queued run, and ignores the value. */
function storesRetryTime(state: RunState): boolean {
  return state === 'retrying' || state === 'waiting' || state === 'queued'
}

type MakeRun<R extends Run> = (instant: number, manual: boolean) => R

function readRunState<R extends Run>(
  reader: ByteReader,
  make: MakeRun<R>,
  actors: ActorCodec | undefined,
  stepOnlyRuns: R[] | undefined,
): R {
  const bits = reader.u8()
  const hasSteps = (bits & STATE_MASK) === HAS_STEPS
  const code = hasSteps ? reader.u8() : bits & STATE_MASK
  if (code === STEPS_ONLY && stepOnlyRuns !== undefined) {
    const run = make(readTimestamp(reader), (bits & MANUAL_RUN_FLAG) !== 0)
    run.steps = readSteps(reader)
    stepOnlyRuns.push(run)
    return run
  }
  const state: RunState | undefined = RUN_STATES[code]
  if (state === undefined) throw new CorruptBytes(`unknown state ${code} of a run`)
  const run = make(readTimestamp(reader), (bits & MANUAL_RUN_FLAG) !== 0)
  run.state = state
  run.attempt = reader.varuint()
  run.fence = reader.varuint()
  run.startedAt = reader.f64()
  const at = reader.f64()
  if (storesRetryTime(state)) run.retryAt = at
  else if (isRunEnd(state)) run.endedAt = at
  const bodyLength = reader.varuint()
  if (bodyLength > BODY_BYTES_MAX)
    throw new CorruptBytes(`length ${bodyLength} exceeds the limit of ${BODY_BYTES_MAX}`)
  if (bodyLength > 0) run.body = reader.bytes(bodyLength)
  if ((bits & RETRY_COUNTS_FLAG) !== 0) {
    run.retryRound = reader.varuint()
    run.earlierAttempts = reader.varuint()
  }
  if ((bits & REQUEUED_FLAG) !== 0) run.returned = reader.varuint()
  if ((bits & OTHER_VERSION_FLAG) !== 0) {
    if (actors === undefined) throw new CorruptBytes('unexpected version field')
    run.version = readVersion(reader, actors)
  }
  if (hasSteps) run.steps = readSteps(reader)
  return run
}

function readTimestamp(reader: ByteReader): number {
  const instant = reader.f64()
  if (!Number.isFinite(instant)) throw new CorruptBytes(`invalid timestamp ${instant}`)
  return instant
}

/**
 * Decodes a list of runs.
 * @param actors Decodes the actors in run versions.
 * @param after Reads any extra fields that follow each run.
 * @param stepOnlyRuns Collects the runs that carry only steps. If omitted, such a run is treated as corrupt.
 */
export function readRuns<R extends Run>(
  reader: ByteReader,
  make: MakeRun<R>,
  actors?: ActorCodec,
  after?: (run: R) => void,
  stepOnlyRuns?: R[],
): R[] {
  const count = reader.varuint()
  if (count > RUNS_MAX) throw new CorruptBytes(`too many runs (${count})`)
  let runs: R[] | undefined
  for (let i = 0; i < count; i++) {
    const run = readRunState(reader, make, actors, stepOnlyRuns)
    after?.(run)
    // Most lists have one run, and push() would allocate 17 slots.
    if (runs === undefined) runs = listOf(run)
    else runs.push(run)
  }
  return runs ?? []
}
