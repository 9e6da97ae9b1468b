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
import { cloneOutcome } from './attempt-reports.ts'
import type { ForwardedRun, RunOrigin } from './forwarded-run.ts'

/**
 * How long this node keeps a run whose owning engine has gone, waiting for a replacement engine to reclaim it. The time
 * must be longer than a failover takes.
 */
export const DETACHED_RETENTION_MS = 20_000
const EXPIRY_CHECK_INTERVAL_MS = 1000

interface DetachedRun {
  readonly node: string
  readonly run: ForwardedRun
  outcome: OutcomeMessage | undefined
  /** When the run is abandoned unless an engine reclaims it, in monotonic ms. */
  until: number
}

export class DetachedRuns implements RunOrigin {
  readonly #clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly #abandon: (run: ForwardedRun) => void
  readonly #runs = new Map<ForwardedRun, DetachedRun>()
  #timer: Timer | undefined

  /** `abandon` is called for an expired run, which a local worker may still be executing. */
  constructor(clock: Pick<Clock, 'monotonic' | 'setTimer'>, abandon: (run: ForwardedRun) => void) {
    this.#clock = clock
    this.#abandon = abandon
  }

  get size(): number {
    return this.#runs.size
  }

  retain(node: string, run: ForwardedRun): void {
    const detached: DetachedRun = {
      node,
      run,
      outcome: undefined,
      until: this.#clock.monotonic() + DETACHED_RETENTION_MS,
    }
    this.#runs.set(run, detached)
    run.origin = this
    this.#timer ??= this.#clock.setTimer(EXPIRY_CHECK_INTERVAL_MS, () => this.#expire())
  }

  /** Returns the node's detached runs, to be offered to its new engine, and extends their retention. */
  offer(node: string): readonly ForwardedRun[] {
    const until = this.#clock.monotonic() + DETACHED_RETENTION_MS
    const runs: ForwardedRun[] = []
    for (const detached of this.#runs.values()) {
      if (detached.node !== node) continue
      detached.until = until
      runs.push(detached.run)
    }
    return runs
  }

  /**
   * Hands a run to the engine that reclaimed it, and writes the buffered reports to `out`. Returns false if the run has
   * expired.
   */
  resume(run: ForwardedRun, to: RunOrigin, out: ByteWriter): boolean {
    const detached = this.#runs.get(run)
    if (detached === undefined) return false
    this.#runs.delete(run)
    run.reportWorker()
    run.reports.replay(out, run.remoteHandle, this.#clock.monotonic())
    if (detached.outcome !== undefined) to.reportOutcome(run, detached.outcome)
    return true
  }

  stop(): void {
    this.#timer?.cancel()
    this.#timer = undefined
  }

  #expire(): void {
    this.#timer = undefined
    const now = this.#clock.monotonic()
    for (const [run, { until }] of this.#runs) {
      if (until > now) continue
      this.#runs.delete(run)
      run.origin = undefined
      this.#abandon(run)
    }
    if (this.#runs.size > 0)
      this.#timer = this.#clock.setTimer(EXPIRY_CHECK_INTERVAL_MS, () => this.#expire())
  }

  // --- RunOrigin

  /** Never called, because a detached run is already with its worker. */
  afterRoundTrip(): void {}

  reportWorker(): void {}

  started(run: ForwardedRun, at: number): void {
    run.reports.startedAt = at
  }

  progress(run: ForwardedRun, json: string): void {
    run.reports.progress = json
  }

  log(run: ForwardedRun, json: string): void {
    run.reports.log(json)
  }

  reportSteps(run: ForwardedRun, bytes: Uint8Array): void {
    run.reports.addStepMessage(bytes.slice(), this.#clock.monotonic())
  }

  reportOutcome(run: ForwardedRun, outcome: OutcomeMessage): void {
    const detached = this.#runs.get(run)
    if (detached !== undefined) detached.outcome = cloneOutcome(outcome)
  }
}
