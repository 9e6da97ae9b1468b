/** Stops an engine, either gracefully or immediately after an unrecoverable error. */

import { CarillonError, isCarillonError, isTransientStoreError } from '../errors.ts'
import { sleep, waitUntil } from '../lib/time/try-again.ts'
import { wireError } from '../model/wire/frame.ts'
import type { EngineBase } from './assembly/base.ts'
import type { Execution } from './assembly/execution.ts'
import type { Requests } from './assembly/requests.ts'
import type { Storage } from './assembly/storage.ts'
import type { Mirror } from './config.ts'
import type { SlotHandover } from './slot-handover.ts'

/** A shutdown that waits for no attempt ends within this time, ms. */
const LINGERING_MS = 2500
/** How long a stopping node waits for other nodes to take over its ranges and its Raft vote, ms. */
const HANDOVER_TIMEOUT_MS = 3000
/**
 * How long a stopping node waits to see whether its peers are stopping too, before it relies on them to keep its
 * attempts running.
 */
const JOINT_SHUTDOWN_WINDOW_MS = 500
/** How long a stopping node keeps serving while it flushes its journal for the successor, ms. */
const JOURNAL_FLUSH_TIMEOUT_MS = 3000
/** How long other nodes have to register the attempts that they keep for this engine's successor, ms. */
const DETACH_TIMEOUT_MS = 1000
/**
 * How long a stopping engine with a successor waits for its forwarded runs to begin, ms. The other node drops a run that
 * has not begun when the link closes, and the successor would count that attempt as lost.
 */
const FORWARDED_RUNS_TIMEOUT_MS = 500
/** How long a stopping node tries to return its unused rate tokens, ms. */
const TOKEN_RETURN_TIMEOUT_MS = 500
const POLL_MS = 20
/** How long replicas have to acknowledge this node's last writes, ms. */
const REPLICATION_TIMEOUT_MS = 5000
/** How often an idle stopping node asks whether other stopping nodes still need it, ms. */
const PEER_POLL_MS = 100
/** How long a stopping node waits for the calls that are still pending when its last handler ends, ms. */
const LAST_CALLS_TIMEOUT_MS = 1000
/** How long a stopping node updates the SQL views, ms. The time is short if calls are waiting for a successor. */
const MIRROR_TIMEOUT_MS = 5000
const MIRROR_HANDOVER_TIMEOUT_MS = 250

/**
 * A `leaving` engine is in its grace period. It sends no runs to its local workers, but answers every call, because
 * running handlers make calls too. A `closing` engine rejects writes.
 */
export type EngineState = 'new' | 'running' | 'leaving' | 'closing' | 'stopped'

interface ShutdownHost extends EngineBase {
  state: EngineState
  readonly storage: Storage
  readonly execution: Execution
  readonly requests: Requests
  readonly mirror: Mirror | undefined
  readonly slotHandover: Pick<SlotHandover, 'beginShutdown' | 'excludeQueuedRuns' | 'servedUntil'>
}

export class Shutdown {
  readonly stopped: Promise<void>
  readonly #engine: ShutdownHost
  #resolve!: () => void
  #reject!: (error: CarillonError) => void
  #stopping: Promise<void> | undefined
  /** True if a standby instance opens the store next. The clients keep their attempts for that instance. */
  #hasStandby = false
  /** When the engine began to leave, in monotonic ms. */
  #beganAt = Number.POSITIVE_INFINITY

  constructor(engine: ShutdownHost) {
    this.#engine = engine
    this.stopped = new Promise<void>((resolve, reject) => {
      this.#resolve = resolve
      this.#reject = reject
    })
    this.stopped.catch(() => undefined)
  }

  get hasBegun(): boolean {
    const { state } = this.#engine
    return state === 'leaving' || state === 'closing' || this.#stopping !== undefined
  }

  /** True while the shutdown keeps waiting for attempts, and no standby will take over. The engine still serves its sessions. */
  get isLingering(): boolean {
    const { state, clock } = this.#engine
    return state === 'leaving' && !this.#hasStandby && clock.monotonic() - this.#beganAt >= LINGERING_MS
  }

