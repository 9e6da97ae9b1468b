/** Limits the work for one page of a search, and splits that work into slices so that due runs start on time. */

import type { Clock } from '../../../ports/clock.ts'

/** Well below the time that a node waits for a peer's response. */
const PAGE_MS = 500
const SLICE_MS = 2

export class SearchBudget {
  readonly #clock: Clock
  readonly #pageEndsAt: number
  #sliceEndsAt: number

  constructor(clock: Clock) {
    this.#clock = clock
    this.#pageEndsAt = clock.monotonic() + PAGE_MS
    this.#sliceEndsAt = clock.monotonic() + SLICE_MS
  }

  get isSpent(): boolean {
    return this.#clock.monotonic() >= this.#pageEndsAt
  }

  get mustYield(): boolean {
    return this.#clock.monotonic() >= this.#sliceEndsAt
  }

  async yield(): Promise<void> {
    await new Promise<void>(resolve => this.#clock.defer(resolve))
    this.#sliceEndsAt = this.#clock.monotonic() + SLICE_MS
  }
}
