/**
 * Routes the requests of this engine's sessions. In a mesh, a request about a task is forwarded to the task's owner. A
 * request from another node was already forwarded, so it is executed or rejected locally.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
import type { Definition } from '../../model/task/definition.ts'
import { isBuiltInQueue } from '../../model/task/record-kind.ts'
import type { TaskFilter } from '../../model/wire/calls/listings.ts'
import {
  type CallRequest,
  callDefinitionOf,
  isTaskRequest,
  type TaskRequest,
} from '../../model/wire/calls.ts'
import type { EngineEvent } from '../../model/wire/engine-event.ts'
import type { OwnedRanges, PeerRates } from '../../model/wire/frame.ts'
import type { CopiedRuns, RunFilter } from '../../model/wire/history.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import { concernsRuns, handlerNameOf, isInternal, type RecordedEvent } from '../events/event-types.ts'
import type { EventReader } from '../events/events.ts'
import type { CommitLog } from '../runs/commit-log.ts'
import type { LiveRun } from '../runs/live-run.ts'
import type { Ownership } from '../runs/ownership.ts'
import { CALLER_MEMORY_BYTES } from '../store/requests/request-log.ts'
import type { RequestPacer } from '../store/requests/request-pacer.ts'
import type { TaskStore } from '../store/task-store.ts'
import { NO_RETRY_ROUND, type RetryRound } from './call-order.ts'
import type { Calls } from './calls.ts'
import { isCommand, mayHaveRequestId } from './commands.ts'
import type { Responder } from './results.ts'
import type { WaitedCalls } from './schedule/waited-calls.ts'
import { type ScheduleCalls, type ScheduledBatch, type ScheduleResults, withCommitError } from './schedule.ts'
import type { Session, SessionHost } from './session.ts'

/** Receives the responses to its calls. Usually a session. */
export interface Client {
  /** Set if the client resends calls after a failover, and sends an acknowledgement for each rejection. */
  readonly resendsUpTo?: number | undefined
  scheduled(call: number, results: ScheduleResults, count: number, copies: number): void
  answerText(call: number, json: string): void
  refuse(call: number, error: unknown): void
}

/** A batch of tasks that one caller schedules. */
export interface TaskBatch {
  readonly method: 'schedule'
  readonly definitions: readonly Definition[]
  readonly mark: number
}

/** The mesh components that send calls to other nodes (src/engine/mesh/peers). */
interface Peers {
  readonly forwarder: {
    schedule(client: Client, call: number, definitions: readonly Definition[], mark: number): void
    call(client: Client, call: number, request: TaskRequest): void
    reject(client: Client, call: number, request: TaskBatch | TaskRequest, error: CarillonError): void
    forget(client: Client, call: number): void
    confirmRejection(client: Client, call: number, earlyUpTo: number): void
    gone(client: Client): void
  }
  readonly taskListing: {
    page(filter: TaskFilter, after: string | undefined, limit: number): Promise<object>
  }
  readonly search: {
    tasks(request: CallRequest<'search-tasks'>): Promise<object>
    runs(request: CallRequest<'search-runs'>): Promise<object>
  }
  readonly bulkScan: { page(request: CallRequest<'scan-tasks'>): Promise<object> }
  readonly historyListing: {
    page(filter: RunFilter, after: string | undefined, limit: number): Promise<object>
    counts(filter: RunFilter): Promise<object>
    copy(after: string | undefined): Promise<object>
    restore(copy: CopiedRuns): Promise<object>
  }
}

/** Receives the results of a `schedule` batch. */
export interface BatchResponder {
  scheduled(results: ScheduleResults, copies: number): void
}

interface RequestRouterParts {
  readonly clock: Pick<Clock, 'setTimer' | 'monotonic'>
  readonly store: TaskStore<LiveRun>
  readonly scheduleCalls: ScheduleCalls
  readonly pacer: RequestPacer
  readonly waitedCalls: Pick<WaitedCalls, 'isDeferred'>
  readonly calls: Calls
  readonly subscribers: Subscribers
  readonly ownership: () => Ownership
  readonly commitLog: () => CommitLog
  /** Returns undefined on a standalone node. */
  readonly peers: () => Peers | undefined
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

export class RequestRouter implements SessionHost {
  readonly #parts: RequestRouterParts
  /** Responses that are delayed until the index has caught up with the journal. */
  readonly #delayedResponses: Array<() => void> = []
  /** Responses that are delayed because the request log is filling up. */
  readonly #pacedResponses = new Map<Timer, () => void>()
  #isPacingStopped = false
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void

