/** Long polling: holds client requests open until a relevant update arrives. */

import type { Clock } from '../ports/clock.ts'

/** Maximum time that a request stays open. It must be shorter than the call deadline. */
const WAIT_MS_MAX = 5000

export class LongPolls<News = void> {
  readonly #clock: Pick<Clock, 'setTimer'>
  readonly #open = new Set<(news: News) => void>()

  constructor(clock: Pick<Clock, 'setTimer'>) {
    this.#clock = clock
  }

  get size(): number {
    return this.#open.size
  }

  /** Resolves with the result of `respond` at the first update that satisfies `isAwaited`, or after `waitMs`. */
  wait<A>(waitMs: number, isAwaited: (news: News) => boolean, answer: () => A): Promise<A> {
    return new Promise(resolve => {
      const end = (): void => {
        timer.cancel()
        this.#open.delete(told)
        resolve(answer())
      }
      const told = (news: News): void => {
        if (isAwaited(news)) end()
      }
      const timer = this.#clock.setTimer(Math.min(Math.max(0, waitMs), WAIT_MS_MAX), end)
      this.#open.add(told)
    })
  }

  tell(news: News): void {
    for (const told of [...this.#open]) told(news)
  }
}
