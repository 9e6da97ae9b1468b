/** Helpers that build mutants by temporarily replacing methods. */

import type { Mutant, MutantPorts } from './mutant.ts'

type Method = (this: unknown, ...args: unknown[]) => unknown

/** Creates a mutant that replaces a method or getter. `make` receives the original and returns the replacement. */
export function patchMutant<Target extends object>(
  name: string,
  breaks: string,
  target: Target,
  method: keyof Target & string,
  make: (original: Method, ports: MutantPorts) => Method,
  mix = 'crash',
): Mutant {
  return {
    name,
    breaks,
    mix,
    apply: ports => {
      const before = Object.getOwnPropertyDescriptor(target, method)
      if (before === undefined) throw new Error(`mutant ${name}: there is no ${method} to patch`)
      const made = make((before.get ?? before.value) as Method, ports)
      const after = before.get === undefined ? { ...before, value: made } : { ...before, get: made }
      Object.defineProperty(target, method, after)
      return { undo: () => Object.defineProperty(target, method, before) }
    },
  }
}

/** Combines several patches into one mutant. */
export function combineMutants(name: string, breaks: string, mix: string, parts: readonly Mutant[]): Mutant {
  return {
    name,
    breaks,
    mix,
    apply: ports => {
      const undos = parts.map(part => part.apply(ports).undo)
      return {
        undo: () => {
          for (const undo of undos.toReversed()) undo()
        },
      }
    },
  }
}
