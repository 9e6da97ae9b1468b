/**
 * Tasks and runs as callers see them: plain JSON values, the same in the API, the CLI and HTTP. Instants are epoch ms. The
 * terms are those of states.ts.
 */

import type { FreezeView } from './freeze.ts'
import type { HangingRun } from './hanging.ts'
import type { Lack } from './lost-changes.ts'
import type { Policy } from './policy.ts'
import type { Origin } from './policy-text.ts'
import type { Schedule } from './schedule/schedule.ts'
import type { RunEnd, RunState, TaskState } from './states.ts'
import { isWhen } from './when.ts'

/** A snapshot of a task, as returned by `task()` and `tasks()`. */
export interface TaskView {
  /** The task id. */
  readonly id: string
  /** The handler name. */
  readonly name: string
  /** The current state of the task. */
  readonly state: TaskState
  /** When the task runs. */
  readonly schedule: Schedule
  /** The execution options, with defaults applied. */
  readonly policy: Policy
  /** The tenant that the task belongs to, if any. */
  readonly tenant?: string | undefined
  /** The payload passed to `schedule()`. */
  readonly payload: unknown
  /** For a task with a `key`, how long the key prevents duplicates after the task finishes, in milliseconds. */
  readonly keyTtlMs?: number | undefined
  /** When the task was created, in epoch milliseconds. */
  readonly createdAt: number
  /** The time of the next occurrence, in epoch milliseconds, or null if there is none. */
  readonly nextAt: number | null
  /** The time of the latest occurrence that became due, in epoch milliseconds, or null if there is none. */
  readonly lastAt: number | null
  /** The number of scheduled occurrences so far. */
  readonly occurrences: number
  /** The unfinished runs, oldest first. */
  readonly open: readonly RunView[]
  /** For a task with `when`, the dependencies that have not completed since its last run. Omitted in task lists. */
  readonly waitsFor?: readonly string[]
  /** True while the task has not yet been registered with all of its dependencies. */
  readonly isUntold?: true
  /**
   * The tool that created this recurring task. Absent if application code created the task or the origin is
   * unknown.
   */
  readonly origin?: Origin
  /** The latest finished run of a recurring task. Absent if no such run is retained. */
  readonly lastRun?: LastRun
  /**
   * When the latest successful run of a recurring task started and finished, in epoch milliseconds. Retained as
   * long as the task exists.
   */
  readonly lastSuccess?: { readonly startedAt: number; readonly endedAt: number }
  /** The encoded storage record, used to restore the task. Present only when requested. */
  readonly record?: string
  /** Returned with `record`: the ids of the hidden tasks that store large step results. Read each with `task(id)`. */
  readonly pieces?: readonly string[]
}

/** The result of `backfill()`. */
export interface BackfillView {
  /** The id of the recurring task. */
  readonly task: string
  /** The maximum number of backfill runs that execute at a time. */
  readonly concurrency: number
  /** The occurrences in the requested period, oldest first. */
  readonly instants: ReadonlyArray<{
    /** The time of the occurrence, in epoch milliseconds. */
    readonly at: number
    /** The id of the one-shot task that runs the occurrence. */
    readonly id: string
    /** `new` if this call creates the task, or the task's state if an earlier backfill created it. */
    readonly state: TaskState | 'new'
  }>
  /**
   * Up to 100 occurrences excluded by a calendar or skip. Of consecutive occurrences with the same reason, only
   * the first is listed.
   */
  readonly leftOut?: ReadonlyArray<{ readonly at: number; readonly why: string }>
}

/** A run of the task is under way, or may come by itself. */
export function isAhead({ nextAt, open, schedule, state }: TaskView): boolean {
  return (
    nextAt !== null || open.length > 0 || (isWhen(schedule) && (state === 'scheduled' || state === 'paused'))
  )
}

/** All backfills of the task have this tag. */
export function backfillTagOf(task: string): string {
  return `backfill:${task}`.slice(0, 100)
}

