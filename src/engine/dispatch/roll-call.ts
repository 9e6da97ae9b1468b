/**
 * Attempt reconciliation lets a task's owner find attempts that are still running, although they were dispatched by
 * another engine or over a lost connection. Other nodes list such attempts in their hello (left-runs.ts). Registered
 * clients are queried whenever an engine or a connection may have failed.
 *
 * Invariant: after a failure, every client with the handler must respond to a new query or time out. Until then, no
 * attempt of that handler is declared lost, and no run that may already have started is started. Tested by
 * test/engine/mesh/client/outliving.long.test.ts.
 *
 * Without clients, there are no queries and no delays.
 */

import { handlerOf } from '../../model/task/policy-text.ts'
import type { KeptAttempt, KeptState, Question, Seat } from '../../model/wire/roll-call.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { StoredSeat } from '../store/meta.ts'
import type { DueRun } from './due-run.ts'
import { KEPT_MS } from './left-runs.ts'
import type { WorkerConnection } from './worker-connection.ts'

/**
 * How long a worker has to report its attempts. A higher value delays the runs of a dead client. A lower value
 * duplicates the runs of a slow client.
 */
export const LEFT_MS = 5000
/**
 * How long the previous engine's clients have to report after a restart. Their reconnect attempts may be 5 s apart by
 * then.
 */
const RETURN_MS = 10_000
/** The time allowed for the permits of resumed attempts to be counted again. */
const COUNTED_MS = 1000

/** An attempt that a worker has reported, with the connection that reaches the worker. */
export interface Offer<R extends DueRun> {
  readonly via: WorkerConnection<R>
  readonly state: KeptState
  /** Undefined if the attempt is on a node's own worker instead of a client. */
  readonly client?: { readonly worker: string; readonly number: number }
}

interface Called<R extends DueRun> {
  seat: Seat
  /** Undefined if the registration was loaded from the store and the client has not reconnected. */
  via: WorkerConnection<R> | undefined
  /** The number of the latest query, or 0 if that query has not been sent yet. */
  question: number
  /** When the client responded to the latest query, in monotonic ms. Undefined until it responds. */
  answeredAt: number | undefined
  until: number
}

interface RollCallParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  /** Called when clients register, unregister or change their handlers. */
  readonly seatsChanged: (seats: readonly StoredSeat[]) => void
}

export class RollCall<R extends DueRun> {
  readonly #parts: RollCallParts
  /** The registered clients by worker name. */
  readonly #called = new Map<string, Called<R>>()
  /** The reported attempts by attempt name. */
  readonly #offers = new Map<string, Offer<R>>()
  #questions = 0
  #isDue = false
  #hasEnded = false
  #stored = '[]'
  /** When a client last had attempts waiting to be resumed, in monotonic ms. */
  #leftAt = Number.NEGATIVE_INFINITY
  #forgetting: Timer | undefined

  constructor(parts: RollCallParts) {
    this.#parts = parts
  }

  /** True if there are no registered clients and no reported attempts. */
  get isEmpty(): boolean {
    return this.#called.size + this.#offers.size === 0
  }

  /** Waits for the clients that were registered with the previous engine. */
  expect(seats: readonly StoredSeat[]): void {
    const until = this.#parts.clock.monotonic() + RETURN_MS
    this.#stored = JSON.stringify(seats)
    for (const { worker, handlers } of seats) {
      const seat = { worker, handlers, session: 0 }
      this.#called.set(worker, { seat, via: undefined, question: 0, answeredAt: undefined, until })
    }
    if (seats.length > 0) this.#forgetLater()
  }

