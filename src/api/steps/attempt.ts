/**
 * Tracks whether a workflow attempt is busy, aborted or finished. The handler is suspended only while no step is in
 * flight.
 *
 * An aborted attempt is also suspended before its next step, because its results could not be stored.
 */

import type { StepHistory } from './replayed-steps.ts'
import type { StepLog } from './step-log.ts'
import { NEVER_SETTLES, type StepsAttempt, type StepsHost } from './step-options.ts'
import { OutcomeSequencer } from './turns.ts'
import { Waits } from './waits.ts'

export class WorkflowAttempt implements StepsAttempt {
  readonly waits: Waits
  readonly turns: OutcomeSequencer
  /** Called when the attempt finishes or is suspended. */
  onEnd: (() => void) | undefined
  readonly #host: Pick<StepsHost, 'suspend'>
  readonly #log: StepLog
  /** The number of steps in flight, plus results that are about to be delivered. */
  #pendingWorkCount = 0
  /** Callbacks that wait until no step is in flight. */
  readonly #idleCallbacks: Array<() => void> = []
  #isAborted = false
  /** True if the handler is waiting for something that the abort has blocked. */
  #isBlocked = false
  #hasEnded = false

  constructor(host: StepsHost, log: StepLog, kept: StepHistory) {
    this.#host = host
    this.#log = log
    this.turns = new OutcomeSequencer({ host, attempt: this, log })
    this.waits = new Waits({ host, attempt: this, log, history: kept })
  }

  get hasEnded(): boolean {
    return this.#hasEnded
  }

  /** True after an abort. The engine adds no further steps of this attempt to the run. */
  get isAborted(): boolean {
    return this.#isAborted
  }

  /** True if the attempt is aborted or compensating, so that no ordinary step will start. */
  get isStopping(): boolean {
    return this.#isAborted || this.#log.steps.isCompensating
  }

  get isBusy(): boolean {
    return this.#pendingWorkCount > 0
  }

  beginWork(): void {
    this.#pendingWorkCount++
  }

  endWork(): void {
    this.#pendingWorkCount--
    if (this.#isAborted) this.#suspendIfAborted()
    if (this.#pendingWorkCount > 0) return
    if (this.#idleCallbacks.length > 0) for (const done of this.#idleCallbacks.splice(0)) done()
    this.waits.suspendIfIdle()
  }

  commit(followUps?: readonly Uint8Array[]): Promise<void> {
    const committed = this.#log.commit(followUps)
    if (this.#isAborted) this.#suspendIfAborted()
    return committed
  }

  whenIdle(done: () => void): void {
    if (this.#pendingWorkCount === 0) done()
    else this.#idleCallbacks.push(done)
  }

  /**
   * Aborts the attempt, so that no further step starts. `isFetching` is true if the attempt is waiting for large stored
   * results, which will now never arrive.
   */
  abort(isFetching: boolean): void {
    this.#isAborted = true
    this.turns.abort()
    if (isFetching) this.#isBlocked = true
    this.#suspendIfAborted()
  }

  blockIfAborted(): Promise<never> | undefined {
    if (!this.#isAborted) return undefined
    this.#isBlocked = true
    this.#suspendIfAborted()
    return NEVER_SETTLES
  }

  /**
   * Suspends an aborted attempt that is stuck on a commit or a blocked step. A handler that is still working will
   * either finish or reach its next step.
   */
  #suspendIfAborted(): void {
    const { pendingCommitCount } = this.#log
    if (this.#hasEnded || pendingCommitCount < this.#pendingWorkCount) return
    if (pendingCommitCount > 0 || this.#isBlocked) this.suspend()
  }

  suspend(): void {
    this.end()
    this.#host.suspend()
  }

  end(): void {
    this.#hasEnded = true
    this.waits.stop()
    this.onEnd?.()
  }
}
