/**
 * The public types of nodes and clients. Payload and result types are inferred from `handlers`, and other task names
 * are allowed but untyped. These types must not refer to types from dependencies.
 */

import type { LimitOptions } from '../model/task/controls/limits.ts'
import type { HostReport } from '../model/task/hosts/host-report.ts'
import type { CommandOptions } from '../model/task/options/options.ts'
import type { Policy } from '../model/task/policy/policy.ts'
import type { OccurrenceSpec } from '../model/task/schedule/recurrence.ts'
import type { Dependencies } from '../model/task/schedule/when.ts'
import type { DrainView } from '../model/task/views.ts'
import type { EngineEvent } from '../model/wire/engine-event.ts'
import type { Role } from './contracts/access.ts'
import type {
  Alerts,
  CallOptions,
  ChangeOptions,
  CommonCalls,
  RecoverOptions,
} from './contracts/common-calls.ts'
import type { AnyHandlerOptions, HandlerOptions } from './handlers/define-handler.ts'
import type {
  GivenTask,
  GivenTasks,
  MessageName,
  MessageValue,
  Middleware,
  ResultOf,
  WithoutMistakes,
} from './handlers/handler-types.ts'
import type { ContainerOptions, HandlerAtOptions } from './handlers/placement-options.ts'
import type { Run } from './handlers/run.ts'

export type { LimitOptions } from '../model/task/controls/limits.ts'
export type {
  CommandOptions,
  DebounceOptions,
  Duration,
  Instant,
  KeepOptions,
  MisfireOptions,
  RetryOptions,
  TaskOptions,
} from '../model/task/options/options.ts'
export type { EventType, MeshEvent } from '../model/wire/events.ts'
export type {
  Alerts,
  CallOptions,
  ChangeOptions,
  RecoverOptions,
  TasksFilter,
  TokenOptions,
  WatchFilter,
} from './contracts/common-calls.ts'
export type { Register, TaskFor } from './handlers/handler-types.ts'

/**
 * A function that executes one attempt of a run. The return value is stored as JSON (up to 256 KiB) and
 * becomes the run's result. If the handler throws, the run is retried according to the task's `retry` option.
 *
 * By default, a crash can cause a handler to be called again for the same run. Use `run.idempotencyKey` to
 * deduplicate side effects.
 */
// biome-ignore lint/suspicious/noExplicitAny: handlers with any payload type must be assignable
export type Handler<Payload = any, Result = unknown> = (run: Run<Payload, any>) => Result | Promise<Result>

/**
 * A handler that receives several runs in one call. Register it with the `batch` option.
 *
 * Return nothing to complete all runs, or return an array with one result per run. An `Error` in the array
 * fails only the corresponding run. Throwing fails every run in the batch.
 */
// biome-ignore lint/suspicious/noExplicitAny: handlers with any payload type must be assignable
export type BatchHandler<Payload = any> = (runs: ReadonlyArray<Run<Payload, any>>) => unknown
/** The options of a batch handler, which receives several runs in one call. The `batch` option is required. */
export type BatchHandlerOptions = HandlerOptions & { readonly batch: NonNullable<HandlerOptions['batch']> }

/** Handler functions, keyed by the `name` that tasks use to refer to them. */
export type Handlers = Readonly<Record<string, Handler>>
/** Mesh-wide rate and concurrency limits, keyed by handler name. */
export type NamedLimits = Readonly<Record<string, LimitOptions | readonly LimitOptions[]>>
/**
 * The type used when you pass no `handlers` to `createNode()`. Any task name is accepted, and payloads and
 * results are not type-checked.
 */
export type NoHandlers = Record<never, never>

/** Maps a list of task definitions to the list of {@link Task} handles that `schedule()` returns. */
export type TasksOf<H, List extends readonly unknown[]> = {
  -readonly [I in keyof List]: List[I] extends { readonly name: infer Name } ? Task<ResultOf<H, Name>> : Task
}

/** Maps a list of handler names to a list of {@link Task} handles with the matching result types. */
type TasksNamed<H, Names extends readonly unknown[], Deferred extends 'deferred'> = {
  -readonly [I in keyof Names]: Task<ResultOf<H, Names[I]>, Deferred>
}

/** The additional result of `schedule()` and `cancel()` for this value of the `defer` option. */
export type DeferredIf<Defer> = [Defer] extends [true] ? 'deferred' : never

