/**
 * The public methods shared by nodes, clients, the HTTP client and the CLI. Each of them extends CommonCalls, so the
 * compiler requires all of them to implement a method that is added here.
 */

import type { AlertOptions, AlertView } from '../../engine/alerts/options.ts'
import type { Integer } from '../../lib/integer.ts'
import type { BulkAction, BulkFilter, BulkPreview, BulkView } from '../../model/task/bulk.ts'
import type { FreezeProgress, FreezeView, Thawed } from '../../model/task/controls/freeze.ts'
import type { QueuePause } from '../../model/task/controls/queue-controls.ts'
import type { QueueList } from '../../model/task/controls/queues.ts'
import type { RunForecast } from '../../model/task/monitoring/run-forecast.ts'
import type { TaskChanges } from '../../model/task/options/changes.ts'
import type { Duration, Instant } from '../../model/task/options/options.ts'
import type { RunHistory, RunsFilter } from '../../model/task/options/run-filter.ts'
import type { CalendarView } from '../../model/task/schedule/calendars/calendar.ts'
import type { CalendarOptions } from '../../model/task/schedule/calendars/options.ts'
import type { CalendarResult } from '../../model/task/schedule/calendars/report.ts'
import type { ContentFilter, RunSearchPage, TaskSearchPage } from '../../model/task/search.ts'
import type { TaskState } from '../../model/task/states.ts'
import type {
  BackfillView,
  Explanation,
  RingView,
  RunLog,
  RunView,
  Skipped,
  StatusView,
  TaskView,
  Updated,
} from '../../model/task/views.ts'
import type { AuditPage } from '../../model/wire/audit.ts'
import type { EventFilter, MeshEvent } from '../../model/wire/events.ts'
import type { AuditFilter } from './audit.ts'

/**
 * The methods that are available on the results of `createNode()`, `createClient()` and `createHttpClient()`.
 */
