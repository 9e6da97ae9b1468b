/** Replaces properties of shared objects for the duration of a simulation. */

import { syncBuiltinESMExports } from 'node:module'

export class Replacements {
  readonly #originals: Array<readonly [object, string, PropertyDescriptor | undefined]> = []

  set(target: object, name: string, value: unknown): void {
    this.#originals.push([target, name, Object.getOwnPropertyDescriptor(target, name)])
    Object.defineProperty(target, name, { value, configurable: true, writable: true })
  }

  restore(): void {
    for (const [target, name, original] of this.#originals.splice(0).reverse())
      if (original === undefined) Reflect.deleteProperty(target, name)
      else Object.defineProperty(target, name, original)
    syncBuiltinESMExports()
  }
}