  constructor(parts: RequestRouterParts) {
    this.#parts = parts
    this.requestTurnEnd = parts.requestTurnEnd
    this.failed = parts.failed
  }

  // --- SessionHost

  schedule(session: Session, call: number, definitions: readonly Definition[], mark: number): void {
    const peers = this.#peersFor(session)
    if (peers !== undefined) peers.forwarder.schedule(session, call, definitions, mark)
    else {
      const count = definitions.length
      const scheduled = (results: ScheduleResults, copies: number): void =>
        session.scheduled(call, results, count, copies)
      this.scheduleHere(definitions, mark, { scheduled }, session.roundOf(call))
    }
  }

  call(session: Session, call: number, request: CallRequest): void {
    const isLocalOnly = callDefinitionOf(request.method)?.isLocal === true
    if (session.options.remote === true && isLocalOnly) return session.refuse(call, localOnlyError())
    const peers = this.#peersFor(session)
    if (peers === undefined) return this.callHere(session, call, request, session.roundOf(call))
    if (isTaskRequest(request)) return peers.forwarder.call(session, call, request)
    if (request.method === 'forget') {
      if (request.receipt === undefined) peers.forwarder.forget(session, request.call)
      else peers.forwarder.confirmRejection(session, request.call, request.receipt)
      return session.answer(call, {})
    }
    const listed = startMeshListing(peers, request)
    if (listed === undefined) return this.callHere(session, call, request, session.roundOf(call))
    listed.then(
      page => session.answer(call, page),
      (error: unknown) => this.#reject(session, call, error),
    )
  }

  /** Rejects a change without routing it. The forwarder keeps the session's later calls behind the rejection. */
  rejectChange(session: Session, call: number, request: TaskBatch | CallRequest, error: CarillonError): void {
    const forwarder = this.#peersFor(session)?.forwarder
    if (forwarder !== undefined && (request.method === 'schedule' || isTaskRequest(request)))
      return forwarder.reject(session, call, request, error)
    if (request.method !== 'schedule') return session.refuse(call, error)
    const count = request.definitions.length
    session.scheduled(call, new Array(count).fill(error), count, 0)
  }

  /** Routes a call that the engine makes itself. */
  internalCall(client: Client & Responder, call: number, request: TaskRequest): void {
    const peers = this.#parts.peers()
    if (peers === undefined) this.callHere(client, call, request, NO_RETRY_ROUND)
    else peers.forwarder.call(client, call, request)
  }

  /** Routes tasks that the engine schedules itself. */
  internalSchedule(definitions: readonly Definition[], mark: number): Promise<ScheduleResults> {
    const { promise, resolve, reject } = Promise.withResolvers<ScheduleResults>()
    const peers = this.#parts.peers()
    const client: Client = {
      scheduled: (_, results) => resolve(results),
      refuse: (_, error) => reject(error),
      answerText: () => undefined,
    }
    if (peers === undefined) this.scheduleHere(definitions, mark, { scheduled: resolve }, NO_RETRY_ROUND)
    else peers.forwarder.schedule(client, 1, definitions, mark)
    this.requestTurnEnd()
    return promise.finally(() => peers?.forwarder.gone(client))
  }

  closed(session: Session, death?: string): void {
    const { subscribers, calls, requestTurnEnd } = this.#parts
    subscribers.remove(session)
    calls.disconnected(session)
    this.#peersFor(session)?.forwarder.gone(session)
    session.connection.closed(death)
    requestTurnEnd()
  }

  received(): void {
    this.#parts.ownership().detectSuspension()
  }

  // --- local execution

  scheduleHere(
    definitions: readonly Definition[],
    mark: number,
    responder: BatchResponder,
    round: RetryRound,
  ): void {
    const { scheduleCalls, requestTurnEnd, failed } = this.#parts
    const scheduled = scheduleCalls.schedule(definitions, mark, round)
    if (!(scheduled instanceof Promise)) {
      return this.#acknowledge(responder, scheduled, definitions.length)
    }
    scheduled.then(
      scheduled => {
        this.#acknowledge(responder, scheduled, definitions.length)
        requestTurnEnd()
      },
      (error: unknown) => failed(error),
    )
  }

