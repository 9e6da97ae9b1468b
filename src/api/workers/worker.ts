/**
 * The worker's side of the worker protocol (model/wire/worker-protocol.ts). It announces handlers and their
 * flow-control windows, starts runs within each handler's concurrency, and sends outcomes in batches.
 *
 * The engine sends runs ahead, so that the worker never waits for it. The amount depends on the handler's speed
 * (prefetch.ts), and stalled runs are returned. A run occupies its slot until the handler returns, even after a timeout
 * or cancellation. A late outcome produces only an event.
 *
 * The worker shares the application's thread, so it yields to the event loop after TIME_SLICE_MS.
 */

import { inEmptyContext } from '../../adapters/system/async-context.ts'
import { type ByteReader, ByteWriter, utf8Of } from '../../lib/bytes.ts'
import { Deque } from '../../lib/collections/deque.ts'
import { HandleMap } from '../../lib/collections/fast-maps.ts'
import type { AllowedCommand } from '../../model/task/allowed-commands.ts'
import { type HandlerLimit, LIMITS_WITHOUT_HANDLER } from '../../model/task/controls/limits.ts'
import { isFanOutQueue } from '../../model/task/hosts/fan-out.ts'
import { isHostQueue } from '../../model/task/hosts/hosts.ts'
import type { AnnouncedDefaults } from '../../model/task/policy/handler-defaults.ts'
import { processLabel, queueNameOf } from '../../model/task/policy/policy-text.ts'
import { STEP_BYTES_MAX } from '../../model/task/steps/entries.ts'
import {
  type AnnouncedAllowlists,
  announceAllowlists,
  COMMAND_HANDLER,
  encodeAllowlist,
} from '../../model/wire/command-allowlist.ts'
import { MESSAGE } from '../../model/wire/frame.ts'
import type { LimitCosts } from '../../model/wire/limits.ts'
import { RunAnnotations } from '../../model/wire/run-annotations.ts'
import { type RunCostQuery, readCostQuery, writeCostAnswer } from '../../model/wire/run-costs.ts'
import { STEPS_MESSAGE_BYTES_MAX } from '../../model/wire/steps.ts'
import {
  ABORT_REASONS,
  type AbortReason,
  type Hello,
  type OutcomeKind,
  type RunMessage,
  readRun,
  SHUTDOWN_HANDLE,
  writeOutcome,
  writeStarted,
} from '../../model/wire/worker-protocol.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import type { EngineLink, LinkUser } from '../calls/engine-link.ts'
import type { DelayOf } from '../handlers/backoff.ts'
import type { ChildDefinitions } from '../handlers/child-definitions.ts'
import {
  type Executor,
  type ExecutorHost,
  type HandlerRegistration,
  HandlerRun,
  type RunHost,
} from '../handlers/run.ts'
import { RunSpans, tracing } from '../handlers/tracing.ts'
import type { CallLimit } from '../limits/permits.ts'
import { Prefetch } from './prefetch.ts'
import { TimedOutReports } from './timed-out-reports.ts'

interface HandlerState {
  registration: HandlerRegistration
  readonly prefetch: Prefetch
  running: number
  /** When the latest run began, epoch ms. */
  startedAt: number
  readonly waiting: Deque<RunMessage>
  /** Guards against reentry while this handler's waiting runs are being started. */
  starting: boolean
  /** True if other workers have taken over this handler. */
  isReleased: boolean
  /** The number of pauses that the engine has yet to confirm. Runs that arrive meanwhile are returned. */
  pendingPauses: number
  /** Set once a run has called a workflow method. */
  hasSteps?: true
}

/** The clock methods that a worker uses. */
export type WorkerClock = Pick<Clock, 'now' | 'monotonic' | 'defer' | 'setTimer'>

