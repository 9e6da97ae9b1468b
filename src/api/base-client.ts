/** The common part of nodes and clients: the calls of users, sent over the link to the engine's thread. */

import type { Worker as Thread } from 'node:worker_threads'
import { TaskOrder } from '../engine/requests/call-order.ts'
import { CarillonError, isCarillonError } from '../errors.ts'
import type { DefinitionInput } from '../model/task/definition.ts'
import { idOfKey, idsOfKey } from '../model/task/derived-ids.ts'
import type { FreezeProgress, FreezeView, Thawed } from '../model/task/freeze.ts'
import { parseRunId } from '../model/task/ids.ts'
import { PAYLOAD_BYTES_MAX } from '../model/task/json-value.ts'
import type { HandlerLimit } from '../model/task/limits.ts'
import { exportedTask } from '../model/task/options/export.ts'
import { checkStepName, messageText } from '../model/task/options/invalid-input.ts'
import type { CommandOptions, Instant, TaskOptions } from '../model/task/options/options.ts'
import {
  type HistorySource,
  PagedHistory,
  pages,
  type RunHistory,
  type RunsFilter,
} from '../model/task/options/run-filter.ts'
import {
  checkBackfillShape,
  checkFilterShape,
  checkRunsFilterShape,
  invalid,
} from '../model/task/options/schema.ts'
import { checkId, checkName, type TaskDefaults } from '../model/task/options/validate.ts'
import type { Profile } from '../model/task/policy.ts'
import type { Origin } from '../model/task/policy-text.ts'
import { parseDuration } from '../model/task/schedule/duration.ts'
import { readInstant, readPastInstant } from '../model/task/schedule/instant.ts'
import { type OccurrenceSpec, occurrences } from '../model/task/schedule/recurrence.ts'
import { checkZone } from '../model/task/schedule/zone.ts'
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
} from '../model/task/views.ts'
import type { BackupCut, BackupPage, BackupRead, Inbox } from '../model/wire/backup.ts'
import {
  CALLS,
  type CallAnswers,
  type CallFields,
  type CallRequest,
  type EngineEvent,
  type ForgottenStore,
  type MethodOf,
  type TaskFilter,
} from '../model/wire/calls.ts'
import type { MeshEvent } from '../model/wire/events.ts'
import type { CopiedRuns } from '../model/wire/history.ts'
import type { Random } from '../ports/random.ts'
import type { WorkerChannel } from '../ports/worker-channel.ts'
import { CalendarCalls } from './calendars.ts'
import { checkSignal, graceOf, optionsOf } from './call-options.ts'
import { EngineCalls } from './calls.ts'
import type {
  BackfillOptions,
  FreezeOptions,
  RetryChange,
  RetryPlan,
  RetryRunOptions,
  ScheduledBody,
  SkipOptions,
} from './contracts/common-calls.ts'
import { MADE_KEY } from './contracts/constants.ts'
import { checkedFilter } from './contracts/event-filter.ts'
import { checkedFreeze, untilStill } from './contracts/freeze.ts'
import { changedPayload, ignoresStepChanges, isChange, retryPlanOf, runToRetry } from './contracts/retry.ts'
import { EngineLink } from './engine-link.ts'
import { EventFeed } from './events.ts'
import { ChildDefinitions, defaultsOf } from './handlers/child-definitions.ts'
import { defined, type HandlerOptions, handlerOptionsOf } from './handlers/define-handler.ts'
import { handlerAt, placeOf } from './handlers/handler-at.ts'
import type { AnyHandler } from './handlers/inline-executor.ts'
import type { ContainerOptions, HandlerAtOptions } from './handlers/place-options.ts'
import { PlacedHandlers } from './handlers/placed-handlers.ts'
import { Listeners } from './listeners.ts'
import { ReadyWait } from './readiness.ts'
import { changeOf, requestOf } from './request-ids.ts'
import { Scheduling } from './schedule.ts'
import { QuietMinutes } from './scheduling/quiet-minutes.ts'
import { WhenCalls } from './scheduling/when.ts'
import { SharedSettings } from './settings.ts'
import type { HandlerWorkers } from './thread.ts'
import type {
  BatchHandler,
  BatchHandlerOptions,
  CallOptions,
  ChangeOptions,
  Client,
  Handler,
  Handlers,
  NodeEvents,
  RecoverOptions,
  ScheduleOptions,
  Task,
  TasksFilter,
  TokenOptions,
  WatchFilter,
  WithCalendars,
} from './types.ts'
import { Worker, type WorkerClock } from './workers/worker.ts'

