/** The calls that only nodes make to each other. */

import { type FreezeState, isFreezeState } from '../../task/controls/freeze.ts'
import { areQueueControls, type QueueControl } from '../../task/controls/queue-controls.ts'
import type { NodeQueues } from '../../task/controls/queues.ts'
import type { RunView, TaskView } from '../../task/views.ts'
import type { CopiedRuns, EncodedNotes, RunNotesReport } from '../history.ts'
import {
  areClaimedRanges,
  areGrants,
  arePauses,
  areQuotaRequests,
  areSharedStarts,
  type PermitsResponse,
} from '../limits.ts'
import type { QueueLoad } from '../queue-load.ts'
import { isRangeBitmap } from '../range-set.ts'
import { answer, defineNodeCall, type EmptyResponse, TASK_ID_FIELD } from './definition.ts'
import { areStrings, isBoolean, isCount, isList, isNumber, isString, optional } from './fields.ts'
import { PAGINATION_FIELDS } from './listings.ts'

export const PEER_CALLS = {
  /**
   * Returns the node's wall clock in epoch ms and its display name. `group` is null until the node belongs to a mesh.
   */
  clock: defineNodeCall(
    {},
    answer<{
      now: number
      /** True if a majority of the measured clocks agree with this node's clock. */
      isConfirmed?: boolean
      group?: KnownVoters | null
      /** Optional so that a node without the list gets a version error, instead of counting as unreachable. */
      capabilities?: readonly string[]
      name?: string | undefined
      freeze?: FreezeState | 'unheard'
      queueControls?: readonly QueueControl[]
      hasCalendars?: boolean | undefined
    }>(),
  ),
  /** Asks whether the caller must wait before it isolates a run. `isRemote` is true if the run's worker is in another process. */
  quarantine: defineNodeCall(
    { isRemote: isBoolean, isolationMs: optional(isCount) },
    answer<{ hasConflict: boolean }>(),
  ),
  /** Whether the owners of all tasks have received the outcomes that a client has sent, up to its current `session`. */
  'confirm-outcomes': defineNodeCall(
    { worker: isString, session: isCount },
    answer<{ isConfirmed: boolean }>(),
  ),
  /** Pauses the aging of the receiver's request log, because the caller holds a call that may be repeated. */
  'keep-requests': defineNodeCall({}, answer<EmptyResponse>()),
  /** Counts the receiver's ranges. The count is null if the receiver may still need an outcome from the client. */
  'confirmed-ranges': defineNodeCall(
    { worker: isString, session: isCount },
    answer<{ count: number | null }>(),
  ),
  /**
   * Makes the receiver abandon its ranges' lost commits during a recovery. `abandoned` counts those ranges. `isWaiting`
   * is true while the receiver cannot serve the strict tasks of all its ranges.
   */
  'abandon-commits': defineNodeCall({}, answer<{ abandoned: number; isWaiting: boolean }>()),
  /** Sends the caller's freeze state, and returns the receiver's state after merging. */
  'freeze-state': defineNodeCall({ state: optional(isFreezeState) }, answer<NodeFreeze>()),
  /** Sends queue controls, and returns the receiver's controls that supersede them. */
  'queue-controls': defineNodeCall(
    { controls: areQueueControls },
    answer<{ isStored: boolean; later: readonly QueueControl[] }>(),
  ),
  /** Returns what this node knows about a task. The task's owner sends this call. */
  known: defineNodeCall(TASK_ID_FIELD, answer<KnownTask>()),
  /**
   * Returns what this node recorded about the attempts of the run scheduled for `at`. The task's owner sends this call.
   */
  noted: defineNodeCall({ ...TASK_ID_FIELD, at: isNumber }, answer<RunNotesReport>()),
  /**
   * Returns a page of these ranges' run history, for a replica that has copied their tasks. With `task`, the pages have
   * only that task's newest runs.
   */
  'past-runs': defineNodeCall(
    {
      ranges: isRangeBitmap,
      since: isNumber,
      after: PAGINATION_FIELDS.after,
      task: optional(isString),
    },
    answer<CopiedRuns>(),
  ),
  /**
   * Responds once the member `store` has the receiver's changes of these ranges, or after a time limit. `mayLag` is
   * true if the limit has expired, or if one of the ranges has moved to another owner.
   */
  'await-replica': defineNodeCall({ ranges: isRangeBitmap, store: isString }, answer<{ mayLag: boolean }>()),
  /**
   * Sends another replica the run history that the journal does not replicate: details of attempts, and some finished
   * runs. The data is in base64.
   */
  'run-notes': defineNodeCall(
    { notes: isList<EncodedNotes>, runs: isList<CopiedRuns['runs'][number]> },
    answer<EmptyResponse>(),
  ),
  /** Counts the tasks of these ranges by handler and state. */
  'queue-counts': defineNodeCall({ ranges: isRangeBitmap }, answer<NodeQueues>()),
  /** Returns this node's queued and running work for these handlers. */
  'queue-load': defineNodeCall({ handlers: areStrings }, answer<QueueLoad>()),
  /** Exchanges requests and grants for mesh-wide concurrency and rate limits. See PermitsRequest in limits.ts. */
  permits: defineNodeCall(
    {
      from: isString,
      asks: areQuotaRequests,
      grants: areGrants,
      keeps: areClaimedRanges,
      copies: areSharedStarts,
      needsSync: optional(isBoolean),
      pauses: optional(arePauses),
    },
    answer<PermitsResponse>(),
  ),
}

/** What one node knows about a task, as reported to the owner. */
export interface KnownTask {
  readonly task: TaskView | null
  /** The task's runs, newest first. */
  readonly runs: readonly RunView[]
}

/** The Raft voters as of one log entry. */
export interface KnownVoters {
  /** A higher generation supersedes all earlier Raft groups (protocols/consensus/group-disk.ts). */
  readonly generation: number
  readonly index: number
  readonly voters: readonly string[]
  /** The term of the entry at `index`. */
  readonly term?: number | undefined
  /**
   * A later configuration that may be uncommitted. Nodes that have it use it for elections, so it needs a live majority
   * too.
   */
  readonly proposed?:
    | { readonly index: number; readonly term: number; readonly voters: readonly string[] }
    | undefined
}

/** One node's freeze state and remaining activity. */
export interface NodeFreeze {
  readonly state?: FreezeState | undefined
  /** True if the state is synced to the node's disk. */
  readonly isKept: boolean
  /** True if the freeze is active by the node's own clock. */
  readonly isFrozen: boolean
  /** The nodes in this node's roster. */
  readonly nodes: readonly string[]
  /**
   * The number of attempts at this node's workers. `handedOut` counts its tasks' attempts at any worker, and `runs`
   * samples their IDs.
   */
  readonly atWorkers: number
  readonly handedOut: number
  readonly runs: readonly string[]
}
