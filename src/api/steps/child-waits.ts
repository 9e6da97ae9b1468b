/**
 * Executes `run.all()`: starts the children that are not recorded yet, waits for all children and records the outcome.
 */

import { NO_BODY, type StepEntry } from '../../model/task/steps/entries.ts'
import { type AskedChildren, ChildGroups } from './child-groups.ts'
import type { KeptSteps } from './replayed-steps.ts'
import type { StepLog } from './step-log.ts'
import type { StepsHost } from './step-options.ts'
import { errorBody, stepError } from './step-values.ts'
import type { Waits } from './waits.ts'

interface ChildWaitsParts {
  readonly host: Pick<StepsHost, 'id' | 'child' | 'askedBy' | 'source'>
  readonly log: StepLog
  readonly kept: KeptSteps
  readonly waits: Waits
}

export class ChildWaits {
  readonly groups: ChildGroups
  readonly #parts: ChildWaitsParts

  constructor(parts: ChildWaitsParts) {
    this.#parts = parts
    this.groups = new ChildGroups(parts.host, parts.log.steps)
  }

  /** Starts new children. They are created in the same write as their group's entries. */
  begin(...what: Parameters<ChildGroups['begin']>): AskedChildren {
    const { log, kept } = this.#parts
    const { entries, definitions, asked } = this.groups.begin(...what)
    kept.wentOn()
    log.asked('all', asked.groups.at(-1) as string)
    for (const entry of entries) log.take(entry)
    log.say(definitions)
    return asked
  }

  /** Resolves with the children's results. */
  wait(asked: AskedChildren): Promise<unknown[]> {
    const { groups } = this
    const [first] = groups.awaited(asked)
    return new Promise((resolve, reject) => {
      const look = (): boolean => {
        if (!groups.isOver(asked)) return false
        try {
          resolve(this.#end(asked))
        } catch (error) {
          reject(error)
        }
        return true
      }
      this.#parts.waits.add(first as StepEntry, look, () => groups.awaited(asked))
    })
  }

  /** Records the outcome of the finished groups, and returns the children's results. */
  #end(asked: AskedChildren): unknown[] {
    const { log } = this.#parts
    const ended = this.groups.ended(asked)
    try {
      const results = this.groups.results(asked)
      const failure = asked.until === 'settled' ? reasonIn(results) : undefined
      for (const entry of ended)
        if (failure === undefined) log.settle(entry, 'done')
        else log.failed(entry, 'done', NO_BODY, failure)
      return results
    } catch (error) {
      const body = errorBody(stepError(error))
      for (const entry of ended) log.failed(entry, 'failed', body, error as Error)
      throw error
    }
  }
}

/** Returns the first error in the results of `until: 'settled'`. */
function reasonIn(results: readonly unknown[]): Error | undefined {
  const failed = (results as ReadonlyArray<PromiseSettledResult<unknown>>).find(
    result => result.status === 'rejected',
  )
  return (failed as PromiseRejectedResult | undefined)?.reason as Error | undefined
}
