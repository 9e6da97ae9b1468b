/**
 * Simulates record reads from a partly cached disk. Some complete synchronously, and others later and out of order. A
 * record stays loaded only during the read's callback. Using a record that is not loaded is a violation.
 */

import type { Environment } from './environment.ts'

export class Reads {
  readonly #world: Environment
  readonly #store: string
  readonly #isUp: () => boolean
  /** The records that the current callback may use, keyed as `"<range> <id>"`. */
  readonly #loaded = new Set<string>()

  constructor(world: Environment, store: string, isUp: () => boolean) {
    this.#world = world
    this.#store = store
    this.#isUp = isUp
  }

  /** Calls `find` when the read completes. The IDs that it returns stay loaded while its `done` callback runs. */
  read(range: number, find: () => { readonly ids: Iterable<string>; readonly done: () => void }): void {
    const run = (): void => {
      if (!this.#isUp()) return
      const { ids, done } = find()
      const added: string[] = []
      for (const id of ids) {
        const key = `${range} ${id}`
        if (this.#loaded.has(key)) continue
        this.#loaded.add(key)
        added.push(key)
      }
      done()
      for (const key of added) this.#loaded.delete(key)
    }
    const ms = this.#world.readMs(this.#store)
    if (ms === 0) run()
    else this.#world.agenda.after(ms, run)
  }

  assertLoaded(range: number, id: string): void {
    if (this.#loaded.has(`${range} ${id}`)) return
    this.#world.history.violations.push(`reads: ${id} of range ${range} is not in memory at ${this.#store}`)
  }
}
