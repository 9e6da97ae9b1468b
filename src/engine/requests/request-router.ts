/**
 * The request router takes what the clients of this engine ask, and sees that each is told. In a mesh it is sent on to whoever
 * owns the task; what comes from another node was, and is answered here or refused.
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

/** A session, which is told what became of its calls. */
export interface Client {
  scheduled(call: number, results: Results, count: number, copies: number): void
  answerText(call: number, json: string): void
  refuse(call: number, error: unknown): void
}

/** The parts of a mesh that take calls to other nodes (src/engine/mesh/peers). */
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

/** The receiver of the answer to a batch. */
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
  /** Undefined: what is asked here is answered here. */
  readonly peers: () => Peers | undefined
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

export class RequestRouter implements SessionHost {
  readonly #parts: RequestRouterParts
  /** Answers that wait until the index has caught up with the journal. */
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

  /** A call of this engine itself. */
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

  // --- what is carried out at this node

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

  /** An error that is no refusal, or a failed disk, ends the engine. */
  #refuse(asker: Responder, call: number, error: unknown): void {
    if (!isCarillonError(error) || error.code === 'STORE_FAILED') this.#parts.failed(error)
    asker.refuse(call, error)
  }

  /** The end of a turn's writing. */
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
    // Nothing of it was kept, so there is nothing to wait for: a full disk may keep others waiting.
    if (refused === count && position.strict.size === 0) asker.scheduled(results, 0)
    else {
      commitLog().committed(position, (error, copies) => {
        const told = error === undefined ? results : unsynced(results, count, error)
        // A request that is only remembered has no change with copies: it is here.
        const tell = (): void => asker.scheduled(told, Math.max(1, copies))
        // Callers have a bounded number of calls under way: a late answer slows them down.
        if (error === undefined && store.isBehind) this.#heldBack.push(tell)
        else tell()
      })
    }
    requestTurnEnd()
  }
}

/** The page that a call about the whole mesh asks for; undefined for other calls, and for those that name ranges of this node. */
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

// --- The clients of an engine, as a reader of its events. Other nodes are told nothing but the end: each has its own events.

/** Most events that wait for the first client; a start after a long time away can miss instants of many tasks. */
const UNTOLD_MAX = 1000

export class Subscribers implements EventReader {
  readonly #sessions = new Set<Session>()
  #near: OwnedRanges | undefined
  /** Events before the first client came. */
  #untold: EngineEvent[] | undefined = []

  add(session: Session): void {
    this.#sessions.add(session)
    if (this.#near !== undefined) session.owned(this.#near)
    if (session.options.remote === true || session.options.onlyWorks === true) return
    for (const event of this.#untold ?? []) session.event(event)
    this.#untold = undefined
  }

  /** The ranges that this engine owns now: callers here may choose ids that belong to them. */
  owned(ranges: OwnedRanges): void {
    this.#near = ranges
    for (const session of this.#sessions) session.owned(ranges)
  }

  remove(session: Session): void {
    this.#sessions.delete(session)
  }

  /** Events of runs go to the clients that asked for them. */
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

  /** The end of a turn. */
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
