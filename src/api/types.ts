/**
 * The public types. `createNode({ handlers })` infers payload and result of each name from its handler; a name without a
 * handler stays possible, untyped. None of them names a type of a dependency.
 */

import type { Alerts, CallOptions, ChangeOptions, CommonCalls, RecoverOptions } from '../http/common-calls.ts'
import type { Role } from '../http/contract.ts'
import type { LimitOptions } from '../task/limits.ts'
import type { CommandOptions } from '../task/options/options.ts'
import type { OccurrenceSpec } from '../task/schedule/recurrence.ts'
import type { DrainView } from '../task/views.ts'
import type { EngineEvent } from '../wire/calls.ts'
import type { AnyHandlerOptions, HandlerOptions } from './handlers/define-handler.ts'
import type { GivenTask, GivenTasks, MessageFor, ResultOf } from './handlers/handler-types.ts'
import type { ContainerOptions, HandlerAtOptions } from './handlers/place-options.ts'
import type { Run } from './handlers/run.ts'

export type {
  Alerts,
  CallOptions,
  ChangeOptions,
  RecoverOptions,
  TasksFilter,
  TokenOptions,
  WatchFilter,
} from '../http/common-calls.ts'
export type { LimitOptions } from '../task/limits.ts'
export type {
  CommandOptions,
  DebounceOptions,
  Duration,
  Instant,
  KeepOptions,
  MisfireOptions,
  RetryOptions,
  TaskOptions,
} from '../task/options/options.ts'
export type { EventType, MeshEvent } from '../wire/events.ts'
export type { Register, TaskFor } from './handlers/handler-types.ts'

/**
 * Runs one attempt. Its return value (or what it resolves to) is kept as the result, as JSON; an exception fails the
 * attempt, which is retried by the task's retry policy. It may be called twice for one occurrence, around a crash.
 */
// biome-ignore lint/suspicious/noExplicitAny: a handler of any payload is a handler
export type Handler<Payload = any, Result = unknown> = (run: Run<Payload, any>) => Result | Promise<Result>

/** Gets several runs at once (`batch`). It returns nothing, or an array with the result of each, or an Error for one that failed. */
// biome-ignore lint/suspicious/noExplicitAny: a handler of any payload is a handler
export type BatchHandler<Payload = any> = (runs: ReadonlyArray<Run<Payload, any>>) => unknown
export type BatchHandlerOptions = HandlerOptions & { readonly batch: NonNullable<HandlerOptions['batch']> }

export type Handlers = Readonly<Record<string, Handler>>
export type NamedLimits = Readonly<Record<string, LimitOptions | readonly LimitOptions[]>>
/** No handler is known by type: every name is allowed. */
export type NoHandlers = Record<never, never>

/** The task handles of a list of tasks, position by position. */
export type TasksOf<H, List extends readonly unknown[]> = {
  -readonly [I in keyof List]: List[I] extends { readonly name: infer Name } ? Task<ResultOf<H, Name>> : Task
}

/** The same, by the names of the tasks; a command has none. */
type TasksNamed<H, Names extends readonly unknown[]> = {
  -readonly [I in keyof Names]: Task<ResultOf<H, Names[I]>>
}

/** An open HTTP API: its URL, and the token for calls. */
export interface OpenApi {
  readonly url: string
  readonly token: string
}

/** Where metrics and health are: the URL, and the token for metrics; undefined if they need none. */
export interface OpenMonitor {
  readonly url: string
  readonly token: string | undefined
}

export interface ScheduleOptions extends ChangeOptions {
  /**
   * When as many runs of the handler wait as its limit allows (`waiting`): `refuse` (default) rejects with QUEUE_FULL, `wait` resolves once
   * there was room, or rejects with ABORTED by the signal.
   */
  readonly whenFull?: 'refuse' | 'wait' | undefined
}

/** A task that was scheduled. */
export interface Task<Result = unknown> {
  readonly id: string
  readonly name: string
  /** `created`; `replaced`: the id existed with another definition; `exists`: nothing was changed. */
  readonly status: 'created' | 'replaced' | 'exists'
  /** The task has had its `max`, or its `end` is past: it does not begin again. Only there if so; `status` is `exists` then. */
  readonly ended?: true
  /** How many stores have synced it. */
  readonly copies: number
  /**
   * Waits for the end: of a one-shot, or of the next run of a recurring task. Resolves with what the handler returned.
   * Rejects with RUN_FAILED (`cause` is the handler's error), RUN_CANCELLED, RUN_MISSED, RUN_LOST, or NO_RESULT if it
   * ended too long ago.
   */
  result(options?: CallOptions): Promise<Result>
}

/** A role, or one with a name for the event `changed`. Anything false: this user may not come in. */
export type DashboardUser = Role | { readonly name: string; readonly role: Role } | false | null | undefined

