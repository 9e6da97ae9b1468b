/** The wait of a box for its next look: short while messages come, longer and longer while none does. */

/** An interval grows from the first to the last. Lower: more statements; higher: calls wait longer. */
const POLL_MS_MIN = 10
const POLL_MS_MAX = 200
const POLL_GROWTH = 1.2

export class MessageWait {
  #pollMs = POLL_MS_MIN
  /** Ends the wait, if there is one. */
  wake: () => void = () => undefined

  /** More messages may come soon. */
  shorten(): void {
    this.#pollMs = POLL_MS_MIN
  }

  /** `ms`: in place of the interval, where the database tells of messages. */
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
