/** Step 3 of the engine's assembly: the parts that answer API calls and publish events, and the parts that make calls themselves. */

import type { CarillonError } from '../../errors.ts'
import { hexOf } from '../../lib/bytes.ts'
import { waitUntil } from '../../lib/time/try-again.ts'
import type { Definition } from '../../model/task/definition.ts'
import type { StatusView } from '../../model/task/views.ts'
import type { Network } from '../../ports/network.ts'
import { MeshEvents } from '../events/mesh-events.ts'
import { InternalCalls } from '../mesh/peers/internal-calls.ts'
import { stillLoadingError } from '../requests/busy-owner.ts'
import { TaskCallSequencer } from '../requests/call-order.ts'
import type { CallServices, CallsParts } from '../requests/call-services.ts'
import { Calls } from '../requests/calls.ts'
import { Settings } from '../requests/controls/settings.ts'
import { InboxGate } from '../requests/inbox/gate.ts'
import { InboxReader } from '../requests/inbox/reader.ts'
import { OutcomeCheck } from '../requests/outcome-check.ts'
import { RejectedRequests } from '../requests/rejected-requests.ts'
import { RequestRouter, Subscribers } from '../requests/request-router.ts'
import { FollowUps } from '../requests/schedule/follow-ups.ts'
import { TaskCreator } from '../requests/schedule/task-creator.ts'
import { TaskUpsert } from '../requests/schedule/upsert.ts'
import { WaitedCalls } from '../requests/schedule/waited-calls.ts'
import { ScheduleCalls } from '../requests/schedule.ts'
import type { SessionHost } from '../requests/session.ts'
import type { EngineContext } from '../runs/context.ts'
import { RemoteStepUpdates } from '../runs/steps/remote-step-updates.ts'
import type { AuditStore } from '../store/audit-store.ts'
import { RequestPacer } from '../store/requests/request-pacer.ts'
import type { EngineBase } from './base.ts'
import { createCallServices } from './call-services.ts'
import type { Execution } from './execution.ts'

interface RequestsHost extends EngineBase {
  readonly state: string
  readonly network: Network | undefined
  readonly execution: Execution
  readonly storage: { readonly audit: AuditStore }
  readonly status: StatusView
  readonly standIns: CallsParts['standIns']
  readonly writeRefusal: CarillonError | undefined
  readonly acknowledgedRefusal: CarillonError | undefined
  readonly shutdown: { closeForClient(graceMs: number): Promise<void> }
}

const LOAD_POLL_MS = 10
/** A task can become due while its call reads the store. */
const DUE_SOON_MS = 10_000

export class Requests {
  readonly subscribers = new Subscribers()
  readonly followUps: FollowUps
  readonly services: CallServices
  readonly calls: Calls
  /** The number of tasks in the calls that are checking a `waiting` limit while the queues are incomplete. */
  #uncountedTasks = 0
  readonly router: RequestRouter
  /** Receives the requests of the sessions. */
  readonly sessionHost: SessionHost
  /** Sends the engine's own calls through the router. */
  readonly internalCalls: InternalCalls
  readonly remoteStepUpdates: RemoteStepUpdates
  /** This node's cache of the shared settings. */
  readonly settings: Settings
  readonly meshEvents: MeshEvents
  readonly inbox: InboxReader | undefined
  readonly #engine: RequestsHost
  readonly #order = new TaskCallSequencer()
  readonly #waitedCalls: WaitedCalls
  readonly #rejectedRequests: RejectedRequests