/** The URL and token of a node's running HTTP API. */
export interface OpenApi {
  /** The base URL of the HTTP API. */
  readonly url: string
  /** The bearer token that grants full access to the HTTP API. */
  readonly token: string
}

/** The URL and token of a node's metrics and health endpoints. */
export interface OpenMonitor {
  /** The base URL of `/metrics`, `/healthz` and `/readyz`. */
  readonly url: string
  /** The bearer token for `/metrics`, or `undefined` if the metrics are public. */
  readonly token: string | undefined
}

/** Options for one `schedule()` call. The options of the task itself go in the first argument. */
export interface ScheduleOptions extends ChangeOptions {
  /**
   * What to do when the handler's queue is full. The handler's `limit.waiting` option sets the size of the
   * queue.
   * - `'refuse'`: reject with `QUEUE_FULL`.
   * - `'wait'`: wait until the queue has room. If `signal` aborts first, reject with `ABORTED`.
   *
   * The HTTP client (`createHttpClient()`) does not support `'wait'` and always rejects.
   * @default 'refuse'
   */
  readonly whenFull?: 'refuse' | 'wait' | undefined
}

/** A handle to a scheduled task, returned by `schedule()`. */
export interface Task<Result = unknown, Deferred extends 'deferred' = never> {
  /** The task's id. Pass it to methods such as `node.task()` and `node.cancel()`. */
  readonly id: string
  /** The name of the handler that runs the task. */
  readonly name: string
  /**
   * What the `schedule()` call did.
   * - `'created'`: a new task was stored.
   * - `'replaced'`: an existing task was updated with the new definition.
   * - `'exists'`: the task already existed and was not changed.
   * - `'deferred'`: the call was stored in the database, and its outcome is not known yet. Only with the `defer` option.
   */
  readonly status: 'created' | 'replaced' | 'exists' | Deferred
  /**
   * `true` if you scheduled a recurring task again, for example at startup, after the task with that id had
   * already reached its `max` runs or its `end` date. The call does not restart the task, and `status` is
   * `'exists'`.
   */
  readonly ended?: true
  /** The number of replicas that had stored the task when `schedule()` resolved. */
  readonly copies: number
  /**
   * Waits for the task to finish and returns the handler's result. For a recurring task, waits for the next
   * run to finish.
   * @throws `RUN_FAILED` if the run failed permanently. The error's `cause` is the handler's error.
   * @throws `RUN_CANCELLED` if the run was cancelled, or `RUN_MISSED` if it was missed or skipped.
   * @throws `RUN_LOST` if an at-most-once run started and its outcome is unknown.
   * @throws `NO_RESULT` if the run completed, but its result has expired or could not be stored as JSON.
   * @example
   * ```ts
   * const task = await node.schedule({ name: 'report' })
   * const report = await task.result({ signal: AbortSignal.timeout(60_000) })
   * ```
   */
  result(options?: CallOptions): Promise<Result>
}

/**
 * The return value of the dashboard's `authorize` function. Return a role to grant access, or `false`, `null`
 * or `undefined` to deny access. Return `{ name, role }` to record the user's name in the audit events (type
 * `changed`) for that user's actions.
 */
export type DashboardUser = Role | { readonly name: string; readonly role: Role } | false | null | undefined

/** Options for {@link Node.dashboard}. */
export interface DashboardOptions<AppRequest> {
  /**
   * Connects the dashboard to your application's login. The function receives your framework's request object
   * and returns the user's role: `'viewer'`, `'worker'`, `'operator'` or `'admin'`. Return `false` to deny
   * access.
   *
   * Without this option, the dashboard asks for the API token or an access key.
   */
  readonly authorize?: ((request: AppRequest) => DashboardUser | Promise<DashboardUser>) | undefined
  /**
   * A token that grants full access to the HTTP API. If you also set `authorize` to use your application's
   * login, a request can authenticate with that login, this token or an access key (an API key with a role).
   * @default Without `authorize`, `CARILLON_TOKEN` or else the token of the node's `http` option.
   */
  readonly token?: string | undefined
  /**
   * The path at which your application mounts the dashboard, such as `'/jobs'`. Express does not need this
   * option, because Express removes the mount path from the URL.
   */
  readonly path?: string | undefined
}

/** A request handler that serves the dashboard and the HTTP API, returned by {@link Node.dashboard}. */
export interface DashboardHandler<AppRequest> {
  /** Handles a Fetch API `Request` or a Hono context, and returns a `Response`. */
  (request: AppRequest & ({ readonly req: { readonly raw: Request } } | Request)): Promise<Response>
  /** Handles an Express, Fastify or `node:http` request by writing to `response`. */
  (request: AppRequest, response: object): Promise<void>
}

