/**
 * The engine is the logic of one node. It gets time, randomness and I/O through ports, so the same code runs in its own
 * thread and in the simulator.
 *
 * The constructor builds it in three steps, which are in assembly/: storage, execution and requests. `start` replays
 * the store and joins the mesh. The engine then works in turns (turn.ts) until it stops (shutdown.ts).
 */

import { CarillonError, invariant, SHUTTING_DOWN_TEXT } from '../errors.ts'
import type { NodeQueues } from '../model/task/controls/queues.ts'
import type { Lack } from '../model/task/monitoring/lost-changes.ts'
import type { StatusView } from '../model/task/views.ts'
import { VERSION } from '../package-version.ts'
import type { WorkerChannel } from '../ports/worker-channel.ts'
import type { RelayNetwork } from '../protocols/relay/relay-network.ts'
import { Execution } from './assembly/execution.ts'
import { Requests } from './assembly/requests.ts'
import { Storage } from './assembly/storage.ts'
import { DEFAULT_OPTIONS, type EngineOptions, type EnginePorts, type Mirror } from './config.ts'
import type { WorkerContact } from './dispatch/worker-connection.ts'
import { workerViews } from './dispatch/worker-views.ts'
import type { RecordedEvent } from './events/event-types.ts'
import { Events } from './events/events.ts'
import { GuardedClock } from './guarded-clock.ts'
import type { Mesh } from './mesh/mesh.ts'
import type { OwnershipChanges } from './mesh/ranges/owners.ts'
import { collectMetrics, taskMetrics } from './metrics.ts'
import type { Metric } from './node-metrics.ts'
import { QueueMetrics } from './queue-metrics.ts'
import { Session, type SessionOptions } from './requests/session.ts'
import type { EngineContext } from './runs/context.ts'
import { STANDALONE_OWNERSHIP } from './runs/ownership.ts'
import { type EngineState, Shutdown } from './shutdown.ts'
import { SlotHandover } from './slot-handover.ts'
import { StandIns } from './stand-ins.ts'
import { AGING_PAUSE_MS } from './store/requests/request-log.ts'
import type { OpenedStore } from './store/task-store-contract.ts'
import { Turns } from './turn.ts'

/** The status counts a run as late if it started this long after its due time, ms. */
const LATE_MS = 60_000

export interface AttachOptions extends SessionOptions {
  /** The peer's node ID, if the peer is another engine. */
  readonly engine?: string | undefined
  readonly contact?: WorkerContact | undefined
}

export class Engine {
  readonly options: EngineOptions
  readonly ports: EnginePorts
  readonly events = new Events()
  readonly standIns = new StandIns()
  readonly clock: GuardedClock
  /** The network port with relays. Undefined on a standalone node. */
  readonly network: RelayNetwork | undefined
  readonly turns: Turns
  readonly storage: Storage
  readonly execution: Execution
  readonly requests: Requests
  readonly shutdown: Shutdown = new Shutdown(this)
  /** Resolves after stop(), and rejects if the engine fails. The rejection is never unhandled. */
  readonly stopped: Promise<void> = this.shutdown.stopped
  readonly slotHandover = new SlotHandover(this)
  /** Only `start` and `Shutdown` change the state. */
  state: EngineState = 'new'
  /** Since when at least one node has been up continuously, according to the nodes that started earlier. */
  upSince = Number.POSITIVE_INFINITY
  /** The latest database outage that this engine's process saw before the engine started, in epoch ms. */
  outageBeforeStart: { readonly from: number; readonly until: number } | undefined
  /** The number of journaled changes that startup has replayed. */
  replayedChanges = 0
  /** Resolves when the scan that `start` has begun ends. */
  loaded: Promise<void> | undefined
  mirror: Mirror | undefined
  readonly #context: EngineContext
  readonly #queueMetrics = new QueueMetrics()
  #mesh: Mesh | undefined
  #startedAt = 0
  #lack: Lack | undefined

