/**
 * The channel on which Carillon's own threads receive frames from the application's threads.
 *
 * Node.js delivers up to 1,000 messages of a port before it continues its event loop, including messages that arrive
 * meanwhile. A worker answers each batch of runs with another message. On a slow machine, that exchange would delay
 * finished writes, sockets and timers by seconds. This channel therefore lets the event loop continue at regular intervals,
 * and whenever a task's timer is due. The frames that arrive meanwhile are delivered together at the end of that iteration.
 */

import type { MessagePort } from 'node:worker_threads'
import type { WorkerChannelEvents } from '../../ports/worker-channel.ts'
import { monotonicNow } from '../system/native-time.ts'
import { MessagePortChannel } from './channels.ts'

/**
 * How long the exchange of frames may keep the event loop from continuing. With a shorter time, workers get runs too rarely
 * to keep up with bulk calls. The queued tasks then reach the old generation, which costs a tenth of the throughput.
 */
export const UNINTERRUPTED_MS_MAX = 50

export class BatchingPortChannel extends MessagePortChannel {
  /** The frames that wait for the end of this iteration, or undefined while frames are delivered immediately. */
  #waiting: Uint8Array[] | undefined
  /** When the waiting frames were last delivered, in monotonic ms. */
  #continuedAt = Number.NEGATIVE_INFINITY
  readonly #hasDueTimer: () => boolean

  constructor(port: MessagePort, hasDueTimer: () => boolean) {
    super(port)
    this.#hasDueTimer = hasDueTimer
  }

  override start(events: WorkerChannelEvents): void {
    const deliverWaiting = (): void => {
      for (let frame = this.#waiting?.shift(); frame !== undefined; frame = this.#waiting?.shift())
        events.frame(frame)
      this.#waiting = undefined
      this.#continuedAt = monotonicNow()
    }
    super.start({
      frame: frame => {
        if (this.#waiting !== undefined) return void this.#waiting.push(frame)
        if (monotonicNow() - this.#continuedAt >= UNINTERRUPTED_MS_MAX || this.#hasDueTimer()) {
          this.#waiting = []
          setImmediate(deliverWaiting)
        }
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
