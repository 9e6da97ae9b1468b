/**
 * The turns in which what has ended is noted. The result of a step is given once it is committed; a sleep, a message or an error at once. These
 * would pass a result that was noted before them, and so win a race now that they lose at each later entry. So they wait, and nothing is noted or
 * taken meanwhile: a restart, a failure or an abort finds the run as the handler has seen it.
 *
 * Results queue too once something does, else a stream of them would keep it waiting. The queue is let through in rounds, and in each the results
 * last: a round waits for one commit, however many have ended.
 *
 * Invariant: the handler gets ends in the order in which they are noted. Noticed by: test/api/steps/turns.test.ts.
 */

import type { Clock } from '../../ports/clock.ts'

type Go = () => void

interface TurnsParts {
  readonly host: Pick<Clock, 'defer'>
  readonly attempt: { readonly isAborted: boolean; readonly hasEnded: boolean }
  readonly log: { readonly saved: Promise<void> | undefined }
}

export class Turns {
  readonly #parts: TurnsParts
  /** Ends that wait for the next round; undefined: no round is under way. */
  #queued: { readonly results: Go[]; readonly others: Go[] } | undefined
  /** The remaining turns of this round, in reverse order. */
  #round: Go[] = []
  #onAbort: Go | undefined

  constructor(parts: TurnsParts) {
    this.#parts = parts
  }

  /** To be awaited before the result of a step is noted; undefined: its turn is now. */
  ofResult(): Promise<void> | undefined {
    const results = this.#queued?.results
    return results && new Promise(go => results.push(go))
  }

  /** The same of what is given at once. */
  ofOther(): Promise<void> | undefined {
    if (this.#queued === undefined && this.#parts.log.saved === undefined) return undefined
    return new Promise(go => {
      if (this.#queued === undefined) void this.#letThrough(go)
      else this.#queued.others.push(go)
    })
  }

  /** The next turn of this round, for the caller whose turn it is now. */
  next(): Promise<void> {
    return new Promise(go => this.#round.push(go))
  }

  /** No commit comes any more. */
  abort(): void {
    this.#onAbort?.()
  }

  async #letThrough(first: Go): Promise<void> {
    const results: Go[] = []
    const others = [first]
    this.#queued = { results, others }
    while (results.length + others.length > 0) {
      if (others.length > 0) await this.#afterSaved()
      this.#round = [...others.splice(0), ...results.splice(0)].reverse()
      while (this.#round.length > 0 && !this.#parts.attempt.hasEnded) {
        this.#round.pop()?.()
        await this.#deferred()
      }
    }
    this.#queued = undefined
  }

  /** Resolves once all has followed from the latest result that can. */
  async #afterSaved(): Promise<void> {
    const { saved } = this.#parts.log
    if (saved !== undefined && !this.#parts.attempt.isAborted)
      await new Promise<void>(resolve => {
        this.#onAbort = resolve
        void saved.then(resolve)
      })
    await this.#deferred()
  }

  #deferred(): Promise<void> {
    return new Promise(resolve => this.#parts.host.defer(resolve))
  }
}
