/**
 * Attempt reconciliation lets a task's owner find attempts that are still running, although they were dispatched by
 * another engine or over a lost connection. Registered clients are queried whenever an engine or a connection may
 * have failed. A node that executes forwarded runs registers like a client (detached-runs.ts).
 *
 * Invariant: after a failure, every client with the handler must respond to a new query or time out. Until then, no
 * attempt of that handler is declared lost, and no run that may already have started is started. Tested by
 * test/engine/client/outliving.long.test.ts.
 *
 * Without registrations, there are no queries and no delays.
 */

import { handlerOf, processLabelIn } from '../../../model/task/policy/policy-text.ts'
import type {
  AttemptQuery,
  AttemptReportEntry,
  ClientAttemptState,
  ClientRegistration,
} from '../../../model/wire/attempt-reconciliation.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'
import type { StoredRegistration } from '../../store/meta.ts'
import type { DueRun } from '../due-run.ts'
import type { WorkerConnection } from '../worker-connection.ts'
import { DETACHED_RETENTION_MS } from './kept-attempts.ts'

/**
 * How long a worker has to report its attempts. A higher value delays the runs of a dead client. A lower value
 * duplicates the runs of a slow client.
 */
export const ATTEMPT_REPORT_TIMEOUT_MS = 5000
/**
 * How long the previous engine's clients have to report after a restart. Their reconnect attempts may be 5 s apart by
 * then.
 */
const RECONNECT_TIMEOUT_MS = 10_000
/**
 * How long limits keep treating a client's attempts as uncounted after the client last reported any. In this time, the
 * new owners adopt the attempts and take concurrency permits for them.
 */
const PERMIT_RECOUNT_MS = 1000

/** An attempt that a worker has reported, with the connection that reaches the worker. */
export interface ReportedAttempt<R extends DueRun> {
  readonly via: WorkerConnection<R>
  readonly state: ClientAttemptState
  readonly client: { readonly worker: string; readonly number: number }
}

interface TrackedClient<R extends DueRun> {
  registration: ClientRegistration
  /** Undefined if the registration was loaded from the store and the client has not reconnected. */
  via: WorkerConnection<R> | undefined
  /** The number of the latest query, or 0 if that query has not been sent yet. */
  queryNumber: number
  /** When the client responded to the latest query, in monotonic ms. Undefined until it responds. */
  respondedAt: number | undefined
  /** The deadline for the client's response, in monotonic ms. */
  until: number
}

interface AttemptReconcilerParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  /** Returns false if a registered node is known to have no attempts to report. */
  readonly mayKeepAttempts: (node: string) => boolean
  /** Called when clients register, unregister or change their handlers. */
  readonly onRegistrationsChanged: (registrations: readonly StoredRegistration[]) => void
}

export class AttemptReconciler<R extends DueRun> {
  /** Set before startup if the previous engine released its slot. Its process may then still be running attempts. */
  expectsHosted = false
  readonly #parts: AttemptReconcilerParts
  /** The registered clients by worker name. */
  readonly #clients = new Map<string, TrackedClient<R>>()
  /** The reported attempts by attempt name. */
  readonly #reportedAttempts = new Map<string, ReportedAttempt<R>>()
  #queryCount = 0
  #hasPendingQueries = false
  #isStarting = false
  #isLoading = false
  #hasEnded = false
  #storedRegistrationsJson = '[]'
  /** When a client last had attempts waiting to be resumed, in monotonic ms. */
  #lastUnclaimedAt = Number.NEGATIVE_INFINITY
  #expiryTimer: Timer | undefined

  constructor(parts: AttemptReconcilerParts) {
    this.#parts = parts
  }

  /** True if there are no registered clients and no reported attempts. */
  get isEmpty(): boolean {
    return this.#clients.size + this.#reportedAttempts.size === 0
  }

