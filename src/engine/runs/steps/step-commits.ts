/**
 * Tells the handlers of at-least-once workflows that their steps are committed. The steps that one turn records in a
 * range share one wait, because a wait costs more than recording a step.
 *
 * Invariant, tested by test/engine/runs/step-commits.test.ts: a step is acknowledged only after its own change is committed.
 * The confirmation of a later change proves that only if no replica has a hole.
 */

import type { LogPosition } from '../commit-log.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRun } from '../live-run.ts'
import { isEnding, type StepBarrier } from './step-barrier.ts'

interface StepCommitsParts extends Pick<RunContext, 'commitLog' | 'ownership' | 'requestTurnEnd'> {
  readonly barrier: StepBarrier
  readonly retryLater: (retry: () => void) => void
}

/** A step of the attempt `handle`. */
class PendingStep {
  readonly run: LiveRun
  readonly handle: number
  readonly passed: () => void

  constructor(run: LiveRun, passed: () => void) {
    this.run = run
    this.handle = run.handle
    this.passed = passed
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

  /** Calls `passed` once the run's latest change is committed and has passed the barrier, however long that takes. */
  add(run: LiveRun, passed: () => void): void {
    const { record } = run
    this.#recorded ??= new Map()
    let group = this.#recorded.get(record.range)
    if (group === undefined) {
      group = { position: this.#parts.commitLog().position(), steps: [] }
      this.#recorded.set(record.range, group)
      this.#parts.requestTurnEnd()
    }
    group.position.add(record)
    group.steps.push(new PendingStep(run, passed))
  }

  /** Called at the end of each turn, before the journal is flushed. A step that is added later causes another turn. */
  flush(): void {
    const recorded = this.#recorded
    if (recorded === undefined) return
    this.#recorded = undefined
    for (const [range, group] of recorded) this.#awaitCommit(range, group)
  }

  #awaitCommit(range: number, { position, steps }: RangeSteps): void {
    const { commitLog, ownership } = this.#parts
    position.needsMajority = true
    position.needsLiveReplicas = steps.some(({ run }) => isEnding(run))
    commitLog().committed(position, error => {
      if (error !== undefined) {
        if (error.code !== 'STORE_FAILED') this.#retry(steps.filter(({ isAwaited }) => isAwaited))
      } else if (steps.length === 1 || !ownership().hasHoles(range)) this.#onCommitted(range, steps)
      else
        for (const step of steps.filter(({ isAwaited }) => isAwaited))
          this.#awaitCommit(range, { position: commitLog().position(step.run.record), steps: [step] })
    })
  }

  #onCommitted(range: number, steps: readonly PendingStep[]): void {
    const { barrier, ownership } = this.#parts
    const progress = ownership().catchUpWithReplicas(range)
    for (const step of steps) if (step.isAwaited) barrier.pass(step.run, progress, step.passed)
  }

  #retry(steps: readonly PendingStep[]): void {
    if (steps.length === 0) return
    this.#parts.retryLater(() => {
      for (const step of steps) if (step.isAwaited) this.add(step.run, step.passed)
    })
  }
}
