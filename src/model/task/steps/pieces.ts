/**
 * Pieces: results that the record of a run has no room for lie beside it, in hidden tasks of the same range that are never due. So they are
 * written, copied and exported as all tasks are, each once, and leave memory. The entry has a reference in place of its body: a 0, which
 * begins no JSON, then `hash.length`.
 *
 * The id of a piece is its task's, the run's instant, that hash and a number. The hash is of the entry and its body: two attempts that ran at
 * once share no piece unless they kept the same.
 */

import { ByteReader, ByteWriter } from '../../../lib/bytes.ts'
import { hash64, NOTICE_MARK } from '../../../lib/hash.ts'
import { Definition, writeDefinition } from '../definition.ts'
import { callerOf } from '../derived-ids.ts'
import { STEP_BYTES_MAX, type StepEntry } from './entries.ts'

/** Of a run, by which its pieces are found. */
export interface PiecesOwner {
  readonly task: string
  readonly instant: number
}

export const PIECE_NAME = 'carillon.piece'
/** The last instant that an export writes as a date. */
const PIECE_AT = 253_402_300_799_999
/** In base64, and as a text of JSON, they are a payload. */
const PIECE_BYTES = 192_000

/** Up to these nothing lies in pieces, bytes: of one body, and of all entries of a task. Versions without pieces keep as much. */
const OWN_BYTES_MAX = 256 * 1024
export const RECORD_BYTES_MAX = 1024 * 1024
/** A reference would be no shorter. */
const SMALL_BYTES = 64
const KINDS: ReadonlySet<string> = new Set<StepEntry['kind']>(['step', 'wait', 'message', 'child'])

/** `recordBytes`: what the steps of its task take in the record so far. */
export function needsPieces({ kind, state, body }: StepEntry, recordBytes: number): boolean {
  if (body.length <= SMALL_BYTES || !KINDS.has(kind) || (state === 'open' && kind !== 'message')) return false
  return body.length > OWN_BYTES_MAX || recordBytes + body.length > RECORD_BYTES_MAX
}

export function isInPieces({ body }: Pick<StepEntry, 'body'>): boolean {
  return body.length > 0 && body[0] === 0
}

/** The length of the body, wherever it lies. */
export function bytesOfBody(entry: Pick<StepEntry, 'body'>): number {
  if (!isInPieces(entry)) return entry.body.length
  return Math.min(STEP_BYTES_MAX, Number(referenceOf(entry)[1]) >>> 0)
}

export function isPiece({ id, name }: Pick<Definition, 'id' | 'name'>): boolean {
  return name === PIECE_NAME && id.includes(NOTICE_MARK)
}

export function pieceOf(id: string, payload: string, now: number): Definition {
  const out = new ByteWriter(payload.length + 512)
  const input = {
    ...{ id, name: PIECE_NAME, isGenerated: false, ifAbsent: true, keyTtlMs: 0, policyText: '', payload },
    madeAt: Math.floor(now),
    schedule: { kind: 'at', at: PIECE_AT },
  } as const
  writeDefinition(out, input, callerOf(id), 1)
  const bytes = out.take()
  return new Definition(new ByteReader(bytes), bytes.length)
}

/** The ids of all pieces of the run begin so. */
export function piecesHead({ task, instant }: PiecesOwner): string {
  return `${task}${NOTICE_MARK}p${instant.toString(36)}.`
}

export function pieceIds(owner: PiecesOwner, entry: StepEntry): string[] {
  const head = `${piecesHead(owner)}${referenceOf(entry)[0]}`
  return Array.from({ length: Math.ceil(bytesOfBody(entry) / PIECE_BYTES) }, (_, n) => `${head}.${n}`)
}

/** The entry with a reference, and the payloads of its pieces. */
export function inPieces(entry: StepEntry, generation: number): { entry: StepEntry; payloads: string[] } {
  const { kind, key, body } = entry
  const { hi, lo } = hash64(body, hash64(`${generation} ${kind} ${key}`).lo)
  const bytes = Buffer.from(body.buffer, body.byteOffset, body.length)
  const payloads: string[] = []
  for (let at = 0; at < bytes.length; at += PIECE_BYTES)
    payloads.push(`"${bytes.toString('base64', at, at + PIECE_BYTES)}"`)
  const hash = [hi, lo].map(word => word.toString(36).padStart(7, '0')).join('')
  return { entry: { ...entry, body: Buffer.from(`\0${hash}.${body.length}`) }, payloads }
}

/** The entry with its body; as it is if a piece is missing. `textOf`: the payload of a piece, in base64. */
export function fromPieces(
  owner: PiecesOwner,
  entry: StepEntry,
  textOf: (id: string) => string | undefined,
): StepEntry {
  const body = Buffer.concat(pieceIds(owner, entry).map(id => Buffer.from(textOf(id) ?? '', 'base64')))
  return body.length === bytesOfBody(entry) ? { ...entry, body } : entry
}

function referenceOf({ body }: Pick<StepEntry, 'body'>): string[] {
  return Buffer.from(body.subarray(1, SMALL_BYTES)).toString('latin1').split('.')
}
