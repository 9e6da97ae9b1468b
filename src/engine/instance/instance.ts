/**
 * One process on a shared database. Its application thread and its handlers' workers each reach an engine through a
 * gateway client, so they do not notice whether that engine runs in this process. docs/internals/instances.md has the invariants.
 */

import { CarillonError, invariant, SHUTTING_DOWN_TEXT } from '../../errors.ts'
import { sleep, waitUntil } from '../../lib/time/try-again.ts'
import type { CallRequest, CallResponses } from '../../model/wire/calls.ts'
import type { EngineEvent } from '../../model/wire/engine-event.ts'
import { wireError } from '../../model/wire/frame.ts'
import type { InstanceState } from '../../model/wire/instances.ts'
import { VERSION } from '../../package-version.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { InboxTable } from '../../ports/inbox.ts'
import type { Network } from '../../ports/network.ts'
import type { Random } from '../../ports/random.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import {
  type Gateway,
  GatewayClient,
  type GatewayClientHost,
  type GatewayClientOptions,
} from '../client/gateway-client.ts'
import type { AttachOptions, Engine } from '../engine.ts'
import { CostQueries } from '../limits/cost-queries.ts'
import { ownershipModeOf } from '../mesh/ownership-mode.ts'
import type { SessionKind } from '../mesh/peers/channels.ts'
import { type Metric, standbyMetrics } from '../node-metrics.ts'
import type { SessionOptions } from '../requests/session.ts'
import { Candidacy } from './candidacy.ts'
import { InstanceDrain } from './drain.ts'
import { ForwardedSessions } from './forwarded-sessions.ts'
import { InboxWriter } from './inbox-writer.ts'
import { localChannels } from './local-channel.ts'
import { ownStatus } from './own-status.ts'
import { HEARTBEAT_MS, InstancePeers } from './peers.ts'
import type { HostedScheduler, ProcessProbe, SchedulerLauncher, SlotDirectory, SlotSurvey } from './ports.ts'
import { Roster } from './roster.ts'
import { chooseSuccessor, type GracePeriod, handOver } from './succession.ts'
import { WorkerWatch } from './worker-watch.ts'

export interface InstancePorts {
  readonly clock: Clock
  readonly random: Random
  /** Connects the instances. The engines of a mesh have a network of their own. */
  readonly network: Network
  readonly slots: SlotDirectory
  readonly probe: ProcessProbe
  /** Undefined for a client. */
  readonly launcher: SchedulerLauncher | undefined
  readonly inbox: InboxTable
  /** Rejects with STORE_FULL if the database's free space is below the reserve. */
  readonly checkSpace?: (() => Promise<void>) | undefined
  /** Returns an error if the database's nodes cannot serve this instance, for example because it lacks their key. */
  readonly incompatibility?: () => CarillonError | undefined
  readonly log: (line: string) => void
  /** The `defer` option. */
  readonly defers?: boolean | undefined
}

const CLIENT_OPTIONS: GatewayClientOptions = {
  // A takeover can need the lease's expiry and an engine's startup on a throttled machine.
  callDeadlineMs: 30_000,
  // The application thread has lower limits.
  unansweredMax: 1_000_000,
  unansweredBytesMax: 200 * 1024 * 1024,
  farewellMs: 3000,
  resendMsMax: 60_000,
  keepsPermits: true,
}
const SESSION_OPTIONS: Readonly<Record<SessionKind, SessionOptions>> = {
  instance: { isInstance: true },
  worker: { onlyWorks: true },
  client: { remote: true },
  node: { remote: true },
}
/** How long a closing instance waits for its workers' last messages, and for an engine that is starting. */
const SETTLE_MS = 5000

/**
 * - `starting`: the instance has neither reached a scheduler nor become one.
 * - `running`: the instance serves its application.
 * - `closing`: the application has called `close()`, and its handlers are finishing.
 * - `releasing`: the handlers have ended. An engine in this process still serves the other instances.
 * - `handing-over`: that engine accepts no more sessions, and keeps a successor that is prepared.
 */
type Phase = 'starting' | 'running' | 'closing' | 'releasing' | 'handing-over' | 'stopped'

