/**
 * The base class of nodes and clients. It assembles their parts in the application thread (the engine link, the worker,
 * handlers and listeners) and shuts them down. Methods that only send a request are inherited from ClientCalls.
 */

import type { Worker as Thread } from 'node:worker_threads'
import { memoryBudget } from '../adapters/system/memory-budget.ts'
import { setTimer } from '../adapters/system/native-time.ts'
import { startProbe, type WatchdogSettings } from '../adapters/watchdog/probe.ts'
import { handlerNameOf } from '../engine/events/event-types.ts'
import { TaskCallSequencer } from '../engine/requests/call-order.ts'
import { CarillonError } from '../errors.ts'
import { printable } from '../lib/text.ts'
import { type HandlerLimit, parseCallLimit } from '../model/task/controls/limits.ts'
import { idOfKey } from '../model/task/ids/derived-ids.ts'
import type { TaskChanges } from '../model/task/options/changes.ts'
import type { AnyTaskOptions, CommandOptions } from '../model/task/options/options.ts'
import { invalid } from '../model/task/options/schema.ts'
import { checkName, type TaskDefaults } from '../model/task/options/validate.ts'
import type { MetaOptions } from '../model/task/policy/meta.ts'
import type { Profile } from '../model/task/policy/policy.ts'
import { type Origin, processLabel, TENANT_BYTES_MAX } from '../model/task/policy/policy-text.ts'
import { isBuiltInQueue, isBulkHandler } from '../model/task/record-kind.ts'
import { type OccurrenceSpec, occurrences } from '../model/task/schedule/recurrence.ts'
import type { TaskView, Updated } from '../model/task/views.ts'
import { APP_PREFIX, type AuditPage } from '../model/wire/audit.ts'
import type { BackupSnapshotSet } from '../model/wire/backup.ts'
import type { EngineEvent } from '../model/wire/engine-event.ts'
import type { MeshEvent } from '../model/wire/events.ts'
import type { Random } from '../ports/random.ts'
import type { WorkerChannel } from '../ports/worker-channel.ts'
import { AuditBuffer } from './audit/audit-buffer.ts'
import { BulkCalls } from './bulk/calls.ts'
import { checkedCallOptions, parseGraceMs } from './calls/call-options.ts'
import { CallSender } from './calls/call-sender.ts'
import { EngineCalls, type SendOptions } from './calls/calls.ts'
import { EngineLink } from './calls/engine-link.ts'
import { ReadinessGate } from './calls/readiness.ts'
import { ClientCalls } from './client-calls.ts'
import type { AuditFilter } from './contracts/audit.ts'
import type {
  LimitChange,
  PauseQueueOptions,
  QueuePaused,
  QueueResumed,
  ResumeQueueOptions,
  RetryPlan,
  RetryRunOptions,
  ScheduledBody,
  SetLimitOptions,
  UpdateOptions,
} from './contracts/common-calls.ts'
import { DEFAULT_GRACE_MS } from './contracts/constants.ts'
import { checkedFilter } from './contracts/event-filter.ts'
import { EventFeed } from './events/events.ts'
import { Listeners } from './events/listeners.ts'
import { type Log, Warnings } from './events/warnings.ts'
import type { FanOutParts } from './fan-out/plan.ts'
import { FanOutWorkflow } from './fan-out/workflow.ts'
import { checkHandlerParameters } from './handlers/check-handler.ts'
import { ChildDefinitions, createTaskDefaults } from './handlers/child-definitions.ts'
import { attachHandlerOptions, type HandlerOptions, handlerOptionsOf } from './handlers/define-handler.ts'
import { getHandlerPlacement, handlerAt } from './handlers/handler-at.ts'
import { HandlerRegistry } from './handlers/handler-registry.ts'
import type { Middleware, Run } from './handlers/handler-types.ts'
import type { AnyHandler } from './handlers/inline-executor.ts'
import { InlineExecutor } from './handlers/inline-executor.ts'
import type { ContainerOptions, HandlerAtOptions } from './handlers/placement-options.ts'
import { Permits } from './limits/permits.ts'
import { pauseQueue, resumeQueue } from './limits/queue-controls.ts'
import { ratesInEffect, setLimit } from './limits/set-limit.ts'
import { retryRun } from './retry-run.ts'
import { OUTBOXES, type Outboxes } from './scheduling/outboxes.ts'
import { AutoJitterPlanner } from './scheduling/quiet-minutes.ts'
import { RecurringBroadcasts } from './scheduling/recurring-broadcasts.ts'
import { Scheduling } from './scheduling/schedule.ts'
import { type UpdateParts, updateTask } from './scheduling/update.ts'
import { DependencyScheduler } from './scheduling/when.ts'
import { CalendarCalls } from './settings/calendars.ts'
import { SharedSettings } from './settings/settings.ts'
import { activeStepLimit } from './steps/step-calls.ts'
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
  ScheduleOptions,
  Task,
  WatchFilter,
  WithCalendars,
  WithLimitOptions,
} from './types.ts'
import { Worker, type WorkerClock } from './workers/worker.ts'

