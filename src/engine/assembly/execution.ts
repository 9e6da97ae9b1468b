/**
 * Step 2 of the engine's assembly: the parts that turn stored tasks into attempts. Timers fire, the lifecycle opens runs,
 * and the dispatcher sends them to workers.
 */

import { isTransientStoreError } from '../../errors.ts'
import type { PayloadWeigher } from '../../model/task/payload-weight.ts'
import { isBulkHandler } from '../../model/task/record-kind.ts'
import type { CallRequest, CallResponses, TaskRequest } from '../../model/wire/calls.ts'
import type { ViewMember } from '../../protocols/membership/view.ts'
import { Dispatcher } from '../dispatch/dispatcher.ts'
import type { ForwardedRun } from '../dispatch/remote/forwarded-run.ts'
import { ForwardedRuns } from '../dispatch/remote/forwarded-runs.ts'
import { OwnerCheck } from '../dispatch/remote/owner-check.ts'
import { StoredDefaults } from '../dispatch/stored-defaults.ts'
import { CallPermits } from '../limits/call-permits.ts'
import { Limits } from '../limits/limits.ts'
import { UsageStore } from '../limits/usage-store.ts'
import type { InternalCalls } from '../mesh/peers/internal-calls.ts'
import { recoveryPeers } from '../mesh/peers/recovery-peers.ts'
import { CalendarCache } from '../requests/controls/calendars.ts'
import { Freeze, RUN_IDS_LISTED_MAX } from '../requests/controls/freeze.ts'
import { QueueControls } from '../requests/controls/queue-controls.ts'
import type { Settings } from '../requests/controls/settings.ts'
import type { ResultCalls } from '../requests/results.ts'
import { moveToBacklog } from '../runs/backlog/paused-queues.ts'
import { RecordCache } from '../runs/backlog/record-cache.ts'
import type { EngineContext } from '../runs/context.ts'
import { Recovery } from '../runs/crashes/crash-recovery.ts'
import { DeadLetterLimit } from '../runs/dead-letter-limit.ts'
import { FollowUpBackpressure } from '../runs/follow-up-backpressure.ts'
import type {
  FollowUpScheduler,
  LifecycleHost,
  RunsAtReplicas,
  WorkflowMethod,
} from '../runs/lifecycle/host.ts'
import { Lifecycle } from '../runs/lifecycle.ts'
import type { LiveRun } from '../runs/live-run.ts'
import { PartitionReconciler } from '../runs/repair/reconciliation.ts'
import { CalendarEdits } from '../runs/schedules/calendar-edits.ts'
import { ClockRewind } from '../runs/schedules/clock-rewind.ts'
import { Downtime } from '../runs/schedules/downtime.ts'
import type { AttemptEvent } from '../runs/strict/report.ts'
import { Takeover } from '../runs/takeover.ts'
import {
  FREEZE_KEY,
  HANDLER_DEFAULTS_KEY,
  HAS_CALENDARS_KEY,
  HEARTBEAT_KEY,
  QUEUE_CONTROLS_KEY,
} from '../store/keys.ts'
import { writeRegistrations } from '../store/meta.ts'
import { RecordTimers } from '../timers/record-timers.ts'
import type { EngineBase } from './base.ts'

interface ExecutionHost extends EngineBase {
  readonly state: string
  readonly storage: {
    housekeep(now: number): void
    readonly isLeasedAndReachable: boolean
    readonly isFlushOverdue: boolean
  }
  /**
   * The request-handling components. They are created after `Execution`, so do not use them before the engine starts.
   */
  readonly requests: {
    readonly followUps: FollowUpScheduler
    readonly services: { readonly results: ResultCalls; readonly queueCounter: { sampleRates(): void } }
    readonly internalCalls: InternalCalls
    readonly settings: Settings
    readonly inbox:
      | {
          readonly plainTasks: {
            readonly passes: { readonly isBehind: boolean }
            readonly reservedIds: { release(): void }
          }
          readonly deferredCalls: { readonly blocksRuns: boolean }
        }
      | undefined
  }
}

