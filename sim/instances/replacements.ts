/** Replaces properties of shared objects for the duration of a simulation. */

import { syncBuiltinESMExports } from 'node:module'

export class Replacements {
  readonly #undos: Array<() => void> = []

  set(target: object, name: string, value: unknown): void {
    const original = Object.getOwnPropertyDescriptor(target, name)
    Object.defineProperty(target, name, { value, configurable: true, writable: true })
    this.#undos.push(() => {
      if (original === undefined) Reflect.deleteProperty(target, name)
      else Object.defineProperty(target, name, original)
    })
  }

  /**
   * Replaces a global while `isActive` returns true. Other code reads and assigns the global as usual, so a test
   * framework can install and remove its fake timers at any time.
   */
  setGlobal(name: string, value: unknown, isActive: () => boolean): void {
    let outer: unknown = Reflect.get(globalThis, name)
    const get = (): unknown => (isActive() ? value : outer)
    const set = (assigned: unknown): void => {
      outer = assigned
    }
    Object.defineProperty(globalThis, name, { get, set, configurable: true })
    this.#undos.push(() => {
      if (Object.getOwnPropertyDescriptor(globalThis, name)?.get === get)
        Object.defineProperty(globalThis, name, { value: outer, configurable: true, writable: true })
    })
  }

  append<T>(list: readonly T[], item: T): void {
    const mutable = list as T[]
    mutable.push(item)
    this.#undos.push(() => mutable.splice(mutable.indexOf(item), 1))
  }

  restore(): void {
    for (const undo of this.#undos.splice(0).reverse()) undo()
    syncBuiltinESMExports()
  }
}
