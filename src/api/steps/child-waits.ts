/**
 * Executes `run.all()`: starts the children that are not recorded yet, waits for all children and records the outcome.
 */

import { NO_BODY, type StepEntry } from '../../model/task/steps/entries.ts'
import { ChildGroups, type RequestedChildren } from './child-groups.ts'
import type { StepHistory } from './replayed-steps.ts'
import type { StepLog } from './step-log.ts'
import type { StepsHost } from './step-options.ts'
import { encodeStepError, stepError } from './step-values.ts'
import type { Waits } from './waits.ts'

interface ChildWaitsParts {
  readonly host: Pick<StepsHost, 'id' | 'child' | 'fingerprint' | 'source'>
  readonly log: StepLog
  readonly history: StepHistory
  readonly waits: Waits
}

export class ChildWaits {
  readonly groups: ChildGroups
  readonly #parts: ChildWaitsParts

  constructor(parts: ChildWaitsParts) {
    this.#parts = parts
    this.groups = new ChildGroups(parts.host, parts.log.steps)
  }

  /** Starts new children. Each group's children are created in the same write as its entries. */
  begin(...what: Parameters<ChildGroups['begin']>): RequestedChildren {
    const { log, history } = this.#parts
    const { pages, requested } = this.groups.begin(...what)
    log.checkCapacity(pages.length + what[0].newCount, 0)
    history.markResumed()
    for (const { key, entries, definitions } of pages) {
      log.trackCall('all', key)
      log.beginWait({ kind: 'all', key })
      for (const entry of entries) log.append(entry)
      log.flush(definitions)
    }
    return requested
  }

  /** Resolves with the children's results. */
  wait(requested: RequestedChildren): Promise<unknown[]> {
    const { groups } = this
    const [first] = groups.wakeEntries(requested)
    const canSettle = groups.settlementOf(requested)
    return new Promise((resolve, reject) => {
      const trySettle = (): boolean => {
        if (!canSettle()) return false
        try {
          resolve(this.#end(requested))
        } catch (error) {
          reject(error)
        }
        return true
      }
      this.#parts.waits.add(first as StepEntry, trySettle, () => groups.wakeEntries(requested))
    })
  }

  /** Returns the recorded results of the finished `groups`, or throws their error. */
  replay(requested: RequestedChildren, groups: readonly StepEntry[]): unknown[] {
    return this.#results(requested, (_, error) => {
      if (error !== undefined) for (const entry of groups) this.#parts.log.trackError(entry, error)
    })
  }

  /** Records the outcome of the finished groups, and returns the children's results. */
  #end(requested: RequestedChildren): unknown[] {
    const { log } = this.#parts
    const ended = this.groups.ended(requested)
    return this.#results(requested, (state, error) => {
      const body = state === 'failed' ? encodeStepError(stepError(error)) : NO_BODY
      for (const entry of ended)
        if (error === undefined) log.settle(entry, state)
        else log.settleWithError(entry, state, body, error)
    })
  }

  /** Returns the children's results, or throws their error. `record` first gets the error that the handler will see. */
  #results(
    requested: RequestedChildren,
    record: (state: 'done' | 'failed', error: Error | undefined) => void,
  ): unknown[] {
    try {
      const results = this.groups.results(requested)
      record('done', requested.until === 'settled' ? firstRejection(results) : undefined)
      return results
    } catch (error) {
      record('failed', error as Error)
      throw error
    }
  }
}

/** Returns the first error in the results of `until: 'settled'`. */
function firstRejection(results: readonly unknown[]): Error | undefined {
  const failed = (results as ReadonlyArray<PromiseSettledResult<unknown>>).find(
    result => result.status === 'rejected',
  )
  return (failed as PromiseRejectedResult | undefined)?.reason as Error | undefined
}
