/**
 * Retains detached runs: forwarded runs that were still executing when their owning engine shut down or released its
 * database slot. The workers' reports are buffered until a successor takes the slot, and are then replayed in order.
 * See K5 to K7 in docs/internals/failover.md.
 *
 * A run that no engine reclaims in time is abandoned, because the task's owner will have restarted it.
 */

import type { ByteWriter } from '../../lib/bytes.ts'
import type { OutcomeMessage } from '../../model/wire/worker-protocol.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import { keptOutcome } from './attempt-reports.ts'
import type { ForwardedRun, Origin } from './forwarded-run.ts'

/**
 * How long a run is retained after it was detached or last offered. Must exceed the time that a slot can be without an
 * engine.
 */
export const KEPT_MS = 20_000
const LOOK_MS = 1000

interface Left {
  readonly node: string
  readonly run: ForwardedRun
  outcome: OutcomeMessage | undefined
  until: number
}

export class LeftRuns implements Origin {
  readonly #clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly #giveUp: (run: ForwardedRun) => void
  readonly #runs = new Map<ForwardedRun, Left>()
  #timer: Timer | undefined

  /** `abandon` is called for an expired run, which a local worker may still be executing. */
  constructor(clock: Pick<Clock, 'monotonic' | 'setTimer'>, giveUp: (run: ForwardedRun) => void) {
    this.#clock = clock
    this.#giveUp = giveUp
  }

  get size(): number {
    return this.#runs.size
  }

  keep(node: string, run: ForwardedRun): void {
    const left: Left = { node, run, outcome: undefined, until: this.#clock.monotonic() + KEPT_MS }
    this.#runs.set(run, left)
    run.origin = this
    this.#timer ??= this.#clock.setTimer(LOOK_MS, () => this.#look())
  }

  /** Returns the node's detached runs, to be offered to its new engine, and extends their retention. */
  offer(node: string): readonly ForwardedRun[] {
    const until = this.#clock.monotonic() + KEPT_MS
    const runs: ForwardedRun[] = []
    for (const left of this.#runs.values()) {
      if (left.node !== node) continue
      left.until = until
      runs.push(left.run)
    }
    return runs
  }

  /**
   * Hands a run to the engine that reclaimed it, and writes the buffered reports to `out`. Returns false if the run has
   * expired.
   */
  resume(run: ForwardedRun, to: Origin, out: ByteWriter): boolean {
    const left = this.#runs.get(run)
    if (left === undefined) return false
    this.#runs.delete(run)
    run.tellCarrier()
    run.reports.replay(out, run.remoteHandle, this.#clock.monotonic())
    if (left.outcome !== undefined) to.answer(run, left.outcome)
    return true
  }

  stop(): void {
    this.#timer?.cancel()
    this.#timer = undefined
  }

  #look(): void {
    this.#timer = undefined
    const now = this.#clock.monotonic()
    for (const [run, { until }] of this.#runs) {
      if (until > now) continue
      this.#runs.delete(run)
      run.origin = undefined
      this.#giveUp(run)
    }
    if (this.#runs.size > 0) this.#timer = this.#clock.setTimer(LOOK_MS, () => this.#look())
  }

  // --- RunOrigin

  carried(): void {}

  started(run: ForwardedRun, at: number): void {
    run.reports.startedAt = at
  }

  progress(run: ForwardedRun, json: string): void {
    run.reports.progress = json
  }

  log(run: ForwardedRun, json: string): void {
    run.reports.log(json)
  }

  said(run: ForwardedRun, bytes: Uint8Array): void {
    run.reports.said(bytes.slice(), this.#clock.monotonic())
  }

  answer(run: ForwardedRun, outcome: OutcomeMessage): void {
    const left = this.#runs.get(run)
    if (left !== undefined) left.outcome = keptOutcome(outcome)
  }
}