/** The result of `skip()`. */
export interface Skipped {
  /** The task id. */
  readonly id: string
  /** The first 100 occurrences that were skipped, or restored with `undo`, in epoch milliseconds. */
  readonly instants: readonly number[]
  /** The next occurrence that will run, in epoch milliseconds, or null if there is none. */
  readonly nextAt: number | null
}

/** The latest finished run of a recurring task. */
export interface LastRun {
  /** The final state of the run. */
  readonly state: RunEnd
  /** When the run finished, in epoch milliseconds. */
  readonly endedAt: number
  /** The number of failed runs since the last successful run, including this run. Capped at 20. */
  readonly failures: number
}

/** A snapshot of a run: one execution of a task, including its retries. */
export interface RunView {
  /** The run id, which is also the run's idempotency key. */
  readonly id: string
  /** The task id. */
  readonly task: string
  /** The handler name. */
  readonly name: string
  /** The current state of the run. */
  readonly state: RunState
  /** When the run was due, in epoch milliseconds. */
  readonly scheduledAt: number
  /** True if the run was triggered manually. */
  readonly manual: boolean
  /** For a backfill run, the id of the recurring task. */
  readonly backfillOf?: string
  /** The number of attempts started so far. */
  readonly attempt: number
  /** When the run started, in epoch milliseconds, or null if it has not started. */
  readonly startedAt: number | null
  /** When the run finished, in epoch milliseconds, or null if it has not finished. */
  readonly endedAt: number | null
  /** When the next attempt is due, in epoch milliseconds, or null if no retry is pending. */
  readonly retryAt: number | null
  /** The value that the handler returned. */
  readonly result?: unknown
  /** The latest error, or the reason why the run did not execute. */
  readonly error?: {
    readonly name: string
    readonly message: string
    readonly code?: string | undefined
    readonly stack?: string | undefined
    /** The standard output of a failed command. */
    readonly stdout?: string | undefined
    /** The standard error output of a failed command. */
    readonly stderr?: string | undefined
  }
  /** The latest value passed to `run.progress()`. */
  readonly progress?: unknown
  /**
   * When a `waiting` run resumes, in epoch milliseconds. Null if only a message or a child task can resume the
   * run.
   */
  readonly wakeAt?: number | null
  /** The finished and pending workflow steps. Absent if the run has no steps. */
  readonly steps?: readonly StepView[]
  /** Set while the run is blocked because the handler does not match its stored steps (a replay mismatch). */
  readonly held?: HoldView
  // Of runs that run or have ended, as far as they are known.
  /**
   * The id of the node that executed the latest attempt, as in `carillon peers`. A standalone node reports its
   * store id.
   */
  readonly node?: string
  /** The process that executed the run: its host or dyno, process id and a unique suffix. */
  readonly worker?: string
  /** The delay from the scheduled time to the start of the first attempt, in milliseconds. */
  readonly latenessMs?: number
}

/** A snapshot of one workflow step. */
export interface StepView {
  /** The name of the step or message. Unnamed calls appear as `sleep` or `all`. */
  readonly name: string
  /** The type of step. `wait` is a `waitFor()` call, and `undo` is a compensation. */
  readonly kind: 'step' | 'sleep' | 'wait' | 'all' | 'undo'
  /**
   * The state of the step. `cancelled` means that the handler stopped waiting, for example for the loser of a
   * `Promise.race()`.
   */
  readonly state: 'waiting' | 'completed' | 'failed' | 'cancelled'
  /** When the step finished, in epoch milliseconds, or null if it has not finished. */
  readonly endedAt: number | null
  /** The deadline of a waiting step, in epoch milliseconds, or null if it has no deadline. */
  readonly until?: number | null
  /** The child task counts of a pending `run.all()`. `open` lists the ids of the first unfinished children. */
  readonly tasks?: {
    readonly count: number
    readonly ended: number
    readonly failed: number
    readonly open: readonly string[]
  }
  /** The duration of the step, in milliseconds. */
  readonly ms?: number
  /** The number of attempts of the step. */
  readonly attempt?: number
  /** The value that the step returned. */
  readonly result?: unknown
  /** The error of a failed step. */
  readonly error?: RunView['error']
  /** The size of the result in bytes, if the result is too large to include. */
  readonly bytes?: number
  /** True if the step is stored but the current handler no longer calls it. */
  readonly unasked?: boolean
}

