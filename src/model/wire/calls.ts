/**
 * The RPC calls that an engine serves, except `schedule`. Each request and response is one JSON object. CALLS defines
 * every call once. Its types, its input validation and its routing in a mesh are derived from that definition. A call
 * that one engine makes to another also needs the shape of its response in responses.ts.
 */

import type { CarillonError } from '../../errors.ts'
import { CorruptBytes } from '../../lib/bytes.ts'
import type { BulkFilter } from '../task/bulk.ts'
import { decodeCall } from '../task/compatibility-codec.ts'
import {
  type FreezeProgress,
  type FreezeState,
  type FreezeView,
  isFreezeState,
  type Thawed,
} from '../task/controls/freeze.ts'
import { areQueueControls, isControlChange, type QueueControl } from '../task/controls/queue-controls.ts'
import type { CollectedQueues, NodeQueues, QueuesResponse } from '../task/controls/queues.ts'
import { isProcessIncident } from '../task/monitoring/process-incident.ts'
import type { RunForecast } from '../task/monitoring/run-forecast.ts'
import type { ContentFilter, RunSearchPage, TaskSearchPage } from '../task/search.ts'
import type { FamilyState } from '../task/steps/family.ts'
import type { Disownment } from '../task/steps/relatives.ts'
import type { TimedOutVerdict } from '../task/steps/timed-out.ts'
import type {
  BackfillView,
  DrainView,
  Explanation,
  RingView,
  RunLog,
  RunView,
  Skipped,
  StatusView,
  TaskView,
} from '../task/views.ts'
import {
  type AuditMatches,
  type AuditPage,
  isAuditChange,
  isAuditPosition,
  isAuditQuery,
  isStoredAuditEntry,
} from './audit.ts'
import {
  BACKUP_STEPS,
  type BackupPage,
  type BackupSnapshotSet,
  type BackupStep,
  type NodeSnapshot,
  type PendingNotices,
} from './backup.ts'
import { type Precondition, SCAN_OUTPUTS, type ScanOutput, type ScanPage, type Selection } from './bulk.ts'
import { WATCHED_TOPICS_MAX } from './events.ts'
import type { WireError } from './frame.ts'
import type { CopiedRuns, EncodedNotes, RunCountsResponse, RunFilter, RunNotesReport } from './history.ts'
import {
  areClaimedRanges,
  areCosts,
  areGrants,
  arePauses,
  areQuotaRequests,
  areSharedStarts,
  type CostAnswer,
  type CostQuery,
  isPermitState,
  type PermitsResponse,
} from './limits.ts'
import type { QueueLoad } from './queue-load.ts'
import type { PeerMethod } from './responses.ts'
import { type EntryChange, isEntryName, SETTING_NAMES, type SettingName } from './settings.ts'
import { typeText } from './shapes.ts'

/** The length of a base64 bitmap of 65,536 ranges. */
const RANGE_BITMAP_LENGTH_MAX = 10_924
/** The most ids in one `outbox` call. */
export const OUTBOX_IDS_MAX = 1000

