/**
 * Tracks each attempt from its dispatch to its end, and reports the end to the run's host.
 *
 * A timeout counts from the start of the handler. An attempt that waits in a busy worker has not started, so it cannot time out.
 */

import { InvariantError } from '../../errors.ts'
import { ByteWriter } from '../../lib/bytes.ts'
import type { AttemptReattachment } from '../../model/wire/attempt-reconciliation.ts'
import {
  type AbortReason,
  deathCauseOf,
  type OutcomeMessage,
  outcomeWithoutResult,
} from '../../model/wire/worker-protocol.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Permit } from '../limits/permit.ts'
import { AttemptDeadlines } from './attempt-deadlines.ts'
import type { DispatcherHost, DueRun } from './due-run.ts'
import type { Attempt, HandlerCredit } from './worker-connection.ts'
import type { Workers } from './workers.ts'

interface InFlightParts<R extends DueRun> {
  readonly workers: Pick<Workers<R>, 'holderOf'>
  hostOf(run: R): DispatcherHost<R>
  /** Makes the run idle, so that it can be offered again. */
  detach(run: R): void
}

export class InFlightAttempts<R extends DueRun> {
  readonly #clock: Clock
  readonly #parts: InFlightParts<R>
  readonly #deadlines: AttemptDeadlines<R>
  /** The permits of runs whose handler has a limit, by handle. A run holds its permit while it occupies a worker. */
  readonly #permits = new Map<number, Permit>()
  #count = 0
  #nextHandle = 1
  #returnedRun: R | undefined

  constructor(clock: Clock, parts: InFlightParts<R>) {
    this.#clock = clock
    this.#parts = parts
    this.#deadlines = new AttemptDeadlines(clock, due => this.#expire(due))
  }

  get count(): number {
    return this.#count
  }

  /**
   * The run that a worker has just handed back unstarted. It is set only during the host's `outcome` callback. If the
   * host queues the run again in that callback, the run goes to the front of the queue.
   */
  get returned(): R | undefined {
    return this.#returnedRun
  }

  newHandle(): number {
    return this.#nextHandle++
  }

  /** The current attempt of a sent run. */
  of(run: R): Attempt<R> {
    const attempt = this.#parts.workers.holderOf(run.handle)?.attempts.get(run.handle)
    if (attempt === undefined)
      throw new InvariantError(`no worker has the dispatched run ${run.handle} of handler "${run.name}"`)
    return attempt
  }

  holdPermit(handle: number, permit: Permit): void {
    this.#permits.set(handle, permit)
  }

  permitOf(handle: number): Permit | undefined {
    return this.#permits.get(handle)
  }

  /** Whether the worker must report when the handler starts, so that a rate limit can count the start. */
  needsStartReport(handle: number): boolean {
    return this.#permits.size > 0 && this.#permits.get(handle)?.awaitsStart === true
  }

