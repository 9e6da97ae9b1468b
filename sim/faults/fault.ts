/** The interface of faults in the standalone simulation, and the objects that a fault may manipulate. */

import type { Random } from '../../src/ports/random.ts'
import type { SimulatedClient } from '../client.ts'
import type { History } from '../history.ts'
import type { SimulatedNode } from '../node.ts'
import type { SimulatedDisk } from '../simulated-store.ts'
import type { Trace } from '../trace.ts'
import type { VirtualClock } from '../virtual-clock.ts'

export interface FaultContext {
  readonly clock: VirtualClock
  readonly random: Random
  readonly history: History
  readonly trace: Trace
  readonly disk: SimulatedDisk
  readonly node: SimulatedNode
  readonly clients: readonly SimulatedClient[]
  /** Multiplier for the latency of disk operations. The normal value is 1. */
  readonly diskSlowdown: { factor: number }
}

export interface Fault {
  readonly name: string
  /** Mean time between two injections of the fault. */
  readonly meanMs: number
  /** For a fault that can miss a running node, the name of the counter that proves a hit. */
  readonly hitCounter?: string
  /** Injects the fault. Returns its duration and a function that ends it, or undefined if it is not possible now. */
  inject(context: FaultContext): { readonly lastsMs: number; readonly end: () => void } | undefined
}
