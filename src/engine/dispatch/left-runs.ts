/**
 * Left runs: attempts of an engine that has closed in order, or gave back its place, while workers here were in the midst of them. Another
 * engine takes that place (docs/internals/failover.md, K5 to K7). Until then what the workers say is kept here, and the next engine gets it in its order, as if it
 * had given them the runs itself.
 *
 * A run that no engine asks for is given up after a while: the owner of its task has begun it again.
 */

import type { ByteWriter } from '../../lib/bytes.ts'
import type { OutcomeMessage } from '../../model/wire/worker-protocol.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import { keptOutcome } from './attempt-reports.ts'
import type { ForwardedRun, Origin } from './forwarded-run.ts'

/** How long a run is kept from when it was left or offered last, ms. It has to be longer than a place is without an engine. */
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

  /** `giveUp`: a worker here has the run still. */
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

  /** Those of the node, whose new engine is about to hear of them. */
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

  /** Its new engine asks for it, and is told in `out` what was said meanwhile. False: it was given up. */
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

  // --- Origin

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
