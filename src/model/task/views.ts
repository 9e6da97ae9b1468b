/**
 * The public views of tasks, runs and nodes. They are plain JSON values that the library, the CLI and the HTTP API
 * share. Timestamps are epoch milliseconds. states.ts defines the terms.
 */

import type { Count, Integer } from '../../lib/integer.ts'
import type { FreezeView } from './controls/freeze.ts'
import type { QueuePause } from './controls/queue-controls.ts'
import type { HostResult } from './hosts/host-report.ts'
import type { HangingRun } from './monitoring/hanging.ts'
import type { Lack } from './monitoring/lost-changes.ts'
import type { ProcessIncident } from './monitoring/process-incident.ts'
import type { HandlerDefaults } from './policy/handler-defaults.ts'
import type { Meta } from './policy/meta.ts'
import type { Policy } from './policy/policy.ts'
import type { Origin } from './policy/policy-text.ts'
import type { Schedule } from './schedule/schedule.ts'
import { isDependencySchedule } from './schedule/when.ts'
import type { RunEnd, RunState, TaskState } from './states.ts'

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
  /** The handler's `retry`, `timeout` and `onFailure`, where they replace the values in `policy`. Only `task()` reports them. */
  readonly handlerDefaults?: HandlerDefaults
  /** The tenant that the task belongs to, if any. */
  readonly tenant?: string | undefined
  /** The context that was stored with the task, if any. */
  readonly meta?: Meta | undefined
  /** The payload passed to `schedule()`. */
  readonly payload: unknown
  /**
   * The task's deduplication key. Absent if an earlier release created the task, if the task was replaced by id, or if
   * long tags and meta leave no room.
   */
  readonly key?: string | undefined
  /** For a task with a `key`, how long the key prevents duplicates after the task finishes, in milliseconds. */
  readonly keyTtlMs?: Integer | undefined
  /** When the task was created, in epoch milliseconds. */
  readonly createdAt: number
  /** When `update()` last changed the task's schedule, in epoch milliseconds. Absent if it never has. */
  readonly rescheduledAt?: number
  /**
   * Changes whenever the task's options change. Pass it to `update()` as `ifUnchanged`. Returned by `task()`, but not by
   * `tasks()`.
   */
  readonly version?: string
  /** The time of the next occurrence, in epoch milliseconds, or null if there is none. */
  readonly nextAt: number | null
  /** When the task was last due to run, in epoch milliseconds, or null if it has never been due. */
  readonly lastAt: number | null
  /** How many times the task has become due on its schedule so far. */
  readonly occurrences: Integer
  /** The unfinished runs, oldest first. */
  readonly open: readonly RunView[]
  /**
   * The ids of the tasks in this task's `when` option that must still complete before this task runs.
   * Returned by `task()`, but not by `tasks()`.
   */
  readonly waitsFor?: readonly string[]
  /**
   * The place of an `inOrder` task. The first number identifies its queue, and the tasks of a queue run in the
   * ascending order of the other two numbers. Returned by `task()`, but not by `tasks()`.
   */
  readonly fifoPosition?: readonly number[]
  /**
   * True while Carillon is still linking a new task to the tasks listed in its `when` option, so that their
   * completions can trigger it.
   */
  readonly isUntold?: true
  /**
   * Whether this recurring task was created with the CLI (`'cli'`) or the HTTP API (`'http'`). Absent if
   * application code created the task or the origin is unknown.
   */
  readonly origin?: Origin
  /** The error message of a dead task, shortened to 300 characters. `runs()` returns the complete error. */
  readonly errorMessage?: string
  /** The latest finished run of a recurring task. Absent if no such run is retained. */
  readonly lastRun?: LastRun
  /**
   * When the latest successful run of a recurring task started and finished, in epoch milliseconds. Retained as
   * long as the task exists.
   */
  readonly lastSuccess?: {
    /** When the successful run started, in epoch milliseconds. */
    readonly startedAt: number
    /** When the successful run finished, in epoch milliseconds. */
    readonly endedAt: number
  }
  /**
   * The task's complete stored state as an opaque string, for backup and restore. Request it with
   * `tasks({ whole: true })`.
   */
  readonly record?: string
  /**
   * The ids of workflow step results that are too large to be stored with the task. To back up the task, also
   * fetch each of these ids with `task(id)`. Present only in an export, such as `tasks({ whole: true })`.
   */
  readonly pieces?: readonly string[]
}

