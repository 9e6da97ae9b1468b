/**
 * The dispatcher sends due runs to workers that announced their handler, as far as credit, limits and gates allow. It knows nothing about
 * tasks: the host decides what an outcome means.
 *
 * A run is in one place at a time (DueRun.place): queued (handler-queues.ts), at a gate (run-gates.ts), or sent (in-flight-attempts.ts). Workers are
 * chosen round-robin. Remote workers, which are other engines, get only runs that no local worker has room for, and never forwarded runs.
 */

import { InvariantError } from '../../errors.ts'
import type { ByteWriter } from '../../lib/bytes.ts'
import { isFanOutQueue } from '../../model/task/hosts/fan-out.ts'
import { isHostQueue, MACHINE_LABEL_PREFIX } from '../../model/task/hosts/hosts.ts'
import { EQUAL_WEIGHTS, type PayloadWeigher } from '../../model/task/payload-weight.ts'
import { handlerOf, labelIn, processLabelIn } from '../../model/task/policy/policy-text.ts'
import { isBulkHandler, RESERVED_HANDLERS } from '../../model/task/record-kind.ts'
import type { AttemptQuery } from '../../model/wire/attempt-reconciliation.ts'
import { isCommandQueue } from '../../model/wire/command-allowlist.ts'
import { encodeHandOverRequest } from '../../model/wire/steps.ts'
import {
  type AbortReason,
  type OutcomeMessage,
  outcomeWithoutResult,
} from '../../model/wire/worker-protocol.ts'
import type { Clock } from '../../ports/clock.ts'
import { CommandRouter, TOO_MANY_FORBIDDEN_MESSAGE } from './command-router.ts'
import { DefaultPolicies } from './default-policies.ts'
import type { DispatcherHost, DueRun, OwnRunsHost } from './due-run.ts'
import { HandlerQueues } from './handler-queues.ts'
import { InFlightAttempts } from './in-flight-attempts.ts'
import { type DispatchLimits, QueueLimits } from './queue-limits.ts'
import { AttemptReconciler, type ReportedAttempt } from './remote/attempt-reconciler.ts'
import { AttemptRecovery, type RecoveryHost } from './remote/attempt-recovery.ts'
import { type GateLists, RunGates } from './run-gates.ts'
import type { RunQueue } from './run-queue.ts'
import {
  type Attempt,
  type ConnectionHost,
  type HandlerCredit,
  WorkerConnection,
} from './worker-connection.ts'
import { targetsOneHost, Workers } from './workers.ts'

export interface DispatcherOptions {
  /**
   * Maximum weight of queued runs. Callers check `roomFor` before they offer a run. A higher value uses more memory but reads the
   * index less often.
   */
  readonly queueMax: number
  /** Maximum payload bytes in flight per worker. One payload may exceed the limit. */
  readonly inFlightBytesMax: number
}

interface DispatcherParts<R extends DueRun> extends GateLists<R> {
  readonly own: OwnRunsHost<R>
  readonly forwarded: DispatcherHost<R>
  /** The rate and concurrency limits of handlers. A throttled run stays in the queue. */
  readonly limits?: DispatchLimits | undefined
  /** While this returns false, the queued runs wait. */
  readonly mayStart?: (() => boolean) | undefined
  /** While this returns true, the runs of that queue wait. */
  readonly isHeldBack?: ((queue: string) => boolean) | undefined
  /** Returns true while this node may not know yet that the other node has executed the run during a partition. */
  readonly mayHaveRunOn?: ((node: string, run: R) => boolean) | undefined
  readonly weigh?: PayloadWeigher | undefined
  /** Callbacks for attempts that outlive their engine or their connection. */
  readonly recoveryHost?: RecoveryHost<R> | undefined
  /** Called when a worker registers or replaces the named handler, or when one of several workers leaves. */
  handlerChanged?(name: string): void
  /** Called when a limit or a pause no longer stops the handler's tenant. An empty tenant stands for the runs without one. */
  unthrottled?(handler: string, tenant: string): void
  /** Called when the workers declare different defaults for the named handler. */
  defaultsChanged?(name: string): void
  /**
   * Called when a pre-dispatch check (`RunGate`) rejects the run. The run is idle again, and the dispatcher will not
   * retry it.
   */
  onRejected(run: R): void
}