/** The listener type for each event that a node emits. {@link EngineEvent} describes the events. */
export type NodeEvents = {
  [Type in EngineEvent['type']]: (event: Extract<EngineEvent, { type: Type }>) => void
}

/**
 * A running scheduler, returned by `createNode()`. A node stores tasks and runs their handlers when the tasks
 * are due. Several nodes can form a mesh (a cluster), in which any node accepts calls about any task.
 * @typeParam H - The node's handlers, from which payload and result types are inferred.
 * @typeParam Deferred - `'deferred'` if the node has the option `defer: true`.
 */
export interface Node<H = NoHandlers, Deferred extends 'deferred' = never>
  extends Omit<CommonCalls, 'cancel'> {
  /**
   * Schedules a task, and resolves when the task is stored. A task without a time or a schedule runs
   * immediately. If no process has registered the handler yet, the task waits for the handler.
   *
   * You can schedule a recurring task at every startup. Without an `id`, identical options return the existing
   * task. With an `id`, changed options also replace the task.
   * @throws `INVALID` if an option is invalid. Nothing is scheduled.
   * @throws `CONFLICT` if the existing task with this id cannot be changed as requested.
   * @throws `QUEUE_FULL`, `TOO_MANY` or `STORE_FULL` if there is no capacity for the task.
   * @throws `NOT_DURABLE` if the write was not confirmed in time. Repeat the call with the same `key`, or
   * with the same `id` within 15 minutes.
   * @throws `CLOSED` or `ENGINE_STOPPED` if the node is no longer running.
   * @example
   * ```ts
   * await node.schedule({ name: 'email', payload: { to: 'ann@example.com' }, after: '10m' })
   * await node.schedule({ id: 'weekly', name: 'report', cron: '0 9 * * 1', tz: 'Europe/Paris' })
   * ```
   */
  schedule<
    const Name extends string,
    Payload = unknown,
    On extends Policy['on'] = undefined,
    const Given = unknown,
  >(
    task: GivenTask<H, Name, Payload> & { readonly on?: On } & WithoutMistakes<Given, H>,
    options?: ScheduleOptions,
  ): Promise<Task<undefined extends On ? ResultOf<H, Name> : HostReport, Deferred>>
  /**
   * Schedules a shell command. The node that runs the command must allow it with the `commands` option.
   * @example
   * ```ts
   * await node.schedule({ id: 'backup', command: './backup.sh', cron: '0 3 * * *' })
   * ```
   */
  schedule<const Given = unknown>(
    task: CommandOptions<Dependencies> & WithoutMistakes<Given, H>,
    options?: ScheduleOptions,
  ): Promise<Task<unknown, Deferred>>
  /**
   * Schedules several tasks in one call, which is much faster than awaiting one call per task.
   *
   * If any task fails validation, no task is scheduled. If some tasks are rejected for another reason, such
   * as a full queue, the other tasks are still scheduled. The call then rejects with the first error, whose
   * `results` property lists the outcome of each task.
   * @example
   * ```ts
   * await node.schedule(['ann', 'bob'].map(user => ({ name: 'email', payload: { user } })))
   * ```
   */
  schedule<const Names extends readonly unknown[], const Given = unknown>(
    tasks: GivenTasks<H, Names> & WithoutMistakes<Given, H>,
    options?: ScheduleOptions,
  ): Promise<TasksNamed<H, Names, Deferred>>
  /** Schedules either one task or an array of tasks, and resolves when they are stored. */
  schedule<
    const Name extends string,
    const Names extends readonly unknown[],
    Payload = unknown,
    const Given = unknown,
  >(
    tasks: (GivenTask<H, Name, Payload> | GivenTasks<H, Names>) & WithoutMistakes<Given, H>,
    options?: ScheduleOptions,
  ): Promise<Task<unknown, Deferred> | Task<unknown, Deferred>[]>
  /**
   * Cancels a task, or a single run if you pass a run id. Pending runs do not start, and running handlers are
   * aborted. Returns `false` if the task or run had already finished, except that a dead letter is discarded and
   * counts as cancelled. With the `defer` option, returns `'deferred'` if the call was stored in the database.
   * @example
   * ```ts
   * await node.cancel('welcome-42')
   * ```
   */
  cancel(id: string, options?: ChangeOptions): Promise<boolean | Deferred>
  /**
   * Runs a task once in every process that registered the handler with `broadcast: true`. Returns one task
   * handle per process. If the task has a `label`, only processes with that label are included.
   *
   * A recurring task is scheduled once, with `on: 'broadcast'`, so it also reaches processes that start later.
   * Equal calls share that task. Give it an `id`, so that a call with another payload replaces it.
   *
   * A one-off task cannot have an `id` or a `key`. If a process exits before starting its run, that run is marked
   * as missed after `startWithin` (1 minute by default). Broadcasts support up to 33 nodes.
   * @example
   * ```ts
   * node.handle('clear-cache', () => cache.clear(), { broadcast: true })
   * await node.broadcast({ name: 'clear-cache' })
   * ```
   */
  broadcast<const Name extends string, Payload = unknown>(
    task: GivenTask<H, Name, Payload>,
    options?: ChangeOptions,
  ): Promise<Array<Task<ResultOf<H, Name>>>>
  /**
   * Registers the handler for tasks with this name. Replaces any handler that this process registered under
   * the same name.
   * @example
   * ```ts
   * node.handle<{ to: string }>('email', run => sendEmail(run.payload.to), {
   *   concurrency: 10,
   *   limit: { rate: '100/m' },
   * })
   * ```
   */
  handle<Payload = unknown>(
    name: string,
    handler: Handler<Payload>,
    options?: HandlerOptions & { readonly batch?: undefined },
  ): void
  /**
   * Registers a batch handler, which receives several runs in one call.
   * @example
   * ```ts
   * const insert = async (runs: readonly Run[]) => {
   *   await table.insert(runs.map(run => run.payload))
   * }
   * node.handle('insert', insert, { batch: { max: 100, wait: '50ms' } })
   * ```
   */
  handle<Payload = unknown>(name: string, handler: BatchHandler<Payload>, options: BatchHandlerOptions): void
  /** Registers a handler with options that are typed as {@link HandlerOptions}. */
  handle<Payload = unknown, Options extends HandlerOptions = HandlerOptions>(
    name: string,
    handler: Handler<Payload>,
    options: Options & AnyHandlerOptions<Options>,
  ): void
  /**
   * Registers a file's default export, or an HTTP endpoint, as a handler. The `run` option selects where the
   * handler executes. Resolves when the handler is loaded.
   * @throws `INVALID` if the file is missing, fails to load or has no function as its default export.
   * @example
   * ```ts
   * await node.handle('resize', new URL('./resize.js', import.meta.url), { run: 'thread' })
   * ```
   */
  handle(name: string, at: URL, options?: HandlerAtOptions): Promise<void>
  /**
   * Registers a container image as a handler. Each run starts a new container.
   * @example
   * ```ts
   * await node.handle('thumbnail', 'example/thumbnail:2', { run: 'container', memoryMb: 512 })
   * ```
   */
  handle(name: string, image: string, options: ContainerOptions): Promise<void>
  /**
   * Adds middleware, which wraps every attempt that starts in this thread from now on. Middleware that was added
   * first is the outermost. For a handler in a thread or a child process, export `middleware` from its file.
   * @example
   * ```ts
   * node.use((run, next) => {
   *   console.log(`Starting ${run.name}, attempt ${run.attempt}`)
   *   return next()
   * })
   * ```
   */
  use(middleware: Middleware): void
  /**
   * Waits for a permit of the named limit, calls `fn`, and returns its result. The call counts against the
   * limit's rate, and holds a concurrency slot until `fn` settles. Rejects with `INVALID` if no running
   * process declares the limit. A waiting call is not stored, so it does not survive a restart.
   * @example
   * ```ts
   * const response = await node.withLimit('partner', () => fetch('https://partner.example/stock'))
   * ```
   */
  withLimit<T>(name: string, fn: () => T | Promise<T>, options?: WithLimitOptions): Promise<T>
  /**
   * Sends a message to a run, which receives it with `run.waitFor(name)`. The message is stored until the run
   * reads it or finishes. Messages with the same name arrive in the order in which they were sent.
   * @param id - A run id or a task id. A task id selects the task's unfinished run, or else its next run.
   * @param name - The message name.
   * @param value - Any JSON value.
   * @returns The id of the run that receives the message.
   * @example
   * ```ts
   * await node.send('order-17', 'approved', { by: 'ann' })
   * ```
   */
  send<const Name extends string, Value = unknown>(
    id: string,
    name: MessageName<H, Name, Value>,
    value?: MessageValue<H, Name, Value>,
    options?: ChangeOptions,
  ): Promise<string>
  /**
   * Returns the next `count` run times (5 by default) of a schedule that uses calendars, in epoch
   * milliseconds. This form is asynchronous because the calendars must be loaded.
   * @example
   * ```ts
   * const times = await node.preview({ cron: '0 9 * * 1-5', except: 'holidays' })
   * ```
   */
  preview(schedule: OccurrenceSpec & WithCalendars, count?: number): Promise<readonly number[]>
  /**
   * Returns the next `count` run times (5 by default) of a schedule, in epoch milliseconds. Nothing is
   * scheduled.
   * @example
   * ```ts
   * const times = node.preview({ cron: '0 9 * * 1', tz: 'Europe/Paris' }, 3)
   * ```
   */
  preview(schedule: OccurrenceSpec, count?: number): readonly number[]
  /**
   * Resumes at-most-once and exactly-once tasks after a disaster. A group of nodes (the voters, listed in
   * `status().mesh.strict`) coordinates these tasks by Raft consensus, so the tasks run only while a majority
   * of the voters is reachable. If that majority is permanently lost, this call makes the current node the
   * only voter. The call also resumes the tasks whose latest changes were stored only on nodes that you have
   * removed with `forget()`. It can take up to 20 seconds.
   *
   * **Runs that were recorded only on the lost nodes may run again.**
   * @returns The ids of the lost voters, or an empty list if a majority of the voters is reachable.
   * @throws `CONFLICT` if there is nothing to recover, if the recovery cannot finish on every running node, or
   * if another node has newer data. The message says what to do next.
   * @example
   * ```ts
   * await node.recover({ acceptDuplicates: true })
   * ```
   */
  recover(options: RecoverOptions): Promise<readonly string[]>
  /**
   * Starts removing this node from the mesh permanently, and returns the progress. Call the method again to
   * check the progress.
   *
   * The node hands its tasks to other nodes, finishes its runs, waits until its data is replicated, and then
   * closes. A node that is closed before draining finishes remains a member. For a restart or a deploy, use
   * `close()` instead.
   * @throws `CONFLICT` if no other node is live.
   * @example
   * ```ts
   * await node.drain()
   * await node.closed
   * ```
   */
  drain(options?: CallOptions): Promise<DrainView>
  /** Lists, creates, tests and removes alerts. Alerts apply to the whole mesh. */
  readonly alerts: Alerts
  /**
   * Adds an event listener. The `run` and `retry` events add overhead only while they have a listener. To
   * receive events from the whole mesh, use `watch()`.
   * @example
   * ```ts
   * node.on('no-worker', event => console.warn(`No handler for ${event.name}`))
   * ```
   */
  on<Type extends keyof NodeEvents>(type: Type, listener: NodeEvents[Type]): this
  /**
   * Removes a listener that was added with `on()`.
   * @example
   * ```ts
   * node.off('run', listener)
   * ```
   */
  off<Type extends keyof NodeEvents>(type: Type, listener: NodeEvents[Type]): this
  /**
   * Returns a request handler that serves the dashboard and the HTTP API from your own web server. The
   * handler works with Express, Fastify, Hono and `node:http`. Users must be approved by `authorize`, or
   * present a token or an access key.
   * @throws `INVALID` if an option is invalid.
   * @example
   * ```ts
   * app.use('/jobs', node.dashboard({ authorize: request => request.user?.isAdmin && 'admin' }))
   * ```
   */
  // biome-ignore lint/suspicious/noExplicitAny: the framework's request type cannot be inferred
  dashboard<AppRequest = any>(options?: DashboardOptions<AppRequest>): DashboardHandler<AppRequest>
  /**
   * Ends the event streams of every `dashboard()` handler and rejects further dashboard requests. The node
   * keeps running.
   *
   * Call this method before you close your web server. Otherwise an open dashboard tab prevents the server
   * from closing. `close()` also closes the dashboard.
   * @example
   * ```ts
   * node.closeDashboard()
   * server.close(() => node.close())
   * ```
   */
  closeDashboard(): void
  /** The URL and token of the HTTP API, or `undefined` if the `http` option is not set. */
  readonly http: OpenApi | undefined
  /**
   * The URL and token of the metrics and health endpoints, or `undefined` if the `monitor` option is not set.
   */
  readonly monitor: OpenMonitor | undefined
  /**
   * This process's number among the processes that share a data directory or database through the `slots`
   * option, starting at 1. `undefined` if that option is not set.
   */
  readonly slot: number | undefined
  /** The `host:port` at which other nodes reach this node, or `undefined` for a standalone node. */
  readonly address: string | undefined
  /**
   * Resolves when the node has closed. Rejects with `ENGINE_STOPPED` if the scheduler thread stopped
   * unexpectedly. If your code has not read this property, such a failure sets `process.exitCode` to 1.
   */
  readonly closed: Promise<void>
  /**
   * Shuts the node down gracefully. The node stops starting runs, waits up to `graceMs` for running handlers,
   * and then aborts the remaining handlers. It answers calls while it waits. Calling `close()` twice is safe.
   *
   * An aborted run starts again on another node or after a restart, unless its task is at-most-once.
   * @example
   * ```ts
   * process.once('SIGTERM', () => node.close({ graceMs: 25_000 }))
   * ```
   */
  close(options?: {
    /**
     * How long to wait for running handlers before aborting them, in milliseconds.
     * @default 8000
     */
    readonly graceMs?: number | undefined
  }): Promise<void>
  /** Calls `close()` at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void>
}

/**
 * The listener type for each event that a client emits. The events come from the connected node and from the
 * client's own runs.
 */
export type ClientEvents = Omit<NodeEvents, 'started' | 'changed' | 'drained' | 'stopped'>

/**
 * A connection to a mesh, returned by `createClient()`. A client schedules tasks and runs handlers like a
 * node, but stores no tasks.
 *
 * The client sends its calls to one node at a time, and `status()` describes that node. If the node fails,
 * the client resends unanswered calls to another node without duplicating their effect. While no node is
 * reachable, calls wait up to 10 seconds and then reject with `NOT_CONNECTED`. Only `result()` keeps waiting.
 *
 * The client's running handlers continue when a node closes or crashes. If the mesh loses the client for 5
 * seconds, the client's runs restart elsewhere with the same `idempotencyKey`, except for at-most-once runs.
 * After 20 seconds without a node, the client aborts its handlers through `run.signal`.
 */
export interface Client<H = NoHandlers, Deferred extends 'deferred' = never>
  extends Omit<
    Node<H, Deferred>,
    | 'dashboard'
    | 'closeDashboard'
    | 'http'
    | 'monitor'
    | 'slot'
    | 'address'
    | 'drain'
    | 'recover'
    | 'on'
    | 'off'
  > {
  /**
   * Adds an event listener. The `run` and `retry` events add overhead only while they have a listener.
   * @example
   * ```ts
   * client.on('no-worker', event => console.warn(`No handler for ${event.name}`))
   * ```
   */
  on<Type extends keyof ClientEvents>(type: Type, listener: ClientEvents[Type]): this
  /**
   * Removes a listener that was added with `on()`.
   * @example
   * ```ts
   * client.off('run', listener)
   * ```
   */
  off<Type extends keyof ClientEvents>(type: Type, listener: ClientEvents[Type]): this
  /**
   * Resolves when the client has closed. Rejects with `ENGINE_STOPPED` if the client's connection thread
   * crashed. If your code has not read this property, such a failure sets `process.exitCode` to 1.
   */
  readonly closed: Promise<void>
  /**
   * Disconnects gracefully. The client stops accepting runs, waits up to `graceMs` for running handlers, and
   * then aborts the remaining handlers. An aborted run starts again in another process, unless its task is
   * at-most-once. Calling `close()` twice is safe.
   * @example
   * ```ts
   * await client.close({ graceMs: 25_000 })
   * ```
   */
  close(options?: {
    /**
     * How long to wait for running handlers before aborting them, in milliseconds.
     * @default 8000
     */
    readonly graceMs?: number | undefined
  }): Promise<void>
}

/** A schedule whose `except` or `only` option names a calendar, such as a list of holidays. */
export type WithCalendars = { readonly except: string | readonly string[] } | { readonly only: string }

/** Options for `withLimit()`. The `signal` aborts only the wait for a permit. */
export interface WithLimitOptions extends CallOptions {
  /**
   * How much of the rate the call uses, as a whole number.
   * @default 1
   */
  readonly cost?: number | undefined
  /** The tenant to count the call for, if the limit has `per: 'tenant'`. */
  readonly tenant?: string | undefined
}