export interface CommonCalls {
  /**
   * Returns the task with this id if it is pending, running, paused or permanently failed (`dead`). Otherwise
   * returns `null`.
   * @example
   * const task = await node.task('nightly-report')
   */
  task(id: string, options?: CallOptions): Promise<TaskView | null>
  /**
   * Waits for a task or run to finish, and returns the run with its `state` and its `result` or `error`. For a
   * recurring task, waits for the next run. A failed run does not make this call reject.
   *
   * Rejects with `NOT_FOUND` for an unknown id, or with `NO_RESULT` if the result has expired or could not be stored.
   * @example
   * const { state, result } = await node.result('welcome-42')
   */
  result(id: string, options?: CallOptions): Promise<RunView>
  /**
   * Iterates over the tasks that match the filter, fetching pages as needed. Listing permanently failed tasks
   * (`state: 'dead'`) is fast. Other filters scan every task. With `where` or `text`, the newest tasks come first.
   * @example
   * for await (const task of node.tasks({ state: 'dead' })) console.log(task.id)
   */
  tasks(filter?: TasksFilter): AsyncIterable<TaskView>
  /**
   * Returns a task's unfinished runs and its retained finished runs, newest first.
   * @example
   * const runs = await node.runs('nightly-report', { limit: 10 })
   */
  runs(
    id: string,
    options?: CallOptions & { readonly limit?: number | undefined },
  ): Promise<readonly RunView[]>
  /**
   * Searches the run history of all tasks, newest first.
   * @example
   * for await (const run of node.runs({ since: '24h', state: 'failed' })) console.log(run.id)
   */
  runs(filter: RunsFilter): RunHistory
  /**
   * Searches tasks by their contents for about 500 ms, and reports how far the search got. Pass the returned `cursor`
   * to continue. The matches follow, newest first, once all tasks have been scanned. To get all matches in one loop,
   * use `tasks({ where })`.
   * @example
   * const { tasks, cursor, progress } = await node.searchTasks({ where: { 'payload.customer': 'cust-5' } })
   */
  searchTasks(filter: TaskSearchFilter): Promise<TaskSearchPage>
  /**
   * Searches finished runs by their contents for about 500 ms, newest first. Reports how far the search got, and
   * whether the history is incomplete. Returns up to `limit` runs: 100 by default, and at most 1,000.
   * @example
   * const { runs, cursor, sampled } = await node.searchRuns({ text: 'cust-5', since: '24h' })
   */
  searchRuns(filter: RunsFilter): Promise<RunSearchPage>
  /**
   * Explains why a task ran, did not run, or is waiting. To ask about a specific past or future run, pass its
   * run id, or pass the task id and the run's scheduled time. By default, the call explains the latest
   * scheduled run. Rejects with `NOT_FOUND` for an unknown task.
   * @example
   * const { verdict, reasons } = await node.explain('nightly-report', '2030-01-31T02:00:00Z')
   */
  explain(id: string, at?: Instant, options?: ExplainOptions): Promise<Explanation>
  /**
   * Estimates when a waiting task will start, and returns its position in the queue and what it waits for. A task id
   * selects the task's oldest unfinished run, or else its next run. A run id selects that run. The estimate assumes
   * that no new runs overtake the run. Rejects with `NOT_FOUND` for an unknown task.
   * @example
   * const { position, startsAt, blockedBy } = await node.forecast('invoice-17')
   */
  forecast(id: string, options?: CallOptions): Promise<RunForecast>
  /**
   * Returns the log lines of one run, or of a task's latest runs. Includes `run.log()` lines and captured console
   * output.
   * @example
   * for (const { line } of await node.logs('nightly-report')) console.log(line)
   */
  logs(id: string, options?: CallOptions): Promise<RunLog>
  /**
   * Returns a page of the audit log, newest first. The log records who made each change, in application code
   * or through the CLI, the dashboard or the HTTP API.
   * @example
   * const { entries } = await node.audit({ task: 'nightly-report', since: '7d' })
   */
  audit(filter?: AuditFilter): Promise<AuditPage>
  /**
   * Cancels a task, or a single run if you pass a run id. Pending runs do not start, and running handlers are
   * aborted. Returns `false` if the task or run had already finished.
   * @throws `NOT_FOUND` if the task is unknown, or has finished and is no longer in the run history.
   * @example
   * await node.cancel('welcome-42')
   */
  cancel(id: string, options?: ChangeOptions): Promise<boolean>
  /**
   * Changes the named options of an unfinished task, and keeps all others. `null` restores an option's default. The
   * call never creates a task or an extra run.
   * @throws `NOT_FOUND` if the task has finished or does not exist. `CONFLICT` if `ifUnchanged` is outdated, if the
   * task is dead or `inOrder`, or if you change the time or the payload of a one-off task that has started.
   * @example
   * await node.update('nightly-report', { cron: '0 4 * * *', timeout: null })
   */
  update(id: string, changes: TaskChanges, options?: UpdateOptions): Promise<Updated>
  /**
   * Pauses a task. Runs in flight continue, but no scheduled run starts until you call `resume()`. A one-off
   * task can also be paused while it is queued or waiting for a retry.
   * @example
   * await node.pause('nightly-report')
   */
  pause(id: string, options?: ChangeOptions): Promise<void>
  /**
   * Resumes a paused task at its next occurrence. Occurrences that fell within the pause are skipped. Returns
   * `false` if the task was not paused.
   * @example
   * await node.resume('nightly-report')
   */
  resume(id: string, options?: ChangeOptions): Promise<boolean>
  /**
   * Skips occurrences of a recurring task. Pass the time, day or range of days to skip as the second
   * argument, or omit it to skip the next occurrence. A string without a UTC offset uses the task's time
   * zone. The occurrences stay skipped if a deploy schedules the task again. Rejects with `INVALID` if the
   * task has no occurrence at that time.
   * @example
   * await node.skip('nightly-report', '2030-12-24..2030-12-31')
   */
  skip(id: string, at?: Instant, options?: SkipOptions): Promise<Skipped>
  /** Manages the calendars, such as holiday lists, that tasks refer to in their `except` and `only` options. */
  readonly calendars: Calendars
  /** Retries, cancels, pauses or resumes all tasks that match a filter. */
  readonly bulk: Bulk
  /**
   * Runs a task now, and returns the run id. A recurring or finished task gets an extra run. An unfinished
   * one-off task starts early, and runs only once.
   * @example
   * const runId = await node.trigger('nightly-report')
   */
  trigger(id: string, options?: ChangeOptions): Promise<string>
  /**
   * Previews a retry without changing anything. Returns the steps that would be reused and the steps that would
   * run again. Rejects if the retry would be rejected.
   * @example
   * const { kept, again } = await node.retry('order-42', { from: 'charge', dryRun: true })
   */
  retry(id: string, options: RetryRunOptions & { readonly dryRun: true }): Promise<RetryPlan>
  /**
   * Retries a run that failed or is blocked by a replay mismatch. A workflow resumes after its completed steps.
   * A run that is waiting for its next attempt starts that attempt now.
   * Pass a run id, or a task id to retry the task's latest failed or blocked run. Returns the run id.
   * @example
   * await node.retry('welcome-42', { merge: { to: 'ann@example.com' } })
   */
  retry(id: string, options?: RetryRunOptions): Promise<string>
  /**
   * Runs a recurring task for each occurrence in a past time range, oldest first. The regular schedule continues.
   * Repeating the call does not run an occurrence twice. Resolves with the state of each occurrence once all are
   * queued.
   * @example
   * await node.backfill('nightly-report', { since: '2030-01-24', until: '2030-01-31' })
   */
  backfill(id: string, options: BackfillOptions): Promise<BackfillView>
  /**
   * Stops all nodes from starting runs for the given duration, or until `thaw()`. New tasks are still
   * accepted. Resolves once every node has stopped starting runs and all running handlers have returned. Do
   * not await this call in a handler, because the handler would wait for itself.
   *
   * Rejects with `UNCONFIRMED` if a node does not respond for 10 s. The other nodes then stay frozen. Rejects with
   * `CONFLICT` if the freeze ends before the runs do.
   * @example
   * await node.freeze({ for: '1h', why: 'database migration' })
   */
  freeze(options: FreezeOptions): Promise<FreezeView>
  /**
   * Reports the progress of `freeze()`: whether all nodes have stopped starting runs, and which runs are
   * still in flight.
   * @example
   * const { isStill, running } = await node.frozen()
   */
  frozen(options?: CallOptions): Promise<FreezeProgress>
  /**
   * Lets all nodes start runs again after `freeze()`. Each recurring task's `misfire` option decides whether
   * the task catches up on the runs that it missed.
   * @example
   * await node.thaw()
   */
  thaw(options?: CallOptions): Promise<Thawed>
  /**
   * Stops all nodes from starting runs of the handler `name`, or of one of its tenants. New tasks are still accepted,
   * and runs that a worker already has continue. The pause survives restarts.
   * @example
   * await node.pauseQueue('mail', { tenant: 'acme', for: '1h' })
   */
  pauseQueue(name: string, options?: PauseQueueOptions): Promise<QueuePaused>
  /**
   * Ends the pause that `pauseQueue()` started with the same `name` and `tenant`. Also ends a pause after a rate limit
   * error. Without `tenant`, also closes the handler's circuit breaker.
   * @example
   * await node.resumeQueue('mail', { tenant: 'acme' })
   */
  resumeQueue(name: string, options?: ResumeQueueOptions): Promise<QueueResumed>
  /**
   * Changes a rate or a concurrency on all nodes. `name` is the name of a shared limit or of a handler. The change
   * survives restarts. Any handler accepts a `concurrency`, but a `rate` requires a limit that a running process declares.
   * @example
   * await node.setLimit('partner', { rate: '50/s', for: '2h' })
   * await node.setLimit('mail', { concurrency: 2, tenant: 'acme' })
   */
  setLimit(name: string, options: SetLimitOptions): Promise<LimitChange>
  /**
   * Returns the node's readiness, run counts, scheduling lag and view of the mesh.
   * @example
   * const { ready, runs } = await node.status()
   */
  status(options?: CallOptions): Promise<StatusView>
  /**
   * Returns one row per handler for the whole cluster, with the number of tasks in each state, the age of the oldest
   * queued task and the current rates. If a node is unreachable, the result has `partial: true`.
   * @example
   * for (const { name, queued, dead } of await node.queues()) console.log(name, queued, dead)
   */
  queues(options?: CallOptions): Promise<QueueList>
  /**
   * Resolves when the mesh is ready to accept tasks. A standalone node is ready immediately. Calling this method
   * is optional, because other calls also wait for the mesh to start, until their `signal` aborts.
   *
   * Rejects with `ABORTED` if the signal aborts. The error message says why the mesh is not ready. Rejects with
   * `NOT_OWNER` if all other nodes reject this node for 10 s, for example because its secret is wrong. Rejects
   * with `CLOSED` or `ENGINE_STOPPED` if the node stops.
   * @example
   * await node.ready({ signal: AbortSignal.timeout(30_000) })
   */
  ready(options?: CallOptions): Promise<void>
  /**
   * Creates a single-use join token, which lets another node join without knowing the mesh secret or this node's
   * address. Rejects with `CONFLICT` on a standalone node.
   * @example
   * const token = await node.token({ ttl: '1h' })
   */
  token(options?: TokenOptions): Promise<string>
  /**
   * Permanently removes an unreachable member from the mesh. Tasks that have no replica on another member are
   * lost. Pass the node's name, its id or the last characters of its id. A node that has used several data
   * directories (or several parts of a shared database) counts as several members, and all unreachable ones
   * are removed. To remove just one member, pass its `store` id from `status().mesh.stores`, or a prefix of
   * that id.
   *
   * Rejects with `NOT_FOUND` if no member matches, or with `CONFLICT` if the member is live.
   * @example
   * await node.forget('worker-3')
   */
  forget(
    nodeOrStore: string,
    options?: CallOptions,
  ): Promise<ReadonlyArray<{ readonly store: string; readonly node: string }>>
  /**
   * Shows how the tasks are sharded across the nodes. With a task id, also shows which node schedules that
   * task and which nodes store a copy.
   * @example
   * const { range } = await node.ring('nightly-report')
   */
  ring(id?: string, options?: CallOptions): Promise<RingView>
  /**
   * Streams new events from all nodes of the mesh. The stream ends when you leave the loop, the signal
   * aborts, or the node closes. Under load, the stream may drop events, and then reports the loss with an
   * event of type `gap`. Use `runs()` to look up the outcomes that you missed.
   * @example
   * for await (const event of node.watch({ name: 'mail' })) console.log(event.type)
   */
  watch(filter?: WatchFilter): AsyncIterableIterator<MeshEvent>
}

