/**
 * The dispatcher sends due runs to workers that announced their handler, as far as credit, limits and gates allow. It knows nothing about
 * tasks: the host decides what an outcome means.
 *
 * A run is in one place at a time (DueRun.place): queued (handler-queues.ts), at a gate, or sent (in-flight-attempts.ts). Workers are
 * chosen round-robin. Remote workers, which are other engines, get only runs that no local worker has room for, and never forwarded runs.
 */

import { InvariantError } from '../../errors.ts'
import type { ByteWriter } from '../../lib/bytes.ts'
import { isFanOutQueue } from '../../model/task/hosts/fan-out.ts'
import { isHostQueue } from '../../model/task/hosts/hosts.ts'
import { EQUAL_WEIGHTS, type PayloadWeigher } from '../../model/task/payload-weight.ts'
import { handlerOf, processLabelIn } from '../../model/task/policy/policy-text.ts'
import { isBulkHandler, RESERVED_HANDLERS } from '../../model/task/record-kind.ts'
import type { AttemptQuery, ClientRegistration } from '../../model/wire/attempt-reconciliation.ts'
import { isCommandQueue } from '../../model/wire/command-allowlist.ts'
import { encodeHandOverRequest } from '../../model/wire/steps.ts'
import {
  type AbortReason,
  type OutcomeMessage,
  outcomeWithoutResult,
} from '../../model/wire/worker-protocol.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Admission, Limits } from '../limits/limits.ts'
import { CommandRouter, TOO_MANY_FORBIDDEN_MESSAGE } from './command-router.ts'
import { DefaultPolicies } from './default-policies.ts'
import type { DispatcherHost, DueRun, GateDecision, OwnRunsHost, QueueTail, RunGate } from './due-run.ts'
import { HandlerQueues } from './handler-queues.ts'
import { InFlightAttempts } from './in-flight-attempts.ts'
import { AttemptReconciler, type ReportedAttempt } from './remote/attempt-reconciler.ts'
import { AttemptRecovery, type RecoveryHost } from './remote/attempt-recovery.ts'
import { RunCosts } from './run-costs.ts'
import type { RunQueue } from './run-queue.ts'
import {
  type Attempt,
  type ConnectionHost,
  type HandlerCredit,
  WorkerConnection,
} from './worker-connection.ts'
import { Workers } from './workers.ts'

export interface DispatcherOptions {
  /**
   * Maximum weight of queued runs. Callers check `roomFor` before they offer a run. A higher value uses more memory but reads the
   * index less often.
   */
  readonly queueMax: number
  /** Maximum payload bytes in flight per worker. One payload may exceed the limit. */
  readonly inFlightBytesMax: number
}

type DispatchLimits = Pick<
  Limits,
  | 'setLimit'
  | 'has'
  | 'needsCosts'
  | 'admit'
  | 'admitUnlessPaused'
  | 'take'
  | 'takeRunning'
  | 'queuePauses'
  | 'awaitsGrant'
  | 'isContended'
>

