/**
 * Orders the outcomes of concurrent workflow calls. A step result is delivered after its commit, but sleeps, messages
 * and errors are delivered immediately. They could overtake an earlier step result and win a race that they would lose
 * on replay. They therefore wait for their turn before being recorded, so the stored state always matches what the
 * handler has seen.
 *
 * While anything is queued, step results queue too, to prevent starvation. The queue drains in rounds with step results
 * last, so each round waits for only one commit.
 *
 * Invariant: the handler receives outcomes in the order in which they are recorded. Tested by
 * test/api/steps/turns.slow.test.ts.
 */

import type { Clock } from '../../ports/clock.ts'

type Resume = () => void

interface OutcomeSequencerParts {
  readonly host: Pick<Clock, 'defer'>
  readonly attempt: { readonly isAborted: boolean; readonly hasEnded: boolean }
  readonly log: { readonly saved: Promise<void> | undefined }
}

export class OutcomeSequencer {
  readonly #parts: OutcomeSequencerParts
  /**
   * Outcomes that are waiting to be recorded in the next round: step results, and `others` (sleeps, messages and
   * errors). Undefined while the queue is idle.
   */
  #queued: { readonly results: Resume[]; readonly others: Resume[] } | undefined
  /** The callers that the current round has yet to resume, one per event-loop turn. The last element goes first. */
  #pendingResumes: Resume[] = []
  #onAbort: Resume | undefined

  constructor(parts: OutcomeSequencerParts) {
    this.#parts = parts
  }

  /** Await this before recording a step result. Returns undefined if there is no need to wait. */
  waitForResultTurn(): Promise<void> | undefined {
    const results = this.#queued?.results
    return results && new Promise(resume => results.push(resume))
  }

  /** Like `waitForResultTurn`, for sleeps, messages and errors, which are delivered without a commit. */
  waitForTurn(): Promise<void> | undefined {
    if (this.#queued === undefined && this.#parts.log.saved === undefined) return undefined
    return new Promise(resume => {
      if (this.#queued === undefined) void this.#drain(resume)
      else this.#queued.others.push(resume)
    })
  }

  /**
   * Puts the caller at the front of the queue, so that it can record another outcome in the next event-loop turn. Only
   * the caller that was just resumed may use this.
   */
  next(): Promise<void> {
    return new Promise(resume => this.#pendingResumes.push(resume))
  }

  /** Stops waiting for commits, which never arrive after an abort. */
  abort(): void {
    this.#onAbort?.()
  }

  async #drain(first: Resume): Promise<void> {
    const results: Resume[] = []
    const others = [first]
    this.#queued = { results, others }
    while (results.length + others.length > 0) {
      if (others.length > 0) await this.#afterLatestResult()
      this.#pendingResumes = [...others.splice(0), ...results.splice(0)].reverse()
      while (this.#pendingResumes.length > 0 && !this.#parts.attempt.hasEnded) {
        this.#pendingResumes.pop()?.()
        await this.#nextEventLoopTurn()
      }
    }
    this.#queued = undefined
  }

  /** Resolves after the latest step result has been delivered and its promise callbacks have run. */
  async #afterLatestResult(): Promise<void> {
    const { saved } = this.#parts.log
    if (saved !== undefined && !this.#parts.attempt.isAborted)
      await new Promise<void>(resolve => {
        this.#onAbort = resolve
        void saved.then(resolve)
      })
    await this.#nextEventLoopTurn()
  }

  #nextEventLoopTurn(): Promise<void> {
    return new Promise(resolve => this.#parts.host.defer(resolve))
  }
}