  constructor(ports: EnginePorts, options: Partial<EngineOptions> = {}) {
    this.options = { ...DEFAULT_OPTIONS, ...options }
    this.ports = ports
    this.clock = new GuardedClock(ports.clock, {
      begins: () => this.#context.ownership().detectSuspension(),
      failed: error => this.failed(error),
      turned: () => this.turns.requestTurnEnd(),
    })
    this.turns = new Turns(this.clock, {
      isStopped: () => this.state === 'stopped',
      timerNow: () => this.execution.recordTimers.now(),
      flush: () => this.#flushTurn(),
    })
    const { random, network, Mesh } = ports
    this.network = network && Mesh?.addRelays({ clock: this.clock, random, network })

    this.storage = new Storage(this)
    this.#context = this.#createContext()
    this.execution = new Execution(this, this.#context)
    this.requests = new Requests(this, this.#context)
  }

  #createContext(): EngineContext {
    return {
      ...this.turns,
      store: this.storage.store,
      clock: this.clock,
      events: this.events,
      random: this.ports.random,
      zones: this.ports.zones,
      ownership: () => this.#mesh?.ranges.owners ?? STANDALONE_OWNERSHIP,
      commitLog: () => this.#mesh?.ranges.commits ?? this.storage.localLog,
      failed: error => this.failed(error),
    }
  }

  // --- Starting and stopping

  /**
   * Replays the store, joins the mesh, and loads the tasks that are due soon. The engine can answer calls during that last
   * step. `onServing` is called when the step begins. The scan of a large backlog continues until `loaded` resolves.
   */
  async start(onServing?: () => void): Promise<void> {
    const { store, space } = this.storage
    const { recordCache, recovery, dispatcher, clockRewind } = this.execution
    const from = this.clock.monotonic()
    this.#startedAt = this.clock.now()
    const started = await store.start()
    this.#lack = started.lack
    this.replayedChanges = started.replayedChanges
    recordCache.prepare(store.identity.meta.ranges)
    await this.execution.loadDispatchState()
    if (store.identity.wasUncleanShutdown) recovery.possibleStarts.recordUncleanShutdown(this.#startedAt)
    dispatcher.reconciler.expect(store.identity.registrations)
    // Nothing may be journaled before this point, because peers compare the journal's position at boot.
    await this.#joinMesh(started)
    // If the engine has failed while it joined, startup rejects with that failure.
    if (this.state === 'stopped') return this.stopped
    this.state = 'running'
    await space.check()
    this.execution.calendars.start()
    const starting = recordCache.start()
    const loadFrom = this.clock.now()
    // On a shared database, calls have waited for the previous engine, and wait for the load.
    const hasWaitingCalls = this.#mesh?.membership.view.isKeptOnce === true
    if (hasWaitingCalls) store.requests.pausedUntil = Number.POSITIVE_INFINITY
    this.requests.start()
    onServing?.()
    const { loaded } = await starting
    this.loaded = loaded
      .then(() => {
        // The waiting calls are retried after the load. They get at least as much time again.
        const now = this.clock.now()
        if (hasWaitingCalls) store.requests.pausedUntil = now + Math.max(now - loadFrom, AGING_PAUSE_MS)
        this.#onLoaded()
      })
      .catch(error => this.failed(error))
    // The engine has failed or begun to stop in the meantime.
    if (!recordCache.hasStarted || this.shutdown.hasBegun) return this.stopped
    dispatcher.reconciler.startDeadlines()
    clockRewind.check()
    void this.requests.inbox?.plainTasks.passes.read()
    this.mirror = this.ports.startMirror?.(this.#context)
    const startMs = this.clock.monotonic() - from
    const { durable } = this.ports.store
    this.events.record({ type: 'started', replayed: started.replayedChanges, startMs, durable })
    this.turns.requestTurnEnd()
  }

  #onLoaded(): void {
    if (this.isLoading || this.shutdown.hasBegun) return
    this.execution.dispatcher.reconciler.startExpiry()
    this.execution.recovery.possibleStarts.startupEnded()
    this.requests.services.queueCounter.sampleRates()
    this.turns.requestTurnEnd()
  }

  async #joinMesh(started: OpenedStore): Promise<void> {
    const { random, Mesh } = this.ports
    if (this.ports.network === undefined) return
    const { clock, network, events, execution, requests } = this
    invariant(Mesh !== undefined && network !== undefined, 'the engine was given a network but no Mesh class')
    const { lifecycle, recordCache, takeover, running } = execution
    this.#mesh = new Mesh({ clock, random, network, events }, this.options.mesh, {
      ...this.#context,
      takeover,
      strictParts: {
        ...this.#context,
        lifecycle,
        recordCache,
        takeover,
        running,
        followUp: (definition, range) => requests.followUps.createStaged(definition, range),
        ask: request => requests.internalCalls.ask(request),
      },
      followUps: requests.followUps,
      requestRouter: requests.router,
      subscribers: requests.subscribers,
      services: requests.services,
      forwardedRuns: execution.forwardedRuns,
      freeze: execution.freeze,
      calendars: execution.calendars,
      queueControls: execution.queueControls,
      name: this.options.name,
      started,
      durable: this.ports.store.durable,
      attach: (node, kind, channel) =>
        this.attach(channel, { remote: true, engine: kind === 'node' ? node : undefined }),
      uncorrectedClock: clock.uncorrected,
      correctClock: byMs => {
        if (byMs === clock.correctionMs) return
        clock.correctionMs = byMs
        execution.recordTimers.clockChanged()
      },
      pause: () => this.shutdown.pauseDispatch(),
      running: () => execution.dispatcher.counts().running,
      lateReports: execution.lifecycle.steps.late.reports,
      resumable: () => execution.dispatcher.workers.countKeptAttempts(),
      hosted: () =>
        execution.dispatcher.workers.countKeptAttempts(
          ({ isHosted }, via) => isHosted === true && !via.isRemote,
        ),
    })
    this.slotHandover.takeOver(this.storage.store.identity)
    await this.#mesh.start()
  }

  /** Starts no more runs, gives running attempts `graceMs` to finish, aborts the rest, syncs and closes. Safe to call twice. */
  stop(graceMs: number): Promise<void> {
    return this.shutdown.stop(graceMs)
  }

  /** Stops the engine after a violated invariant or a disk failure. The process keeps running. */
  failed(error: unknown): void {
    this.shutdown.abort(error)
  }

  /** Writes the log lines of running attempts, because the process is about to exit without closing the node. */
  saveAttemptLogs(): Promise<void> {
    return this.execution.lifecycle.reporter.attemptLog.save(this.execution.running())
  }

  // --- Turns

  /** Commits the turn's changes, dispatches runs, and sends the buffered messages. */
  #flushTurn(): void {
    const { storage, execution, requests, mesh } = this
    const from = this.clock.monotonic()
    try {
      mesh?.ranges.proposals?.settle()
      execution.lifecycle.steps.commits.flush()
      execution.lifecycle.creationGate.flush()
      // An early commit overlaps with the dispatch, but a claim would then have to wait for a second commit.
      if (!execution.lifecycle.claimGate.takeIsClaimExpected()) storage.store.flush()
      requests.router.sendDelayedResponses()
      const changes = mesh?.ranges.owners.takeChanges()
      mesh?.strictRuns.endTurn()
      execution.takeover.endTurn(changes?.acquired)
      execution.recordCache.drainBacklog()
      execution.forwardedRuns.returnUnservedRuns()
      execution.dispatcher.flush()
      execution.forwardedRuns.flush()
      if (changes !== undefined) this.#ownershipChanged(changes)
      execution.callPermits.flush()
      execution.limits.flush()
      mesh?.links.flush()
      requests.meshEvents.flush()
      requests.subscribers.flush()
      mesh?.ranges.flush()
      storage.store.flush()
    } catch (error) {
      this.failed(error)
    }
    execution.recordTimers.recordBusyTime(from)
  }

  /** Called once per turn for all ranges, because a takeover moves many ranges together. */
  #ownershipChanged({ acquired, released, owned }: OwnershipChanges): void {
    const { execution, requests, mesh } = this
    mesh?.ranges.strict?.acquired(acquired)
    this.events.queueRates.rangesMoved()
    execution.limits.ownershipChanged(acquired, released)
    // A stopping engine releases its ranges before its last attempts end, and may have no successor.
    if (this.state === 'running') this.mirror?.ownershipChanged([...acquired, ...released])
    if (acquired.length > 0) mesh?.forwarder.retryNow()
    execution.clockRewind.check()
    execution.calendarEdits.check(acquired)
    if (released.size > 0) {
      requests.services.results.released(released)
      requests.remoteStepUpdates.startPolling()
    }
    requests.subscribers.owned(owned)
  }

  // --- Clients and peers

  /** Undefined on a standalone node, and before the engine starts. */
  get mesh(): Mesh | undefined {
    return this.#mesh
  }

  /**
   * Opens a session, in which a client makes calls and receives runs for its handlers. Another engine receives only the runs
   * for which no local worker has room, and its calls are never forwarded.
   */
  attach(channel: WorkerChannel, { engine, contact, ...options }: AttachOptions = {}): void {
    const connection = this.execution.dispatcher.attach(engine)
    connection.contact = contact
    const direct = engine !== undefined
    const session = new Session(channel, connection, this.requests.sessionHost, { direct, ...options })
    this.requests.subscribers.add(session)
    session.start()
  }

  /** Sends this engine's clients an event from another engine, which has no clients of its own. */
  forwardEvent(event: RecordedEvent): void {
    this.requests.subscribers.read(event)
    this.turns.requestTurnEnd()
  }

  /** True if a client subscribes to the events of individual runs. */
  get wantsRuns(): boolean {
    return this.requests.subscribers.wantsRuns
  }

  /** Reports a rejected connection. With `byThem`, the peer rejected this node. Otherwise this node rejected the peer. */
  refused(code: string, line: string, byThem = false, peer = ''): void {
    this.#mesh?.refused(code, line, byThem, peer)
    this.events.record({ type: 'refused', code, line })
    this.turns.requestTurnEnd()
  }

  // --- Virtual time

  /**
   * When the first task in memory is due, in epoch ms of this engine's clock, or Infinity. A run that waits for a permit
   * is due when it may get one.
   */
  get nextDueAt(): number {
    const { freeze, limits, clockRewind, calendarEdits, recordTimers, recordCache } = this.execution
    const { until = Number.POSITIVE_INFINITY } = freeze.view ?? {}
    const waitEndsAt = this.clock.now() + Math.min(limits.waitMs, clockRewind.waitMs, calendarEdits.waitMs)
    const dueAt = Math.min(recordTimers.nextDueAt, waitEndsAt, until, recordCache.nextWakeAt)
    return Math.min(dueAt, this.execution.queueControls.nextExpiryAt) - this.clock.correctionMs
  }

  /**
   * Tells the engine that a test has fast-forwarded the wall clock by `ms`. `carillon/testing` does this without
   * advancing the monotonic clock, so timers and rate limits must catch up here.
   */
  timeSkipped(ms: number): void {
    if (this.state !== 'running') return
    this.execution.limits.timeSkipped(ms)
    this.execution.recordTimers.wakeNow()
    this.execution.recordCache.orderedTasks.clockAdvanced()
    this.turns.requestTurnEnd()
  }

  // --- Health

  /** True until the tasks that were due at startup are loaded. */
  get isLoading(): boolean {
    return !this.execution.recordCache.hasLoaded
  }

  /** True once the engine starts runs. It may still be loading a backlog. */
  get hasStarted(): boolean {
    return this.execution.recordCache.hasStarted
  }

  /** True if the node is shutting down or leaving its mesh. */
  get isLeaving(): boolean {
    return this.shutdown.hasBegun || this.#mesh?.isDraining === true
  }

  /** Why the readiness probe fails; undefined if the node is ready. */
  get notReadyReason(): string | undefined {
    if (this.state === 'new') return 'the node is starting'
    return this.#notReadyError?.message ?? this.#mesh?.missing
  }

  /** Why the store's writes are blocked, if they are. */
  get storeWriteError(): CarillonError | undefined {
    return this.storage.store.writesBlockedBy
  }

  /** True if the node's database does not respond. */
  get isDatabaseUnreachable(): boolean {
    return this.writeRefusal?.code === 'STORE_UNREACHABLE'
  }

  /** Why the engine rejects writes, if it does. A leaving engine is not ready, but accepts writes because its running handlers need them. */
  get writeRefusal(): CarillonError | undefined {
    return this.state === 'leaving' ? this.storage.space.rejection : this.#notReadyError
  }

  /** Like `writeRefusal`, for tasks that were already acknowledged. */
  get acknowledgedRefusal(): CarillonError | undefined {
    const refusal = this.writeRefusal
    return refusal?.code === 'STORE_FULL' && this.storage.space.admitsAcknowledged ? undefined : refusal
  }

  get #notReadyError(): CarillonError | undefined {
    if (this.state === 'running') return this.storage.space.rejection
    return new CarillonError('CLOSED', SHUTTING_DOWN_TEXT)
  }

  /** The counts cover this node only. */
  get status(): StatusView {
    const { store, space } = this.storage
    const { dispatcher, lifecycle, recordTimers, recordCache, limits } = this.execution
    const { meta } = store.identity
    const { queued, running, withoutWorker } = dispatcher.counts()
    const { counters, lateness } = this.events
    const refusal = this.#notReadyError?.message
    const freeze = this.execution.freeze.view
    // The stored counts include the tasks that the scan has yet to find.
    const figures = recordCache.hasStarted && recordCache.isCatchingUp ? this.queueFigures().queues : []
    const storedQueued = figures.reduce((sum, each) => sum + each.queued, 0)
    return {
      version: VERSION,
      ...(this.options.name === undefined ? {} : { name: this.options.name }),
      store: meta.store,
      boot: meta.boot,
      startedAt: this.#startedAt,
      ...(this.upSince < this.#startedAt ? { upSince: this.upSince } : {}),
      now: this.ports.clock.now(),
      durable: this.ports.store.durable,
      durability: this.options.store.journal.durability,
      ready: refusal === undefined,
      takesWork: refusal === undefined,
      ...(refusal === undefined ? {} : { refusal }),
      ...(freeze === undefined ? {} : { freeze }),
      ...(limits.queuePauses.isEmpty ? {} : { pausedQueues: limits.queuePauses.all }),
      ...(this.ports.isStandIn === true ? { isStandIn: true } : {}),
      tasks: {
        inMemory: store.size - this.requests.services.settings.inMemory - lifecycle.when.marks,
        armed: recordTimers.armed,
        dead: store.deadLetters.count,
      },
      runs: {
        queued: Math.max(queued + recordCache.waiting + recordCache.blockedRuns, storedQueued),
        running,
      },
      counters: { ...counters, commits: store.journal.commits, late: lateness.countAtLeast(LATE_MS) },
      latenessMs: { p50: lateness.percentile(50), p99: lateness.percentile(99), max: lateness.max },
      wakeUps: recordTimers.wakeUps,
      handlers: dispatcher.workers.handlerNames(),
      workers: workerViews(dispatcher.workers),
      processes: dispatcher.workers.processes(),
      withoutWorker,
      limits: limits.views(
        (name, tenant) => recordCache.waitingOf(name, tenant),
        name => this.execution.callPermits.waitingFor(name),
      ),
      ...(this.#lack === undefined ? {} : { lack: this.#lack }),
      journalBytes: store.journal.bytes,
      freeBytes: space.freeBytes,
      mesh: this.#mesh?.status() ?? null,
    }
  }

  /** Empty until the store has been replayed. */
  metrics(): readonly Metric[] {
    if (this.state === 'new') return []
    const { status } = this
    return collectMetrics({
      status,
      tasks: this.standIns.addMetrics(this.taskMetrics(status)),
      queues: this.#queueMetrics.collect(
        [this, ...this.standIns.running].map(engine => engine.queueFigures()),
      ),
      commitMs: this.storage.store.journal.commitMs,
      instance: this.requests.services.status.instance,
    })
  }

  taskMetrics(status: StatusView = this.status): readonly Metric[] {
    return taskMetrics(status, this.events.totals, this.execution.dispatcher.queues.waitingRuns())
  }

  queueFigures(): NodeQueues {
    return this.requests.services.queueCounter.owned()
  }
}
