/**
 * The calls from a client to an engine, apart from schedule: one JSON object each, answered by one. node.cancel(),
 * node.runs() and so on send them. CALLS describes each of them once: the types of requests and answers, the checks of
 * what comes over a channel, and the way that a call takes through a mesh follow from it.
 */

import type { CarillonError } from '../../errors.ts'
import { CorruptBytes } from '../../lib/bytes.ts'
import { decodeCall } from '../task/compatibility-codec.ts'
import {
  type FreezeProgress,
  type FreezeState,
  type FreezeView,
  isFreezeState,
  type Thawed,
} from '../task/freeze.ts'
import type {
  BackfillView,
  DrainView,
  Explanation,
  RingView,
  RunCount,
  RunLog,
  RunView,
  Skipped,
  StatusView,
  TaskView,
} from '../task/views.ts'
import {
  BACKUP_STEPS,
  type BackupCut,
  type BackupPage,
  type BackupStep,
  type Inbox,
  type NodeSnapshot,
} from './backup.ts'
import type { Capability } from './capabilities.ts'
import { WATCHED_TOPICS_MAX } from './events.ts'
import type { WireError } from './frame.ts'
import type { CopiedRuns, NotedRun, NotesText, RunFilter } from './history.ts'
import { areAsks, areCopies, areGrants, areKept, type PermitsResponse } from './limits.ts'
import { type EntryChange, isEntryName, SETTING_NAMES, type SettingName } from './settings.ts'

/** Ranges as a text have this length for 65,536 of them. */
const RANGES_TEXT_MAX = 10_924
/** The most ids in one `outbox` call. */
export const OUTBOX_IDS_MAX = 1000

const isText = check<string>(value => typeof value === 'string')
const isFlag = check<boolean>(value => typeof value === 'boolean')
const isNumber = check<number>(Number.isFinite)
const isCount = check<number>(value => Number.isSafeInteger(value) && (value as number) >= 0)
const isInstant = check<number | string>(value => isNumber(value) || isText(value))
const isCaller = check<string>(value => /^[0-9a-f]{16}$/.test(String(value)))
const isRanges = check<string>(
  text => isText(text) && text.length <= RANGES_TEXT_MAX && /^[A-Za-z0-9+/]*={0,2}$/.test(text),
)
const areTopics = check<readonly string[]>(
  value => isList(value) && value.length <= WATCHED_TOPICS_MAX && value.every(isText),
)
const areOutboxIds = check<readonly string[]>(
  value => isList(value) && value.length <= OUTBOX_IDS_MAX && value.every(isText),
)
const isSettingName = check<SettingName>(value => SETTING_NAMES.includes(value as SettingName))
const isBackupStep = check<BackupStep>(value => BACKUP_STEPS.includes(value as BackupStep))
const isEntryChange = check<EntryChange>(value => {
  const { entry, value: json, version } = (value ?? {}) as Partial<EntryChange>
  return isEntryName(entry) && json !== undefined && (version === null || isText(version))
})
/** The parts of these two are checked where they are read. */
const isObject = <T>(value: unknown): value is T => typeof value === 'object' && value !== null
const isList = <T>(value: unknown): value is readonly T[] => Array.isArray(value)
const orNone = <T>(is: Check<T>): Check<T | undefined> => check(value => value === undefined || is(value))

const ID = { id: isText }
/** `after`: the cursor of the page before. With `ranges` a node answers for those of them alone: nodes ask each other this way. */
const PAGE = { after: orNone(isText), limit: isNumber, ranges: orNone(isRanges) }

