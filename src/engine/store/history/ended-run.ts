/**
 * A finished run that is stored separately from its task, under e/ or r/ in the index (recent-results.ts). A task's last
 * run includes the task's details, so the task can be shown after its record is deleted.
 *
 * Layout: u8 format, u32 crc32 of what follows, ascii task id, ascii handler, f64 life, u8 flags, varuint 1, the run,
 * [HAS_TASK_FLAG: varuint occurrences, f64 last instant, varuint count of earlier runs, f64 instants, lenBytes definition]. The
 * HAS_TASK_FLAG part was added without a format change, because older versions stop reading after the run.
 *
 * An entry of the run history ends with the run's payload, if HISTORY_PAYLOAD_FLAG is set.
 */

import { ByteReader, type ByteWriter, CorruptBytes, compactBytes } from '../../../lib/bytes.ts'
import { crc32 } from '../../../lib/checksum.ts'
import { readRuns, writeRunState } from '../../../model/task/change.ts'
import { DEFINITION_BYTES_MAX, Definition, withoutPayload } from '../../../model/task/definition.ts'
import { Run } from '../../../model/task/record.ts'

export interface EndedRun {
  readonly taskId: string
  readonly name: string
  readonly range: number
  /** The task's generation, which distinguishes tasks that reuse an ID. */
  readonly life: number
  readonly firstLife: boolean
  readonly recurring: boolean
  readonly run: Run
  /** Set if the task finished with this run, unless an older version stored the run. */
  readonly task?: EndedTask | undefined
  /** In the run history, the run's payload. It is empty if the run had none, and undefined if it was not retained. */
  readonly payload?: Uint8Array | undefined
  /** True if the result was too large for the run history. */
  readonly isResultOmitted?: boolean | undefined
}

/** The details that are retained about a finished task. */
export interface EndedTask {
  /** The payload is omitted if it is larger than RETAINED_PAYLOAD_BYTES_MAX. */
  readonly definition: Definition
  /** The number of scheduled occurrences. */
  readonly fired: number
  readonly lastAt: number
  /** The occurrence times of the task's earlier runs, which are stored under e/. */
  readonly earlier: readonly number[]
}

const FORMAT = 1
const FIRST_GENERATION_FLAG = 1
const RECURRING_FLAG = 2
const HAS_TASK_FLAG = 4
const HISTORY_PAYLOAD_FLAG = 8
const RESULT_OMITTED_FLAG = 16
const EARLIER_RUNS_MAX = 100_000
/** Larger payloads are not retained, to limit the disk space and memory of each finished task. */
export const RETAINED_PAYLOAD_BYTES_MAX = 4096

/** Copies the retained part of a definition, because the original may be a view of a much larger buffer. */
export function retainedDefinition(definition: Definition, hasPayload = true): Definition {
  const bytes = hasPayload ? new Uint8Array(retainedBytes(definition)) : withoutPayload(definition)
  return new Definition(new ByteReader(bytes), bytes.length)
}

/** Copies a finished run into a plain object that references neither its record nor a frame. */
export function retainedRun(run: Run): Run {
  const { retryAt, steps, version, body } = run
  return Object.assign(copyRunSummary(run), { retryAt, steps, version, body: compactBytes(body) })
}

/** Copies the state, counters and times of a finished run. */
export function copyRunSummary(run: Run): Run {
  const copy = new Run(run.instant, run.manual)
  copy.state = run.state
  copy.attempt = run.attempt
  copy.retryRound = run.retryRound
  copy.earlierAttempts = run.earlierAttempts
  copy.returned = run.returned
  copy.startedAt = run.startedAt
  copy.endedAt = run.endedAt
  copy.fence = run.fence
  copy.actor = run.actor
  copy.n = run.n
  return copy
}

function retainedBytes(definition: Definition): Uint8Array {
  const { source, start, end, payloadStart } = definition
  const keepsPayload = end - payloadStart <= RETAINED_PAYLOAD_BYTES_MAX
  return keepsPayload ? source.subarray(start, end) : withoutPayload(definition)
}

/** Encodes a finished run, including the task's payload unless it is large. */
export function encodeEndedRun(out: ByteWriter, ended: EndedRun): Uint8Array {
  writeEndedRun(out, ended, true)
  return out.take()
}

/** Resets `out`, and writes the run there. */
export function writeEndedRun(out: ByteWriter, ended: EndedRun, hasPayload: boolean): void {
  const { task, payload } = ended
  out.reset()
  out.u8(FORMAT)
  out.u32le(0)
  out.ascii(ended.taskId)
  out.ascii(ended.name)
  out.f64(ended.life)
  out.u8(
    (ended.firstLife ? FIRST_GENERATION_FLAG : 0) |
      (ended.recurring ? RECURRING_FLAG : 0) |
      (task === undefined ? 0 : HAS_TASK_FLAG) |
      (payload === undefined ? 0 : HISTORY_PAYLOAD_FLAG) |
      (ended.isResultOmitted === true ? RESULT_OMITTED_FLAG : 0),
  )
  out.varuint(1)
  writeRunState(out, ended.run)
  if (task !== undefined) {
    out.varuint(task.fired)
    out.f64(task.lastAt)
    out.varuint(task.earlier.length)
    for (const instant of task.earlier) out.f64(instant)
    out.lenBytes(hasPayload ? retainedBytes(task.definition) : withoutPayload(task.definition))
  }
  if (payload !== undefined) out.bytes(payload)
  out.patchU32(1, crc32(out.view(5)))
}

/** Decodes a stored finished run and verifies its checksum. Throws CorruptBytes. */
export function decodeEndedRun(bytes: Uint8Array, range: number): EndedRun {
  const reader = new ByteReader(bytes)
  const format = reader.u8()
  if (format !== FORMAT)
    throw new CorruptBytes(`unsupported run record format ${format} (expected ${FORMAT})`)
  const sum = reader.u32le()
  if (sum !== crc32(bytes.subarray(5))) throw new CorruptBytes('the run record does not match its checksum')
  const taskId = reader.ascii()
  const name = reader.ascii()
  const life = reader.f64()
  const flags = reader.u8()
  const [run] = readRuns(reader, (instant, manual) => new Run(instant, manual))
  if (run === undefined) throw new CorruptBytes('the run record is empty')
  const [firstLife, recurring] = [(flags & FIRST_GENERATION_FLAG) !== 0, (flags & RECURRING_FLAG) !== 0]
  const task = (flags & HAS_TASK_FLAG) === 0 ? undefined : readTask(reader)
  const payload = (flags & HISTORY_PAYLOAD_FLAG) === 0 ? undefined : bytes.subarray(reader.position)
  const isResultOmitted = (flags & RESULT_OMITTED_FLAG) !== 0
  return { taskId, name, range, life, firstLife, recurring, run, task, payload, isResultOmitted }
}

function readTask(reader: ByteReader): EndedTask {
  const fired = reader.varuint()
  const lastAt = reader.f64()
  const count = reader.varuint()
  if (count > EARLIER_RUNS_MAX)
    throw new CorruptBytes(`a finished task lists ${count} earlier runs (the limit is ${EARLIER_RUNS_MAX})`)
  const earlier: number[] = []
  for (let i = 0; i < count; i++) earlier.push(reader.f64())
  const bytes = reader.lenBytes(DEFINITION_BYTES_MAX)
  return { fired, lastAt, earlier, definition: new Definition(new ByteReader(bytes), bytes.length) }
}
