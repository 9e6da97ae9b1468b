/**
 * Tells the handlers of at-least-once workflows that their steps are committed. The steps that one turn records in a
 * range share one wait, because a wait costs more than recording a step.
 */

import type { LogPosition } from '../commit-log.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRun } from '../live-run.ts'
import type { StepBarrier } from '../step-barrier.ts'

interface StepCommitsParts extends Pick<RunContext, 'commitLog' | 'ownership' | 'requestTurnEnd'> {
  readonly barrier: StepBarrier
  readonly acknowledge: (run: LiveRun, number: number) => void
  readonly retryLater: (retry: () => void) => void
}

/** The step message `number` of the attempt `handle`. */
class PendingStep {
  readonly run: LiveRun
  readonly handle: number
  readonly number: number

  constructor(run: LiveRun, number: number) {
    this.run = run
    this.handle = run.handle
    this.number = number
  }

  get isAwaited(): boolean {
    return this.run.handle === this.handle && !this.run.record.gone
  }
}

interface RangeSteps {
  readonly position: LogPosition
  readonly steps: PendingStep[]
}

export class StepCommits {
  readonly #parts: StepCommitsParts
  /** This turn's steps, by range. */
  #recorded: Map<number, RangeSteps> | undefined

  constructor(parts: StepCommitsParts) {
    this.#parts = parts
  }

  /** Acknowledges the step message once the run's latest change is committed, however long that takes. */
  add(run: LiveRun, number: number): void {
    const { record } = run
    this.#recorded ??= new Map()
    let group = this.#recorded.get(record.range)
    if (group === undefined) {
      group = { position: this.#parts.commitLog().position(), steps: [] }
      group.position.needsMajority = true
      this.#recorded.set(record.range, group)
      this.#parts.requestTurnEnd()
    }
    group.position.add(record)
    group.steps.push(new PendingStep(run, number))
  }

  /** Called at the end of each turn, before the journal is flushed. */
  flush(): void {
    const recorded = this.#recorded
    if (recorded === undefined) return
    this.#recorded = undefined
    for (const [range, { position, steps }] of recorded)
      this.#parts.commitLog().committed(position, error => {
        if (error === undefined) this.#onCommitted(range, steps)
        else if (error.code !== 'STORE_FAILED') this.#retry(steps.filter(({ isAwaited }) => isAwaited))
      })
  }

  #onCommitted(range: number, steps: readonly PendingStep[]): void {
    const { barrier, ownership, acknowledge } = this.#parts
    const progress = ownership().catchUpWithReplicas(range)
    for (const step of steps)
      if (step.isAwaited) barrier.pass(step.run, progress, () => acknowledge(step.run, step.number))
  }

  #retry(steps: readonly PendingStep[]): void {
    if (steps.length === 0) return
    this.#parts.retryLater(() => {
      for (const step of steps) if (step.isAwaited) this.add(step.run, step.number)
    })
  }
}
