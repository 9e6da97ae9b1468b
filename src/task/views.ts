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

export interface TaskView {
  readonly id: string
  readonly name: string
  readonly state: TaskState
  readonly schedule: Schedule
  readonly policy: Policy
  /** Whom it is for, if that was said. */
  readonly tenant?: string | undefined
  /** The JSON value as given. */
  readonly payload: unknown
  /** Only of a task with a key: how long that counts after the end. */
  readonly keyTtlMs?: number | undefined
  readonly createdAt: number
  /** The next scheduled instant, or null. */
  readonly nextAt: number | null
  /** The latest scheduled instant that was reached, or null. */
  readonly lastAt: number | null
  /** Scheduled occurrences so far. */
  readonly occurrences: number
  /** Runs that have not ended, oldest first. */
  readonly open: readonly RunView[]
  /** Of a task with `when`, not in lists: those that have not completed since its last run. */
  readonly waitsFor?: readonly string[]
  /** Some of them do not know yet that it waits. */
  readonly isUntold?: true
  /** Of a recurring task that no program schedules: who made it. Missing: a program did, or it is not known. */
  readonly origin?: Origin
  /** Of a recurring task; missing: no run of it has ended, or none is kept. Also missing from nodes of earlier versions. */
  readonly lastRun?: LastRun
  /** The run of a recurring task that completed last, for as long as the task is there. Missing: none did, or its node has an earlier version. */
  readonly lastSuccess?: { readonly startedAt: number; readonly endedAt: number }
  /** All that its store has of it, for an import: only if that was asked for. */
  readonly record?: string
  /** Beside the record: the ids of the hidden tasks that hold large results of its runs. `task(id)` gives each. */
  readonly pieces?: readonly string[]
}

