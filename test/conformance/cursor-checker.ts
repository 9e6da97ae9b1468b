/** Checks what a cursor returns during concurrent writes, against the rule in src/ports/store.ts. */

import { expect } from 'vitest'

export interface CheckedRange {
  readonly gte: string
  readonly lt: string
  readonly reverse?: boolean
}

export class CursorChecker {
  readonly #range: CheckedRange
  /** Every value that each key has had since the cursor was opened. `undefined` means that the key was absent. */
  readonly #had = new Map<string, Set<string | undefined>>()
  #last: string | undefined

  constructor(range: CheckedRange, model: ReadonlyMap<string, string>) {
    this.#range = range
    for (const [key, value] of model) this.#had.set(key, new Set([value]))
  }

  /** To be called after each write. */
  written(model: ReadonlyMap<string, string>): void {
    for (const key of new Set([...this.#had.keys(), ...model.keys()])) {
      const had = this.#had.get(key) ?? new Set([undefined])
      this.#had.set(key, had.add(model.get(key)))
    }
  }

  judge(page: ReadonlyArray<readonly [key: string, value: string]>, max: number): void {
    expect(page.length).toBeLessThanOrEqual(max)
    for (const [key, value] of page) {
      expect(this.#isAhead(key), `'${key}' comes in its order, and once`).toBe(true)
      expect([...(this.#had.get(key) ?? [])], `'${key}' has had the value that is shown`).toContain(value)
      this.#expectNoneBefore(key)
      this.#last = key
    }
    if (page.length === 0) this.#expectNoneBefore(undefined)
  }

  /**
   * Asserts that the cursor skipped no continuously present key before `next`, or before the end if `next` is
   * undefined.
   */
  #expectNoneBefore(next: string | undefined): void {
    for (const [key, had] of this.#had) {
      const isBefore = next === undefined || (this.#range.reverse === true ? key > next : key < next)
      if (isBefore && this.#isAhead(key)) expect(had, `'${key}' was not shown`).toContain(undefined)
    }
  }

  #isAhead(key: string): boolean {
    const { gte, lt, reverse = false } = this.#range
    if (key < gte || key >= lt) return false
    return this.#last === undefined || (reverse ? key < this.#last : key > this.#last)
  }
}