  callHere(responder: Responder, call: number, request: CallRequest, round: RetryRound): void {
    const refused = (error: unknown): void => this.#reject(responder, call, error)
    this.#parts.calls.handle(this.#paced(responder, request), call, request, round).catch(refused)
  }

  /** Delays the response to a command with a new `requestId` while the request log is filling up. The command does not wait. */
  #paced(responder: Responder, request: CallRequest): Responder {
    const { store, clock, pacer, waitedCalls } = this.#parts
    if (!isCommand(request) || !mayHaveRequestId(request, waitedCalls)) return responder
    const delayMs = pacer.delayOf(
      store.requests.peek(request.caller, 0) === undefined ? CALLER_MEMORY_BYTES : 0,
    )
    if (delayMs === 0) return responder
    const dueAt = clock.monotonic() + delayMs
    return {
      answer: (call, answer) => this.#respondAt(dueAt, () => responder.answer(call, answer)),
      // The log also remembers the cancellation of an unknown task.
      refuse: (call, error) =>
        request.method === 'cancel' && isCarillonError(error, 'NOT_FOUND')
          ? this.#respondAt(dueAt, () => responder.refuse(call, error))
          : responder.refuse(call, error),
    }
  }

  /** Rejects the call. An unexpected error or a storage failure also stops the engine. */
  #reject(responder: Responder, call: number, error: unknown): void {
    if (!isCarillonError(error) || error.code === 'STORE_FAILED') this.#parts.failed(error)
    responder.refuse(call, error)
  }

  /** Sends the delayed responses at the end of a turn, if the index has caught up. */
  sendDelayedResponses(): void {
    if (this.#delayedResponses.length > 0 && !this.#parts.store.isBehind)
      for (const respond of this.#delayedResponses.splice(0)) respond()
  }

  /** Call this when a shutdown begins, so that no stored task is left without its response. */
  stopPacing(): void {
    this.#isPacingStopped = true
    for (const timer of this.#pacedResponses.keys()) this.#sendPaced(timer)
  }

  #respondAt(dueAt: number, respond: () => void): void {
    if (this.#isPacingStopped) return respond()
    const { clock } = this.#parts
    const timer = clock.setTimer(Math.max(0, dueAt - clock.monotonic()), () => this.#sendPaced(timer))
    this.#pacedResponses.set(timer, respond)
  }

  #sendPaced(timer: Timer): void {
    timer.cancel()
    this.#pacedResponses.get(timer)?.()
    this.#pacedResponses.delete(timer)
    this.requestTurnEnd()
  }

  #peersFor(session: Session): Peers | undefined {
    return session.options.direct === true ? undefined : this.#parts.peers()
  }

  #acknowledge(
    responder: BatchResponder,
    { results, position, delayMs }: ScheduledBatch,
    count: number,
  ): void {
    const { store, clock, commitLog, requestTurnEnd } = this.#parts
    const dueAt = delayMs === undefined ? undefined : clock.monotonic() + delayMs
    const refused = results.filter(result => result instanceof CarillonError).length
    // Nothing was written, so respond without waiting for a commit that a full disk could block.
    if (refused === count && position.strict.size === 0) responder.scheduled(results, 0)
    else {
      commitLog().committed(position, (error, copies) => {
        const finalResults = error === undefined ? results : withCommitError(results, count, error)
        // Report at least one replica. A duplicate request may have written nothing, but this node does store the task.
        const respond = (): void => responder.scheduled(finalResults, Math.max(1, copies))
        // Delaying the response applies backpressure, because callers limit their calls in flight.
        if (error === undefined && store.isBehind) this.#delayedResponses.push(respond)
        else if (error === undefined && dueAt !== undefined) this.#respondAt(dueAt, respond)
        else respond()
      })
    }
    requestTurnEnd()
  }
}