  /**
   * Waits for the clients that were registered with the previous engine. That wait does not expire before
   * `startDeadlines`. A report does not expire before `startExpiry`, because only a loaded task can resume its attempt.
   */
  expect(registrations: readonly StoredRegistration[]): void {
    const until = Number.POSITIVE_INFINITY
    this.#isStarting = true
    this.#isLoading = true
    this.#storedRegistrationsJson = JSON.stringify(registrations)
    for (const stored of registrations) {
      if (stored.isHosted === true && stored.node === undefined && !this.expectsHosted) continue
      this.#clients.set(stored.worker, {
        registration: { ...stored, session: 0 },
        via: undefined,
        queryNumber: 0,
        respondedAt: undefined,
        until,
      })
    }
  }

  /** Call this when the engine has started. */
  startDeadlines(): void {
    this.#isStarting = false
    const until = this.#parts.clock.monotonic() + RECONNECT_TIMEOUT_MS
    for (const tracked of this.#clients.values()) tracked.until = Math.min(tracked.until, until)
  }

  /** Call this when the engine has loaded all due tasks. */
  startExpiry(): void {
    this.#isLoading = false
    if (!this.isEmpty || this.#storedRegistrationsJson !== '[]') this.#scheduleExpiry()
  }

  /** The processes of the previous engine's clients that have not reconnected. */
  get expectedProcesses(): string[] {
    return [...this.#clients.values()].flatMap(({ via, registration }) =>
      via === undefined ? (registration.processIdentity ?? []) : [],
    )
  }

  /** True while a client of the previous engine that accepts broadcasts may still reconnect. */
  get expectsBroadcastTarget(): boolean {
    const now = this.#parts.clock.monotonic()
    return [...this.#clients.values()].some(
      ({ via, registration, until }) =>
        via === undefined && now < until && registration.handlers.some(isBroadcastQueue),
    )
  }

  stopExpecting(processes: readonly string[]): void {
    for (const [worker, { via, registration }] of this.#clients)
      if (via === undefined && processes.includes(registration.processIdentity ?? ''))
        this.#clients.delete(worker)
    this.#saveRegistrations()
  }

  /** Rebuilds the client list after connections or their registrations have changed. */
  update(connections: Iterable<WorkerConnection<R>>): void {
    const latest = new Map<string, readonly [ClientRegistration, WorkerConnection<R>]>()
    for (const via of connections)
      for (const seat of via.registrations) {
        if (this.#hasLapsed(seat)) continue
        const session = latest.get(seat.worker)?.[0].session ?? -1
        if (seat.session > session || (seat.session === session && via.isOpen))
          latest.set(seat.worker, [seat, via])
      }
    for (const [worker, { via, registration }] of this.#clients)
      if ((via !== undefined || this.#hasLapsed(registration)) && !latest.has(worker))
        this.#clients.delete(worker)
    for (const [worker, [seat, via]] of latest) {
      const known = this.#clients.get(worker)
      if (known?.registration.left !== undefined) this.#lastUnclaimedAt = this.#parts.clock.monotonic()
      if (known?.via === via && known.registration.session === seat.session) known.registration = seat
      else
        this.#clients.set(
          worker,
          this.#queueQuery({ registration: seat, via, queryNumber: 0, respondedAt: undefined, until: 0 }),
        )
    }
    this.#saveRegistrations()
  }

  /**
   * Queries the clients again, because a failure may have outdated their responses. If `registrations` is given,
   * queries only those clients.
   */
  requery(registrations?: readonly ClientRegistration[]): void {
    for (const [worker, tracked] of this.#clients)
      if (tracked.via !== undefined && registrations?.some(seat => seat.worker === worker) !== false)
        this.#queueQuery(tracked)
  }

  /** Sends the pending queries. Called at the end of each turn. */
  flush(): void {
    if (!this.#hasPendingQueries) return
    this.#hasPendingQueries = false
    const asked = new Set<string>()
    for (const [worker, tracked] of this.#clients) {
      if (tracked.queryNumber > 0 || tracked.via === undefined) continue
      tracked.queryNumber = ++this.#queryCount
      tracked.via.queryAttempts({ asker: '', worker, number: tracked.queryNumber })
      asked.add(worker)
    }
    for (const [name, { client }] of this.#reportedAttempts)
      if (asked.has(client.worker)) this.#reportedAttempts.delete(name)
  }

  /**
   * Records a client's response. Returns false if the response is to an outdated query or came over an outdated
   * connection.
   */
  recordResponse(
    via: WorkerConnection<R>,
    { worker, number }: AttemptQuery,
    attempts: readonly AttemptReportEntry[],
  ): boolean {
    const tracked = this.#clients.get(worker)
    if (tracked?.via !== via || tracked.queryNumber !== number) return false
    tracked.respondedAt = this.#parts.clock.monotonic()
    for (const [name, number, state] of attempts) {
      if (state === 'held' || state === 'left') this.#lastUnclaimedAt = tracked.respondedAt
      if (state !== 'returned' || !this.#reportedAttempts.has(name))
        this.#reportedAttempts.set(name, { via, state, client: { worker, number } })
    }
    if (attempts.length > 0) this.#scheduleExpiry()
    return true
  }

  /**
   * Removes and returns a worker's report of the named attempt. A report that the handler has already returned may
   * refer to an earlier invocation with the same name. Such a report is used only if `isLast` says that no more reports
   * are expected.
   */
  take(name: string, isLast: boolean): ReportedAttempt<R> | undefined {
    const offer = this.#reportedAttempts.get(name)
    if (offer?.state === 'returned' && !isLast) return undefined
    this.#reportedAttempts.delete(name)
    return offer
  }

  /** Returns true if a client with this handler has yet to report its attempts. Undefined means any handler. */
  awaits(name: string | undefined): boolean {
    const now = this.#parts.clock.monotonic()
    let isAwaited = false
    for (const tracked of this.#clients.values()) {
      if (name !== undefined && !tracked.registration.handlers.includes(name)) continue
      // The client's earlier response has expired, so query it again.
      if (tracked.respondedAt !== undefined && now - tracked.respondedAt >= DETACHED_RETENTION_MS)
        this.#queueQuery(tracked)
      if (tracked.respondedAt === undefined && now < tracked.until) isAwaited = true
    }
    return isAwaited
  }

  haveResponded(registrations: readonly ClientRegistration[]): boolean {
    return registrations.every(
      each => this.#hasLapsed(each) || this.#clients.get(each.worker)?.respondedAt !== undefined,
    )
  }

  /** True if the client has reported its attempts in this session, and none of the named attempts is among them. */
  hasRuledOut(
    { worker, session }: Pick<ClientRegistration, 'worker' | 'session'>,
    names: readonly string[],
  ): boolean {
    const tracked = this.#clients.get(worker)
    if (tracked?.registration.session !== session || tracked.respondedAt === undefined) return false
    return names.every(name => this.#reportedAttempts.get(name)?.client.worker !== worker)
  }

  #hasLapsed({ node }: ClientRegistration): boolean {
    return node !== undefined && !this.#parts.mayKeepAttempts(node)
  }

  /** Returns true if a client may be running attempts of the handler for which no engine holds a permit. */
  mayHaveUntrackedAttempts(handler: string): boolean {
    const now = this.#parts.clock.monotonic()
    for (const { registration, respondedAt, until } of this.#clients.values()) {
      if (!registration.handlers.includes(handler)) continue
      if (now < this.#lastUnclaimedAt + PERMIT_RECOUNT_MS || (respondedAt === undefined && now < until))
        return true
      if (registration.left?.some(name => handlerOf(name) === handler) === true) return true
    }
    return false
  }

  /** True if a client has yet to claim the concurrency slots of its single calls. It does so before it reports its attempts. */
  mayHaveUntrackedPermits(limit: string): boolean {
    const now = this.#parts.clock.monotonic()
    for (const { registration, respondedAt, until } of this.#clients.values())
      if (registration.limits?.includes(limit) === true && respondedAt === undefined && now < until)
        return true
    return false
  }

  /** True if a client may be running attempts of any handler that no engine is tracking. */
  get mayHaveAnyUntrackedAttempts(): boolean {
    return [...this.#clients.values()].some(
      ({ registration }) =>
        (registration.left?.length ?? 0) > 0 ||
        registration.handlers.some(name => this.mayHaveUntrackedAttempts(name)),
    )
  }

  /**
   * Called at shutdown. If no attempts remain on clients, clears the stored registrations so that the next engine's
   * runs do not wait. Only the broadcast queues stay, because a broadcast must wait for their processes.
   */
  end(isAnyLeft: boolean): void {
    // A client that the previous engine left its attempts to may not have reached this engine yet.
    const now = this.#parts.clock.monotonic()
    const isAnyAwaited = [...this.#clients.values()].some(
      ({ registration, respondedAt, until }) =>
        registration.processIdentity !== undefined &&
        (registration.left !== undefined || (respondedAt === undefined && now < until)),
    )
    const targets = [...this.#clients.values()].flatMap(({ registration }) => {
      const { worker, isHosted, processIdentity } = registration
      const handlers = registration.handlers.filter(isBroadcastQueue)
      return handlers.length === 0 || isHosted === true ? [] : { worker, handlers, processIdentity }
    })
    if (!isAnyLeft && !isAnyAwaited && this.#storedRegistrationsJson !== '[]')
      this.#parts.onRegistrationsChanged(targets)
    this.#hasEnded = true
  }

  stop(): void {
    this.#expiryTimer?.cancel()
  }

  #queueQuery(tracked: TrackedClient<R>): TrackedClient<R> {
    tracked.queryNumber = 0
    tracked.respondedAt = undefined
    const timeoutMs = this.#isStarting ? Number.POSITIVE_INFINITY : ATTEMPT_REPORT_TIMEOUT_MS
    tracked.until = this.#parts.clock.monotonic() + timeoutMs
    this.#hasPendingQueries = true
    return tracked
  }

  #saveRegistrations(): void {
    const registrations = [...this.#clients.values()].map(
      ({ registration: { worker, handlers, isHosted, node, processIdentity, limits } }) => ({
        worker,
        handlers,
        isHosted,
        node,
        processIdentity,
        limits,
      }),
    )
    const text = JSON.stringify(registrations)
    if (text === this.#storedRegistrationsJson || this.#hasEnded) return
    this.#storedRegistrationsJson = text
    this.#parts.onRegistrationsChanged(registrations)
  }

  /** Schedules the reports to expire, because workers abandon attempts that no engine reclaims. */
  #scheduleExpiry(): void {
    if (this.#isLoading) return
    this.#expiryTimer?.cancel()
    this.#expiryTimer = this.#parts.clock.setTimer(DETACHED_RETENTION_MS, () => {
      this.#reportedAttempts.clear()
      for (const [worker, { via }] of this.#clients) if (via === undefined) this.#clients.delete(worker)
      this.#saveRegistrations()
    })
  }
}

function isBroadcastQueue(queue: string): boolean {
  return processLabelIn(queue) !== undefined
}