/** The result of `backfill()`: the past scheduled times that were queued to run, and the state of each. */
export interface BackfillView {
  /** The id of the recurring task. */
  readonly task: string
  /** The maximum number of backfill runs that execute at a time. */
  readonly concurrency: Integer
  /** One entry for each time at which the task was scheduled in the backfilled period, oldest first. */
  readonly instants: ReadonlyArray<{
    /** The time of the occurrence, in epoch milliseconds. */
    readonly at: number
    /** The id of the one-off task that runs the occurrence. */
    readonly id: string
    /** `new` if this call creates the task, or the task's state if an earlier backfill created it. */
    readonly state: TaskState | 'new'
  }>
  /**
   * Up to 100 scheduled times that were not backfilled, because a calendar or a `skip()` call excludes them.
   * If consecutive scheduled times are excluded for the same reason, only the first is listed.
   */
  readonly leftOut?: ReadonlyArray<{
    /** The scheduled time that was not backfilled, in epoch milliseconds. */
    readonly at: number
    /** A human-readable reason for omitting this time. */
    readonly why: string
  }>
}

/** Returns true if the task has an unfinished run, or may run again without being triggered manually. */
export function hasPendingRuns({ nextAt, open, schedule, state }: TaskView): boolean {
  return (
    nextAt !== null ||
    open.length > 0 ||
    (isDependencySchedule(schedule) && (state === 'scheduled' || state === 'paused'))
  )
}

/** Returns the tag shared by all backfill tasks of a recurring task. */
export function backfillTagOf(task: string): string {
  return `backfill:${task}`.slice(0, 100)
}

/** Returns when the task got its current schedule, in epoch ms. */
export function scheduledSinceOf({ createdAt, rescheduledAt }: TaskView): number {
  return rescheduledAt ?? createdAt
}

/** The result of `update()`. */
export interface Updated {
  /** The task id. */
  readonly id: string
  /** The task's version after the update. You can pass it to the next `update()` as `ifUnchanged`. */
  readonly version: string
  /** False if the task already had these values. */
  readonly changed: boolean
}

/** The result of `skip()`: which scheduled runs were skipped, and when the task runs next. */
export interface Skipped {
  /** The task id. */
  readonly id: string
  /**
   * The scheduled run times that this call skipped (or restored, with `undo: true`), in epoch milliseconds.
   * At most 100 are listed.
   */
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
  readonly failures: Integer
  /** If the run failed, its error message, shortened to 300 characters. */
  readonly errorMessage?: string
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
  /** The context that was stored with the task, if any. */
  readonly meta?: Meta | undefined
  /** The number of attempts started so far. */
  readonly attempt: Integer
  /** When the run started, in epoch milliseconds, or null if it has not started. */
  readonly startedAt: number | null
  /** When the run finished, in epoch milliseconds, or null if it has not finished. */
  readonly endedAt: number | null
  /** When the next attempt is due, in epoch milliseconds, or null if no retry is pending. */
  readonly retryAt: number | null
  /** The value that the handler returned. */
  readonly result?: unknown
  /**
   * Why a completed run lacks the value that its handler returned. For example, JSON cannot represent the value.
   * `result()` rejects with `NO_RESULT` for such a run.
   */
  readonly resultError?: string
  /** The latest error, or the reason why the run did not execute. */
  readonly error?: RunErrorView
  /** The latest value passed to `run.progress()`. Without one, `{ done, total }` counts the awaited child tasks. */
  readonly progress?: unknown
  /** The finished share of the work, from 0 to 1. Set if `progress` is a number, `{ percent }` or `{ done, total }`. */
  readonly fractionDone?: number
  /** When the run will finish at its recent rate of progress, in epoch milliseconds. Absent if the rate is unknown. */
  readonly estimatedEndAt?: number | undefined
  /**
   * When a `waiting` run resumes, in epoch milliseconds. Null if only a message or a child task can resume the
   * run.
   */
  readonly wakeAt?: number | null
  /** The finished and pending workflow steps. Absent if the run has no steps. */
  readonly steps?: readonly StepView[]
  /** The child tasks that the run has started, with one entry per `run.all()` call and 1,000 children. Absent if there are none. */
  readonly children?: ReadonlyArray<{
    /** The name of the `run.all()` call, as in `steps`. */
    readonly step: string
    /** A child's task id is this prefix followed by a number from 1 to `count`. A retried child keeps its first id. */
    readonly idPrefix: string
    /** Set if the call has `concurrency`. Each id then ends with a hyphen and a number, which put it into this hash slot. */
    readonly slot?: Integer
    /** The number of child tasks. */
    readonly count: Integer
  }>
  /**
   * Set while the run is blocked because the handler's code no longer matches the workflow steps that the run
   * recorded earlier.
   */
  readonly held?: HoldView
  /** If the workflow failed before it could undo all its steps, the id of the task that continues the rollback. */
  readonly rollbackTask?: string
  // The remaining fields are set for running and finished runs, if their values are known.
  /**
   * The id of the node that executed the latest attempt, as listed by the `carillon peers` command. On a
   * standalone node, the id is the storage id that `status()` returns as `store`.
   */
  readonly node?: string
  /** The process that executed the run: its host or dyno, process id and a unique suffix. */
  readonly worker?: string
  /** The delay from the scheduled time to the start of the first attempt, in milliseconds. */
  readonly latenessMs?: number
}

