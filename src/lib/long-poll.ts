/** Long polling: holds client requests open until a relevant update arrives. */

import type { Clock } from '../ports/clock.ts'

/** Maximum time that a request stays open. It must be shorter than the call deadline. */
const WAIT_MS_MAX = 5000

export class LongPolls<News = void> {
  readonly #clock: Pick<Clock, 'setTimer'>
  readonly #listeners = new Set<(update: News) => void>()

  constructor(clock: Pick<Clock, 'setTimer'>) {
    this.#clock = clock
  }

  get size(): number {
    return this.#listeners.size
  }

  /** Resolves with the result of `respond` at the first update that satisfies `isAwaited`, or after `waitMs`. */
  wait<A>(waitMs: number, isAwaited: (update: News) => boolean, respond: () => A): Promise<A> {
    return new Promise(resolve => {
      const end = (): void => {
        timer.cancel()
        this.#listeners.delete(listener)
        resolve(respond())
      }
      const listener = (update: News): void => {
        if (isAwaited(update)) end()
      }
      const timer = this.#clock.setTimer(Math.min(Math.max(0, waitMs), WAIT_MS_MAX), end)
      this.#listeners.add(listener)
    })
  }

  notify(update: News): void {
    for (const listener of [...this.#listeners]) listener(update)
  }
}
