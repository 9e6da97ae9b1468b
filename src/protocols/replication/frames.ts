/**
 * Framing for the `replication` and `bulk` channels. One frame carries messages of many ranges to one peer.
 *
 * Layout: u8 'C', u8 'R', u8 version, u8 kind, 16-byte mesh ID, then messages with a u32 length each. A message that
 * exceeds a frame is split into parts: u32 message length, u32 offset, then the part's bytes. An out-of-order part
 * throws CorruptBytes, and the connection must be closed.
 */

import { ByteReader, ByteWriter, CorruptBytes, hexOf } from '../../lib/bytes.ts'
import { BATCH_BYTES_MAX } from './change-batch.ts'
import {
  COPIED_REQUEST_LOG_BYTES_MAX,
  type ReplicationMessage,
  readMessage,
  writeMessage,
} from './messages.ts'
import type { ActorNames } from './state-codec.ts'
import { VectorDeltas } from './vector-deltas.ts'

const MAGIC_C = 0x43
const MAGIC_R = 0x52
const VERSION = 4
const WHOLE_MESSAGES_FRAME = 0
const PARTIAL_MESSAGE_FRAME = 1
const MESH_ID_BYTES = 16
const FRAME_HEADER_BYTES = 4 + MESH_ID_BYTES
/** Maximum message size: the largest batch or request log, plus space for the other fields. */
const MESSAGE_BYTES_MAX = BATCH_BYTES_MAX + COPIED_REQUEST_LOG_BYTES_MAX

/** Returns true if the message is sent on the `bulk` channel. */
export function isBulk({ type }: ReplicationMessage): boolean {
  return type === 'append' || type === 'copy-chunk'
}

/** Packs one turn's messages for one peer and channel into as few frames as possible. */
export class FrameWriter {
  readonly #meshId: Uint8Array
  readonly #names: ActorNames
  readonly #vectors: VectorDeltas
  readonly #bytesMax: number
  readonly #message = new ByteWriter(4096)
  readonly #frame = new ByteWriter(4096)
  #frames: Uint8Array[] = []

  constructor(mesh: string, names: ActorNames, bytesMax: number) {
    this.#meshId = Buffer.from(mesh, 'hex')
    this.#vectors = new VectorDeltas(names)
    this.#names = { learning: names.learning, vectors: this.#vectors }
    this.#bytesMax = bytesMax
  }

  /** `usesDeltas` may be true only if the receiver can read delta-encoded version vectors. */
  add(message: ReplicationMessage, usesDeltas = false): void {
    this.#vectors.range = usesDeltas ? message.range : undefined
    this.#message.reset()
    writeMessage(this.#message, message, this.#names)
    const bytes = this.#message.view()
    if (FRAME_HEADER_BYTES + 4 + bytes.length > this.#bytesMax) return this.#addParts(bytes)
    const frame = this.#frame
    if (frame.position + 4 + bytes.length > this.#bytesMax) this.#end()
    if (frame.position === 0) this.#begin(WHOLE_MESSAGES_FRAME)
    frame.u32le(bytes.length)
    frame.bytes(bytes)
  }

  take(): Uint8Array[] {
    this.#end()
    const frames = this.#frames
    this.#frames = []
    return frames
  }

  #addParts(bytes: Uint8Array): void {
    if (bytes.length > MESSAGE_BYTES_MAX) throw new RangeError(`a message of ${bytes.length} bytes`)
    this.#end()
    const room = this.#bytesMax - FRAME_HEADER_BYTES - 8
    for (let at = 0; at < bytes.length; at += room) {
      this.#begin(PARTIAL_MESSAGE_FRAME)
      this.#frame.u32le(bytes.length)
      this.#frame.u32le(at)
      this.#frame.slice(bytes, at, Math.min(at + room, bytes.length))
      this.#end()
    }
  }

  #begin(kind: number): void {
    const frame = this.#frame
    frame.u8(MAGIC_C)
    frame.u8(MAGIC_R)
    frame.u8(VERSION)
    frame.u8(kind)
    frame.bytes(this.#meshId)
  }

  #end(): void {
    if (this.#frame.position > 0) this.#frames.push(this.#frame.take())
    this.#frame.reset()
  }
}

/** Decodes the frames of one peer and channel. */
export class FrameReader {
  readonly #meshId: Buffer
  readonly #names: ActorNames
  #parts: Uint8Array[] = []
  #partsBytes = 0
  #partsTotal = 0

  constructor(mesh: string, names: ActorNames) {
    this.#meshId = Buffer.from(mesh, 'hex')
    this.#names = { learning: names.learning, vectors: new VectorDeltas(names) }
  }

  /** Returns the frame's messages. Throws CorruptBytes, discarding all of them, if any part is invalid. */
  read(frame: Uint8Array): ReplicationMessage[] {
    const reader = new ByteReader(frame)
    if (reader.u8() !== MAGIC_C || reader.u8() !== MAGIC_R) throw new CorruptBytes('not a replication frame')
    const version = reader.u8()
    if (version !== VERSION)
      throw new CorruptBytes(`unsupported replication frame version ${version} (expected ${VERSION})`)
    const kind = reader.u8()
    const mesh = reader.bytes(MESH_ID_BYTES)
    if (!this.#meshId.equals(mesh))
      throw new CorruptBytes(`a replication frame belongs to another mesh (${hexOf(mesh)})`)
    if (kind === PARTIAL_MESSAGE_FRAME) return this.#readPart(reader)
    if (kind !== WHOLE_MESSAGES_FRAME) throw new CorruptBytes(`unknown replication frame kind ${kind}`)
    if (this.#partsTotal > 0)
      throw new CorruptBytes(`a new frame interrupted a fragmented message of ${this.#partsTotal} bytes`)
    const messages: ReplicationMessage[] = []
    while (reader.remaining > 0) {
      const length = reader.u32le()
      if (length > reader.remaining)
        throw new CorruptBytes(
          `a replication message declares ${length} bytes, but only ${reader.remaining} remain`,
        )
      const end = reader.position + length
      messages.push(readMessage(new ByteReader(frame, reader.position, end), this.#names))
      reader.position = end
    }
    return messages
  }

  #readPart(reader: ByteReader): ReplicationMessage[] {
    const [total, at] = [reader.u32le(), reader.u32le()]
    const isNext = at === this.#partsBytes && (at === 0 || total === this.#partsTotal)
    const { remaining } = reader
    if (!isNext || total > MESSAGE_BYTES_MAX || remaining === 0 || at + remaining > total)
      throw new CorruptBytes(
        `a message fragment is out of order or out of bounds (${remaining} bytes at offset ${at} of ${total})`,
      )
    this.#parts.push(reader.bytes(remaining).slice())
    this.#partsBytes += remaining
    this.#partsTotal = total
    if (this.#partsBytes < total) return []
    const bytes = new Uint8Array(total)
    let offset = 0
    for (const part of this.#parts) {
      bytes.set(part, offset)
      offset += part.length
    }
    this.#parts = []
    this.#partsBytes = 0
    this.#partsTotal = 0
    return [readMessage(new ByteReader(bytes), this.#names)]
  }
}
