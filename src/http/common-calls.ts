/**
 * The calls that are the same at a node, at a client, over HTTP and for the command line, with the comments that users read. Each of these
 * extends CommonCalls, so the compiler asks all of them for a call that is added here.
 */

import type { AlertOptions, AlertView } from '../alerts/options.ts'
import type { FreezeProgress, FreezeView, Thawed } from '../task/freeze.ts'
import type { Duration, Instant } from '../task/options/options.ts'
import type { RunHistory, RunsFilter } from '../task/options/run-filter.ts'
import type { CalendarView } from '../task/schedule/calendars/calendar.ts'
import type { CalendarOptions } from '../task/schedule/calendars/options.ts'
import type { CalendarResult } from '../task/schedule/calendars/report.ts'
import type { TaskState } from '../task/states.ts'
import type {
  BackfillView,
  Explanation,
  RingView,
  RunLog,
  RunView,
  Skipped,
  StatusView,
  TaskView,
} from '../task/views.ts'
import type { EventFilter, MeshEvent } from '../wire/events.ts'
import type { RetryChange } from './contract.ts'

export interface CommonCalls {
  /** A task that is scheduled, running, paused or dead; null if there is none of that id. */
  task(id: string, options?: CallOptions): Promise<TaskView | null>
  /**
   * Waits for the end of a task (of a recurring one: of its next run) or of a run, by its id alone, also where it is over: `state`, and `result`
   * or `error`. A run that failed is no error of this call. Rejects with NOT_FOUND, or NO_RESULT if it ended too long ago.
   */
  result(id: string, options?: CallOptions): Promise<RunView>
  /** All tasks, or those that match, page by page while you iterate. `state: 'dead'` is quick, other filters read every task. */
  tasks(filter?: TasksFilter): AsyncIterable<TaskView>
  /** Runs of a task, newest first: the open ones, and the ended ones that are still kept. */
  runs(
    id: string,
    options?: CallOptions & { readonly limit?: number | undefined },
  ): Promise<readonly RunView[]>
  /** Ended runs of all tasks, newest first: `for await (const run of node.runs({ since: '24h', state: 'failed' }))`. */
  runs(filter: RunsFilter): RunHistory
  /**
   * Why a task ran, runs, or does not run: at that instant, past or to come; at that of a run id; or the latest. Rejects with NOT_FOUND
   * if nothing is known of the task.
   */
  explain(id: string, at?: Instant, options?: CallOptions): Promise<Explanation>
  /** What handlers wrote with run.log(), and to the console where that is captured: of the latest runs of a task, or of one run. */
  logs(id: string, options?: CallOptions): Promise<RunLog>
  /**
   * Ends the task, or one run of it by its run id: no further run starts, and running ones are aborted. False if it had
   * ended.
   */
  cancel(id: string, options?: ChangeOptions): Promise<boolean>
  /** Holds the task: runs under way go on, no scheduled one starts. */
  pause(id: string, options?: ChangeOptions): Promise<void>
  /** Continues with its next instant; those missed meanwhile are skipped. False if it was not paused. */
  resume(id: string, options?: ChangeOptions): Promise<boolean>
  /**
   * Leaves out one instant of a recurring task, or all of days like `'2030-12-24'` and `'2030-12-24..2030-12-31'`; without `at` the next one. A text without an offset is
   * in the task's zone. It holds through deploys. Rejects with INVALID if the task has no instant then.
   */
  skip(id: string, at?: Instant, options?: SkipOptions): Promise<Skipped>
  /** The calendars of the whole mesh, which tasks name by `except` and `only`. */
  readonly calendars: Calendars
  /** Runs the task now, once more than its schedule says. Returns the run's id. */
  trigger(id: string, options?: ChangeOptions): Promise<string>
  /** Changes nothing, and tells which steps such a retry would keep, and which it would do again. */
  retry(id: string, options: RetryRunOptions & { readonly dryRun: true }): Promise<RetryPlan>
  /**
   * Starts a run again that has failed or is held, behind the steps that it has done: a task id (its latest such run), or a run id. Returns the
   * run's id.
   */
  retry(id: string, options?: RetryRunOptions): Promise<string>
  /**
   * Runs the instants that a recurring task has in a past range, oldest first, beside its schedule: each once, however often this is called.
   * Resolves once all are taken, with how each stands.
   */
  backfill(id: string, options: BackfillOptions): Promise<BackfillView>
  /**
   * Lets nothing start in the whole mesh, for that long or until `thaw()`; tasks are taken as ever. Resolves once every node has confirmed it, and
   * nothing runs: so a handler that awaits it waits for itself. Rejects with UNCONFIRMED if a node has been silent for 10 s, and the others stay
   * frozen; with CONFLICT if the freeze ends first, or a node has an earlier version.
   */
  freeze(options: FreezeOptions): Promise<FreezeView>
  /** Asks all nodes whether they are frozen, and what runs there. */
  frozen(options?: CallOptions): Promise<FreezeProgress>
  /** Ends the freeze now. Each task's `misfire` decides on the instants that have passed. */
  thaw(options?: CallOptions): Promise<Thawed>
  status(options?: CallOptions): Promise<StatusView>
  /**
   * Resolves when the mesh takes work: at once for a node that is alone. Other calls need not wait for it: until the mesh
   * has taken work for the first time they wait by themselves, for as long as their `signal` allows.
   *
   * Rejects with ABORTED, whose message says what is missing (how many nodes are expected, and why none was reached at an
   * address); with NOT_OWNER if every node has refused this one for 10 s, because of another secret for example; CLOSED; or
   * ENGINE_STOPPED.
   */
  ready(options?: CallOptions): Promise<void>
  /**
   * A join token: admits one other node without a secret, and gives it the secret and the address of this node. Rejects with
   * CONFLICT if this node is alone.
   */
  token(options?: TokenOptions): Promise<string>
  /**
   * Removes from the mesh, for good, stores that are not live: one by its id, or all such stores of a node. A part of the id
   * will do: the beginning of a store's, the end of a node's. Tasks that only they had are lost. Rejects with NOT_FOUND, or
   * CONFLICT if all of them are live.
   */
  forget(
    nodeOrStore: string,
    options?: CallOptions,
  ): Promise<ReadonlyArray<{ readonly store: string; readonly node: string }>>
  /** The owners and stores of the mesh's ranges; with an id, of the range of that task. */
  ring(id?: string, options?: CallOptions): Promise<RingView>
  /**
   * What happens in the whole mesh from now on, at any node: `for await (const event of node.watch({ name: 'mail' }))`. It ends with
   * the loop, with the signal, or when the node closes. Where events are missing, because there were too many, comes one of type
   * `gap`; `runs()` has what became of them.
   */
  watch(filter?: WatchFilter): AsyncIterableIterator<MeshEvent>
}