/**
 * Why a workflow run is blocked. Usually the handler has changed and no longer matches the stored steps (a replay
 * mismatch).
 */
export interface HoldView {
  /**
   * The cause of the block.
   *
   * - `step`: the handler reached a new step or wait without calling all stored steps.
   * - `tasks`: the handler requested different child tasks than those already started.
   * - `end`: the handler returned without calling all stored steps.
   * - `version`: a newer version of the handler started the run.
   * - `pieces`: a large step result is missing from storage.
   */
  readonly why: 'step' | 'tasks' | 'end' | 'version' | 'pieces'
  /** The name of the step at which the run is blocked. */
  readonly at: string
  /** The names of the first stored steps that the handler did not call. */
  readonly left: readonly string[]
  /** The total number of stored steps that the handler did not call. */
  readonly count: number
  /** The version of the handler that started the run. */
  readonly version?: number | undefined
  /** When the run became blocked, in epoch milliseconds. */
  readonly since: number
  /** A human-readable description of the mismatch. */
  readonly text: string
}

/** A summary of one handler's runs that are blocked by a replay mismatch. */
export interface HeldRuns {
  /** The handler name. */
  readonly name: string
  /** The number of blocked runs. */
  readonly count: number
  /** The task id of the run that has been blocked longest. */
  readonly task: string
  /** The id of the run that has been blocked longest. */
  readonly run: string
  /** A human-readable description of why `run` is blocked. */
  readonly text: string
  /** When `run` became blocked, in epoch milliseconds. */
  readonly since: number
}

/** A line that a handler wrote. */
export interface RunLine {
  readonly at: number
  readonly line: string
}

/** Log lines written by handlers, each with its run id and its time in epoch milliseconds. */
export type RunLog = ReadonlyArray<{ readonly run: string; readonly at: number; readonly line: string }>

/** The number of runs of one handler that finished in one hour, by final state. */
export interface RunCount {
  /** The start of the hour, in epoch milliseconds. */
  readonly hour: number
  /** The handler name. */
  readonly name: string
  /** The number of successful runs. */
  readonly completed: number
  /** The number of permanently failed runs. */
  readonly failed: number
  /** The number of cancelled runs. */
  readonly cancelled: number
  /** The number of runs that could not start in time. */
  readonly missed: number
  /** The number of skipped runs. */
  readonly skipped: number
  /** The number of runs with an unknown outcome. */
  readonly unknown: number
}

/**
 * How tasks are distributed across the mesh, as seen by one node. Each task id hashes to a range, and each range
 * has an owner and replicas.
 */
export interface RingView {
  /** A hash of the membership view, as 16 hex digits. Nodes that agree on the membership have the same hash. */
  readonly view: string
  /** The number of hash ranges. */
  readonly ranges: number
  /** The number of replicas per range, if the mesh has that many members. */
  readonly replicas: number
  /** The nodes of the mesh. */
  readonly nodes: ReadonlyArray<{
    /** The node id. */
    readonly node: string
    /** The node's `nodeName`, if known. */
    readonly name?: string
    /** The store ids and membership states of the node. */
    readonly stores: ReadonlyArray<{ readonly store: string; readonly state: 'live' | 'away' | 'gone' }>
    /** The node's `mesh.weight`, which determines its share of the ranges. */
    readonly weight: number
    /** The number of ranges that the node owns. */
    readonly owned: number
    /** The number of ranges that the node replicates. */
    readonly kept: number
    /** The fraction of all ranges that the node owns, from 0 to 1. */
    readonly share: number
  }>
  /** For each range, the index of its owner in `nodes`, or null if the range has no owner. */
  readonly owners: ReadonlyArray<number | null>
  /** The number of ranges without an owner. */
  readonly unowned: number
  /** The range of the requested task id, or null if no id was passed. */
  readonly range: RangeView | null
}