export interface BaseClientParts {
  readonly channel: WorkerChannel
  readonly random: Random
  readonly clock: WorkerClock
  readonly thread: Thread
  /** Rejects when the engine thread exits. */
  readonly died: Promise<never>
  /** Manages dedicated handler threads and processes. If undefined, all handlers run in this thread. */
  readonly handlerWorkers?: HandlerWorkers | undefined
}

export interface BaseClientOptions {
  readonly worker: string
  readonly profile: Profile
  readonly concurrency: number
  readonly labels?: readonly string[] | undefined
  /** Limits by handler name, for handlers without their own `limit` option. */
  readonly limits?: ReadonlyMap<string, HandlerLimit> | undefined
  /** The default for handlers without their own `capture` option. */
  readonly capture?: 'console' | undefined
  /** Undefined if the watchdog is disabled. */
  readonly watchdog?: WatchdogSettings | undefined
  /** The `maxMemory` option, in bytes. */
  readonly maxMemory?: number | undefined
  readonly handlers: Handlers
  readonly middleware?: readonly Middleware[] | undefined
  readonly meta?: (() => MetaOptions | undefined) | undefined
  /**
   * True if the mesh bootstraps automatically, as on a shared database. `close()` then waits for calls that are queued
   * until the mesh is ready.
   */
  readonly autoBootstraps?: boolean | undefined
  /** True if forwarding tasks is expensive, because nodes communicate through the database. */
  readonly keepsListsLocal?: boolean | undefined
  /** True for `createClient({ store })`, which may run while no node does. */
  readonly isDatabaseClient?: boolean | undefined
  /** The `defer` option. */
  readonly defers?: boolean | undefined
  /** See `Outboxes.namespace`. */
  readonly namespace?: string | undefined
}

const WORKER_FLOW_CONTROL_WINDOW = 4000
/** Independent of the `concurrency` option, which is meant for the application's handlers. */
const FAN_OUT_CONCURRENCY = 100
const PENDING_CALLS_MAX = 200_000

/** The differences between a node and a client. `on()` rejects an event type that is not in `events`. */
interface ClientKind {
  readonly what: 'node' | 'client'
  readonly events: Readonly<Partial<Record<keyof NodeEvents, true>>>
  /** True for a node without a mesh. */
  readonly isStandalone: boolean
}

export class BaseClient extends ClientCalls implements Omit<Client, 'schedule' | 'alerts' | 'on' | 'off'> {
  /** The promise behind `closed`, for library code. */
  readonly ended: Promise<void>
  /** Whether the application has read `closed`, and therefore handles a failure itself. */
  isClosedObserved = false
  readonly #link: EngineLink
  readonly #engineCalls: EngineCalls
  readonly #readinessGate: ReadinessGate
  readonly #waitForQueuedCalls: ((ms: number) => Promise<unknown> | undefined) | undefined
  readonly #worker: Worker
  protected log: Log | undefined
  readonly #permits: Permits
  protected readonly listeners = new Listeners()
  /** Mesh-wide settings, which store calendars, alerts, access keys and API addresses. */
  readonly settings: SharedSettings
  readonly calendars: CalendarCalls
  readonly bulk: BulkCalls
  /** The mesh's event stream, shared by all readers in this thread. */
  readonly feed: EventFeed
  readonly #defaults: TaskDefaults
  protected readonly childDefinitions: ChildDefinitions
  readonly #handlers: HandlerRegistry
  /**
   * Resolves once the initial handlers are loaded and their workers have started, or rejects with INVALID. Undefined if
   * all handlers were ready immediately.
   */
  readonly handlersReady: Promise<void> | undefined
  readonly #thread: Thread
  readonly #clock: WorkerClock
  readonly #scheduling: Scheduling
  readonly #updateParts: UpdateParts
  readonly #broadcasts: RecurringBroadcasts
  readonly #kind: ClientKind
  readonly #sender: CallSender
  readonly #auditBuffer: AuditBuffer
  #closing: Promise<void> | undefined
  #closedResolvers!: { resolve: () => void; reject: (error: CarillonError) => void }