/** An allowance and its pool need about 3 KB, so they use a fortieth of the memory budget. */
const ALLOWANCES_PER_LANE = 1 / 32

export class Execution implements LifecycleHost {
  readonly freeze: Freeze
  readonly queueControls: QueueControls
  readonly calendars: CalendarCache
  readonly lifecycle: Lifecycle
  readonly recordTimers: RecordTimers<LiveRun>
  readonly deadLetterLimit: DeadLetterLimit
  readonly recordCache: RecordCache
  readonly downtime: Downtime
  readonly recovery: Recovery
  readonly limits: Limits
  readonly followUpBackpressure: FollowUpBackpressure
  readonly callPermits: CallPermits
  /** Runs that other engines have sent to this node's workers. */
  readonly forwardedRuns: ForwardedRuns
  readonly dispatcher: Dispatcher<LiveRun | ForwardedRun>
  readonly takeover: Takeover
  readonly clockRewind: ClockRewind
  readonly calendarEdits: CalendarEdits
  readonly reconciliation: PartitionReconciler
  /** The latest write of the client registrations. Shutdown waits for it. */
  registrationsWritten: Promise<unknown> | undefined
  readonly #engine: ExecutionHost
  readonly #storedDefaults: StoredDefaults
  readonly #weigh: PayloadWeigher = payloadBytes =>
    Math.ceil(payloadBytes / this.#engine.options.payloadUnitBytes) || 1

  constructor(engine: ExecutionHost, context: EngineContext) {
    this.#engine = engine
    const { options } = engine
    this.freeze = this.#createFreeze(context)
    this.calendars = new CalendarCache({
      clock: context.clock,
      store: () => context.store.shared,
      failed: context.failed,
      settings: () => engine.requests.settings,
      onEdited: at => this.calendarEdits.edited(at),
      log: engine.ports.log,
    })
    const lifecycle = new Lifecycle(options.lifecycle, { ...context, host: this })
    this.lifecycle = lifecycle
    this.recordTimers = this.#createTimers(context)
    this.deadLetterLimit = new DeadLetterLimit({
      ...context,
      isRunning: () => engine.state === 'running',
      drop: record => this.lifecycle.expiry.drop(record),
    })
    this.recordCache = this.#createRecordCache(context)
    this.downtime = this.#createDowntime(context)
    this.recovery = this.#createRecovery(context)
    this.limits = this.#createLimits(context)
    this.followUpBackpressure = new FollowUpBackpressure({ ...context, log: engine.ports.log })
    const isStandalone = (): boolean => engine.mesh === undefined
    this.callPermits = new CallPermits({
      ...context,
      limits: this.limits,
      isStandalone,
      suspendBlame: (handler, handle) => this.recovery.suspendBlame(handler, handle),
    })
    this.forwardedRuns = this.#createForwardedRuns(context)
    this.#storedDefaults = new StoredDefaults(() => context.store.shared, context.failed)
    this.dispatcher = this.#createDispatcher(context)
    this.queueControls = this.#createQueueControls(context)
    this.takeover = this.#createTakeover(context)
    this.calendarEdits = new CalendarEdits({ ...context, lifecycle })
    this.clockRewind = new ClockRewind({ ...context, lifecycle })
    this.reconciliation = new PartitionReconciler({ ...context, lifecycle })
  }

  get followUps(): FollowUpScheduler {
    return this.#engine.requests.followUps
  }

  get results(): ResultCalls {
    return this.#engine.requests.services.results
  }

  diverts(run: LiveRun, event: AttemptEvent, fence?: number): boolean {
    return this.#engine.mesh?.strictRuns.handover.diverts(run, event, fence) === true
  }

  hasPassedOn({ record }: LiveRun): boolean {
    const { mesh } = this.#engine
    return mesh?.membership.isWithdrawn === true && !mesh.ranges.owners.owns(record.range)
  }

  askOwner<M extends WorkflowMethod>(request: CallRequest<M> & TaskRequest): Promise<CallResponses[M]> {
    this.#engine.turns.requestTurnEnd()
    return this.#engine.requests.internalCalls.ask<M>(request)
  }

  async runsAtReplicas(taskId: string): Promise<RunsAtReplicas> {
    const { answers = [], isWhole = true } = (await this.#engine.mesh?.others.known(taskId)) ?? {}
    return { runs: answers.flatMap(({ runs }) => runs), isWhole }
  }

  warn(line: string): void {
    this.#engine.ports.log?.(line)
  }

  /** The running attempts of this engine's own tasks. */
  readonly running = (): LiveRun[] => this.dispatcher.workers.runningRuns().filter(run => !run.isForwarded)

  /** Names the attempts of this engine's tasks that have no connection to a worker. */
  orphanedAttempts(): string[] {
    const { takeover, dispatcher } = this
    const disconnected = this.running().filter(
      ({ handle }) => dispatcher.workers.holderOf(handle)?.isOpen === false,
    )
    return [...takeover.watchedAttempts(), ...disconnected.map(run => takeover.attemptNameOf(run))]
  }

  /** Applies the stored freeze, queue controls and handler defaults. Call this before any run can start. */
  async loadDispatchState(): Promise<void> {
    const [freeze, controls, defaults, hasCalendars, heartbeat] =
      await this.lifecycle.context.store.shared.getMany([
        FREEZE_KEY,
        QUEUE_CONTROLS_KEY,
        HANDLER_DEFAULTS_KEY,
        HAS_CALENDARS_KEY,
        HEARTBEAT_KEY,
      ])
    this.downtime.start(heartbeat)
    this.calendars.load(hasCalendars)
    this.freeze.start(freeze)
    this.queueControls.start(controls)
    for (const [queue, each] of this.#storedDefaults.start(defaults))
      this.dispatcher.defaults.declare(queue, each)
  }

  stop(): void {
    this.queueControls.stop()
    this.#storedDefaults.stop()
    this.downtime.stop()
    this.calendars.stop()
    this.recordTimers.stop()
    this.lifecycle.stop()
    this.dispatcher.stop()
    this.recovery.stop()
    this.limits.stop()
    this.followUpBackpressure.stop()
    this.forwardedRuns.stop()
  }

  #createFreeze({ store, failed, requestTurnEnd }: EngineContext): Freeze {
    return new Freeze({
      startupFreeze: this.#engine.options.startupFreeze,
      clock: this.#engine.clock.uncorrected,
      failed,
      store: () => store.shared,
      mesh: () => this.#engine.mesh,
      changed: isFrozen => {
        this.dispatcher.freeze(isFrozen)
        requestTurnEnd()
      },
      work: () => {
        const { dispatcher } = this
        // A freeze does not wait for bulk operations.
        const own = this.running().filter(({ name }) => !isBulkHandler(name))
        const localBulkRuns = dispatcher.workers
          .runningRuns()
          .filter(
            ({ name, handle }) =>
              isBulkHandler(name) && dispatcher.workers.holderOf(handle)?.isRemote === false,
          )
        return {
          // Report at least one running attempt while a client may still be running attempts from a failed engine.
          atWorkers: Math.max(
            dispatcher.workers.localAttemptCount - localBulkRuns.length,
            Number(dispatcher.reconciler.mayHaveAnyUntrackedAttempts),
          ),
          handedOut: dispatcher.counts().running - (dispatcher.workers.runningRuns().length - own.length),
          runs: own.slice(0, RUN_IDS_LISTED_MAX).map(run => this.lifecycle.runId(run)),
        }
      },
    })
  }

  #createQueueControls({ clock, store, failed, requestTurnEnd }: EngineContext): QueueControls {
    const { limits, dispatcher } = this
    return new QueueControls({
      clock,
      failed,
      store: () => store.shared,
      mesh: () => this.#engine.mesh,
      latestAbsenceAt: () => this.#engine.mesh?.ranges.absences.latestAt() ?? Number.NEGATIVE_INFINITY,
      endAutomaticPauses: (handler, tenant) => limits.pauses.resume(handler, tenant),
      apply: (controls, now) => {
        const { begun, ended } = limits.queuePauses.update(controls, now)
        for (const pause of begun) moveToBacklog(this, pause)
        if (begun.length + ended.length > 0) this.forwardedRuns.pausesChanged()
        for (const { name, tenant } of ended) dispatcher.unthrottle(name, tenant ?? undefined)
        if (limits.overrideConcurrency(controls, now)) dispatcher.countRunningAttempts()
        if (this.#engine.state !== 'new') requestTurnEnd()
      },
    })
  }

  #createTimers({ clock, events }: EngineContext): RecordTimers<LiveRun> {
    const { options, turns, storage } = this.#engine
    return new RecordTimers<LiveRun>({ clock }, options.timers, {
      weigh: this.#weigh,
      hasLimits: handler => this.limits.table.has(handler),
      due: (record, now) => {
        turns.setNow(now)
        this.lifecycle.settle(record)
        this.recordCache.evictIfBlocked(record)
      },
      onWakeEnd: now => {
        this.freeze.refresh()
        this.queueControls.refresh(now)
        this.recordCache.drainBacklog()
        this.recordCache.advance(now)
        storage.housekeep(now)
        this.#engine.requests.services.queueCounter.sampleRates()
      },
      clockJumped: byMs => {
        events.record({ type: 'clock-jump', byMs })
        if (byMs < 0) this.clockRewind.check()
      },
    })
  }

  #createRecordCache(context: EngineContext): RecordCache {
    const { dueLoader, backlogMax, mesh } = this.#engine.options
    const { overdueMs } = mesh.tasks.replication
    const options = { dueLoader, backlogMax, overdueMs }
    return new RecordCache(options, {
      ...context,
      lifecycle: this.lifecycle,
      recordTimers: this.recordTimers,
      weigh: this.#weigh,
      staged: record => {
        this.#engine.mesh?.strictRuns.staged(record)
        this.#engine.mesh?.ranges.proposals?.noticeStaged(record.range)
      },
    })
  }

