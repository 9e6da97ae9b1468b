/** WorkerChannel implementations: a MessagePort between threads, and streams between processes. */

import { writeSync } from 'node:fs'
import type { Readable, Writable } from 'node:stream'
import type { MessagePort } from 'node:worker_threads'
import type { WorkerChannel, WorkerChannelEvents } from '../../ports/worker-channel.ts'

/** The receiver confirms its progress after this many bytes. A lower value costs more messages. */
const CONFIRMATION_BYTES = 1024 * 1024

/** A channel between threads that transfers buffers instead of copying them. It closes when either port closes. */
export class MessagePortChannel implements WorkerChannel {
  readonly #port: MessagePort
  #events: WorkerChannelEvents | undefined
  #closed = false
  /** The sent bytes that the other end has not confirmed. Up to `CONFIRMATION_BYTES` of them may have been read. */
  protected unreadBytes = 0
  #bytesSinceConfirmation = 0

  constructor(port: MessagePort) {
    this.#port = port
  }

  start(events: WorkerChannelEvents): void {
    this.#events = events
    this.#port.on('message', (message: Uint8Array | number) => {
      if (typeof message === 'number') this.unreadBytes -= message
      else if (!this.#closed) {
        this.#confirm(message.length)
        events.frame(message)
      }
    })
    this.#port.on('close', () => this.#end())
  }

  send(bytes: Uint8Array): void {
    if (this.#closed) return
    this.unreadBytes += bytes.length
    // Transfer the buffer only if the frame fills it, because a transfer detaches any other data in it.
    const { buffer } = bytes
    if (buffer instanceof ArrayBuffer && buffer.byteLength === bytes.byteLength)
      this.#port.postMessage(bytes, [buffer])
    else this.#port.postMessage(bytes)
  }

  close(): void {
    this.#port.close()
    this.#end()
  }

  #confirm(bytes: number): void {
    this.#bytesSinceConfirmation += bytes
    if (this.#bytesSinceConfirmation < CONFIRMATION_BYTES) return
    this.#port.postMessage(this.#bytesSinceConfirmation)
    this.#bytesSinceConfirmation = 0
  }

  #end(): void {
    if (this.#closed) return
    this.#closed = true
    this.#events?.closed()
  }
}

const LENGTH_PREFIX_BYTES = 4
/** No valid frame is this large, even with a result, steps and follow-ups. A larger length means a corrupt stream. */
const FRAME_BYTES_MAX = 64 * 1024 * 1024

type Send = (bytes: Uint8Array) => void

/** A channel between processes, with one stream per direction. Each frame has a little-endian u32 length prefix. */
export class StreamChannel implements WorkerChannel {
  readonly send: Send
  readonly #input: Readable
  #chunks: Buffer[] = []
  #bytes = 0
  /** The number of buffered bytes needed before parsing can continue. */
  #neededBytes = LENGTH_PREFIX_BYTES

  constructor(input: Readable, send: Send) {
    this.#input = input
    this.send = send
    // Ignore stream errors, because the `close` event reports the disconnect.
    input.on('error', () => undefined)
  }

  start({ frame, closed }: WorkerChannelEvents): void {
    this.#input.on('data', (chunk: Buffer) => {
      this.#chunks.push(chunk)
      this.#bytes += chunk.length
      if (this.#bytes >= this.#neededBytes) this.#read(frame)
    })
    this.#input.once('close', () => closed())
  }

  close(): void {
    this.#input.destroy()
  }

  #read(frame: (bytes: Uint8Array) => void): void {
    const all =
      this.#chunks.length === 1 ? (this.#chunks[0] as Buffer) : Buffer.concat(this.#chunks, this.#bytes)
    let at = 0
    this.#neededBytes = LENGTH_PREFIX_BYTES
    while (all.length - at >= LENGTH_PREFIX_BYTES) {
      const end = at + LENGTH_PREFIX_BYTES + all.readUInt32LE(at)
      if (end - at > FRAME_BYTES_MAX) return this.close()
      if (end > all.length) {
        this.#neededBytes = end - at
        break
      }
      // Copy the frame, because the receiver owns it and may retain it.
      frame(Uint8Array.prototype.slice.call(all, at + LENGTH_PREFIX_BYTES, end))
      at = end
    }
    this.#chunks = at === all.length ? [] : [all.subarray(at)]
    this.#bytes = all.length - at
  }
}

/** Returns a send function that buffers frames until the stream can accept them. */
export function createStreamSender(output: Writable): Send {
  output.on('error', () => undefined)
  return bytes => {
    if (output.destroyed) return
    output.cork()
    output.write(lengthPrefix(bytes))
    if (bytes.length > 0) output.write(bytes)
    output.uncork()
  }
}

/**
 * Returns a send function that writes synchronously, so a sent frame survives a crash of this process. The descriptor
 * must be in blocking mode.
 */
export function createSyncSender(output: number): Send {
  return bytes => {
    const all = Buffer.concat([lengthPrefix(bytes), bytes])
    try {
      for (let at = 0; at < all.length; ) at += writeSync(output, all, at)
    } catch (error) {
      // EPIPE means that the reader has exited.
      if ((error as NodeJS.ErrnoException).code !== 'EPIPE') throw error
    }
  }
}

function lengthPrefix({ length }: Uint8Array): Buffer {
  const head = Buffer.allocUnsafe(LENGTH_PREFIX_BYTES)
  head.writeUInt32LE(length)
  return head
}