/** Options for `retry()`. */
export type RetryRunOptions = ChangeOptions & RetryChange

/**
 * A preview of which workflow steps a retry would repeat, returned by `retry()` with `dryRun`. Steps are
 * listed in the order in which they finished.
 */
export interface RetryPlan {
  /** The id of the run that would be retried. */
  readonly run: string
  /** The names of the steps whose stored results would be reused. */
  readonly kept: readonly string[]
  /** The names of the finished steps that would run again. */
  readonly again: readonly string[]
}

/** Manages alerts, which report incidents on any node to a webhook or a command. */
export interface Alerts {
  /**
   * Returns all alerts, sorted by name. Webhook URLs are shortened to their origin, because the path may
   * contain a secret.
   * @example
   * const alerts = await node.alerts.list()
   */
  list(options?: CallOptions): Promise<readonly AlertView[]>
  /**
   * Creates or replaces an alert. The change reaches all nodes within 30 s.
   * @example
   * await node.alerts.set('ops', { url: 'https://hooks.example.com/ops', on: ['failed'] })
   */
  set(name: string, alert: AlertOptions, options?: CallOptions): Promise<AlertView>
  /**
   * Removes an alert. Returns `false` if the alert did not exist.
   * @example
   * await node.alerts.remove('ops')
   */
  remove(name: string, options?: CallOptions): Promise<boolean>
  /**
   * Sends a test message for an alert from this node. Rejects if delivery fails.
   * @example
   * await node.alerts.test('ops')
   */
  test(name: string, options?: CallOptions): Promise<void>
}

