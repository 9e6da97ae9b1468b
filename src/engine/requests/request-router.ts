/**
 * Routes the requests of this engine's sessions. In a mesh, a request about a task is forwarded to the task's owner. A
 * request from another node was already forwarded, so it is executed or rejected locally.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
import type { Definition } from '../../model/task/definition.ts'
import {
  type CallRequest,
  callOf,
  type EngineEvent,
  isAboutTask,
  type TaskFilter,
  type TaskRequest,
} from '../../model/wire/calls.ts'
import type { OwnedRanges } from '../../model/wire/frame.ts'
import type { CopiedRuns, RunFilter } from '../../model/wire/history.ts'
import { isInternal, type RecordedEvent } from '../events/event-types.ts'
import type { EventReader } from '../events/events.ts'
import type { CommitLog } from '../runs/commit-log.ts'
import type { LiveRun } from '../runs/live-run.ts'
import type { Ownership } from '../runs/ownership.ts'
import type { TaskStore } from '../store/task-store.ts'
import { NO_ROUND, type Round } from './call-order.ts'
import type { Calls } from './calls.ts'
import type { Responder } from './results.ts'
import { type Results, type ScheduleCalls, type Scheduled, unsynced } from './schedule.ts'
import type { Session, SessionHost } from './session.ts'

/** Receives the responses to its calls. Usually a session. */
export interface Client {
  scheduled(call: number, results: Results, count: number, copies: number): void
  answerText(call: number, json: string): void
  refuse(call: number, error: unknown): void
}

/** The mesh components that send calls to other nodes (src/engine/mesh/peers). */
interface Peers {
  readonly forwarder: {
    schedule(client: Client, call: number, definitions: readonly Definition[], mark: number): void
    call(client: Client, call: number, request: TaskRequest): void
    forget(client: Client, call: number): void
    gone(client: Client): void
  }
  readonly taskListing: {
    page(filter: TaskFilter, after: string | undefined, limit: number): Promise<object>
  }
  readonly historyListing: {
    page(filter: RunFilter, after: string | undefined, limit: number): Promise<object>
    counts(filter: RunFilter): Promise<readonly object[]>
    copy(after: string | undefined): Promise<object>
    restore(copy: CopiedRuns): Promise<object>
  }
}

/** Receives the results of a `schedule` batch. */
export interface BatchResponder {
  scheduled(results: Results, copies: number): void
}

interface RequestRouterParts {
  readonly store: TaskStore<LiveRun>
  readonly scheduleCalls: ScheduleCalls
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
  readonly #heldBack: Array<() => void> = []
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
      const scheduled = (results: Results, copies: number): void =>
        session.scheduled(call, results, count, copies)
      this.scheduleHere(definitions, mark, { scheduled }, session.round)
    }
  }

  call(session: Session, call: number, request: CallRequest): void {
    const isOfNode = callOf(request.method)?.isLocal === true
    if (session.options.remote === true && isOfNode) return session.refuse(call, notYours())
    const peers = this.#peersFor(session)
    if (peers === undefined) return this.callHere(session, call, request, session.round)
    if (isAboutTask(request)) return peers.forwarder.call(session, call, request)
    if (request.method === 'forget') {
      peers.forwarder.forget(session, request.call)
      return session.answer(call, {})
    }
    const listed = listing(peers, request)
    if (listed === undefined) return this.callHere(session, call, request, session.round)
    listed.then(
      page => session.answer(call, page),
      (error: unknown) => this.#refuse(session, call, error),
    )
  }

  /** Routes a call that the engine makes itself. */
  ownCall(client: Client & Responder, call: number, request: TaskRequest): void {
    const peers = this.#parts.peers()
    if (peers === undefined) this.callHere(client, call, request, NO_ROUND)
    else peers.forwarder.call(client, call, request)
  }

  closed(session: Session, death?: string): void {
    const { subscribers, calls, requestTurnEnd } = this.#parts
    subscribers.remove(session)
    calls.results.forget(session)
    this.#peersFor(session)?.forwarder.gone(session)
    session.connection.closed(death)
    requestTurnEnd()
  }

  received(): void {
    this.#parts.ownership().noticeSleep()
  }

  // --- local execution

  scheduleHere(definitions: readonly Definition[], mark: number, asker: BatchResponder, round: Round): void {
    const { scheduleCalls, requestTurnEnd, failed } = this.#parts
    const scheduled = scheduleCalls.schedule(definitions, mark, round)
    if (!(scheduled instanceof Promise)) {
      return this.#acknowledge(asker, scheduled, definitions.length)
    }
    scheduled.then(
      scheduled => {
        this.#acknowledge(asker, scheduled, definitions.length)
        requestTurnEnd()
      },
      (error: unknown) => failed(error),
    )
  }

  callHere(asker: Responder, call: number, request: CallRequest, round: Round): void {
    const refused = (error: unknown): void => this.#refuse(asker, call, error)
    this.#parts.calls.answer(asker, call, request, round).catch(refused)
  }

  /** Rejects the call. An unexpected error or a storage failure also stops the engine. */
  #refuse(asker: Responder, call: number, error: unknown): void {
    if (!isCarillonError(error) || error.code === 'STORE_FAILED') this.#parts.failed(error)
    asker.refuse(call, error)
  }

  /** Sends the delayed responses at the end of a turn, if the index has caught up. */
  tellHeldBack(): void {
    if (this.#heldBack.length > 0 && !this.#parts.store.isBehind)
      for (const tell of this.#heldBack.splice(0)) tell()
  }

  #peersFor(session: Session): Peers | undefined {
    return session.options.direct === true ? undefined : this.#parts.peers()
  }

  #acknowledge(asker: BatchResponder, { results, position }: Scheduled, count: number): void {
    const { store, commitLog, requestTurnEnd } = this.#parts
    const refused = results.filter(result => result instanceof CarillonError).length
    // Nothing was written, so respond without waiting for a commit that a full disk could block.
    if (refused === count && position.strict.size === 0) asker.scheduled(results, 0)
    else {
      commitLog().committed(position, (error, copies) => {
        const told = error === undefined ? results : unsynced(results, count, error)
        // A deduplicated request may have no change to count, but this node has a copy.
        const tell = (): void => asker.scheduled(told, Math.max(1, copies))
        // Delaying the response applies backpressure, because callers limit their calls in flight.
        if (error === undefined && store.isBehind) this.#heldBack.push(tell)
        else tell()
      })
    }
    requestTurnEnd()
  }
}