/** The hash range and replicas of one task. */
export interface RangeView {
  /** The task id. */
  readonly id: string
  /** The number of the range that the id hashes to. */
  readonly range: number
  /** The replicas of the range, in failover order. */
  readonly list: ReadonlyArray<{
    readonly store: string
    readonly node: string
    readonly state: 'live' | 'away' | 'gone'
    /** True if this replica owns the range. */
    readonly acts: boolean
    /**
     * True if the replica has caught up on all changes acknowledged before it was assigned. Null if the responding
     * node does not replicate the range.
     */
    readonly ready: boolean | null
  }>
}

/** The progress of a node that is leaving the mesh. */
export interface DrainView {
  /**
   * The current phase: handing over ownership (`ranges`), finishing `runs`, replicating data to other nodes
   * (`copies`), `leaving` the member list, or `left`.
   */
  readonly step: 'ranges' | 'runs' | 'copies' | 'leaving' | 'left'
  /** The number of ranges that the node still owns. */
  readonly acting: number
  /** The number of attempts still running on the node. */
  readonly running: number
  /** The number of ranges that the node still stores. */
  readonly holding: number
}

/** The status that a member reports to other nodes. */
export interface StoreTold {
  /** The member's Carillon version, if reported. */
  readonly version?: string
  /** When the member started, in epoch milliseconds. */
  readonly startedAt: number
  /** The number of runs queued on the member. */
  readonly queued: number
  /** The number of runs executing on the member. */
  readonly running: number
  /** The number of ranges being transferred to or from the member. */
  readonly copying: number
  /** True if the member's process has stopped and another process has taken over its tasks. */
  readonly isStandIn?: true
}

/** The state of the Raft group that coordinates at-most-once and exactly-once tasks. */
export interface StrictView {
  /** The ids of the voting nodes. */
  readonly voters: readonly string[]
  /** The id of the leader, or null if this node knows of no leader. */
  readonly leader: string | null
  /**
   * The unreachable voters that at-most-once and exactly-once tasks are waiting for. Empty while these tasks can
   * run.
   */
  readonly missed: readonly string[]
}

/** The state of the mesh, as seen by one node. */
export interface MeshView {
  /** True if the mesh accepts tasks through this node. */
  readonly ready?: boolean
  /** A human-readable reason why the mesh is not ready. */
  readonly missing?: string | null
  /** The mesh id, as 32 hex digits. Null until the node has created or joined a mesh. */
  readonly id: string | null
  /** True if this node has been admitted as a member. */
  readonly admitted: boolean
  /** A hash of the membership view, as 16 hex digits. Nodes that agree on the membership have the same hash. */
  readonly view: string
  /**
   * The write quorum: how many replicas must store a change before it is acknowledged. Null until the node has
   * joined a mesh.
   */
  readonly quorum: number | null
  /** Counts of the hash ranges into which tasks are partitioned. */
  readonly ranges: {
    /** The number of ranges that this node owns. */
    readonly owned: number
    /** The number of owned ranges for which this node may be missing acknowledged changes. */
    readonly unsure: number
    /** The number of ranges that this node replicates. */
    readonly kept: number
    /** The total number of ranges. */
    readonly of: number
    /**
     * The number of under-replicated ranges in the mesh. The target is `mesh.replicas` live and up-to-date
     * replicas, or every member in a smaller mesh.
     */
    readonly belowReplicas: number
    /** The number of ranges with too few live replicas to acknowledge a write. */
    readonly belowQuorum: number
    /** The number of ranges being transferred to or from this node. */
    readonly copying: number
  }
  /** The Raft group for at-most-once and exactly-once tasks. Null until the first such task is scheduled. */
  readonly strict?: StrictView | null
  /** The members of the mesh. */
  readonly stores: ReadonlyArray<{
    /** The store id, which identifies the member's data directory or database slot. */
    readonly store: string
    /** The node id. */
    readonly node: string
    /**
     * The member's `nodeName`, with its id added if the name is not unique. Absent if the name is unknown or all
     * members share it.
     */
    readonly name?: string
    /** How many times the member has started. */
    readonly boot: number
    /** `live` if the member is reachable, `away` if it is unreachable, or `gone` after a long absence. */
    readonly state: 'live' | 'away' | 'gone'
    /** True if the member is suspected to have failed. It counts as live until the failure is confirmed. */
    readonly suspect: boolean
    /** The member's `mesh.zone`. */
    readonly zone: string
    /** The member's `mesh.weight`. */
    readonly weight: number
    /** The addresses at which the member can be reached. */
    readonly addresses: readonly string[]
    /**
     * How far the member's clock is known to be ahead of this node's clock, in milliseconds. Negative if behind,
     * and null if not measured.
     */
    readonly skewMs: number | null
    /** The status that the member reported. Absent if the member did not respond. */
    readonly told?: StoreTold
  }>
  /** True if all members share a database that stores each task once, without replication between nodes. */
  readonly isKeptOnce?: true
  /** The progress of `drain()`, or null if this node is not leaving. */
  readonly draining: DrainView | null
  /** The latest membership error of each kind, such as a rejected join. `line` is the message. */
  readonly refusals: ReadonlyArray<{ readonly code: string; readonly line: string }>
}

