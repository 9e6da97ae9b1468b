/**
 * MeshHistory: the reports of a mesh's nodes, and the faults that struck them. The checkers judge from this alone. Each
 * instant is on the monotonic clock.
 */

import type { RefusalCode } from '../../src/protocols/membership/messages.ts'
import type { MemberState, MemberView, StoreId } from '../../src/protocols/membership/view.ts'
import { RunHistory } from '../run.ts'
import type { TaskHistory } from './tasks/task-history.ts'

/** A start of a process on a store, with the state of its disk: nodes' reports are compared with it. */
export interface StoreStart {
  readonly at: number
  readonly node: number
  readonly store: StoreId
  readonly boot: number
  readonly startId: string
  /** The number of the node's disk: each wipe and each restored image counts as another. */
  readonly disk: number
}

export interface ViewReport {
  readonly at: number
  readonly node: number
  readonly view: MemberView
}

/** A node holds a member for worse than before, in the member's present start. */
export interface Alarm {
  readonly at: number
  /** The node that holds it for that. */
  readonly node: number
  readonly about: number
  readonly state: MemberState
  /** How long the member has been healthy (truth.ts), ms; undefined: it is not. */
  readonly healthyMs: number | undefined
  /** The node that may have had reason to spread it, if there was one. */
  readonly excuse: string | undefined
}

interface Founded {
  readonly at: number
  readonly node: number
  readonly store: StoreId
  readonly meshId: string
}

interface Refused {
  readonly at: number
  readonly node: number
  readonly store: StoreId
  readonly code: RefusalCode | 'ROLLED_BACK'
}

/** `cut-off`: it runs, and has no good links with a majority. `apart`: it is not part of the mesh, or not yet. */
export type NodeState = 'apart' | 'down' | 'starting' | 'up' | 'cut-off' | 'paused' | 'stopping'

/** A fault of nodes or links, as it was carried out. */
export interface StrikeReport {
  readonly fault: string
  readonly from: number
  to: number
  readonly nodes: readonly number[]
  readonly others: readonly number[]
}

export class MeshHistory extends RunHistory {
  readonly starts: StoreStart[] = []
  /** The ends of processes, of any kind; `isOrderly`: by an orderly stop. */
  readonly ends: { readonly at: number; readonly node: number; readonly isOrderly?: boolean }[] = []
  /** The orderly stops, with the grace for running attempts. */
  readonly stops: { readonly at: number; readonly node: number; readonly graceMs: number }[] = []
  readonly views: ViewReport[] = []
  readonly alarms: Alarm[] = []
  readonly founded: Founded[] = []
  /** The state of each node over time (node-states.ts). */
  readonly states: { readonly at: number; readonly node: number; readonly state: NodeState }[] = []
  /** Acquired and released ranges; a process that ended has released its ranges without a report. */
  readonly acting: {
    readonly at: number
    readonly node: number
    readonly range: number
    readonly acts: boolean
  }[] = []
  readonly refusals: Refused[] = []
  /** Suspected members, for each suspicion that a node had or heard of. */
  readonly suspicions: { readonly at: number; readonly node: number; readonly about: StoreId }[] = []
  readonly strikes: StrikeReport[] = []
  /** Periods in which retransmissions or a slow link delayed frames by seconds. */
  readonly jams: { from: number; to: number }[] = []
  /** Undefined: the mesh has no tasks. */
  tasks: TaskHistory | undefined
  /** When all running nodes had the same, right view; undefined: not within the bound. */
  agreedAt: number | undefined
  /** There are no faults from then on, until `endedAt`. */
  restsAt = Number.POSITIVE_INFINITY
  /** The view of each node at the end of the time, if they did not agree. */
  disagreement = ''
}