export interface WorkerOptions {
  readonly worker: string
  /** Maximum number of attempts that this worker holds, either running or prefetched. */
  readonly window: number
  readonly concurrency: number
  /** The worker also runs tasks that require one of these labels. */
  readonly labels?: readonly string[] | undefined
  /**
   * Reports each start before invoking the handler, which might crash the worker. Costs one message per run unless
   * `noteStart` is set.
   */
  readonly tellsStarts?: true | undefined
  /** Records a start without a message, in a place that the engine reads if this worker dies. */
  readonly noteStart?: ((handle: number, at: number) => void) | undefined
  /** How long a run may continue after an abort before the worker is terminated. Undefined means no limit. */
  readonly graceMs?: number | undefined
}

/** Prefetched runs are returned if their handler has not started a run for this long. */
const PREFETCH_STALL_MS = 100
/** How long the worker keeps starting runs before it yields to the event loop. */
const TIME_SLICE_MS = 2

export class Worker implements LinkUser, ExecutorHost {
  readonly #link: EngineLink
  readonly #options: WorkerOptions
  readonly #host: RunHost
  readonly #clock: WorkerClock
  readonly #handlers: HandlerState[] = []
  /** Queue names, indexed by the handler number in the protocol. A handler has an extra name for each label. */
  readonly #queues: Array<{ readonly name: string; readonly handler: HandlerState }> = []
  /** A removed handler keeps its position in the hello message. */
  readonly #removed = new Set<string>()
  readonly #handlersByName = new Map<string, HandlerState>()
  /** Mesh-wide limits, by handler name. */
  readonly #limits = new Map<string, HandlerLimit>()
  /** The `backoff` option for the next registration of each handler. */
  readonly backoffs = new Map<string, DelayOf | undefined>()
  /** The default `retry` and `timeout` of each handler, which are sent in the next hello message. */
  readonly defaults = new Map<string, AnnouncedDefaults | undefined>()
  readonly #annotations = new RunAnnotations()
  /** The runs that have been passed to executors, by run handle. */
  readonly #runs = new HandleMap<HandlerRun>()
  readonly #outcomes = new ByteWriter(16 * 1024)
  #outcomeCount = 0
  readonly #messages = new ByteWriter(1024)
  #helloDue = false
  #commands: AnnouncedAllowlists | undefined
  #wantsEvents = false
  /** While draining, incoming runs are returned immediately. */
  #draining = false
  #isHandingOverWorkflows = false
  /** Receives warnings about handlers. They also appear in the log of the run. */
  onWarning: ((line: string) => void) | undefined
  /** Evaluates a handler's `cost` functions. Undefined while no handler has one. */
  costsOf: ((handler: string, payload: string) => Promise<LimitCosts>) | undefined
  #window: number
  #sliceStartedAt = Number.NEGATIVE_INFINITY
  #isYielding = false
  /** The index of the handler that goes first in the next time slice (round-robin). */
  #nextHandlerIndex = 0
  /** The number of prefetched runs across all handlers. */
  #waitingCount = 0
  readonly #timedOutReports: TimedOutReports
  readonly #spans = new RunSpans()
  #isStallCheckScheduled = false
  #whenIdle: (() => void) | undefined