/** Manages the calendars that tasks refer to in their `except` and `only` options. */
export interface Calendars {
  /**
   * Returns all calendars, sorted by name.
   * @example
   * const calendars = await node.calendars.list()
   */
  list(options?: CallOptions): Promise<readonly CalendarView[]>
  /**
   * Creates or replaces a calendar. The call is idempotent, and the change applies to tasks within seconds.
   * @example
   * await node.calendars.set('holidays', { dates: ['2030-12-25 Christmas'] })
   */
  set(name: string, calendar: CalendarOptions, options?: CallOptions): Promise<CalendarResult>
  /**
   * Removes a calendar. Returns `false` if the calendar did not exist. Scans all tasks, and rejects with
   * `CONFLICT` if a task still uses the calendar.
   * @example
   * await node.calendars.remove('holidays')
   */
  remove(name: string, options?: CallOptions): Promise<boolean>
}

/** Options for `update()`. */
export interface UpdateOptions extends ChangeOptions {
  /**
   * The `version` of the task that `task()` has returned. If the task's options have changed since then, the call
   * rejects with `CONFLICT` and changes nothing.
   * @default the changes apply to the current options
   */
  readonly ifUnchanged?: string | undefined
}

/** Options for `skip()`. */
export interface SkipOptions extends ChangeOptions {
  /**
   * Reverses an earlier `skip()` call, so that the task runs at that time after all. If you pass no time, all
   * upcoming skips are reversed. Past skips stay, so a backfill still omits those times.
   * @default false
   */
  readonly undo?: boolean | undefined
  /**
   * The IANA time zone for a day or time that has no UTC offset.
   * @default the task's time zone
   */
  readonly tz?: string | undefined
}

