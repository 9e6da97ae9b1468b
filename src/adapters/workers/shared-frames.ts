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
import { REPLACE_THREAD } from './started-worker.ts'

/** Header word indexes: total bytes read, total bytes written (both modulo 2^32), and whether a wake-up is pending. */
const BYTES_READ = 0
const BYTES_WRITTEN = 1
const WAKE_PENDING = 2
/** Byte offset of two doubles: the handle of the most recently started run, and its start time. */
const START_AT = 16
const HEADER_BYTES = 32
/** The ring's capacity, which must be a power of 2. A larger ring overflows less often while the engine is busy. */
const RING_BYTES = 64 * 1024
/** Larger frames go through postMessage, so that they do not fill the ring. */
const FRAME_BYTES_MAX = 8 * 1024
/** Size of a frame's header: a u32 sequence number and a u32 length. */
const ENTRY_BYTES = 8

/** A posted message: a frame that bypassed the ring, or null as a wake-up. */
export type FrameMessage = { readonly number: number; readonly bytes: Uint8Array } | null

export function allocateFrameRing(): SharedArrayBuffer {
  return new SharedArrayBuffer(HEADER_BYTES + RING_BYTES)
}

export class SharedFrameWriter {
  readonly #words: Int32Array
  readonly #ring: Uint8Array
  readonly #ringWords: Uint32Array
  readonly #start: Float64Array
  readonly #post: (message: FrameMessage) => void
  #number = 0
  #written = 0

  constructor(memory: SharedArrayBuffer, post: (message: FrameMessage) => void) {
    this.#words = new Int32Array(memory, 0, 4)
    this.#start = new Float64Array(memory, START_AT, 2)
    this.#ring = new Uint8Array(memory, HEADER_BYTES)
    this.#ringWords = new Uint32Array(memory, HEADER_BYTES)
    this.#post = post
  }

  /**
   * Sends a frame. The first frame is the JSON ready message, so it is always posted and never merged with protocol
   * frames.
   */
  send(bytes: Uint8Array): void {
    const number = this.#number++
    const used = (this.#written - Atomics.load(this.#words, BYTES_READ)) >>> 0
    const size = ENTRY_BYTES + padded(bytes.length)
    if (number === 0 || bytes.length > FRAME_BYTES_MAX || used + size > RING_BYTES)
      return this.#post({ number, bytes })
    const at = this.#written & (RING_BYTES - 1)
    this.#ringWords[at / 4] = number
    this.#ringWords[((at + 4) & (RING_BYTES - 1)) / 4] = bytes.length
    const from = (at + ENTRY_BYTES) & (RING_BYTES - 1)
    const first = Math.min(bytes.length, RING_BYTES - from)
    this.#ring.set(first === bytes.length ? bytes : bytes.subarray(0, first), from)
    if (first < bytes.length) this.#ring.set(bytes.subarray(first), 0)
    this.#written = (this.#written + size) | 0
    Atomics.store(this.#words, BYTES_WRITTEN, this.#written)
    if (Atomics.exchange(this.#words, WAKE_PENDING, 1) === 0) this.#post(null)
  }

  /** Records the most recently started run. The engine reads this only if the thread dies. */
  noteStart(handle: number, at: number): void {
    this.#start[0] = handle
    this.#start[1] = at
  }
}

export class SharedFrameReader {
  readonly #words: Int32Array
  readonly #ring: Uint8Array
  readonly #ringWords: Uint32Array
  readonly #start: Float64Array
  readonly #frame: (bytes: Uint8Array) => void
  /** Posted frames that are waiting for earlier frames, by sequence number. */
  readonly #early = new Map<number, Uint8Array>()
  #next = 0
  #bytesRead = 0

  /** Consecutive frames may be concatenated into one call of `frame`. */
  constructor(memory: SharedArrayBuffer, frame: (bytes: Uint8Array) => void) {
    this.#words = new Int32Array(memory, 0, 4)
    this.#start = new Float64Array(memory, START_AT, 2)
    this.#ring = new Uint8Array(memory, HEADER_BYTES)
    this.#ringWords = new Uint32Array(memory, HEADER_BYTES)
    this.#frame = frame
  }

  message(message: FrameMessage): void {
    if (message !== null) this.#early.set(message.number, message.bytes)
    // Clear the flag before reading, so that any later write triggers another wake-up.
    Atomics.store(this.#words, WAKE_PENDING, 0)
    this.#drain()
  }

  /** Delivers the remaining frames and the last run start. Call this after the exited thread's final message. */
  end(): void {
    this.#drain()
    const [handle, at] = this.#start as unknown as [number, number]
    if (handle === 0) return
    const out = new ByteWriter(64)
    writeStarted(out, handle, at)
    this.#frame(out.take())
  }

  #drain(): void {
    for (;;) {
      const joined = this.#readConsecutive()
      if (joined !== undefined) this.#frame(joined)
      const early = this.#early.get(this.#next)
      // Stop without checking the ring again. If the worker has written another frame meanwhile, it has also sent
      // another wake-up.
      if (early === undefined) return
      this.#early.delete(this.#next++)
      this.#frame(early)
    }
  }

  /** Reads and concatenates consecutive frames from the ring, up to the next posted frame. */
  #readConsecutive(): Uint8Array | undefined {
    const end = Atomics.load(this.#words, BYTES_WRITTEN)
    const from = this.#bytesRead
    let size = 0
    let to = from
    for (let next = this.#next; to !== end && this.#wordAt(to) === next >>> 0; next++) {
      const length = this.#wordAt(to + 4)
      size += length
      to = (to + ENTRY_BYTES + padded(length)) | 0
    }
    if (to === from) return undefined
    const bytes = new Uint8Array(size)
    let at = 0
    for (let position = from; position !== to; this.#next++) {
      const length = this.#wordAt(position + 4)
      this.#copy(bytes, at, position + ENTRY_BYTES, length)
      at += length
      position = (position + ENTRY_BYTES + padded(length)) | 0
    }
    this.#bytesRead = to
    Atomics.store(this.#words, BYTES_READ, to)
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
    this.#port.postMessage(REPLACE_THREAD)
  }

  close(): void {
    this.#port.close()
  }
}
