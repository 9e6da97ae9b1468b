/** Lets running attempts survive the loss of a connection or an engine. See docs/internals/failover.md. */

import { type AttemptQuery, parseReportedAttempts } from '../../../model/wire/attempt-reconciliation.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'
import type { StoredRegistration } from '../../store/meta.ts'
import type { DueRun } from '../due-run.ts'
import type { InFlightAttempts } from '../in-flight-attempts.ts'
import type { Attempt, WorkerConnection } from '../worker-connection.ts'
import type { Workers } from '../workers.ts'
import { ATTEMPT_REPORT_TIMEOUT_MS, type AttemptReconciler } from './attempt-reconciler.ts'

/** The engine callbacks that attempt recovery needs. */
export interface RecoveryHost<R extends DueRun> {
  /** Returns the identifier of the run's current attempt (see `attemptName`). This engine must own the run. */
  nameOf(run: R): string
  /** True if only the run's new owner may resume its attempt. A resumption by this engine would take the attempt from that owner. */
  hasPassedOn(run: R): boolean
  /** Called after workers have reported attempts that they still hold. */
  onAttemptsReported(): void
  /** Forwards a client's list of attempts to the engine that requested it. */
  forwardAttemptList(query: AttemptQuery, attempts: string): void
  onRegistrationsChanged(registrations: readonly StoredRegistration[]): void
}

interface RecoveryParts<R extends DueRun> {
  readonly clock: Clock
  readonly workers: Workers<R>
  readonly reconciler: AttemptReconciler<R>
  readonly attempts: Pick<InFlightAttempts<R>, 'lose' | 'transfer'>
  readonly host: RecoveryHost<R> | undefined
  /** Called when the worker's handlers are no longer available. */
  onWorkerGone(connection: WorkerConnection<R>): void
}

export class AttemptRecovery<R extends DueRun> {
  readonly #parts: RecoveryParts<R>
  /**
   * Closed connections whose clients may reconnect. The value is the grace period timer, or undefined after it has
   * fired.
   */
  readonly #disconnected = new Map<WorkerConnection<R>, Timer | undefined>()
  #stopped = false

  constructor(parts: RecoveryParts<R>) {
    this.#parts = parts
  }

  /** Handles a client's list of the attempts that it still holds. */
  onAttemptList(via: WorkerConnection<R>, query: AttemptQuery, attempts: string): void {
    const { host } = this.#parts
    if (query.asker !== '') return host?.forwardAttemptList(query, attempts)
    if (!this.#parts.reconciler.recordResponse(via, query, parseReportedAttempts(attempts))) return
    for (const holder of [...this.#parts.workers])
      if (holder.registrations.some(({ worker }) => worker === query.worker))
        for (const attempt of [...holder.attempts.values()]) this.#moveToNewConnection(attempt, false)
    host?.onAttemptsReported()
  }

  onClosed(connection: WorkerConnection<R>, death?: string): void {
    const { registrations, isRemote } = connection
    this.#parts.reconciler.requery(isRemote ? undefined : registrations)
    // An instance's process survives the failure of its engine, and then reports its attempts to another engine.
    const mayReconnect =
      connection.contact?.state !== 'dead' &&
      registrations.some(
        ({ isHosted, node, processIdentity }) =>
          isHosted !== true ||
          !isRemote ||
          node !== undefined ||
          (processIdentity !== undefined && connection.attempts.size > 0),
      )
    if (!mayReconnect || this.#stopped) return this.#removeConnection(connection, death)
    this.#disconnected.set(
      connection,
      this.#parts.clock.setTimer(ATTEMPT_REPORT_TIMEOUT_MS, () =>
        this.#disconnected.set(connection, undefined),
      ),
    )
    const handlers = registrations.flatMap(each => each.handlers)
    for (const attempt of [...connection.attempts.values()]) {
      if (connection.mayHaveBegun(attempt) && attempt.usesOneOf(handlers)) continue
      // The host may have aborted this attempt while handling the loss of an earlier one.
      if (!connection.attempts.has(attempt.handle)) continue
      this.#parts.attempts.lose(attempt, death)
      connection.detach(attempt)
    }
    this.#parts.onWorkerGone(connection)
  }

  /** Removes closed connections whose clients have reconnected or timed out. Forwarded runs also wait until their owners have reached the client. */
  flush(): void {
    if (this.#disconnected.size === 0) return
    for (const [connection, timer] of this.#disconnected) {
      const isLiveForwarded = ({ run, endedLabel }: Attempt<R>): boolean =>
        run.isForwarded && endedLabel === undefined
      const haveResponded = this.#parts.reconciler.haveResponded(connection.registrations)
      if (timer !== undefined && (!haveResponded || [...connection.attempts.values()].some(isLiveForwarded)))
        continue
      timer?.cancel()
      this.#disconnected.delete(connection)
      this.#removeConnection(connection)
    }
  }

  stop(): void {
    this.#stopped = true
    for (const timer of this.#disconnected.values()) timer?.cancel()
  }

  #removeConnection(connection: WorkerConnection<R>, death?: string): void {
    // The host may abort other attempts while handling a lost one, so the worker stays registered until all of them
    // have ended.
    for (const attempt of connection.attempts.values())
      if (!this.#moveToNewConnection(attempt, true)) this.#parts.attempts.lose(attempt, death)
    this.#parts.workers.remove(connection)
    this.#parts.onWorkerGone(connection)
    connection.clear()
  }

  /**
   * Moves an attempt to the connection over which its client reported it, and returns false if there is none. `isLast`
   * means that the attempt is declared lost if it cannot be moved now.
   */
  #moveToNewConnection(attempt: Attempt<R>, isLast: boolean): boolean {
    const { run, credit } = attempt
    const { host } = this.#parts
    if (
      this.#parts.reconciler.isEmpty ||
      host === undefined ||
      run.isForwarded ||
      attempt.endedLabel !== undefined ||
      host.hasPassedOn(run)
    )
      return false
    const { via, state, client } = this.#parts.reconciler.take(host.nameOf(run), isLast) ?? {}
    const to = via?.creditToResume(run.name)
    const isThere = via === credit.worker && (state === 'held' || !via.isOpen)
    if (to === undefined || client === undefined || isThere) return false
    this.#parts.attempts.transfer(attempt, to, client)
    return true
  }
}