/** The error of a run or a workflow step. */
export interface RunErrorView {
  /** The name of the error class, such as `TypeError`. */
  readonly name: string
  /** The error message. */
  readonly message: string
  /** The error's `code` property, if it has one. */
  readonly code?: string | undefined
  /** The error's `code`, if it is a number. `code` then has the same value as a string. */
  readonly numericCode?: number | undefined
  /** The numeric `status` or `statusCode` of the error or of its `response`. */
  readonly status?: number | undefined
  /** The first 10 distinct inner errors, from `cause` and from the `errors` of an `AggregateError`. */
  readonly causes?:
    | ReadonlyArray<{
        /** The name of the error class. */
        readonly name: string
        /** The error message, shortened to 300 bytes. */
        readonly message: string
        /** The error's `code`, as a string. */
        readonly code?: string | undefined
        /** The numeric status of the error or of its `response`. */
        readonly status?: number | undefined
      }>
    | undefined
  /** The stack trace, if one was recorded. */
  readonly stack?: string | undefined
  /** The standard output of a failed command. */
  readonly stdout?: string | undefined
  /** The standard error output of a failed command. */
  readonly stderr?: string | undefined
  /** The outcome per host, if the task has the `on` option. See {@link HostReport}. */
  readonly hosts?: readonly HostResult[] | undefined
  /** The label that selected the `hosts`. */
  readonly label?: string | undefined
  /** The number of hosts that did not fit into `hosts`. */
  readonly omittedHosts?: Integer | undefined
}

/** A snapshot of one workflow step. */
export interface StepView {
  /**
   * The name passed to `run.step()`, or the message name passed to `run.waitFor()`. Unnamed `run.sleep()` and
   * `run.all()` calls appear as `sleep` and `all`.
   */
  readonly name: string
  /**
   * The type of step. `wait` is a `run.waitFor()` call, and `undo` is the rollback of an earlier step by its
   * `undo` function.
   */
  readonly kind: 'step' | 'sleep' | 'wait' | 'all' | 'undo'
  /**
   * The state of the step. `cancelled` means that the handler stopped waiting, for example for the loser of a
   * `Promise.race()`.
   */
  readonly state: 'waiting' | 'completed' | 'failed' | 'cancelled'
  /**
   * When a sleep, a wait or a `run.all()` call began, in epoch milliseconds. Present only if other steps ran
   * concurrently.
   */
  readonly startedAt?: number
  /** When the step finished, in epoch milliseconds, or null if it has not finished. */
  readonly endedAt: number | null
  /** The deadline of a waiting step, in epoch milliseconds, or null if it has no deadline. */
  readonly until?: number | null
  /** The progress of the child tasks that a `run.all()` call is waiting for. */
  readonly tasks?: {
    /** The total number of child tasks. */
    readonly count: number
    /** The number of child tasks that have finished. */
    readonly ended: number
    /** The number of child tasks that have failed. */
    readonly failed: number
    /** The ids of the unfinished child tasks. A long list is truncated. */
    readonly open: readonly string[]
  }
  /** The duration of the step, in milliseconds. */
  readonly ms?: number
  /** The number of attempts of the step. */
  readonly attempt?: number
  /** The value that the step returned. */
  readonly result?: unknown
  /** The error of a failed step. */
  readonly error?: RunErrorView | undefined
  /** The size of the result in bytes, if the result is too large to include. */
  readonly bytes?: number
  /** True if the run recorded this step earlier, but the handler's current code no longer calls the step. */
  readonly unasked?: boolean
}