  constructor(parts: BaseClientParts, options: BaseClientOptions, kind: ClientKind) {
    const { clock } = parts
    const now = (): number => clock.now()
    const link = new EngineLink(parts.channel)
    const { unacknowledgedBytesMax } = memoryBudget(options.maxMemory)
    const hasHandovers = options.isDatabaseClient === true || options.autoBootstraps === true
    const engineCalls = new EngineCalls(
      { link, random: parts.random, now },
      {
        outstandingMax: PENDING_CALLS_MAX,
        outstandingBytesMax: unacknowledgedBytesMax,
        keepsListsLocal: options.keepsListsLocal,
        windowClock: hasHandovers ? clock : undefined,
        defers: options.defers,
      },
      event => this.#onEvent(event),
    )
    const readyWait = new ReadinessGate(waitMs => engineCalls.call({ method: 'ready', waitMs }), {
      clock,
      isOpen: kind.isStandalone || options.isDatabaseClient === true,
      queuedMax: PENDING_CALLS_MAX,
      queuedBytesMax: unacknowledgedBytesMax,
      onSharedDatabase: () => engineCalls.useWindow(clock),
    })
    const order = new TaskCallSequencer()
    const sender = new CallSender(engineCalls, readyWait, order, options.defers)
    sender.outboxes.namespace = options.namespace
    super(sender, clock)
    this.#link = link
    this.#engineCalls = engineCalls
    this.#readinessGate = readyWait
    this.#sender = sender
    this.#kind = kind
    this.#thread = parts.thread
    this.#clock = clock
    this.ended = new Promise<void>((resolve, reject) => {
      this.#closedResolvers = { resolve, reject }
    })
    this.ended.catch(() => undefined)
    if (options.autoBootstraps === true)
      this.#waitForQueuedCalls = ms => this.#readinessGate.whenQueueEmpty(clock, ms)
    this.settings = new SharedSettings({
      engineCalls,
      runWhenReady: (act, signal) => readyWait.runWhenReady(act, 1, signal),
      clock,
    })
    this.calendars = new CalendarCalls({ settings: this.settings, tasks: filter => this.tasks(filter), now })
    this.feed = new EventFeed({
      hasHandovers,
      query: (request, signal) => this.#engineCalls.call(request, signal),
      clock,
    })
    const { worker, concurrency, labels } = options
    this.#defaults = createTaskDefaults(options.profile, {
      mintId: (isSingle, place) => this.#engineCalls.mintId(isSingle, place),
      idOfKey,
      now,
    })
    this.childDefinitions = new ChildDefinitions(this.#defaults, kind.what, this.#engineCalls, task =>
      this.#handlers.checkPayload(task, ''),
    )
    const permits = new Permits({ engineCalls, now, mayHaveLimit: name => this.#handlers.limits.has(name) })
    this.#permits = permits
    this.#worker = new Worker(
      { link, clock, random: parts.random, permits },
      { worker, window: WORKER_FLOW_CONTROL_WINDOW, concurrency, labels },
      this.childDefinitions,
    )
    this.#link.start(this.#engineCalls, this.#worker)
    // A process without handlers needs a hello too, so that it can register the permits of withLimit().
    if (hasHandovers) this.#worker.announce()
    if (options.watchdog !== undefined)
      startProbe(
        {
          thread: parts.thread,
          worker,
          runs: () => this.#worker.activeRuns,
          // A report that fails must not disturb the application.
          report: incident =>
            void engineCalls.call({ method: 'report-incident', incident }).catch(() => undefined),
        },
        options.watchdog,
      )
    const removeExitHook = parts.handlerWorkers?.saveAtExit(() => {
      this.#link.flush()
      return this.#worker.hasLogged
    })
    if (removeExitHook !== undefined) this.ended.then(removeExitHook, removeExitHook)
    this.#handlers = new HandlerRegistry(
      { worker: this.#worker, handlerWorkers: parts.handlerWorkers, permits, engineCalls, clock },
      { ...options, ...kind },
    )
    // An owner that may lack a task still accepts its definition, so the lookups for schedule() must not fail there.
    const task = async (id: string, { signal, mayDefer }: SendOptions): Promise<TaskView | null> => {
      const fields = { id, isBestEffort: true }
      const isDeferrable = mayDefer === true && readyWait.admits(true)
      const response = isDeferrable
        ? engineCalls.call({ method: 'task', ...fields }, signal, true)
        : sender.query('task', fields, { signal })
      return (await response).task
    }
    const when = new DependencyScheduler({
      clock,
      task,
      order,
      runs: (id, options) => this.runs(id, options),
    })
    this.#broadcasts = new RecurringBroadcasts({
      clock,
      worker: this.#worker,
      label: processLabel(worker),
      status: () => this.status(),
      tasksOf: name => this.tasks({ name }),
      warn: line => this.warn(line),
    })
    const quietMinutes = new AutoJitterPlanner({
      now,
      task,
      tasks: () => this.tasks(),
      calendars: () => this.calendars.list(),
    })
    this.#updateParts = { sender, handlers: this.#handlers, quietMinutes, when, order, task, now }
    this.#scheduling = new Scheduling({
      broadcasts: this.#broadcasts,
      engineCalls,
      readinessGate: readyWait,
      clock,
      defaults: this.#defaults,
      handlers: this.#handlers,
      when,
      order,
      meta: options.meta,
      quietMinutes,
      task,
      defers: options.defers === true,
      status: call => this.status(call),
    })
    this.bulk = new BulkCalls({
      client: this,
      sender,
      engineCalls,
      clock,
      settings: this.settings,
      handlers: this.#handlers,
      worker: this.#worker,
    })
    this.#auditBuffer = new AuditBuffer({
      by: APP_PREFIX + worker,
      clock,
      write: changes =>
        this.recordChanges(changes).catch((error: Error) =>
          this.warn(
            printable(`The audit log may lack ${changes.length} of this process's changes. ${error.message}`),
          ),
        ),
    })
    const handlersReady = Object.entries(options.handlers)
      .map(([name, handler]) => this.#handlers.set(name, handler as AnyHandler))
      .filter(each => each !== undefined)
    if (handlersReady.length > 0) this.handlersReady = Promise.all(handlersReady).then(() => undefined)
    this.handlersReady?.catch(() => undefined)
    this.#readinessGate.start()
    parts.died.catch((error: CarillonError) => this.#onThreadDied(error))
  }

  get [OUTBOXES](): Outboxes {
    return this.#sender.outboxes
  }

  get closed(): Promise<void> {
    this.isClosedObserved = true
    return this.ended
  }

  /** Records the changes that `schedule()` makes from now on, and returns the buffer for other changes. */
  startAuditing(): AuditBuffer {
    this.#scheduling.onChange = change => this.#auditBuffer.add(change)
    return this.#auditBuffer
  }

  override async audit(filter?: AuditFilter, hidden?: readonly string[]): Promise<AuditPage> {
    await this.#auditBuffer.flush()
    return super.audit(filter, hidden)
  }

  warn(line: string): void {
    this.log?.(line)
  }

  /** Logs the warnings about this process's own handlers and limits. Returns their logger. */
  logWarningsTo(log: Log): Warnings {
    this.log = log
    let hasEnded = false
    const end = (): void => {
      hasEnded = true
    }
    this.ended.then(end, end)
    const warnings = new Warnings({
      log,
      hasEnded: () => hasEnded,
      hasListener: type => this.listeners.hasListener(type),
      status: () => this.status(),
      waitsFor: () => this.waitsFor,
      later: (act, ms) => void setTimer(ms, act, { ref: false }),
    })
    this.#worker.onWarning = line => warnings.logHandlerWarning(line)
    warnings.warnOfUnusedLimits(() => this.#handlers.limits.unused)
    return warnings
  }

  schedule(
    tasks: AnyTaskOptions | CommandOptions | readonly (AnyTaskOptions | CommandOptions)[],
    options?: ScheduleOptions,
  ): Promise<unknown> {
    return this.#scheduling.schedule(tasks, options)
  }

  broadcast(task: AnyTaskOptions, options?: ChangeOptions): Promise<Task<never>[]> {
    return this.#scheduling.broadcast(task, options)
  }

  update(id: string, changes: TaskChanges, options?: UpdateOptions): Promise<Updated> {
    return updateTask(this.#updateParts, id, changes, options)
  }

  override async cancel(id: string, options?: ChangeOptions): Promise<boolean> {
    const cancelled = await super.cancel(id, options)
    this.#broadcasts.cancelled(id)
    return cancelled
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
    checkHandlerParameters(handler, 'handler')
    const checked = handlerOptionsOf(options)
    const needsWrapper = checked.payload !== undefined || checked.batch !== undefined
    if (needsWrapper && getHandlerPlacement(handler) !== undefined)
      throw invalid(
        'handler',
        'handlerAt()',
        'a plain function when payload or batch is set. Use defineHandler() in the handler file instead',
      )
    const act = needsWrapper ? attachHandlerOptions(checked, handler as (of: unknown) => unknown) : handler
    return this.#handlers.set(name, act as AnyHandler, checked)
  }

  use(middleware: Middleware): void {
    this.#handlers.use(middleware)
  }

  async withLimit<T>(name: string, fn: () => T | Promise<T>, options?: WithLimitOptions): Promise<T> {
    const { cost, tenant, signal } = checkedCallOptions(options, ['cost', 'tenant', 'signal'])
    const limit = parseCallLimit(name, cost)
    if (typeof fn !== 'function') throw invalid('fn', fn, 'a function. Call withLimit(name, fn, options)')
    if (tenant !== undefined && (typeof tenant !== 'string' || Buffer.byteLength(tenant) > TENANT_BYTES_MAX))
      throw invalid('tenant', tenant, `a string of up to ${TENANT_BYTES_MAX} bytes`)
    this.#handlers.limits.usedNames.add(name)
    if (!this.#readinessGate.isOpen) await this.#readinessGate.ready(signal)
    return this.#permits.withLimit(limit, tenant, fn, signal, activeStepLimit())
  }

  setLimit(name: string, options: SetLimitOptions): Promise<LimitChange> {
    const parts = { client: this, sender: this.#sender, permits: this.#permits, now: this.#defaults.now }
    return setLimit(parts, name, options)
  }

  override async openBackup(options?: CallOptions): Promise<BackupSnapshotSet> {
    const rates = ratesInEffect(await this.settings.read('limits', options), this.#defaults.now())
    return { ...(await super.openBackup(options)), rates }
  }

  pauseQueue(name: string, options?: PauseQueueOptions): Promise<QueuePaused> {
    return pauseQueue(this.#sender, name, options)
  }

  resumeQueue(name: string, options?: ResumeQueueOptions): Promise<QueueResumed> {
    return resumeQueue(this.#sender, name, options)
  }

  async ready(options?: CallOptions): Promise<void> {
    const { signal } = checkedCallOptions(options, ['signal'])
    return this.#readinessGate.ready(signal)
  }

  /** Why the mesh has not become ready yet. Undefined once it has been ready, and on a standalone node. */
  get waitsFor(): string | undefined {
    return this.#readinessGate.isOpen ? undefined : this.#readinessGate.notReadyReason
  }

  /**
   * Schedules tasks and returns one result or error per task. If any task is invalid, rejects with INVALID and sends
   * nothing.
   */
  scheduleEach(
    list: readonly AnyTaskOptions[],
    options?: ChangeOptions,
    origin?: Origin,
  ): Promise<ReadonlyArray<ScheduledBody | CarillonError>> {
    return this.#scheduling.each(list, options, origin)
  }

  retry(id: string, options: RetryRunOptions & { readonly dryRun: true }): Promise<RetryPlan>
  retry(id: string, options?: RetryRunOptions): Promise<string>
  retry(id: string, options?: RetryRunOptions): Promise<string | RetryPlan> {
    return retryRun({ sender: this.#sender, handlers: this.#handlers }, id, options)
  }

  preview(schedule: OccurrenceSpec & WithCalendars, count?: number): Promise<readonly number[]>
  preview(schedule: OccurrenceSpec, count?: number): readonly number[]
  preview(schedule: OccurrenceSpec, count = 5): readonly number[] | Promise<readonly number[]> {
    const from = this.#defaults.now()
    if ((schedule?.except ?? schedule?.only) === undefined) return occurrences(schedule, { from, count })
    return this.calendars.list().then(calendars => occurrences(schedule, { from, count, calendars }))
  }

  watch(filter?: WatchFilter): AsyncIterableIterator<MeshEvent> {
    const { signal, ...wanted } = checkedCallOptions(filter, ['types', 'name', 'tag', 'signal'])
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
    this.#worker.announce(this.listeners.wantsRunEvents)
  }

  close(options?: { readonly graceMs?: number | undefined }): Promise<void> {
    let graceMs: number
    try {
      graceMs = parseGraceMs(options) ?? DEFAULT_GRACE_MS
    } catch (error) {
      return Promise.reject(error)
    }
    this.#closing ??= this.#close(graceMs)
    return this.#closing
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** Closes the resources of a subclass. Called before the engine closes, and again afterwards with `isLast` set. */
  protected closeExtensions(_isLast = true): Promise<void> {
    return Promise.resolve()
  }

  async #close(graceMs: number): Promise<void> {
    this.#broadcasts.stop()
    const cancelled = this.#sender.outboxes.whenSent()
    if (cancelled !== undefined) await cancelled
    const passed = this.#waitForQueuedCalls?.(graceMs)
    if (passed !== undefined) await passed
    const closed = new CarillonError('CLOSED', `The ${this.#kind.what} was closed.`)
    await this.closeExtensions(false)
    const ended = new Promise<void>(resolve => this.#thread.once('exit', () => resolve()))
    // Return prefetched runs first, so that an at-most-once run that never started is not recorded as lost.
    this.#worker.drain()
    if (!this.#kind.isStandalone) this.#worker.handOverSteps()
    // Running handlers may still wait for readiness or read events.
    void this.#worker.idle().then(() => {
      this.#readinessGate.stop(closed)
      // A closing client waits for its pending calls, which include long polls.
      if (this.#kind.what === 'client') this.#stopPolling(closed)
    })
    // The other half of the grace period is for the responses.
    const sent = this.#engineCalls.sendWaitingCalls(graceMs / 2)
    const leftMs = sent === undefined ? graceMs : graceMs - (await this.#durationOf(sent, graceMs / 2))
    const audited = this.#auditBuffer.close()
    if (audited !== undefined) await audited
    try {
      await this.#engineCalls.call({ method: 'close', graceMs: leftMs })
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== 'ENGINE_STOPPED') throw error
    } finally {
      this.#stopPolling(closed)
    }
    await this.closeExtensions()
    this.#engineCalls.stop(closed)
    if (this.#thread.threadId !== -1) await ended
    this.#link.close()
    this.#closedResolvers.resolve()
  }

  /** Returns how long the promise took to resolve, in whole ms up to `msMax`. */
  async #durationOf(promise: Promise<unknown>, msMax: number): Promise<number> {
    const from = this.#clock.monotonic()
    await promise
    return Math.floor(Math.min(msMax, this.#clock.monotonic() - from))
  }

  #stopPolling(error: CarillonError): void {
    this.settings.stop()
    this.#broadcasts.stop()
    this.feed.stop()
    this.#readinessGate.stop(error)
  }

  #onThreadDied(error: CarillonError): void {
    if (this.#closing !== undefined) return
    this.#stopPolling(error)
    this.#engineCalls.stop(error)
    void this.#auditBuffer.close()
    this.#link.close()
    this.#closedResolvers.reject(error)
    void this.closeExtensions()
  }

  /** A node registers the built-in handlers on demand, so that they cost nothing until they are used. They bypass middleware. */
  #serveBuiltInQueue(queue: string): void {
    if (isBulkHandler(queue)) return this.bulk.serve()
    if (this.#worker.has(queue)) return
    const parts: FanOutParts = {
      client: this,
      clock: this.#clock,
      connectedHosts: (selector, signal) => this.#scheduling.connectedHosts(selector, signal),
    }
    const executor = new InlineExecutor(run => new FanOutWorkflow(parts, run as Run).run())
    this.#worker.add(queue, executor, FAN_OUT_CONCURRENCY)
  }

  #onEvent(event: EngineEvent): void {
    if (isBuiltInQueue(handlerNameOf(event) ?? '')) {
      if (event.type === 'no-worker' && this.#kind.what === 'node' && this.#closing === undefined)
        this.#serveBuiltInQueue(event.name)
      return
    }
    if (event.type === 'stopped' && event.error !== null && this.#closing === undefined) {
      this.#closedResolvers.reject(
        new CarillonError('ENGINE_STOPPED', `The scheduler engine stopped: ${event.error.message}`),
      )
      void this.closeExtensions()
    }
    this.listeners.emit(event)
    if (event.type === 'drained' && this.#kind.what === 'node')
      this.close({ graceMs: 0 }).catch(() => undefined)
  }
}
