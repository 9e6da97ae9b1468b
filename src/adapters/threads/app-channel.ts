/**
 * The channel from one of Carillon's threads to the application thread.
 *
 * Other threads and processes keep finishing runs while the application's event loop is blocked. The events of those runs
 * would fill the port's queue. A listener must not delay the runs, so this channel drops the excess events and warns.
 */

import type { MessagePort } from 'node:worker_threads'
import { BatchingPortChannel } from './batching-channel.ts'

export class AppChannel extends BatchingPortChannel {
  readonly #eventBytesMax: number
  readonly #warn: (line: string) => void
  /** An estimate of the unread `run` and `retry` events. Payloads and responses have their own limits. */
  #eventBytes = 0
  #isDropping = false

  constructor(
    port: MessagePort,
    eventBytesMax: number,
    warn: (line: string) => void,
    hasDueTimer = (): boolean => false,
  ) {
    super(port, hasDueTimer)
    this.#eventBytesMax = eventBytesMax
    this.#warn = warn
  }

  admitEvent(type: string, bytes: number): boolean {
    if (type !== 'run' && type !== 'retry') return true
    const wasDropping = this.#isDropping
    this.#eventBytes = Math.min(this.#eventBytes, this.unreadBytes)
    // Resume at half of the limit, so that a slow listener does not cause a warning for every other event.
    this.#isDropping = this.#eventBytes > this.#eventBytesMax / (wasDropping ? 2 : 1)
    if (!this.#isDropping) this.#eventBytes += bytes
    else if (!wasDropping)
      this.#warn(
        `Listeners miss the "run" and "retry" events from ${new Date().toISOString()} until the event loop catches up, because more than ${this.#eventBytesMax} bytes of events are unread. Look up the missing outcomes with runs(), and check for code that blocks the event loop.`,
      )
    return !this.#isDropping
  }
}