export interface DashboardOptions<AppRequest> {
  /**
   * The login of the app: gets each request as the framework has it, and says what its user may do. Left out: the page asks for a token or an
   * access key.
   */
  readonly authorize?: ((request: AppRequest) => DashboardUser | Promise<DashboardUser>) | undefined
  /**
   * Opens all of the API, and lets access keys in, also beside `authorize`. Default without `authorize`: the variable CARILLON_TOKEN, else the token
   * of the option `http`.
   */
  readonly token?: string | undefined
  /** Where the app serves it, like '/jobs'. Express takes that off each request by itself. */
  readonly path?: string | undefined
}

/** A handler for Express, Fastify and node:http, which give it a response; and for Hono and whatever has a `Request`, which get one. */
export interface DashboardHandler<AppRequest> {
  (request: AppRequest & ({ readonly req: { readonly raw: Request } } | Request)): Promise<Response>
  (request: AppRequest, response: object): Promise<void>
}

/** @deprecated Use {@link DashboardUser}. */
export type PageUser = DashboardUser
/** @deprecated Use {@link DashboardOptions}. */
export type PageOptions<AppRequest> = DashboardOptions<AppRequest>
/** @deprecated Use {@link DashboardHandler}. */
export type PageHandler<AppRequest> = DashboardHandler<AppRequest>

/** The events of a node; the type of each says when it comes. */
export type NodeEvents = {
  [Type in EngineEvent['type']]: (event: Extract<EngineEvent, { type: Type }>) => void
}

/** One node: schedules tasks, fires them on time, and runs their handlers in this thread. */
export interface Node<H = NoHandlers> extends CommonCalls {
  /**
   * Schedules a task. Resolves once it is synced to the disk. Rejects with INVALID (nothing was sent), STORE_FULL,
   * TOO_MANY, CONFLICT, or ENGINE_STOPPED.
   */
  schedule<const Name extends string, Payload = unknown>(
    task: GivenTask<H, Name, Payload>,
    options?: ScheduleOptions,
  ): Promise<Task<ResultOf<H, Name>>>
  schedule(task: CommandOptions, options?: ScheduleOptions): Promise<Task>
  /**
   * Schedules many at once, which is much faster. All are checked before any is sent. If the engine refuses some, it rejects
   * with the first refusal, whose `results` has the outcome of each; the others are scheduled.
   */
  schedule<const Names extends readonly unknown[]>(
    tasks: GivenTasks<H, Names>,
    options?: ScheduleOptions,
  ): Promise<TasksNamed<H, Names>>
  /** One or many. TypeScript tells what is wrong with a call by the last of these, so it takes all that the others take. */
  schedule<const Name extends string, const Names extends readonly unknown[], Payload = unknown>(
    tasks: GivenTask<H, Name, Payload> | GivenTasks<H, Names>,
    options?: ScheduleOptions,
  ): Promise<Task | Task[]>
  /**
   * Makes a task for each process of the mesh that has the handler, and the `label` if the task asks for one: to empty caches, say. One that
   * ends before its task begins is passed over after a minute (`startWithin`).
   */
  broadcast<const Name extends string, Payload = unknown>(
    task: GivenTask<H, Name, Payload>,
    options?: ChangeOptions,
  ): Promise<Array<Task<ResultOf<H, Name>>>>
  /** Sets the handler of a name, now or later. */
  handle<Payload = unknown>(
    name: string,
    handler: Handler<Payload>,
    options?: HandlerOptions & { readonly batch?: undefined },
  ): void
  /** Sets a handler that gets several runs at once. */
  handle<Payload = unknown>(name: string, handler: BatchHandler<Payload>, options: BatchHandlerOptions): void
  /** The same with options of the type HandlerOptions, which leaves open whether they have a `batch`. */
  handle<Payload = unknown, Options extends HandlerOptions = HandlerOptions>(
    name: string,
    handler: Handler<Payload>,
    options: Options & AnyHandlerOptions<Options>,
  ): void
  /**
   * The same, where the handler is the default export of a file, which can be carried out elsewhere than in this thread (`run`). Resolves
   * once it is there; rejects with INVALID if the file is not there, can't be loaded, or exports no function. `handlerAt` is for `handlers`.
   */
  handle(name: string, at: URL, options?: HandlerAtOptions): Promise<void>
  /** The same, for the program of an image. */
  handle(name: string, image: string, options: ContainerOptions): Promise<void>
  /**
   * Gives a run a message, for `run.waitFor(name)`: the open run of a task, or its next one; or that of a run id. Returns the run's id.
   * Messages of one name come in the order in which they were sent.
   */
  send<const Name extends string>(
    id: string,
    name: Name,
    value?: MessageFor<H, Name>,
    options?: ChangeOptions,
  ): Promise<string>
  /** The next `count` instants of a schedule with calendars, which have to be asked for. */
  preview(schedule: OccurrenceSpec & WithCalendars, count?: number): Promise<readonly number[]>
  /** The next `count` instants of a schedule from now, epoch ms. Nothing is scheduled. */
  preview(schedule: OccurrenceSpec, count?: number): readonly number[]
  /**
   * Lets strict tasks go on after most of the nodes that decide about them (`status().mesh.strict`) are lost for good: from now on this one
   * decides. What only the lost ones knew may run again. Returns their ids. Rejects with CONFLICT if they are there, or if this node
   * does not know what they had decided.
   */
  recover(options: RecoverOptions): Promise<readonly string[]>
  /**
   * Begins to leave the mesh for good, or reports the progress: others take over the ranges that this node owns, its runs
   * end, others copy all that it holds, and it leaves the roster. Then it closes (`closed` resolves). If it is closed before
   * that, it stays a member. Rejects with CONFLICT if no other node is live.
   */
  drain(options?: CallOptions): Promise<DrainView>
  /** What the whole mesh alerts of, and where to. */
  readonly alerts: Alerts
  /** Calls the listener at each such event. `run` and `retry` events cost something only while there is a listener. */
  on<Type extends keyof NodeEvents>(type: Type, listener: NodeEvents[Type]): this
  off<Type extends keyof NodeEvents>(type: Type, listener: NodeEvents[Type]): this
  /**
   * The page and the HTTP API as a handler for the app's own server: `app.use('/jobs', node.page({ authorize }))`. Nobody gets in without
   * `authorize`, a token or an access key. Throws INVALID.
   */
  // biome-ignore lint/suspicious/noExplicitAny: `authorize` gets the request of any framework, which nothing here can be inferred from
  dashboard<AppRequest = any>(options?: DashboardOptions<AppRequest>): DashboardHandler<AppRequest>
  /** @deprecated Use {@link Node.dashboard}. */
  // biome-ignore lint/suspicious/noExplicitAny: same signature as `dashboard`
  page<AppRequest = any>(options?: DashboardOptions<AppRequest>): DashboardHandler<AppRequest>
  /**
   * Ends the streams of events that `page()` serves, and refuses its further calls; the node goes on. Call it before you close the app's
   * server, which would wait for each open page. `close()` does it, too.
   */
  closeDashboard(): void
  /** @deprecated Use {@link Node.closeDashboard}. */
  closePages(): void
  /** The HTTP API, if it is open. */
  readonly http: OpenApi | undefined
  /** The address of metrics and health, if it is open. */
  readonly monitor: OpenMonitor | undefined
  /** Its slot of the data directory, from 1; undefined without `slots`. */
  readonly slot: number | undefined
  /** Its address for other nodes, with the actual port; undefined for a node that is alone. */
  readonly address: string | undefined
  /** Resolves when the node has closed; rejects with ENGINE_STOPPED if its engine died. */
  readonly closed: Promise<void>
  /**
   * Takes and starts no more work, lets running handlers end for `graceMs` (default 10,000), aborts the rest, syncs, and
   * closes. Aborted runs run again at the next start. Safe to call twice.
   */
  close(options?: { readonly graceMs?: number | undefined }): Promise<void>
  [Symbol.asyncDispose](): Promise<void>
}

