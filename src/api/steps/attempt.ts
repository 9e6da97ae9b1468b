/**
 * Tracks whether a workflow attempt is busy, aborted or finished. The handler is suspended only while no step is in
 * flight.
 *
 * An aborted attempt is also suspended before its next step, because its results could not be stored.
 */

import type { KeptSteps } from './replayed-steps.ts'
import type { StepLog } from './step-log.ts'
import { NOTHING, type StepsAttempt, type StepsHost } from './step-options.ts'
import { Turns } from './turns.ts'
import { Waits } from './waits.ts'

export class Attempt implements StepsAttempt {
  readonly waits: Waits
  readonly turns: Turns
  /** Called when the attempt finishes or is suspended. */
  onEnd: (() => void) | undefined
  readonly #host: Pick<StepsHost, 'leave'>
  readonly #log: StepLog
  /** The number of steps in flight, plus results that are about to be delivered. */
  #active = 0
  /** Callbacks that wait until no step is in flight. */
  readonly #idle: Array<() => void> = []
  #isAborted = false
  /** True if the handler is waiting for something that the abort has blocked. */
  #isRefused = false
  #isOver = false

  constructor(host: StepsHost, log: StepLog, kept: KeptSteps) {
    this.#host = host
    this.#log = log
    this.turns = new Turns({ host, attempt: this, log })
    this.waits = new Waits({ host, attempt: this, log, kept })
  }

  get hasEnded(): boolean {
    return this.#isOver
  }

  /** True after an abort. The engine ignores further step updates from this attempt. */
  get isAborted(): boolean {
    return this.#isAborted
  }

  get isBusy(): boolean {
    return this.#active > 0
  }

  began(): void {
    this.#active++
  }

  ended(): void {
    this.#active--
    if (this.#isAborted) this.#leaveIfAborted()
    if (this.#active > 0) return
    if (this.#idle.length > 0) for (const done of this.#idle.splice(0)) done()
    this.waits.leaveIfLong()
  }

  keep(followUps?: readonly Uint8Array[]): Promise<void> {
    const kept = this.#log.keep(followUps)
    if (this.#isAborted) this.#leaveIfAborted()
    return kept
  }

  whenIdle(done: () => void): void {
    if (this.#active === 0) done()
    else this.#idle.push(done)
  }

  /** `isFetching` is true if the attempt is waiting for result chunks, which will now never arrive. */
  abort(isAsking: boolean): void {
    this.#isAborted = true
    this.turns.abort()
    if (isAsking) this.#isRefused = true
    this.#leaveIfAborted()
  }

  refusal(): Promise<never> | undefined {
    if (!this.#isAborted) return undefined
    this.#isRefused = true
    this.#leaveIfAborted()
    return NOTHING
  }

  /**
   * Suspends an aborted attempt that is stuck on a commit or a blocked step. A handler that is still working will
   * either finish or reach its next step.
   */
  #leaveIfAborted(): void {
    const { savingCount } = this.#log
    if (this.#isOver || savingCount < this.#active) return
    if (savingCount > 0 || this.#isRefused) this.leave()
  }

  leave(): void {
    this.end()
    this.#host.leave()
  }

  end(): void {
    this.#isOver = true
    this.waits.stop()
    this.onEnd?.()
  }
}