/** Starts a mesh-wide listing. Returns undefined for other calls, and for listings of specific local ranges. */
function listing({ taskListing, historyListing }: Peers, request: CallRequest): Promise<object> | undefined {
  if ('ranges' in request && request.ranges !== undefined) return undefined
  if (request.method === 'tasks') return taskListing.page(request.filter, request.after, request.limit)
  if (request.method === 'history') return historyListing.page(request.filter, request.after, request.limit)
  if (request.method === 'copy-history') return historyListing.copy(request.after)
  if (request.method === 'restore-history') return historyListing.restore(request.copy)
  if (request.method === 'run-counts')
    return historyListing.counts(request.filter).then(counts => ({ counts }))
  return undefined
}

function notYours(): CarillonError {
  return new CarillonError(
    'CONFLICT',
    "A remote caller cannot close, drain or recover a node. Run the operation on the node's own machine.",
  )
}

// --- Sending engine events to sessions. Remote sessions receive only the `stopped` event.

/** Limits the events buffered for the first client. After long downtime, many tasks can report missed occurrences. */
const UNTOLD_MAX = 1000

export class Subscribers implements EventReader {
  readonly #sessions = new Set<Session>()
  #near: OwnedRanges | undefined
  /** Events recorded before the first local client attached. */
  #untold: EngineEvent[] | undefined = []

  add(session: Session): void {
    this.#sessions.add(session)
    if (this.#near !== undefined) session.owned(this.#near)
    if (session.options.remote === true || session.options.onlyWorks === true) return
    for (const event of this.#untold ?? []) session.event(event)
    this.#untold = undefined
  }

  /** Announces the owned ranges, so that clients can generate IDs that need no forwarding. */
  owned(ranges: OwnedRanges): void {
    this.#near = ranges
    for (const session of this.#sessions) session.owned(ranges)
  }

  remove(session: Session): void {
    this.#sessions.delete(session)
  }

  /** Broadcasts an event. Run events go only to the clients that subscribed to them. */
  read(event: RecordedEvent): void {
    if (isInternal(event)) return
    if (event.type === 'stopped') return this.#close(event)
    const ofRuns = event.type === 'run' || event.type === 'retry'
    if (this.#untold !== undefined && this.#untold.length < UNTOLD_MAX && !ofRuns) this.#untold.push(event)
    for (const session of this.#sessions) {
      const { connection } = session
      if (!connection.isRemote && (!ofRuns || connection.wantsEvents)) session.event(event)
    }
  }

  get wantsRuns(): boolean {
    for (const { connection } of this.#sessions)
      if (!connection.isRemote && connection.wantsEvents) return true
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
  }
}