export type RetryRunOptions = ChangeOptions & RetryChange

/** Names of steps, in the order in which they ended. */
export interface RetryPlan {
  readonly run: string
  readonly kept: readonly string[]
  readonly again: readonly string[]
}

/** The alerts of the whole mesh. */
export interface Alerts {
  /** All alerts, by their names. Of an address only the beginning is shown, as the rest may be a secret. */
  list(options?: CallOptions): Promise<readonly AlertView[]>
  /** Makes the alert, or replaces it. All nodes know it within half a minute. */
  set(name: string, alert: AlertOptions, options?: CallOptions): Promise<AlertView>
  /** False: there was none. */
  remove(name: string, options?: CallOptions): Promise<boolean>
  /** Sends a message by it now, from this node. Rejects with the reason if that does not arrive. */
  test(name: string, options?: CallOptions): Promise<void>
}

export interface Calendars {
  /** All calendars, by their names. */
  list(options?: CallOptions): Promise<readonly CalendarView[]>
  /** Makes the calendar, or replaces it; the same again changes nothing. Tasks go by it within seconds. */
  set(name: string, calendar: CalendarOptions, options?: CallOptions): Promise<CalendarResult>
  /** False: there was none. Rejects with CONFLICT while tasks name it, for which it reads all tasks. */
  remove(name: string, options?: CallOptions): Promise<boolean>
}

export interface SkipOptions extends ChangeOptions {
  /** Lets it run after all; without `at` all that are skipped. */
  readonly undo?: boolean | undefined
  /** The zone of a day or a time without an offset, if it is not the task's. */
  readonly tz?: string | undefined
}

export interface CallOptions {
  /** Gives the call up; it may have had its effect all the same. */
  readonly signal?: AbortSignal | undefined
}

export interface ChangeOptions extends CallOptions {
  /**
   * 1 to 255 printable ASCII characters that name this call: repeated with them within a minute, at any node, it is carried out once and
   * answered alike. Later it may be refused with TOO_OLD. The header `Idempotency-Key` of the HTTP API is the same.
   */
  readonly requestId?: string | undefined
}

export interface BackfillOptions extends CallOptions {
  /** The first instant that counts, or how long ago: '2030-01-24', '7d'. A text without an offset is read in the task's zone. */
  readonly since: Instant
  /** The last one; a date means all of that day. Default: now. */
  readonly until?: Instant | undefined
  /** So many at a time, 1 to 1,000. Default: 1. */
  readonly concurrency?: number | undefined
  /** With another key instants that were backfilled before run once more: up to 20 letters, digits, `_` and `-`. */
  readonly key?: string | undefined
  /** Only tells what would run. */
  readonly dryRun?: boolean | undefined
}

export interface FreezeOptions extends CallOptions {
  /** It ends by itself after so long, 1 s to 30 days. A freeze that is there is made longer, never shorter. */
  readonly for: Duration
  /** Told by `status`, `explain` and the page: up to 200 characters. */
  readonly why?: string | undefined
  /** False: resolves as soon as the nodes were told, with no promise that nothing runs. Default: true. */
  readonly wait?: boolean | undefined
}

export interface RecoverOptions extends CallOptions {
  /** Runs that only the lost nodes knew of may come twice. */
  readonly acceptDuplicates: true
}

export interface TokenOptions extends CallOptions {
  /** How long the token is valid, at most 7 days. Default: ten minutes. */
  readonly ttl?: Duration | undefined
}

export interface TasksFilter extends CallOptions {
  readonly state?: TaskState | undefined
  readonly name?: string | undefined
  readonly tag?: string | undefined
  readonly tenant?: string | undefined
  /** The idempotency key. */
  readonly key?: string | undefined
  /** Each with its `record`, all that its store has of it: for an export. */
  readonly whole?: boolean | undefined
}

/** The events to be told of: all, or those that fit. */
export interface WatchFilter extends EventFilter, CallOptions {}
