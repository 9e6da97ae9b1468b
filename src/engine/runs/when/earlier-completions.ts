/**
 * Finds the completions that preceded a subscription. A task with a generated ID is never created again, so a dependent
 * task that ignored such a completion would wait forever.
 *
 * Invariant: each subscription to such a task gets the task's completion, whichever came first. Every owner examines the
 * subscriptions that it loads, so a crash loses no check. Tested by test/testing/schedules/completed-dependencies.test.ts.
 */

import { isCarillonError } from '../../../errors.ts'
import { isTaskFinished } from '../../../model/task/transitions.ts'
import type { RunView } from '../../../model/task/views.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { LiveRecord } from '../live-run.ts'
import { encodeEarlierCompletion, type StoredMarker } from './markers.ts'
import { latestSubscriptions } from './subscriptions.ts'

export class EarlierCompletions {
  readonly #lifecycle: FeatureLifecycle
  readonly #examined = new WeakSet<LiveRecord>()

  constructor(lifecycle: FeatureLifecycle) {
    this.#lifecycle = lifecycle
  }

  /** Sends the completion of the task `id` to its new subscribers. Calls `retryLater` if the check must be repeated. */
  send(id: string, marks: readonly StoredMarker[], retryLater: () => void): void {
    const { context, writer } = this.#lifecycle
    const isNew = ({ kind, record }: StoredMarker): boolean => kind === 'waits' && !this.#examined.has(record)
    const subscriptions = latestSubscriptions(marks).filter(isNew)
    for (const { record } of subscriptions) this.#examined.add(record)
    const repeat = (): void => {
      for (const { record } of subscriptions) this.#examined.delete(record)
      retryLater()
    }
    const write = (run: RunView | undefined): void => {
      if (run === undefined) return
      if (run.endedAt === null || !context.ownership().owns(context.store.rangeOf(id))) return repeat()
      for (const each of run.state === 'completed' ? subscriptions : [])
        if (!each.record.gone)
          writer.writeWithFollowUps(
            each,
            [encodeEarlierCompletion(each, run, context.now())],
            () => undefined,
          )
      context.requestTurnEnd()
    }
    if (subscriptions.length > 0) this.#lastRunOf(id).then(write, repeat).catch(context.failed)
  }

  /** Returns undefined for an unfinished task, whose end notifies the subscribers, and for an unknown task. */
  async #lastRunOf(id: string): Promise<RunView | undefined> {
    const { store, host } = this.#lifecycle.context
    await store.whenCommitDecided(id)
    const [record] = await store.loadForEngine([id])
    if (record !== undefined) store.release(record)
    if (record !== undefined && !isTaskFinished(record)) return undefined
    // `schedule()` has accepted the dependency on the strength of the same query (api/scheduling/when.ts).
    const { runs } = await host.askOwner<'runs'>({ method: 'runs', id, limit: 1 }).catch((error: unknown) => {
      if (!isCarillonError(error, 'NOT_FOUND')) throw error
      return { runs: [] }
    })
    return runs[0]
  }
}
