/** Tracks timers whose holders can outlive a component, so that the component can cancel them all when it stops. */

import type { Clock, Timer } from '../../ports/clock.ts'

export class TimerGroup {
  readonly #timers = new Set<Timer>()
  #isStopped = false

  /** After `stop`, the returned timer never fires. */
  set(clock: Pick<Clock, 'setTimer'>, delayMs: number, callback: () => void): Timer {
    if (this.#isStopped) return { cancel: () => undefined }
    const timer = clock.setTimer(delayMs, () => {
      this.#timers.delete(timer)
      callback()
    })
    this.#timers.add(timer)
    return {
      cancel: () => {
        this.#timers.delete(timer)
        timer.cancel()
      },
    }
  }

  stop(): void {
    this.#isStopped = true
    for (const timer of this.#timers) timer.cancel()
    this.#timers.clear()
  }
}
