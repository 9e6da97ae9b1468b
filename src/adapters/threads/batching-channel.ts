/**
 * The channel on which Carillon's own threads receive frames from the application's threads.
 *
 * Node.js delivers up to 1,000 messages of a port before it continues its event loop, including messages that arrive
 * meanwhile. A worker answers each batch of runs with another message. On a slow machine, that exchange would delay
 * finished writes, sockets and timers by seconds. This channel therefore delivers only the first frame of an event-loop
 * iteration immediately. The other frames are delivered together at the end of the iteration, so they share one turn.
 */

import type { WorkerChannelEvents } from '../../ports/worker-channel.ts'
import { MessagePortChannel } from './channels.ts'

export class BatchingPortChannel extends MessagePortChannel {
  /** The frames that wait for the end of this iteration, or undefined if the iteration has had no frame. */
  #waiting: Uint8Array[] | undefined

  override start(events: WorkerChannelEvents): void {
    const deliverWaiting = (): void => {
      for (let frame = this.#waiting?.shift(); frame !== undefined; frame = this.#waiting?.shift())
        events.frame(frame)
      this.#waiting = undefined
    }
    super.start({
      frame: frame => {
        if (this.#waiting !== undefined) return void this.#waiting.push(frame)
        this.#waiting = []
        setImmediate(deliverWaiting)
        events.frame(frame)
      },
      closed: () => {
        deliverWaiting()
        events.closed()
      },
    })
  }

  override close(): void {
    this.#waiting = undefined
    super.close()
  }
}