  constructor(
    ports: { link: EngineLink; clock: WorkerClock; random: Pick<Random, 'float'> } & Pick<RunHost, 'permits'>,
    options: WorkerOptions,
    tasks: Pick<ChildDefinitions, 'followUp' | 'owned' | 'child' | 'engineCalls'>,
  ) {
    this.#link = ports.link
    this.#clock = ports.clock
    this.#options = options
    this.#window = options.window
    this.#timedOutReports = new TimedOutReports({ ...ports, calls: tasks.engineCalls })
    this.#host = {
      progress: (handle, json) => this.#sendJson(MESSAGE.progress, handle, json),
      log: (handle, json) => {
        this.#sendJson(MESSAGE.log, handle, json)
        // Flush now, because the handler may be about to crash this worker and the log line may explain why.
        if (options.tellsStarts === true) this.#link.flush()
      },
      followUp: (run, task, index, step) => tasks.followUp(run, task, index, step),
      permits: ports.permits,
      backOff: (run, forMs, limit) => void this.#backOff(run, forMs, limit),
      owned: run => tasks.owned(run),
      now: () => ports.clock.now(),
      steps: {
        began: ({ message }) => this.#announceSteps(this.#handlerAt(message.handler)),
        sendSteps: ({ message }, bytes) => this.#sendSteps(message.handle, bytes),
        child: (...child) => tasks.child(...child),
        suspend: run => this.ended(run, 'waiting', undefined, true),
        failed: (run, error, isRetryable) => this.ended(run, isRetryable ? 'failed' : 'fatal', error, true),
        // During a shutdown, workflow runs move to another process between steps. At-most-once runs stay, because
        // resuming would repeat their code outside of steps. Runs that target this process or its host stay too.
        handsOver: (run, isRequested) =>
          (this.#isHandingOverWorkflows || isRequested) &&
          run.message.isOnce !== true &&
          !this.#isPinned(run),
        warn: line => this.onWarning?.(line),
        reportTimedOutStep: (run, step) => this.#timedOutReports.add(run, step),
        random: () => ports.random.float(),
        defer: callback => ports.clock.defer(callback),
        setTimer: (ms, callback) => ports.clock.setTimer(ms, callback),
      },
    }
  }

