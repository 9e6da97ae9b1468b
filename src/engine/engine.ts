/**
 * The engine: the rooms put together over ports. It decides nothing about tasks; it gives each room its parts, ends
 * every turn (commit, hand out, send), takes work in only while there is space, and stops in an orderly way, on request
 * or because something failed. The same engine runs in its own thread, and N times in the simulator.
 *
 * A turn is what one event does: a frame, a timer, a finished write. At its end what it produced goes out together:
 * one commit, one frame per client. That batching is most of the speed.
 */

import { CarillonError, invariant, isCarillonError, isPassing } from '../errors.ts'
import { hexOf } from '../lib/bytes.ts'
import { sleep, waitUntil } from '../lib/try-again.ts'
import type { Lack } from '../model/task/lost-changes.ts'
import type { StatusView } from '../model/task/views.ts'
import { wireError } from '../model/wire/frame.ts'
import { VERSION } from '../package-version.ts'
import type { WorkerChannel } from '../ports/worker-channel.ts'
import { DEFAULT_OPTIONS, type EngineOptions, type EnginePorts } from './config.ts'
import { SpaceWatch } from './disk-space.ts'
import { Dispatcher } from './dispatch/dispatcher.ts'
import type { ForwardedRun } from './dispatch/forwarded-run.ts'
import { ForwardedRuns } from './dispatch/forwarded-runs.ts'
import type { RecordedEvent } from './events/event-types.ts'
import { Events } from './events/events.ts'
import { MeshEvents } from './events/mesh-events.ts'
import { GuardedClock } from './guarded-clock.ts'
import { Limits } from './limits/limits.ts'
import type { Mesh } from './mesh/mesh.ts'
import { InternalCalls } from './mesh/peers/internal-calls.ts'
import type { OwnershipChanges } from './mesh/ranges/owners.ts'
import { type Metric, metricsOf } from './metrics.ts'
import { KnownCalendars } from './requests/calendars.ts'
import { TaskOrder } from './requests/call-order.ts'
import { Calls } from './requests/calls.ts'
import { Freeze, RUNS_NAMED_MAX } from './requests/freeze.ts'
import { RequestRouter, Subscribers } from './requests/request-router.ts'
import { ScheduleCalls } from './requests/schedule.ts'
import { Session, type SessionOptions } from './requests/session.ts'
import { Settings } from './requests/settings.ts'
import { ClockRewind } from './runs/clock-rewind.ts'
import { type CommitLog, LocalLog } from './runs/commit-log.ts'
import { Lifecycle } from './runs/lifecycle.ts'
import { LiveRun } from './runs/live-run.ts'
import { ALONE, type Ownership } from './runs/ownership.ts'
import { Reconciliation } from './runs/reconciliation.ts'
import { RecordCache } from './runs/record-cache.ts'
import { Recovery } from './runs/recovery.ts'
import { RemoteStepUpdates } from './runs/remote-attempts.ts'
import { Takeover } from './runs/takeover.ts'
import { writeSeats } from './store/meta.ts'
import { type OpenedStore, TaskStore } from './store/task-store.ts'
import { RecordTimers } from './timers/record-timers.ts'

/** Runs that began later than this are counted by themselves, ms. */
const LATE_MS = 60_000
/** How long a node that stops waits for others to take over, ms. */
const HAND_OVER_MS = 3000
/** How long the nodes that are stopped together may do so one after the other: none leaves anything to the others, ms. */
const TOGETHER_MS = 500
/** So long other nodes have to say what they keep for the next engine in this place, ms. */
const LEAVE_MS = 1000
/** So long the others have to confirm what was written here, before it goes, ms. */
const KEEP_MS = 5000

interface AttachOptions extends SessionOptions {
  /** At the other end is the engine of this node. */
  readonly engine?: string | undefined
}