export interface BaseClientParts {
  readonly channel: WorkerChannel
  readonly random: Random
  readonly clock: WorkerClock
  readonly thread: Thread
  /** Rejects when the thread has ended. */
  readonly died: Promise<never>
  /** Undefined: all handlers are called in this thread. */
  readonly handlerWorkers?: HandlerWorkers | undefined
}

export interface BaseClientOptions {
  readonly worker: string
  readonly profile: Profile
  readonly concurrency: number
  readonly labels?: readonly string[] | undefined
  /** Of handlers that state none of their own. */
  readonly limits?: ReadonlyMap<string, HandlerLimit> | undefined
  /** Of handlers that say nothing else. */
  readonly capture?: 'console' | undefined
  readonly handlers: Handlers
  /** Its mesh takes work without anybody's help, as in a database: so `close()` waits for calls that wait for that. */
  readonly getsReady?: boolean | undefined
}

type RunsOptions = CallOptions & { readonly limit?: number | undefined }

const CALL = ['signal'] as const
const WINDOW = 4000
const OUTSTANDING_MAX = 200_000
const PAGE = 500
const GRACE_MS = 10_000
const TOKEN_TTL_MS_MAX = 7 * 86_400_000

/** The differences between a node and a client. Listeners for an event that is not in `events` are refused. */
interface ClientKind {
  readonly what: 'node' | 'client'
  readonly events: Readonly<Partial<Record<keyof NodeEvents, true>>>
  /** True for a node without a mesh. */
  readonly isAlone: boolean
}

export class BaseClient implements Omit<Client, 'schedule' | 'alerts' | 'on' | 'off'> {
  readonly closed: Promise<void>
  readonly #link: EngineLink
  readonly #engineCalls: EngineCalls
  readonly #readyWait: ReadyWait
  readonly #heldCallsPassed: ((ms: number) => Promise<unknown> | undefined) | undefined
  readonly #worker: Worker
  protected readonly listeners = new Listeners()
  /** What the whole mesh has in common besides its tasks, for what is built on top of nodes and clients. */
  readonly settings: SharedSettings
  readonly calendars: CalendarCalls
  /** The events of the whole mesh, for all who read them in this thread. */
  readonly feed: EventFeed
  readonly #defaults: TaskDefaults
  protected readonly childDefinitions: ChildDefinitions
  readonly #handlers: PlacedHandlers
  /** Resolves once all handlers that it was made with are where they run; rejects with INVALID. Undefined: they are. */
  readonly placed: Promise<void> | undefined
  readonly #thread: Thread
  readonly #scheduling: Scheduling
  /** Calls about a task wait for one that has to look at the mesh before it schedules that. */
  readonly #order = new TaskOrder()
  readonly #kind: ClientKind
  readonly #clock: WorkerClock
  #closing: Promise<void> | undefined
  #settle!: { resolve: () => void; reject: (error: CarillonError) => void }

