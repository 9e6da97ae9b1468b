/**
 * The history of a mesh simulation: what the nodes reported, and which faults were injected. The checkers read it after
 * the run. All times are on the monotonic clock.
 */

import type { RejectionCode } from '../../src/protocols/membership/messages.ts'
import type { MemberState, MemberView, StoreId } from '../../src/protocols/membership/view.ts'
import { SimulationHistory } from '../run.ts'
import type { TaskHistory } from './tasks/task-history.ts'

/** One process start, with the member ID and boot number from its disk. */
export interface NodeStart {
  readonly at: number
  readonly node: number
  readonly store: StoreId
  readonly boot: number
  readonly startId: string
  /** Serial number of the node's disk. Each wipe or restore increments it. */
  readonly disk: number
}

export interface ViewReport {
  readonly at: number
  readonly node: number
  readonly view: MemberView
}

/** Records that a node declared the current incarnation of another member away or gone. */
export interface UnreachableAlarm {
  readonly at: number
  /** The node whose view changed. `about` is the node that it declared unreachable. */
  readonly node: number
  readonly about: number
  readonly state: MemberState
  /** How long the member had actually been healthy (truth.ts), or undefined if it was unhealthy. */
  readonly healthyMs: number | undefined
  /** The name of a node whose poor connectivity may justify the alarm, if any. */
  readonly excuse: string | undefined
}

interface BootstrapReport {
  readonly at: number
  readonly node: number
  readonly store: StoreId
  readonly meshId: string
}

interface RejectionReport {
  readonly at: number
  readonly node: number
  readonly store: StoreId
  readonly code: RejectionCode | 'ROLLED_BACK'
}

/**
 * A node's actual state. `cut-off` means running without good links to a majority. `apart` means that the node has left
 * or has not joined yet.
 */
export type NodeState = 'apart' | 'down' | 'starting' | 'up' | 'cut-off' | 'paused' | 'stopping'

/** A fault that was injected, with its actual start and end. */
export interface InjectedFault {
  readonly fault: string
  readonly from: number
  to: number
  readonly nodes: readonly number[]
  readonly others: readonly number[]
}

export class MeshHistory extends SimulationHistory {
  readonly starts: NodeStart[] = []
  /** All process exits. `isOrderly` marks graceful shutdowns. */
  readonly ends: { readonly at: number; readonly node: number; readonly isOrderly?: boolean }[] = []
  /** The start of each graceful shutdown, with its grace period. */
  readonly stops: { readonly at: number; readonly node: number; readonly graceMs: number }[] = []
  readonly views: ViewReport[] = []
  readonly alarms: UnreachableAlarm[] = []
  readonly founded: BootstrapReport[] = []
  /** The state of each node over time (node-states.ts). */
  readonly states: { readonly at: number; readonly node: number; readonly state: NodeState }[] = []
  /** Range ownership changes. A process that exits releases its ranges without an entry here. */
  readonly ownershipChanges: {
    readonly at: number
    readonly node: number
    readonly range: number
    /** True if the node acquired the range, and false if it released the range. */
    readonly acts: boolean
  }[] = []
  /** The differences between a node's task counts and a full scan. */
  readonly wrongCounts: { readonly at: number; readonly node: number; readonly text: string }[] = []
  /** The strict changes that a node published without a Raft commit. */
  readonly uncommittedChanges: { readonly at: number; readonly node: number; readonly text: string }[] = []
  readonly rejections: RejectionReport[] = []
  /** Every time that a node's failure detector suspected a member of being dead, or learned of such a suspicion. */
  readonly suspicions: { readonly at: number; readonly node: number; readonly about: StoreId }[] = []
  readonly injectedFaults: InjectedFault[] = []
  /** The voters that each running node knew when a fault began. */
  readonly voterSets: { readonly at: number; readonly node: number; readonly voters: readonly number[] }[] =
    []
  /** Periods in which retransmissions or a slow link delayed frames by seconds. */
  readonly congestionPeriods: { from: number; to: number }[] = []
  /** The task workload's history, or undefined in membership-only simulations. */
  tasks: TaskHistory | undefined
  /** When all running nodes agreed on the correct view, or undefined if they did not agree in time. */
  agreedAt: number | undefined
  /** From this time until `endedAt`, the views must be stable. */
  stableFrom = Number.POSITIVE_INFINITY
  /** A description of each node's view, if the nodes failed to agree. */
  disagreement = ''
}
