/**
 * The application thread's end of the channel to the engine. It batches outgoing messages into one frame and dispatches
 * incoming messages. Frames are flushed in a microtask, which measured a third faster than setImmediate.
 */

import { inEmptyContext } from '../../adapters/system/async-context.ts'
import { ByteReader, type ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { FrameWriter } from '../../lib/frame-writer.ts'
import { microtask } from '../../lib/time/microtask.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'

/** A component that sends and receives its own message types over the link. */
export interface LinkUser {
  /**
   * Handles a message, or returns false if the type belongs to another component. The type byte has already been read.
   */
  message(type: number, reader: ByteReader): boolean
  /** Appends this component's pending messages to the outgoing frame. The frame is taken before any other call. */
  flush(out: ByteWriter): void
  /** Called when the channel closes. */
  closed(): void
}

export class EngineLink {
  readonly #channel: WorkerChannel
  readonly #components: LinkUser[] = []
  readonly #out = new FrameWriter(16 * 1024)
  #isFlushScheduled = false
  #open = true

  constructor(channel: WorkerChannel) {
    this.#channel = channel
  }

  /** Registers the components and starts the channel. Call this only once. */
  start(...users: LinkUser[]): void {
    this.#components.push(...users)
    // The channel retains the async context of the code that created the node.
    this.#channel.start({
      frame: bytes => inEmptyContext(() => this.#onFrame(bytes)),
      closed: () => this.#onClosed(),
    })
  }

  /** Schedules a flush in a microtask. */
  flushSoon(): void {
    if (this.#isFlushScheduled || !this.#open) return
    this.#isFlushScheduled = true
    microtask(() => {
      this.#isFlushScheduled = false
      this.flush()
    })
  }

  close(): void {
    if (!this.#open) return
    this.flush()
    this.#channel.close()
    this.#onClosed()
  }

  /** Sends pending messages immediately, for example when a large batch should not wait for the microtask. */
  flush(): void {
    if (!this.#open) return
    for (const user of this.#components) user.flush(this.#out)
    const frame = this.#out.takeFrame()
    if (frame !== undefined) this.#channel.send(frame)
  }

  /**
   * Dispatches each message in a frame from the engine. A corrupt frame closes the link instead of crashing the
   * application, because later frames cannot be trusted.
   */
  #onFrame(bytes: Uint8Array): void {
    if (!this.#open) return
    try {
      const reader = new ByteReader(bytes)
      while (reader.remaining > 0) {
        const type = reader.u8()
        if (!this.#components.some(user => user.message(type, reader)))
          throw new CorruptBytes(`the engine sent the unknown message type ${type}`)
      }
    } catch (error) {
      if (!(error instanceof CorruptBytes) && !(error instanceof SyntaxError)) throw error
      this.close()
    }
  }

  #onClosed(): void {
    if (!this.#open) return
    this.#open = false
    for (const user of this.#components) inEmptyContext(() => user.closed())
  }
}
