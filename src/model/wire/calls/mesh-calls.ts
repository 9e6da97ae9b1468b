/** The interfaces through which the handlers of calls reach the mesh, which is in a higher layer. */

import type { CarillonError } from '../../../errors.ts'
import type { FreezeProgress, FreezeState, FreezeView, Thawed } from '../../task/controls/freeze.ts'
import type { CollectedQueues } from '../../task/controls/queues.ts'
import type { StatusView } from '../../task/views.ts'
import type { CallRequest, CallResponses } from '../calls.ts'
import type { RunNotesReport } from '../history.ts'
import type { PeerMethod } from '../responses.ts'
import type { KnownTask, KnownVoters, NodeFreeze } from './peers.ts'

export type MeshRequest = CallRequest<
  | 'forget-stores'
  | 'drain'
  | 'recover'
  | 'abandon-commits'
  | 'ring'
  | 'ready'
  | 'attempt'
  | 'outbox'
  | 'await-replica'
>

/** What the other nodes know about a task. */
export interface PeerTaskReports {
  readonly answers: readonly KnownTask[]
  /** True if every node that may know the task has responded. */
  readonly isWhole: boolean
}

/** Tells whether this node may lack data that other nodes have (engine/mesh/missing-data.ts). */
export interface MissingDataChecks {
  /** Returns the error to send instead of reporting the task as absent or finished. Call it before the read. */
  absenceRejection(taskId: string): CarillonError | undefined
  /** Returns the error to send instead of listing the range. */
  rangeRejection(range: number): CarillonError | undefined
  /** Returns the error to send while the range's run history is still moving to this node. Call it before the read. */
  historyRejection(range: number): CarillonError | undefined
  /**
   * Like `rangeRejection`, for all ranges of a search, a count or a page of the run history. Returns a promise if this
   * node must first catch up with a range's owner.
   */
  listRejection(request: CallRequest): CarillonError | undefined | Promise<CarillonError | undefined>
  /** Whether this node is cut off from the majority, or from all replicas of the range. */
  lacksCurrentCopy(range: number): boolean
}

/** The other nodes' attempt notes for a run. */
export interface PeerRunNotes {
  readonly answers: readonly RunNotesReport[]
  /** True if every node that may have notes has responded. */
  readonly isWhole: boolean
}

/** Handles the freeze calls (engine/requests/controls/freeze.ts). */
export interface FreezeCalls {
  readonly view: FreezeView | undefined
  readonly latest: FreezeView | undefined
  /** True if this node has been unable to start runs for a while, because no member has sent it the freeze state. */
  readonly waitsForWord: boolean
  /** The freeze state that this node includes in its response to the `clock` call. */
  readonly word: Pick<CallResponses['clock'], 'freeze'>
  freeze(forMs: number, why: string | undefined): Promise<FreezeView>
  thaw(requestId?: string): Promise<Thawed>
  progress(): Promise<FreezeProgress>
  exchange(theirs: FreezeState | undefined): Promise<NodeFreeze>
}

/** The freeze states that the other nodes reported. */
export interface PeerFreezeStates {
  readonly self: string
  readonly answers: ReadonlyMap<string, NodeFreeze>
}

export type PeerRequest<M extends PeerMethod> = CallRequest<M> & { readonly method: M }

/** The outcome of one call to several nodes. Each node is in exactly one field, in the order in which it was called. */
export interface PeerResponses<M extends PeerMethod> {
  readonly responses: ReadonlyMap<string, CallResponses[M]>
  /** The nodes that were disconnected, overloaded or too slow, or sent a malformed response. */
  readonly unreachable: readonly string[]
  /** The nodes that responded with an error, or whose version does not support the call. */
  readonly rejected: readonly string[]
}

/** Calls other nodes (engine/mesh/peers/ask.ts). */
export interface PeerCalls {
  ask<M extends PeerMethod>(
    node: string,
    request: PeerRequest<M>,
    withinMs: number,
  ): Promise<CallResponses[M]>
  askAll<M extends PeerMethod>(
    nodes: readonly string[],
    request: PeerRequest<M>,
    withinMs: number,
  ): Promise<PeerResponses<M>>
}

/** Handles the calls that need a mesh. */
export interface MeshCalls {
  readonly isClockConfirmed: boolean
  /** The Raft voters known to this node, or undefined if it has not joined a mesh. */
  readonly voters: KnownVoters | undefined
  /** This node's display name. */
  readonly name: string | undefined
  /** All nodes in the roster, live or not. The list is empty until this node joins a mesh. */
  readonly nodes: readonly string[]
  answer(request: MeshRequest): Promise<CallResponses[MeshRequest['method']]>
  /** Delivers only the outbox entries with these ids until the returned function is called. */
  holdDeliveries(except: ReadonlySet<string>): (() => void) | undefined
  /** The ranges that this member keeps because a replica has different contents. */
  readonly mismatchedRanges: readonly number[]
  readonly missingData: MissingDataChecks
  /** Fetches a task's newest runs ahead of its range's history. Returns false if a member has not sent them. */
  fetchHistoryOf(taskId: string): Promise<boolean>
  readonly queueListing: { collect(): Promise<CollectedQueues> }
  readonly others: PeerCalls & {
    readonly self: string
    /** The live nodes other than this one. */
    readonly live: readonly string[]
    /** Queries the task's current and former replicas. */
    known(id: string): Promise<PeerTaskReports>
    /** Queries the task's current and former replicas for their notes on one occurrence. */
    noted(id: string, at: number): Promise<PeerRunNotes>
    /** Returns the status of the other nodes that respond in time. */
    statuses(): Promise<readonly StatusView[]>
    /** Exchanges the freeze state with every connected node. */
    freezes(state: FreezeState | undefined): Promise<PeerFreezeStates>
  }
  /** Returns an error if settings cannot be changed here because a majority of the members is unreachable. */
  inSmallerPart(): CarillonError | undefined
}