  #createDowntime(context: EngineContext): Downtime {
    const { recordCache } = this
    const isPeer = ({ store, state }: ViewMember): boolean =>
      state !== 'gone' && store !== context.store.identity.meta.store
    return new Downtime({
      ...context,
      hasWaitingRuns: () =>
        this.dispatcher.counts().queued + recordCache.waiting + recordCache.blockedRuns > 0,
      peers: () => this.#engine.mesh?.membership.view.stores.filter(isPeer) ?? [],
      isConnected: store => this.#engine.mesh?.ranges.transport.isConnected(store) === true,
    })
  }

  #createRecovery(context: EngineContext): Recovery {
    return new Recovery({
      ...context,
      lifecycle: this.lifecycle,
      peers: () => this.#engine.mesh && recoveryPeers(this.#engine.mesh),
      workerOf: run => this.dispatcher.workers.holderOf(run.handle),
      ownedBy: store => this.#engine.mesh?.ranges.replication?.ownedBy(store) ?? [],
    })
  }

  #createLimits(context: EngineContext): Limits {
    return new Limits({
      ...context,
      mesh: () => this.#engine.mesh?.forLimits,
      usageStore: this.#engine.ports.store.durable ? new UsageStore(context) : undefined,
      allowancesMax: this.#engine.options.backlogMax * ALLOWANCES_PER_LANE,
      boot: () => context.store.identity.meta.boot,
      ready: (handler, tenant) => this.dispatcher.unthrottle(handler, tenant === '' ? undefined : tenant),
      watchOverrides: listener => this.#engine.requests.settings.watch('limits', listener),
      hasUncountedCalls: limit => this.dispatcher.reconciler.mayHaveUntrackedPermits(limit),
      isUncounted: handler => this.dispatcher.reconciler.mayHaveUntrackedAttempts(handler),
    })
  }

  #createForwardedRuns(context: EngineContext): ForwardedRuns {
    return new ForwardedRuns(this.#engine.options.forwardedRuns, {
      ...context,
      dispatcher: () => this.dispatcher,
      node: () => this.#engine.ports.network?.self ?? '',
      askOwner: (request, then) => {
        context.requestTurnEnd()
        // The engine's clock runs no callback after the engine has stopped.
        const respond = (response: unknown): void => context.clock.defer(() => then(response))
        this.#engine.requests.internalCalls.ask(request).then(respond, () => respond(undefined))
      },
      worker: () => {
        const { store, boot } = context.store.identity.meta
        return this.dispatcher.workers.localWorker ?? `${store}/${boot}`
      },
    })
  }

  releaseReservedIds(): void {
    this.#engine.requests.inbox?.plainTasks.reservedIds.release()
  }

  get isInboxBehind(): boolean {
    return this.#engine.requests.inbox?.plainTasks.passes.isBehind === true
  }

  #createDispatcher({
    clock,
    store,
    failed,
    ownership,
    requestTurnEnd,
  }: EngineContext): Dispatcher<LiveRun | ForwardedRun> {
    const { lifecycle, recovery, forwardedRuns, limits } = this
    const { storage, ports } = this.#engine
    const { lease, inbox } = ports
    const mayStart = (): boolean =>
      storage.isLeasedAndReachable && this.#engine.requests.inbox?.deferredCalls.blocksRuns !== true
    if (lease !== undefined) lease.onCurrentAgain = requestTurnEnd
    return new Dispatcher<LiveRun | ForwardedRun>({ clock }, this.#engine.options.dispatcher, {
      own: lifecycle.attempts,
      forwarded: forwardedRuns,
      // A run must pass these checks (gates) before it goes to a worker. The last two write the run's start to the
      // journal, so the dispatcher consults them only after the limits have admitted the run.
      gates: [lifecycle.creationGate, lifecycle.startRules, recovery, lifecycle.claimGate],
      forwardedGates: [new OwnerCheck(clock)],
      limits,
      mayStart: (lease ?? inbox) && mayStart,
      mayHaveRunOn: (node, run) => !run.isForwarded && ownership().awaitsChangesOf(node, run.record.range),
      isHeldBack: queue =>
        storage.isFlushOverdue || this.followUpBackpressure.holds(queue) || lifecycle.majority.holds(queue),
      weigh: this.#weigh,
      recoveryHost: {
        nameOf: (run: LiveRun) => this.takeover.attemptNameOf(run),
        hasPassedOn: (run: LiveRun) => this.hasPassedOn(run),
        onAttemptsReported: () => this.takeover.restartLost(),
        forwardAttemptList: (question, attempts) => forwardedRuns.forwardAttemptList(question, attempts),
        onRegistrationsChanged: registrations => {
          // This node's own attempts end with its process, so its next engine must not wait for them.
          const others = registrations.filter(
            ({ node }) => node === undefined || node !== this.#engine.ports.network?.self,
          )
          this.registrationsWritten = writeRegistrations(store.shared, others).catch(
            error => isTransientStoreError(error) || failed(error),
          )
        },
      },
      defaultsChanged: name => this.#storedDefaults.set(name, this.dispatcher.defaults.of(name)),
      unthrottled: (handler, tenant) => this.recordCache.backlog.unthrottle(handler, tenant),
      handlerChanged: name => lifecycle.steps.held.handlerChanged(name),
      onRejected: (run: LiveRun) => recovery.onRejected(run),
    })
  }

  #createTakeover(context: EngineContext): Takeover {
    return new Takeover({
      ...context,
      lifecycle: this.lifecycle,
      dispatcher: this.dispatcher,
      reconciler: this.dispatcher.reconciler,
      recordCache: this.recordCache,
      possibleStarts: this.recovery.possibleStarts,
      running: this.running,
      handover: () => this.#engine.mesh?.strictRuns.handover,
      endedElsewhere: (record, run) => this.results.endedElsewhere(record, run),
      forgotten: (record, run) => this.results.forgotten(record, run),
    })
  }
}
