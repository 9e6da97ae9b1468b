/** An adaptive delay between mailbox polls. It is short while messages arrive and grows while the mailbox is idle. */

/** The bounds of the poll interval, which trades database load against latency. */
const POLL_MS_MIN = 10
const POLL_MS_MAX = 200
const POLL_GROWTH = 1.2

export class PollBackoff {
  #pollMs = POLL_MS_MIN
  /** Ends the wait, if there is one. */
  wake: () => void = () => undefined

  /** Resets the interval to its minimum, because more messages are likely. */
  reset(): void {
    this.#pollMs = POLL_MS_MIN
  }

  /** Waits until the next poll. Backends with push notifications pass `ms` to override the interval. */
  wait(ms = this.#pollMs): Promise<void> {
    this.#pollMs = Math.min(POLL_MS_MAX, this.#pollMs * POLL_GROWTH)
    return new Promise(resolve => {
      const timer = setTimeout(resolve, ms)
      this.wake = () => {
        clearTimeout(timer)
        resolve()
      }
    })
  }
}
