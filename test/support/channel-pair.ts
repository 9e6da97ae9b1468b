/**
 * Returns both ends of an in-thread WorkerChannel that behaves like a MessagePort. Frames are copied and arrive in
 * order in a later turn. Closing one end closes the other after the pending frames.
 */

import type { WorkerChannel, WorkerChannelEvents } from '../../src/ports/worker-channel.ts'

export function channelPair(): [WorkerChannel, WorkerChannel] {
  const a = new ChannelEnd()
  const b = new ChannelEnd()
  a.other = b
  b.other = a
  return [a, b]
}

type Item = Uint8Array | 'close'

class ChannelEnd implements WorkerChannel {
  other!: ChannelEnd
  #events: WorkerChannelEvents | undefined
  readonly #waiting: Item[] = []
  #closed = false

  start(events: WorkerChannelEvents): void {
    this.#events = events
    this.#deliver()
  }

  send(bytes: Uint8Array): void {
    if (this.#closed) return
    this.other.#receive(bytes.slice())
    // `send` takes ownership of the frame. Overwrite it to expose a sender that still reads it.
    bytes.fill(0xee)
  }

  close(): void {
    if (this.#closed) return
    this.#end()
    this.other.#receive('close')
  }

  #receive(item: Item): void {
    this.#waiting.push(item)
    this.#deliver()
  }

  #deliver(): void {
    setImmediate(() => {
      if (this.#events === undefined || this.#closed) return
      const item = this.#waiting.shift()
      if (item === 'close') this.#end()
      else if (item !== undefined) this.#events.frame(item)
      if (this.#waiting.length > 0) this.#deliver()
    })
  }

  #end(): void {
    if (this.#closed) return
    this.#closed = true
    setImmediate(() => this.#events?.closed())
  }
}
