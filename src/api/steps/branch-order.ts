/**
 * Withholds results in a replay until slower branches have caught up, so that the branches interleave as they did before.
 * Every wait is bounded, because a deploy may have removed a branch. Tested by test/testing/steps/steps-branches.slow.test.ts.
 */

import type { StepEntry } from '../../model/task/steps/entries.ts'
import type { CallNumbers, SameNameCalls } from './call-numbers.ts'
import type { CallSite } from './call-site.ts'
import type { ReplayGuard } from './replay-guard.ts'
import type { StepHistory } from './replayed-steps.ts'
import type { StepsAttempt, StepsHost } from './step-options.ts'
import type { WorkClock } from './work-clock.ts'

export interface BranchOrderParts {
  readonly host: Pick<StepsHost, 'defer' | 'setTimer'>
  readonly attempt: StepsAttempt
  readonly history: StepHistory
  readonly clock: WorkClock
}

const NEVER = Number.POSITIVE_INFINITY
/** The stored order is not enforced for more branches, because the cost is quadratic and pools are small. */
const POOL_WORKERS_MAX = 256

export class BranchOrder {
  readonly #parts: BranchOrderParts
  /** The stored results of each name that branches share and that are still to be delivered, latest first. */
  readonly #undelivered = new Map<SameNameCalls, StepEntry[]>()
  readonly #onNextCall = new Map<SameNameCalls, () => void>()
  readonly #onNextWait = new Map<SameNameCalls, () => void>()
  /** False once a branch has not arrived in time, as after a deploy. */
  #keepsOrder = true

  constructor(parts: BranchOrderParts) {
    this.#parts = parts
  }

  /** Delivers the results of a name in their stored order, so that the workers of a pool get the same items again. */
  keep(guard: ReplayGuard, { numbers, origin }: CallSite, series: SameNameCalls): void {
    const { history } = this.#parts
    const branchCount = series.stored?.numbersByBranch.size ?? 0
    if (!this.#keepsOrder || branchCount < 2 || branchCount > POOL_WORKERS_MAX) return
    if (!this.#undelivered.has(series)) this.#awaitRecordedCalls(guard, numbers, series)
    this.#onNextCall.get(series)?.()
    const results = this.#undelivered.get(series) ?? history.resultsOf(series)
    this.#undelivered.set(series, results)
    const own = numbers.storedEntryOf(series, numbers.peek(series))
    const isDue = (): boolean => {
      while (results.length > 0 && history.isDelivered(results.at(-1) as StepEntry)) results.pop()
      return results.length === 0 || (results.at(-1) as StepEntry).order >= (own?.order || NEVER)
    }
    if (isDue()) return
    const end = this.wait(guard.branchWaitMs, () => {
      this.#keepsOrder &&= isDue()
      release()
    })
    const release = history.withhold(origin, own, () => isDue() && end())
  }

  /** Withholds new results until the branches have repeated their calls. Such a result could free a worker too early. */
  #awaitRecordedCalls(guard: ReplayGuard, numbers: CallNumbers, series: SameNameCalls): void {
    const missing = new Set(series.stored?.branchByNumber.keys())
    const release = this.#parts.history.withhold(undefined, undefined)
    const end = this.wait(guard.branchWaitMs, () => {
      this.#onNextCall.delete(series)
      release()
    })
    this.#onNextCall.set(series, () => {
      if (missing.delete(numbers.peek(series)) && missing.size === 0) end()
    })
  }

  /** Keeps an unfinished wait from taking a message before the replay has reached the later wait that supersedes it. */
  awaitLaterWait(guard: ReplayGuard, { numbers, origin }: CallSite, series: SameNameCalls): void {
    this.#onNextWait.get(series)?.()
    const own = numbers.storedEntryOf(series, series.next)
    if (own?.order !== 0 || numbers.storedEntryOf(series, series.next + 1) === undefined) return
    const release = this.#parts.history.withhold(origin, undefined)
    const end = this.wait(guard.branchWaitMs, () => {
      this.#onNextWait.delete(series)
      release()
    })
    this.#onNextWait.set(series, end)
  }

  /** Keeps the attempt busy, and calls `done` after `ms`. The returned function ends the wait early. */
  wait(ms: number, done: () => void): () => void {
    const { host, attempt, clock } = this.#parts
    const end = (): void => {
      timer.cancel()
      clock.resume()
      done()
      // The call that ends a wait must begin before the run can be suspended.
      host.defer(() => attempt.endWork())
    }
    attempt.beginWork()
    clock.pause()
    const timer = host.setTimer(ms, end)
    return end
  }
}