export class Engine {
  readonly options: EngineOptions
  /** Resolves after stop(); rejects if the engine dies. Never unhandled. */
  readonly stopped: Promise<void>
  readonly events = new Events()
  readonly #ports: EnginePorts
  readonly #clock: GuardedClock
  readonly #store: TaskStore<LiveRun>
  readonly #recordTimers: RecordTimers<LiveRun>
  readonly #recordCache: RecordCache
  readonly #takeover: Takeover
  readonly #remoteStepUpdates: RemoteStepUpdates
  readonly #localLog: CommitLog
  #mesh: Mesh | undefined
  readonly #dispatcher: Dispatcher<LiveRun | ForwardedRun>
  readonly #limits: Limits
  readonly #recovery: Recovery
  readonly #clockRewind: ClockRewind
  readonly freeze: Freeze
  /** Runs of other engines' tasks, and the links that they come over. */
  readonly forwardedRuns: ForwardedRuns
  readonly #lifecycle: Lifecycle
  readonly #reconciliation: Reconciliation
  readonly #scheduleCalls: ScheduleCalls
  readonly calls: Calls
  readonly #requestRouter: RequestRouter
  readonly #subscribers = new Subscribers()
  /** What this node knows of the mesh's shared settings. */
  readonly settings: Settings
  readonly calendars: KnownCalendars
  readonly #meshEvents: MeshEvents
  /** Calls of the engine itself. */
  readonly own: InternalCalls
  #resolve!: () => void
  #reject!: (error: CarillonError) => void
  /** `leaving`: it goes on with all but the workers here. */
  #state: 'new' | 'running' | 'leaving' | 'closing' | 'stopped' = 'new'
  #stopping: Promise<void> | undefined
  #turning = false
  #turnAt = 0
  /** The clock's own times in this turn, once they are asked for. */
  #turnDate: number | undefined
  #turnMonotonic: number | undefined
  #hlc = 0
  #startedAt = 0
  #lack: Lack | undefined
  /** Since when some node of the mesh has been up without a break, as those say that were there before this one. */
  upSince = Number.POSITIVE_INFINITY
  readonly #space: SpaceWatch
  #housekeepingAt = 0
  #seatsWritten: Promise<unknown> | undefined