export const CALLS = {
  // --- Changes of one task. `copies`: stores that have the change. `firm`: no store can start the task any more.
  cancel: change({}, answer<Changed & { cancelled: boolean; firm: boolean }>()),
  pause: change({}, answer<Changed & { paused: boolean; firm: boolean }>()),
  resume: change({}, answer<Changed & { resumed: boolean }>()),
  trigger: change({}, answer<Changed & { run: string }>(), { adds: true }),
  /** `at`: an instant, or a text of one or of a day, in `tz` or in the task's zone; left out: the next instant, or with `undo` all. */
  skip: change(
    { at: orNone(isInstant), tz: orNone(isText), undo: orNone(isFlag) },
    answer<Changed & Skipped & { firm: boolean }>(),
    { adds: true },
  ),
  /**
   * Restarts a failed or blocked run, given a run id or a task id (the task's latest such run). `payload` replaces the payload (JSON),
   * `from` names the first step to repeat, and `asItIs` ignores stored steps that the handler no longer calls.
   */
  retry: change(
    { payload: orNone(isText), from: orNone(isText), asItIs: orNone(isFlag) },
    answer<Changed & { run: string }>(),
    { adds: true },
  ),
  /** Gives a run a message, JSON: a task id, or a run id. */
  send: change({ name: isText, value: isText }, answer<Changed & { run: string }>(), { adds: true }),
  /**
   * A task of an export (model/task/options/export.ts): its definition and its record, in base64. `fired`: occurrences that its `max` counts.
   * `known`: nothing was done, as there is a task of that id: what is exported is scheduled.
   */
  restore: change(
    { definition: isText, record: orNone(isText), paused: orNone(isFlag), fired: orNone(isCount) },
    answer<Changed & { status: 'created' | 'replaced' | 'known' }>(),
  ),
  /** Gives a restored task its pending messages from a backup. */
  'restore-inbox': change({ inbox: isObject<Inbox> }, answer<Changed>()),
  /** Runs past instants of a recurring task (engine/requests/backfill.ts). Texts are read in its zone. */
  backfill: change(
    {
      since: isInstant,
      until: orNone(isInstant),
      concurrency: isCount,
      key: orNone(isText),
      dryRun: orNone(isFlag),
    },
    answer<BackfillView>(),
  ),

  // --- Questions about one task.
  task: question({}, answer<{ task: TaskView | null }>()),
  /** Runs of a task, newest first: open ones and those still kept. */
  runs: question({ limit: isNumber }, answer<{ runs: readonly RunView[] }>()),
  /** Answered when the task (or run id) has ended; at once if it has. */
  result: question({}, answer<{ run: RunView }>(), { waits: 'without limit' }),
  /** The same, answered at once: null if it has not ended. */
  end: question({}, answer<{ run: RunView | null }>()),
  /** The lines of run.log, for the task's latest runs or one run id. */
  logs: question({}, answer<{ logs: RunLog }>()),
  /** Why the task ran, runs, or does not run: at an instant, or by its id the run of one; else the latest. */
  explain: question({ at: orNone(isNumber) }, answer<{ explanation: Explanation }>()),
  /** Whether that attempt of the run still counts: it has not been taken over, cancelled or ended. */
  owned: question({ attempt: isCount, fence: orNone(isText) }, answer<{ owned: boolean }>()),
  /**
   * What came for a run from outside, if that are more entries than `known`: for the node that has its handler, and not its task. In
   * base64, as handlers are told (steps.ts).
   */
  news: question({ known: isCount }, answer<{ news: string | null }>()),
  /**
   * The committed state of a detached strict attempt, with its news. `pending`: the owner has not yet applied the change `n` of `actor`, or has
   * not yet processed all reports of the attempt.
   */
  attempt: question(
    { fence: isCount, actor: isText, n: isCount },
    answer<{ state: 'pending' | 'running' | 'cancelled' | 'over'; news: string | null }>(),
  ),
  /**
   * Steps that an attempt has completed at a former owner, in base64. The first steps include the definition of the run's clean-up. The call is
   * idempotent, so it needs no request id. `pending`: the caller must repeat the call.
   */
  'remote-steps': question(
    { life: isCount, strict: isFlag, steps: isText, cleanUp: orNone(isText) },
    answer<{ state: 'pending' | 'running' | 'cancelled' | 'over' }>(),
  ),
  /** The strict follow-ups among `ids` that the range of `id` may still deliver. */
  outbox: question({ ids: areOutboxIds }, answer<{ ids: readonly string[] }>()),

  // --- Lists of all tasks and runs. `after` null: the last page.
  /** Tasks in the order of (range, id). `ranges`: those that the page covers, up to `after`, if ranges were asked for. */
  tasks: listing(
    { filter: isObject<TaskFilter>, ...PAGE },
    answer<{ tasks: readonly TaskView[]; after: string | null; ranges?: string | undefined }>(),
  ),
  /** Past runs, newest first. */
  history: listing(
    { filter: isObject<RunFilter>, ...PAGE },
    answer<{ runs: readonly RunView[]; after: string | null }>(),
  ),
  /** How many runs ended, by handler and hour. Of the filter `since`, `until` and `name` count. */
  'run-counts': listing(
    { filter: isObject<RunFilter>, ranges: PAGE.ranges },
    answer<{ counts: readonly RunCount[] }>(),
  ),
  /** A page of all past runs as they are stored, for a backup. */
  'copy-history': listing({ after: PAGE.after, ranges: PAGE.ranges }, answer<CopiedRuns>()),
  /** Such a page, of any mesh, or a part of one: answered when all stores of its ranges have synced it. */
  'restore-history': listing({ copy: isObject<CopiedRuns>, ranges: PAGE.ranges }, answer<Nothing>()),

  // --- Backups (engine/requests/backup-cut.ts). `backup` is the id of the cut.
  'backup-open': listing({}, answer<BackupCut>()),
  'backup-read': ofNode(
    { backup: isText, node: isText, after: PAGE.after, piece: orNone(isText) },
    answer<BackupPage>(),
  ),
  'backup-close': ofNode({ backup: isText }, answer<Nothing>()),
  /** Sent by the coordinating node to each live node. */
  'backup-step': ofNode(
    { backup: isText, step: isBackupStep },
    answer<{ snapshot?: Omit<NodeSnapshot, 'node'> }>(),
  ),

  // --- Settings of the whole mesh (settings.ts). `known`: the hash of the caller's text; the answer is null if that is still the one.
  /** A setting, by the id of its task. */
  setting: question({ known: orNone(isText) }, answer<{ setting: string | null }>()),
  /**
   * Changes an entry of a setting, or brings back what the owner lacks: `joins` is the text of another setting. `version`: that of the
   * entry from now on; null: there is none.
   */
  'change-setting': change(
    { change: orNone(isEntryChange), joins: orNone(isText) },
    answer<{ version: string | null }>(),
  ),
  /** Answered once the setting is another than the `known` one. */
  'watch-setting': ofNode(
    { name: isSettingName, known: orNone(isText), waitMs: isNumber },
    answer<{ setting: string | null }>(),
    { waits: 'up to waitMs' },
  ),

  // --- The node that is asked, and its mesh.
  /** `own`: without the status of other nodes. */
  status: ofNode({ own: orNone(isFlag) }, answer<{ status: StatusView }>()),
  /**
   * Whether the mesh takes work through this node: answered once it does, and after `waitMs` in any case. `missing`: what it waits
   * for, in words. `isShutOut`: every node refuses this one, which does not pass by itself.
   */
  ready: ofNode(
    { waitMs: isNumber },
    answer<{ ready: boolean; missing: string | null; isShutOut: boolean }>(),
  ),
  /** Batches of events on these topics (events.ts) that came after the place `after`; answered when there are some. */
  watch: ofNode(
    { topics: areTopics, after: orNone(isText), waitMs: isNumber },
    answer<{ after: string; batches: readonly string[] }>(),
    { waits: 'up to waitMs' },
  ),
  /** Gives up a call that waits. */
  forget: ofNode({ call: isCount }, answer<Nothing>()),
  /** The addresses of the live members of the mesh; none from a node that is alone. */
  peers: ofNode({}, answer<{ addresses: readonly string[] }>()),
  /** A join token of this node for one other, valid for ttlMs. */
  token: ofNode({ ttlMs: orNone(isNumber) }, answer<{ token: string }>()),
  /** The owners and stores of all ranges; with an id, of its range. */
  ring: ofNode({ id: orNone(isText) }, answer<{ ring: RingView }>()),
  /** Removes stores that are not live from the roster, for good: one by its id, or all such stores of a node. Ids may be cut. */
  'forget-stores': ofNode({ who: isText }, answer<{ forgotten: readonly ForgottenStore[] }>()),
  /** Tells all nodes to start nothing for so long. */
  freeze: ofNode({ forMs: isNumber, why: orNone(isText) }, answer<{ freeze: FreezeView }>()),
  thaw: ofNode({}, answer<Thawed>()),
  /** Asks all nodes how far the freeze has taken hold. */
  frozen: ofNode({}, answer<FreezeProgress>()),
  /** Clients of version 0.3.0 ask for the members older than that version. The list is empty, because such members are rejected. */
  older: ofNode({}, answer<{ nodes: readonly string[] }>()),
  /** Begins to leave the mesh, or reports the progress. */
  drain: ofNode({}, answer<{ drain: DrainView }>(), { isLocal: true }),
  /** Lets this store decide about strict tasks from now on, as most of those that did are lost. */
  recover: ofNode({}, answer<{ missed: readonly string[] }>(), { isLocal: true }),
  /** Stop taking and starting work, let running attempts end for graceMs, then abort them, sync, and close. */
  close: ofNode({ graceMs: isNumber }, answer<Nothing>(), { isLocal: true }),

  // --- Calls of nodes to each other.
  /** The node's wall clock, epoch ms. `group`: null where there is no mesh yet. `name`: what people call it. */
  clock: ofNode(
    {},
    answer<{
      now: number
      /** Most of the clocks that the node has measured agree with its own. Missing from older versions. */
      isConfirmed?: boolean
      group?: KnownVoters | null
      /** Version 0.3.0 omits the list. Later versions may add names. */
      capabilities?: readonly string[]
      name?: string | undefined
      freeze?: FreezeState | 'unheard'
    }>(),
  ),
  /** The freeze that the asking node knows, for the one that the asked node has then. */
  'freeze-state': ofNode({ state: orNone(isFreezeState) }, answer<NodeFreeze>()),
  /** The part of a task that this node has, for the owner. */
  known: ofNode(ID, answer<KnownTask>()),
  /** The notes that this node has of the run of an instant, for the task's owner. */
  noted: ofNode({ ...ID, at: isNumber }, answer<NotedRun>()),
  /** A page of all that this node has of these ranges since then, for a store that has copied their tasks. */
  'past-runs': ofNode({ ranges: isRanges, since: isNumber, after: PAGE.after }, answer<CopiedRuns>()),
  /** Notes of runs, and runs that no change tells of, for a store of their ranges: keys and values in base64. */
  'run-notes': ofNode(
    { notes: isList<NotesText>, runs: isList<CopiedRuns['runs'][number]> },
    answer<Nothing>(),
  ),
  /** The fields are those of PermitsRequest (limits.ts). */
  permits: ofNode(
    { from: isText, asks: areAsks, grants: areGrants, keeps: areKept, copies: areCopies },
    answer<PermitsResponse>(),
  ),
}

