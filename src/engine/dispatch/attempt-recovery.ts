import { parseKept, type Question } from '../../model/wire/roll-call.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { StoredSeat } from '../store/meta.ts'
import type { DueRun } from './due-run.ts'
import type { InFlightAttempts } from './in-flight-attempts.ts'
import { LEFT_MS, type RollCall } from './roll-call.ts'
import type { Attempt, WorkerConnection } from './worker-connection.ts'
import type { Workers } from './workers.ts'

/** The engine's side of the recovery. */
export interface RecoveryHost<R extends DueRun> {
  /** Of an own attempt (attemptName). */
  nameOf(run: R): string
  /** Workers have named attempts: `rollCall` has them. */
  offered(): void
  /** A client answers another engine. */
  kept(question: Question, attempts: string): void
  seatsChanged(seats: readonly StoredSeat[]): void
}

interface RecoveryParts<R extends DueRun> {
  readonly clock: Clock
  readonly workers: Workers<R>
  readonly rollCall: RollCall<R>
  readonly attempts: Pick<InFlightAttempts<R>, 'lose' | 'transfer' | 'untrack' | 'releasePermit'>
  readonly host: RecoveryHost<R> | undefined
  /** The worker no longer runs its handlers. */
  gone(connection: WorkerConnection<R>): void
}

export class AttemptRecovery<R extends DueRun> {
  readonly #parts: RecoveryParts<R>
  /** Closed connections whose clients may reconnect, with the timer of the grace period. Undefined: the grace period is over. */
  readonly #disconnected = new Map<WorkerConnection<R>, Timer | undefined>()
  #stopped = false

  constructor(parts: RecoveryParts<R>) {
    this.#parts = parts
  }

  /** A worker retains the named attempts: for this engine's successor if `isLeaving`, and otherwise from its predecessor. */
  left(connection: WorkerConnection<R>, names: ReadonlySet<string>, isLeaving: boolean): void {
    const { host } = this.#parts
    if (host === undefined) return
    if (!isLeaving) {
      this.#parts.rollCall.named(connection, names)
      return host.offered()
    }
    for (const attempt of [...connection.attempts.values()]) {
      const { run, over, handle } = attempt
      if (over !== undefined || run.isForwarded || !names.has(host.nameOf(run))) continue
      connection.detach(attempt)
      this.#parts.attempts.releasePermit(handle, true)
      this.#parts.attempts.untrack(attempt)
    }
  }

  /** A client reports the attempts that it still has. */
  kept(via: WorkerConnection<R>, question: Question, attempts: string): void {
    const { host } = this.#parts
    if (question.asker !== '') return host?.kept(question, attempts)
    if (!this.#parts.rollCall.answered(via, question, parseKept(attempts))) return
    for (const holder of [...this.#parts.workers])
      if (holder.seats.some(({ worker }) => worker === question.worker))
        for (const attempt of [...holder.attempts.values()]) this.#move(attempt, false)
    host?.offered()
  }

  closed(connection: WorkerConnection<R>, death?: string): void {
    const { seats, isRemote } = connection
    this.#parts.rollCall.doubt(isRemote ? undefined : seats)
    if (seats.length === 0 || this.#stopped) return this.#remove(connection, death)
    this.#disconnected.set(
      connection,
      this.#parts.clock.setTimer(LEFT_MS, () => this.#disconnected.set(connection, undefined)),
    )
    const handlers = new Set(seats.flatMap(seat => seat.handlers))
    for (const attempt of [...connection.attempts.values()]) {
      if (connection.mayHaveBegun(attempt) && handlers.has(attempt.run.name)) continue
      // The host may have aborted it when it was told of another.
      if (!connection.attempts.has(attempt.handle)) continue
      this.#parts.attempts.lose(attempt, death)
      connection.detach(attempt)
    }
    this.#parts.gone(connection)
  }

  /** Removes closed connections whose clients have reconnected or timed out. Forwarded runs also wait until their owners have reached the client. */
  flush(): void {
    if (this.#disconnected.size === 0) return
    for (const [connection, timer] of this.#disconnected) {
      const isForOthers = ({ run, over }: Attempt<R>): boolean => run.isForwarded && over === undefined
      const isHeard = this.#parts.rollCall.haveAnswered(connection.seats)
      if (timer !== undefined && (!isHeard || [...connection.attempts.values()].some(isForOthers))) continue
      timer?.cancel()
      this.#disconnected.delete(connection)
      this.#remove(connection)
    }
  }

  stop(): void {
    this.#stopped = true
    for (const timer of this.#disconnected.values()) timer?.cancel()
  }

  #remove(connection: WorkerConnection<R>, death?: string): void {
    // The host may abort another attempt when it is told of one, so the worker stays known until all are over.
    for (const attempt of connection.attempts.values())
      if (!this.#move(attempt, true)) this.#parts.attempts.lose(attempt, death)
    this.#parts.workers.remove(connection)
    this.#parts.gone(connection)
    connection.clear()
  }

  /** Moves an attempt to the connection over which its client reported it, if there is one. `isLast`: the attempt is lost otherwise. */
  #move(attempt: Attempt<R>, isLast: boolean): boolean {
    const { run, credit } = attempt
    const { host } = this.#parts
    if (this.#parts.rollCall.isEmpty || host === undefined || run.isForwarded || attempt.over !== undefined)
      return false
    const { via, state, client } = this.#parts.rollCall.take(host.nameOf(run), isLast) ?? {}
    const to = via?.credits.get(run.name)
    const isThere = via === credit.worker && (state === 'held' || !via.isOpen)
    if (to === undefined || client === undefined || isThere) return false
    this.#parts.attempts.transfer(attempt, to, client)
    return true
  }
}
