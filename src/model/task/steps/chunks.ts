/**
 * Stores step results that are too large for the task record as chunks. Each chunk is a hidden task in the same range
 * that never becomes due. Chunks are therefore written once, replicated, exported and evicted from memory like any
 * other task.
 *
 * The entry's body is replaced by a reference: a zero byte, which cannot start JSON, followed by `hash.length`.
 *
 * A chunk id consists of the task id, the run's scheduled time, the hash and a sequence number. The hash covers the
 * entry's identity and body, so concurrent attempts share chunks only if they stored the same result.
 */

import { ByteReader, ByteWriter } from '../../../lib/bytes.ts'
import { hash64, NOTICE_ID_SEPARATOR } from '../../../lib/hash.ts'
import { Definition, writeDefinition } from '../definition.ts'
import { originalIdOf } from '../failures/moved-dead-letters.ts'
import { callerIdOfRun } from '../ids/derived-ids.ts'
import { RESERVED_HANDLERS } from '../record-kind.ts'
import { STEP_BYTES_MAX, type StepEntry } from './entries.ts'

/** Identifies the run that a set of chunks belongs to. */
export interface ChunkOwner {
  readonly task: string
  readonly instant: number
}

/** The due time of every chunk: the end of the year 9999, which is the latest time that an export writes as a date. */
const CHUNK_DUE_AT = 253_402_300_799_999
/** The chunk size, chosen so that a chunk fits into a task payload as a base64 JSON string. */
const CHUNK_BYTES = 192_000

/** Inline size limits for one body and for all entries of a task. Releases without chunks have the same limits. */
const INLINE_BODY_BYTES_MAX = 256 * 1024
export const RECORD_BYTES_MAX = 1024 * 1024
/** A body of at most this size is never chunked, because the reference would be no shorter. */
const ALWAYS_INLINE_BYTES_MAX = 64
const CHUNKABLE_KINDS: ReadonlySet<string> = new Set<StepEntry['kind']>(['step', 'wait', 'message', 'child'])

/** Returns true if the body must be stored as chunks. `recordBytes` is the current inline size of the task's steps. */
export function needsChunking({ kind, state, body }: StepEntry, recordBytes: number): boolean {
  if (
    body.length <= ALWAYS_INLINE_BYTES_MAX ||
    !CHUNKABLE_KINDS.has(kind) ||
    (state === 'open' && kind !== 'message')
  )
    return false
  return body.length > INLINE_BODY_BYTES_MAX || recordBytes + body.length > RECORD_BYTES_MAX
}

export function isChunked({ body }: Pick<StepEntry, 'body'>): boolean {
  return body.length > 0 && body[0] === 0
}

/** Returns the size of the body, whether it is stored inline or as chunks. */
export function bytesOfBody(entry: Pick<StepEntry, 'body'>): number {
  if (!isChunked(entry)) return entry.body.length
  return Math.min(STEP_BYTES_MAX, Number(parseChunkReference(entry)[1]) >>> 0)
}

export function chunkDefinition(id: string, payload: string, now: number): Definition {
  const out = new ByteWriter(payload.length + 512)
  const input = {
    id,
    name: RESERVED_HANDLERS.chunk,
    isGenerated: false,
    ifAbsent: true,
    keyTtlMs: 0,
    policyText: '',
    payload,
    madeAt: Math.floor(now),
    schedule: { kind: 'at', at: CHUNK_DUE_AT },
  } as const
  writeDefinition(out, input, callerIdOfRun(id), 1)
  const bytes = out.take()
  return new Definition(new ByteReader(bytes), bytes.length)
}

/** Returns the id prefix shared by all chunks of the run. The chunks of a dead letter stay when it moves. */
export function chunkIdPrefix({ task, instant }: ChunkOwner): string {
  return `${originalIdOf(task)}${NOTICE_ID_SEPARATOR}p${instant.toString(36)}.`
}

export function chunkIdsOf(owner: ChunkOwner, entry: StepEntry): string[] {
  const head = `${chunkIdPrefix(owner)}${parseChunkReference(entry)[0]}`
  return Array.from({ length: Math.ceil(bytesOfBody(entry) / CHUNK_BYTES) }, (_, n) => `${head}.${n}`)
}

/** Splits an entry's body into chunk payloads, and returns the entry with a reference in place of its body. */
export function toChunks(entry: StepEntry, generation: number): { entry: StepEntry; payloads: string[] } {
  const { kind, key, body } = entry
  const { hi, lo } = hash64(body, hash64(`${generation} ${kind} ${key}`).lo)
  const bytes = Buffer.from(body.buffer, body.byteOffset, body.length)
  const payloads: string[] = []
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES)
    payloads.push(`"${bytes.toString('base64', at, at + CHUNK_BYTES)}"`)
  const hash = [hi, lo].map(word => word.toString(36).padStart(7, '0')).join('')
  return { entry: { ...entry, body: Buffer.from(`\0${hash}.${body.length}`) }, payloads }
}

/**
 * Restores an entry's body, or returns the entry unchanged if a chunk is missing. `textOf` returns a chunk's base64.
 */
export function fromChunks(
  owner: ChunkOwner,
  entry: StepEntry,
  textOf: (id: string) => string | undefined,
): StepEntry {
  const body = Buffer.concat(chunkIdsOf(owner, entry).map(id => Buffer.from(textOf(id) ?? '', 'base64')))
  return body.length === bytesOfBody(entry) ? { ...entry, body } : entry
}

function parseChunkReference({ body }: Pick<StepEntry, 'body'>): string[] {
  return Buffer.from(body.subarray(1, ALWAYS_INLINE_BYTES_MAX)).toString('latin1').split('.')
}