/** The subset of dispatcher methods needed to queue, withdraw and abort runs. */
export type RunDispatcher<R extends DueRun> = Pick<
  Dispatcher<R>,
  | 'defaults'
  | 'roomFor'
  | 'isServing'
  | 'reclaimsPlace'
  | 'hasWorker'
  | 'isTiedToHost'
  | 'isForbidden'
  | 'forbiddenUntil'
  | 'offer'
  | 'withdraw'
  | 'abort'
  | 'sendStepUpdate'
> & {
  readonly queues: Omit<HandlerQueues<DueRun>, 'add' | 'dequeued' | 'withdraw' | 'serve'>
  readonly limits: Omit<QueueLimits<DueRun>, 'admit' | 'declare'>
}

export class Dispatcher<R extends DueRun> implements ConnectionHost<R> {
  readonly #parts: DispatcherParts<R>
  readonly #clock: Clock
  readonly #attempts: InFlightAttempts<R>
  readonly #recovery: AttemptRecovery<R>
  /** Only the dispatcher adds and removes runs. Other parts count them, and attach the tails of the backlog. */
  readonly queues: HandlerQueues<R>
  readonly limits: QueueLimits<R>
  readonly workers: Workers<R>
  readonly defaults = new DefaultPolicies()
  readonly reconciler: AttemptReconciler<R>
  #localWorkersVersion = 0
  #loadVersion = 0
  readonly #gates: RunGates<R>
  readonly #commands: CommandRouter<R>
  #paused = false
  #isFrozen = false
  /** While true, runs go only to other engines. */
  #isLeaving = false
  #isHandingOverWorkflows = false
  /** While true, clients are redirected to other gateways. */
  #isClosing = false

