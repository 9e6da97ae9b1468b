/**
 * Whether an attempt with steps is busy, and whether it still counts. Its handler is left only while no step is under way.
 *
 * A handler whose attempt no longer counts is left too, as its results could not be kept: it begins no further step.
 */

import type { KeptSteps } from './replayed-steps.ts'
import type { StepLog } from './step-log.ts'
import { NOTHING, type StepsAttempt, type StepsHost } from './step-options.ts'
import { Turns } from './turns.ts'
import { Waits } from './waits.ts'

export class Attempt implements StepsAttempt {
  readonly waits: Waits
  readonly turns: Turns
  /** Called when nothing more comes of the handler. */
  onEnd: (() => void) | undefined
  readonly #host: Pick<StepsHost, 'leave'>
  readonly #log: StepLog
  /** Steps under way, and results that are about to be given. */
  #active = 0
  /** Called once no step is under way. */
  readonly #idle: Array<() => void> = []
  #isAborted = false
  /** The handler has asked for something since. */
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

  /** It no longer counts: nothing that is said of it is heard. */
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

  /** `isAsking`: it waits for an answer, which nobody gives any more. */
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

  /** What waits to be kept never is. A handler that is busy with something else ends by itself, or asks for the next step. */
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