/** An active limit of a handler, with its current usage. */
export interface LimitView {
  /** The handler name. */
  readonly name: string
  /** `'tenant'` if the limit applies to each tenant separately. */
  readonly per?: 'tenant'
  /** The maximum number of concurrent runs. */
  readonly concurrency?: number
  /** The rate limit, such as `'100/m'`. */
  readonly rate?: string
  /** The maximum number of due runs queued on each node. */
  readonly waitingMax?: number
  /** The number of runs executing under this limit. */
  readonly running: number
  /** The number of runs waiting because of this limit. */
  readonly waiting: number
}

/** A worker process and its handlers. */
export interface ProcessView {
  /** A label unique to the process. Tasks with this `label` run only in this process. */
  readonly label: string
  /** The handler names, with any label appended, as in `resize@gpu`. */
  readonly handlers: readonly string[]
}

/**
 * The status of a node, as returned by `status()`. Nodes that run an older Carillon version may omit optional
 * fields.
 */
export interface StatusView {
  /** The node's Carillon version. */
  readonly version?: string
  /** The node's `nodeName`. */
  readonly name?: string
  /** The store id, which identifies the node's data directory or database slot. */
  readonly store: string
  /** How many times the node has started with this data. */
  readonly boot: number
  /** When the node started, in epoch milliseconds. */
  readonly startedAt: number
  /**
   * Since when at least one node of the mesh has been up continuously, in epoch milliseconds. Absent if no node
   * was up before this node.
   */
  readonly upSince?: number
  /** The node's current time, in epoch milliseconds. */
  readonly now: number
  /** False if the node stores tasks only in memory. */
  readonly durable: boolean
  /** Whether writes are synced to disk before they are acknowledged (`sync`) or once a second (`interval`). */
  readonly durability: 'sync' | 'interval'
  /**
   * Whether this node accepts new tasks. `false` while its disk is full, its database is unreachable, or it is
   * shutting down. `mesh.ready` reports whether enough other members are reachable.
   */
  readonly ready: boolean
  /** @deprecated Use `ready`. */
  readonly takesWork: boolean
  /** The reason why the node is not accepting new tasks. */
  readonly refusal?: string
  /** The current freeze, during which no runs start. `except` lists nodes that report not being frozen. */
  readonly freeze?: FreezeView & { readonly except?: readonly string[] }
  /** True if the node's process has stopped and another process is serving its tasks until a replacement starts. */
  readonly isStandIn?: true
  /** The number of tasks loaded in memory, with an active timer (`armed`), and permanently failed (`dead`). */
  readonly tasks: { readonly inMemory: number; readonly armed: number; readonly dead: number }
  /** The number of queued and running runs. */
  readonly runs: { readonly queued: number; readonly running: number }
  /** Totals since the node started. */
  readonly counters: {
    readonly created: number
    readonly completed: number
    readonly failed: number
    readonly retried: number
    readonly missed: number
    readonly commits: number
    /** The number of runs that started more than a minute late. */
    readonly late?: number
    /** The greatest age of a missed occurrence when it was detected, in milliseconds. */
    readonly missedMs?: number
  }
  /**
   * The delay from the scheduled time to the handler start, in milliseconds, for runs since the node started.
   * Rate-limited handlers are excluded.
   */
  readonly latenessMs: { readonly p50: number; readonly p99: number; readonly max: number }
  /** How many times the scheduler has woken up since the node started. */
  readonly wakeUps: number
  /** The sorted names of the handlers that have a worker on this node. */
  readonly handlers: readonly string[]
  /** The worker processes of the whole mesh. */
  readonly processes?: readonly ProcessView[]
  /**
   * Runs anywhere in the mesh that are taking much longer than usual. Runs that block later occurrences come
   * first.
   */
  readonly hanging?: readonly HangingRun[]
  /** Runs blocked because their handler no longer matches their stored steps. */
  readonly held?: readonly HeldRuns[]
  /** Handlers that have queued runs but no worker. */
  readonly withoutWorker: ReadonlyArray<{ readonly name: string; readonly waiting: number }>
  /** The limits of handlers, with their usage across the mesh. */
  readonly limits?: readonly LimitView[]
  /** Set if the node found at startup that the storage backend had lost changes. */
  readonly lack?: Lack
  /** The size of the write-ahead journal in bytes. */
  readonly journalBytes: number
  /** The free storage space in bytes, or null if unknown or unlimited. */
  readonly freeBytes: number | null
  /** The state of the mesh, or null for a standalone node. */
  readonly mesh: MeshView | null
}