  constructor(engine: RequestsHost, context: EngineContext) {
    this.#engine = engine
    const { clock, events, random } = context
    events.subscribe(this.subscribers)
    this.#waitedCalls = new WaitedCalls(() => clock.now())
    this.#rejectedRequests = new RejectedRequests({ ...context, waitedCalls: this.#waitedCalls })
    const { lifecycle, recordCache } = engine.execution
    const creator = new TaskCreator({
      ...context,
      lifecycle,
      stampOf: task => recordCache.orderedTasks.stampOf(task),
    })
    const upsert = this.#createUpsert(context, creator)
    this.followUps = new FollowUps({
      ...context,
      lifecycle,
      creator,
      upsert,
      refusal: () => engine.acknowledgedRefusal,
    })
    const pacer = new RequestPacer(context)
    const scheduleCalls = this.#createScheduleCalls(context, creator, upsert, pacer)
    this.inbox = this.#createInboxReader(context)
    const parts = { ...this.#callsParts(context), creator }
    this.services = createCallServices(engine.options.calls, parts, engine.ports.applyChanges)
    this.calls = new Calls(parts, this.services)
    const { calls, subscribers } = this
    this.router = new RequestRouter({
      ...context,
      scheduleCalls,
      pacer,
      waitedCalls: this.#waitedCalls,
      calls,
      subscribers,
      peers: () => engine.mesh,
    })
    const { router, inbox } = this
    const gateParts = { ...context, router, waitedCalls: this.#waitedCalls }
    this.sessionHost =
      inbox === undefined ? router : new InboxGate({ ...gateParts, deferredCalls: inbox.deferredCalls })
    this.internalCalls = new InternalCalls({ random, now: () => clock.now() }, this.router)
    this.remoteStepUpdates = this.#createRemoteStepUpdates(context)
    this.settings = this.#createSettings(context)
    this.meshEvents = this.#createMeshEvents(context)
  }

  /** Called when the engine begins to accept calls. */
  start(): void {
    if (this.inbox === undefined) return
    this.#waitedCalls.start()
    void this.inbox.deferredCalls.passes.read()
  }

  stop(): void {
    this.inbox?.stop()
    this.settings.stop()
    this.services.backups.participant.stop()
    this.services.taskSearches.stop()
    this.meshEvents.stop()
    this.remoteStepUpdates.stop()
  }

  #createInboxReader(context: EngineContext): InboxReader | undefined {
    const engine = this.#engine
    const { inbox } = engine.ports
    if (inbox === undefined) return undefined
    return new InboxReader({
      ...context,
      inbox,
      isRunning: () => engine.state === 'running',
      drop: record => engine.execution.lifecycle.expiry.drop(record),
      schedule: (tasks, mark) => this.router.internalSchedule(tasks, mark),
      cancel: request => {
        context.requestTurnEnd()
        return this.internalCalls.ask<'cancel'>(request)
      },
      audit: changes => this.services.audit.record(changes),
      hasOwner: range => {
        const { mesh, network } = engine
        if (mesh === undefined) return true
        const owner = mesh.ranges.owners.nodeFor(range)
        return owner !== undefined && (owner === network?.self || mesh.versionGate.accepted.has(owner))
      },
    })
  }

  #createUpsert(context: EngineContext, creator: TaskCreator): TaskUpsert {
    const { lifecycle, limits, recordCache } = this.#engine.execution
    // On a standalone node, the call has already waited until the count was known (`#withQueueCounts`).
    const hasReached = (limit: number, name: string, tenant?: string): boolean =>
      recordCache.waitingCounts.hasReached(limit, name, tenant) ??
      (this.#engine.mesh !== undefined && rejectWhileLoading())
    return new TaskUpsert({
      ...context,
      lifecycle,
      creator,
      waitedCalls: this.#waitedCalls,
      queueRefusal: ({ name, tenant }) => limits.rejectionOf(name, tenant, hasReached),
    })
  }

  #createScheduleCalls(
    context: EngineContext,
    creator: TaskCreator,
    upsert: TaskUpsert,
    pacer: RequestPacer,
  ): ScheduleCalls {
    const { lifecycle, limits, recordCache } = this.#engine.execution
    return new ScheduleCalls({
      ...context,
      lifecycle,
      creator,
      upsert,
      pacer,
      hasLimits: handler => limits.table.declared.has(handler),
      waitedCalls: this.#waitedCalls,
      rejectedRequests: this.#rejectedRequests,
      order: this.#order,
      refusal: isAcknowledged =>
        isAcknowledged ? this.#engine.acknowledgedRefusal : this.#engine.writeRefusal,
      hasLoaded: () => !recordCache.hasUnreadTasks,
      withQueueCounts: (tasks, use) => this.#withQueueCounts(tasks, use),
    })
  }

  /** Calls `use` once the `waiting` limits of these tasks can be checked. */
  #withQueueCounts<T>(tasks: readonly Definition[], use: () => T | Promise<T>): T | Promise<T> {
    const { execution, mesh, clock } = this.#engine
    const { recordCache } = execution
    const { declared } = execution.limits.table
    const limited = declared.size === 0 ? [] : tasks.filter(({ name }) => declared.has(name))
    if (limited.length === 0) return use()
    const perTenant = limited.filter(({ name }) => declared.get(name)?.tenant?.waiting !== undefined)
    // In a mesh, the call is rejected and the forwarder retries it.
    if (!recordCache.hasUnreadTasks || mesh !== undefined) return recordCache.withCountsOf(perTenant, use)
    const { waitingCounts } = recordCache
    const isKnown = (limit: number | undefined, name: string, tenant?: string): boolean =>
      limit === undefined || waitingCounts.hasReached(limit, name, tenant, this.#uncountedTasks) !== undefined
    const isCounted = ({ name, tenant = '', at, madeAt }: Definition): boolean => {
      const limits = declared.get(name)
      if (limits === undefined || at > Math.max(clock.now() + DUE_SOON_MS, madeAt)) return true
      return isKnown(limits.all?.waiting, name) && isKnown(limits.tenant?.waiting, name, tenant)
    }
    // Check every task, so that their queues are read together. The reads can stop while writes are blocked.
    const canAnswer = (): boolean =>
      !limited.map(isCounted).includes(false) || this.#engine.writeRefusal !== undefined
    const answer = async (): Promise<T> => {
      this.#uncountedTasks += tasks.length
      try {
        if (!canAnswer()) await waitUntil(clock, canAnswer, { pauseMs: LOAD_POLL_MS })
        return await use()
      } finally {
        this.#uncountedTasks -= tasks.length
      }
    }
    return recordCache.withCountsOf(perTenant, answer)
  }