/** Options that every call accepts. */
export interface CallOptions {
  /** Stops waiting for the call's response. The operation is not rolled back and may still take effect. */
  readonly signal?: AbortSignal | undefined
}

/** Options for calls that change a task. */
export interface ChangeOptions extends CallOptions {
  /**
   * Makes the call safe to repeat, like the HTTP header `Idempotency-Key`. Use 1 to 255 printable ASCII
   * characters. If you repeat the call with the same id within a minute, on any node, it takes effect once and
   * returns the same result. A later repeat may reject with `TOO_OLD`.
   */
  readonly requestId?: string | undefined
}

/** Options for `backfill()`. */
export interface BackfillOptions extends CallOptions {
  /**
   * The inclusive start of the period to backfill, as a time (`'2030-01-24'`) or a duration before now
   * (`'7d'`). A string without a UTC offset uses the task's time zone.
   */
  readonly since: Instant
  /**
   * The inclusive end of the period to backfill. A date includes that whole day.
   * @default now
   */
  readonly until?: Instant | undefined
  /**
   * How many of the backfill's runs may execute concurrently, from 1 to 1,000.
   * @default 1
   */
  readonly concurrency?: number | undefined
  /**
   * A deduplication key. Backfills with the same key run each past date only once, so pass a new key to
   * process the same dates again. Up to 20 letters, digits, `_` and `-`.
   */
  readonly key?: string | undefined
  /**
   * Returns the past scheduled times that the backfill would run, without running anything.
   * @default false
   */
  readonly dryRun?: boolean | undefined
}

/** Options for `resumeQueue()`. */
export interface ResumeQueueOptions extends CallOptions {
  /**
   * Affects only the tasks of this tenant.
   * @default The whole handler.
   */
  readonly tenant?: string | undefined
}

/** Options for `pauseQueue()`. */
export interface PauseQueueOptions extends ResumeQueueOptions {
  /**
   * How long the pause lasts, from 1 s to 366 days.
   * @default Until `resumeQueue()`.
   */
  readonly for?: Duration | undefined
}

/** The result of `pauseQueue()`. */
export interface QueuePaused extends QueuePause {
  /** The nodes that did not confirm the change. They apply the change when they reconnect. */
  readonly unconfirmed: readonly string[]
}

/** The result of `resumeQueue()`. */
export interface QueueResumed extends Pick<QueuePause, 'name' | 'tenant'>, Pick<QueuePaused, 'unconfirmed'> {
  /** False if there was no pause to end. */
  readonly resumed: boolean
}

