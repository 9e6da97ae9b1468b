/** The parts of a search by contents that nodes and the HTTP client share. */

import { CarillonError } from '../../errors.ts'
import { checkContentFilter } from '../../model/task/options/content-filter.ts'
import {
  type HistorySource,
  PagedHistory,
  type RunHistory,
  type RunsFilter,
} from '../../model/task/options/run-filter.ts'
import { searchPages } from '../../model/task/search.ts'
import type { TaskView } from '../../model/task/views.ts'
import type { CommonCalls, TasksFilter } from './common-calls.ts'

const PAGE_SIZE = 500

export async function* matchingTasks(
  node: Pick<CommonCalls, 'searchTasks'>,
  { whole, ...filter }: TasksFilter,
): AsyncGenerator<TaskView> {
  if (whole === true)
    throw new CarillonError(
      'INVALID',
      'whole cannot be combined with where or text. Export tasks by name or tag.',
      {
        field: 'whole',
      },
    )
  for await (const page of searchPages(cursor => node.searchTasks({ ...filter, limit: PAGE_SIZE, cursor })))
    yield* page.tasks
}

export function matchingRuns(node: Pick<CommonCalls, 'searchRuns'>, filter: RunsFilter): RunHistory {
  checkContentFilter(filter)
  const source: HistorySource = {
    async page(after, limit) {
      const { runs, cursor } = await node.searchRuns({ ...filter, limit, cursor: after })
      return { runs, after: cursor }
    },
    async counts() {
      throw new CarillonError(
        'INVALID',
        'counts() cannot be combined with where or text. Iterate over the runs instead.',
      )
    },
  }
  return new PagedHistory(source, filter)
}