/** The events of a client: those of the node that it is connected to, and of its runs. */
export type ClientEvents = Omit<NodeEvents, 'started' | 'changed' | 'drained' | 'stopped'>

/**
 * A client of a mesh: it keeps and owns no tasks, and its calls go to one node at a time. If that node is lost they go to
 * another, by themselves; unanswered calls are sent again, and carried out once. While no node is reached, calls wait up to
 * 10 s, then reject with NOT_CONNECTED (`result()` waits on). `status()` is that of the node that it is connected to.
 *
 * Its handlers run tasks like those of a node. Their runs go on when a node closes or dies. If no node is reached for 20 s
 * they are aborted (`run.signal`), and have run again elsewhere with the same `idempotencyKey`.
 */
export interface Client<H = NoHandlers>
  extends Omit<
    Node<H>,
    | 'dashboard'
    | 'closeDashboard'
    | 'page'
    | 'closePages'
    | 'http'
    | 'monitor'
    | 'slot'
    | 'address'
    | 'drain'
    | 'recover'
    | 'on'
    | 'off'
  > {
  /** Calls the listener at each such event. `run` and `retry` events cost something only while there is a listener. */
  on<Type extends keyof ClientEvents>(type: Type, listener: ClientEvents[Type]): this
  off<Type extends keyof ClientEvents>(type: Type, listener: ClientEvents[Type]): this
  /** Resolves when the client has closed; rejects with ENGINE_STOPPED if its thread died. */
  readonly closed: Promise<void>
  /**
   * Takes no more runs, lets running handlers end for `graceMs` (default 10,000), aborts the rest, which run again
   * elsewhere, and closes. Safe to call twice.
   */
  close(options?: { readonly graceMs?: number | undefined }): Promise<void>
}

/** A schedule that names a calendar. */
export type WithCalendars = { readonly except: string | readonly string[] } | { readonly only: string }
