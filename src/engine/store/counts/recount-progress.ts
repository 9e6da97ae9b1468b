/** Logs the progress of a recount (task-counts.ts), because the node serves no call until it has ended. */

import type { Clock } from '../../../ports/clock.ts'

/** A shorter recount logs nothing. */
const INTERVAL_MS = 2000

export class RecountProgress {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #log: (line: string) => void
  readonly #beganAt: number
  #loggedAt: number
  #count = 0

  constructor(clock: Pick<Clock, 'monotonic'>, log: (line: string) => void) {
    this.#clock = clock
    this.#log = log
    this.#beganAt = this.#loggedAt = clock.monotonic()
  }

  add(tasks: number): void {
    this.#count += tasks
    const now = this.#clock.monotonic()
    if (now < this.#loggedAt + INTERVAL_MS) return
    this.#loggedAt = now
    this.#log(`Indexing the stored tasks before the node starts: ${this.#count} so far.`)
  }

  finish(): void {
    if (this.#loggedAt === this.#beganAt) return
    const seconds = Math.round((this.#clock.monotonic() - this.#beganAt) / 1000)
    this.#log(`Indexed ${this.#count} stored tasks in ${seconds} s.`)
  }
}
