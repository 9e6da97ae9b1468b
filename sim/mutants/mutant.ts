/** A mutant is a deliberate bug, injected by wrapping a port or patching a method. The checkers must detect it. */

import type { Random } from '../../src/ports/random.ts'
import type { StoreHook } from '../process.ts'
import type { VirtualClock } from '../virtual-clock.ts'

export interface MutantPorts {
  readonly clock: VirtualClock
  readonly random: Random
}

export interface Mutant {
  readonly name: string
  /** Describes the faulty behaviour. */
  readonly breaks: string
  readonly mix: string
  /** Set if the bug shows only when both sides of a partition decide. */
  readonly partitions?: 'available' | undefined
  /** Virtual minutes needed to expose the bug. Defaults to the `--minutes` option. */
  readonly minutes?: number
  apply(ports: MutantPorts): { readonly store?: StoreHook; readonly undo: () => void }
}