type Changed = { id: string; copies: number }
type Nothing = Record<string, never>

export type Method = keyof typeof CALLS
/** The methods of that kind. */
export type MethodOf<K extends Kind> = {
  [M in Method]: (typeof CALLS)[M]['kind'] extends K ? M : never
}[Method]
/** The fields of a request beside its method, and beside the requestId of a change. */
export type CallFields<M extends Method> = Checked<(typeof CALLS)[M]['fields']>
export type CallRequest<M extends Method = Method> = {
  [Each in M]: { readonly method: Each } & CallFields<Each> &
    (Each extends MethodOf<'change'> ? ChangeRequest : unknown)
}[M]
export type CallAnswers = { [M in Method]: Readonly<(typeof CALLS)[M]['answer']> }

/** A call about one task, which the owner answers. */
export type TaskRequest = CallRequest<MethodOf<'change' | 'question'>>
export type TasksRequest = CallRequest<'tasks'>

/** A change, made once by the caller's library, and repeated unchanged until it has an answer. */
export interface ChangeRequest {
  /** requestId: the caller (16 hex digits) and its own number for the request. */
  readonly caller: string
  readonly n: number
  /** Epoch ms at the caller. */
  readonly madeAt: number
}

export interface TaskFilter {
  readonly state?: TaskView['state'] | undefined
  readonly name?: string | undefined
  readonly tag?: string | undefined
  /** Nodes of earlier versions pass over it. */
  readonly tenant?: string | undefined
  /** The idempotency key. */
  readonly key?: string | undefined
  /** With the records, for an export. */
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
      /** A human-readable reason. Older nodes omit it. */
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

// --- The description of a call.

/**
 * `change`, `question`: about the task `id`, so its owner answers, behind the caller's earlier changes of that task; a change has a
 * requestId. `listing`: about all tasks, so the asked node gathers it from all. `node`: the asked node answers, also before its mesh
 * takes work.
 */
type Kind = 'change' | 'question' | 'listing' | 'node'

interface Traits {
  /** A repetition under another requestId would make the change once more. */
  readonly adds?: true
  /** Its answer may take long: the engine is told when nobody waits for it any more. */
  readonly waits?: 'up to waitMs' | 'without limit'
  /** Only the node's own process may ask for it. */
  readonly isLocal?: true
}

interface Call<K extends Kind = Kind, F extends Checks = Checks, A = unknown> extends Traits {
  readonly kind: K
  readonly fields: F
  /** Only its type counts. */
  readonly answer: A
}

function change<F extends Checks, A>(
  fields: F,
  answer: A,
  traits?: Traits,
): Call<'change', typeof ID & F, A> {
  return { kind: 'change', fields: { ...ID, ...fields }, answer, ...traits }
}

function question<F extends Checks, A>(
  fields: F,
  answer: A,
  traits?: Traits,
): Call<'question', typeof ID & F, A> {
  return { kind: 'question', fields: { ...ID, ...fields }, answer, ...traits }
}

function listing<F extends Checks, A>(fields: F, answer: A): Call<'listing', F, A> {
  return { kind: 'listing', fields, answer }
}

function ofNode<F extends Checks, A>(fields: F, answer: A, traits?: Traits): Call<'node', F, A> {
  return { kind: 'node', fields, answer, ...traits }
}

function answer<A>(): A {
  return undefined as A
}

/** Undefined: a method that this version does not know, which the engine refuses. */
export function callOf(method: string): Call | undefined {
  return Object.hasOwn(CALLS, method) ? CALLS[method as Method] : undefined
}

/** By method: any request may have a field `id`, and only of these it was checked. */
export function isAboutTask(request: CallRequest): request is TaskRequest {
  const kind = callOf(request.method)?.kind
  return kind === 'change' || kind === 'question'
}

// --- The checks of fields.

type Check<T = unknown> = (value: unknown) => value is T
type Checks = Readonly<Record<string, Check>>
type Passed<C> = C extends Check<infer T> ? T : never
/** The fields that pass these checks; those that may be undefined may be left out. */
type Checked<F> = { readonly [K in keyof F as undefined extends Passed<F[K]> ? never : K]: Passed<F[K]> } & {
  readonly [K in keyof F as undefined extends Passed<F[K]> ? K : never]?: Passed<F[K]>
}

function check<T>(is: (value: unknown) => boolean): Check<T> {
  return is as Check<T>
}

const REQUEST_ID: Record<keyof ChangeRequest, Check> = { caller: isCaller, n: isCount, madeAt: isNumber }

/** A request that came over a channel, with checked types of its fields. Throws CorruptBytes. */
export function checkedRequest(value: unknown): CallRequest {
  if (!isObject<Record<string, unknown>>(value)) throw new CorruptBytes('a call that is no object')
  const request = decodeCall(value)
  const { method } = request
  if (!isText(method)) throw new CorruptBytes('a call without a method')
  const { kind, fields } = callOf(method) ?? {}
  for (const [field, is] of Object.entries({ ...fields, ...(kind === 'change' && REQUEST_ID) }))
    if (!is(request[field])) throw new CorruptBytes(`a call ${method} whose ${field} can not be used`)
  return request as CallRequest
}

/** Ranges in a JSON text: a bit for each, in base64. */
export function rangesText(ranges: Iterable<number>): string {
  const bits: number[] = []
  for (const range of ranges) bits[range >> 3] = (bits[range >> 3] ?? 0) | (1 << (range & 7))
  return Buffer.from(Array.from(bits, bit => bit ?? 0)).toString('base64')
}

/** Throws CorruptBytes. */
export function rangesFrom(text: unknown): Set<number> {
  if (!isRanges(text)) throw new CorruptBytes('ranges that can not be read')
  const ranges = new Set<number>()
  for (const [i, bits] of Buffer.from(text, 'base64').entries())
    for (let bit = 0; bit < 8; bit++) if ((bits & (1 << bit)) !== 0) ranges.add(i * 8 + bit)
  return ranges
}

// --- The calls for operators of a mesh.

export type MeshRequest = CallRequest<
  'forget-stores' | 'drain' | 'recover' | 'ring' | 'ready' | 'attempt' | 'outbox'
>

export interface ForgottenStore {
  readonly store: string
  readonly node: string
}

/** The part of a task that one node has, for the owner. */
export interface KnownTask {
  readonly task: TaskView | null
  /** Newest first. */
  readonly runs: readonly RunView[]
}

/** The parts that the other nodes have. */
export interface KnownElsewhere {
  readonly answers: readonly KnownTask[]
  /** All nodes that may have something of it have answered. */
  readonly isWhole: boolean
}

/** The notes of a run that the other nodes have. */
export interface NotedElsewhere {
  readonly answers: readonly NotedRun[]
  /** All nodes that may have notes of it have answered. */
  readonly isWhole: boolean
}

/** The stores that decide about strict tasks, as of an entry of their log. */
export interface KnownVoters {
  /** A greater one takes the place of all before (protocols/consensus/group-disk.ts). */
  readonly generation: number
  readonly index: number
  readonly voters: readonly string[]
  /** Of that entry; missing from earlier versions. */
  readonly term?: number | undefined
  /** A later change that is not known to be committed. Whoever has it elects by it: so most of these have to be there, too. */
  readonly proposed?:
    | { readonly index: number; readonly term: number; readonly voters: readonly string[] }
    | undefined
}

/** The freeze at one node, and what goes on there. */
interface NodeFreeze {
  readonly state?: FreezeState | undefined
  /** That is on its disk. */
  readonly isKept: boolean
  /** By its own clock. */
  readonly isFrozen: boolean
  /** Those of its roster. */
  readonly nodes: readonly string[]
  /** Attempts that its workers have, and attempts of its tasks at any worker, with the ids of some of these runs. */
  readonly atWorkers: number
  readonly handedOut: number
  readonly runs: readonly string[]
}

/** Answers the calls about a freeze (engine/requests/freeze.ts). */
export interface FreezeCalls {
  readonly view: FreezeView | undefined
  readonly latest: FreezeView | undefined
  /** This node starts nothing, as for some time now no member has told it whether the mesh is frozen. */
  readonly waitsForWord: boolean
  readonly word: Pick<CallAnswers['clock'], 'freeze'>
  freeze(forMs: number, why: string | undefined): Promise<FreezeView>
  thaw(): Promise<Thawed>
  progress(): Promise<FreezeProgress>
  exchange(theirs: FreezeState | undefined): Promise<NodeFreeze>
}

/** What the other nodes say of the freeze. */
export interface FreezesElsewhere {
  readonly self: string
  readonly answers: ReadonlyMap<string, NodeFreeze>
}

/** Answers these calls. */
export interface MeshCalls {
  readonly isClockConfirmed: boolean
  readonly capabilities: { lacks(node: string, capability: Capability): boolean }
  /** As far as this node knows; undefined: it belongs to no mesh yet. */
  readonly voters: KnownVoters | undefined
  /** What people call this node. */
  readonly name: string | undefined
  /** Of all stores of the roster, live or not; none while this one belongs to no mesh. */
  readonly nodes: readonly string[]
  answer(request: MeshRequest): Promise<CallAnswers[MeshRequest['method']]>
  /** Delivers only the outbox entries with these ids until the returned function is called. */
  holdDeliveries(except: ReadonlySet<string>): (() => void) | undefined
  readonly others: {
    readonly self: string
    /** The live nodes other than this one. */
    readonly live: readonly string[]
    ask(node: string, request: CallRequest, withinMs: number): Promise<unknown>
    /** Asks the nodes that keep or kept the task. */
    known(id: string): Promise<KnownElsewhere>
    /** Asks the same nodes for their notes of the run of an instant. */
    noted(id: string, at: number): Promise<NotedElsewhere>
    /** The status of the other nodes, as far as they answer in time. */
    statuses(): Promise<readonly StatusView[]>
    /** Tells each node that is connected of the freeze. */
    freezes(state: FreezeState | undefined): Promise<FreezesElsewhere>
  }
  /** Why settings of the whole mesh can't be changed here: most of its stores are elsewhere, or down. */
  inSmallerPart(): CarillonError | undefined
}