const isString = check<string>(value => typeof value === 'string')
const isBoolean = check<boolean>(value => typeof value === 'boolean')
const isNumber = check<number>(Number.isFinite)
const isCount = check<number>(value => Number.isSafeInteger(value) && (value as number) >= 0)
const isInstant = check<number | string>(value => isNumber(value) || isString(value))
const isCallerId = check<string>(value => /^[0-9a-f]{16}$/.test(String(value)))
const isRangeBitmap = check<string>(
  text => isString(text) && text.length <= RANGE_BITMAP_LENGTH_MAX && /^[A-Za-z0-9+/]*={0,2}$/.test(text),
)
const areTopics = check<readonly string[]>(
  value => isList(value) && value.length <= WATCHED_TOPICS_MAX && value.every(isString),
)
const areOutboxIds = check<readonly string[]>(
  value => isList(value) && value.length <= OUTBOX_IDS_MAX && value.every(isString),
)
const areStrings = check<readonly string[]>(value => isList(value) && value.every(isString))
const isSettingName = check<SettingName>(value => SETTING_NAMES.includes(value as SettingName))
const isBackupStep = check<BackupStep>(value => BACKUP_STEPS.includes(value as BackupStep))
const isScanOutput = check<ScanOutput>(value => SCAN_OUTPUTS.includes(value as ScanOutput))
const isSelection = check<Selection>(
  value => isObject<Selection>(value) && isObject(value.filter) && value.cutoff !== null,
)
const isReportedStep = check<'first-step' | 'later-step'>(
  value => value === 'first-step' || value === 'later-step',
)
const isRunOfGeneration = check<{ readonly life: number; readonly instant: number }>(
  value => isObject<Record<string, unknown>>(value) && isNumber(value.life) && isNumber(value.instant),
)
const isEntryChange = check<EntryChange>(value => {
  const { entry, value: json, version } = (value ?? {}) as Partial<EntryChange>
  return isEntryName(entry) && json !== undefined && (version === null || isString(version))
})
/** These two checks are shallow. The contents are validated where they are used. */
const isObject = <T>(value: unknown): value is T => typeof value === 'object' && value !== null
const isList = <T>(value: unknown): value is readonly T[] => Array.isArray(value)
const listOf = <T>(is: TypeGuard<T>): TypeGuard<readonly T[]> =>
  check(value => isList(value) && value.every(is))
const optional = <T>(is: TypeGuard<T>): TypeGuard<T | undefined> =>
  check(value => value === undefined || is(value))

const TASK_ID_FIELD = { id: isString }
const RETRY_FIELDS = { payload: optional(isString), from: optional(isString), asItIs: optional(isBoolean) }
/** If the precondition does not hold, nothing changes, and the response has `skipped` instead of the call's own fields. */
const PRECONDITION_FIELD = { ifUnchanged: optional(isObject<Precondition>) }
/**
 * Paging fields. `after` is the previous page's cursor. Nodes use `ranges` to limit a query to some of a peer's ranges.
 */
const PAGINATION_FIELDS = { after: optional(isString), limit: isNumber, ranges: optional(isRangeBitmap) }
/** Tells a replica to reject a query of the run history if it cannot catch up with the owner. */
const CURRENT_HISTORY_FIELD = { mustBeCurrent: optional(isBoolean) }