  stop(graceMs: number): Promise<void> {
    this.#stopping ??= this.#stop(graceMs)
    return this.#stopping
  }

  /** Stops without waiting for the attempts on clients. Call `flushJournal` first to shorten the standby's startup. */
  stopForStandby(graceMs: number): Promise<void> {
    this.standbyArrived()
    return this.stop(graceMs)
  }

  /** Ends a shutdown's wait for the attempts on clients. */
  standbyArrived(): void {
    this.#hasStandby = true
  }

  /** Resolves just before the engine stops, so that the client receives a response before its channel closes. */
  async closeForClient(graceMs: number): Promise<void> {
    await this.#finishWork(graceMs)
    this.#engine.clock.defer(() => void this.stop(graceMs))
  }

  abort(error: unknown): void {
    const { state, events, mesh, ports } = this.#engine
    if (state === 'stopped') return
    // A shutdown on a full disk abandons the writes that wait for space. That is not a failure.
    if ((state === 'closing' || state === 'leaving') && isTransientStoreError(error)) return
    // Background scans stop only after the store has closed.
    if (isCarillonError(error, 'CLOSED') && this.#engine.storage.store.isClosed) return
    this.#engine.state = 'stopped'
    const why = error instanceof Error ? error.message : String(error)
    const known = isCarillonError(error) ? error : new CarillonError('ENGINE_STOPPED', why, { cause: error })
    events.record({ type: 'stopped', error: wireError(known) })
    this.#stopParts()
    mesh?.stop().catch(() => undefined)
    ports.store.close().catch(() => undefined)
    this.#reject(known)
  }

  /** Starts no further attempts. Running attempts continue. */
  pauseDispatch(): void {
    const { dispatcher, recovery, forwardedRuns } = this.#engine.execution
    this.#handOverSteps()
    dispatcher.pause()
    recovery.pause()
    forwardedRuns.close()
  }

  async #stop(graceMs: number): Promise<void> {
    const { state, events, storage, execution, mesh } = this.#engine
    if (state === 'stopped' || state === 'new') return
    await this.#finishWork(graceMs)
    this.#engine.slotHandover.excludeQueuedRuns()
    events.record({ type: 'stopped', error: null })
    storage.store.stopRetrying()
    execution.lifecycle.steps.late.reports.stop()
    await Promise.all([execution.clockRewind.stop(), execution.calendarEdits.stop()])
    await mesh?.stop()
    await execution.recordCache.stop()
    await storage.store.stop(this.#engine.slotHandover.servedUntil)
    this.#engine.state = 'stopped'
    this.#stopParts()
    this.#resolve()
  }

  /** Waits up to `graceMs` for running attempts, interrupts the rest, and makes all changes durable. */
  async #finishWork(graceMs: number): Promise<void> {
    const { state, clock, turns, storage, execution, mesh } = this.#engine
    if (state !== 'running') return
    const { dispatcher } = execution
    const from = clock.monotonic()
    const until = from + graceMs
    this.#beganAt = from
    const isAnswered = this.#trackPendingCalls()
    const hasSuccessor = mesh?.hasFailoverNode === true
    this.#engine.state = 'leaving'
    this.#engine.requests.router.stopPacing()
    this.#engine.slotHandover.beginShutdown()
    if (hasSuccessor) await this.#leaveToSuccessor(until, isAnswered)
    this.pauseDispatch()
    // Other nodes take over immediately. Running attempts still finish here.
    mesh?.departure.drain?.shutdownBegan()
    const voteHandover = mesh?.ranges.voters.handOver('stopping', HANDOVER_TIMEOUT_MS)
    await mesh?.ranges.handOver(HANDOVER_TIMEOUT_MS)
    execution.recordTimers.stop()
    const { detached } = execution.forwardedRuns
    const { heldOutcomes } = execution.lifecycle.attempts
    // Outcomes are held until the markers are loaded, and some until a majority has responded.
    const areOutcomesWritten = (): boolean =>
      execution.recordCache.hasMarkers && (heldOutcomes.size === 0 || mesh?.ranges.owners.isPrimary !== true)
    const isDone = (): boolean =>
      this.#awaitedAttempts(from) + detached.size === 0 &&
      !this.#awaitsCancelledSteps() &&
      isAnswered() &&
      areOutcomesWritten()
    await this.#waitUntil(isDone, until)
    if (!hasSuccessor) await this.#serveLastCalls(until)
    // The engine may have failed during the waits.
    if (this.#engine.state === 'leaving') this.#engine.state = 'closing'
    dispatcher.interrupt()
    const isAnyLeft = dispatcher.workers.countKeptAttempts() > 0
    if (isAnyLeft) execution.takeover.prepareShutdown()
    dispatcher.reconciler.end(isAnyLeft || execution.callPermits.hasKeptPermits)
    turns.requestTurnEnd()
    await sleep(clock, 0)
    if (execution.registrationsWritten !== undefined) await this.#waitForWrite(execution.registrationsWritten)
    if (storage.store.writesBlockedBy !== undefined) return
    await this.#waitUntil(() => execution.limits.returnTokens(), clock.monotonic() + TOKEN_RETURN_TIMEOUT_MS)
    await storage.store.journal.drain()
    // Wait until the last outcomes are replicated. Otherwise, the next owner would repeat those runs.
    await mesh?.ranges.awaitReplication(REPLICATION_TIMEOUT_MS)
    await voteHandover
    const { mirror } = this.#engine
    const isHandover = hasSuccessor || this.#hasStandby
    if (mirror !== undefined)
      await mirror.stop(isHandover ? MIRROR_HANDOVER_TIMEOUT_MS : MIRROR_TIMEOUT_MS, isHandover)
  }

  /**
   * A successor can open this engine's store only after the engine stops. The engine therefore stays the owner until its
   * local workers are idle. Meanwhile, due runs go to the workers of other nodes, which keep them for the successor.
   */
  async #leaveToSuccessor(until: number, isAnswered: () => boolean): Promise<void> {
    const { clock, ports, turns, execution } = this.#engine
    const { dispatcher, forwardedRuns } = execution
    const from = clock.monotonic()
    dispatcher.stopLocalDispatch()
    this.#handOverSteps()
    forwardedRuns.close()
    await this.#waitUntil(
      () => !this.#awaitsLocalWorkers() && forwardedRuns.detached.size === 0 && isAnswered(),
      until,
    )
    if (ports.isStandIn !== true)
      await sleep(clock, Math.max(0, Math.min(until, from + JOINT_SHUTDOWN_WINDOW_MS) - clock.monotonic()))
    await this.#serveLastCalls(until)
    await this.flushJournal(until)
    dispatcher.pause()
    execution.recovery.pause()
    execution.takeover.prepareShutdown()
    turns.requestTurnEnd()
    await this.#waitUntil(
      () => dispatcher.unconfirmedForwardedCount === 0,
      clock.monotonic() + FORWARDED_RUNS_TIMEOUT_MS,
    )
    await this.#waitUntil(() => this.#awaitedAttempts(from) === 0, clock.monotonic() + DETACH_TIMEOUT_MS)
  }

  /**
   * Clients keep their attempts for a standby. If all schedulers are leaving, a client may have no gateway until this
   * engine stops, so waiting would only make its attempts time out.
   */
  #awaitsLocalWorkers(): boolean {
    return [...this.#engine.execution.dispatcher.workers].some(
      ({ isRemote, isClient, attemptCount }) =>
        !isRemote && attemptCount > 0 && !(isClient && this.#hasStandby),
    )
  }

  /** A cancelled attempt no longer counts as running, but the rollback needs the step that it is executing. */
  #awaitsCancelledSteps(): boolean {
    return [...this.#engine.execution.dispatcher.workers].some(
      worker => !worker.isClient && worker.cancelledWorkflowCount > 0,
    )
  }

  /** Returns a function that checks whether the calls that are now being forwarded have their responses. */
  #trackPendingCalls(): () => boolean {
    const calls = this.#engine.mesh?.forwarder.callsWithDeadline ?? []
    return () => calls.every(({ pendingParts }) => pendingParts === 0)
  }

  /** Waits for the calls that this node's handlers did not await, and for the handlers of nodes that need this node. */
  async #serveLastCalls(until: number): Promise<void> {
    const { clock } = this.#engine
    await this.#waitUntil(
      this.#trackPendingCalls(),
      Math.min(until, clock.monotonic() + LAST_CALLS_TIMEOUT_MS),
    )
    while (clock.monotonic() < until && (await this.#isNeededByStoppingPeers()))
      await sleep(clock, PEER_POLL_MS)
  }

  /**
   * When nodes stop together, the idle nodes must outlast the handlers of the busy nodes. Otherwise, the calls of those
   * handlers would find no write quorum, or no owner of an unreplicated range. A standby serves those calls instead.
   */
  async #isNeededByStoppingPeers(): Promise<boolean> {
    const { mesh, ports, storage } = this.#engine
    if (this.#hasStandby) return false
    if (mesh === undefined || ports.isStandIn === true || storage.store.writesBlockedBy !== undefined)
      return false
    const peers = (await mesh.others.statuses()).filter(({ isStandIn }) => isStandIn !== true)
    const stayingCount = peers.filter(({ ready }) => ready).length
    const areEnoughStaying = mesh.hasFailoverNode ? stayingCount > 0 : 2 * stayingCount > peers.length + 1
    return !areEnoughStaying && peers.some(({ ready, runs }) => !ready && runs.running > 0)
  }

  /**
   * Calls wait while the successor replays the journal, which can hold many thousands of changes. This engine can flush
   * those changes to the index while it still answers calls.
   */
  async flushJournal(until: number): Promise<void> {
    const { clock, storage, turns } = this.#engine
    const now = clock.monotonic()
    if (now >= until) return
    const isFlushed = storage.store.journal.closeSegment()
    turns.requestTurnEnd()
    await this.#waitUntil(
      () => isFlushed() || storage.store.writesBlockedBy !== undefined,
      Math.min(until, now + JOURNAL_FLUSH_TIMEOUT_MS),
    )
  }

  /**
   * Counts the attempts that a shutdown begun at `from` waits for. Attempts at clients are excluded once their gateways are known to
   * stay up. Attempts at other nodes are excluded only if calls wait for a successor, because no owner may remain to resume them.
   */
  #awaitedAttempts(from: number): number {
    const { clock, ports, execution, mesh } = this.#engine
    const { dispatcher } = execution
    const { running } = dispatcher.counts()
    if (this.#hasStandby) return running - dispatcher.workers.countKeptAttempts()
    if (ports.isStandIn !== true && clock.monotonic() < from + JOINT_SHUTDOWN_WINDOW_MS) return running
    const hasSuccessor = mesh?.hasFailoverNode === true
    return (
      running -
      dispatcher.workers.countKeptAttempts(
        ({ isLeaving, node }, via) =>
          via.isRemote && via.isOpen && isLeaving !== true && (node === undefined || hasSuccessor),
      )
    )
  }

  /** Gives up if storage fails, because the write is then retried indefinitely. */
  async #waitForWrite(write: Promise<unknown>): Promise<void> {
    const { clock, storage } = this.#engine
    const isBlocked = (): boolean => storage.store.writesBlockedBy !== undefined
    const polling = new AbortController()
    await Promise.race([
      write,
      waitUntil(clock, isBlocked, { pauseMs: POLL_MS, signal: polling.signal }),
    ]).finally(() => polling.abort())
  }

  #waitUntil(isDone: () => boolean, until: number): Promise<void> {
    const { clock } = this.#engine
    return waitUntil(clock, isDone, { pauseMs: POLL_MS, forMs: until - clock.monotonic() })
  }

  /**
   * Asks running workflows to stop before their next step, so that the next engine can continue them. A standalone
   * in-memory node skips this, because nothing could continue them.
   */
  #handOverSteps(): void {
    const { mesh, ports, execution, turns } = this.#engine
    if (mesh === undefined && !ports.store.durable) return
    execution.dispatcher.handOverSteps()
    turns.requestTurnEnd()
  }

  #stopParts(): void {
    this.#engine.requests.stop()
    this.#engine.clock.stop()
    this.#engine.execution.stop()
  }
}