/**
 * Why a workflow run is blocked. Usually the handler has changed and no longer matches the stored steps (a replay
 * mismatch).
 */
export interface HoldView {
  /**
   * Why the workflow run cannot continue.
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
  /**
   * The names of steps that the run recorded earlier but the current handler code no longer calls. A long
   * list is truncated.
   */
  readonly left: readonly string[]
  /** How many steps the run recorded earlier that the current handler code no longer calls. */
  readonly count: Integer
  /** The version of the handler that started the run. */
  readonly version?: Integer | undefined
  /** When the run became blocked, in epoch milliseconds. */
  readonly since: number
  /** A human-readable description of how the handler's code differs from the steps that the run recorded. */
  readonly text: string
}

/**
 * A summary of one handler's workflow runs that are blocked because the handler's code no longer matches
 * their stored steps.
 */
export interface HeldRuns {
  /** The handler name. */
  readonly name: string
  /**
   * The number of workflow runs that are blocked because the handler's code no longer matches their stored
   * steps.
   */
  readonly count: Integer
  /** The task id of the run that has been blocked longest. */
  readonly task: string
  /** The id of the run that has been blocked longest. */
  readonly run: string
  /** A human-readable description of why the longest-blocked workflow run cannot continue. */
  readonly text: string
  /** When the longest-blocked workflow run became blocked, in epoch milliseconds. */
  readonly since: number
}

/** A log line that a handler wrote. */
export interface RunLine {
  readonly at: number
  readonly line: string
}

/** Log lines written by handlers, each with its run id and its time in epoch milliseconds. */
export type RunLog = ReadonlyArray<{
  /** The id of the run that wrote the line. */
  readonly run: string
  /** When the line was written, in epoch milliseconds. */
  readonly at: number
  /** The logged text. */
  readonly line: string
}>

/** The number of runs of one handler that finished in one hour, by final state. */
export interface RunCount {
  /** The start of the hour in which the counted runs finished, in epoch milliseconds. */
  readonly hour: number
  /** The handler name. */
  readonly name: string
  /** The number of successful runs. */
  readonly completed: Count
  /** The number of permanently failed runs. */
  readonly failed: Count
  /** The number of cancelled runs. */
  readonly cancelled: Count
  /**
   * The number of scheduled runs that were dropped because they could not start in time, for example during
   * downtime.
   */
  readonly missed: Count
  /** The number of skipped runs. */
  readonly skipped: Count
  /** The number of runs whose outcome is unknown, such as at-most-once runs that were interrupted by a crash. */
  readonly unknown: Count
}

/**
 * How tasks are distributed across the mesh, as seen by one node. Tasks are divided into shards, called
 * ranges, by a hash of their id. Several nodes store each range, and one of them (the owner) schedules its
 * tasks.
 */
export interface RingView {
  /**
   * A hash of this node's list of mesh members, as 16 hex digits. Nodes that agree on the list report the
   * same hash.
   */
  readonly view: string
  /** The total number of ranges (shards) into which the mesh divides its tasks. */
  readonly ranges: Integer
  /** How many nodes should store a copy of each task. A mesh with fewer nodes stores one copy per node. */
  readonly replicas: Integer
  /** The nodes of the mesh. */
  readonly nodes: ReadonlyArray<{
    /** The node id. */
    readonly node: string
    /** The node's `nodeName`, if known. */
    readonly name?: string
    /** The id of each data directory or database slot of the node, and whether it is reachable. */
    readonly stores: ReadonlyArray<{
      /** The unique id of the node's data directory or database slot. */
      readonly store: string
      /** `live` if the node is reachable, `away` if it is unreachable, or `gone` after a long absence. */
      readonly state: 'live' | 'away' | 'gone'
    }>
    /** The node's `mesh.weight`, which determines its share of the tasks. */
    readonly weight: Integer
    /** The number of ranges (shards of the tasks) that the node is responsible for scheduling. */
    readonly owned: Integer
    /** The number of ranges (shards of the tasks) of which the node stores a copy. */
    readonly kept: Integer
    /** The fraction of all ranges (shards of the tasks) that the node schedules, from 0 to 1. */
    readonly share: number
  }>
  /**
   * Which node schedules each range (shard of the tasks), as an index into `nodes`. An entry is null if no
   * node currently schedules that range.
   */
  readonly owners: ReadonlyArray<Integer | null>
  /** The number of ranges (shards of the tasks) that no node currently schedules. */
  readonly unowned: Integer
  /** Which nodes store the task whose id you passed to `ring()`. Null if you passed no id. */
  readonly range: RangeView | null
}