interface DispatcherParts<R extends DueRun> {
  readonly own: OwnRunsHost<R>
  readonly forwarded: DispatcherHost<R>
  readonly gates: ReadonlyArray<RunGate<R>>
  /** The gates for runs that other engines own. */
  readonly forwardedGates: ReadonlyArray<RunGate<R>>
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
  | 'roomFor'
  | 'readAheadRoomFor'
  | 'hasOverflowRoom'
  | 'isServing'
  | 'defaults'
  | 'isTenantPaused'
  | 'reclaimsPlace'
  | 'waiting'
  | 'ownWaiting'
  | 'attachTail'
  | 'detachTail'
  | 'runsAheadOf'
  | 'awaitsGrant'
  | 'isContended'
  | 'setPriorityFloors'
  | 'hasWorker'
  | 'withoutWorkerUntil'
  | 'isForbidden'
  | 'forbiddenUntil'
  | 'hold'
  | 'release'
  | 'offer'
  | 'withdraw'
  | 'abort'
  | 'sendStepUpdate'
>

export class Dispatcher<R extends DueRun> implements ConnectionHost<R> {
  readonly #parts: DispatcherParts<R>
  readonly #clock: Clock
  readonly #queues: HandlerQueues<R>
  readonly #attempts: InFlightAttempts<R>
  readonly #recovery: AttemptRecovery<R>
  readonly #costs: RunCosts
  readonly workers: Workers<R>
  readonly defaults = new DefaultPolicies()
  readonly reconciler: AttemptReconciler<R>
  #localWorkersVersion = 0
  #loadVersion = 0
  /** The number of runs that have reserved worker capacity while they wait for a gate's decision. */
  #awaitingGateCount = 0
  /** Runs that a gate has deferred until other runs finish. */
  readonly #runsDeferredByGates = new Set<R>()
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
    this.#costs = new RunCosts(workers)
    this.#queues = new HandlerQueues(options.queueMax, parts.weigh ?? EQUAL_WEIGHTS, workers, parts.own)
    this.#commands = new CommandRouter({
      clock: ports.clock,
      workers,
      queues: this.#queues,
      isLeaving: () => this.#isLeaving,
      mayHaveRunOn: (node, run) => parts.mayHaveRunOn?.(node, run) === true,
      creditOfAnyWorker: (run, next) => this.#creditForVersion(run, next),
    })
    this.#attempts = new InFlightAttempts(ports.clock, {
      workers,
      hostOf: run => this.#hostOf(run),
      detach: run => this.#markIdle(run),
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
    const isStopped = this.#isFrozen || this.#hasPause(name, null) || this.isTenantPaused(name, tenant)
    return isStopped ? 0 : this.#queues.roomFor(name, tenant)
  }

  /** True if `pauseQueue()` has paused this particular tenant. */
  isTenantPaused(name: string, tenant: string | undefined): boolean {
    return tenant !== undefined && this.#hasPause(name, tenant)
  }

  /** True if `pauseQueue()` has paused the run's handler or tenant. */
  isRunPaused(run: DueRun): boolean {
    const pauses = this.#parts.limits?.queuePauses
    return (
      pauses?.isEmpty === false &&
      pauses.covering(handlerOf(run.name), run.tenant ?? run.reportedTenant) !== undefined
    )
  }

  #hasPause(name: string, tenant: string | null): boolean {
    const pauses = this.#parts.limits?.queuePauses
    return pauses?.isEmpty === false && pauses.exactly(handlerOf(name), tenant) !== undefined
  }

  /** How many more runs of a handler may be accepted from other engines. */
  forwardedRoomFor(name: string): number {
    const isStopped =
      this.#isFrozenFor(name) || this.#hasPause(name, null) || this.#parts.isHeldBack?.(name) === true
    return isStopped ? 0 : this.#queues.forwardedRoomFor(name)
  }

  /** How much weight of a handler may be offered from its tails, which may exceed the capacity by `extra`. */
  readAheadRoomFor(name: string, extra: number): number {
    return this.#queues.readAheadRoomFor(name, extra)
  }

  /** True if a run may be offered in the turn of the handler's overflow. It may exceed the capacity by `extra`. */
  hasOverflowRoom(name: string, extra: number): boolean {
    return this.#queues.hasOverflowRoom(name, extra)
  }

  /** True if the handler has a worker, and dispatching is neither frozen nor paused. */
  isServing(name: string): boolean {
    return (
      !this.#isFrozenFor(name) &&
      !this.#paused &&
      !this.#hasPause(name, null) &&
      this.workers.hasHandler(name)
    )
  }

  /**
   * Makes the tail's tasks take part in the start order. The caller must count them with `hold`. With `isInTurn`, the
   * tenant is served in the current turn of the overflow.
   */
  attachTail(tail: QueueTail, isInTurn = false): void {
    this.#queues.attachTail(tail, isInTurn)
  }

  detachTail(tail: QueueTail): void {
    this.#queues.detachTail(tail)
  }

  /** Lists this engine's queued runs of the tail's tenant and priority. */
  runsAheadOf(tail: QueueTail): DueRun[] {
    return this.#queues.runsAheadOf(tail)
  }

  /** True if the tail's tenant is throttled only until a limit's coordinator has answered. */
  awaitsGrant({ name, tenant }: QueueTail): boolean {
    return this.#parts.limits?.awaitsGrant(handlerOf(name), tenant) === true
  }

  /** True if the tail's tenant takes turns with other handlers under a shared limit. */
  isContended({ name, tenant }: QueueTail): boolean {
    return this.#parts.limits?.isContended(handlerOf(name), tenant) === true
  }

  /** Makes this engine's runs wait if their priority is below the floor of their queue. Replaces the earlier floors. */
  setPriorityFloors(floors: ReadonlyMap<string, number>): void {
    this.#queues.setPriorityFloors(floors)
  }

  /** True if a worker runs this handler, here or at another node. */
  hasWorker(name: string): boolean {
    return this.workers.hasHandler(name)
  }

  /** If the handler's waiting tasks had no worker at `at`, returns when they got one, or Infinity. In epoch ms. */
  withoutWorkerUntil(name: string, at: number): number | undefined {
    return this.#queues.withoutWorkerUntil(name, at)
  }

  isForbidden(run: R): boolean {
    return this.#commands.isForbidden(run)
  }

  forbiddenUntil(run: R): number {
    return this.#commands.forbiddenUntil(run)
  }

  /**
   * Counts a due run that is waiting outside the dispatcher's queue. The count appears in the warning about a handler
   * that has no worker.
   */
  hold(name: string, count = 1): void {
    this.#queues.hold(name, count)
  }

  /** Stops counting a run that `hold` counted, because the run is about to be queued or is no longer needed. */
  release(name: string, count = 1): void {
    this.#queues.release(name, count)
  }

  /** Queues a run. The next `flush()` that finds a worker with capacity dispatches it. */
  offer(run: R): void {
    if (run.place !== 'idle')
      throw new InvariantError(
        `a run of handler "${run.name}" was queued while its dispatch state was "${run.place}" (expected "idle")`,
      )
    run.handle = this.#attempts.newHandle()
    this.#loadVersion++
    this.#queues.add(run, run === this.#attempts.returned)
    if (this.#needsCosts(run)) this.#costs.add(run)
  }

  /** True while a worker returns the run unstarted to a queue that is being served. The run then needs no room. */
  reclaimsPlace(run: R): boolean {
    return run === this.#attempts.returned && this.isServing(run.name) && !this.isRunPaused(run)
  }

  /** Removes a run that has not been sent yet. Returns false if the run is neither queued nor at a gate. */
  withdraw(run: R): boolean {
    if (run.place !== 'queued' && run.place !== 'claiming') return false
    const { queue } = run
    // Any worker capacity reserved for the run is released when the gate responds.
    this.#markIdle(run)
    if (queue === undefined) return true
    this.#loadVersion++
    this.#queues.withdraw(run, queue)
    if (this.#needsCosts(run)) {
      this.#costs.remove(run)
      // The tenant's next run may be cheaper.
      this.#queues.unthrottle(handlerOf(run.name), run.tenant)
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
    this.#queues.unthrottle(name, tenant)
    this.#parts.unthrottled?.(name, tenant ?? '')
  }

  /** Dispatches as many runs as workers and gates accept. Called at the end of every turn. */
  flush(): void {
    this.#recovery.flush()
    this.reconciler.flush()
    const mayServe =
      !this.#isFrozen || this.ownWaiting(RESERVED_HANDLERS.bulk) + this.waiting(RESERVED_HANDLERS.bulk) > 0
    if (!this.#paused && mayServe && this.#parts.mayStart?.() !== false)
      this.#queues.serve(this.#dispatchFrom)
    this.#costs.flush()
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

  /** Counts the attempts that outlive this engine, on clients and on other nodes. `isCounted` selects among them. */
  countKeptAttempts(
    isCounted: (registration: ClientRegistration, via: WorkerConnection<R>) => boolean = () => true,
  ): number {
    let count = 0
    for (const worker of this.workers) {
      if (worker.registrations.length === 0) continue
      for (const attempt of worker.attempts.values()) {
        const registration = attempt.endedLabel === undefined ? worker.registrationOf(attempt) : undefined
        if (registration !== undefined && isCounted(registration, worker)) count++
      }
    }
    return count
  }

  /** Stops sending runs to these nodes, and stops waiting for their attempts. */
  setUnreachable(nodes: readonly string[]): void {
    this.workers.setUnreachable(nodes)
    if (!this.reconciler.isEmpty) this.reconciler.update(this.workers)
  }

  /** The number of attempts that local workers hold or are about to receive. */
  get localAttemptCount(): number {
    let count = 0
    for (const { isRemote, attemptCount } of this.workers) if (!isRemote) count += attemptCount
    return count
  }

  /**
   * The number of attempts at gates and at other nodes that may not have begun. A worker reports a start only if the run
   * asks for it, for example because of a timeout.
   */
  get unconfirmedForwardedCount(): number {
    let count = this.#awaitingGateCount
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
    for (const run of this.runningRuns()) {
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
    const queued = this.#queues.queuedCount + this.#runsDeferredByGates.size
    const running = this.#attempts.count + this.#awaitingGateCount
    return { queued, running, withoutWorker: this.#queues.withoutWorker() }
  }

  /** Returns the number of due runs per handler. */
  waitingRuns(): ReadonlyMap<string, number> {
    return this.#queues.waitingRuns()
  }

  /** Lists the runs in one queue that this engine owns, with one list for each priority and tenant. */
  queuedRuns(name: string): R[][] {
    return this.#queues.ownRuns(name)
  }

  /** Returns the runs that workers currently hold. */
  runningRuns(): R[] {
    const runs: R[] = []
    for (const { attempts } of this.workers) {
      for (const { run, endedLabel } of attempts.values()) if (endedLabel === undefined) runs.push(run)
    }
    return runs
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
   * Counts a handler's due runs that this engine owns. With `tenant`, counts only that tenant's queued runs ('' means
   * no tenant).
   */
  ownWaiting(name: string, tenant?: string): number {
    return this.#queues.ownWaiting(name, tenant)
  }

  /** Returns `ownWaiting` for every handler that has waiting runs. */
  ownWaitingByHandler(): ReadonlyMap<string, number> {
    return this.#queues.ownWaitingByHandler()
  }

  /** Counts the queued runs that wait for room among the parked runs. */
  blocked(name: string): number {
    return this.#queues.blocked(name)
  }

  /** Counts a handler's queued runs, except parked runs. */
  waiting(name: string): number {
    return this.#queues.waiting(name)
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
    if (!run.isForwarded && limits !== undefined && this.#isLimited(run.name))
      this.#attempts.holdPermit(run.handle, limits.takeRunning(handler, run.tenant ?? ''))
    via.resumeAttempt(run, credit, { ...client, lines })
    return true
  }

  /** Makes the running attempts count towards the concurrency limits that were set after they started. */
  countRunningAttempts(): void {
    const { limits } = this.#parts
    for (const { name, handle, tenant = '', isForwarded } of this.runningRuns()) {
      if (isForwarded || limits === undefined || !this.#isLimited(name)) continue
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
    this.#costs.invalidate(name)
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
      this.#declareLimit(name)
      if (connection.hasHandler(name)) this.#queues.workerAdded(name, this.#clock.now())
      else this.#queues.workerRemoved(name, this.#clock.now())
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
      this.#declareLimit(name)
      this.#queues.workerRemoved(name, this.#clock.now())
      this.workersChanged(name)
    }
  }

  // --- Dispatching

  /**
   * Passes the rate and concurrency limits that workers declare for the handler to `limits`. A name that targets a
   * specific process is skipped, because it shares the plain handler's limits.
   */
  #declareLimit(name: string): void {
    if (handlerOf(name) === name) this.#parts.limits?.setLimit(name, this.workers.limitOf(name))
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
            this.#admit(limits, queue, tenant, next, missedTurn)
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

  /** The limits of a handler count the runs on the hosts, and not the workflow that starts them. */
  #isLimited(queue: string): boolean {
    return this.#parts.limits?.has(handlerOf(queue)) === true && !isFanOutQueue(queue)
  }

  #needsCosts(run: DueRun): boolean {
    return !run.isForwarded && this.#parts.limits?.needsCosts(run.name) === true && !isFanOutQueue(run.name)
  }

  #admit(
    limits: DispatchLimits,
    queue: RunQueue<R>,
    tenant: string,
    next: DueRun | undefined,
    missedTurn: number,
  ): Admission {
    const handler = handlerOf(queue.name)
    if (isFanOutQueue(queue.name)) return limits.admitUnlessPaused(handler, tenant)
    // A paused tenant needs no cost. Waiting for its next task would block the other tenants.
    if (!limits.needsCosts(queue.name) || limits.queuePauses.covering(handler, tenant) !== undefined)
      return limits.admit(handler, tenant, queue.ownStartable, undefined, missedTurn)
    // The cost depends on the payload, so the task must be loaded first. It is then checked again.
    if (next === undefined) return 'yes'
    // The runs were queued before the current cost function was declared.
    if (!this.#costs.has(next)) for (const run of queue.ownRuns().flat()) this.#costs.add(run)
    const costs = this.#costs.of(next)
    return costs === undefined
      ? 'all'
      : limits.admit(handler, tenant, queue.ownStartable, costs ?? undefined, missedTurn)
  }

  #send(credit: HandlerCredit<R>, run: R): void {
    const { payloadBytes } = run
    this.#queues.dequeued(run)
    credit.worker.reserve(credit, payloadBytes)
    this.#passGates(credit, run, payloadBytes, 0)
  }

  /**
   * Passes the run through the gates, starting at index `from`. The run starts when every applicable gate has admitted
   * it.
   */
  #passGates(credit: HandlerCredit<R>, run: R, payloadBytes: number, from: number): void {
    const gates = this.#gatesOf(run)
    for (let at = from; at < gates.length; at++) {
      const gate = gates[at] as RunGate<R>
      if (gate.appliesTo(run)) return this.#consultGate(gate, credit, run, payloadBytes, at + 1)
    }
    this.#start(credit, run, payloadBytes)
  }

  #consultGate(gate: RunGate<R>, credit: HandlerCredit<R>, run: R, payloadBytes: number, next: number): void {
    const { handle } = run
    let last: GateDecision | undefined
    run.place = 'claiming'
    run.hasEnteredGate = true
    this.#awaitingGateCount++
    const answer = (decision: GateDecision): void => {
      const hasWaited = last === 'later'
      if (!(last === undefined || (hasWaited && decision !== 'later')))
        throw new InvariantError(
          `the check before a run starts decided twice ("${last}", then "${decision}")`,
        )
      last = decision
      // The run may have been withdrawn, or even offered again, while the gate was deciding.
      const isWanted = run.handle === handle
      if (!hasWaited) {
        this.#awaitingGateCount--
        if (isWanted && decision === true) return this.#passGates(credit, run, payloadBytes, next)
        credit.worker.unreserve(credit, payloadBytes)
        this.#attempts.releasePermit(handle, false)
      }
      if (!isWanted) return
      if (decision === false) {
        this.#markIdle(run)
        return this.#parts.onRejected(run)
      }
      if (decision === 'later') return void this.#runsDeferredByGates.add(run)
      this.#runsDeferredByGates.delete(run)
      this.#loadVersion++
      this.#queues.add(run, true)
    }
    gate.enter(run, answer, credit.worker.isRemote || credit.worker.isClient)
  }

  #start(credit: HandlerCredit<R>, run: R, payloadBytes: number): void {
    const { worker } = credit
    const { handle } = run
    this.#hostOf(run).starting(run)
    run.place = 'sent'
    const isAvailable = worker.isOpen && !(worker.wasClient && (this.#isClosing || !worker.acceptsRuns))
    const isStopped = run.hasEnteredGate && (this.isRunPaused(run) || this.#parts.mayStart?.() === false)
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
    if (!run.hasEnteredGate) return
    run.hasEnteredGate = false
    if (this.#runsDeferredByGates.size > 0) this.#runsDeferredByGates.delete(run)
    for (const gate of this.#gatesOf(run)) gate.leave(run)
  }

  #gatesOf(run: R): ReadonlyArray<RunGate<R>> {
    return run.isForwarded ? this.#parts.forwardedGates : this.#parts.gates
  }

  #hostOf(run: R): DispatcherHost<R> {
    return run.isForwarded ? this.#parts.forwarded : this.#parts.own
  }
}