  constructor(ports: EnginePorts, options: Partial<EngineOptions> = {}) {
    this.options = { ...DEFAULT_OPTIONS, ...options }
    this.#ports = ports
    const { events } = this
    events.subscribe(this.#subscribers)
    const ownership = (): Ownership => this.#mesh?.ranges.owners ?? ALONE
    const clock = new GuardedClock(ports.clock, {
      begins: () => ownership().noticeSleep(),
      failed: error => this.failed(error),
      turned: () => this.requestTurnEnd(),
    })
    this.#clock = clock
    this.stopped = new Promise<void>((resolve, reject) => {
      this.#resolve = resolve
      this.#reject = reject
    })
    this.stopped.catch(() => undefined)
    const { options: all } = this
    const requestTurnEnd = (): void => this.requestTurnEnd()
    const failed = (error: unknown): void => this.failed(error)
    const storeOptions = { ...all.store, replicated: ports.network !== undefined }
    this.#store = new TaskStore<LiveRun>({ store: ports.store, clock, random: ports.random }, storeOptions, {
      node: ports.network?.self,
      makeRun: (record, instant, manual) => new LiveRun(record, instant, manual),
      holds: record => this.#recordCache.holds(record),
      evicted: record => this.#recordCache.evicted(record),
      evictedDead: taskId => this.#evictDead(taskId),
      rangeStates: () => this.#mesh?.ranges.replication?.states() ?? [],
      published: published => this.#mesh?.strictRuns.published(published),
      discarded: draft => this.#mesh?.strictRuns.discarded(draft),
      conflicted: range => this.#mesh?.ranges.strict?.renew(range),
      applied: applied => {
        this.#reconciliation.applied(applied)
        this.#takeover.applied(applied)
        this.#clockRewind.merged(applied.record)
      },
      endedElsewhere: record => this.#takeover.recordDropped(record),
      beforeCopy: (range, id) => this.#takeover.beforeCopy(range, id),
      keepsEnds: () => this.#mesh?.ranges.contact.mayHaveSecondQuorum === true,
      hasSpares: () => this.#mesh?.ranges.contact.hasSpares === true,
      unreadable: (range, actor, n) => this.#mesh?.ranges.replica(range)?.remoteChanges.unreadable(actor, n),
      dropped: (range, life) => this.#mesh?.ranges.replica(range)?.dropped(life),
      full: full => this.#space.writesWait(full),
      failed,
      requestTurnEnd,
    })
    this.#space = new SpaceWatch(all, () => ports.store.space(), events)
    this.#recordTimers = new RecordTimers<LiveRun>({ clock }, all.timers, {
      due: (record, at) => {
        this.#turnAt = at
        this.#lifecycle.settle(record)
      },
      slept: now => this.#slept(now),
      clockJumped: byMs => {
        events.record({ type: 'clock-jump', byMs })
        if (byMs < 0) this.#clockRewind.check()
      },
    })
    const now = (): number => this.#now()
    this.#recordCache = new RecordCache(
      {
        dueLoader: all.dueLoader,
        backlogMax: all.backlogMax,
        queueMax: all.dispatcher.queueMax,
        overdueMs: all.mesh.tasks.replication.overdueMs,
      },
      {
        store: this.#store,
        clock,
        recordTimers: this.#recordTimers,
        dispatcher: () => this.#dispatcher,
        lifecycle: () => this.#lifecycle,
        staged: record => {
          this.#mesh?.strictRuns.staged(record)
          this.#mesh?.ranges.proposals?.noticeStaged(record.range)
        },
        ownsTask: task => ownership().ownsTask(task),
        requestTurnEnd,
        failed,
      },
    )
    this.#localLog = new LocalLog(callback => this.#store.afterSync(callback))
    const commitLog = (): CommitLog => this.#mesh?.ranges.commits ?? this.#localLog
    const rearm = this.#recordCache.rearm.bind(this.#recordCache)
    this.freeze = new Freeze({
      ...{ clock: clock.uncorrected, failed, store: () => this.#store.shared, mesh: () => this.#mesh },
      changed: isFrozen => {
        this.#dispatcher.freeze(isFrozen)
        this.requestTurnEnd()
      },
      work: () => this.#work(),
    })
    this.calendars = new KnownCalendars({
      settings: () => this.settings,
      defer: act => clock.defer(act),
      now: () => clock.now(),
    })
    this.#lifecycle = new Lifecycle(all.lifecycle, {
      freeze: () => this.freeze.latest,
      store: this.#store,
      clock,
      random: ports.random,
      events,
      now,
      monotonic: () => this.#monotonic(),
      hlc: () => this.#nextHlc(),
      zones: ports.zones,
      calendars: this.calendars,
      rearm,
      defer: record => this.#recordCache.defer(record),
      owns: range => ownership().owns(range),
      mayLackChanges: (range, ageMs) => ownership().mayLackChanges(range, ageMs),
      leavesOrder: record => this.#recordCache.orderedTasks.left(record),
      orderTime: (record, at) => this.#recordCache.orderedTasks.timeFor(record, at),
      hasTurn: (record, at) => this.#recordCache.hasTurn(record, at),
      ended: (record, run, isInherited) => this.calls.results.ended(record, run, isInherited),
      requestTurnEnd,
      followUp: (definition, range) => this.#scheduleCalls.followUp(definition, range),
      together: (task, write) => commitLog().together(task, write),
      commitLog,
      waitsFor: (handler, tenant) => this.#limits.waitsFor(handler, tenant),
      deliverFollowUps: (record, followUps) => commitLog().deliverFollowUps(record, followUps),
      sendSteps: request => this.own.ask<'remote-steps'>(request),
      followUpRefusal: definitions => this.#scheduleCalls.followUpRefusal(definitions),
      ownsTask: task => ownership().ownsTask(task),
      isInDoubt: range => !this.#recordCache.hasStarted || ownership().isInDoubt(range),
      failed,
      diverts: (run, event, fence) => this.#mesh?.strictRuns.handover.diverts(run, event, fence) === true,
      notOwned: record => this.#takeover.notOwned(record),
      prepare: run => !this.#takeover.mayHaveBegun(run) && this.#recovery.prepare(run),
      enteredAlone: run => this.#recovery.entered(run),
      spared: run => this.#recovery.spared(run),
      cutOff: run => this.#recovery.cutOff(run),
      mayRunElsewhere: run => this.#takeover.mayRunElsewhere(run),
    })
    this.forwardedRuns = new ForwardedRuns(all.forwardedRuns, {
      clock,
      dispatcher: () => this.#dispatcher,
      worker: () => {
        const { store, boot } = this.#store.identity.meta
        return this.#dispatcher.workers.localWorker ?? `${store}/${boot}`
      },
      requestTurnEnd,
    })
    const hlc = (): number => this.#nextHlc()
    const common = { store: this.#store, lifecycle: this.#lifecycle, events, now, hlc, ownership, commitLog }
    const hasLivePeer = (range: number): boolean =>
      (this.#mesh?.ranges.replica(range)?.others.length ?? 0) > 0
    const ownedBy = (store: string): number[] => this.#mesh?.ranges.replication?.ownedBy(store) ?? []
    this.#recovery = new Recovery({ ...common, clock, hasLivePeer, ownedBy, rearm, requestTurnEnd })
    this.#clockRewind = new ClockRewind({ ...common, clock, failed })
    this.#reconciliation = new Reconciliation({
      ...common,
      clock,
      requestWindowMs: storeOptions.requestWindowMs,
    })
    this.#limits = new Limits({
      clock,
      mesh: () => this.#mesh?.forLimits,
      ready: (handler, tenant) => this.#dispatcher.bringBack(handler, tenant === '' ? undefined : tenant),
      isUncounted: handler => this.#dispatcher.rollCall.isUncounted(handler),
      requestTurnEnd,
    })
    this.#dispatcher = new Dispatcher<LiveRun | ForwardedRun>({ clock }, all.dispatcher, {
      own: this.#lifecycle,
      forwarded: this.forwardedRuns,
      // Both write that the run begins: limits come before them.
      gates: [this.#recovery, this.#lifecycle.claims],
      limits: this.#limits,
      leaving: {
        nameOf: (run: LiveRun) => this.#takeover.nameOf(run),
        offered: () => this.#takeover.restartLost(),
        kept: (question, attempts) => this.forwardedRuns.kept(question, attempts),
        seatsChanged: seats => {
          this.#seatsWritten = writeSeats(this.#store.shared, seats).catch(
            error => isPassing(error) || failed(error),
          )
        },
      },
      handlerChanged: name => this.#lifecycle.steps.held.handlerChanged(name),
      refused: (run: LiveRun) => this.#recovery.refused(run),
    })
    this.#lifecycle.dispatcher = this.#dispatcher
    const order = new TaskOrder()
    const waitingOf = (name: string, tenant?: string): number =>
      this.#dispatcher.ownWaiting(name, tenant) +
      (tenant === undefined ? 0 : this.#recordCache.orderedTasks.waitingOf(name, tenant))
    this.#scheduleCalls = new ScheduleCalls({
      ...common,
      order,
      refusal: () => this.#refusal(),
      queueRefusal: ({ name, tenant }) => this.#limits.refusalOf(name, tenant, waitingOf),
      stampOf: definition => this.#recordCache.orderedTasks.stampOf(definition),
    })
    this.#takeover = new Takeover({
      ...common,
      clock,
      dispatcher: this.#dispatcher,
      rollCall: this.#dispatcher.rollCall,
      possibleStarts: this.#recovery.possibleStarts,
      handover: () => this.#mesh?.strictRuns.handover,
      running: () => this.#ownRunning(),
      recordCache: this.#recordCache,
      endedElsewhere: (record, run) => this.calls.results.endedElsewhere(record, run),
      forgotten: (record, run) => this.calls.results.forgotten(record, run),
      requestTurnEnd,
    })
    this.calls = new Calls(all.calls, {
      store: this.#store,
      lifecycle: this.#lifecycle,
      events,
      order,
      clock: this.#clock,
      now,
      hlc: () => this.#nextHlc(),
      refusal: () => this.#refusal(),
      rearm,
      status: () => this.status,
      running: () => this.#ownRunning(),
      wallNow: () => ports.clock.now(),
      addresses: () => this.#mesh?.addresses() ?? [],
      token: ttlMs => this.#ports.makeToken?.(ttlMs),
      mesh: () => this.#mesh,
      freeze: this.freeze,
      otherTasks: {
        clock,
        task: async id => (await this.own.ask<'task'>({ method: 'task', id })).task,
        runs: async id => (await this.own.ask<'runs'>({ method: 'runs', id, limit: 10 })).runs,
      },
      settingChanged: name => this.settings.changed(name),
      watchSetting: (name, hash, waitMs) => this.settings.when(name, hash, waitMs),
      watch: request => this.#meshEvents.watching.when(request),
      close: graceMs => this.#close(graceMs),
      permits: request => this.#limits.hear(request),
      waitsFor: (handler, tenant) => this.#limits.waitsFor(handler, tenant),
      before: record => this.#recordCache.orderedTasks.before(record),
      ownership,
      commitLog,
      requestTurnEnd,
    })
    this.#requestRouter = new RequestRouter({
      store: this.#store,
      scheduleCalls: this.#scheduleCalls,
      calls: this.calls,
      subscribers: this.#subscribers,
      ownership,
      commitLog,
      peers: () => this.#mesh,
      requestTurnEnd,
      failed,
    })
    this.own = new InternalCalls({ random: ports.random, now: () => clock.now() }, this.#requestRouter)
    this.#remoteStepUpdates = new RemoteStepUpdates({
      clock,
      running: () => this.#ownRunning(),
      owns: range => ownership().owns(range),
      runId: run => this.#lifecycle.runId(run),
      ask: async (id, known) => (await this.own.ask<'news'>({ method: 'news', id, known })).news,
      tell: (run, bytes) => this.#dispatcher.news(run, bytes),
    })
    this.settings = new Settings({
      clock,
      ask: request => this.own.ask(request),
      bringBack: (id, joins) => this.own.change({ method: 'change-setting', id, joins }),
      isShared: () => this.#mesh !== undefined,
      listen: () => this.#meshEvents.watchSettings(),
      tell: name => this.#meshEvents.tellOfSetting(name),
    })
    this.#meshEvents = new MeshEvents({
      clock,
      events,
      topics: ports.network?.topics,
      self: () => this.#selfForEvents,
      taskOf: id => {
        const record = this.#store.peek(id)
        return record === 'absent' ? undefined : record
      },
      settingChanged: name => this.settings.heard(name),
      requestTurnEnd,
    })
  }

  /** Replays the store, and begins to fire. */
  async start(): Promise<void> {
    const from = this.#clock.monotonic()
    this.#startedAt = this.#clock.now()
    const started = await this.#store.start()
    this.#lack = started.lack
    await this.freeze.start()
    this.#recordCache.prepare(this.#store.identity.meta.ranges)
    if (this.#store.identity.wasCut) this.#recovery.possibleStarts.unclean(this.#startedAt)
    else if (this.options.mesh.isAdoptable === true) this.#takeover.awaitLeft()
    this.#dispatcher.rollCall.expect(this.#store.identity.seats)
    // Before anything is journaled: peers compare how far the journal was when this boot began.
    await this.#join(started)
    this.#state = 'running'
    for (const taskId of started.evictedDead) this.#evictDead(taskId)
    await this.#space.look()
    await this.#recordCache.start()
    this.#clockRewind.check()
    const startMs = this.#clock.monotonic() - from
    this.events.record({
      type: 'started',
      replayed: started.replayedChanges,
      startMs,
      durable: this.#ports.store.durable,
    })
    this.requestTurnEnd()
  }

  /** It closes, or leaves its mesh. */
  get isLeaving(): boolean {
    // A client that closes the node is answered before it stops.
    const isClosing = this.#state === 'leaving' || this.#state === 'closing'
    return isClosing || this.#stopping !== undefined || this.#mesh?.isDraining === true
  }

  /** Undefined: the node is alone, or has not started. */
  get mesh(): Mesh | undefined {
    return this.#mesh
  }

  /**
   * When the first task in memory is due, epoch ms of this engine's clock; Infinity if none is. What is due later than the loader reads ahead
   * is not in it. What waits for a permit is due when it may get one.
   */
  get nextDueAt(): number {
    const { until = Number.POSITIVE_INFINITY } = this.freeze.view ?? {}
    return (
      Math.min(
        this.#recordTimers.nextDueAt,
        this.#clock.now() + Math.min(this.#limits.waitMs, this.#clockRewind.waitMs),
        until,
        this.#recordCache.orderedTasks.nextWakeAt,
      ) - this.#clock.correctionMs
    )
  }

  /** For `carillon/testing`: the wall clock has skipped this much idle time, while the monotonic clock stood still. */
  timeSkipped(ms: number): void {
    if (this.#state !== 'running') return
    this.#limits.timeSkipped(ms)
    this.#recordTimers.wakeNow()
    this.#recordCache.orderedTasks.clockAdvanced()
    this.requestTurnEnd()
  }

  /** Why the readiness probe fails; undefined if the node is ready. */
  get missing(): string | undefined {
    if (this.#state === 'new') return 'the node is starting'
    return this.#notForNewcomers()?.message ?? this.#mesh?.missing
  }

  /** Why the store waits, as for a database that is away; undefined: it does not. */
  get storeWaits(): CarillonError | undefined {
    return this.#store.writesWait
  }

  /** Of this node alone. */
  get status(): StatusView {
    const { meta } = this.#store.identity
    const { queued, running, withoutWorker } = this.#dispatcher.counts()
    const { counters, lateness } = this.events
    const refusal = this.#notForNewcomers()?.message
    const freeze = this.freeze.view
    return {
      version: VERSION,
      ...(this.options.name === undefined ? {} : { name: this.options.name }),
      store: meta.store,
      boot: meta.boot,
      startedAt: this.#startedAt,
      ...(this.upSince < this.#startedAt ? { upSince: this.upSince } : {}),
      now: this.#ports.clock.now(),
      durable: this.#ports.store.durable,
      durability: this.options.store.journal.durability,
      ready: refusal === undefined,
      takesWork: refusal === undefined,
      ...(refusal === undefined ? {} : { refusal }),
      ...(freeze === undefined ? {} : { freeze }),
      ...(this.#ports.isStandIn === true ? { isStandIn: true } : {}),
      tasks: {
        inMemory: this.#store.size - this.calls.settings.inMemory - this.#lifecycle.when.marks,
        armed: this.#recordTimers.armed,
        dead: this.#store.history.deadCount,
      },
      runs: { queued: queued + this.#recordCache.waiting, running },
      counters: {
        ...counters,
        commits: this.#store.journal.commits,
        late: lateness.countFrom(LATE_MS),
      },
      latenessMs: { p50: lateness.percentile(50), p99: lateness.percentile(99), max: lateness.max },
      wakeUps: this.#recordTimers.wakeUps,
      handlers: this.#dispatcher.workers.handlerNames(),
      processes: this.#dispatcher.workers.processes(),
      withoutWorker,
      limits: this.#limits.views((name, tenant) => this.#dispatcher.ownWaiting(name, tenant)),
      ...(this.#lack === undefined ? {} : { lack: this.#lack }),
      journalBytes: this.#store.journal.bytes,
      freeBytes: this.#space.freeBytes,
      mesh: this.#mesh?.status() ?? null,
    }
  }

  /** Its database does not answer. */
  get isCutOff(): boolean {
    return this.#refusal()?.code === 'STORE_UNREACHABLE'
  }

  /** None before the store was read. */
  metrics(): readonly Metric[] {
    if (this.#state === 'new') return []
    return metricsOf({
      status: this.status,
      totals: this.events.totals,
      waiting: this.#dispatcher.waitingRuns(),
      commitMs: this.#store.journal.commitMs,
    })
  }

  /**
   * Takes a client on: calls, and runs of the handlers that it announces. Another engine gets the runs for which no local one
   * has room, and what it asks is answered here.
   */
  attach(channel: WorkerChannel, { engine, ...options }: AttachOptions = {}): void {
    const connection = this.#dispatcher.attach(engine)
    const direct = engine !== undefined
    const session = new Session(channel, connection, this.#requestRouter, { direct, ...options })
    this.#subscribers.add(session)
    session.start()
  }

  /** Tells clients here of a run of another engine, which has none. */
  tellOf(event: RecordedEvent): void {
    this.#subscribers.read(event)
    this.requestTurnEnd()
  }

  /** A client here wants to hear of single runs. */
  get wantsRuns(): boolean {
    return this.#subscribers.wantsRuns
  }

  /** Takes no more work, lets running attempts end for `graceMs`, aborts the rest, syncs, and closes. Safe to call twice. */
  stop(graceMs: number): Promise<void> {
    this.#stopping ??= this.#stop(graceMs)
    return this.#stopping
  }

  /** The process ends without a close: what its runs have logged by now is written. */
  saveLines(): Promise<void> {
    const running = this.#dispatcher.runningRuns()
    return this.#lifecycle.saveLines(running.filter((run): run is LiveRun => !run.isForwarded))
  }

  /** The network tells who was not let in: this node by the `peer` (`byThem`), or that one here. */
  refused(code: string, line: string, byThem = false, peer = ''): void {
    this.#mesh?.refused(code, line, byThem, peer)
    this.events.record({ type: 'refused', code, line })
    this.requestTurnEnd()
  }

  /** Has the turn ended, once, after the event at hand. */
  requestTurnEnd(): void {
    if (this.#turning || this.#state === 'stopped') return
    this.#turning = true
    queueMicrotask(() => this.#endTurn())
  }

  /** Something that must not happen, or a disk that failed: the engine ends. The process lives on. */
  failed(error: unknown): void {
    if (this.#state === 'stopped') return
    // It was told to stop while the disk is full: what waits for space is given up, and that is all.
    if ((this.#state === 'closing' || this.#state === 'leaving') && isPassing(error)) return
    this.#state = 'stopped'
    const why = error instanceof Error ? error.message : String(error)
    const code = isCarillonError(error) ? error.code : 'ENGINE_STOPPED'
    const known = isCarillonError(error) ? error : new CarillonError(code, why, { cause: error })
    this.events.record({ type: 'stopped', error: wireError(known) })
    this.#quit()
    this.#mesh?.stop().catch(() => undefined)
    this.#ports.store.close().catch(() => undefined)
    this.#reject(known)
  }

  // --- turns

  /** The same instant for all of a turn: to read the clock costs more than most of what is done with it. */
  #now(): number {
    if (this.#turnAt === 0) {
      this.#turnAt = this.#recordTimers.now()
      this.requestTurnEnd()
    }
    return this.#turnAt
  }

  #monotonic(): number {
    this.requestTurnEnd()
    this.#turnMonotonic ??= this.#clock.monotonic()
    return this.#turnMonotonic
  }

  #endTurn(): void {
    this.#turning = false
    this.#turnAt = 0
    this.#turnDate = undefined
    this.#turnMonotonic = undefined
    if (this.#state === 'stopped') return
    const from = this.#clock.monotonic()
    try {
      this.#mesh?.ranges.proposals?.settle()
      this.#store.flush()
      this.#requestRouter.tellHeldBack()
      const changes = this.#mesh?.ranges.owners.takeChanges()
      this.#mesh?.strictRuns.endTurn()
      this.#takeover.endTurn(changes?.acquired)
      this.#recordCache.takeBacklog()
      this.forwardedRuns.settle()
      this.#dispatcher.flush()
      this.forwardedRuns.flush()
      if (changes !== undefined) this.#ownershipChanged(changes)
      this.#limits.flush()
      this.#mesh?.links.flush()
      this.#meshEvents.flush()
      this.#subscribers.flush()
      this.#mesh?.ranges.flush()
      this.#store.flush()
    } catch (error) {
      this.failed(error)
    }
    this.#recordTimers.worked(from)
  }

  #ownRunning(): LiveRun[] {
    return this.#dispatcher.runningRuns().filter(run => !run.isForwarded)
  }

  /** What a freeze waits for. */
  #work(): { atWorkers: number; handedOut: number; runs: string[] } {
    const dispatcher = this.#dispatcher
    const own = this.#ownRunning()
    return {
      // A client may have attempts that no engine has yet: they count as one.
      atWorkers: Math.max(dispatcher.runningHere, Number(dispatcher.rollCall.isAnyUncounted)),
      handedOut: dispatcher.counts().running - (dispatcher.runningRuns().length - own.length),
      runs: own.slice(0, RUNS_NAMED_MAX).map(run => this.#lifecycle.runId(run)),
    }
  }

  /** Once a turn for all ranges: a takeover brings many. */
  #ownershipChanged({ acquired, released, owned }: OwnershipChanges): void {
    this.#mesh?.ranges.strict?.acquired(acquired)
    this.#limits.ownershipChanged(acquired, released)
    if (acquired.length > 0) this.#mesh?.forwarder.retryNow()
    this.#clockRewind.check()
    if (released.size > 0) {
      this.calls.results.released(released)
      this.#remoteStepUpdates.released()
    }
    this.#subscribers.owned(owned)
  }

  #slept(now: number): void {
    this.freeze.look()
    this.#recordCache.takeBacklog()
    this.#recordCache.advance(now)
    if (now - this.#housekeepingAt >= this.options.housekeepingMs || now < this.#housekeepingAt) {
      this.#housekeepingAt = now
      this.#store.history.sweep(now)
      this.#store.history.past?.sweep(now)
      this.#store.journal.closeIdle()
      this.#space.look().catch((error: unknown) => this.failed(error))
    }
  }

  #evictDead(taskId: string): void {
    this.#store
      .loadForEngine([taskId])
      .then(([record]) => {
        if (record !== undefined) this.#lifecycle.dropDead(record)
        this.requestTurnEnd()
      })
      .catch((error: unknown) => this.failed(error))
  }

  // --- the mesh

  async #join(started: OpenedStore): Promise<void> {
    const { random, network, Mesh } = this.#ports
    if (network === undefined) return
    invariant(Mesh !== undefined, 'a network comes without the code of a mesh')
    this.#mesh = new Mesh({ clock: this.#clock, random, network, events: this.events }, this.options.mesh, {
      store: this.#store,
      takeover: this.#takeover,
      strictParts: {
        clock: this.#clock,
        store: this.#store,
        events: this.events,
        lifecycle: this.#lifecycle,
        recordCache: this.#recordCache,
        takeover: this.#takeover,
        ownership: () => this.#mesh?.ranges.owners ?? ALONE,
        commitLog: () => this.#mesh?.ranges.commits ?? this.#localLog,
        running: () => this.#ownRunning(),
        followUp: (definition, range) => this.#scheduleCalls.followUp(definition, range),
        ask: request => this.own.ask(request),
        requestTurnEnd: () => this.requestTurnEnd(),
      },
      scheduleCalls: this.#scheduleCalls,
      requestRouter: this.#requestRouter,
      calls: this.calls,
      forwardedRuns: this.forwardedRuns,
      name: this.options.name,
      freeze: this.freeze,
      started,
      durable: this.#ports.store.durable,
      attach: (node, kind, channel) =>
        this.attach(channel, { remote: true, engine: kind === 'node' ? node : undefined }),
      uncorrectedClock: this.#clock.uncorrected,
      correctClock: byMs => {
        if (byMs === this.#clock.correctionMs) return
        this.#clock.correctionMs = byMs
        this.#recordTimers.clockChanged()
      },
      pause: () => this.#pause(),
      running: () => this.#dispatcher.counts().running,
      requestTurnEnd: () => this.requestTurnEnd(),
      failed: error => this.failed(error),
    })
    await this.#mesh.start()
  }

  // --- state

  get #selfForEvents(): { readonly node: string; readonly start: string } {
    const { meta, actor } = this.#store.identity
    return { node: this.#ports.network?.self ?? meta.store, start: hexOf(actor.startId) }
  }

  #nextHlc(): number {
    this.requestTurnEnd()
    this.#turnDate ??= this.#clock.now()
    this.#hlc = Math.max(this.#hlc + 1, this.#turnDate * 1000)
    return this.#hlc
  }

  #refusal(): CarillonError | undefined {
    return this.#state === 'leaving' ? this.#space.refusal : this.#notForNewcomers()
  }

  /** The same for who can still choose another node: one that leaves takes only what nobody else can. */
  #notForNewcomers(): CarillonError | undefined {
    if (this.#state === 'running') return this.#space.refusal
    return new CarillonError('CLOSED', 'The node is shutting down and accepts no new tasks.')
  }

  // --- the end

  async #stop(graceMs: number): Promise<void> {
    if (this.#state === 'stopped' || this.#state === 'new') return
    await this.#beforeClose(graceMs)
    this.events.record({ type: 'stopped', error: null })
    this.#store.stopWaiting()
    await this.#clockRewind.stop()
    await this.#mesh?.stop()
    await this.#recordCache.stop()
    await this.#store.stop()
    this.#state = 'stopped'
    this.#quit()
    this.#resolve()
  }

  /** A client asked for the end: it is answered before the channel closes. */
  async #close(graceMs: number): Promise<void> {
    await this.#beforeClose(graceMs)
    this.#clock.defer(() => void this.stop(graceMs))
  }

  /** Everything that has to be on the disk is, when this resolves. */
  async #beforeClose(graceMs: number): Promise<void> {
    if (this.#state !== 'running') return
    const from = this.#clock.monotonic()
    const until = from + graceMs
    const asked = this.#mesh?.forwarder.asked ?? []
    const isAnswered = (): boolean => asked.every(({ left }) => left === 0)
    if (this.#mesh?.isTakenUp === true) await this.#leave(until, isAnswered)
    this.#state = 'closing'
    this.#pause()
    // The others go on at once. What runs here ends here all the same.
    await this.#mesh?.ranges.handOver(HAND_OVER_MS)
    this.#recordTimers.stop()
    await this.#until(() => this.#awaitedRuns(from) === 0 && isAnswered(), until)
    this.#dispatcher.interrupt()
    const isAnyLeft = this.#dispatcher.runningAtClients() > 0
    if (isAnyLeft) this.#takeover.leave()
    this.#dispatcher.rollCall.end(isAnyLeft)
    this.requestTurnEnd()
    await sleep(this.#clock, 0)
    if (this.#store.writesWait !== undefined) return
    if (this.#seatsWritten !== undefined) await this.#seatsWritten
    await this.#store.journal.drain()
    // An end that is here only would be run again by the next owner.
    await this.#mesh?.ranges.keep(KEEP_MS)
  }

  /**
   * Nobody goes on with these tasks before this engine has ended. So it stays their owner until nothing runs at the workers here: those of other nodes
   * have what is due, and keep it for the next engine.
   */
  async #leave(until: number, isAnswered: () => boolean): Promise<void> {
    this.#state = 'leaving'
    const from = this.#clock.monotonic()
    this.#dispatcher.leaveWorkers()
    this.#handOverSteps()
    this.forwardedRuns.close()
    const isIdle = (): boolean => this.#dispatcher.runningHere + this.forwardedRuns.left.size === 0
    await this.#until(() => isIdle() && isAnswered(), until)
    if (this.#ports.isStandIn !== true)
      await sleep(this.#clock, Math.max(0, Math.min(until, from + TOGETHER_MS) - this.#clock.monotonic()))
    this.#dispatcher.pause()
    this.#recovery.pause()
    this.#takeover.leave()
    this.#dispatcher.leaveRuns()
    this.requestTurnEnd()
    await this.#until(() => this.#awaitedRuns(from) === 0, this.#clock.monotonic() + LEAVE_MS)
  }

  /** Attempts that a close, which began at `from`, waits for: not those of clients, once it is clear that their gateways go on. */
  #awaitedRuns(from: number): number {
    const areOthersKnown = this.#ports.isStandIn === true || this.#clock.monotonic() >= from + TOGETHER_MS
    return this.#dispatcher.counts().running - (areOthersKnown ? this.#dispatcher.runningAtClients(true) : 0)
  }

  #until(isDone: () => boolean, until: number): Promise<void> {
    return waitUntil(this.#clock, isDone, { pauseMs: 20, forMs: until - this.#clock.monotonic() })
  }

  /** Nothing is started from here on; what runs goes on. */
  #pause(): void {
    this.#handOverSteps()
    this.#dispatcher.pause()
    this.#recovery.pause()
    this.forwardedRuns.close()
  }

  /** A standalone node without a durable store has no successor, so its runs may use the grace period to finish. */
  #handOverSteps(): void {
    if (this.#mesh === undefined && !this.#ports.store.durable) return
    this.#dispatcher.handOverSteps()
    this.requestTurnEnd()
  }

  #quit(): void {
    this.settings.stop()
    this.calls.backups.participant.stop()
    this.#meshEvents.stop()
    this.#clock.stop()
    this.#recordTimers.stop()
    this.#lifecycle.stop()
    this.#remoteStepUpdates.stop()
    this.#dispatcher.stop()
    this.#recovery.stop()
    this.#limits.stop()
    this.forwardedRuns.stop()
  }
}