/** Options for `setLimit()`. Pass `rate`, `concurrency` or both. An omitted value stays as it is. */
export interface SetLimitOptions extends CallOptions {
  /** The new rate, such as `'50/s'`, or `null` to restore the declared rate and end a pause after a 429. */
  readonly rate?: string | null | undefined
  /** The new maximum number of concurrent runs across all nodes, or `null` to restore the declared value. */
  readonly concurrency?: number | null | undefined
  /** Changes the `concurrency` of this tenant only. */
  readonly tenant?: string | undefined
  /**
   * How long the change applies, at least 1 s. Afterwards, an earlier change applies again unless it has expired.
   * @default Until the next change.
   */
  readonly for?: Duration | undefined
  /**
   * Accepts a name that no running process declares. The change applies as soon as a process declares the name.
   * @default false
   */
  readonly force?: boolean | undefined
}

/** The result of `setLimit()`. */
export interface LimitChange {
  /** The limit's name. */
  readonly name: string
  /** The new rate, or `null` if the call set no rate. */
  readonly rate: string | null
  /** The new concurrency, or `null` if the declared value applies again. Absent if the call did not change it. */
  readonly concurrency?: Integer | null
  /** The tenant whose concurrency was changed. */
  readonly tenant?: string
  /** The nodes that did not confirm the new concurrency. Absent if there are none. */
  readonly unconfirmed?: readonly string[]
  /** When the change expires, in epoch ms, or `null` if it does not expire. */
  readonly until: number | null
}

/** Options for `explain()`. */
export interface ExplainOptions extends CallOptions {
  /**
   * Whether to add a queued run's position and estimated start to the reasons. The estimate simulates the queues of all
   * nodes, so pass `false` if you do not need it.
   * @default true
   */
  readonly forecast?: boolean | undefined
}

/** Options for `freeze()`. */
export interface FreezeOptions extends CallOptions {
  /**
   * How long to stop all nodes from starting runs, from 1 s to 30 days. Calling `freeze()` again can extend
   * this pause, but cannot shorten it.
   */
  readonly for: Duration
  /**
   * Your reason for pausing all tasks with `freeze()`, up to 200 characters. Shown by `status`, `explain` and
   * the dashboard.
   */
  readonly why?: string | undefined
  /**
   * Whether `freeze()` waits for running handlers to finish. With `false`, the call resolves once the nodes
   * have been asked to stop starting runs.
   * @default true
   */
  readonly wait?: boolean | undefined
}

/** Options for `recover()`. */
export interface RecoverOptions extends CallOptions {
  /**
   * Confirms that you accept duplicate runs. `recover()` resumes tasks after nodes are permanently lost, and
   * a run that was recorded only on those nodes may execute a second time.
   */
  readonly acceptDuplicates: true
}

/** Options for `token()`. */
export interface TokenOptions extends CallOptions {
  /**
   * How long the token from `node.token()` can be used to join the cluster, at most 7 days.
   * @default '10m'
   */
  readonly ttl?: Duration | undefined
}

/** Selects the tasks that `tasks()` returns. */
export interface TasksFilter extends CallOptions, ContentFilter, Pick<BulkFilter, 'queueState' | 'failure'> {
  /** Only tasks in this state. */
  readonly state?: TaskState | undefined
  /** Only tasks with this handler name. */
  readonly name?: string | undefined
  /** Only tasks with this tag. */
  readonly tag?: string | undefined
  /** Only tasks of this tenant. */
  readonly tenant?: string | undefined
  /** Only tasks that were scheduled with this deduplication `key`. */
  readonly key?: string | undefined
  /**
   * Adds a `record` property to each returned task. The property contains the task's complete stored state,
   * for backup and restore.
   * @default false
   */
  readonly whole?: boolean | undefined
}

/** Selects the tasks that `searchTasks()` returns. */
export interface TaskSearchFilter extends Omit<TasksFilter, 'whole'> {
  /**
   * The maximum number of tasks to return. A page holds at most 1,000.
   * @default 100
   */
  readonly limit?: number | undefined
  /** The cursor of the previous page, to continue that search. */
  readonly cursor?: string | undefined
}

