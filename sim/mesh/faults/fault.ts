/**
 * The interface of mesh faults. Each injection of a fault (a "strike" in plans and scenario files) is planned from the
 * seed (planner.ts) and executed later.
 */

import type { Random } from '../../../src/ports/random.ts'
import type { LinkFault } from '../../network/link.ts'
import { below } from '../../seeded-random.ts'
import type { Trace } from '../../trace.ts'
import type { VirtualClock } from '../../virtual-clock.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshNode } from '../node.ts'
import type { DstTransition } from '../tasks/dst-schedules.ts'

/** The targets, duration and strength of one fault injection. */
interface FaultParameters {
  /** Duration of the fault. */
  readonly lastsMs: number
  readonly nodes: readonly number[]
  /** For a link fault, the nodes on the other side. */
  readonly others?: readonly number[]
  /** A fault-specific parameter, such as the packet loss rate or the clock offset in ms. */
  readonly amount?: number
}

export interface PlannedFault extends FaultParameters {
  readonly fault: string
  /** Start time, relative to the start of the fault phase. */
  readonly atMs: number
}

interface PlanContext {
  readonly random: Random
  /** Number of nodes in the mesh. */
  readonly size: number
  /** Whether the fault must leave every running node connected to a majority (see truth.ts). */
  readonly isGentle: boolean
  /** Whether the mesh runs tasks, in which case clock steps stay small. */
  readonly hasTasks: boolean
  /** Spare nodes that the `join` fault can add to the mesh. */
  readonly reserves: readonly number[]
}

export interface MeshFaultContext {
  readonly clock: VirtualClock
  readonly random: Random
  readonly trace: Trace
  readonly history: MeshHistory
  readonly nodes: readonly MeshNode[]
  /** The daylight saving transition during this simulation, if any. */
  readonly night: DstTransition | undefined
  /**
   * Applies a fault to all links from `from` to `to`, and recomputes node health. Returns a function that ends the
   * fault.
   */
  disturb(from: readonly MeshNode[], to: readonly MeshNode[], disturbance: LinkFault): () => void
  /** Disconnects a node's worker, and kills it if `dies` is true. Returns a function that reconnects it. */
  loseWorker(node: MeshNode, dies: boolean): () => void
  /** Looks nodes up by number. */
  nodesOf(numbers: readonly number[] | undefined): MeshNode[]
}

export interface MeshFault {
  readonly name: string
  /** Mean time between two injections. */
  readonly meanMs: number
  /** Whether the fault disables a node's process or disk. A node has at most one such fault at a time. */
  readonly disablesNodes: boolean
  /**
   * Whether the fault permanently removes a member's data or identity. The planner limits the number of such faults.
   */
  readonly removesMember?: boolean
  /** For a fault that can miss a running node, the name of the counter that proves a hit. */
  readonly hitCounter?: string
  /** Plans one injection. Returns undefined if the fault does not apply to this mesh. */
  plan(context: PlanContext): FaultParameters | undefined
  /** Injects the fault. Returns a function that ends it. */
  strike(context: MeshFaultContext, strike: PlannedFault): () => void
}

/** The numbers 0 to size-1 in random order. */
export function randomPermutation(random: Random, size: number): number[] {
  const numbers = Array.from({ length: size }, (_, at) => at)
  for (let at = size - 1; at > 0; at--) {
    const other = below(random, at + 1)
    const number = numbers[at] as number
    numbers[at] = numbers[other] as number
    numbers[other] = number
  }
  return numbers
}

/** Picks one node, and a group of others small enough that the node still reaches a majority without them. */
export function pickNodeAndMinority(random: Random, size: number): { one: number; few: number[] } {
  const [one, ...rest] = randomPermutation(random, size) as [number, ...number[]]
  const most = Math.ceil(size / 2) - 1
  return { one, few: rest.slice(0, 1 + below(random, most)) }
}

export function namesOf(nodes: readonly MeshNode[]): string {
  return nodes.map(node => node.name).join(' ')
}

/** Picks a random duration, biased towards the minimum. */
export function randomDuration(random: Random, leastMs: number, mostMs: number): number {
  return leastMs + random.float() ** 2 * (mostMs - leastMs)
}