export interface BackfillView {
  readonly task: string
  readonly concurrency: number
  /** Oldest first, each with the id of the one-shot that runs it. `new`: by this call; else how it stands since an earlier one. */
  readonly instants: ReadonlyArray<{
    readonly at: number
    readonly id: string
    readonly state: TaskState | 'new'
  }>
  /** Up to 100 instants at which a calendar or a skip allows no run; of those in a row with one reason the first. */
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

/** What a skip has changed. */
export interface Skipped {
  readonly id: string
  /** The instants that are skipped by it, or with `undo` run again; the first 100. */
  readonly instants: readonly number[]
  /** The next instant that is run, or null. */
  readonly nextAt: number | null
}

/** The run of a recurring task that ended last. */
export interface LastRun {
  readonly state: RunEnd
  readonly endedAt: number
  /** Runs that have failed since the last one that completed, this one included; at most 20 are counted. */
  readonly failures: number
}

export interface RunView {
  /** The run id, which is the idempotency key. */
  readonly id: string
  readonly task: string
  readonly name: string
  readonly state: RunState
  readonly scheduledAt: number
  /** True: triggered by hand, not scheduled. */
  readonly manual: boolean
  /** Of a backfill: the task whose past instant it runs. */
  readonly backfillOf?: string
  /** Attempts started so far. */
  readonly attempt: number
  readonly startedAt: number | null
  readonly endedAt: number | null
  /** When the next attempt starts, while it waits for one. */
  readonly retryAt: number | null
  readonly result?: unknown
  readonly error?: {
    readonly name: string
    readonly message: string
    readonly code?: string | undefined
    readonly stack?: string | undefined
    /** The output of a failed command. */
    readonly stdout?: string | undefined
    readonly stderr?: string | undefined
  }
  readonly progress?: unknown
  /** While it is `waiting`: when it goes on by itself; null: only by a message, or the end of a child task. */
  readonly wakeAt?: number | null
  /** What its handler has done, and what it waits for; absent: it has no steps. */
  readonly steps?: readonly StepView[]
  /** It waits for a handler that fits its steps. */
  readonly held?: HoldView
  // Of runs that run or have ended, as far as they are known.
  /** The node of its last attempt, as `carillon peers` names it; of a node that is alone its store. */
  readonly node?: string
  /** The process that ran it: its host or dyno, process id, and some letters of its own. */
  readonly worker?: string
  /** From the scheduled instant to the start of the first attempt, ms. */
  readonly latenessMs?: number
}

export interface StepView {
  /** The name of a step or message; `sleep`, `all`. */
  readonly name: string
  readonly kind: 'step' | 'sleep' | 'wait' | 'all' | 'undo'
  /** `cancelled`: its handler no longer waits for it, as for the slower one of a race. */
  readonly state: 'waiting' | 'completed' | 'failed' | 'cancelled'
  /** When it ended; null: it has not. */
  readonly endedAt: number | null
  /** While it waits: until when; null: for ever. */
  readonly until?: number | null
  /** While `all` waits: its child tasks, and the ids of the first ones that have not ended. */
  readonly tasks?: {
    readonly count: number
    readonly ended: number
    readonly failed: number
    readonly open: readonly string[]
  }
  readonly ms?: number
  readonly attempt?: number
  readonly result?: unknown
  readonly error?: RunView['error']
  /** The length of a result that is too large to be shown. */
  readonly bytes?: number
  /** It is kept, and its handler no longer asks for it. */
  readonly unasked?: boolean
}

/** Why a run is held: its handler does not fit what it has done. */
export interface HoldView {
  /**
   * `step`: it has come to a new step or wait, and not asked for kept ones. `tasks`: it asks for other child tasks in place of begun ones. `end`: it
   * has ended without kept ones. `version`: a later handler began the run. `pieces`: a large result is missing from the store.
   */
  readonly why: 'step' | 'tasks' | 'end' | 'version' | 'pieces'
  /** The name of what has not begun. */
  readonly at: string
  /** The first of the kept steps that it has not asked for, and how many there are. */
  readonly left: readonly string[]
  readonly count: number
  /** Of the handler that began the run. */
  readonly version?: number | undefined
  readonly since: number
  /** All that, for people. */
  readonly text: string
}

/** The held runs of one handler, and the one of them that has been held longest. */
export interface HeldRuns {
  readonly name: string
  readonly count: number
  readonly task: string
  readonly run: string
  readonly text: string
  readonly since: number
}

/** A line that a handler wrote. */
export interface RunLine {
  readonly at: number
  readonly line: string
}

/** The lines of runs, each with the id of its run. */
export type RunLog = ReadonlyArray<{ readonly run: string; readonly at: number; readonly line: string }>

/** Runs of one handler that ended in one hour. */
export interface RunCount {
  /** The hour's beginning. */
  readonly hour: number
  readonly name: string
  readonly completed: number
  readonly failed: number
  readonly cancelled: number
  readonly missed: number
  readonly skipped: number
  readonly unknown: number
}

/** The owners and stores of a mesh's ranges, as one node sees them. */
export interface RingView {
  /** 16 hex digits: equal on all nodes with the same view. */
  readonly view: string
  /** Q, and R: the number of stores that keep each range, if there are as many. */
  readonly ranges: number
  readonly replicas: number
  readonly nodes: ReadonlyArray<{
    readonly node: string
    /** As in the status. */
    readonly name?: string
    readonly stores: ReadonlyArray<{ readonly store: string; readonly state: 'live' | 'away' | 'gone' }>
    readonly weight: number
    /** Ranges that it owns, and ranges with it in their lists. */
    readonly owned: number
    readonly kept: number
    /** The fraction of all ranges that it owns, 0 to 1. */
    readonly share: number
  }>
  /** Of each range, in their order, the place of its owner in `nodes`; null: it has none. */
  readonly owners: ReadonlyArray<number | null>
  /** Ranges without an owner. */
  readonly unowned: number
  /** The range of the given id. */
  readonly range: RangeView | null
}

export interface RangeView {
  readonly id: string
  readonly range: number
  /** In the order in which they would own it. */
  readonly list: ReadonlyArray<{
    readonly store: string
    readonly node: string
    readonly state: 'live' | 'away' | 'gone'
    readonly acts: boolean
    /** It has everything that was acknowledged before it came into the list; null: the asked node does not keep the range. */
    readonly ready: boolean | null
  }>
}

/** The progress of a node that leaves the mesh. */
export interface DrainView {
  /** Others take its ranges; its runs end; others copy what it holds; it leaves the roster; it has left. */
  readonly step: 'ranges' | 'runs' | 'copies' | 'leaving' | 'left'
  /** Ranges that it still owns, attempts that still run here, and ranges that it still has copies of. */
  readonly acting: number
  readonly running: number
  readonly holding: number
}

/** What a node tells of itself to the others. */
export interface StoreTold {
  /** Of Carillon; missing: an earlier one, which does not tell it. */
  readonly version?: string
  readonly startedAt: number
  readonly queued: number
  readonly running: number
  /** Copies of ranges that come there, or go out from there. */
  readonly copying: number
  /** Its process is gone, and another one goes on in its place. */
  readonly isStandIn?: true
}

/** A node's view of its mesh. */
export interface StrictView {
  /** The nodes of the stores that decide. */
  readonly voters: readonly string[]
  /** Null: none leads at this moment, as far as this node knows. */
  readonly leader: string | null
  /** Those of `voters` without which strict tasks wait; empty: they go on. */
  readonly missed: readonly string[]
}

export interface MeshView {
  /** The mesh takes work through this node. Missing from nodes of earlier versions. */
  readonly ready?: boolean
  /** The reason why it does not, in words. */
  readonly missing?: string | null
  /** 32 hex digits; null before it was founded, or joined. */
  readonly id: string | null
  /** This store belongs to the mesh. */
  readonly admitted: boolean
  /** 16 hex digits: equal on all nodes with the same view. */
  readonly view: string
  /** W: copies that make a change acknowledged; null while this store belongs to no mesh. */
  readonly quorum: number | null
  /**
   * Ranges that this node owns; of these, those for which it may not know every acknowledged change; ranges that it keeps
   * copies of; and the number of all ranges.
   */
  readonly ranges: {
    readonly owned: number
    readonly unsure: number
    readonly kept: number
    readonly of: number
    /** Of all ranges: those with fewer live and ready copies than R, or than there are stores, as far as this node knows. */
    readonly belowReplicas: number
    /** Of all ranges: those with so few live stores that no change is acknowledged now. */
    readonly belowQuorum: number
    /** Copies of ranges that come here, or go out from here. */
    readonly copying: number
  }
  /** The stores that decide about strict tasks; null: nobody has had any. Missing from nodes of earlier versions. */
  readonly strict?: StrictView | null
  readonly stores: ReadonlyArray<{
    readonly store: string
    readonly node: string
    /** What its node is called (`nodeName`), with its id if others are called so too. Missing: it has not said it, or all have the same. */
    readonly name?: string
    readonly boot: number
    readonly state: 'live' | 'away' | 'gone'
    /** Under suspicion: it counts as live until the suspicion ends. */
    readonly suspect: boolean
    readonly zone: string
    readonly weight: number
    readonly addresses: readonly string[]
    /** Its node's wall clock minus this one's, ms, as far as that is certain; null: not measured. */
    readonly skewMs: number | null
    /** What its node told of itself when this one was asked; missing: it did not answer. */
    readonly told?: StoreTold
  }>
  /** All stores are in one database: each task is kept there once. */
  readonly isKeptOnce?: true
  /** Null: it is not leaving. */
  readonly draining: DrainView | null
  /** Why another node refused this one, or this one another, or its store had to stop: the latest of each kind. */
  readonly refusals: ReadonlyArray<{ readonly code: string; readonly line: string }>
}

/** A limit of a handler that holds now. */
export interface LimitView {
  readonly name: string
  /** `tenant`: it holds for each of them. */
  readonly per?: 'tenant'
  readonly concurrency?: number
  /** As it is written: '100/m'. */
  readonly rate?: string
  /** Due runs that may wait at each node. */
  readonly waitingMax?: number
  /** Runs that go on under it, and those that it holds back. */
  readonly running: number
  readonly waiting: number
}

/** A process, and what it runs. */
export interface ProcessView {
  /** Tasks with it run there alone. */
  readonly label: string
  /** With their labels, as `resize@gpu`. */
  readonly handlers: readonly string[]
}

export interface StatusView {
  /** Of Carillon. Missing from nodes of earlier versions. */
  readonly version?: string
  /** What this node is called (`nodeName`). Missing from nodes of earlier versions. */
  readonly name?: string
  readonly store: string
  readonly boot: number
  readonly startedAt: number
  /** Since when some node of its mesh has been up without a break, as far as it knows. Missing: nobody was up before it. */
  readonly upSince?: number
  readonly now: number
  readonly durable: boolean
  readonly durability: 'sync' | 'interval'
  /**
   * Whether this node accepts new tasks. `false` while its disk is full, its database is unreachable, or it is
   * shutting down. `mesh.ready` reports whether enough other members are reachable.
   */
  readonly ready: boolean
  /** @deprecated Use `ready`. */
  readonly takesWork: boolean
  /** Why it takes no work. */
  readonly refusal?: string
  /** Nothing starts in the mesh. `except`: nodes that say that they are not frozen, as one of an earlier version. */
  readonly freeze?: FreezeView & { readonly except?: readonly string[] }
  /** Its process is gone: another one goes on in its place, until a new one comes. */
  readonly isStandIn?: true
  readonly tasks: { readonly inMemory: number; readonly armed: number; readonly dead: number }
  readonly runs: { readonly queued: number; readonly running: number }
  readonly counters: {
    readonly created: number
    readonly completed: number
    readonly failed: number
    readonly retried: number
    readonly missed: number
    readonly commits: number
    /** Runs that began more than a minute late. Missing from nodes of earlier versions. */
    readonly late?: number
    /** How far back the first instant lay that was passed over, at most, ms. Missing from nodes of earlier versions. */
    readonly missedMs?: number
  }
  /** Handler start minus scheduled instant, of the runs since the start, ms. Runs of handlers with a rate are left out, as they wait for that. */
  readonly latenessMs: { readonly p50: number; readonly p99: number; readonly max: number }
  /** Wake-ups of the scheduler since the start. */
  readonly wakeUps: number
  /** Handlers with a worker on this node, in the order of their names. */
  readonly handlers: readonly string[]
  /** Processes with handlers, of the whole mesh. Missing from nodes of earlier versions. */
  readonly processes?: readonly ProcessView[]
  /** Runs that go on far longer than such runs take, those that hold others up first; of the whole mesh. Missing from nodes of earlier versions. */
  readonly hanging?: readonly HangingRun[]
  /** Runs that do not fit their handlers. Missing from nodes of earlier versions. */
  readonly held?: readonly HeldRuns[]
  /** Handlers with waiting runs and no worker. */
  readonly withoutWorker: ReadonlyArray<{ readonly name: string; readonly waiting: number }>
  /** Limits of handlers; of the whole mesh what runs and waits. Missing from nodes of earlier versions. */
  readonly limits?: readonly LimitView[]
  /** From when until when changes are missing, which the store had lost when the node started. Missing: none are. */
  readonly lack?: Lack
  readonly journalBytes: number
  readonly freeBytes: number | null
  /** Null: this node is alone. */
  readonly mesh: MeshView | null
}

// --- The answer to "why did it run then, or not?": plain JSON, the same in the API, the CLI and HTTP.

/**
 * ran, did-not-run: the instant is past, and that is what came of it. running, waiting: its run is under way, or is due and has not
 * begun. will-run, will-not-run: the instant lies ahead. unknown: what happened is no longer kept.
 */
export const VERDICTS = [
  'ran',
  'did-not-run',
  'running',
  'waiting',
  'will-run',
  'will-not-run',
  'unknown',
] as const
export type Verdict = (typeof VERDICTS)[number]

export interface Reason {
  /** Stable, as `no-worker` or `paused`; docs/history.md lists them. */
  readonly code: string
  /** For people. */
  readonly text: string
}

export interface AttemptView {
  readonly attempt: number
  readonly node: string
  readonly worker: string
  /** Null: its handler was not entered, or nobody knows when. */
  readonly startedAt: number | null
  readonly endedAt: number | null
  readonly end: string
  /** From the scheduled instant to its start, ms. */
  readonly latenessMs: number | null
  readonly error?: string
}

export interface Explanation {
  readonly task: string
  readonly name: string
  /** The instant that is explained; null: the task has none. */
  readonly at: number | null
  readonly verdict: Verdict
  /** The most telling one first. */
  readonly reasons: readonly Reason[]
  readonly run: RunView | null
  /** Of that run, as far as they are known. */
  readonly attempts: readonly AttemptView[]
  /** The next instant of the task; null: there is none. */
  readonly nextAt: number | null
  /** The node that owns the task now. */
  readonly owner: string
  /** The one that owned it at an instant that is past, so that it had to start the run; null: that is not known. */
  readonly ownerThen: string | null
}