/** Starts a mesh-wide listing. Returns undefined for other calls, and for listings of specific local ranges. */
function startMeshListing(peers: Peers, request: CallRequest): Promise<object> | undefined {
  const { taskListing, historyListing, search, bulkScan } = peers
  if ('ranges' in request && request.ranges !== undefined) return undefined
  if (request.method === 'scan-tasks') return bulkScan.page(request)
  if (request.method === 'tasks') return taskListing.page(request.filter, request.after, request.limit)
  if (request.method === 'history') return historyListing.page(request.filter, request.after, request.limit)
  if (request.method === 'search-tasks') return search.tasks(request)
  if (request.method === 'search-runs') return search.runs(request)
  if (request.method === 'copy-history') return historyListing.copy(request.after)
  if (request.method === 'restore-history') return historyListing.restore(request.copy)
  if (request.method === 'run-counts') return historyListing.counts(request.filter)
  return undefined
}

function localOnlyError(): CarillonError {
  return new CarillonError(
    'CONFLICT',
    "A remote caller cannot close, drain or recover a node. Run the operation on the node's own machine.",
  )
}

// --- Sending engine events to sessions. Remote sessions receive only the `stopped` event.

/** Limits the events buffered for the first client. After long downtime, many tasks can report missed occurrences. */
const EARLY_EVENTS_MAX = 1000

export class Subscribers implements EventReader {
  readonly #sessions = new Set<Session>()
  /** The workers of the sessions that are not other engines. Every finished run checks this list. */
  #localWorkers: ReadonlyArray<Session['connection']> = []
  #ownedRanges: OwnedRanges | undefined
  #hasPeerLoad = false
  /** Events recorded before the first local client attached. */
  #earlyEvents: EngineEvent[] | undefined = []

  add(session: Session): void {
    this.#sessions.add(session)
    if (!session.connection.isRemote) this.#localWorkers = [...this.#localWorkers, session.connection]
    if (this.#ownedRanges !== undefined) session.sendOwnedRanges(this.#ownedRanges)
    if (session.options.remote === true || session.options.onlyWorks === true) return
    for (const event of this.#earlyEvents ?? []) session.event(event)
    this.#earlyEvents = undefined
  }

  /** Announces the owned ranges, so that clients can generate IDs that need no forwarding. */
  owned(ranges: OwnedRanges): void {
    this.#ownedRanges = ranges
    for (const session of this.#sessions) session.sendOwnedRanges(ranges)
  }

  /** Announces the load of the other members. An idle mesh announces nothing. */
  peerLoad(rates: PeerRates): void {
    if (rates.length === 0 && !this.#hasPeerLoad) return
    this.#hasPeerLoad = rates.length > 0
    for (const session of this.#sessions) session.sendPeerLoad(rates)
  }

  remove(session: Session): void {
    this.#sessions.delete(session)
    this.#localWorkers = this.#localWorkers.filter(worker => worker !== session.connection)
  }

  /** Broadcasts an event. Run events go only to the clients that subscribed to them. */
  read(event: RecordedEvent, worker?: string): void {
    if (isInternal(event)) return
    if (event.type === 'stopped') return this.#close(event)
    const isRunEvent = event.type === 'run' || event.type === 'retry'
    if (this.#earlyEvents !== undefined && !isRunEvent) {
      // This event is sent once, and no node serves the queue without it.
      const isRequired = event.type === 'no-worker' && isBuiltInQueue(event.name)
      if (isRequired || this.#earlyEvents.length < EARLY_EVENTS_MAX) this.#earlyEvents.push(event)
    }
    let instance: Session | undefined
    for (const session of this.#sessions) {
      const { connection, options } = session
      if (connection.isRemote || (isRunEvent && !connection.wantsEvents)) continue
      if (options.isInstance !== true || !concernsRuns(event)) session.event(event)
      else if (
        instance === undefined ||
        relevanceOf(event, worker, session) > relevanceOf(event, worker, instance)
      )
        instance = session
    }
    instance?.event(event)
  }

  get wantsRuns(): boolean {
    for (const { wantsEvents } of this.#localWorkers) if (wantsEvents) return true
    return false
  }

  /** Flushes all sessions at the end of a turn. */
  flush(): void {
    for (const session of this.#sessions) session.flush()
  }

  #close(event: EngineEvent): void {
    for (const session of this.#sessions) {
      session.event(event)
      session.close()
    }
    this.#sessions.clear()
    this.#localWorkers = []
  }
}

/** An event about a run matters most to the process that executed the run, and then to a process with its handler. */
function relevanceOf(event: EngineEvent, worker: string | undefined, { connection }: Session): number {
  if (worker === connection.worker) return 2
  return connection.hasHandler(handlerNameOf(event) ?? '') ? 1 : 0
}
