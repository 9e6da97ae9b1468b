/** The deadlines of in-flight attempts. All deadlines share one timing wheel and one timer. */

import type { Clock, Timer } from '../../ports/clock.ts'
import { TimingWheel } from '../timers/timing-wheel.ts'
import type { DueRun } from './due-run.ts'
import type { Attempt } from './worker-connection.ts'

export class AttemptDeadlines<R extends DueRun> {
  readonly #clock: Clock
  readonly #onExpired: (attempts: ReadonlyArray<Attempt<R>>) => void
  readonly #wheel: TimingWheel<Attempt<R>>
  #timer: Timer | undefined
  /** When the timer fires, on the monotonic clock. */
  #timerAt = Number.POSITIVE_INFINITY
  #stopped = false

  constructor(clock: Clock, onExpired: (attempts: ReadonlyArray<Attempt<R>>) => void) {
    this.#clock = clock
    this.#onExpired = onExpired
    this.#wheel = new TimingWheel(clock.monotonic(), { capacity: 64 })
  }

  set(attempt: Attempt<R>, ms: number): void {
    const due = this.#clock.monotonic() + ms
    attempt.deadline = this.#wheel.add(due, attempt)
    if (due < this.#timerAt) this.#setTimer(due)
  }

  cancel(attempt: Attempt<R>): void {
    if (attempt.deadline !== 0) this.#wheel.cancel(attempt.deadline)
    attempt.deadline = 0
  }

  stop(): void {
    this.#stopped = true
    this.#timer?.cancel()
    this.#timer = undefined
  }

  #setTimer(at: number): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#timerAt = at
    if (this.#stopped || at === Number.POSITIVE_INFINITY) return
    this.#timer = this.#clock.setTimer(at - this.#clock.monotonic(), () => this.#expire())
  }

  #expire(): void {
    const due: Array<Attempt<R>> = []
    this.#wheel.advance(this.#clock.monotonic(), due, Number.POSITIVE_INFINITY)
    for (const attempt of due) attempt.deadline = 0
    this.#onExpired(due)
    this.#setTimer(this.#wheel.nextDue())
  }
}
