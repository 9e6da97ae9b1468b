/**
 * The roll call, as the engine that owns runs holds it: which workers have attempts that another engine handed out, or this one over a connection
 * that is lost. A node names them in its hello (left-runs.ts). Clients have seats, and are asked whenever an engine or a connection may have gone.
 *
 * Invariant: no attempt of a handler is held for lost, and no run that may have begun is begun, before each client that has the handler has
 * answered a question that was asked after the loss, or has had its time for that. Noticed by: test/engine/mesh/client/outliving.long.test.ts.
 *
 * Without clients nothing is asked, and nothing waits.
 */

import { handlerOf } from '../../model/task/policy-text.ts'
import type { KeptAttempt, KeptState, Question, Seat } from '../../model/wire/roll-call.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { StoredSeat } from '../store/meta.ts'
import type { DueRun } from './due-run.ts'
import { KEPT_MS } from './left-runs.ts'
import type { WorkerConnection } from './worker-connection.ts'

/** So long a worker has to say which attempts it has, ms. More: runs of a client that has died begin again later. Less: those of a slow one twice. */
export const LEFT_MS = 5000
/** The same from a start, for the clients of the engine before: their dials may be 5 s apart by then. */
const RETURN_MS = 10_000
/** So long after attempts have gone on their permits are counted again, ms. */
const COUNTED_MS = 1000

/** A worker has an attempt, and is reached by this connection. */
export interface Offer<R extends DueRun> {
  readonly via: WorkerConnection<R>
  readonly state: KeptState
  /** Undefined: it is a node's own worker. */
  readonly client?: { readonly worker: string; readonly number: number }
}

interface Called<R extends DueRun> {
  seat: Seat
  /** Undefined: it is known from the store only. */
  via: WorkerConnection<R> | undefined
  /** The number of the question that counts; 0: it is yet to be asked. */
  question: number
  /** When it answered that, monotonic ms; undefined: it has not. */
  answeredAt: number | undefined
  until: number
}

interface RollCallParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  /** Clients have come or gone, or have other handlers. */
  readonly seatsChanged: (seats: readonly StoredSeat[]) => void
}

export class RollCall<R extends DueRun> {
  readonly #parts: RollCallParts
  /** By worker. */
  readonly #called = new Map<string, Called<R>>()
  /** By the names of attempts. */
  readonly #offers = new Map<string, Offer<R>>()
  #questions = 0
  #isDue = false
  #hasEnded = false
  #stored = '[]'
  /** When a client last had attempts to go on with, monotonic ms. */
  #leftAt = Number.NEGATIVE_INFINITY
  #forgetting: Timer | undefined

  constructor(parts: RollCallParts) {
    this.#parts = parts
  }

  /** No client is known, and nothing is offered. */
  get isEmpty(): boolean {
    return this.#called.size + this.#offers.size === 0
  }

  /** The engine before this one knew these. */
  expect(seats: readonly StoredSeat[]): void {
    const until = this.#parts.clock.monotonic() + RETURN_MS
    this.#stored = JSON.stringify(seats)
    for (const { worker, handlers } of seats) {
      const seat = { worker, handlers, session: 0 }
      this.#called.set(worker, { seat, via: undefined, question: 0, answeredAt: undefined, until })
    }
    if (seats.length > 0) this.#forgetLater()
  }

  /** Connections have come or gone, or name other seats. */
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

  /** An engine may have gone: what clients have said so far is not all. With `seats` only the way to these is lost. */
  doubt(seats?: readonly Seat[]): void {
    for (const [worker, called] of this.#called)
      if (called.via !== undefined && seats?.some(seat => seat.worker === worker) !== false) this.#ask(called)
  }

  /** The end of a turn: asks. */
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

  /** A client has answered. False: it is asked again already, or elsewhere. */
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

  /** The workers of another node have these attempts. */
  named(via: WorkerConnection<R>, names: Iterable<string>): void {
    for (const name of names) this.#offers.set(name, { via, state: 'left' })
    this.#forgetLater()
  }

  /**
   * Where the attempt is, said once. One that was given back may be an earlier one of that name: so it counts only when nobody else will name
   * the attempt (`isLast`).
   */
  take(name: string, isLast: boolean): Offer<R> | undefined {
    const offer = this.#offers.get(name)
    if (offer?.state === 'returned' && !isLast) return undefined
    this.#offers.delete(name)
    return offer
  }

  /** A client with this handler has yet to say what it has. */
  awaits(name: string): boolean {
    const now = this.#parts.clock.monotonic()
    let isAwaited = false
    for (const called of this.#called.values()) {
      if (!called.seat.handlers.includes(name)) continue
      // What it said then is forgotten.
      if (called.answeredAt !== undefined && now - called.answeredAt >= KEPT_MS) this.#ask(called)
      if (called.answeredAt === undefined && now < called.until) isAwaited = true
    }
    return isAwaited
  }

  haveAnswered(seats: readonly Seat[]): boolean {
    return seats.every(({ worker }) => this.#called.get(worker)?.answeredAt !== undefined)
  }

  /** Runs of the handler may go on at a client for which nobody holds a permit. */
  isUncounted(handler: string): boolean {
    const now = this.#parts.clock.monotonic()
    for (const { seat, answeredAt, until } of this.#called.values()) {
      if (!seat.handlers.includes(handler)) continue
      if (now < this.#leftAt + COUNTED_MS || (answeredAt === undefined && now < until)) return true
      if (seat.left?.some(name => handlerOf(name) === handler) === true) return true
    }
    return false
  }

  /** The same of any handler. */
  get isAnyUncounted(): boolean {
    return [...this.#called.values()].some(
      ({ seat }) => (seat.left?.length ?? 0) > 0 || seat.handlers.some(name => this.isUncounted(name)),
    )
  }

  /** This engine ends. Unless it leaves attempts with clients, the next one waits for none. */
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

  /** Workers give up what nobody has asked for. */
  #forgetLater(): void {
    this.#forgetting?.cancel()
    this.#forgetting = this.#parts.clock.setTimer(KEPT_MS, () => {
      this.#offers.clear()
      for (const [worker, { via }] of this.#called) if (via === undefined) this.#called.delete(worker)
      this.#store()
    })
  }
}
