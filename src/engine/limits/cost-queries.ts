/**
 * Forwards queries from handler threads and processes to the application thread. A `cost` or `backoff` function is a closure, so
 * only the thread that registered the handler can call it.
 */

import type { CostAnswer, CostQuery } from '../../model/wire/limits.ts'

export class CostQueries {
  readonly #unanswered = new Map<number, (answer: CostAnswer) => void>()
  readonly #unsent: CostQuery[] = []
  #wakePoll: (() => void) | undefined
  #lastId = 0

  ask(handler: string, payload: string, attempt?: number): Promise<CostAnswer> {
    const id = ++this.#lastId
    this.#unsent.push({ id, handler, payload, attempt })
    this.#wakePoll?.()
    return new Promise(resolve => this.#unanswered.set(id, resolve))
  }

  /** Accepts the application thread's previous answer, and waits for the next query. */
  async next(answer: CostAnswer | undefined): Promise<CostQuery> {
    if (answer !== undefined) {
      this.#unanswered.get(answer.id)?.(answer)
      this.#unanswered.delete(answer.id)
    }
    for (;;) {
      const query = this.#unsent.shift()
      if (query !== undefined) return query
      await new Promise<void>(resolve => {
        this.#wakePoll = resolve
      })
    }
  }
}