  /**
   * Releases the permit of a run that no longer occupies a worker. `hasBegun` is true if the handler may have been
   * invoked.
   */
  releasePermit(handle: number, hasBegun: boolean): void {
    if (this.#permits.size === 0) return
    const permit = this.#permits.get(handle)
    this.#permits.delete(handle)
    permit?.release(hasBegun)
  }

  start(run: R, credit: HandlerCredit<R>, payloadBytes: number): void {
    this.#count++
    credit.worker.start(run, credit, payloadBytes)
  }

  /** Starts tracking an attempt that a worker already has. */
  adopt(run: R): void {
    run.handle = this.newHandle()
    run.place = 'sent'
    this.#count++
  }

  /** Continues the attempt over another connection, under a new handle. */
  transfer(attempt: Attempt<R>, to: HandlerCredit<R>, client: Omit<AttemptReattachment, 'lines'>): void {
    const { run, handle, credit, lines } = attempt
    credit.worker.abort(attempt, '', 'elsewhere')
    credit.worker.detach(attempt)
    this.#deadlines.cancel(attempt)
    const permit = this.#permits.get(handle)
    this.#permits.delete(handle)
    run.handle = this.newHandle()
    if (permit !== undefined) this.#permits.set(run.handle, permit)
    to.worker.resumeAttempt(run, to, { ...client, lines })
  }

  abort(run: R, reason: AbortReason): boolean {
    if (run.place !== 'sent')
      throw new InvariantError(
        `a run of handler "${run.name}" was aborted while its dispatch state was "${run.place}" (expected "sent")`,
      )
    const attempt = this.of(run)
    const holder = attempt.credit.worker
    const isWithWorker = holder.abort(attempt, this.#parts.hostOf(run).label(run), reason)
    if (isWithWorker) this.#permits.get(attempt.handle)?.endProbe()
    else this.releasePermit(attempt.handle, false)
    this.untrack(attempt)
    if (isWithWorker && holder.graceMs !== undefined) this.#deadlines.set(attempt, holder.graceMs)
    return isWithWorker
  }

  started(attempt: Attempt<R>, at: number): void {
    if (this.#permits.size > 0) this.#permits.get(attempt.handle)?.begin()
    this.#parts.hostOf(attempt.run).started(attempt.run, at)
    // Clock skew between nodes could make the elapsed time negative.
    const ranMs = attempt.resume === undefined ? 0 : Math.max(0, this.#clock.now() - at)
    if (attempt.timeoutMs > 0) this.#deadlines.set(attempt, Math.max(1, attempt.timeoutMs - ranMs))
  }

  ended(attempt: Attempt<R>, outcome: OutcomeMessage): void {
    const { run, endedLabel } = attempt
    this.releasePermit(attempt.handle, outcome.kind !== 'unstarted')
    const host = this.#parts.hostOf(run)
    if (endedLabel !== undefined) {
      this.#deadlines.cancel(attempt)
      return host.lateEnd(run, endedLabel, attempt.number, outcome)
    }
    this.untrack(attempt)
    if (outcome.kind === 'lost') host.lost(run, deathCauseOf(outcome))
    else if (outcome.kind === 'unstarted') this.returnUnstarted(run, outcome)
    else host.outcome(run, outcome)
  }

  /** Ends an attempt whose worker has disconnected. */
  lose(attempt: Attempt<R>, death: string | undefined): void {
    const { run, endedLabel, number, handle, credit } = attempt
    const host = this.#parts.hostOf(run)
    const mayHaveBegun = credit.worker.mayHaveBegun(attempt)
    this.releasePermit(handle, mayHaveBegun)
    if (endedLabel !== undefined) {
      this.#deadlines.cancel(attempt)
      return host.lateEnd(run, endedLabel, number, undefined)
    }
    attempt.endedLabel = ''
    this.untrack(attempt)
    if (mayHaveBegun) host.lost(run, death, run.by?.node)
    else host.outcome(run, outcomeWithoutResult(handle, 'unstarted'))
  }

  /** Stops tracking the attempt, without notifying the host. */
  untrack(attempt: Attempt<R>): void {
    this.#count--
    this.#deadlines.cancel(attempt)
    this.#parts.detach(attempt.run)
  }

  returnUnstarted(run: R, outcome: OutcomeMessage): void {
    this.#returnedRun = run
    this.#parts.hostOf(run).outcome(run, outcome)
    this.#returnedRun = undefined
  }

  /** Fails an attempt permanently, without sending it to a worker. */
  failUnsent(run: R, handle: number, message: string): void {
    const host = this.#parts.hostOf(run)
    // The host records the attempt as its own while it encodes the run. It would otherwise discard the outcome.
    host.write(run, new ByteWriter(), handle, 0, false)
    const now = this.#clock.now()
    const body = Buffer.from(JSON.stringify({ name: 'Error', message }))
    host.outcome(run, { handle, kind: 'fatal', startedAt: now, endedAt: now, body, followUps: [] })
  }

  stop(): void {
    this.#deadlines.stop()
  }

  #expire(due: ReadonlyArray<Attempt<R>>): void {
    const isOver = ({ endedLabel }: Attempt<R>): boolean => endedLabel !== undefined
    for (const { credit, handle } of due.filter(isOver)) {
      const { worker } = credit
      if (worker.attempts.has(handle)) worker.onStuck()
    }
    for (const attempt of due) {
      // The host may have ended this attempt while handling an earlier timeout.
      if (isOver(attempt)) continue
      const { run } = attempt
      this.abort(run, 'timeout')
      this.#parts.hostOf(run).timedOut(run)
    }
  }
}
