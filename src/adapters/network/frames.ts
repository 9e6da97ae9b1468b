/**
 * Framing for a channel's stream. Each frame has an eight-byte header, followed by its body. The header is validated
 * against the channel's size limit before any memory is allocated.
 *
 *     0  magic 0xCA    1  version    2  type    3  zero    4-7  body length, big-endian
 *
 * A `data` frame carries an engine message. A `credit` frame (four bytes) lets the peer send that many more data bytes.
 * `ping` and `pong` frames are empty and check that a silent peer is alive.
 */

import { CorruptBytes } from '../../lib/bytes.ts'

export const FRAME_HEADER_BYTES = 8
const MAGIC = 0xca
const VERSION = 1
const FRAME_TYPE_CODES = { data: 1, credit: 2, ping: 3, pong: 4 } as const
const CREDIT_FRAME_BODY_BYTES = 4

type FrameType = keyof typeof FRAME_TYPE_CODES

interface FrameSink {
  /** Receives the body of a data frame. The buffer is not reused, so the receiver may keep it. */
  data(frame: Uint8Array): void
  credit(bytes: number): void
  ping(): void
  pong(): void
}

export function writeFrameHeader(target: Uint8Array, at: number, type: FrameType, length: number): void {
  target[at] = MAGIC
  target[at + 1] = VERSION
  target[at + 2] = FRAME_TYPE_CODES[type]
  target[at + 3] = 0
  target[at + 4] = length >>> 24
  target[at + 5] = length >>> 16
  target[at + 6] = length >>> 8
  target[at + 7] = length
}

export function creditFrame(bytes: number): Uint8Array {
  const frame = new Uint8Array(FRAME_HEADER_BYTES + CREDIT_FRAME_BODY_BYTES)
  writeFrameHeader(frame, 0, 'credit', CREDIT_FRAME_BODY_BYTES)
  new DataView(frame.buffer).setUint32(FRAME_HEADER_BYTES, bytes)
  return frame
}

export function emptyFrame(type: 'ping' | 'pong'): Uint8Array {
  const frame = new Uint8Array(FRAME_HEADER_BYTES)
  writeFrameHeader(frame, 0, type, 0)
  return frame
}

/** Reassembles complete frames from chunks of any size. */
export class FrameDecoder {
  readonly #bytesMax: number
  readonly #sink: FrameSink
  readonly #head = new Uint8Array(FRAME_HEADER_BYTES)
  #headBytes = 0
  /** The content of the current frame. */
  #body: Uint8Array | undefined
  #bodyBytes = 0
  #type = 0

  /** `bytesMax` is the maximum size of a data frame. */
  constructor(bytesMax: number, sink: FrameSink) {
    this.#bytesMax = bytesMax
    this.#sink = sink
  }

  /**
   * Decodes a received chunk and passes each complete frame to the sink. Throws CorruptBytes on malformed input, after
   * which the decoder is unusable. A frame may be a view of the chunk, so the caller must not reuse the chunk.
   */
  push(bytes: Uint8Array): void {
    let at = 0
    while (at < bytes.length) {
      at = this.#body === undefined ? this.#pushHeader(bytes, at) : this.#pushBody(this.#body, bytes, at)
    }
  }

  #pushHeader(bytes: Uint8Array, from: number): number {
    let head = bytes
    let at = from
    if (this.#headBytes > 0 || bytes.length - from < FRAME_HEADER_BYTES) {
      const part = bytes.subarray(from, from + FRAME_HEADER_BYTES - this.#headBytes)
      this.#head.set(part, this.#headBytes)
      this.#headBytes += part.length
      if (this.#headBytes < FRAME_HEADER_BYTES) return from + part.length
      head = this.#head
      at = 0
      from += part.length
    } else {
      from += FRAME_HEADER_BYTES
    }
    this.#headBytes = 0
    const length = this.#checkHeader(head, at)
    const { buffer, byteOffset } = bytes
    // The receiver may keep the frame, so a view must not retain much more memory than a copy.
    if (from + length <= bytes.length && 2 * length > buffer.byteLength) {
      this.#deliver(new Uint8Array(buffer, byteOffset + from, length))
      return from + length
    }
    if (length === 0) this.#deliver(new Uint8Array(0))
    else {
      this.#body = new Uint8Array(length)
      this.#bodyBytes = 0
    }
    return from
  }

  #pushBody(body: Uint8Array, bytes: Uint8Array, from: number): number {
    const to = Math.min(bytes.length, from + body.length - this.#bodyBytes)
    body.set(from === 0 && to === bytes.length ? bytes : bytes.subarray(from, to), this.#bodyBytes)
    this.#bodyBytes += to - from
    if (this.#bodyBytes === body.length) {
      this.#body = undefined
      this.#deliver(body)
    }
    return to
  }

  #checkHeader(head: Uint8Array, at: number): number {
    if (head[at] !== MAGIC || head[at + 3] !== 0)
      throw new CorruptBytes('the data does not start with a Carillon frame header')
    if (head[at + 1] !== VERSION)
      throw new CorruptBytes(`unsupported frame version ${head[at + 1]} (expected ${VERSION})`)
    const length =
      (head[at + 4] as number) * 0x1000000 +
      (((head[at + 5] as number) << 16) | ((head[at + 6] as number) << 8) | (head[at + 7] as number))
    this.#type = head[at + 2] as number
    switch (this.#type) {
      case FRAME_TYPE_CODES.data:
        if (length < 1 || length > this.#bytesMax) {
          throw new CorruptBytes(`a data frame has ${length} bytes (expected 1 to ${this.#bytesMax})`)
        }
        return length
      case FRAME_TYPE_CODES.credit:
        if (length !== CREDIT_FRAME_BODY_BYTES)
          throw new CorruptBytes(
            `a flow control frame has ${length} bytes (expected ${CREDIT_FRAME_BODY_BYTES})`,
          )
        return length
      case FRAME_TYPE_CODES.ping:
      case FRAME_TYPE_CODES.pong:
        if (length !== 0) throw new CorruptBytes(`a ping or pong frame has ${length} bytes (expected 0)`)
        return length
      default:
        throw new CorruptBytes(`unknown frame type ${this.#type}`)
    }
  }

  #deliver(body: Uint8Array): void {
    switch (this.#type) {
      case FRAME_TYPE_CODES.data:
        this.#sink.data(body)
        return
      case FRAME_TYPE_CODES.credit:
        this.#sink.credit(new DataView(body.buffer, body.byteOffset).getUint32(0))
        return
      case FRAME_TYPE_CODES.ping:
        this.#sink.ping()
        return
      default:
        this.#sink.pong()
    }
  }
}