  #callsParts(context: EngineContext): Omit<CallsParts, 'creator'> {
    const engine = this.#engine
    const { lifecycle, freeze, running, limits, recordCache } = engine.execution
    return {
      ...context,
      lifecycle,
      freeze,
      calendars: engine.execution.calendars,
      running,
      workers: () => engine.execution.dispatcher.workers,
      order: this.#order,
      refusal: () => engine.writeRefusal,
      inbox: this.inbox,
      waitedCalls: this.#waitedCalls,
      rejectedRequests: this.#rejectedRequests,
      status: () => engine.status,
      standIns: engine.standIns,
      auditStore: engine.storage.audit,
      newBackupKey: () => engine.ports.store.newBackupKey?.(),
      close: graceMs => engine.shutdown.closeForClient(graceMs),
      wallNow: () => engine.ports.clock.now(),
      token: ttlMs => engine.ports.makeToken?.(ttlMs, engine.mesh?.membership.meshId),
      mesh: () => engine.mesh,
      addresses: () => [...(engine.mesh?.addresses() ?? []), ...(engine.ports.standbyAddresses?.() ?? [])],
      rearm: record => recordCache.rearm(record),
      before: record => recordCache.orderedTasks.blockedBy(record),
      quarantine: engine.execution.recovery.quarantine,
      outcomeCheck: new OutcomeCheck({
        mesh: () => engine.mesh,
        isReceiving: () =>
          (engine.state === 'running' || engine.state === 'leaving') && recordCache.hasLoaded,
        reconciler: engine.execution.dispatcher.reconciler,
        orphanedAttempts: () => engine.execution.orphanedAttempts(),
      }),
      callPermits: engine.execution.callPermits,
      pauses: limits.pauses,
      queueControls: engine.execution.queueControls,
      queues: engine.execution,
      permits: request => limits.answer(request),
      otherTasks: {
        clock: context.clock,
        task: async id => (await this.internalCalls.ask<'task'>({ method: 'task', id })).task,
        runs: async id => (await this.internalCalls.ask<'runs'>({ method: 'runs', id, limit: 10 })).runs,
      },
      settingChanged: name => this.settings.changed(name),
      watchSetting: (name, hash, waitMs) => this.settings.when(name, hash, waitMs),
      watch: request => this.meshEvents.feed.poll(request),
    }
  }

  #createRemoteStepUpdates({ clock, ownership }: EngineContext): RemoteStepUpdates {
    const { lifecycle, dispatcher, running } = this.#engine.execution
    return new RemoteStepUpdates({
      clock,
      running,
      owns: range => ownership().owns(range),
      runId: run => lifecycle.runId(run),
      fetchUpdate: async (id, known) =>
        (await this.internalCalls.ask<'news'>({ method: 'news', id, known })).news,
      sendUpdate: (run, bytes) => dispatcher.sendStepUpdate(run, bytes),
    })
  }

  #createSettings({ clock }: EngineContext): Settings {
    return new Settings({
      clock,
      fetch: request => this.internalCalls.ask(request),
      repairOwner: (id, joins) => this.internalCalls.change({ method: 'change-setting', id, joins }),
      isShared: () => this.#engine.mesh !== undefined,
      listen: () => this.meshEvents.watchSettings(),
      publishChange: name => this.meshEvents.announceSettingChange(name),
    })
  }

  #createMeshEvents(context: EngineContext): MeshEvents {
    const { network } = this.#engine
    return new MeshEvents({
      ...context,
      topics: network?.topics,
      self: () => {
        const { meta, actor } = context.store.identity
        return { node: network?.self ?? meta.store, start: hexOf(actor.startId) }
      },
      taskOf: id => {
        const record = context.store.peek(id)
        return record === 'absent' ? undefined : record
      },
      settingChanged: name => this.settings.receiveNotification(name),
    })
  }
}

/** The length of a queue is unknown until its tasks are loaded. A call that depends on that length is retried. */
function rejectWhileLoading(): never {
  throw stillLoadingError('call')
}