// --- The answer to "why did it run then, or not?": plain JSON, the same in the API, the CLI and HTTP.

/** All values of {@link Verdict}. */
export const VERDICTS = [
  'ran',
  'did-not-run',
  'running',
  'waiting',
  'will-run',
  'will-not-run',
  'unknown',
] as const
/** The conclusion of `explain()`: whether an occurrence ran, is pending or will run. */
export type Verdict = (typeof VERDICTS)[number]

/** One reason in the result of `explain()`. */
export interface Reason {
  /** A stable identifier, such as `no-worker` or `paused`. */
  readonly code: string
  /** A human-readable description. The wording may change between versions. */
  readonly text: string
}

/** One attempt of a run. */
export interface AttemptView {
  /** The attempt number, starting at 1. */
  readonly attempt: number
  /** The node that executed the attempt. */
  readonly node: string
  /** The worker process that executed the attempt. */
  readonly worker: string
  /** When the handler started, in epoch milliseconds. Null if the handler was not called or the time is unknown. */
  readonly startedAt: number | null
  /** When the attempt finished, in epoch milliseconds, or null if no end was recorded. */
  readonly endedAt: number | null
  /** The outcome of the attempt, such as `completed`, `failed` or `lost`. */
  readonly end: string
  /** The delay from the scheduled time to the start of the attempt, in milliseconds. */
  readonly latenessMs: number | null
  /** The error message of a failed attempt. */
  readonly error?: string
}

/** The result of `explain()`: why an occurrence of a task did or did not run. */
export interface Explanation {
  /** The task id. */
  readonly task: string
  /** The handler name. */
  readonly name: string
  /** The time of the explained occurrence, in epoch milliseconds, or null if the task has none. */
  readonly at: number | null
  /** Whether the occurrence ran, is pending or will run. */
  readonly verdict: Verdict
  /** The reasons for the verdict, most important first. */
  readonly reasons: readonly Reason[]
  /** The run for the occurrence, or null if there is none. */
  readonly run: RunView | null
  /** The known attempts of the run. */
  readonly attempts: readonly AttemptView[]
  /** The time of the next occurrence, in epoch milliseconds, or null if there is none. */
  readonly nextAt: number | null
  /** The node that currently owns the task. */
  readonly owner: string
  /** The node that owned the task at the time of a past occurrence, or null if unknown. */
  readonly ownerThen: string | null
}
