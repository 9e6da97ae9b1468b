/** The routes that search tasks and runs by their contents. */

import { isExactNumber } from '../../lib/json.ts'
import { SEARCH_TEXT_LENGTH_MAX } from '../../model/task/options/content-filter.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import type { ContentFilter } from '../../model/task/search.ts'
import { route } from '../route.ts'
import { cursorParam, limit, text } from '../schemas/shared.ts'
import { view } from '../schemas/views.ts'
import { RUN_FILTER_PARAMS } from './runs.ts'
import { TASK_FILTER_PARAMS } from './tasks.ts'

const WHERE_HINT =
  'a JSON object of fields and the values that they must equal, such as {"payload.customer":"cust-5"}'
const SEARCH_PARAMS = {
  where: text(12_000, WHERE_HINT),
  text: text(
    SEARCH_TEXT_LENGTH_MAX,
    'plain text to find in the task id, key, payload, meta, result or error message',
  ),
  limit: limit('matches per page, 100 by default'),
  after: cursorParam(600),
}
const PAGING =
  'Each node scans for about 500 ms, so a page can be empty before the search is complete. To continue, pass the `after` value of the response.'

export const SEARCH_ROUTES = [
  route('GET /v1/search/tasks', 'searchTasks', {
    role: 'viewer',
    summary: 'Find tasks by their contents',
    description: `Returns the newest tasks first, once all tasks have been scanned. ${PAGING}`,
    query: { ...SEARCH_PARAMS, ...TASK_FILTER_PARAMS },
    answer: view('TaskSearchPage'),
    async handle(node, { query: { where, after, ...filter }, signal }) {
      const { cursor, ...page } = await node.searchTasks({
        ...filter,
        where: parseWhere(where),
        cursor: after,
        signal,
      })
      return { ...page, after: cursor }
    },
  }),
  route('GET /v1/search/runs', 'searchRuns', {
    role: 'viewer',
    summary: 'Find finished runs by their contents',
    description: `Returns the newest runs first. ${PAGING}`,
    query: { ...SEARCH_PARAMS, ...RUN_FILTER_PARAMS },
    answer: view('RunSearchPage'),
    async handle(node, { query: { where, after, retried, ...filter }, signal }) {
      const { cursor, ...page } = await node.searchRuns({
        ...filter,
        where: parseWhere(where),
        retried: retried && retried === 'true',
        cursor: after,
        signal,
      })
      return { ...page, after: cursor }
    },
  }),
]

function parseWhere(json: string | undefined): ContentFilter['where'] {
  try {
    return json === undefined ? undefined : JSON.parse(json, keepDigits)
  } catch {
    throw invalid('where', json, WHERE_HINT)
  }
}

/** Values are compared as strings, so a number that parsing would round is searched as it was written. */
function keepDigits(
  _key: string,
  value: unknown,
  { source = '' }: { readonly source?: string } = {},
): unknown {
  return typeof value === 'number' && !isExactNumber(source) ? source : value
}