/** Where one task is stored: its range (shard) and the nodes that have a copy. Returned by `ring()`. */
export interface RangeView {
  /** The task id. */
  readonly id: string
  /** The index of the range (shard) that contains the task, computed from a hash of the task id. */
  readonly range: Integer
  /** The nodes that store a copy of the task, in the order in which they take over after a failure. */
  readonly list: ReadonlyArray<{
    /** The unique id of the node's data directory or database slot. */
    readonly store: string
    /** The id of the node that stores this copy. */
    readonly node: string
    /** `live` if the node is reachable, `away` if it is unreachable, or `gone` after a long absence. */
    readonly state: 'live' | 'away' | 'gone'
    /** True if this replica currently schedules the task. */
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
   * The current phase of `drain()`. The node hands its tasks to other nodes (`ranges`), finishes its running
   * handlers (`runs`), copies its data to other nodes (`copies`), announces its departure (`leaving`) and is
   * then done (`left`).
   */
  readonly step: 'ranges' | 'runs' | 'copies' | 'leaving' | 'left'
  /**
   * The number of ranges (shards of the tasks) that the leaving node still schedules and has yet to hand
   * over.
   */
  readonly acting: Integer
  /** The number of attempts still running on the node. */
  readonly running: Integer
  /** The number of ranges (shards of the tasks) whose data the leaving node still stores. */
  readonly holding: Integer
}

/** The status that a node reports to the other nodes of its cluster. */
export interface StoreTold {
  /** The version of Carillon that the node runs, if the node reports it. */
  readonly version?: string
  /** When the node started, in epoch milliseconds. */
  readonly startedAt: number
  /** The number of runs queued on the node. */
  readonly queued: Integer
  /** The number of runs executing on the node. */
  readonly running: Integer
  /** The number of ranges (shards of the tasks) being copied to or from the member. */
  readonly copying: Integer
  /** True if the member's process has stopped and another process has taken over its tasks. */
  readonly isStandIn?: true
}

/** The state of the Raft group that coordinates at-most-once and exactly-once tasks. */
export interface StrictView {
  /**
   * The ids of the nodes that vote in Raft consensus. At-most-once and exactly-once tasks run only while a
   * majority of these nodes is reachable.
   */
  readonly voters: readonly string[]
  /** The node id of the Raft leader, or null if no leader is known. */
  readonly leader: string | null
  /**
   * If at-most-once and exactly-once tasks are blocked because Raft has no majority, lists the voting nodes
   * that are unreachable. Otherwise empty.
   */
  readonly missed: readonly string[]
}

/** The state of the mesh, as seen by one node. */
export interface MeshView {
  /** True if the cluster is ready to store tasks that you schedule on this node. */
  readonly ready?: boolean
  /** A human-readable reason why the mesh is not ready. */
  readonly missing?: string | null
  /** The mesh id, as 32 hex digits. Null until the node has created or joined a mesh. */
  readonly id: string | null
  /** True once the mesh has accepted this node as a member. */
  readonly admitted: boolean
  /**
   * A hash of this node's list of mesh members, as 16 hex digits. Nodes that agree on the list report the
   * same hash.
   */
  readonly view: string
  /**
   * The write quorum: how many replicas must store a change before it is acknowledged. Null until the node has
   * joined a mesh.
   */
  readonly quorum: Integer | null
  /**
   * Sharding and replication statistics. The mesh divides its tasks into shards, called ranges, by a hash of
   * the task id.
   */
  readonly ranges: {
    /** The number of ranges (shards of the tasks) that this node is responsible for scheduling. */
    readonly owned: Integer
    /**
     * The number of ranges (shards of the tasks) that this node schedules although its copy may lack recent
     * writes, for example during a network partition.
     */
    readonly unsure: Integer
    /** The number of ranges (shards of the tasks) of which this node stores a copy. */
    readonly kept: Integer
    /** The total number of ranges (shards) into which the mesh divides its tasks. */
    readonly of: Integer
    /**
     * The number of ranges (shards of the tasks) that have fewer reachable, up-to-date copies than
     * `mesh.replicas` requires. A mesh with fewer nodes than that needs one copy per node.
     */
    readonly belowReplicas: Integer
    /** The number of ranges (shards of the tasks) that have too few reachable replicas to confirm a write. */
    readonly belowQuorum: Integer
    /** The number of ranges (shards of the tasks) being copied to or from this node. */
    readonly copying: Integer
    /**
     * The number of ranges (shards of the tasks) that a node keeps, because their new replicas have different
     * contents. It is absent if there is no such range.
     */
    readonly mismatched?: Integer
  }
  /**
   * The state of the Raft consensus group: the nodes that vote on changes to at-most-once and exactly-once
   * tasks. Null until the first such task is scheduled.
   */
  readonly strict?: StrictView | null
  /** The members of the mesh, with one entry per data store and one per standby. Clients are not members. */
  readonly stores: ReadonlyArray<{
    /** The unique id of the member's stored data: its data directory, or its part of a shared database. */
    readonly store: string
    /** The node id. */
    readonly node: string
    /**
     * The member's `nodeName`, with its id added if the name is not unique. Absent if the name is unknown or all
     * members share it.
     */
    readonly name?: string
    /**
     * The member's role on a shared database. A `scheduler` decides when tasks run. A `standby` makes calls, runs
     * handlers and can take over from a scheduler. A standby's `store` and `node` equal its `instance`.
     */
    readonly role?: 'scheduler' | 'standby'
    /** On a shared database, the id of the member's process. It stays the same when the role changes. */
    readonly instance?: string
    /** How many times the member has started. */
    readonly boot: Integer
    /** `live` if the member is reachable, `away` if it is unreachable, or `gone` after a long absence. */
    readonly state: 'live' | 'away' | 'gone'
    /** True if the member is suspected to have failed. It counts as live until the failure is confirmed. */
    readonly suspect: boolean
    /** The member's `mesh.zone`. */
    readonly zone: string
    /** The member's `mesh.weight`. */
    readonly weight: Integer
    /** The addresses at which the member can be reached. */
    readonly addresses: readonly string[]
    /**
     * How far the member's clock is known to be ahead of this node's clock, in milliseconds. Negative if behind,
     * and null if not measured.
     */
    readonly skewMs: Integer | null
    /** The status that the member reported. Absent if the member did not respond. */
    readonly told?: StoreTold
  }>
  /**
   * The running members that cannot connect to each other directly, with one entry per direction. Absent if all members
   * have direct connections.
   */
  readonly indirectLinks?: ReadonlyArray<{
    /** The id of the node that reports the link. */
    readonly from: string
    /** The id of the node at the other end. */
    readonly to: string
    /** The id of the node that relays the traffic. Null if no node does, in which case calls between the two fail. */
    readonly via: string | null
    /** Why the last dial of `to` failed, for each of its addresses. Null if no dial has failed yet. */
    readonly dialError: string | null
  }>
  /**
   * True if all nodes share one database, which holds the only copy of each task. The nodes do not replicate
   * tasks to each other.
   */
  readonly isKeptOnce?: true
  /**
   * This node's progress in leaving the cluster after a `drain()` call, or null if the node is not leaving.
   */
  readonly draining: DrainView | null
  /**
   * Recent errors in connecting to other nodes, such as a rejected request to join. Only the latest error for
   * each `code` is listed.
   */
  readonly refusals: ReadonlyArray<{
    /** An identifier for the kind of error. */
    readonly code: string
    /** The error message. */
    readonly line: string
  }>
}

/** A concurrency, rate or queue limit that applies to a handler, with its current usage. */
export interface LimitView {
  /** The limit's name, which defaults to the name of its handler. */
  readonly name: string
  /** The handlers that share the limit. Present only for a limit that was declared with a name. */
  readonly handlers?: readonly string[]
  /** Present if `setLimit()` has changed the rate: when the change expires in epoch ms, or null for never. */
  readonly changedUntil?: number | null
  /** Present if `setLimit()` has changed the concurrency: when the change expires in epoch ms, or null for never. */
  readonly concurrencyChangedUntil?: number | null
  /** Present if the entry describes one tenant, whose concurrency `setLimit()` has changed. */
  readonly tenant?: string
  /** True if no running process declares the limit, so that it exists only because of `setLimit()`. */
  readonly undeclared?: boolean
  /** The reason why the limit is paused, if it is. */
  readonly paused?: string
  /** Present while the circuit breaker of the handler with this name is open or probing. */
  readonly circuitOpen?: boolean
  /** `'tenant'` if the limit applies to each tenant separately. */
  readonly per?: 'tenant'
  /** The maximum number of concurrent runs. */
  readonly concurrency?: Integer
  /** The rate limit, such as `'100/m'`. */
  readonly rate?: string
  /** The limit on how many due runs may wait in the handler's queue on each node. */
  readonly waitingMax?: Integer
  /** The number of runs executing under this limit. */
  readonly running: Integer
  /** The number of runs waiting because of this limit. */
  readonly waiting: Integer
}

/** A worker process and its handlers. */
export interface ProcessView {
  /** A label unique to the process. Tasks with this `label` run only in this process. */
  readonly label: string
  /**
   * The names of the handlers that the process runs. `resize@gpu` means the handler `resize` for tasks with
   * the label `gpu`.
   */
  readonly handlers: readonly string[]
}

/** A process that executes handlers, as listed by `status()`. */
export interface WorkerView {
  /** The worker's name, as shown in a run's attempts: its `nodeName` and process ID, or the name of a polling worker. */
  readonly name: string
  /** The names of the worker's handlers, sorted. */
  readonly handlers: readonly string[]
  /** The number of attempts that the worker holds. */
  readonly running: Integer
}

/** The numbers of tasks and runs in the status of a node. */
export interface StatusCounts {
  /** Counts of the tasks on this node. `queues()` counts the tasks of the whole cluster. */
  readonly tasks: {
    /** The number of tasks that are currently loaded in memory. */
    readonly inMemory: Integer
    /** The number of tasks that are waiting for an in-memory timer on this node to fire. */
    readonly armed: Integer
    /** The number of tasks that have failed permanently (dead letters). */
    readonly dead: Integer
  }
  /** The number of queued and running runs. */
  readonly runs: {
    /** The number of runs that are due and waiting to start. */
    readonly queued: Integer
    /** The number of runs that are executing now. */
    readonly running: Integer
  }
  /** Counts of tasks and runs on this node since it started. */
  readonly counters: {
    /** The number of tasks created since the node started. */
    readonly created: Integer
    /** The number of runs that succeeded since the node started. */
    readonly completed: Integer
    /** The number of runs that failed permanently or ended with an unknown outcome. */
    readonly failed: Integer
    /** The number of failed attempts for which a retry was scheduled. */
    readonly retried: Integer
    /** The number of scheduled runs that were dropped because they could not start in time. */
    readonly missed: Integer
    /** The number of batches of changes written to the node's write-ahead log. */
    readonly commits: Integer
    /** The number of runs that started more than a minute late. */
    readonly late?: Integer
    /**
     * Among the runs that the node dropped because they could not start in time, the longest that any was
     * overdue, in milliseconds.
     */
    readonly missedMs?: number
  }
}

/**
 * The status of a node, as returned by `status()`. Nodes that run an older Carillon version may omit optional
 * fields.
 */
export interface StatusView extends StatusCounts {
  /** The node's Carillon version. */
  readonly version?: string
  /** The node's `nodeName`. */
  readonly name?: string
  /** The unique id of the node's stored data: its data directory, or its part of a shared database. */
  readonly store: string
  /**
   * The node's role on a shared database. Only a `scheduler` counts tasks and runs, so the `tasks`, `runs` and
   * `counters` of a `standby` are zero. A standby's `store` equals its `instance`.
   */
  readonly role?: 'scheduler' | 'standby'
  /** On a shared database, the id of the node's process. It stays the same when the role changes. */
  readonly instance?: string
  /** True shortly after a takeover, while `processes` and `mesh.stores` may lack processes that are reconnecting. */
  readonly isReconnecting?: true
  /** On a standby, the counts of the scheduler that it uses. */
  readonly schedulerCounts?: StatusCounts
  /** On a shared database, the number of runs that this instance's own handlers are executing. */
  readonly runningHere?: Integer
  /** How many times the node has started with its current data directory or database. */
  readonly boot: Integer
  /** When the node started, in epoch milliseconds. */
  readonly startedAt: number
  /**
   * The time since which the cluster has always had at least one running node, in epoch milliseconds. Absent
   * if this node was the first to start.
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
  /**
   * An alias of `ready`.
   *
   * @deprecated Use `ready`.
   */
  readonly takesWork: boolean
  /** The reason why the node is not accepting new tasks. */
  readonly refusal?: string
  /** The handlers and tenants that `pauseQueue()` has paused. Absent if there are none. */
  readonly pausedQueues?: readonly QueuePause[]
  /** Present while a `freeze()` call stops the nodes from starting runs. */
  readonly freeze?: FreezeView & {
    /** The nodes that may still start runs, although `freeze()` was called to pause the whole cluster. */
    readonly except?: readonly string[]
  }
  /**
   * True if the node's own process has stopped. Another process then runs the node's tasks and reports this
   * status, until the node is replaced.
   */
  readonly isStandIn?: true
  /**
   * The delay from the scheduled time to the handler start, in milliseconds, for runs since the node started.
   * Rate-limited handlers are excluded.
   */
  readonly latenessMs: {
    /** The median delay before a due run started, in milliseconds. */
    readonly p50: number
    /** The 99th percentile of the delay before a due run started, in milliseconds. */
    readonly p99: number
    /** The longest delay before a due run started, in milliseconds. */
    readonly max: number
  }
  /** How many times the scheduler's timer has fired to check for due tasks since the node started. */
  readonly wakeUps: Integer
  /** The names of the handlers that are registered with this node, or with a standby's scheduler, sorted. */
  readonly handlers: readonly string[]
  /** The workers of all reachable nodes, sorted by name. */
  readonly workers?: readonly WorkerView[]
  /** The processes of the whole mesh that `broadcast()` reaches. */
  readonly processes?: readonly ProcessView[]
  /**
   * Runs anywhere in the mesh that are taking much longer than usual. Runs that prevent their task's next run
   * from starting are listed first.
   */
  readonly hanging?: readonly HangingRun[]
  /**
   * Workflow runs that are blocked because a code change made their handler incompatible with the steps that
   * they had recorded.
   */
  readonly held?: readonly HeldRuns[]
  /**
   * The latest event loop blocks and out-of-memory crashes in the mesh, newest first. The list has up to 20 of each
   * kind from the last 7 days, and is missing if there are none.
   */
  readonly incidents?: readonly ProcessIncident[]
  /** The handler names for which runs are waiting because no process has registered the handler. */
  readonly withoutWorker: ReadonlyArray<{
    /** The name of the missing handler. */
    readonly name: string
    /** The number of runs that are waiting for the handler. */
    readonly waiting: Integer
  }>
  /** The concurrency, rate and queue limits of handlers, with their usage across the mesh. */
  readonly limits?: readonly LimitView[]
  /**
   * Present if the node found at startup that its disk or database had lost writes, for example in a power
   * failure. Contains the affected period.
   */
  readonly lack?: Lack
  /** The size of the write-ahead journal in bytes. */
  readonly journalBytes: number
  /** The free storage space in bytes, or null if unknown or unlimited. */
  readonly freeBytes: number | null
  /** The state of the mesh, or null for a standalone node. */
  readonly mesh: MeshView | null
}

// --- The result of `explain()`, which reports why a task did or did not run.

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

/** One reason why a task ran, did not run or is waiting, as returned by `explain()`. */
export interface Reason {
  /** A stable identifier, such as `no-worker` or `paused`. */
  readonly code: string
  /** A human-readable description. The wording may change between versions. */
  readonly text: string
}

/** One attempt of a run. */
export interface AttemptView {
  /** The attempt number, starting at 1. */
  readonly attempt: Integer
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
  /**
   * The scheduled run time that this explanation is about, in epoch milliseconds. Null if the task has no
   * scheduled time.
   */
  readonly at: number | null
  /** What happened, or will happen, at the scheduled time, such as `'ran'`, `'did-not-run'` or `'waiting'`. */
  readonly verdict: Verdict
  /** The reasons why the task ran, did not run or is waiting, most important first. */
  readonly reasons: readonly Reason[]
  /** The run that is being explained, or null if no run exists for that scheduled time. */
  readonly run: RunView | null
  /** For a cancelled or failed workflow, the run of the clean-up task that undoes its steps. */
  readonly cleanUp?: RunView
  /** The recorded attempts of the run that is being explained, including retries. */
  readonly attempts: readonly AttemptView[]
  /** The time of the next occurrence, in epoch milliseconds, or null if there is none. */
  readonly nextAt: number | null
  /** The node that is currently responsible for starting the task's runs. */
  readonly owner: string
  /** For a run in the past, the node that was responsible for starting the run at that time. Null if unknown. */
  readonly ownerThen: string | null
}
