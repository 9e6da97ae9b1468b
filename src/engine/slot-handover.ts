/**
 * Tells a database slot's next engine which occurrences the handover has delayed. A stopping engine stores the time up to
 * which it has served. The misfire policy applies only to a task that was already overdue at that time.
 */

import type { EngineBase } from './assembly/base.ts'
import type { Execution } from './assembly/execution.ts'
import type { Identity } from './store/meta.ts'

/** A run that has been queued for longer waits for something else than the shutdown, such as a limit. */
const SHUTDOWN_DELAY_MS_MAX = 5000

interface SlotHandoverHost extends Pick<EngineBase, 'clock' | 'mesh'> {
  readonly execution: Pick<Execution, 'dispatcher' | 'lifecycle' | 'recordTimers'>
  readonly isLoading: boolean
}

export class SlotHandover {
  /**
   * The earliest start of a scheduler that this process has seen alive, in epoch ms. Set this before startup. An earlier
   * time may have been downtime.
   */
  servedSince = Number.POSITIVE_INFINITY
  /** The time to store when this engine stops, in epoch ms. Undefined before the shutdown, and without a database slot. */
  servedUntil: number | undefined
  readonly #engine: SlotHandoverHost
  /** When the handover to this engine began, in epoch ms. */
  #beganAt = Number.POSITIVE_INFINITY
  /** The end of the latest possible downtime, in epoch ms. No earlier time is passed on to the next engine. */
  #downtimeEndedAt = Number.NEGATIVE_INFINITY
  /** When the shutdown began to take workers from this engine, in epoch ms. */
  #shutdownAt = Number.POSITIVE_INFINITY

  constructor(engine: SlotHandoverHost) {
    this.#engine = engine
  }

  /**
   * Call this before the engine acquires its ranges, with the time that the previous engine has stored. A new slot has no
   * previous engine, but can receive ranges whose occurrences another slot's handover has delayed.
   */
  takeOver(identity: Pick<Identity, 'servedUntil' | 'stoppedAt' | 'fresh'>): void {
    const { clock, mesh } = this.#engine
    const { servedUntil = Number.POSITIVE_INFINITY, stoppedAt = 0, fresh } = identity
    // No downtime has followed the previous engine, and that engine has excluded any earlier one.
    if (stoppedAt >= this.servedSince) this.#beganAt = servedUntil
    else this.#beganAt = fresh ? this.servedSince : Math.max(servedUntil, this.servedSince)
    this.#downtimeEndedAt = Math.min(this.#beganAt, clock.now())
    if (Number.isFinite(this.#beganAt)) mesh?.ranges.rebalancing.tookOver(clock.now() - this.#beganAt)
  }

  /** Call this when the shutdown begins. From then on, the shutdown itself can leave a handler without a worker. */
  beginShutdown(): void {
    const { clock, mesh, execution, isLoading } = this.#engine
    if (mesh?.membership.view.isKeptOnce !== true) return
    const now = clock.now()
    // A failover engine has lost its workers when its host began to stop.
    this.#shutdownAt = this.servedUntil ?? now
    // This engine may not have caught up with the previous handover yet.
    const isCatchingUp = isLoading || mesh.ranges.rebalancing.areWorkersReconnecting
    const firstUnserved = Math.min(now, execution.recordTimers.nextDueAt)
    const until = Math.min(firstUnserved - 1, isCatchingUp ? this.#beganAt : now, this.#shutdownAt)
    this.servedUntil = Math.max(until, this.#downtimeEndedAt)
    this.excludeQueuedRuns()
  }

  /**
   * A queued run is not stored, so the next engine opens it again. Call this when the shutdown has ended the last attempts,
   * because closing workers return the runs that were in transit.
   */
  excludeQueuedRuns(): void {
    if (this.servedUntil === undefined) return
    const { dispatcher, lifecycle } = this.#engine.execution
    for (const name of dispatcher.queues.waitingRuns().keys())
      for (const run of dispatcher.queues.ownRuns(name).flat()) {
        const hadWorker = dispatcher.hasWorker(name) || !lifecycle.occurrences.wasOpenedWithoutWorker(run)
        if (hadWorker && !run.isForwarded && run.instant > this.#shutdownAt - SHUTDOWN_DELAY_MS_MAX)
          this.servedUntil = Math.min(this.servedUntil, run.instant - 1)
      }
  }
}