export const CALLS = {
  // --- Changes to one task. `copies` is the number of replicas that have the change. `firm` means that no replica can
  // still start the task.
  // `deferredAt` is the time of a call that was stored in the inbox.
  cancel: change(
    { ...PRECONDITION_FIELD, deferredAt: optional(isNumber) },
    answer<ChangeResponse & { cancelled: boolean; firm: boolean }>(),
  ),
  pause: change(PRECONDITION_FIELD, answer<ChangeResponse & { paused: boolean; firm: boolean }>()),
  resume: change(PRECONDITION_FIELD, answer<ChangeResponse & { resumed: boolean }>()),
  trigger: change({}, answer<ChangeResponse & { run: string }>(), { adds: true }),
  /**
   * `at` is a timestamp, or a date or time string in `tz` or the task's time zone. It defaults to the next occurrence,
   * or to all skips with `undo`.
   */
  skip: change(
    { at: optional(isInstant), tz: optional(isString), undo: optional(isBoolean) },
    answer<ChangeResponse & Skipped & { firm: boolean }>(),
    { adds: true },
  ),
  /**
   * Restarts a failed or blocked run, given a run id or a task id (the task's latest such run). `payload` replaces the payload (JSON),
   * `from` names the first step to repeat, and `asItIs` ignores stored steps that the handler no longer calls.
   */
  retry: change({ ...RETRY_FIELDS, ...PRECONDITION_FIELD }, answer<ChangeResponse & { run: string }>(), {
    adds: true,
  }),
  /** Sends a JSON message to a run. `id` is a task ID or a run ID. */
  send: change({ name: isString, value: isString }, answer<ChangeResponse & { run: string }>(), {
    adds: true,
  }),
  /**
   * Restores an exported task (model/task/options/export.ts) from its base64 definition and record. `fired` is the
   * number of occurrences that count towards `max`. The status `known` means that the ID exists and nothing was
   * changed, so the caller schedules the task instead.
   */
  restore: change(
    {
      definition: isString,
      record: optional(isString),
      paused: optional(isBoolean),
      fired: optional(isCount),
    },
    answer<ChangeResponse & { status: 'created' | 'replaced' | 'known' }>(),
  ),
  /** Gives a restored task its pending messages from a backup. */
  'restore-inbox': change({ inbox: isObject<PendingNotices> }, answer<ChangeResponse>()),
  /**
   * Runs past occurrences of a recurring task (engine/requests/backfill.ts). Strings are parsed in the task's time
   * zone.
   */
  backfill: change(
    {
      since: isInstant,
      until: optional(isInstant),
      concurrency: isCount,
      key: optional(isString),
      dryRun: optional(isBoolean),
    },
    answer<BackfillView>(),
  ),

  // --- Queries about one task.
  task: defineTaskQuery(
    {
      /** If true, an owner that may lack the task responds with null instead of an error. */
      isBestEffort: optional(isBoolean),
      wantsRunPayload: optional(isBoolean),
    },
    // `runPayload` is the JSON of the payload that a retry has given the latest run.
    answer<{ task: TaskView | null; runPayload?: string | null }>(),
  ),
  /** The dry run of `retry`. */
  'retry-plan': defineTaskQuery(
    RETRY_FIELDS,
    answer<{ run: string; kept: readonly string[]; again: readonly string[] }>(),
  ),
  /** Returns a task's unfinished and retained runs, newest first. */
  runs: defineTaskQuery({ limit: isNumber }, answer<{ runs: readonly RunView[] }>()),
  /** Waits until the task or run has finished, and returns the run. */
  result: defineTaskQuery({}, answer<{ run: RunView }>(), { waits: 'without limit' }),
  /** Like `result`, but returns null instead of waiting. */
  end: defineTaskQuery({}, answer<{ run: RunView | null }>()),
  /** The lines of run.log, for the task's latest runs or one run id. */
  logs: defineTaskQuery({}, answer<{ logs: RunLog }>()),
  /**
   * Explains why the task did or did not run. `at` or a run ID selects the occurrence, which defaults to the latest.
   */
  explain: defineTaskQuery(
    { at: optional(isNumber), forecast: optional(isBoolean) },
    answer<{ explanation: Explanation }>(),
  ),
  /** Estimates when a run starts and ends. */
  forecast: defineTaskQuery({}, answer<{ forecast: RunForecast }>()),
  /** Whether that attempt of the run still counts: it has not been taken over, cancelled or ended. */
  owned: defineTaskQuery({ attempt: isCount, fence: optional(isString) }, answer<{ owned: boolean }>()),
  /**
   * Returns a run's incoming step entries, such as messages, in base64 (steps.ts), if there are more than `known`. The
   * caller runs the handler but does not own the task.
   */
  news: defineTaskQuery({ known: isCount }, answer<{ news: string | null }>()),
  /**
   * Asks the task's owner for the committed state of an at-most-once or exactly-once attempt that is still running on a
   * former owner. `news` holds the run's incoming messages and child outcomes. The state is `pending` until the owner
   * has applied change `n` of `actor` and processed everything that the attempt reported.
   */
  attempt: defineTaskQuery(
    { fence: isCount, actor: isString, n: isCount },
    answer<{ state: 'pending' | 'running' | 'cancelled' | 'over'; news: string | null }>(),
  ),
  /**
   * Sends the owner all steps (base64) of a run whose rollback may miss some of them. `cleanUp` is the task that undoes
   * them. The call is idempotent, and the caller repeats it until `isDone`.
   *
   * - `isRolledBack` is false if the sender does not know how the run has ended.
   * - `formerOwner` is set if the run's attempt has continued on the sender. It tells which step the attempt began with.
   * - `endedAttempt` is the number of a cancelled attempt that has ended on the sender.
   * - `successor` is the run that has replaced this one, if both sides of a partition have created the task.
   * - `isLeaving` asks the owner to store the report if it cannot be handled yet.
   */
  'step-report': defineTaskQuery(
    {
      steps: isString,
      cleanUp: isString,
      retryRound: isCount,
      isRolledBack: isBoolean,
      formerOwner: optional(isReportedStep),
      endedAttempt: optional(isCount),
      successor: optional(isRunOfGeneration),
      isLeaving: optional(isBoolean),
    },
    answer<{ isDone: boolean }>(),
  ),
  /**
   * A worker reports a step with `undo` that has completed after a timeout. `steps` has the result and the run's `begin`
   * entry. `token` identifies the report, so that a repetition gets the same verdict.
   */
  'timed-out-step': defineTaskQuery(
    {
      life: isNumber,
      firstLife: isBoolean,
      instant: isNumber,
      name: isString,
      strict: isBoolean,
      steps: isString,
      token: isCount,
      isOnce: isBoolean,
    },
    answer<{ verdict: TimedOutVerdict }>(),
  ),
  /** Asks whether a run still needs the task `child`, which it started under `key`. */
  'parent-state': defineTaskQuery(
    { life: isNumber, instant: isNumber, child: isString, key: isString, isAttached: isBoolean },
    answer<{ state: FamilyState }>(),
  ),
  /**
   * Asks what a run means for an operator's action on its child (engine/requests/actions/relatives.ts). `isLatest` is
   * false if the parent task has had a later run. `isCovered` is true if the bulk operation with this `selection` acts on the child through its parent.
   */
  'parent-role': defineTaskQuery(
    {
      life: isNumber,
      instant: isNumber,
      child: isString,
      key: isString,
      selection: optional(isSelection),
    },
    answer<{ disownment: { why: Disownment; run: string } | null; isLatest: boolean; isCovered: boolean }>(),
  ),
  /** Asks whether a child task has ended. If `id` is a request to retry a child, `again` is that child. */
  'child-state': defineTaskQuery(
    { again: optional(isString), key: isString },
    answer<{ state: FamilyState }>(),
  ),
  /**
   * Returns those of `ids` that the outbox of `id`'s range may still deliver. The ids name at-most-once or exactly-once
   * tasks that handlers have scheduled.
   */
  outbox: defineTaskQuery({ ids: areOutboxIds }, answer<{ ids: readonly string[] }>()),

  // --- Listings of tasks and runs. `after` is null on the last page.
  /**
   * Lists tasks by (range, ID). If the request has `ranges`, the response names the ranges that the page covers up to
   * `after`.
   */
  tasks: defineListCall(
    { filter: isObject<TaskFilter>, ...PAGINATION_FIELDS },
    answer<{ tasks: readonly TaskView[]; after: string | null; ranges?: string | undefined }>(),
  ),
  /** Lists the run history, newest first. */
  history: defineListCall(
    { filter: isObject<RunFilter>, ...PAGINATION_FIELDS, ...CURRENT_HISTORY_FIELD },
    answer<{ runs: readonly RunView[]; after: string | null }>(),
  ),
  /** Searches by contents for a limited time (engine/requests/search). */
  'search-tasks': defineListCall(
    { filter: isObject<TaskFilter & ContentFilter>, ...PAGINATION_FIELDS },
    // If the request has `ranges`, `positions` holds the sort key of each task.
    answer<TaskSearchPage & { positions?: readonly number[] }>(),
  ),
  'search-runs': defineListCall(
    { filter: isObject<RunFilter & ContentFilter>, ...PAGINATION_FIELDS, ...CURRENT_HISTORY_FIELD },
    answer<RunSearchPage>(),
  ),
  /** Counts, lists or groups the tasks of a bulk operation for a limited time (engine/requests/bulk). */
  'scan-tasks': defineListCall(
    { selection: isSelection, output: isScanOutput, ...PAGINATION_FIELDS },
    answer<ScanPage>(),
  ),
  /** Counts finished runs by handler and hour. Only the filter's `since`, `until` and `name` apply. */
  'run-counts': defineListCall(
    { filter: isObject<RunFilter>, ranges: PAGINATION_FIELDS.ranges, ...CURRENT_HISTORY_FIELD },
    answer<RunCountsResponse>(),
  ),
  /** Returns a page of the run history in its storage format, for a backup. */
  'copy-history': defineListCall(
    { after: PAGINATION_FIELDS.after, ranges: PAGINATION_FIELDS.ranges, ...CURRENT_HISTORY_FIELD },
    answer<CopiedRuns>(),
  ),
  /**
   * Restores all or part of a `copy-history` page from any mesh. Responds once all replicas of its ranges have synced
   * it.
   */
  'restore-history': defineListCall(
    { copy: isObject<CopiedRuns>, ranges: PAGINATION_FIELDS.ranges },
    answer<EmptyResponse>(),
  ),

  // --- Backups (engine/requests/backup/backup-cut.ts). `backup` is the ID that `backup-open` returned.
  'backup-open': defineListCall({}, answer<BackupSnapshotSet>()),
  'backup-read': defineNodeCall(
    { backup: isString, node: isString, after: PAGINATION_FIELDS.after, piece: optional(isString) },
    answer<BackupPage>(),
  ),
  'backup-close': defineNodeCall({ backup: isString }, answer<EmptyResponse>()),
  /** Sent by the coordinating node to each live node. */
  'backup-step': defineNodeCall(
    { backup: isString, step: isBackupStep },
    answer<{ snapshot?: Omit<NodeSnapshot, 'node'> }>(),
  ),

  // --- The audit log (engine/requests/audit-log.ts).
  audit: defineNodeCall({ query: isAuditQuery }, answer<AuditPage>()),
  'audit-record': defineNodeCall({ changes: listOf(isAuditChange) }, answer<EmptyResponse>()),
  /** Reads only the receiving node's log. */
  'audit-read': defineNodeCall({ query: isAuditQuery }, answer<AuditMatches>()),
  /** Returns the positions for which the receiving node has no entry. */
  'audit-offer': defineNodeCall(
    { positions: listOf(isAuditPosition) },
    answer<{ missing: readonly string[] }>(),
  ),
  'audit-copy': defineNodeCall(
    { entries: listOf(isStoredAuditEntry), truncatedAt: isCount },
    answer<EmptyResponse>(),
  ),

  // --- Shared settings (settings.ts). `known` is the hash of the caller's copy. The response is null if that copy is
  // current.
  /** Reads a setting by the ID of its hidden task. */
  setting: defineTaskQuery({ known: optional(isString) }, answer<{ setting: string | null }>()),
  /**
   * Changes one entry, or merges the serialized setting `joins` into the owner's copy. Returns the entry's new version,
   * or null if it does not exist.
   */
  'change-setting': change(
    { change: optional(isEntryChange), joins: optional(isString) },
    answer<{ version: string | null }>(),
  ),
  /** Waits until the setting differs from `known`. */
  'watch-setting': defineNodeCall(
    { name: isSettingName, known: optional(isString), waitMs: isNumber },
    answer<{ setting: string | null }>(),
    { waits: 'up to waitMs' },
  ),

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
  /** Lists the connected hosts that have the handler and the label. `isComplete` is false while some may be connecting. */
  hosts: defineNodeCall(
    { name: isString, label: optional(isString) },
    answer<{ hosts: readonly string[]; isComplete: boolean }>(),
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

  // --- Calls between nodes.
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

type ChangeResponse = { id: string; copies: number; skipped?: true }
type EmptyResponse = Record<string, never>

export type Method = keyof typeof CALLS
/** The names of the calls of one kind. */
export type MethodOf<K extends CallRoutingKind> = {
  [M in Method]: (typeof CALLS)[M]['kind'] extends K ? M : never
}[Method]
/** A request's fields, excluding its method and its request ID. */
export type CallFields<M extends Method> = ValidatedFields<(typeof CALLS)[M]['fields']>
export type CallRequest<M extends Method = Method> = {
  [Each in M]: { readonly method: Each } & CallFields<Each> &
    (Each extends MethodOf<'change'> ? ChangeRequest : unknown)
}[M]
export type CallResponses = { [M in Method]: Readonly<(typeof CALLS)[M]['answer']> }

/** A call about one task, which the task's owner handles. */
export type TaskRequest = CallRequest<MethodOf<'change' | 'question'>>
export type TasksRequest = CallRequest<'tasks'>

/** Identifies a mutating request. The client resends the request unchanged until it gets a response. */
export interface ChangeRequest {
  /** The caller's ID (16 hex digits). Together with `n`, it forms the request ID. */
  readonly caller: string
  readonly n: number
  /** When the request was created, in epoch ms by the caller's clock. */
  readonly madeAt: number
}

export interface TaskFilter extends Pick<BulkFilter, 'queueState' | 'failure'> {
  readonly state?: TaskView['state'] | undefined
  readonly name?: string | undefined
  readonly tag?: string | undefined
  readonly tenant?: string | undefined
  /** The idempotency key. */
  readonly key?: string | undefined
  /** Omits the one-off tasks that are not scheduled between now and this time. */
  readonly horizon?: number | undefined
  /** If true, the encoded records are included, for an export. */
  readonly whole?: boolean | undefined
}

/** An event from the local node, as passed to `node.on()` listeners. */
export type EngineEvent =
  /** A run finished. `run` contains its state and its result or error. */
  | {
      readonly type: 'run'
      /** The run, with its state and its result or error. */
      readonly run: RunView
    }
  /** An attempt failed and will be retried at `nextAt`. */
  | {
      readonly type: 'retry'
      /** The run, with its state and its result or error. */
      readonly run: RunView
      /** When the next attempt starts, in epoch milliseconds. */
      readonly nextAt: number
    }
  /**
   * A run failed permanently. For each handler, this event is emitted for the first failed run, and then at
   * most once a minute. `count` is the number of failed runs since the previous event, including this
   * failure.
   */
  | {
      readonly type: 'failing'
      /** The run, with its state and its result or error. */
      readonly run: RunView
      /** The number of this handler's permanent failures since the previous event. */
      readonly count: number
    }
  /**
   * A handler finished too late: its attempt had already timed out, or another worker had restarted the run.
   * The event's `ended` field contains the late attempt's outcome.
   */
  | {
      readonly type: 'late-end'
      /** The task id. */
      readonly task: string
      /** The handler name. */
      readonly name: string
      /** The run id. */
      readonly run: string
      /** The attempt number, starting at 1. */
      readonly attempt: number
      /** The outcome of the late attempt. */
      readonly ended: 'completed' | 'failed'
    }
  /**
   * A workflow is blocked because its recorded steps do not match the handler's code. `text` describes the
   * mismatch. Emitted at most once a minute per handler.
   */
  | {
      readonly type: 'held'
      /** The task id. */
      readonly task: string
      /** The handler name. */
      readonly name: string
      /** The run id. */
      readonly run: string
      /** A human-readable description of how the handler's code differs from the steps that the run recorded. */
      readonly text: string
    }
  /** Runs are due, but no process has registered the handler `name`. `waiting` is the number of runs. */
  | {
      readonly type: 'no-worker'
      /** The handler name. */
      readonly name: string
      /** The number of runs waiting for the handler. */
      readonly waiting: number
    }
  /** A task missed `count` occurrences between the times `from` and `to`. */
  | {
      readonly type: 'missed'
      /** The task id. */
      readonly task: string
      /** The handler name. */
      readonly name: string
      /** The number of missed occurrences. */
      readonly count: number
      /** The first missed occurrence, in epoch milliseconds. */
      readonly from: number
      /** The last missed occurrence, in epoch milliseconds. */
      readonly to: number
      /** A human-readable reason. */
      readonly why?: string
    }
  /** The system clock jumped by `byMs` milliseconds. */
  | {
      readonly type: 'clock-jump'
      /** The size of the jump in milliseconds. Negative if the clock moved back. */
      readonly byMs: number
    }
  /**
   * This node saw a member of the cluster change state, to `live` (reachable), `away` (unreachable), `gone`
   * (presumed lost) or `removed` (permanently taken out of the cluster).
   */
  | {
      readonly type: 'member'
      /** The member's node id. */
      readonly node: string
      /** The member's display name, if known. */
      readonly name?: string
      /** The id of the member's data store. */
      readonly store: string
      /** The member's role on a shared database. An instance that stops or changes its role is `removed` in the old role. */
      readonly role?: 'scheduler' | 'standby'
      /** The id of the member's process. Present in events about standbys and about a takeover by a standby. */
      readonly instance?: string
      /** The member's new state. */
      readonly state: 'live' | 'away' | 'gone' | 'removed'
      /** The member's network addresses. */
      readonly addresses: readonly string[]
    }
  /**
   * A request to this node's HTTP API made a change. `by` names the API key that authorized the request, and
   * `call` is the operation. `id` identifies the changed object, if there is exactly one.
   */
  | {
      readonly type: 'changed'
      /** The name of the caller's access key, or `token` for a node's own token. */
      readonly by: string
      /** The name of the operation, such as `pause`. */
      readonly call: string
      /** The id or name of the changed object, or `null` if there is no single object. */
      readonly id: string | null
    }
  /**
   * This node has handed its tasks to other nodes after `drain()`, has left the mesh, and is shutting down.
   */
  | { readonly type: 'drained' }
  /**
   * This node rejected another node or was rejected by one, for example because their secrets differ. `code`
   * identifies the cause, and `line` is a human-readable message.
   */
  | {
      readonly type: 'refused'
      /** A stable code for the cause, such as `SECRET_DIFFERS`. */
      readonly code: string
      /** A human-readable description of the cause. */
      readonly line: string
    }
  /**
   * The node cannot store new tasks, because its disk is full, too many files are open, or its database rejects
   * writes. Emitted again with `full: false` on recovery.
   */
  | {
      readonly type: 'store-full'
      /** `true` while the node rejects new tasks. */
      readonly full: boolean
      /** The free storage space, in bytes. */
      readonly freeBytes: number
      /** The database's error message, if the node uses a database. */
      readonly why?: string | undefined
    }
  /** The node discarded its oldest permanently failed tasks, because their number exceeded `keep.deadLetters`. */
  | {
      readonly type: 'dead-letters-discarded'
      /** The number of tasks that were discarded since the previous event. */
      readonly count: number
      /** The value of `keep.deadLetters`. */
      readonly limit: number
    }
  /** The node's scheduling engine started. `startMs` is the startup time in milliseconds. */
  | {
      readonly type: 'started'
      /** The number of changes replayed from the journal at startup. */
      readonly replayed: number
      /** The startup time, in milliseconds. */
      readonly startMs: number
      /** `false` if tasks are stored in memory only. */
      readonly durable: boolean
    }
  /** The node's scheduling engine stopped. `error` is `null` after a normal shutdown. This is the last event. */
  | {
      readonly type: 'stopped'
      /** The error that stopped the engine, or `null` after a normal shutdown. */
      readonly error: WireError | null
    }

// --- Call definitions.

/**
 * Determines how a call is routed.
 *
 * - `change`, `question`: the owner of the task `id` handles the call, after the caller's earlier changes to that task.
 *   A change has a request ID.
 * - `listing`: the receiving node collects the results from the mesh.
 * - `node`: the receiving node responds itself, even before it is ready.
 */
type CallRoutingKind = 'change' | 'question' | 'listing' | 'node'

interface CallTraits {
  /** The call is not idempotent: a retry with a new request ID would apply it again. */
  readonly adds?: true
  /** The call can block, so the client notifies the engine when it stops waiting. */
  readonly waits?: 'up to waitMs' | 'without limit'
  /** Only the node's own process may make this call. */
  readonly isLocal?: true
}

interface Call<K extends CallRoutingKind = CallRoutingKind, F extends FieldGuards = FieldGuards, A = unknown>
  extends CallTraits {
  readonly kind: K
  readonly fields: F
  /** Carries the response type. The value is always undefined. */
  readonly answer: A
}

function change<F extends FieldGuards, A>(
  fields: F,
  answer: A,
  traits?: CallTraits,
): Call<'change', typeof TASK_ID_FIELD & F, A> {
  return { kind: 'change', fields: { ...TASK_ID_FIELD, ...fields }, answer, ...traits }
}

function defineTaskQuery<F extends FieldGuards, A>(
  fields: F,
  answer: A,
  traits?: CallTraits,
): Call<'question', typeof TASK_ID_FIELD & F, A> {
  return { kind: 'question', fields: { ...TASK_ID_FIELD, ...fields }, answer, ...traits }
}

function defineListCall<F extends FieldGuards, A>(fields: F, answer: A): Call<'listing', F, A> {
  return { kind: 'listing', fields, answer }
}

function defineNodeCall<F extends FieldGuards, A>(
  fields: F,
  answer: A,
  traits?: CallTraits,
): Call<'node', F, A> {
  return { kind: 'node', fields, answer, ...traits }
}

function answer<A>(): A {
  return undefined as A
}

/** Returns a call's definition, or undefined if this version does not know the method. */
export function callDefinitionOf(method: string): Call | undefined {
  return Object.hasOwn(CALLS, method) ? CALLS[method as Method] : undefined
}

/**
 * Returns true if the request is about one task. The method decides, because any request can contain an `id` but only
 * these kinds have it validated.
 */
export function isTaskRequest(request: CallRequest): request is TaskRequest {
  const kind = callDefinitionOf(request.method)?.kind
  return kind === 'change' || kind === 'question'
}

// --- Field validation.

type TypeGuard<T = unknown> = (value: unknown) => value is T
type FieldGuards = Readonly<Record<string, TypeGuard>>
type GuardedType<C> = C extends TypeGuard<infer T> ? T : never
/** The object type that passes these checks. Fields that may be undefined are optional. */
type ValidatedFields<F> = {
  readonly [K in keyof F as undefined extends GuardedType<F[K]> ? never : K]: GuardedType<F[K]>
} & {
  readonly [K in keyof F as undefined extends GuardedType<F[K]> ? K : never]?: GuardedType<F[K]>
}

function check<T>(is: (value: unknown) => boolean): TypeGuard<T> {
  return is as TypeGuard<T>
}

const REQUEST_ID_FIELDS: Record<keyof ChangeRequest, TypeGuard> = {
  caller: isCallerId,
  n: isCount,
  madeAt: isNumber,
}

/** Validates the field types of a received request. Throws CorruptBytes. */
export function validateRequest(value: unknown): CallRequest {
  if (!isObject<Record<string, unknown>>(value))
    throw new CorruptBytes(`a request is ${typeText(value)} (expected an object)`)
  const request = decodeCall(value)
  const { method } = request
  if (!isString(method))
    throw new CorruptBytes(`the method of a request is ${typeText(method)} (expected a string)`)
  const { kind, fields } = callDefinitionOf(method) ?? {}
  for (const [field, is] of Object.entries({ ...fields, ...(kind === 'change' && REQUEST_ID_FIELDS) }))
    if (!is(request[field]))
      throw new CorruptBytes(
        `the field "${field}" of a "${method}" request is invalid (it is ${typeText(request[field])})`,
      )
  return request as CallRequest
}

/** Encodes a set of ranges as a base64 bitmap. */
export function encodeRangeSet(ranges: Iterable<number>): string {
  const bits: number[] = []
  for (const range of ranges) bits[range >> 3] = (bits[range >> 3] ?? 0) | (1 << (range & 7))
  return Buffer.from(Array.from(bits, bit => bit ?? 0)).toString('base64')
}

/** Decodes a base64 bitmap of ranges. Throws CorruptBytes. */
export function decodeRangeSet(text: unknown): Set<number> {
  if (!isRangeBitmap(text))
    throw new CorruptBytes(
      `a set of ranges is not a base64 bitmap of at most ${RANGE_BITMAP_LENGTH_MAX} characters`,
    )
  const ranges = new Set<number>()
  for (const [i, bits] of Buffer.from(text, 'base64').entries())
    for (let bit = 0; bit < 8; bit++) if ((bits & (1 << bit)) !== 0) ranges.add(i * 8 + bit)
  return ranges
}

// --- Mesh administration calls.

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

export interface ForgottenStore {
  readonly store: string
  readonly node: string
}

/** What one node knows about a task, as reported to the owner. */
export interface KnownTask {
  readonly task: TaskView | null
  /** The task's runs, newest first. */
  readonly runs: readonly RunView[]
}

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
interface NodeFreeze {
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
