/**
 * Learns the costs of queued runs whose `cost` is a function. Only a process with the handler can call the function, so
 * the owner sends the payload there. The run stays in its queue, where priorities and start rules apply to it.
 *
 * The costs are only a cache. A run that is evicted and loaded again is evaluated again.
 */

import { handlerOf } from '../../model/task/policy/policy-text.ts'
import { NO_BYTES } from '../../model/task/record.ts'
import type { RunCostAnswer } from '../../model/wire/run-costs.ts'
import type { DueRun } from './due-run.ts'
import type { Workers } from './workers.ts'

interface Evaluation {
  readonly input: DueRun['input']
  /** Undefined until the worker has answered. */
  costs?: RunCostAnswer
}

/** Limits on the unanswered queries. The next run of a queue is evaluated even beyond these limits. */
const QUERIES_MAX = 1000
const QUERY_BYTES_MAX = 1024 * 1024

export class RunCosts {
  readonly #workers: Pick<Workers<DueRun>, 'askCosts'>
  readonly #evaluations = new Map<string, WeakMap<DueRun, Evaluation>>()
  /** The queued runs to evaluate in advance, so that a start rarely waits for a round trip. */
  readonly #upcoming = new Set<DueRun>()
  #queryCount = 0
  #queryBytes = 0

  constructor(workers: Pick<Workers<DueRun>, 'askCosts'>) {
    this.#workers = workers
  }

  /** Returns the run's costs, or undefined while a worker is computing them. */
  of(run: DueRun): RunCostAnswer | undefined {
    const handler = handlerOf(run.name)
    const { input } = run
    const evaluations = this.#evaluations.get(handler) ?? new WeakMap<DueRun, Evaluation>()
    const known = evaluations.get(run)
    if (known !== undefined && known.input === input) return known.costs
    const evaluation: Evaluation = { input }
    this.#evaluations.set(handler, evaluations.set(run, evaluation))
    const payload = input?.payload ?? NO_BYTES
    this.#queryCount++
    this.#queryBytes += payload.length
    this.#workers.askCosts({ handler, payload }, 'all', costs => {
      this.#queryCount--
      this.#queryBytes -= payload.length
      evaluation.costs = costs
    })
    return evaluation.costs
  }

  /** Whether the run has been evaluated, or will be. */
  has(run: DueRun): boolean {
    return this.#upcoming.has(run) || this.#evaluations.get(handlerOf(run.name))?.has(run) === true
  }

  add(run: DueRun): void {
    this.#upcoming.add(run)
  }

  remove(run: DueRun): void {
    this.#upcoming.delete(run)
  }

  /** Discards a handler's costs, because its functions may have changed. */
  invalidate(handler: string): void {
    this.#evaluations.delete(handler)
  }

  /** Sends queries for the upcoming runs. Call this at the end of a turn. */
  flush(): void {
    if (this.#upcoming.size === 0) return
    for (const run of this.#upcoming) {
      if (this.#queryCount >= QUERIES_MAX || this.#queryBytes >= QUERY_BYTES_MAX) return
      this.#upcoming.delete(run)
      if (run.place === 'queued') this.of(run)
    }
  }
}
