/**
 * A shared-memory ring buffer that carries frames from a worker thread to the engine thread. Sending copies the frame
 * and wakes the engine only if no wake-up is pending. A sent frame is visible immediately, so it survives a crash of
 * the worker.
 *
 * There is one writer and one reader. Frames that do not fit go through postMessage, and sequence numbers let the
 * reader restore the order.
 */

import type { MessagePort } from 'node:worker_threads'
import { ByteWriter } from '../../lib/bytes.ts'
import { writeStarted } from '../../model/wire/worker-protocol.ts'
import type { WorkerChannel, WorkerChannelEvents } from '../../ports/worker-channel.ts'
import { REPLACEMENT_REQUEST_MESSAGE } from './started-worker.ts'

/** Header word indexes: total bytes read, total bytes written (both modulo 2^32), and whether a wake-up is pending. */
const BYTES_READ = 0
const BYTES_WRITTEN = 1
const WAKE_PENDING = 2
/** Byte offset of two doubles: the handle of the most recently started run, and its start time. */
const LAST_RUN_START_OFFSET = 16
const HEADER_BYTES = 32
/** The ring's capacity, which must be a power of 2. A larger ring overflows less often while the engine is busy. */
const RING_BYTES = 64 * 1024
/** Larger frames go through postMessage, so that they do not fill the ring. */
const FRAME_BYTES_MAX = 8 * 1024
/** Size of a frame's header: a u32 sequence number and a u32 length. */
const FRAME_HEADER_BYTES = 8

/** A posted message: a frame that bypassed the ring, or null as a wake-up. */
export type FrameMessage = { readonly number: number; readonly bytes: Uint8Array } | null

export function allocateFrameRing(): SharedArrayBuffer {
  return new SharedArrayBuffer(HEADER_BYTES + RING_BYTES)
}

export class SharedFrameWriter {
  readonly #headerWords: Int32Array
  readonly #ring: Uint8Array
  readonly #ringWords: Uint32Array
  readonly #lastRunStart: Float64Array
  readonly #post: (message: FrameMessage) => void
  #nextSequence = 0
  #written = 0

  constructor(memory: SharedArrayBuffer, post: (message: FrameMessage) => void) {
    this.#headerWords = new Int32Array(memory, 0, 4)
    this.#lastRunStart = new Float64Array(memory, LAST_RUN_START_OFFSET, 2)
    this.#ring = new Uint8Array(memory, HEADER_BYTES)
    this.#ringWords = new Uint32Array(memory, HEADER_BYTES)
    this.#post = post
  }