  constructor(parts: BaseClientParts, options: BaseClientOptions, kind: ClientKind) {
    const { clock } = parts
    this.#kind = kind
    this.#clock = clock
    const now = (): number => clock.now()
    this.#thread = parts.thread
    this.closed = new Promise<void>((resolve, reject) => {
      this.#settle = { resolve, reject }
    })
    this.closed.catch(() => undefined)
    this.#link = new EngineLink(parts.channel)
    this.#engineCalls = new EngineCalls(
      { link: this.#link, random: parts.random, now },
      { outstandingMax: OUTSTANDING_MAX },
      event => this.#onEvent(event),
    )
    this.#readyWait = new ReadyWait(waitMs => this.#engineCalls.call({ method: 'ready', waitMs }), {
      isOpen: kind.isAlone,
      heldMax: OUTSTANDING_MAX,
    })
    if (options.getsReady === true) this.#heldCallsPassed = ms => this.#readyWait.passed(clock, ms)
    const pass = <T>(act: () => Promise<T>, signal?: AbortSignal): Promise<T> =>
      this.#readyWait.isOpen ? act() : this.#readyWait.pass(act, 1, signal)
    this.settings = new SharedSettings({ engineCalls: this.#engineCalls, pass, clock })
    this.calendars = new CalendarCalls({ settings: this.settings, tasks: filter => this.tasks(filter), now })
    this.feed = new EventFeed({
      ask: (request, signal) => this.#engineCalls.call(request, signal),
      clock,
    })
    const { worker, concurrency, labels } = options
    this.#defaults = defaultsOf(options.profile, {
      mintId: (isSingle, place) => this.#engineCalls.mintId(isSingle, place),
      idOfKey,
      now,
    })
    this.childDefinitions = new ChildDefinitions(this.#defaults, kind.what, this.#engineCalls, task =>
      this.#handlers.checkPayload(task, ''),
    )
    this.#worker = new Worker(
      { link: this.#link, clock, random: parts.random },
      { worker, window: WINDOW, concurrency, labels },
      this.childDefinitions,
    )
    this.#link.start(this.#engineCalls, this.#worker)
    const exits = parts.handlerWorkers?.saveAtExit(() => {
      this.#link.flush()
      return this.#worker.hasLogged
    })
    if (exits !== undefined) this.closed.then(exits, exits)
    this.#handlers = new PlacedHandlers(
      { worker: this.#worker, handlerWorkers: parts.handlerWorkers, clock },
      { ...options, ...kind },
    )
    const task = (id: string, signal: AbortSignal | undefined): Promise<TaskView | null> =>
      this.task(id, { signal })
    const when = new WhenCalls({
      ...{ clock, task, order: this.#order },
      older: async signal => (await this.#askMember('older', {}, { signal }, 'when')).nodes,
    })
    this.#scheduling = new Scheduling({
      ...{ engineCalls: this.#engineCalls, readyWait: this.#readyWait, clock },
      ...{ defaults: this.#defaults, handlers: this.#handlers, when, order: this.#order },
      quietMinutes: new QuietMinutes({
        now,
        task,
        tasks: () => this.tasks(),
        calendars: () => this.calendars.list(),
      }),
      task: (id, call) => this.task(id, call),
      status: call => this.status(call),
    })
    const placed = Object.entries(options.handlers)
      .map(([name, handler]) => this.#handlers.set(name, handler as AnyHandler))
      .filter(each => each !== undefined)
    if (placed.length > 0) this.placed = Promise.all(placed).then(() => undefined)
    this.placed?.catch(() => undefined)
    this.#readyWait.look()
    parts.died.catch((error: CarillonError) => this.#died(error))
  }

  /** Handlers of `limits` that this process does not have. */
  protected static handlersMissing(baseClient: BaseClient): readonly string[] {
    return baseClient.#handlers.missing
  }

  /** `tell` gets each recurring task that schedule() makes without an id of the user's. */
  protected tellOfUnnamed(tell: (task: DefinitionInput) => void): void {
    this.#scheduling.onUnnamed = tell
  }

  schedule(
    tasks: TaskOptions | CommandOptions | readonly (TaskOptions | CommandOptions)[],
    options?: ScheduleOptions,
  ): Promise<unknown> {
    return this.#scheduling.schedule(tasks, options)
  }

  broadcast(task: TaskOptions, options?: ChangeOptions): Promise<Task<never>[]> {
    return this.#scheduling.broadcast(task, options)
  }

  handle(name: string, handler: Handler, options?: HandlerOptions): void
  handle(name: string, handler: BatchHandler, options: BatchHandlerOptions): void
  handle(name: string, at: URL, options?: HandlerAtOptions): Promise<void>
  handle(name: string, image: string, options: ContainerOptions): Promise<void>
  handle(
    name: string,
    handler: Handler | BatchHandler | URL | string,
    options?: HandlerAtOptions,
  ): Promise<void> | void {
    checkName(name, 'name')
    if (handler instanceof URL || (typeof handler === 'string' && options?.run === 'container'))
      return this.#handlers.set(name, handlerAt(handler as URL, options) as AnyHandler)
    if (typeof handler !== 'function')
      throw invalid('handler', handler, 'a function. Call handle(name, handler, options)')
    const checked = handlerOptionsOf(options)
    const hasMore = checked.payload !== undefined || checked.batch !== undefined
    if (hasMore && placeOf(handler) !== undefined)
      throw invalid(
        'handler',
        'handlerAt()',
        'a plain function when payload or batch is set. Use defineHandler() in the handler file instead',
      )
    const act = hasMore ? defined(checked, handler as (of: unknown) => unknown) : handler
    return this.#handlers.set(name, act as AnyHandler, checked)
  }

  async ready(options?: CallOptions): Promise<void> {
    const { signal } = optionsOf(options, CALL)
    return this.#readyWait.ready(signal)
  }

  /** The reason why the mesh has not taken work yet; undefined if it has, or without a mesh. */
  get waitsFor(): string | undefined {
    return this.#readyWait.isOpen ? undefined : this.#readyWait.missing
  }

  /** The reason why the mesh takes no work now; null if it does. */
  async missing(options?: CallOptions): Promise<string | null> {
    return (await this.#ask('ready', { waitMs: 0 }, options)).missing
  }

  /** Schedules tasks, and resolves with one answer for each. If one is invalid, it rejects with INVALID and sends none. */
  scheduleEach(
    list: readonly TaskOptions[],
    options?: ChangeOptions,
    origin?: Origin,
  ): Promise<ReadonlyArray<ScheduledBody | CarillonError>> {
    return this.#scheduling.each(list, options, origin)
  }

  /** One page of the tasks that match the filter; with `ranges` of those that the asked node owns (TasksRequest). */
  async taskPage(
    filter: TaskFilter,
    { after, limit, ranges }: Omit<CallFields<'tasks'>, 'filter'>,
    { signal }: CallOptions = {},
  ): Promise<CallAnswers['tasks']> {
    checkFilterShape(filter)
    const { name, key, ...rest } = filter
    // The key makes the id, so nothing has to be searched.
    if (name !== undefined && key !== undefined) {
      const found = await Promise.all(idsOfKey(name, key, rest.tenant).map(id => this.task(id, { signal })))
      return {
        tasks: found.filter(task => task !== null && isOfFilter(task, rest)) as TaskView[],
        after: null,
      }
    }
    return await this.#ask('tasks', { filter, after, limit, ranges }, { signal })
  }

  /** The end of a task, of the next run of a recurring one, or of a run; null without `wait` if it has not ended yet. */
  async end(id: string, { wait, signal }: CallOptions & { readonly wait: boolean }): Promise<RunView | null> {
    return (await this.#ask(wait ? 'result' : 'end', { id }, { signal })).run
  }

  async task(id: string, options?: CallOptions): Promise<TaskView | null> {
    return (await this.#ask('task', { id }, options)).task
  }

  async result(id: string, options?: CallOptions): Promise<RunView> {
    return (await this.#ask('result', { id }, options)).run
  }

  async *tasks(filter: TasksFilter = {}): AsyncGenerator<TaskView> {
    if (typeof filter !== 'object' || filter === null)
      throw invalid('filter', filter, 'an object { state, name, tag, signal }')
    const { signal, ...rest } = filter
    if (signal !== undefined) checkSignal(signal)
    for await (const page of pages(after => this.taskPage(rest, { after, limit: PAGE }, { signal })))
      yield* page.tasks
  }

  runs(id: string, options?: RunsOptions): Promise<readonly RunView[]>
  runs(filter: RunsFilter): RunHistory
  runs(of: string | RunsFilter, options?: RunsOptions): Promise<readonly RunView[]> | RunHistory {
    return typeof of === 'object' && of !== null ? this.#history(of) : this.#runsOf(of, options)
  }

  /** Past runs of all tasks. Throws INVALID. */
  #history(filter: RunsFilter): RunHistory {
    const { signal, since, until, limit, cursor, ...rest } = filter
    checkRunsFilterShape({ ...rest, since, until, limit, cursor })
    if (signal !== undefined) checkSignal(signal)
    const now = this.#defaults.now()
    const instant = (value: RunsFilter['since'], field: string): number | undefined =>
      value === undefined ? undefined : readPastInstant(value, field, { now })
    const asked = { ...rest, since: instant(since, 'since'), until: instant(until, 'until') }
    const source: HistorySource = {
      page: (after, most) => this.#ask('history', { filter: asked, after, limit: most }, { signal }),
      counts: async () => (await this.#ask('run-counts', { filter: asked }, { signal })).counts,
    }
    return new PagedHistory(source, { limit, cursor })
  }

  /** Takes consistent snapshots on all nodes, for `carillon backup`. */
  openBackup(options?: CallOptions): Promise<BackupCut> {
    return this.#ask('backup-open', {}, options).catch(ofOlder('consistent backups'))
  }

  readBackup(backup: string, read: BackupRead, options?: CallOptions): Promise<BackupPage> {
    return this.#ask('backup-read', { backup, ...read }, options)
  }

  async closeBackup(backup: string, options?: CallOptions): Promise<void> {
    await this.#ask('backup-close', { backup }, options)
  }

  async restoreInbox(id: string, inbox: Inbox, options?: CallOptions): Promise<void> {
    await this.#change('restore-inbox', { id, inbox }, options).catch(ofOlder('consistent backups'))
  }

  /** A page of all past runs as they are stored, for a backup. */
  copyHistory(after: string | undefined, options?: CallOptions): Promise<CopiedRuns> {
    return this.#ask('copy-history', { after }, options).catch(ofOlder('backups'))
  }

  async restoreHistory(copy: CopiedRuns, options?: CallOptions): Promise<void> {
    await this.#ask('restore-history', { copy }, options).catch(ofOlder('backups'))
  }

  async #runsOf(id: string, options?: RunsOptions): Promise<readonly RunView[]> {
    const { signal, limit = 100 } = optionsOf(options, ['limit', 'signal'])
    if (!Number.isSafeInteger(limit) || limit < 1 || limit > 1000)
      throw invalid('limit', limit, 'a whole number from 1 to 1000')
    return (await this.#ask('runs', { id, limit }, { signal })).runs
  }

  async explain(id: string, at?: Instant, options?: CallOptions): Promise<Explanation> {
    const instant = at === undefined ? undefined : readInstant(at, 'at', { now: this.#defaults.now() })
    return (await this.#ask('explain', { id, at: instant }, options)).explanation
  }

  async logs(id: string, options?: CallOptions): Promise<RunLog> {
    return (await this.#ask('logs', { id }, options)).logs
  }

  async cancel(id: string, options?: ChangeOptions): Promise<boolean> {
    return (await this.#change('cancel', { id }, options)).cancelled
  }

  async pause(id: string, options?: ChangeOptions): Promise<void> {
    await this.#change('pause', { id }, options)
  }

  async resume(id: string, options?: ChangeOptions): Promise<boolean> {
    return (await this.#change('resume', { id }, options)).resumed
  }

  async skip(id: string, at?: Instant, options?: SkipOptions): Promise<Skipped> {
    const { undo, tz, ...call } = optionsOf(options, ['undo', 'tz', 'signal', 'requestId'])
    if (undo !== undefined && typeof undo !== 'boolean') throw invalid('undo', undo, 'true or false')
    if (tz !== undefined) checkZone(tz)
    // The owner of the task knows its zone.
    const instant =
      at === undefined || typeof at === 'string' ? at : readInstant(at, 'at', { now: this.#defaults.now() })
    const { instants, nextAt } = await this.#change('skip', { id, at: instant, tz, undo }, call)
    return { id, instants, nextAt }
  }

  async trigger(id: string, options?: ChangeOptions): Promise<string> {
    return (await this.#change('trigger', { id }, options)).run
  }

  retry(id: string, options: RetryRunOptions & { readonly dryRun: true }): Promise<RetryPlan>
  retry(id: string, options?: RetryRunOptions): Promise<string>
  async retry(
    id: string,
    options?: RetryRunOptions & { readonly dryRun?: boolean },
  ): Promise<string | RetryPlan> {
    const { payload, merge, from, ignoreStepChanges, asItIs, dryRun, ...call } = optionsOf(
      options,
      RETRY_OPTIONS,
    )
    if (from !== undefined && (typeof from !== 'string' || from === ''))
      throw invalid('from', from, 'the name of a step')
    for (const [field, flag] of Object.entries({ ignoreStepChanges, asItIs, dryRun }))
      if (flag !== undefined && typeof flag !== 'boolean') throw invalid(field, flag, 'true or false')
    if (dryRun === true) return retryPlanOf(await runToRetry(this, id, call), from)
    // The wire format keeps the old name, which nodes of earlier versions understand.
    const ignores = ignoresStepChanges({ ignoreStepChanges, asItIs })
    const steps = from !== undefined || ignores === true ? { from, asItIs: ignores } : undefined
    if (isChange({ payload, merge })) return this.#retryWith(id, { payload, merge }, steps, call)
    // An owner of an earlier version refuses what it does not know, rather than passing it over.
    return (
      await (steps === undefined
        ? this.#change('retry', { id }, call)
        : this.#change('retry-steps', { id, ...steps }, call))
    ).run
  }

  /**
   * With another payload: behind the steps that the run has done, as to do these again could charge somebody twice. Without any its task is
   * scheduled anew, for now. Repeated, it is refused, as the task lives then.
   */
  async #retryWith(
    id: string,
    change: RetryChange,
    steps: Pick<RetryChange, 'from' | 'asItIs'> | undefined,
    call: ChangeOptions,
  ): Promise<string> {
    const { signal } = call
    const task = await this.task(parseRunId(checkId(id))?.taskId ?? id, { signal })
    if (task === null)
      throw new CarillonError(
        'NOT_FOUND',
        `Cannot retry task "${id}", because it does not exist or has already finished.`,
      )
    const changed = changedPayload(task, change)
    const last = await runToRetry(this, id, call)
    // What may run at most once is never retried by hand: it gets a new run.
    const hasDone =
      last.steps?.some(({ state }) => state === 'completed') === true &&
      task.policy.guarantee !== 'at-most-once'
    if (hasDone || last.held !== undefined || steps?.from !== undefined) {
      const payload = valueText(changed)
      this.#handlers.checkPayload({ name: task.name, payload }, '')
      const fields = { id, payload }
      return (
        await (steps === undefined
          ? this.#change('redrive', fields, call)
          : this.#change('retry-steps', { ...fields, ...steps }, call))
      ).run
    }
    // A task with a key would stay as it is.
    const { at: _, keyTtl: _ttl, ...same } = exportedTask(task)
    const [answer] = await this.scheduleEach([{ ...same, payload: changed } as TaskOptions], call)
    if (answer instanceof Error) throw answer
    // Until it has a run the id of the task serves as well.
    return (await this.runs(task.id, { limit: 1, signal }))[0]?.id ?? task.id
  }

  async send(id: string, name: string, value?: unknown, options?: ChangeOptions): Promise<string> {
    const message = { name: checkStepName(name, 'name'), value: valueText(value) }
    return (await this.#change('send', { id, ...message }, options)).run
  }

  preview(schedule: OccurrenceSpec & WithCalendars, count?: number): Promise<readonly number[]>
  preview(schedule: OccurrenceSpec, count?: number): readonly number[]
  preview(schedule: OccurrenceSpec, count = 5): readonly number[] | Promise<readonly number[]> {
    const from = this.#defaults.now()
    if ((schedule?.except ?? schedule?.only) === undefined) return occurrences(schedule, { from, count })
    return this.calendars.list().then(calendars => occurrences(schedule, { from, count, calendars }))
  }

  async backfill(id: string, options: BackfillOptions): Promise<BackfillView> {
    const { signal, ...asked } = optionsOf(options, [...BACKFILL_OPTIONS, 'signal'], () => undefined)
    checkBackfillShape(asked)
    const { since, until, concurrency = 1, key, dryRun } = asked as Partial<BackfillOptions>
    if (since === undefined)
      throw invalid(
        'since',
        since,
        "the start of the backfill: a date like '2030-01-24', or a duration before now like '7d'",
      )
    const sent = (at: Instant, field: string): number | string =>
      typeof at === 'string' ? at : readInstant(at, field, { now: this.#defaults.now() })
    const range = { since: sent(since, 'since'), until: until === undefined ? until : sent(until, 'until') }
    return this.#change('backfill', { id, ...range, concurrency, key, dryRun }, { signal }).catch(
      ofOlder('backfills'),
    )
  }

  async freeze(options: FreezeOptions): Promise<FreezeView> {
    const { signal, wait } = optionsOf(options, ['for', 'why', 'wait', 'signal'])
    const { freeze } = await this.#askMember('freeze', checkedFreeze(options), { signal })
    return wait === false ? freeze : untilStill(this, freeze, { clock: this.#clock, signal })
  }

  frozen(options?: CallOptions): Promise<FreezeProgress> {
    return this.#askMember('frozen', {}, options)
  }

  thaw(options?: CallOptions): Promise<Thawed> {
    return this.#askMember('thaw', {}, options)
  }

  async status(options?: CallOptions): Promise<StatusView> {
    const { status } = await this.#ask('status', {}, options)
    // Nodes before 0.4.0 send only `takesWork`.
    return { ...status, ready: status.takesWork }
  }

  async token(options?: TokenOptions): Promise<string> {
    const { ttl, signal } = optionsOf(options, ['ttl', 'signal'])
    const ttlMs = ttl === undefined ? undefined : parseDuration(ttl, 'ttl')
    if (ttlMs !== undefined && ttlMs > TOKEN_TTL_MS_MAX) throw invalid('ttl', ttl, 'a duration up to 7 days')
    return (await this.#ask('token', { ttlMs }, { signal })).token
  }

  async forget(nodeOrStore: string, options?: CallOptions): Promise<readonly ForgottenStore[]> {
    return (await this.#ask('forget-stores', { who: checkId(nodeOrStore) }, options)).forgotten
  }

  async recover(options: RecoverOptions): Promise<readonly string[]> {
    const { acceptDuplicates, signal } = optionsOf(options, ['acceptDuplicates', 'signal'])
    if (acceptDuplicates !== true)
      throw invalid(
        'acceptDuplicates',
        acceptDuplicates,
        'true, to confirm that runs recorded only on the lost nodes may run twice',
      )
    return (await this.#ask('recover', {}, { signal })).missed
  }

  async drain(options?: CallOptions): Promise<DrainView> {
    return (await this.#ask('drain', {}, options)).drain
  }

  async ring(id?: string, options?: CallOptions): Promise<RingView> {
    return (await this.#ask('ring', { id: id === undefined ? id : checkId(id) }, options)).ring
  }

  watch(filter?: WatchFilter): AsyncIterableIterator<MeshEvent> {
    const { signal, ...wanted } = optionsOf(filter, ['types', 'name', 'tag', 'signal'])
    return this.feed.watch(checkedFilter(wanted), signal)
  }

  on<Type extends keyof NodeEvents>(type: Type, listener: NodeEvents[Type]): this {
    const { events } = this.#kind
    if (!Object.hasOwn(events, type)) throw invalid('type', type, `one of ${Object.keys(events).join(', ')}`)
    if (typeof listener !== 'function') throw invalid('listener', listener, 'a function')
    this.listeners.add(type, listener)
    this.announceListeners()
    return this
  }

  off<Type extends keyof NodeEvents>(type: Type, listener: NodeEvents[Type]): this {
    this.listeners.remove(type, listener)
    this.announceListeners()
    return this
  }

  protected announceListeners(): void {
    this.#worker.announce(this.listeners.wantRuns)
  }

  protected onHandlerWarning(listener: (line: string) => void): void {
    this.#worker.onWarning = listener
  }

  close(options?: { readonly graceMs?: number | undefined }): Promise<void> {
    let graceMs: number
    try {
      graceMs = graceOf(options) ?? GRACE_MS
    } catch (error) {
      return Promise.reject(error)
    }
    this.#closing ??= this.#close(graceMs)
    return this.#closing
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** Closes what a subclass has added; called before the engine is closed, and once more after that (`isLast`). */
  protected closeRest(_isLast = true): Promise<void> {
    return Promise.resolve()
  }

  async #close(graceMs: number): Promise<void> {
    const passed = this.#heldCallsPassed?.(graceMs)
    if (passed !== undefined) await passed
    const closed = new CarillonError('CLOSED', `The ${this.#kind.what} was closed.`)
    this.settings.stop()
    this.feed.stop()
    this.#readyWait.stop(closed)
    await this.closeRest(false)
    const ended = new Promise<void>(resolve => this.#thread.once('exit', () => resolve()))
    // Runs that wait here go back first: an at-most-once run that was not started must not count as lost.
    this.#worker.drain()
    if (!this.#kind.isAlone) this.#worker.handOverSteps()
    try {
      await this.#engineCalls.call({ method: 'close', graceMs })
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== 'ENGINE_STOPPED') throw error
    }
    await this.closeRest()
    this.#engineCalls.stop(closed)
    this.#handlers.close()
    if (this.#thread.threadId !== -1) await ended
    this.#link.close()
    this.#settle.resolve()
  }

  #died(error: CarillonError): void {
    if (this.#closing !== undefined) return
    this.settings.stop()
    this.feed.stop()
    this.#readyWait.stop(error)
    this.#engineCalls.stop(error)
    this.#link.close()
    this.#settle.reject(error)
    void this.closeRest()
  }

  #onEvent(event: EngineEvent): void {
    if (event.type === 'stopped' && event.error !== null && this.#closing === undefined) {
      this.#settle.reject(
        new CarillonError('ENGINE_STOPPED', `The scheduler engine stopped: ${event.error.message}`),
      )
      void this.closeRest()
    }
    this.listeners.emit(event)
    if (event.type === 'drained' && this.#kind.what === 'node')
      this.close({ graceMs: 0 }).catch(() => undefined)
  }

  /** A call that changes no task. Those about tasks wait until the mesh has taken work. Throws INVALID. */
  #ask<M extends MethodOf<'question' | 'listing' | 'node'>>(
    method: M,
    fields: CallFields<M>,
    options: CallOptions | undefined,
  ): Promise<CallAnswers[M]> {
    const { signal } = optionsOf(options, CALL)
    const { kind } = CALLS[method]
    if (kind === 'question') checkId((fields as { id?: unknown }).id)
    const ask = (): Promise<CallAnswers[M]> =>
      this.#engineCalls.call<M>({ method, ...fields } as CallRequest<M>, signal)
    return kind === 'node' || this.#readyWait.isOpen ? ask() : this.#readyWait.pass(ask, 1, signal)
  }

  /** A call that any member of a mesh answers, also one without enough others to take work. */
  async #askMember<M extends MethodOf<'node'>>(
    method: M,
    fields: CallFields<M>,
    options: CallOptions | undefined,
    what = 'freezes',
  ): Promise<CallAnswers[M]> {
    try {
      return await this.#ask(method, fields, options)
    } catch (error) {
      if (!isCarillonError(error, 'NOT_OWNER')) return ofOlder(what)(error)
      await this.ready(options)
      return this.#ask(method, fields, options)
    }
  }

  /** A call that changes a task, once the mesh has taken work. Throws INVALID. */
  #change<M extends MethodOf<'change'>>(
    method: M,
    { id, ...fields }: CallFields<M> & { readonly id: string },
    options: ChangeOptions | undefined,
  ): Promise<CallAnswers[M]> {
    const { signal, requestId } = changeOf(options)
    checkId(id)
    const request = requestId === undefined ? undefined : requestOf(requestId, method, [id])
    const isMade = requestId === undefined || requestId.startsWith(MADE_KEY)
    const change = (): Promise<CallAnswers[M]> =>
      this.#engineCalls.change(method, id, signal, fields, request, isMade)
    const pass = (): Promise<CallAnswers[M]> =>
      this.#readyWait.isOpen ? change() : this.#readyWait.pass(change, 1, signal)
    return Promise.resolve(this.#order.after([{ id }], pass))
  }
}

/** Says what it means that a node does not know the call. */
function ofOlder(what: string): (error: unknown) => never {
  return error => {
    if (!isCarillonError(error, 'INVALID') || error.field !== 'method') throw error
    const why = `A node in the mesh runs a Carillon version that does not support ${what}. Upgrade all nodes first.`
    throw new CarillonError('CONFLICT', why, { cause: error })
  }
}

const BACKFILL_OPTIONS = ['since', 'until', 'concurrency', 'key', 'dryRun'] as const
const RETRY_OPTIONS = [
  'payload',
  'merge',
  'from',
  'ignoreStepChanges',
  'asItIs',
  'dryRun',
  'signal',
  'requestId',
] as const

function valueText(value: unknown): string {
  const text = messageText(value)
  const bytes = Buffer.byteLength(text)
  if (bytes <= PAYLOAD_BYTES_MAX) return text
  const why = `value is ${bytes} bytes as JSON, which exceeds the limit of ${PAYLOAD_BYTES_MAX}. Store large data elsewhere and send a reference to it.`
  throw new CarillonError('INVALID', why, { field: 'value' })
}

function isOfFilter(
  { state, policy, tenant }: TaskView,
  filter: Pick<TaskFilter, 'state' | 'tag' | 'tenant'>,
): boolean {
  if (filter.tenant !== undefined && tenant !== filter.tenant) return false
  if (filter.state !== undefined && state !== filter.state) return false
  return filter.tag === undefined || policy.tags.includes(filter.tag)
}
