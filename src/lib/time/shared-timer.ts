/** Serves any number of timers with one timer of the clock. */

import type { Clock, Timer } from '../../ports/clock.ts'
import { Heap } from '../collections/heap.ts'
import { EarliestTimer } from './earliest-timer.ts'

interface Deadline {
  readonly at: number
  /** Undefined after the call or the cancellation. */
  callback: (() => void) | undefined
}

export class SharedTimer {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #timer: EarliestTimer
  /** A cancelled deadline stays until it is the earliest. */
  readonly #deadlines = new Heap<Deadline>([], (a, b) => a.at - b.at)

  constructor(clock: Pick<Clock, 'monotonic' | 'setTimer'>) {
    this.#clock = clock
    this.#timer = new EarliestTimer(clock, at => this.#callUntil(Math.max(at, clock.monotonic())))
  }

  set(delayMs: number, callback: () => void): Timer {
    const deadline: Deadline = { at: this.#clock.monotonic() + delayMs, callback }
    this.#deadlines.push(deadline)
    this.#timer.fireBy(deadline.at)
    return {
      cancel: () => {
        deadline.callback = undefined
        if (this.#earliest() === undefined) this.#timer.cancel()
      },
    }
  }

  #callUntil(now: number): void {
    for (let next = this.#earliest(); next !== undefined; next = this.#earliest()) {
      if (next.at > now) return this.#timer.fireBy(next.at)
      const { callback } = next
      next.callback = undefined
      callback?.()
    }
  }

  #earliest(): Deadline | undefined {
    while (this.#deadlines.length > 0 && this.#deadlines.peek()?.callback === undefined) this.#deadlines.pop()
    return this.#deadlines.peek()
  }
}