const PHASE_TRANSITIONS: Readonly<Record<Phase, readonly Phase[]>> = {
  // A client can close before it has found a scheduler.
  starting: ['running', 'closing', 'stopped'],
  running: ['closing', 'stopped'],
  closing: ['releasing', 'stopped'],
  releasing: ['handing-over', 'stopped'],
  'handing-over': ['stopped'],
  stopped: [],
}

export class Instance {
  /** Resolves when the instance has stopped for any reason. */
  readonly stopped: Promise<void>
  /** Resolves when the instance begins to close, or fails. */
  readonly closing: Promise<void>
  readonly peers: InstancePeers
  readonly forwardedSessions = new ForwardedSessions(() => this.#openGateway('client')?.channel)
  readonly #ports: InstancePorts
  readonly #name: string
  readonly #startedAt: number
  readonly #candidacy: Candidacy | undefined
  readonly #roster: Roster
  readonly #inbox: InboxWriter
  readonly #drain: InstanceDrain
  readonly #workerWatch: WorkerWatch
  readonly #appClient: GatewayClient
  readonly #workerClients = new Set<GatewayClient>()
  readonly #costQueries = new CostQueries()
  readonly #started = Promise.withResolvers<void>()
  readonly #closeBegan = Promise.withResolvers<void>()
  readonly #ended = Promise.withResolvers<void>()
  #survey: SlotSurvey = { holders: [], replaced: [], hasVacancy: false, isSteady: false, outage: undefined }
  #hasLoggedMessagingFailure = false
  /** The latest database outage that this instance has seen, in epoch ms. */
  #lastOutage: Engine['outageBeforeStart']
  #workerCount = 0
  #successor: string | undefined
  #isSuccessor = false
  #phase: Phase = 'starting'
  #grace: GracePeriod = { from: 0, until: 0 }
  #heartbeatTimer: Timer | undefined

  constructor(ports: InstancePorts, name: string, callDeadlineMs = CLIENT_OPTIONS.callDeadlineMs) {
    this.#ports = ports
    this.#name = name
    this.#startedAt = ports.clock.now()
    this.closing = this.#closeBegan.promise
    this.stopped = this.#ended.promise
    this.#started.promise.catch(() => undefined)
    this.peers = new InstancePeers(ports, {
      opened: (kind, channel, contact) => this.#accept(kind, channel, { contact }),
      recovered: () => this.engine?.turns.requestTurnEnd(),
      changed: () => this.#update(),
      disconnected: ({ role }) => {
        if (role !== 'client' && this.#appClient.session === undefined) ports.slots.refresh()
      },
    })
    this.#roster = new Roster(ports.clock, ports.network.self, this.peers)
    this.#workerWatch = new WorkerWatch(ports, this.peers)
    this.#drain = new InstanceDrain(ports.clock, {
      engine: () => this.engine,
      hasSuccessor: () => this.#successor !== undefined,
      clients: () => (this.isStopped ? [] : this.#clients),
      drained: () => this.emit({ type: 'drained' }),
    })
    this.#candidacy =
      ports.launcher &&
      new Candidacy(ports, ports.launcher, {
        isStarting: () => this.#phase === 'starting',
        launched: scheduler => this.#onLaunched(scheduler),
        changed: () => this.#update(),
        failed: error => this.fail(error),
        log: ports.log,
      })
    this.#inbox = new InboxWriter(
      ports.clock,
      { table: ports.inbox, log: ports.log },
      {
        checkSpace: async () => ports.checkSpace?.(),
        session: () => this.#appClient.session,
        isAlone: () => ports.launcher === undefined && this.#survey.holders.length === 0,
        isCompatible: () => this.#incompatibility === undefined,
        isDeferralConfirmed: () =>
          this.#survey.holders.every(id => this.peers.states.get(id)?.usesDeferredCalls === true),
        changed: () => this.#update(),
        defers: ports.defers === true,
        random: ports.random,
      },
    )
    const clientOptions = { ...CLIENT_OPTIONS, callDeadlineMs }
    this.#appClient = new GatewayClient(ports.clock, clientOptions, {
      ...this.#clientHost(ports.launcher === undefined ? 'client' : 'instance'),
      inbox: this.#inbox,
      connected: () => ports.clock.defer(() => this.#update()),
      ...(ports.launcher && {
        ownStatus: status => ownStatus(status, this.#roster.self, this.state, this.#drain.runningCount),
      }),
      closing: graceMs => this.#beginClose(graceMs),
      closed: () => this.#finishClose(),
      stopped: () => this.#stop(),
    })
  }

