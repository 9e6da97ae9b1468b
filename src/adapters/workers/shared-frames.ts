/**
 * Frames from a worker's thread to the engine's through memory that both have: to send one is to copy it, and the engine is woken only if it
 * does not know yet that something is there. Each frame is there as soon as it was sent, so it outlives a thread that dies right after.
 *
 * One writer, one reader. Frames have numbers, as those that find no room come by message: the reader puts them in order.
 */

import type { MessagePort } from 'node:worker_threads'
import { ByteWriter } from '../../lib/bytes.ts'
import { writeStarted } from '../../model/wire/worker-protocol.ts'
import type { WorkerChannel, WorkerChannelEvents } from '../../ports/worker-channel.ts'
import { REPLACE_THREAD } from './started-worker.ts'

/** Bytes that were ever taken, and written, as they wrap at 2^32; whether the reader has been woken. */
const TAKEN = 0
const WRITTEN = 1
const WOKEN = 2
/** Two doubles: the run whose handler was entered last, and when. */
const START_AT = 16
const HEAD_BYTES = 32
/** Room for frames, a power of 2. More: fewer go by message when the engine is busy. */
const ROOM_BYTES = 64 * 1024
/** A longer frame goes by message, and leaves the room to others. */
const FRAME_BYTES_MAX = 8 * 1024
/** Before each frame: its number and its length, u32 each. */
const ENTRY_BYTES = 8

/** By message: a frame that had no room, or nothing but a wake-up. */
export type FrameMessage = { readonly number: number; readonly bytes: Uint8Array } | null

export function sharedFrames(): SharedArrayBuffer {
  return new SharedArrayBuffer(HEAD_BYTES + ROOM_BYTES)
}

export class SharedFrameWriter {
  readonly #words: Int32Array
  readonly #room: Uint8Array
  readonly #roomWords: Uint32Array
  readonly #start: Float64Array
  readonly #post: (message: FrameMessage) => void
  #number = 0
  #written = 0

  constructor(memory: SharedArrayBuffer, post: (message: FrameMessage) => void) {
    this.#words = new Int32Array(memory, 0, 4)
    this.#start = new Float64Array(memory, START_AT, 2)
    this.#room = new Uint8Array(memory, HEAD_BYTES)
    this.#roomWords = new Uint32Array(memory, HEAD_BYTES)
    this.#post = post
  }

  /** The first frame says whether the worker is ready, which is no part of the protocol: it is never joined with others. */
  send(bytes: Uint8Array): void {
    const number = this.#number++
    const used = (this.#written - Atomics.load(this.#words, TAKEN)) >>> 0
    const size = ENTRY_BYTES + padded(bytes.length)
    if (number === 0 || bytes.length > FRAME_BYTES_MAX || used + size > ROOM_BYTES)
      return this.#post({ number, bytes })
    const at = this.#written & (ROOM_BYTES - 1)
    this.#roomWords[at / 4] = number
    this.#roomWords[((at + 4) & (ROOM_BYTES - 1)) / 4] = bytes.length
    const from = (at + ENTRY_BYTES) & (ROOM_BYTES - 1)
    const first = Math.min(bytes.length, ROOM_BYTES - from)
    this.#room.set(first === bytes.length ? bytes : bytes.subarray(0, first), from)
    if (first < bytes.length) this.#room.set(bytes.subarray(first), 0)
    this.#written = (this.#written + size) | 0
    Atomics.store(this.#words, WRITTEN, this.#written)
    if (Atomics.exchange(this.#words, WOKEN, 1) === 0) this.#post(null)
  }

  /** Told only if this thread dies: its handler was entered last. */
  noteStart(handle: number, at: number): void {
    this.#start[0] = handle
    this.#start[1] = at
  }
}

export class SharedFrameReader {
  readonly #words: Int32Array
  readonly #room: Uint8Array
  readonly #roomWords: Uint32Array
  readonly #start: Float64Array
  readonly #frame: (bytes: Uint8Array) => void
  /** Frames that came by message before their turn. */
  readonly #early = new Map<number, Uint8Array>()
  #next = 0
  #taken = 0

  /** Frames that follow each other may be given as one. */
  constructor(memory: SharedArrayBuffer, frame: (bytes: Uint8Array) => void) {
    this.#words = new Int32Array(memory, 0, 4)
    this.#start = new Float64Array(memory, START_AT, 2)
    this.#room = new Uint8Array(memory, HEAD_BYTES)
    this.#roomWords = new Uint32Array(memory, HEAD_BYTES)
    this.#frame = frame
  }

  message(message: FrameMessage): void {
    if (message !== null) this.#early.set(message.number, message.bytes)
    // First, so that what is written from now on wakes again.
    Atomics.store(this.#words, WOKEN, 0)
    this.#takeAll()
  }

  /** The thread has ended, and its last message has come. */
  end(): void {
    this.#takeAll()
    const [handle, at] = this.#start as unknown as [number, number]
    if (handle === 0) return
    const out = new ByteWriter(64)
    writeStarted(out, handle, at)
    this.#frame(out.take())
  }

  #takeAll(): void {
    for (;;) {
      const joined = this.#takeJoined()
      if (joined !== undefined) this.#frame(joined)
      const early = this.#early.get(this.#next)
      // What was written since has woken the reader again.
      if (early === undefined) return
      this.#early.delete(this.#next++)
      this.#frame(early)
    }
  }

  /** All frames whose turn it is, up to one that comes by message. */
  #takeJoined(): Uint8Array | undefined {
    const end = Atomics.load(this.#words, WRITTEN)
    const from = this.#taken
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
    this.#taken = to
    Atomics.store(this.#words, TAKEN, to)
    return bytes
  }

  #wordAt(position: number): number {
    return this.#roomWords[(position & (ROOM_BYTES - 1)) / 4] as number
  }

  #copy(bytes: Uint8Array, at: number, position: number, length: number): void {
    const from = position & (ROOM_BYTES - 1)
    const first = Math.min(length, ROOM_BYTES - from)
    bytes.set(this.#room.subarray(from, from + first), at)
    if (first < length) bytes.set(this.#room.subarray(0, length - first), at + first)
  }
}

/** Each entry begins at a whole word. */
function padded(length: number): number {
  return (length + 3) & ~3
}

/** The WorkerChannel of a worker's thread: frames come by message, and go through shared memory. */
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

  /** Told only if this thread dies: the handler of that run was entered last. */
  noteStart(handle: number, at: number): void {
    this.#frames.noteStart(handle, at)
  }

  /** Another worker is to take the place of this one. */
  replace(): void {
    this.#port.postMessage(REPLACE_THREAD)
  }

  close(): void {
    this.#port.close()
  }
}