  constructor(ports: { clock: Clock }, options: DispatcherOptions, parts: DispatcherParts<R>) {
    this.#parts = parts
    this.#clock = ports.clock
    this.workers = new Workers<R>(options.inFlightBytesMax)
    this.reconciler = new AttemptReconciler({
      clock: ports.clock,
      mayKeepAttempts: node => this.workers.mayKeepAttempts(node),
      onRegistrationsChanged: registrations => parts.recoveryHost?.onRegistrationsChanged(registrations),
    })
    const { workers, reconciler } = this
    this.limits = new QueueLimits(parts.limits, workers)
    this.queues = new HandlerQueues(options.queueMax, parts.weigh ?? EQUAL_WEIGHTS, workers, parts.own)
    this.#commands = new CommandRouter({
      clock: ports.clock,
      workers,
      queues: this.queues,
      isLeaving: () => this.#isLeaving,
      mayHaveRunOn: (node, run) => parts.mayHaveRunOn?.(node, run) === true,
      creditOfAnyWorker: (run, next) => this.#creditForVersion(run, next),
    })
    this.#attempts = new InFlightAttempts(ports.clock, {
      workers,
      hostOf: run => this.#hostOf(run),
      detach: run => this.#markIdle(run),
    })
    this.#gates = new RunGates(parts, {
      admitted: (credit, run, payloadBytes) => this.#start(credit, run, payloadBytes),
      rejected: run => {
        this.#markIdle(run)
        parts.onRejected(run)
      },
      returned: run => {
        this.#loadVersion++
        this.queues.add(run, true)
      },
      releasePermit: handle => this.#attempts.releasePermit(handle, false),
    })
    this.#recovery = new AttemptRecovery({
      clock: ports.clock,
      workers,
      reconciler,
      attempts: this.#attempts,
      host: parts.recoveryHost,
      onWorkerGone: connection => this.#onWorkerGone(connection),
    })
  }

  /** Adds a worker, which receives runs after its hello message. Pass `node` if the worker is another node's engine. */
  attach(node?: string): WorkerConnection<R> {
    const connection = new WorkerConnection<R>(this, node)
    this.workers.add(connection)
    return connection
  }

  /** How many more runs of a handler, or of one of its tenants, may be offered. */
  roomFor(name: string, tenant?: string): number {
    // A bulk operation must not wait behind the backlog that it is meant to cancel.
    if (isBulkHandler(name)) return 1
    const isStopped =
      this.#isFrozen || this.limits.hasPause(name, null) || this.limits.isTenantPaused(name, tenant)
    return isStopped ? 0 : this.queues.roomFor(name, tenant)
  }

  /** How many more runs of a handler may be accepted from other engines. */
  forwardedRoomFor(name: string): number {
    const isHeldBack = this.#parts.isHeldBack?.(name) === true
    // No event reports the end of a hold, so the next turn must compute the room again.
    if (isHeldBack) this.#loadVersion++
    const isStopped = isHeldBack || this.#isFrozenFor(name) || this.limits.hasPause(name, null)
    return isStopped ? 0 : this.queues.forwardedRoomFor(name)
  }

  /** True if the handler has a worker, and dispatching is neither frozen nor paused. */
  isServing(name: string): boolean {
    return (
      !this.#isFrozenFor(name) &&
      !this.#paused &&
      !this.limits.hasPause(name, null) &&
      this.workers.hasHandler(name)
    )
  }

  /** True if a worker runs this handler, here or at another node. */
  hasWorker(name: string): boolean {
    return this.workers.hasHandler(name)
  }

  isForbidden(run: R): boolean {
    return this.#commands.isForbidden(run)
  }

  forbiddenUntil(run: R): number {
    return this.#commands.forbiddenUntil(run)
  }

  /** Queues a run. The next `flush()` that finds a worker with capacity dispatches it. */
  offer(run: R): void {
    if (run.place !== 'idle')
      throw new InvariantError(
        `a run of handler "${run.name}" was queued while its dispatch state was "${run.place}" (expected "idle")`,
      )
    run.handle = this.#attempts.newHandle()
    this.#loadVersion++
    this.queues.add(run, run === this.#attempts.returned)
    if (this.limits.needsCosts(run)) this.limits.costs.add(run)
  }

  /** True while a worker returns the run unstarted to a queue that is being served. The run then needs no room. */
  reclaimsPlace(run: R): boolean {
    return run === this.#attempts.returned && this.isServing(run.name) && !this.limits.isRunPaused(run)
  }

  /** Removes a run that has not been sent yet. Returns false if the run is neither queued nor at a gate. */
  withdraw(run: R): boolean {
    if (run.place !== 'queued' && run.place !== 'claiming') return false
    const { queue } = run
    // Any worker capacity reserved for the run is released when the gate responds.
    this.#markIdle(run)
    if (queue === undefined) return true
    this.#loadVersion++
    this.queues.withdraw(run, queue)
    if (this.limits.needsCosts(run)) {
      this.limits.costs.remove(run)
      // The tenant's next run may be cheaper.
      this.queues.unthrottle(handlerOf(run.name), run.tenant)
    }
    return true
  }

  /**
   * Ends the attempt of a dispatched run and notifies its worker. A later outcome goes to the host's `lateEnd`. Returns
   * false if the attempt had not been transmitted yet, in which case the worker never receives it.
   */
  abort(run: R, reason: AbortReason): boolean {
    return this.#attempts.abort(run, reason)
  }

  /** Sends a workflow step update to the run's handler, if a worker has the run. */
  sendStepUpdate(run: R, bytes: Uint8Array): void {
    const holder = run.place === 'sent' ? this.workers.holderOf(run.handle) : undefined
    // During shutdown, ask a handler on another node to stop before its next workflow step. That is unnecessary on a
    // client or with a successor, because the shutdown then does not wait for the attempt.
    if (this.#isHandingOverWorkflows && holder?.isRemote === true && !this.#isLeaving) {
      const attempt = holder.attempts.get(run.handle)
      const registration = attempt && holder.registrationOf(attempt)
      if (attempt !== undefined && (registration === undefined || registration.node !== undefined))
        holder.sendStepUpdate(run.handle, encodeHandOverRequest())
    }
    holder?.sendStepUpdate(run.handle, bytes)
  }

  /**
   * Prepares for shutdown by asking running workflows to stop before their next step, so that another engine can
   * continue them. Workers on other nodes receive the request when their current step is committed.
   */
  handOverSteps(): void {
    if (this.#isHandingOverWorkflows) return
    this.#isHandingOverWorkflows = true
    for (const worker of this.workers) worker.handOverSteps()
  }

  /**
   * Resumes dispatching for a tenant that a limit had throttled. An undefined `tenant` means the runs without a tenant.
   */
  unthrottle(name: string, tenant: string | undefined): void {
    this.queues.unthrottle(name, tenant)
    this.#parts.unthrottled?.(name, tenant ?? '')
  }

  /** Dispatches as many runs as workers and gates accept. Called at the end of every turn. */
  flush(): void {
    this.#recovery.flush()
    this.reconciler.flush()
    const mayServe =
      !this.#isFrozen ||
      this.queues.ownWaiting(RESERVED_HANDLERS.bulk) + this.queues.waiting(RESERVED_HANDLERS.bulk) > 0
    if (!this.#paused && mayServe && this.#parts.mayStart?.() !== false) this.queues.serve(this.#dispatchFrom)
    this.limits.costs.flush()
  }

  /** Stops dispatching to local workers. Other engines still receive runs. */
  stopLocalDispatch(): void {
    this.#isLeaving = true
    this.#redirectClients()
  }

  #redirectClients(): void {
    if (this.#isClosing) return
    this.#isClosing = true
    for (const worker of this.workers) if (worker.isClient) worker.announceShutdown()
  }

  /** Stops sending runs to these nodes, and stops waiting for their attempts. */
  setUnreachable(nodes: readonly string[]): void {
    this.workers.setUnreachable(nodes)
    if (!this.reconciler.isEmpty) this.reconciler.update(this.workers)
  }

  /**
   * The number of attempts at gates and at other nodes that may not have begun. A worker reports a start only if the run
   * asks for it, for example because of a timeout.
   */
  get unconfirmedForwardedCount(): number {
    let count = this.#gates.awaitingCount
    for (const { isRemote, attempts } of this.workers) {
      if (!isRemote) continue
      for (const { isStarted } of attempts.values()) if (!isStarted) count++
    }
    return count
  }

  /** Stops dispatching. Runs that were already sent or are at a gate continue. */
  pause(): void {
    this.#paused = true
    this.#redirectClients()
  }

  /**
   * Freezes or unfreezes dispatching. While frozen, the dispatcher sends nothing and reports no capacity, so due tasks
   * wait as if the node were down.
   */
  freeze(isFrozen: boolean): void {
    this.#isFrozen = isFrozen
    this.#loadVersion++
  }

  #isFrozenFor(name: string): boolean {
    return this.#isFrozen && !isBulkHandler(name)
  }

  /** Aborts the running attempts at shutdown, except those that a client or another node keeps. */
  interrupt(): void {
    for (const run of this.workers.runningRuns()) {
      const holder = this.workers.holderOf(run.handle)
      const attempt = holder?.attempts.get(run.handle)
      if (
        attempt !== undefined &&
        holder?.mayHaveBegun(attempt) &&
        holder.registrationOf(attempt) !== undefined
      )
        continue
      this.abort(run, 'closing')
      this.#hostOf(run).interrupted(run)
    }
  }

  stop(): void {
    this.#paused = true
    this.#commands.stop()
    this.reconciler.stop()
    this.#recovery.stop()
    this.#attempts.stop()
  }

  counts(): { queued: number; running: number; withoutWorker: Array<{ name: string; waiting: number }> } {
    const queued = this.queues.queuedCount + this.#gates.deferred.size
    const running = this.#attempts.count + this.#gates.awaitingCount
    return { queued, running, withoutWorker: this.queues.withoutWorker() }
  }

  /** Increments when a local worker sends a hello or disconnects, which may change the set of local handlers. */
  get localVersion(): number {
    return this.#localWorkersVersion
  }

  /** Increments when the number of running or queued runs changes. The flow-control windows depend on those numbers. */
  get loadVersion(): number {
    return this.#loadVersion
  }

  /**
   * Adopts an attempt that a worker is already running. `lines` is the number of log lines that this engine has already
   * received. Returns false if the worker is gone or the run is not idle.
   */
  resume(run: R, { via, client }: ReportedAttempt<DueRun>, lines = 0): boolean {
    const credit = via.creditToResume(run.name)
    if (credit === undefined || run.place !== 'idle') return false
    const { limits } = this.#parts
    const handler = handlerOf(run.name)
    this.#attempts.adopt(run)
    if (!run.isForwarded && limits !== undefined && this.limits.isLimited(run.name))
      this.#attempts.holdPermit(run.handle, limits.takeRunning(handler, run.tenant ?? ''))
    via.resumeAttempt(run, credit, { ...client, lines })
    return true
  }

  /** Makes the running attempts count towards the concurrency limits that were set after they started. */
  countRunningAttempts(): void {
    const { limits } = this.#parts
    for (const { name, handle, tenant = '', isForwarded } of this.workers.runningRuns()) {
      if (isForwarded || limits === undefined || !this.limits.isLimited(name)) continue
      this.#attempts.holdPermit(
        handle,
        limits.takeRunning(handlerOf(name), tenant, this.#attempts.permitOf(handle)),
      )
    }
  }

  /** Stops tracking a forwarded run whose owner has disconnected. The client keeps running the attempt. */
  leaveWithClient(run: R): void {
    const attempt = this.#attempts.of(run)
    const holder = attempt.credit.worker
    if (attempt.isSent) holder.notifyDetached(attempt.handle)
    holder.detach(attempt)
    this.#attempts.untrack(attempt)
  }

  // --- ConnectionHost

  onLoadChanged(): void {
    this.#loadVersion++
  }

  write(run: R, out: ByteWriter, handle: number, handler: number): void {
    this.#hostOf(run).write(run, out, handle, handler, this.#attempts.needsStartReport(handle))
  }

  timeoutOf(run: R): number {
    return run.timeoutMs || (this.#hostOf(run).defaultTimeoutOf?.(run) ?? 0)
  }

  startByOf(run: R): number | undefined {
    return this.#hostOf(run).startByOf?.(run) ?? run.startBy
  }

  paidCostsOf(run: R): string | undefined {
    const costs = this.#attempts.permitOf(run.handle)?.computedCosts
    return costs === undefined ? run.paidCosts : JSON.stringify(costs)
  }

  progress(run: R, json: string): void {
    this.#hostOf(run).progress(run, json)
  }

  log(run: R, json: string): void {
    this.#hostOf(run).log(run, json)
  }

  onStepMessage(run: R, bytes: Uint8Array, isLate: boolean): void {
    this.#hostOf(run).onStepMessage(run, bytes, isLate)
  }

  onSupersededSteps(run: R, bytes: Uint8Array): void {
    this.#hostOf(run).onSupersededSteps(run, bytes)
  }

  handlerChanged(name: string): void {
    this.limits.costs.invalidate(name)
    if (isCommandQueue(name)) this.allowlistChanged()
    this.#parts.handlerChanged?.(name)
  }

  allowlistChanged(): void {
    this.#commands.allowlistChanged()
    if (this.#paused) this.#commands.stop()
  }

  workersChanged(name: string): void {
    if (isCommandQueue(name)) this.allowlistChanged()
    if (this.workers.hasHandler(name)) this.#parts.handlerChanged?.(name)
  }

  onHello(connection: WorkerConnection<R>): void {
    this.workers.identify(connection)
    if (!connection.isRemote) this.#localWorkersVersion++
    if (connection.registrations.length > 0 || !this.reconciler.isEmpty) this.reconciler.update(this.workers)
    if (this.#isClosing && connection.isClient) connection.announceShutdown()
    for (const name of connection.credits.keys()) {
      this.#declareDefaults(name)
      this.limits.declare(name)
      if (connection.hasHandler(name)) this.queues.workerAdded(name, this.#clock.now())
      else this.queues.workerRemoved(name, this.#clock.now())
    }
  }

  onAttemptList(via: WorkerConnection<R>, query: AttemptQuery, attempts: string): void {
    this.#recovery.onAttemptList(via, query, attempts)
  }

  started(attempt: Attempt<R>, at: number): void {
    this.#attempts.started(attempt, at)
  }

  ended(attempt: Attempt<R>, outcome: OutcomeMessage): void {
    this.#attempts.ended(attempt, outcome)
  }

  closed(connection: WorkerConnection<R>, death?: string): void {
    this.#recovery.onClosed(connection, death)
  }

  /** Updates the limits and queues after a worker's handlers become unavailable. */
  #onWorkerGone(connection: WorkerConnection<R>): void {
    if (!connection.isRemote) this.#localWorkersVersion++
    if (!this.reconciler.isEmpty) this.reconciler.update(this.workers)
    for (const name of connection.credits.keys()) {
      this.#declareDefaults(name)
      this.limits.declare(name)
      this.queues.workerRemoved(name, this.#clock.now())
      this.workersChanged(name)
    }
  }

  // --- Dispatching

  /** True if only one host or process may run the queue's tasks, and it is reachable. `mayBeRemote` includes other nodes' workers. */
  isTiedToHost(queue: string, mayBeRemote: boolean): boolean {
    const { workers } = this
    if (!(workers.hasLocalHandler(queue) || (mayBeRemote && workers.hasReachableRemoteHandler(queue))))
      return false
    if (isCommandQueue(queue) && labelIn(queue)?.startsWith(MACHINE_LABEL_PREFIX) === true) return true
    return targetsOneHost(queue, each => this.hasWorker(each))
  }

  /** The defaults outlast a handler's last worker, because they also decide about that worker's lost attempts. */
  #declareDefaults(name: string): void {
    // Hosts come and go, so their queues use the defaults of the plain handler.
    if (isHostQueue(name)) return
    const hasWorker = this.workers.hasHandler(name)
    // The queue of one process never gets another worker, so its defaults are removed.
    if (!hasWorker && processLabelIn(name) === undefined) return
    if (this.defaults.declare(name, hasWorker ? this.workers.defaultsOf(name) : undefined))
      this.#parts.defaultsChanged?.(name)
  }

  /** Dispatches or parks at most `turn` runs of the queue, and returns how many. */
  readonly #dispatchFrom = (queue: RunQueue<R>, turn: number): number => {
    const { name } = queue
    if (this.#isFrozenFor(name) || this.#parts.isHeldBack?.(name) === true) return 0
    const { limits } = this.#parts
    const admit =
      limits?.has(handlerOf(name)) === true
        ? (tenant: string, next: DueRun | undefined, missedTurn: number) =>
            this.limits.admit(queue, tenant, next, missedTurn)
        : undefined
    const hasCommands = isCommandQueue(name)
    for (let count = 0; count < turn; count++) {
      if (!queue.hasRuns) return count
      // The next run might have to be parked, so it needs room. Forwarded runs bypass this check.
      const isFull = hasCommands && !this.#commands.prepareNext(queue)
      const check = isFull ? (): 'all' => 'all' : admit
      const local = this.#isLeaving ? undefined : this.workers.localCredit(name)
      const credit = local ?? (queue.ownStartable > 0 ? this.workers.remoteCredit(name) : undefined)
      if (credit === undefined) return count
      const run = local === undefined ? queue.shiftOwn(check) : queue.shift(check)
      if (run === undefined) return count
      const chosen = hasCommands
        ? this.#commands.route(queue, run, credit)
        : this.#creditForVersion(run, credit)
      if (chosen === undefined) {
        this.#loadVersion++
        continue
      }
      if (admit !== undefined && limits !== undefined && !run.isForwarded && !isFanOutQueue(name))
        this.#attempts.holdPermit(run.handle, limits.take())
      this.#send(chosen, run)
    }
    return turn
  }

  /** Prefers a worker that has at least the handler version that started the run. */
  #creditForVersion(run: R, next: HandlerCredit<R>): HandlerCredit<R> {
    const version = run.handlerVersion ?? 0
    const isNewer = version > next.version && !this.#isLeaving
    return (isNewer && this.workers.creditOfVersion(run.name, version)) || next
  }

  #send(credit: HandlerCredit<R>, run: R): void {
    const { payloadBytes } = run
    this.queues.dequeued(run)
    credit.worker.reserve(credit, payloadBytes)
    this.#gates.pass(credit, run, payloadBytes, 0)
  }

  #start(credit: HandlerCredit<R>, run: R, payloadBytes: number): void {
    const { worker } = credit
    const { handle } = run
    this.#hostOf(run).starting(run)
    run.place = 'sent'
    const isAvailable = worker.isOpen && !(worker.wasClient && (this.#isClosing || !worker.acceptsRuns))
    const isStopped =
      run.hasEnteredGate && (this.limits.isRunPaused(run) || this.#parts.mayStart?.() === false)
    const isExcess = this.#commands.takeIsExcess(run)
    if (isAvailable && !isStopped && !isExcess) return this.#attempts.start(run, credit, payloadBytes)
    worker.unreserve(credit, payloadBytes)
    this.#attempts.releasePermit(handle, false)
    this.#markIdle(run)
    if (isExcess && !isStopped && this.isForbidden(run))
      return this.#attempts.failUnsent(run, handle, TOO_MANY_FORBIDDEN_MESSAGE)
    // While a gate was deciding, the queue was paused, the lease lapsed, an allowlist changed, or the worker disconnected,
    // began to leave or was redirected.
    this.#attempts.returnUnstarted(run, outcomeWithoutResult(handle, 'unstarted'))
  }

  #markIdle(run: R): void {
    run.place = 'idle'
    run.handle = 0
    run.queue = undefined
    if (run.hasEnteredGate) this.#gates.leave(run)
  }

  #hostOf(run: R): DispatcherHost<R> {
    return run.isForwarded ? this.#parts.forwarded : this.#parts.own
  }
}