  /** A node's startup ends when it has reached a scheduler or has become one. A client does not wait. */
  async start(): Promise<void> {
    const { clock, network, slots } = this.#ports
    const from = clock.monotonic()
    this.peers.announce(this.state)
    await network.start(this.peers.events)
    slots.watch(survey => this.#onSurvey(survey))
    this.#heartbeat()
    if (this.#candidacy === undefined) return
    await this.#started.promise
    this.emit({
      type: 'started',
      replayed: this.engine?.replayedChanges ?? 0,
      startMs: clock.monotonic() - from,
      durable: true,
    })
  }

  /** Connects the application thread. */
  attach(channel: WorkerChannel): void {
    this.#appClient.attach(channel)
  }

  /** Connects a handler's thread or process, or an HTTP worker. */
  attachWorker(channel: WorkerChannel): void {
    const stopped = (): void => {
      this.#workerClients.delete(client)
      this.#appClient.flush()
    }
    const client = new GatewayClient(
      this.#ports.clock,
      CLIENT_OPTIONS,
      { ...this.#clientHost('worker'), stopped },
      `#${++this.#workerCount}`,
    )
    this.#workerClients.add(client)
    if (this.#drain.isRequested) client.refuseRuns()
    client.chooseGateway()
    client.attachWorker(channel)
    if (this.#isClosing) client.close(0)
  }

  /** Sends an event to the application thread. */
  emit(event: EngineEvent): void {
    this.#appClient.emit(event)
  }

  /** Stops the instance after a permanent failure. */
  fail(error: CarillonError): void {
    this.#started.reject(error)
    this.emit({ type: 'stopped', error: wireError(error) })
    this.#appClient.stop()
  }

  /** The engine in this process, if one is running. */
  get engine(): Engine | undefined {
    const engine = this.#candidacy?.scheduler?.engine
    return engine?.state === 'stopped' ? undefined : engine
  }

  get isStopped(): boolean {
    return this.#phase === 'stopped'
  }

  get state(): InstanceState {
    const { engine } = this
    const idleRole = this.#candidacy === undefined ? 'client' : 'standby'
    const membership = engine?.mesh?.membership
    return {
      name: this.#name,
      version: VERSION,
      startedAt: this.#startedAt,
      role: this.#candidacy?.scheduler === undefined ? idleRole : this.#isServing ? 'scheduler' : 'leaving',
      isClosing: this.#isClosing,
      addresses: this.#ports.launcher?.addresses,
      ownership: membership?.isAdmitted === true ? ownershipModeOf(membership.view.ranges) : undefined,
      isIneligible: this.#drain.isRequested || this.#candidacy?.cannotLoad === true,
      isPrepared: this.#candidacy?.isPrepared === true,
      successor: this.#successor,
      gateway: this.#appClient.gateway,
      standbyCount: this.#roster.standbyCount,
      isLoading: engine?.isLoading,
      notReadyReason: this.#isServing ? engine?.notReadyReason : undefined,
      hasReplicas: membership?.isAdmitted === true && membership.view.isKeptOnce !== true,
      readsDeferredCalls: true,
      usesDeferredCalls: this.#ports.defers === true || engine?.requests.inbox?.deferredCalls.isInUse,
    }
  }

  /** Why the readiness probe fails. A handover does not count, because calls only wait for it. */
  get notReadyReason(): string | undefined {
    if (this.#phase === 'starting' && this.#candidacy !== undefined) return 'the node is starting'
    if (this.#isClosing) return SHUTTING_DOWN_TEXT
    if (this.#isServing) return this.engine?.notReadyReason
    const failure = this.#appClient.gateway === undefined ? this.#candidacy?.failure : undefined
    return (this.#survey.outage ?? failure)?.message ?? this.#gatewayNotReadyReason
  }

  get #gatewayNotReadyReason(): string | undefined {
    return this.peers.states.get(this.#appClient.gateway ?? '')?.notReadyReason
  }

  metrics(): readonly Metric[] {
    return this.engine?.metrics() ?? standbyMetrics(this.notReadyReason === undefined, this.#startedAt)
  }

  get #incompatibility(): CarillonError | undefined {
    return this.#ports.incompatibility?.() ?? this.peers.versionError
  }

  get #isServing(): boolean {
    const { engine } = this
    return engine !== undefined && !engine.isLeaving && this.#phase !== 'handing-over'
  }

  get #isClosing(): boolean {
    return this.#phase !== 'starting' && this.#phase !== 'running'
  }

  /** Whether the application may still have calls or outcomes to send. */
  get #needsScheduler(): boolean {
    return !this.#isClosing || this.#phase === 'closing'
  }

  #enter(phase: Phase): void {
    invariant(
      PHASE_TRANSITIONS[this.#phase].includes(phase),
      `an instance went from "${this.#phase}" to "${phase}"`,
    )
    this.#phase = phase
  }

  get #clients(): GatewayClient[] {
    return [this.#appClient, ...this.#workerClients]
  }

  // --- Roles

  #onSurvey(survey: SlotSurvey): void {
    const now = this.#ports.clock.now()
    if (this.#survey.outage !== undefined)
      this.#lastOutage = { from: this.#lastOutage?.from ?? now, until: now }
    else if (survey.outage !== undefined) this.#lastOutage = { from: now, until: now }
    this.#survey = survey
    // A stalled engine may wake after its successor has started. Its runs must not be accepted.
    for (const id of survey.replaced) this.peers.dropReplaced(id)
    if (this.engine !== undefined) this.#workerWatch.check(this.engine, survey.isSteady)
    if (this.#phase === 'starting' && survey.outage !== undefined && this.#candidacy !== undefined)
      return this.fail(survey.outage)
    this.#update()
  }

  /** Brings the connections, the sessions and this instance's role in line with what it knows. */
  #update(): void {
    if (this.isStopped) return
    const { slots } = this.#ports
    const { versionError } = this.peers
    if (this.#phase === 'starting' && versionError !== undefined) return this.fail(versionError)
    const states = [...this.peers.states.values()]
    if (states.some(({ hasReplicas }) => hasReplicas === true)) slots.allowAnySlot()
    if (this.#ports.defers === true || states.some(({ usesDeferredCalls }) => usesDeferredCalls === true))
      this.engine?.requests.inbox?.deferredCalls.use()
    this.#updateCandidacy(states)
    this.peers.dial(this.#isServing || !this.#needsScheduler ? [] : this.#survey.holders)
    this.peers.announce(this.state)
    for (const client of this.#clients) this.#updateClient(client)
    this.#roster.update(this.#isServing ? this.engine : undefined)
    this.forwardedSessions.connectWaiting()
    const isLaunching = this.#candidacy?.launching !== undefined
    const isWaiting = this.#appClient.session === undefined && !isLaunching && this.#needsScheduler
    slots.setPace(isWaiting ? 'urgent' : this.#isSuccessor ? 'successor' : 'normal')
    if (
      this.#phase === 'starting' &&
      this.#appClient.gateway !== undefined &&
      !isLaunching &&
      this.engine?.hasStarted !== false &&
      (this.#isServing || !this.#survey.hasVacancy)
    ) {
      this.#enter('running')
      this.#started.resolve()
    }
  }

  #updateCandidacy(states: readonly InstanceState[]): void {
    const candidacy = this.#candidacy
    if (candidacy === undefined) return
    const isClosing = this.#isClosing
    if (this.#phase !== 'handing-over' || this.peers.states.get(this.#successor ?? '')?.isPrepared !== true)
      this.#successor =
        this.engine && chooseSuccessor(this.peers.states, isClosing ? undefined : this.#successor)
    invariant(this.#successor !== this.#ports.network.self, 'a scheduler chose itself as its successor')
    // The choice outlives the scheduler that made it.
    if (states.some(({ role }) => role === 'scheduler' || role === 'leaving'))
      this.#isSuccessor = states.some(({ successor }) => successor === this.#ports.network.self)
    if (this.#isSuccessor && !isClosing) candidacy.prepare()
    // A closing or draining instance starts an engine only to store the results of its last runs and calls.
    const isLeaving = isClosing || this.#drain.isRequested
    const needsEngine =
      this.#appClient.session === undefined && (!this.#drain.isRequested || this.#drain.runningCount > 0)
    const isWilling = this.#needsScheduler && (!isLeaving || needsEngine)
    candidacy.consider(
      this.#survey.hasVacancy && isWilling,
      this.#phase === 'starting' || (this.#isSuccessor && !isClosing),
    )
  }

  #updateClient(client: GatewayClient): void {
    const node = client.session?.node
    const outage = this.#outage
    if (outage !== undefined) client.rejectPending(outage)
    if (node === undefined) client.chooseGateway()
    else if (this.#hasBetterGateway(node)) client.switchGateway()
    if (client === this.#appClient) this.#inbox.update()
    client.useInbox()
    client.flush()
  }

  #hasBetterGateway(node: string): boolean {
    const isHosted = node === this.#ports.network.self
    if (this.#isServing) return !isHosted
    const isLeaving = isHosted ? !this.#drain.isRequested : this.peers.states.get(node)?.role !== 'scheduler'
    return isLeaving && this.peers.schedulers.length > 0
  }

  #onLaunched({ engine }: HostedScheduler): void {
    invariant(
      this.#phase !== 'handing-over',
      'an instance started an engine after it had handed over its slot',
    )
    this.#isSuccessor = false
    if (this.isStopped) return void engine.stop(0)
    this.#roster.attach(engine, this.#startedAt)
    engine.outageBeforeStart = this.#lastOutage
    engine.stopped.catch(() => this.#drain.engineEnded())
    this.#workerWatch.check(engine, this.#survey.isSteady)
    engine.events.subscribe({
      read: ({ type }) => {
        if (type === 'view' || type === 'started' || type === 'stopped')
          this.#ports.clock.defer(() => this.#update())
        else if (type === 'drained' && this.#drain.isRequested) this.emit({ type })
        else if (type === 'drained') void engine.stop(0)
      },
    })
  }

  #heartbeat(): void {
    if (this.isStopped) return
    const { clock } = this.#ports
    if (this.#survey.outage === undefined) this.peers.heartbeat(this.#survey.isSteady, this.#successor)
    for (const client of this.#clients) client.checkDetachedAttempts(clock.monotonic())
    const failure = this.#survey.isSteady ? this.#messagingFailure : undefined
    if (failure !== undefined && !this.#hasLoggedMessagingFailure) this.#ports.log(failure)
    this.#hasLoggedMessagingFailure = failure !== undefined
    this.#heartbeatTimer = clock.setTimer(HEARTBEAT_MS, () => this.#heartbeat())
    this.#update()
  }

  // --- Sessions

  #clientHost(kind: SessionKind): Omit<GatewayClientHost, 'stopped'> {
    return {
      open: () => this.#openGateway(kind),
      processIdentity: () => this.#ports.probe.self,
      isHandingOver: node => this.peers.isHandingOver(node),
      isEngineLoading: () => [this.engine, ...this.peers.states.values()].some(each => each?.isLoading),
      greet: session =>
        session.sendInternalCall(
          { method: 'forget', call: 0, sessionAt: Math.floor(this.#ports.clock.now()) },
          undefined,
        ),
      failed: node => this.peers.sessionFailed(node),
      hasOther: node => this.#hasBetterGateway(node),
      unavailableError: waitedMs => this.#incompatibility ?? this.#unavailableError(waitedMs),
      outage: () => this.#outage,
      isDatabaseDown: () => this.#survey.outage !== undefined,
      clientCount: () => 1 + this.#workerClients.size,
      answer: request => (kind === 'client' ? undefined : this.#answer(request)),
    }
  }

  #openGateway(kind: SessionKind): Gateway | undefined {
    const { clock, random, network } = this.#ports
    if (this.#isServing) {
      if (this.peers.hasJustFailed(network.self)) return undefined
      const [channel, engineEnd] = localChannels(clock)
      this.#accept(kind, engineEnd, { isHosted: true })
      return { node: network.self, channel, isHosted: true }
    }
    const { schedulers } = this.peers
    const node = schedulers[Math.floor(random.float() * schedulers.length)]
    if (node === undefined) return undefined
    const channel = this.peers.open(node, kind)
    return channel && { node, channel, stallEndedAt: () => this.peers.stallEndedAt(node) }
  }

  #accept(
    kind: SessionKind,
    channel: WorkerChannel,
    origin: Pick<AttachOptions, 'contact' | 'isHosted'>,
  ): void {
    if (this.#isServing || this.#acceptsRedirected)
      this.engine?.attach(channel, {
        ...SESSION_OPTIONS[kind],
        names: this.engine.mesh?.names,
        keepsPermits: true,
        ...origin,
      })
    else channel.close()
  }

  /** Without a successor, closing schedulers wait for a client's outcomes, even if one has just redirected the client. */
  get #acceptsRedirected(): boolean {
    const { engine } = this
    return (
      this.#successor === undefined && engine?.state === 'leaving' && engine.mesh?.hasFailoverNode === true
    )
  }

  /** An engine in this process reports the outage itself, and answers what it can from memory. */
  get #outage(): CarillonError | undefined {
    return this.engine === undefined ? this.#survey.outage : undefined
  }

  /** Why messages keep failing although the database responds. */
  get #messagingFailure(): string | undefined {
    const error = this.#survey.outage === undefined ? this.#ports.network.databaseOutage?.() : undefined
    return error && `Cannot exchange messages with the other instances. ${error.message}`
  }

  #unavailableError(waitedMs: number): CarillonError {
    const failure = this.#candidacy?.failure
    const why =
      failure === undefined
        ? (this.#messagingFailure ?? 'Check that a node is running on this database.')
        : `This instance cannot become the scheduler: ${failure.message}`
    return new CarillonError(
      'NOT_CONNECTED',
      `No scheduler responded for ${waitedMs} ms. Calls in flight may have taken effect. ${why}`,
    )
  }

  /** Answers the calls that concern this process. */
  #answer(request: CallRequest): Promise<object> | undefined {
    if (request.method === 'cost')
      return this.#costQueries.ask(request.handler, request.payload, request.attempt)
    if (request.method === 'next-cost') return this.#costQueries.next(request.answer)
    if (request.method === 'ready' && request.waitMs === 0) return this.#checkHealth()
    if (request.method === 'ready' && this.#outage !== undefined) {
      const response = { ready: false, missing: this.#outage.message, isShutOut: false }
      return sleep(this.#ports.clock, request.waitMs).then(() => response)
    }
    return request.method === 'drain' ? this.#drain.request() : undefined
  }

  /** A standby's health check does not wait for a handover. Only a scheduler that has reported a problem is asked. */
  #checkHealth(): Promise<CallResponses['ready']> | undefined {
    const asksEngine = this.engine !== undefined || this.#gatewayNotReadyReason !== undefined
    if (asksEngine && !this.#isClosing) return undefined
    const missing = this.notReadyReason ?? null
    return Promise.resolve({ ready: missing === null, missing, isShutOut: false })
  }

  // --- Shutdown

  /** Returns a function that tells whether the handlers' workers have finished. They need the application thread until then. */
  #beginClose(graceMs: number): () => boolean {
    const { clock } = this.#ports
    const from = clock.monotonic()
    this.#enter('closing')
    this.#closeBegan.resolve()
    this.#grace = { from, until: from + graceMs }
    for (const client of this.#workerClients) client.close(graceMs)
    clock.defer(() => this.#update())
    return () => this.#workerClients.size === 0
  }

  #finishClose(): Promise<void> {
    this.#enter('releasing')
    return this.#releaseSlot().then(() => this.emit({ type: 'stopped', error: null }))
  }

  async #releaseSlot(): Promise<void> {
    const { clock } = this.#ports
    const isSettled = (): boolean =>
      this.#workerClients.size === 0 && this.#candidacy?.launching === undefined
    await waitUntil(clock, isSettled, { pauseMs: 20, forMs: SETTLE_MS })
    const scheduler = this.#candidacy?.scheduler
    if (scheduler === undefined) return
    const { states } = this.peers
    const leave = (): void => {
      if (this.isStopped) return
      this.#enter('handing-over')
      this.#update()
    }
    const grace = this.#grace
    // A drained node closes without a grace period, because its runs have ended. The handover still needs time.
    const until = grace.until + (this.#drain.isRequested && this.#successor !== undefined ? SETTLE_MS : 0)
    await handOver(
      { clock, scheduler, states, leave, successor: () => states.get(this.#successor ?? '') },
      { ...grace, until },
    )
  }

  #stop(): void {
    this.#enter('stopped')
    this.#closeBegan.resolve()
    this.#heartbeatTimer?.cancel()
    for (const client of this.#workerClients) client.stop()
    this.engine?.failed(new CarillonError('CLOSED', 'The node was closed.'))
    void Promise.allSettled([this.#ports.network.stop(), this.#candidacy?.scheduler?.ended]).then(() =>
      this.#ended.resolve(),
    )
  }
}
