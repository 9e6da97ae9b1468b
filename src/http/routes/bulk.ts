/** The routes of bulk operations. */

import { type Fields, Type } from '../../lib/json-schema.ts'
import { BULK_ACTIONS, type BulkFilter } from '../../model/task/bulk.ts'
import { SEARCH_TEXT_LENGTH_MAX } from '../../model/task/options/content-filter.ts'
import { SCAN_CURSOR_LENGTH_MAX } from '../../model/wire/bulk.ts'
import { RETRY_BODY_SCHEMA } from '../retry-failures.ts'
import { route } from '../route.ts'
import { CURSOR, cursorParam, text } from '../schemas/shared.ts'
import { view } from '../schemas/views.ts'
import { TASK_FILTER_PARAMS } from './tasks.ts'

const { key: _key, ...LIST_FILTER } = TASK_FILTER_PARAMS
const RETRY_FIELDS = RETRY_BODY_SCHEMA.properties

const SELECTION = {
  action: Type.Enum(BULK_ACTIONS, `one of ${BULK_ACTIONS.join(', ')}`),
  filter: Type.Closed(
    {
      ...LIST_FILTER,
      where: Type.Optional(
        Type.Any<NonNullable<BulkFilter['where']>>('an object of fields and the values that they must equal'),
      ),
      text: text(
        SEARCH_TEXT_LENGTH_MAX,
        'plain text to find in the task id, key, payload, meta or error message',
      ),
    } satisfies Fields<BulkFilter>,
    'an object that selects the tasks, where {} selects all tasks',
  ),
}

export const BULK_ROUTES = [
  route('POST /v1/bulk/count', 'countBulk', {
    role: 'viewer',
    summary: 'Count the tasks that a bulk operation would select',
    description:
      'Changes nothing. Repeat the request with the `after` value of the response until that value is null, and add up the counts.',
    body: Type.Closed({
      ...SELECTION,
      ignoreStepChanges: RETRY_FIELDS.ignoreStepChanges,
      after: cursorParam(SCAN_CURSOR_LENGTH_MAX),
    }),
    answer: Type.Object({
      count: Type.Integer(),
      recurring: Type.Integer('how many of these tasks are recurring'),
      after: CURSOR,
    }),
    handle: (node, { body: { action, filter, after, ignoreStepChanges }, signal }) =>
      node.bulk.countPage(action, filter, after, { ignoreStepChanges, signal }),
  }),
  route('POST /v1/bulk', 'startBulk', {
    role: 'worker',
    elevated: {
      role: 'operator',
      condition: 'with an action other than `cancel`',
      applies: body => ((body as { action?: unknown } | undefined)?.action ?? 'cancel') !== 'cancel',
    },
    isRepeatable: true,
    summary: 'Retry, cancel, pause or resume all matching tasks',
    description:
      'Responds once the operation is stored. The operation continues on the nodes and survives restarts.',
    body: Type.Closed({ ...SELECTION, rate: text(60, 'a maximum rate, such as 100/s'), ...RETRY_FIELDS }),
    answer: view('BulkOperation'),
    handle: (node, { body: { action, filter, ...options }, signal, requestId, caller }) =>
      node.bulk.start(action, filter, { ...options, signal, requestId }, caller?.name),
  }),
  route('GET /v1/bulk', 'listBulk', {
    role: 'viewer',
    summary: 'List recent bulk operations, newest first',
    answer: Type.Object({ operations: Type.Array(view('BulkOperation')) }),
    handle: async (node, { signal }) => ({ operations: await node.bulk.list({ signal }) }),
  }),
  route('GET /v1/bulk/{id}', 'getBulk', {
    role: 'viewer',
    summary: 'Get the progress of a bulk operation',
    answer: view('BulkOperation'),
    handle: (node, { id, signal }) => node.bulk.get(id, { signal }),
  }),
  route('POST /v1/bulk/{id}/stop', 'stopBulk', {
    role: 'operator',
    summary: 'Stop a bulk operation',
    description: 'The operation finishes its current batch. Earlier changes are not undone.',
    answer: view('BulkOperation'),
    handle: (node, { id, signal }) => node.bulk.stop(id, { signal }),
  }),
]
