/** Searches this node's run history by contents, newest first, and reports what the history lacks. */

import type { FoundRun, RunSearchPage } from '../../../model/task/search.ts'
import { parsedPayload } from '../../../model/task/task-label.ts'
import type { CallFields } from '../../../model/wire/calls.ts'
import { decodeRangeSet } from '../../../model/wire/range-set.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { LiveRun } from '../../runs/live-run.ts'
import { endedRunView } from '../../runs/views.ts'
import { decodePosition, type HistoryRun } from '../../store/history/history-format.ts'
import type { TaskStore } from '../../store/task-store.ts'
import {
  type HistoryQueries,
  keyPredicate,
  parseHistoryCursor,
  runPredicate,
  toKeyedTask,
} from '../queries/history.ts'
import { SearchBudget } from './budget.ts'
import { ContentMatcher } from './matcher.ts'
import { SampleDetector } from './sampling.ts'

/** Rejects with INVALID. */
export async function searchRuns(
  { clock, store }: { readonly clock: Clock; readonly store: TaskStore<LiveRun> },
  history: HistoryQueries,
  { filter, after, limit, ranges: bitmap }: CallFields<'search-runs'>,
): Promise<RunSearchPage> {
  const matcher = new ContentMatcher(filter)
  const budget = new SearchBudget(clock)
  const ranges = bitmap === undefined ? undefined : decodeRangeSet(bitmap)
  const passesFilter = runPredicate(filter)
  const isKeyed = filter.text === undefined ? undefined : keyPredicate(filter.text)
  const { runHistory } = store.history
  const samples = runHistory && new SampleDetector(runHistory, filter, ranges, clock.now())
  const omitted = new Set<string>()
  let scanned = 0
  const fits = (run: HistoryRun): boolean => {
    const { ended, value } = run
    scanned++
    samples?.add(ended)
    if (!passesFilter(run)) return false
    const hasKey = isKeyed?.(toKeyedTask(ended)) === true
    if (
      (hasKey || matcher.mayMatch(value)) &&
      matcher.matches(
        { ...endedRunView(ended), ...payloadField(run), key: ended.task?.definition.key },
        hasKey,
      )
    )
      return true
    if (
      (ended.payload === undefined && matcher.reads('payload')) ||
      (ended.isResultOmitted && matcher.reads('result'))
    )
      omitted.add(ended.name)
    return false
  }
  await store.readHistory(async () => samples?.begin(), undefined)
  const page = await history.page(filter, after, limit, ranges, { fits, budget, fieldsOf: payloadField })
  const searchedTo = endTimeOf(page.after)
  const sampled = await store.readHistory(
    async () => samples?.handlers(searchedTo, endTimeOf(after ?? null)),
    undefined,
  )
  return {
    runs: page.runs,
    cursor: page.after,
    scanned,
    searchedTo,
    sampled: sampled ?? [],
    omitted: [...omitted].sort(),
  }
}

export function endTimeOf(cursor: string | null): number | null {
  return cursor === null ? null : decodePosition(parseHistoryCursor(cursor)).endedAt
}

function payloadField({ ended: { payload } }: HistoryRun): Pick<FoundRun, 'payload'> {
  return payload === undefined || payload.length === 0 ? {} : { payload: parsedPayload(payload) }
}