  /**
   * Sends a frame. The first frame is the JSON ready message, so it is always posted and never merged with protocol
   * frames.
   */
  send(bytes: Uint8Array): void {
    const number = this.#nextSequence++
    const used = (this.#written - Atomics.load(this.#headerWords, BYTES_READ)) >>> 0
    const size = FRAME_HEADER_BYTES + padded(bytes.length)
    if (number === 0 || bytes.length > FRAME_BYTES_MAX || used + size > RING_BYTES)
      return this.#post({ number, bytes })
    const at = this.#written & (RING_BYTES - 1)
    this.#ringWords[at / 4] = number
    this.#ringWords[((at + 4) & (RING_BYTES - 1)) / 4] = bytes.length
    const from = (at + FRAME_HEADER_BYTES) & (RING_BYTES - 1)
    const first = Math.min(bytes.length, RING_BYTES - from)
    this.#ring.set(first === bytes.length ? bytes : bytes.subarray(0, first), from)
    if (first < bytes.length) this.#ring.set(bytes.subarray(first), 0)
    this.#written = (this.#written + size) | 0
    Atomics.store(this.#headerWords, BYTES_WRITTEN, this.#written)
    if (Atomics.exchange(this.#headerWords, WAKE_PENDING, 1) === 0) this.#post(null)
  }

  /** Records the most recently started run. The engine reads this only if the thread dies. */
  noteStart(handle: number, at: number): void {
    this.#lastRunStart[0] = handle
    this.#lastRunStart[1] = at
  }
}

export class SharedFrameReader {
  readonly #headerWords: Int32Array
  readonly #ring: Uint8Array
  readonly #ringWords: Uint32Array
  readonly #lastRunStart: Float64Array
  readonly #onFrame: (bytes: Uint8Array) => void
  /** Posted frames that are waiting for earlier frames, by sequence number. */
  readonly #outOfOrderFrames = new Map<number, Uint8Array>()
  #expectedSequence = 0
  #bytesRead = 0

  /** Consecutive frames may be concatenated into one call of `frame`. */
  constructor(memory: SharedArrayBuffer, frame: (bytes: Uint8Array) => void) {
    this.#headerWords = new Int32Array(memory, 0, 4)
    this.#lastRunStart = new Float64Array(memory, LAST_RUN_START_OFFSET, 2)
    this.#ring = new Uint8Array(memory, HEADER_BYTES)
    this.#ringWords = new Uint32Array(memory, HEADER_BYTES)
    this.#onFrame = frame
  }

  message(message: FrameMessage): void {
    if (message !== null) this.#outOfOrderFrames.set(message.number, message.bytes)
    // Clear the flag before reading, so that any later write triggers another wake-up.
    Atomics.store(this.#headerWords, WAKE_PENDING, 0)
    this.#drain()
  }

  /** Delivers the remaining frames and the last run start. Call this after the exited thread's final message. */
  end(): void {
    this.#drain()
    const [handle, at] = this.#lastRunStart as unknown as [number, number]
    if (handle === 0) return
    const out = new ByteWriter(64)
    writeStarted(out, handle, at)
    this.#onFrame(out.take())
  }

  #drain(): void {
    for (;;) {
      const joined = this.#readConsecutive()
      if (joined !== undefined) this.#onFrame(joined)
      const early = this.#outOfOrderFrames.get(this.#expectedSequence)
      // Stop without checking the ring again. If the worker has written another frame meanwhile, it has also sent
      // another wake-up.
      if (early === undefined) return
      this.#outOfOrderFrames.delete(this.#expectedSequence++)
      this.#onFrame(early)
    }
  }

  /** Reads and concatenates consecutive frames from the ring, up to the next posted frame. */
  #readConsecutive(): Uint8Array | undefined {
    const end = Atomics.load(this.#headerWords, BYTES_WRITTEN)
    const from = this.#bytesRead
    let size = 0
    let to = from
    for (let next = this.#expectedSequence; to !== end && this.#wordAt(to) === next >>> 0; next++) {
      const length = this.#wordAt(to + 4)
      size += length
      to = (to + FRAME_HEADER_BYTES + padded(length)) | 0
    }
    if (to === from) return undefined
    const bytes = new Uint8Array(size)
    let at = 0
    for (let position = from; position !== to; this.#expectedSequence++) {
      const length = this.#wordAt(position + 4)
      this.#copy(bytes, at, position + FRAME_HEADER_BYTES, length)
      at += length
      position = (position + FRAME_HEADER_BYTES + padded(length)) | 0
    }
    this.#bytesRead = to
    Atomics.store(this.#headerWords, BYTES_READ, to)
    return bytes
  }

  #wordAt(position: number): number {
    return this.#ringWords[(position & (RING_BYTES - 1)) / 4] as number
  }

  #copy(bytes: Uint8Array, at: number, position: number, length: number): void {
    const from = position & (RING_BYTES - 1)
    const first = Math.min(length, RING_BYTES - from)
    bytes.set(this.#ring.subarray(from, from + first), at)
    if (first < length) bytes.set(this.#ring.subarray(0, length - first), at + first)
  }
}

/** Rounds a length up, so that each entry is aligned to four bytes. */
function padded(length: number): number {
  return (length + 3) & ~3
}

/** A worker thread's WorkerChannel. It receives frames as messages and sends them through shared memory. */
export class ThreadChannel implements WorkerChannel {
  readonly #port: MessagePort
  readonly #frames: SharedFrameWriter

  constructor(port: MessagePort, memory: SharedArrayBuffer) {
    this.#port = port
    this.#frames = new SharedFrameWriter(memory, message => port.postMessage(message))
  }

  start({ frame, closed }: WorkerChannelEvents): void {
    this.#port.on('message', frame)
    this.#port.on('close', () => closed())
  }

  send(bytes: Uint8Array): void {
    this.#frames.send(bytes)
  }

  /** Records the most recently started run. The engine reads this only if the thread dies. */
  noteStart(handle: number, at: number): void {
    this.#frames.noteStart(handle, at)
  }

  /** Requests a replacement for this worker. */
  replace(): void {
    this.#port.postMessage(REPLACEMENT_REQUEST_MESSAGE)
  }

  close(): void {
    this.#port.close()
  }
}
