/** The calls about the receiving node, its permits and its mesh. */

import type { FreezeProgress, FreezeView, Thawed } from '../../task/controls/freeze.ts'
import { isControlChange, type QueueControl } from '../../task/controls/queue-controls.ts'
import type { QueuesResponse } from '../../task/controls/queues.ts'
import { isProcessIncident } from '../../task/monitoring/process-incident.ts'
import type { DrainView, RingView, StatusView } from '../../task/views.ts'
import { WATCHED_TOPICS_MAX } from '../events.ts'
import { areCosts, type CostAnswer, type CostQuery, isPermitState } from '../limits.ts'
import { answer, defineNodeCall, type EmptyResponse } from './definition.ts'
import {
  areStrings,
  check,
  isBoolean,
  isCount,
  isList,
  isNumber,
  isObject,
  isString,
  optional,
} from './fields.ts'

const areTopics = check<readonly string[]>(
  value => isList(value) && value.length <= WATCHED_TOPICS_MAX && value.every(isString),
)

export interface ForgottenStore {
  readonly store: string
  readonly node: string
}

export const NODE_CALLS = {
  // --- Permits for single calls (engine/limits/call-permits.ts). The caller chooses the number `permit`.
  /**
   * Waits for the limit `name`, or else for the rate limits of `handler`. `hasSlot` means that the caller already holds
   * a concurrency slot. `isPrepaid` means that the caller's run has just started and has not used its own rate tokens.
   */
  'take-permit': defineNodeCall(
    {
      permit: isCount,
      name: optional(isString),
      handler: optional(isString),
      tenant: optional(isString),
      costs: optional(areCosts),
      hasSlot: optional(isBoolean),
      isPrepaid: optional(isBoolean),
      /** True if the permit was granted in an earlier session. */
      isHeld: optional(isBoolean),
      /** The handle of the run, if its handler is invoked only after this call. */
      startsRun: optional(isCount),
    },
    answer<EmptyResponse>(),
    { waits: 'without limit' },
  ),
  'end-permit': defineNodeCall({ permit: isCount, state: isPermitState }, answer<EmptyResponse>()),
  /** A client reports that its event loop was blocked. */
  'report-incident': defineNodeCall({ incident: isProcessIncident }, answer<EmptyResponse>()),
  /** Pauses the limit `name` in the whole mesh, or else the limits of `handler`. */
  'back-off': defineNodeCall(
    { forMs: isCount, name: optional(isString), handler: optional(isString), tenant: optional(isString) },
    answer<EmptyResponse>(),
  ),
  /** Ends the pauses that rate limit errors have caused for a limit or handler. */
  'end-pause': defineNodeCall({ name: isString }, answer<EmptyResponse>()),
  /** A handler thread or process asks for costs or a backoff delay. The application thread answers in `next-cost`. */
  cost: defineNodeCall(
    { handler: isString, payload: isString, attempt: optional(isCount) },
    answer<CostAnswer>(),
    { isLocal: true },
  ),
  'next-cost': defineNodeCall({ answer: optional(isObject<CostAnswer>) }, answer<CostQuery>(), {
    isLocal: true,
  }),

  // --- Calls about the receiving node and its mesh.
  /** Returns the counts of every handler in the mesh. */
  queues: defineNodeCall({}, answer<QueuesResponse>()),
  /**
   * Lists the connected hosts that have the handler and the label. `isComplete` is false while some may be connecting.
   * `hasUnnamed` is true if a process that is not a host has them too. `crontabHosts` pairs each of `tasks` with the
   * hosts whose crontabs have its line. `isHostDown` is true if a member's crontab is unknown, because the member is down.
   */
  hosts: defineNodeCall(
    { name: isString, label: optional(isString), tasks: optional(areStrings) },
    answer<{
      hosts: readonly string[]
      isComplete: boolean
      hasUnnamed?: boolean
      crontabHosts?: ReadonlyArray<readonly [task: string, host: string]>
      isHostDown?: boolean
    }>(),
  ),
  /** With `own`, the status of other nodes is omitted. */
  status: defineNodeCall({ own: optional(isBoolean) }, answer<{ status: StatusView }>()),
  /**
   * Waits up to `waitMs` for this node to become ready. `missing` describes what it is waiting for. `isShutOut` means
   * that all other nodes reject it, so waiting will not help. `isIsolated` means that it is a member of an existing mesh
   * and cannot reach a quorum.
   */
  ready: defineNodeCall(
    { waitMs: isNumber },
    answer<{
      ready: boolean
      missing: string | null
      isShutOut: boolean
      isIsolated?: true
      isKeptOnce?: true
    }>(),
  ),
  /** Long-polls for event batches on these topics (events.ts), after the cursor `after`. */
  watch: defineNodeCall(
    { topics: areTopics, after: optional(isString), waitMs: isNumber },
    answer<{ after: string; batches: readonly string[] }>(),
    { waits: 'up to waitMs' },
  ),
  /**
   * Cancels a waiting call. No call has the number 0, so that call carries notices.
   *
   * - `sessionAt` is the time at which the session began, by the caller's clock.
   * - `resendsUpTo` marks the following calls up to that number as resent. A gateway client that sends it also acknowledges rejections.
   * - `receipt` confirms the call's rejection. If the call was deferred, it is the number of the last call that was made
   *   before the row was stored. Otherwise, it is 0.
   */
  forget: defineNodeCall(
    {
      call: isCount,
      sessionAt: optional(isNumber),
      resendsUpTo: optional(isCount),
      receipt: optional(isCount),
    },
    answer<EmptyResponse>(),
  ),
  /** Returns the addresses of the live members. The list is empty on a standalone node. */
  peers: defineNodeCall({}, answer<{ addresses: readonly string[] }>()),
  /** Creates a join token for one other node, valid for `ttlMs`. */
  token: defineNodeCall({ ttlMs: optional(isNumber) }, answer<{ token: string }>()),
  /** Returns the owners and replicas of all ranges, or only of the range of `id`. */
  ring: defineNodeCall({ id: optional(isString) }, answer<{ ring: RingView }>()),
  /**
   * Permanently removes unreachable members from the roster. `who` is a store ID or a node ID, and may be abbreviated.
   */
  'forget-stores': defineNodeCall({ who: isString }, answer<{ forgotten: readonly ForgottenStore[] }>()),
  /** Pauses or resumes a queue on all nodes, or changes its concurrency. */
  'control-queue': defineNodeCall(
    { change: isControlChange, requestId: optional(isString) },
    answer<{ control: QueueControl; wasActive: boolean; unconfirmed: readonly string[] }>(),
  ),
  /** Stops all nodes from starting runs for `forMs`. */
  freeze: defineNodeCall({ forMs: isNumber, why: optional(isString) }, answer<{ freeze: FreezeView }>()),
  thaw: defineNodeCall({ requestId: optional(isString) }, answer<Thawed>()),
  /** Collects the progress of the freeze from all nodes. */
  frozen: defineNodeCall({}, answer<FreezeProgress>()),
  /** Begins to leave the mesh, or reports the progress. */
  drain: defineNodeCall({}, answer<{ drain: DrainView }>(), { isLocal: true }),
  /** Resumes strict tasks after members were lost. `missed` is empty if the Raft group still had its quorum. */
  recover: defineNodeCall({}, answer<{ missed: readonly string[] }>(), { isLocal: true }),
  /**
   * Stops accepting and starting work, waits up to `graceMs` for running attempts, aborts the rest, syncs and closes.
   */
  close: defineNodeCall({ graceMs: isNumber }, answer<EmptyResponse>(), { isLocal: true }),
}
