/**
 * Steps on their way between a handler and the engine that owns its task. Both messages go through other nodes and clients unread.
 *
 * Up: f64 the sender's clock, varuint number (above 0: to be answered once committed), varuint generation, entries (task/steps), varuint
 * count, definitions of child tasks, entries that are told of and not kept, [entries whose pieces are wanted]. Down: varuint number up to which
 * all is committed, entries that have come since, [the wanted entries, with their bodies]. With the run itself come all steps, behind the owner's
 * clock.
 *
 * Instants count by the owner's clock, which wakes the run: another one may be minutes off.
 */

import { ByteReader, ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { CLOCKS_APART_MS } from '../../ports/clock.ts'
import { DEFINITION_BYTES_MAX } from '../task/definition.ts'
import { readEntries, STEPS_RECORD_BYTES_MAX, type StepEntry, writeEntries } from '../task/steps/entries.ts'
import { isCleanUp, NOTE, noted } from '../task/steps/notes.ts'
import { readSteps, Steps } from '../task/steps.ts'
import { FOLLOW_UPS_MAX } from './worker-protocol.ts'

/** Longest message, bytes. */
export const STEPS_MESSAGE_MAX = STEPS_RECORD_BYTES_MAX

export interface StepsMessage {
  /** The sender's clock, epoch ms. */
  readonly now: number
  readonly number: number
  readonly generation: number
  readonly entries: readonly StepEntry[]
  readonly children: readonly Uint8Array[]
  /** Steps that were tried in vain. They are begun again, so nothing of this is kept: it is for those who look on. */
  readonly tried: readonly StepEntry[]
  /** Their bodies lie in pieces, and the handler needs them. */
  readonly wanted?: readonly StepEntry[]
}

interface NewsMessage {
  /** What was said up to this number is committed. */
  readonly committed: number
  readonly entries: readonly StepEntry[]
  /** The answer to `wanted`; one whose pieces are missing is as it was. */
  readonly fetched?: readonly StepEntry[]
}

/** What has grown beyond this for one large run is not kept for the next, bytes. */
const SCRATCH_BYTES_MAX = 1024 * 1024
let scratch = new ByteWriter(1024)

function taken(): Uint8Array {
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
  writeEntries(scratch, entries, entries.length)
  scratch.varuint(children.length)
  for (const child of children) scratch.lenBytes(child)
  writeEntries(scratch, tried, tried.length)
  if (wanted !== undefined) writeEntries(scratch, wanted, wanted.length)
  return taken()
}

export function decodeSteps(bytes: Uint8Array): StepsMessage {
  const reader = new ByteReader(bytes)
  const now = reader.f64()
  const [number, generation, entries, count] = [
    reader.varuint(),
    reader.varuint(),
    readEntries(reader),
    reader.varuint(),
  ]
  if (count > FOLLOW_UPS_MAX) throw new CorruptBytes(`${count} child tasks, at most ${FOLLOW_UPS_MAX}`)
  const children: Uint8Array[] = []
  for (let i = 0; i < count; i++) children.push(reader.lenBytes(DEFINITION_BYTES_MAX))
  const message = { now, number, generation, entries, children, tried: readEntries(reader) }
  return reader.remaining === 0 ? message : { ...message, wanted: readEntries(reader) }
}

/** What a handler has said, to be sent so much later: its clock has gone on meanwhile. */
export function saidLater(bytes: Uint8Array, ms: number): Uint8Array {
  const later = new Uint8Array(bytes)
  const view = new DataView(later.buffer)
  view.setFloat64(0, view.getFloat64(0, true) + ms, true)
  return later
}

/** The number by which a message of a handler is answered; 0: it is not. */
export function numberOf(bytes: Uint8Array): number {
  const reader = new ByteReader(bytes)
  reader.f64()
  return reader.varuint()
}

/** The message of a handler is answered with `fetched`. */
export function asksForPieces(bytes: Uint8Array): boolean {
  return numberOf(bytes) === 0 && decodeSteps(bytes).wanted !== undefined
}

export function encodeNews({ committed, entries, fetched }: NewsMessage): Uint8Array {
  scratch.reset()
  scratch.varuint(committed)
  writeEntries(scratch, entries, entries.length)
  if (fetched !== undefined) writeEntries(scratch, fetched, fetched.length)
  return taken()
}

/** Asks a worker to hand the run over before its next step. Earlier releases ignore the note. */
export function handOverNews(): Uint8Array {
  return encodeNews({ committed: 0, entries: [noted(new Steps(), NOTE.handOver, true)] })
}

export function decodeNews(bytes: Uint8Array): NewsMessage {
  const reader = new ByteReader(bytes)
  const news = { committed: reader.varuint(), entries: readEntries(reader) }
  return reader.remaining === 0 ? news : { ...news, fetched: readEntries(reader) }
}

/** The news that are among all steps of a run; undefined: there are none. */
export function newsIn(known: Uint8Array): Uint8Array | undefined {
  const reader = new ByteReader(known)
  reader.f64()
  const entries = [...readSteps(reader).came()]
  return entries.length === 0 ? undefined : encodeNews({ committed: 0, entries })
}

/** All steps of a run say that it is a clean-up. */
export function isCleanUpIn(known: Uint8Array): boolean {
  const reader = new ByteReader(known)
  reader.f64()
  return isCleanUp(readSteps(reader))
}

/** The steps of a run, for its handler: a message that was received is in its wait. */
export function encodeKnown(steps: Steps, now: number): Uint8Array {
  scratch.reset()
  scratch.f64(now)
  scratch.varuint(steps.generation)
  const entries = Array.from(steps.values(), entry => steps.resolved(entry)).filter(
    ({ kind, state }) => kind !== 'message' || state === 'open',
  )
  writeEntries(scratch, entries, entries.length)
  return taken()
}

/** `now`: the clock of the handler. */
export function decodeKnown(bytes: Uint8Array, now: number): Steps {
  const reader = new ByteReader(bytes)
  const sentAt = reader.f64()
  const steps = readSteps(reader)
  if (Math.abs(now - sentAt) < CLOCKS_APART_MS) return steps
  const shifted = new Steps()
  shifted.generation = steps.generation
  for (const entry of steps.values()) shifted.take(byClock(entry, sentAt, now))
  return shifted
}

/** The entry with its instants by another clock: `from` and `to` are the same moment. */
export function byClock(entry: StepEntry, from: number, to: number): StepEntry {
  const isSame = Math.abs(to - from) < CLOCKS_APART_MS || !Number.isFinite(entry.at) || entry.at === 0
  return isSame ? entry : { ...entry, at: entry.at + to - from }
}
