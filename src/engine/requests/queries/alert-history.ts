/** Looks up earlier failures and successes of this node's tasks, for alerts. */

import type { Events } from '../../events/events.ts'
import { errorMessageOf } from '../../runs/attempt-log.ts'
import type { LiveRun } from '../../runs/live-run.ts'
import type { Ownership } from '../../runs/ownership.ts'
import type { HistoryScanPage } from '../../store/history/history-reader.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { alertTaskOf } from '../results.ts'
import type { Queries } from './queries.ts'

interface AlertHistoryParts {
  readonly store: TaskStore<LiveRun>
  readonly events: Events
  readonly ownership: () => Ownership
}

/** Maximum failed runs that are looked up. */
const FAILURES_MAX = 1000

export class AlertHistory {
  readonly #parts: AlertHistoryParts
  readonly #queries: Queries

  constructor(parts: AlertHistoryParts, queries: Queries) {
    this.#parts = parts
    this.#queries = queries
  }

  /**
   * Reports this node's most recent failed runs since `at` to the alerts, oldest first. Skips tasks that have succeeded
   * since.
   */
  async reportFailuresSince(at: number): Promise<void> {
    const { store, ownership, events } = this.#parts
    const isOwn = (range: number): boolean => ownership().rejection(range) === undefined
    const query = { since: at, until: Number.MAX_VALUE, state: 'failed', ranges: undefined } as const
    const { runs } = await store.readHistory<Pick<HistoryScanPage, 'runs'>>(
      past =>
        past.page({
          ...query,
          after: undefined,
          limit: FAILURES_MAX,
          fits: ({ ended }) => isOwn(ended.range),
        }),
      { runs: [] },
    )
    const places = runs.map(({ ended: { range, taskId: id, life } }) => ({ range, id, life }))
    const successes = (await store.history.runHistory?.successes.of(places)) ?? []
    for (const [i, { ended }] of [...runs.entries()].reverse()) {
      const { run, taskId, task } = ended
      if (task === undefined || (successes[i]?.endedAt ?? 0) > run.endedAt) continue
      const error = errorMessageOf(run.body) ?? ''
      events.failureReader?.failed(alertTaskOf(taskId, task.definition), run.attempt, error, run.endedAt)
    }
  }

  /**
   * Returns when `subject` last succeeded, or 0 if this node knows of no success. `subject` is a task ID, or a handler
   * name for one-off tasks.
   */
  async succeededAt(subject: string): Promise<number> {
    const { store, ownership, events } = this.#parts
    const handler = [...events.totals].find(({ name }) => name === subject)?.succeededAt ?? 0
    if (ownership().rejection(store.rangeOf(subject)) !== undefined) return handler
    const { task } = await this.#queries.task(subject)
    return Math.max(handler, task?.lastSuccess?.endedAt ?? 0)
  }
}