  /** Rebuilds the client list after connections or their registrations have changed. */
  update(connections: Iterable<WorkerConnection<R>>): void {
    const latest = new Map<string, readonly [Seat, WorkerConnection<R>]>()
    for (const via of connections)
      for (const seat of via.seats) {
        const session = latest.get(seat.worker)?.[0].session ?? -1
        if (seat.session > session || (seat.session === session && via.isOpen))
          latest.set(seat.worker, [seat, via])
      }
    for (const [worker, { via }] of this.#called)
      if (via !== undefined && !latest.has(worker)) this.#called.delete(worker)
    for (const [worker, [seat, via]] of latest) {
      const known = this.#called.get(worker)
      if (known?.seat.left !== undefined) this.#leftAt = this.#parts.clock.monotonic()
      if (known?.via === via && known.seat.session === seat.session) known.seat = seat
      else this.#called.set(worker, this.#ask({ seat, via, question: 0, answeredAt: undefined, until: 0 }))
    }
    this.#store()
  }

  /**
   * Queries the clients again, because a failure may have outdated their responses. If `registrations` is given,
   * queries only those clients.
   */
  doubt(seats?: readonly Seat[]): void {
    for (const [worker, called] of this.#called)
      if (called.via !== undefined && seats?.some(seat => seat.worker === worker) !== false) this.#ask(called)
  }

  /** Sends the pending queries. Called at the end of each turn. */
  flush(): void {
    if (!this.#isDue) return
    this.#isDue = false
    const asked = new Set<string>()
    for (const [worker, called] of this.#called) {
      if (called.question > 0 || called.via === undefined) continue
      called.question = ++this.#questions
      called.via.ask({ asker: '', worker, number: called.question })
      asked.add(worker)
    }
    for (const [name, { client }] of this.#offers)
      if (asked.has(client?.worker ?? '')) this.#offers.delete(name)
  }

  /**
   * Records a client's response. Returns false if the response is to an outdated query or came over an outdated
   * connection.
   */
  answered(
    via: WorkerConnection<R>,
    { worker, number }: Question,
    attempts: readonly KeptAttempt[],
  ): boolean {
    const called = this.#called.get(worker)
    if (called?.via !== via || called.question !== number) return false
    called.answeredAt = this.#parts.clock.monotonic()
    for (const [name, number, state] of attempts) {
      if (state === 'held' || state === 'left') this.#leftAt = called.answeredAt
      if (state !== 'returned' || !this.#offers.has(name))
        this.#offers.set(name, { via, state, client: { worker, number } })
    }
    if (attempts.length > 0) this.#forgetLater()
    return true
  }

  /** Records attempts that another node's workers are running. */
  named(via: WorkerConnection<R>, names: Iterable<string>): void {
    for (const name of names) this.#offers.set(name, { via, state: 'left' })
    this.#forgetLater()
  }

  /**
   * Removes and returns the report of an attempt. A `returned` report may describe an earlier invocation with the same
   * name, so it counts only when no further reports are expected (`isLast`).
   */
  take(name: string, isLast: boolean): Offer<R> | undefined {
    const offer = this.#offers.get(name)
    if (offer?.state === 'returned' && !isLast) return undefined
    this.#offers.delete(name)
    return offer
  }

  /** Returns true if a client with this handler has yet to report its attempts. */
  awaits(name: string): boolean {
    const now = this.#parts.clock.monotonic()
    let isAwaited = false
    for (const called of this.#called.values()) {
      if (!called.seat.handlers.includes(name)) continue
      // The client's earlier response has expired, so query it again.
      if (called.answeredAt !== undefined && now - called.answeredAt >= KEPT_MS) this.#ask(called)
      if (called.answeredAt === undefined && now < called.until) isAwaited = true
    }
    return isAwaited
  }

  haveAnswered(seats: readonly Seat[]): boolean {
    return seats.every(({ worker }) => this.#called.get(worker)?.answeredAt !== undefined)
  }

  /** Returns true if a client may be running attempts of the handler for which no engine holds a permit. */
  isUncounted(handler: string): boolean {
    const now = this.#parts.clock.monotonic()
    for (const { seat, answeredAt, until } of this.#called.values()) {
      if (!seat.handlers.includes(handler)) continue
      if (now < this.#leftAt + COUNTED_MS || (answeredAt === undefined && now < until)) return true
      if (seat.left?.some(name => handlerOf(name) === handler) === true) return true
    }
    return false
  }

  /** True if a client may be running attempts of any handler that no engine is tracking. */
  get isAnyUncounted(): boolean {
    return [...this.#called.values()].some(
      ({ seat }) => (seat.left?.length ?? 0) > 0 || seat.handlers.some(name => this.isUncounted(name)),
    )
  }

  /**
   * Called at shutdown. If no attempts remain on clients, clears the stored registrations so that the next engine does
   * not wait.
   */
  end(isAnyLeft: boolean): void {
    if (!isAnyLeft && this.#stored !== '[]') this.#parts.seatsChanged([])
    this.#hasEnded = true
  }

  stop(): void {
    this.#forgetting?.cancel()
  }

  #ask(called: Called<R>): Called<R> {
    called.question = 0
    called.answeredAt = undefined
    called.until = this.#parts.clock.monotonic() + LEFT_MS
    this.#isDue = true
    return called
  }

  #store(): void {
    const seats = [...this.#called.values()].map(({ seat: { worker, handlers } }) => ({ worker, handlers }))
    const text = JSON.stringify(seats)
    if (text === this.#stored || this.#hasEnded) return
    this.#stored = text
    this.#parts.seatsChanged(seats)
  }

  /** Schedules the reports to expire, because workers abandon attempts that no engine reclaims. */
  #forgetLater(): void {
    this.#forgetting?.cancel()
    this.#forgetting = this.#parts.clock.setTimer(KEPT_MS, () => {
      this.#offers.clear()
      for (const [worker, { via }] of this.#called) if (via === undefined) this.#called.delete(worker)
      this.#store()
    })
  }
}