  /** Adds or replaces a handler. `hasBroadcasts` also registers a queue for tasks that target only this process. */
  add(
    name: string,
    executor: Executor,
    concurrency = this.#options.concurrency,
    version = 1,
    hasBroadcasts = false,
  ): void {
    const known = this.#handlersByName.get(name)
    const registration: HandlerRegistration = {
      name,
      executor,
      version,
      backoff: this.backoffs.get(name),
      number: (known?.registration.number ?? 0) + 1,
    }
    if (known !== undefined) {
      known.registration = registration
      known.isReleased = false
      known.prefetch.restart(concurrency)
      this.#startWaiting(known)
    } else {
      const waiting = new Deque<RunMessage>()
      const prefetch = new Prefetch(concurrency)
      const handler: HandlerState = {
        registration,
        prefetch,
        running: 0,
        startedAt: 0,
        waiting,
        starting: false,
        isReleased: false,
        pendingPauses: 0,
      }
      this.#handlers.push(handler)
      const labels = isFanOutQueue(name) ? [] : (this.#options.labels ?? [])
      for (const label of new Set([undefined, ...labels]))
        this.#queues.push({ name: queueNameOf(name, label), handler })
      this.#handlersByName.set(name, handler)
    }
    const own = queueNameOf(name, processLabel(this.#options.worker))
    if (hasBroadcasts && !this.#queues.some(each => each.name === own))
      this.#queues.push({ name: own, handler: this.#handlersByName.get(name) as HandlerState })
    this.announce()
  }

  /** Adds a handler that no task uses, so that `status().processes` lists its name until `removeIdle()` is called. */
  addIdle(name: string): void {
    this.add(name, PLACEHOLDER_EXECUTOR, 1, 1, true)
    this.#removed.delete(name)
  }

  removeIdle(name: string): void {
    this.#removed.add(name)
    this.announce()
  }

  has(name: string): boolean {
    return this.#handlersByName.has(name)
  }

  /** Sets a handler's mesh-wide limit, which is sent in the next hello message. */
  limit(name: string, limit: HandlerLimit | undefined): void {
    if (limit === undefined) this.#limits.delete(name)
    else this.#limits.set(name, limit)
    if (name === LIMITS_WITHOUT_HANDLER && limit !== undefined) this.release(name)
  }

  /** Announces the shell commands that this worker allows. Undefined means all commands. */
  allowCommands(allowed: readonly AllowedCommand[] | undefined): void {
    this.#commands = allowed && announceAllowlists(new Map([[COMMAND_HANDLER, [encodeAllowlist(allowed)]]]))
    this.announce()
  }

  /** Sets a fixed capacity for this executor's handler, including runs in flight, and disables prefetching. */
  setCapacity(executor: Executor, capacity: number): void {
    const handler = this.#handlers.find(({ registration }) => registration.executor === executor)
    // The handler has been replaced.
    if (handler === undefined) return
    handler.prefetch.setFixed(capacity)
    this.#requeueExcessRuns(handler, capacity)
    this.#startWaiting(handler)
    this.announce()
  }

  /** Sets the total and per-handler windows explicitly, without prefetching. Used for HTTP polling workers. */
  setWindows(window: number, capacities: ReadonlyMap<string, number>): void {
    this.#window = window
    for (const { registration, prefetch } of this.#handlers)
      prefetch.setFixed(capacities.get(registration.name) ?? 0)
    this.#sliceStartedAt = this.#clock.monotonic()
    this.#startAll()
    this.announce()
  }

  /** Hands a handler over to other workers of this node. Runs in flight continue here. */
  release(name: string): void {
    if (!this.#handlersByName.has(name)) this.add(name, PLACEHOLDER_EXECUTOR)
    const handler = this.#handlersByName.get(name) as HandlerState
    handler.isReleased = true
    this.#requeuePrefetchedRuns(handler)
    handler.registration.executor.release?.()
    this.announce()
  }

  /** Returns unstarted runs to the engine and accepts no more, because the node is closing. */
  drain(): void {
    this.#draining = true
    for (const handler of this.#handlers) {
      this.#requeuePrefetchedRuns(handler)
      handler.registration.executor.release?.()
    }
  }

  /** Makes workflow runs stop before their next step, so that they continue in another process. */
  handOverSteps(): void {
    this.#isHandingOverWorkflows = true
    this.#host.permits?.interruptSteps()
  }

  get isHandingOverWorkflows(): boolean {
    return this.#isHandingOverWorkflows
  }

  /** Returns true for a run that targets this process or its host, so that other workers cannot continue it. */
  #isPinned({ name, message }: HandlerRun): boolean {
    const queue = this.#queues[message.handler]?.name ?? name
    return isHostQueue(queue) || queue === queueNameOf(name, processLabel(this.#options.worker))
  }

  /** Resolves once this worker has no running or prefetched runs. */
  idle(): Promise<void> {
    return new Promise(resolve => {
      this.#whenIdle = resolve
      this.#notifyIfIdle()
    })
  }

  get activeRuns(): Iterable<HandlerRun> {
    return this.#runs.values()
  }

  /** True if any run in flight has written a log line. */
  get hasLogged(): boolean {
    return [...this.#runs.values()].some(run => run.hasLogged)
  }

  /**
   * Schedules a hello message, which sends the engine this worker's handlers, their capacities and whether it wants run
   * events.
   */
  announce(events = this.#wantsEvents): void {
    this.#wantsEvents = events
    this.#helloDue = true
    this.#link.flushSoon()
  }

  message(type: number, reader: ByteReader): boolean {
    if (type === MESSAGE.trace) this.#spans.setTraceContext(reader.varuint(), reader.ascii())
    else if (type === MESSAGE.runs) {
      const count = reader.varuint()
      for (let i = 0; i < count; i++) this.#enqueue(this.#annotations.attach(readRun(reader)))
      this.#sliceStartedAt = this.#clock.monotonic()
      this.#startAll()
      if (this.#waitingCount > 0) this.#scheduleStallCheck()
    } else if (type === MESSAGE.abort) {
      const handle = reader.varuint()
      this.#abort(handle, ABORT_REASONS[reader.u8()] ?? 'cancelled')
    } else if (type === MESSAGE.news) {
      const run = this.#runs.get(reader.varuint())
      const bytes = reader.lenBytes(STEPS_MESSAGE_BYTES_MAX)
      if (run?.hasSteps === true) run.steps.receiveUpdate(bytes)
    } else if (type === MESSAGE.left) {
      const handle = reader.varuint()
      const run = this.#runs.get(handle) ?? this.#timedOutReports.takeEnded(handle)
      run?.abandon()
    } else if (type === MESSAGE.costQuery) void this.#answerCostQuery(...readCostQuery(reader))
    else return this.#annotations.read(type, reader)
    return true
  }

  /** If a function fails, the run arrives without rate tokens, and the cost gate reports the error. */
  async #answerCostQuery(id: number, { handler, payload }: RunCostQuery): Promise<void> {
    const costs = await this.costsOf?.(handler, utf8Of(payload)).catch(() => null)
    writeCostAnswer(this.#messages, id, costs ?? null)
    this.#link.flushSoon()
  }

  flush(out: ByteWriter): void {
    if (this.#helloDue) {
      this.#helloDue = false
      out.u8(MESSAGE.hello)
      out.utf8(JSON.stringify(this.#buildHelloMessage()))
    }
    // Send logs and progress first, because the engine forgets an attempt once it has the outcome.
    if (this.#messages.position > 0) {
      out.bytes(this.#messages.view())
      this.#messages.reset()
    }
    if (this.#outcomeCount > 0) {
      out.u8(MESSAGE.outcomes)
      out.varuint(this.#outcomeCount)
      out.bytes(this.#outcomes.view())
      this.#outcomes.reset()
      this.#outcomeCount = 0
    }
  }

  /** Aborts all handlers when the engine disconnects. Their outcomes are discarded. */
  closed(): void {
    this.#timedOutReports.close()
    for (const handle of this.#runs.keys()) this.#abort(handle, 'closing')
  }

  // --- ExecutorHost

  started(run: HandlerRun): void {
    const { handle, handler, wantsStarted } = run.message
    run.startedAt = this.#clock.now()
    this.#handlerAt(handler).startedAt = run.startedAt
    const { tellsStarts, noteStart } = this.#options
    if (wantsStarted || (tellsStarts === true && noteStart === undefined))
      writeStarted(this.#messages, handle, run.startedAt)
    // Flush earlier outcomes before invoking the handler, because it may crash this thread.
    if (tellsStarts === true) this.#link.flush()
    else if (wantsStarted) this.#link.flushSoon()
    noteStart?.(handle, run.startedAt)
  }

  ended(run: HandlerRun, kind: OutcomeKind, body: string | undefined, isAsync: boolean): void {
    const { handle, handler: index } = run.message
    // Ignore a second outcome for the same run. It occurs if the run was suspended for a sleep or wait that the handler
    // did not await, and the handler then returns.
    if (this.#runs.get(handle) !== run) return
    const followUps = run.end(kind, body)
    const wasInvoked = kind !== 'unstarted' && kind !== 'lost'
    const endedAt = wasInvoked ? this.#clock.now() : 0
    const startedAt = wasInvoked ? run.startedAt : 0
    this.#sendOutcome(
      handle,
      kind,
      startedAt,
      endedAt,
      body,
      kind === 'completed' ? followUps : NO_FOLLOW_UPS,
    )
    this.#runs.delete(handle)
    if (run.hasSteps && run.steps.hasUnconfirmedUndoableStep) this.#timedOutReports.retainEnded(run)
    this.#spans.ended(handle, kind, body)
    const handler = this.#handlerAt(index)
    const { prefetch } = handler
    handler.running--
    // This failure may open the circuit breaker, which cannot stop prefetched runs.
    if ((kind === 'failed' || kind === 'fatal') && this.#limits.get(run.name)?.breaker === true)
      this.#requeueExcessRuns(handler, 0)
    const before = prefetch.window
    if (wasInvoked && prefetch.recordRun(endedAt - startedAt, isAsync)) {
      this.announce()
      if (prefetch.window < before) this.#requeueExcessRuns(handler, prefetch.window)
    }
    this.#startWaiting(handler)
    this.#notifyIfIdle()
  }

  /** Pauses limits, and returns the prefetched runs that could otherwise start during the pause. */
  async #backOff(run: HandlerRun, forMs: number, limit: CallLimit | undefined): Promise<void> {
    const tenant = limit?.tenant ?? run.tenant ?? ''
    const confirmed = this.#host.permits?.backOff({ forMs, name: limit?.name, handler: run.name, tenant })
    const affected = this.#handlers.filter(
      ({ registration: { name } }) => name === run.name || this.#limits.has(name),
    )
    for (const handler of affected) {
      handler.pendingPauses++
      this.#requeueExcessRuns(handler, 0)
    }
    await confirmed
    for (const handler of affected) handler.pendingPauses--
  }

  #notifyIfIdle(): void {
    if (this.#runs.size === 0 && this.#waitingCount === 0) this.#whenIdle?.()
  }

  #requeuePrefetchedRuns({ waiting }: HandlerState): void {
    for (const { handle } of waiting) this.#returnUnstarted(handle)
    this.#waitingCount -= waiting.length
    waiting.clear()
  }

  #handlerAt(index: number): HandlerState {
    return this.#queues[index]?.handler as HandlerState
  }

  #buildHelloMessage(): Hello {
    const { worker, tellsStarts, graceMs } = this.#options
    return {
      worker,
      window: this.#window,
      ...(tellsStarts === true ? { tellsStarts, graceMs } : {}),
      // A handler that runs in dedicated threads or processes is listed here with a capacity (window) of 0. The engine
      // then knows that the handler exists, even while none of those workers is alive.
      handlers: this.#queues.map(({ name, handler: { registration, prefetch, isReleased, hasSteps } }) => ({
        name,
        window: isReleased || this.#draining ? 0 : prefetch.window,
        gone: this.#removed.has(registration.name) || undefined,
        limit: this.#limits.get(registration.name),
        defaults: this.defaults.get(registration.name),
        hasSteps,
        ...(registration.name === LIMITS_WITHOUT_HANDLER && { gone: true }),
        ...(registration.version > 1 ? { version: registration.version } : {}),
        ...(registration.number > 1 ? { number: registration.number } : {}),
      })),
      running: this.#runs.keys(),
      events: this.#wantsEvents,
      ...(this.#spans.isEnabled ? { traces: true } : {}),
      tenants: true,
      meta: true,
      rounds: true,
      ...(this.costsOf !== undefined && { costs: true }),
      handsOver: true,
      commands: this.#commands,
    }
  }

  #enqueue(message: RunMessage): void {
    const handler = this.#queues[message.handler]?.handler
    // The engine may not know of the shutdown yet. Without a capacity of 0, it would resend the returned run in a loop.
    if (this.#draining) this.announce()
    if (handler === undefined || handler.isReleased || handler.pendingPauses > 0 || this.#draining)
      this.#returnUnstarted(message.handle)
    else {
      handler.waiting.push(message)
      this.#waitingCount++
    }
  }

  #returnUnstarted(handle: number): void {
    this.#spans.ended(handle, 'unstarted')
    this.#sendOutcome(handle, 'unstarted', 0, 0, undefined, NO_FOLLOW_UPS)
  }

  #startAll(): void {
    const { length } = this.#handlers
    for (let i = 0; i < length; i++) {
      const at = (this.#nextHandlerIndex + i) % length
      if (this.#startWaiting(this.#handlers[at] as HandlerState)) continue
      this.#nextHandlerIndex = at + 1
      return
    }
  }

  /** Starts waiting runs up to the handler's concurrency. Returns false if the time slice ran out. */
  #startWaiting(handler: HandlerState): boolean {
    // A synchronous handler reenters this method through `ended()`.
    if (handler.starting) return true
    handler.starting = true
    try {
      while (handler.running < handler.prefetch.concurrency && handler.waiting.length > 0) {
        if (this.#yieldIfTimeSliceOver()) return false
        this.#waitingCount--
        this.#start(handler, handler.waiting.shift() as RunMessage)
      }
      return true
    } finally {
      handler.starting = false
    }
  }

  #yieldIfTimeSliceOver(): boolean {
    if (this.#isYielding) return true
    if (this.#clock.monotonic() - this.#sliceStartedAt < TIME_SLICE_MS) return false
    this.#isYielding = true
    this.#clock.defer(() => {
      this.#isYielding = false
      this.#sliceStartedAt = this.#clock.monotonic()
      this.#startAll()
    })
    return true
  }

  #start(handler: HandlerState, message: RunMessage): void {
    const { registration } = handler
    const { executor } = registration
    const run = new HandlerRun(registration, message, this.#host)
    this.#runs.set(message.handle, run)
    handler.running++
    const spans = tracing()
    if (spans === undefined) inEmptyContext(() => executor.start(run, this))
    else inEmptyContext(() => this.#spans.start(spans, run, () => executor.start(run, this)))
  }

  /**
   * Gives prefetched runs that exceed the handler's capacity back to the engine. They are sent in reverse, because the
   * engine puts each at the front of its queue.
   */
  #requeueExcessRuns(handler: HandlerState, window: number): void {
    const { waiting } = handler
    const kept = Math.max(0, window - handler.running)
    if (waiting.length <= kept) return
    const messages = [...waiting]
    waiting.clear()
    for (const message of messages.slice(0, kept)) waiting.push(message)
    for (const { handle } of messages.slice(kept).reverse()) this.#returnUnstarted(handle)
    this.#waitingCount -= messages.length - kept
  }

  #scheduleStallCheck(): void {
    if (this.#isStallCheckScheduled) return
    this.#isStallCheckScheduled = true
    this.#clock.setTimer(PREFETCH_STALL_MS, () => {
      this.#isStallCheckScheduled = false
      const now = this.#clock.now()
      for (const handler of this.#handlers) {
        const { waiting, prefetch, running, startedAt } = handler
        if (
          waiting.length === 0 ||
          running < prefetch.concurrency ||
          Math.abs(now - startedAt) < PREFETCH_STALL_MS
        )
          continue
        prefetch.onStalled()
        this.announce()
        this.#requeueExcessRuns(handler, 0)
      }
      if (this.#waitingCount > 0) this.#scheduleStallCheck()
    })
  }

  #sendOutcome(
    handle: number,
    kind: OutcomeKind,
    startedAt: number,
    endedAt: number,
    body: string | undefined,
    followUps: readonly Uint8Array[],
  ): void {
    writeOutcome(this.#outcomes, handle, kind, startedAt, endedAt, body, followUps)
    this.#outcomeCount++
    this.#link.flushSoon()
  }

  #abort(handle: number, reason: AbortReason): void {
    if (handle === SHUTDOWN_HANDLE) return this.handOverSteps()
    const run = this.#runs.get(handle)
    if (run !== undefined) return run.handler.executor.abort(run, reason)
    for (const handler of this.#handlers) {
      const waiting = [...handler.waiting]
      if (!waiting.some(message => message.handle === handle)) continue
      handler.waiting.clear()
      for (const message of waiting) if (message.handle !== handle) handler.waiting.push(message)
      this.#waitingCount--
      this.#returnUnstarted(handle)
    }
  }

  #announceSteps(handler: HandlerState): void {
    if (handler.hasSteps) return
    handler.hasSteps = true
    this.announce()
    // Flush now, because the first step may block this dedicated worker's thread.
    if (this.#options.tellsStarts === true) this.#link.flush()
  }

  #sendSteps(handle: number, bytes: Uint8Array): void {
    this.#messages.u8(MESSAGE.steps)
    this.#messages.varuint(handle)
    this.#messages.lenBytes(bytes)
    // Flush early, because large results from many runs could exceed the frame size limit.
    if (this.#messages.position > STEP_BYTES_MAX) this.#link.flush()
    else this.#link.flushSoon()
  }

  #sendJson(type: number, handle: number, json: string): void {
    this.#messages.u8(type)
    this.#messages.varuint(handle)
    this.#messages.utf8(json)
    this.#link.flushSoon()
  }
}

/** A placeholder executor for a handler that runs only in dedicated workers. */
const PLACEHOLDER_EXECUTOR: Executor = {
  start: (run, host) => host.ended(run, 'unstarted', undefined, false),
  abort: () => undefined,
}
const NO_FOLLOW_UPS: readonly Uint8Array[] = []