/** Selects the events that `watch()` returns. An empty filter selects all events. */
export interface WatchFilter extends EventFilter, CallOptions {}

/** Changes the payload of a one-off task when you retry it manually. */
export interface PayloadChange {
  /** Replaces the task's payload. Cannot be combined with `merge`. */
  readonly payload?: unknown
  /** Changes parts of the task's payload with a JSON merge patch (RFC 7396). */
  readonly merge?: unknown
}

/** Options for `node.retry()` that change the payload, or select where a workflow resumes. */
export interface RetryChange extends PayloadChange {
  /**
   * Restarts the workflow from this step. Pass the name of a finished step, as listed in the run's `steps`.
   * That step and all later steps run again, with new idempotency keys.
   */
  readonly from?: string | undefined
  /**
   * Resumes a workflow run that is blocked because its handler's code has changed. Recorded steps that the
   * new code no longer calls are ignored.
   * @default false
   */
  readonly ignoreStepChanges?: boolean | undefined
}

/** The result of scheduling one task, as plain data. */
export interface ScheduledBody {
  readonly id: string
  readonly name: string
  readonly status: 'created' | 'replaced' | 'exists'
  /** Number of replicas that have synced the task to storage. */
  readonly copies: Integer
  /** True if the task has reached its maximum number of runs or its end time, and will not run again. */
  readonly ended?: boolean | undefined
}

/** Options for `bulk.count()` and `bulk.preview()`. */
export interface BulkCountOptions extends CallOptions, Pick<RetryChange, 'ignoreStepChanges'> {}

/** Options for `bulk.start()`. The options that change a payload or a workflow apply only to a retry. */
export interface BulkOptions extends ChangeOptions, RetryChange {
  /** The maximum number of tasks to change per period, such as `'100/s'`. By default, the rate is unlimited. */
  readonly rate?: string | undefined
}

/** Retries, cancels, pauses or resumes all tasks that match a filter. Operations run on the nodes and survive restarts. */
export interface Bulk {
  /**
   * Counts the tasks that an operation would select now, without changing them.
   * @example
   * const count = await node.bulk.count('cancel', { name: 'email', queueState: 'queued' })
   */
  count(action: BulkAction, filter: BulkFilter, options?: BulkCountOptions): Promise<number>
  /**
   * Counts like `count()`, and also reports how many of the tasks are recurring. A cancellation deletes their schedules.
   * @example
   * const { count, recurring } = await node.bulk.preview('cancel', { name: 'email' })
   */
  preview(action: BulkAction, filter: BulkFilter, options?: BulkCountOptions): Promise<BulkPreview>
  /**
   * Starts an operation, and resolves once the operation is stored. The operation changes each matching task once. It
   * ignores tasks that are created later. Rejects with `TOO_MANY` if 20 operations are in progress.
   * @example
   * const { id } = await node.bulk.start('retry', { name: 'email' }, { rate: '100/s' })
   */
  start(action: BulkAction, filter: BulkFilter, options?: BulkOptions): Promise<BulkView>
  /**
   * Returns an operation's progress. Rejects with `NOT_FOUND` if the operation is not in `list()`.
   * @example
   * const { changed, total } = await node.bulk.get('bulk-5d0c1b7e9a44f2c1')
   */
  get(id: string, options?: CallOptions): Promise<BulkView>
  /**
   * Lists the operations in progress and up to 50 finished operations, newest first.
   * @example
   * const operations = await node.bulk.list()
   */
  list(options?: CallOptions): Promise<readonly BulkView[]>
  /**
   * Waits until an operation has completed, stopped or failed. Aborting the wait does not stop the operation.
   * @example
   * const { state, changed } = await node.bulk.wait('bulk-5d0c1b7e9a44f2c1')
   */
  wait(id: string, options?: CallOptions): Promise<BulkView>
  /**
   * Makes an operation stop after its current batch. Earlier changes are not undone.
   * @example
   * await node.bulk.stop('bulk-5d0c1b7e9a44f2c1')
   */
  stop(id: string, options?: CallOptions): Promise<BulkView>
}
