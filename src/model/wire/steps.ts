/**
 * The workflow step messages between a handler and the engine that owns its task. Other nodes and clients forward them
 * without decoding.
 *
 * Handler to engine: f64 sender's clock, varuint message number (above 0 to request an acknowledgement after the
 * commit), varuint generation, entries (task/steps), varuint count, child task definitions, entries of failed tries,
 * [entries whose chunks are requested].
 *
 * Engine to handler: varuint highest committed message number, new incoming entries, [the requested entries with their
 * bodies]. The run message itself carries the owner's clock, followed by all steps.
 *
 * Stored timestamps use the owner's clock, because the owner wakes the run and other clocks may be minutes off.
 */

import { ByteReader, ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { CLOCK_SKEW_TOLERANCE_MS } from '../../ports/clock.ts'
import { DEFINITION_BYTES_MAX } from '../task/definition.ts'
import {
  NO_BODY,
  readEntries,
  STEPS_RECORD_BYTES_MAX,
  type StepEntry,
  writeEntries,
} from '../task/steps/entries.ts'
import { isCleanUp, NOTE, noteEntry } from '../task/steps/notes.ts'
import { readSteps, Steps } from '../task/steps/steps.ts'
import { FOLLOW_UPS_MAX } from './worker-protocol.ts'

/** The maximum size of a message, in bytes. */
export const STEPS_MESSAGE_BYTES_MAX = STEPS_RECORD_BYTES_MAX

export interface StepsMessage {
  /** The sender's clock, epoch ms. */
  readonly now: number
  readonly number: number
  readonly generation: number
  readonly entries: readonly StepEntry[]
  readonly children: readonly Uint8Array[]
  /** Steps that failed and will be retried. They are reported as events, and are not stored. */
  readonly tried: readonly StepEntry[]
  /** Entries whose bodies are stored in chunks that the handler needs. */
  readonly wanted?: readonly StepEntry[]
}

interface StepUpdateMessage {
  /** All of the handler's messages up to this number are committed. */
  readonly committed: number
  readonly entries: readonly StepEntry[]
  /** The response to `wanted`. An entry whose chunks are missing is returned unchanged. */
  readonly fetched?: readonly StepEntry[]
}

/** The scratch buffer is released after it has grown beyond this size. */
const SCRATCH_BYTES_MAX = 1024 * 1024
let scratch = new ByteWriter(1024)

function takeEncodedBytes(): Uint8Array {
  const bytes = scratch.take()
  if (bytes.length > SCRATCH_BYTES_MAX) scratch = new ByteWriter(1024)
  return bytes
}

export function encodeSteps(message: StepsMessage): Uint8Array {
  const { now, number, generation, entries, children, tried, wanted } = message
  scratch.reset()
  scratch.f64(now)
  scratch.varuint(number)
  scratch.varuint(generation)
  writeEntries(scratch, entries)
  scratch.varuint(children.length)
  for (const child of children) scratch.lenBytes(child)
  writeEntries(scratch, tried)
  if (wanted !== undefined) writeEntries(scratch, wanted)
  return takeEncodedBytes()
}

export function decodeSteps(bytes: Uint8Array): StepsMessage {
  const reader = new ByteReader(bytes)
  const now = reader.f64()
  const number = reader.varuint()
  const generation = reader.varuint()
  const entries = readEntries(reader)
  const count = reader.varuint()
  if (count > FOLLOW_UPS_MAX)
    throw new CorruptBytes(`a step has ${count} child tasks (the limit is ${FOLLOW_UPS_MAX})`)
  const children: Uint8Array[] = []
  for (let i = 0; i < count; i++) children.push(reader.lenBytes(DEFINITION_BYTES_MAX))
  const message = { now, number, generation, entries, children, tried: readEntries(reader) }
  return reader.remaining === 0 ? message : { ...message, wanted: readEntries(reader) }
}

/** Returns a copy of a steps message with the sender's clock advanced by `ms`, for sending it later. */
export function advanceSenderClock(bytes: Uint8Array, ms: number): Uint8Array {
  const later = new Uint8Array(bytes)
  const view = new DataView(later.buffer)
  view.setFloat64(0, view.getFloat64(0, true) + ms, true)
  return later
}

/** Returns a steps message's number, or 0 if it needs no acknowledgement. */
export function messageNumberOf(bytes: Uint8Array): number {
  const reader = new ByteReader(bytes)
  reader.f64()
  return reader.varuint()
}

/** Whether a steps message requests result chunks. */
export function requestsChunks(bytes: Uint8Array): boolean {
  return messageNumberOf(bytes) === 0 && decodeSteps(bytes).wanted !== undefined
}

export function encodeStepUpdate({ committed, entries, fetched }: StepUpdateMessage): Uint8Array {
  scratch.reset()
  scratch.varuint(committed)
  writeEntries(scratch, entries)
  if (fetched !== undefined) writeEntries(scratch, fetched)
  return takeEncodedBytes()
}

let lastAcknowledgement = { committed: -1, bytes: NO_BODY }

/** Encodes an update without entries. Runs that share a commit usually wait for the same number, and share the bytes. */
export function encodeAcknowledgement(committed: number): Uint8Array {
  if (lastAcknowledgement.committed !== committed)
    lastAcknowledgement = { committed, bytes: encodeStepUpdate({ committed, entries: [] }) }
  return lastAcknowledgement.bytes
}

/** Asks a worker to hand the run over before its next step. */
export function encodeHandOverRequest(): Uint8Array {
  return encodeStepUpdate({ committed: 0, entries: [noteEntry(new Steps(), NOTE.handOver, true)] })
}

export function decodeStepUpdate(bytes: Uint8Array): StepUpdateMessage {
  const reader = new ByteReader(bytes)
  const news = { committed: reader.varuint(), entries: readEntries(reader) }
  return reader.remaining === 0 ? news : { ...news, fetched: readEntries(reader) }
}

/**
 * Extracts the incoming entries from a run's encoded steps as an update message. Returns undefined if there are none.
 */
export function extractStepUpdate(recordedSteps: Uint8Array): Uint8Array | undefined {
  const reader = new ByteReader(recordedSteps)
  reader.f64()
  const entries = [...readSteps(reader).incomingEntries()]
  return entries.length === 0 ? undefined : encodeStepUpdate({ committed: 0, entries })
}

/** Whether the encoded steps belong to the clean-up of a cancelled run. */
export function areCleanUpSteps(recordedSteps: Uint8Array): boolean {
  const reader = new ByteReader(recordedSteps)
  reader.f64()
  return isCleanUp(readSteps(reader))
}

/** Encodes a run's steps for its handler. A consumed message is included in the wait that received it. */
export function encodeRecordedSteps(steps: Steps, now: number, isRenewable = false): Uint8Array {
  scratch.reset()
  scratch.f64(now)
  scratch.varuint(steps.generation)
  const entries = Array.from(steps.values(), entry => steps.resolved(entry)).filter(
    ({ kind, state }) => kind !== 'message' || state === 'open',
  )
  if (isRenewable) entries.push(noteEntry(steps, NOTE.renewable, true))
  writeEntries(scratch, entries)
  return takeEncodedBytes()
}

/** Decodes a run's steps and converts their timestamps to the handler's clock, whose current time is `now`. */
export function decodeRecordedSteps(bytes: Uint8Array, now: number): Steps {
  const reader = new ByteReader(bytes)
  const sentAt = reader.f64()
  const steps = readSteps(reader)
  if (Math.abs(now - sentAt) < CLOCK_SKEW_TOLERANCE_MS) return steps
  const shifted = new Steps()
  shifted.generation = steps.generation
  for (const entry of steps.values()) shifted.take(shiftToClock(entry, sentAt, now))
  return shifted
}

/** Converts an entry's timestamp to another clock. `from` and `to` are the two clocks' readings of the same moment. */
export function shiftToClock(entry: StepEntry, from: number, to: number): StepEntry {
  const isSame = Math.abs(to - from) < CLOCK_SKEW_TOLERANCE_MS || !Number.isFinite(entry.at) || entry.at === 0
  return isSame ? entry : { ...entry, at: entry.at + to - from }
}
