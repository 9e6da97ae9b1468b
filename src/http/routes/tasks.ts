/** The routes for creating, reading and changing tasks. */

import type { Role } from '../../api/contracts/access.ts'
import type { BackfillOptions, ScheduledBody } from '../../api/contracts/common-calls.ts'
import { FOR_REMOTE_CALLER, NEVER_DEFERRED } from '../../api/contracts/constants.ts'
import { CarillonError } from '../../errors.ts'
import { Type } from '../../lib/json-schema.ts'
import { QUEUE_STATES } from '../../model/task/controls/queues.ts'
import { CHANGES_SCHEMA } from '../../model/task/options/changes.ts'
import { isExported } from '../../model/task/options/export.ts'
import { optionHint } from '../../model/task/options/hints.ts'
import { TASK_SCHEMA, type TaskOptions } from '../../model/task/options/options.ts'
import { BACKFILL_SCHEMA, invalid } from '../../model/task/options/schema.ts'
import type { OccurrenceSpec } from '../../model/task/schedule/recurrence.ts'
import { TASK_STATES } from '../../model/task/states.ts'
import { IDS_PER_REQUEST_MAX, IMPORT_ROLE, TASKS_PER_REQUEST_MAX } from '../contract.ts'
import { changeEach } from '../each.ts'
import { errorBody } from '../error-responses.ts'
import { RETRY_BODY_SCHEMA } from '../retry-failures.ts'
import { type BulkOperation, route } from '../route.ts'
import {
  CURSOR,
  cursorParam,
  ERROR,
  HANDLER_FILTER_PARAM,
  limit,
  REJECTED_IDS,
  TAG_FILTER_PARAM,
  text,
} from '../schemas/shared.ts'
import { view } from '../schemas/views.ts'

const BATCH_RESULT_SCHEMA = Type.Object({
  tasks: Type.Array(Type.Union([view('ScheduledTask'), ERROR]), 'one result per task, in request order'),
})
const TASK_AND_RUN_ID_SCHEMA = Type.Object({ id: Type.String(), run: Type.String() })

export const TASK_FILTER_PARAMS = {
  state: Type.Optional(Type.Enum(TASK_STATES, `one of ${TASK_STATES.join(', ')}`)),
  name: HANDLER_FILTER_PARAM,
  tag: TAG_FILTER_PARAM,
  tenant: text(200, 'a tenant'),
  key: text(512, 'an idempotency key'),
  queueState: Type.Optional(Type.Enum(QUEUE_STATES, `one of ${QUEUE_STATES.join(', ')}`)),
  failure: text(40, 'the id of an error group from GET /v1/failures'),
}

export const TASK_ROUTES = [
  route('POST /v1/tasks', 'schedule', {
    role: 'worker',
    elevated: {
      role: IMPORT_ROLE,
      condition: 'with exported state (`paused`, `occurrences` or `record`)',
      applies: body => (Array.isArray(body) ? body.some(isExported) : isExported(body as object)),
    },
    summary: 'Schedule one or more tasks',
    description:
      'The body is a task or an array of tasks, with the same options as `schedule()`. If your application defines its recurring tasks at every start, send the header `carillon-origin: program`. The dashboard then shows that those tasks are defined in code.',
    isRepeatable: true,
    body: Type.Union([
      TASK_SCHEMA,
      Type.Array(TASK_SCHEMA, { minItems: 1, maxItems: TASKS_PER_REQUEST_MAX }),
    ]),
    isCheckedByCall: true,
    answer: Type.Union([view('ScheduledTask'), BATCH_RESULT_SCHEMA]),
    async handle(node, { body, signal, requestId, origin }) {
      if (!Array.isArray(body)) {
        const [answer] = await node.scheduleEach([body as TaskOptions], { signal, requestId }, origin)
        if (answer instanceof Error) throw answer
        return answer as ScheduledBody
      }
      if (body.length === 0 || body.length > TASKS_PER_REQUEST_MAX)
        throw invalid('the body', `an array of ${body.length}`, `1 to ${TASKS_PER_REQUEST_MAX} tasks`)
      const answers = await node.scheduleEach(body as TaskOptions[], { signal, requestId }, origin)
      return { tasks: answers.map(each => (each instanceof CarillonError ? errorBody(each) : each)) }
    },
  }),
  route('POST /v1/broadcast', 'broadcast', {
    role: 'worker',
    summary: 'Schedule a task on every process that has its handler',
    isRepeatable: true,
    body: TASK_SCHEMA,
    isCheckedByCall: true,
    answer: BATCH_RESULT_SCHEMA,
    async handle(node, { body, signal, requestId }) {
      const options = { signal, requestId, [FOR_REMOTE_CALLER]: true }
      const tasks = await node.broadcast(body as TaskOptions, options)
      return { tasks: tasks.map(({ id, name, status, copies }) => ({ id, name, status, copies })) }
    },
  }),
  route('GET /v1/tasks', 'tasks', {
    role: 'viewer',
    summary: 'List tasks',
    description:
      'Returns a page of matching tasks. To get the next page, pass the `after` value of the response. With `whole=true`, each task includes its full internal state in `record`. To recreate the task, send `record` to `POST /v1/tasks` together with the task options.',
    query: {
      ...TASK_FILTER_PARAMS,
      horizon: Type.Optional(
        Type.Integer({
          minimum: 0,
          description:
            'a time in epoch ms: lists only the recurring tasks, and the one-off tasks that are scheduled between now and that time',
        }),
      ),
      whole: Type.Optional(
        Type.Enum(['true'], "true, to include each task's full internal state for export"),
      ),
      limit: limit('tasks per page, 100 by default'),
      after: cursorParam(300),
    },
    answer: Type.Object({ tasks: Type.Array(view('Task')), after: CURSOR }),
    handle: (node, { query: { limit = 100, after, whole, ...filter }, signal }) =>
      node.taskPage({ ...filter, ...(whole && { whole: true }) }, { after, limit }, { signal }),
  }),
  route('GET /v1/tasks/{id}', 'task', {
    role: 'viewer',
    summary: 'Get a task',
    answer: view('Task'),
    async handle(node, { id, signal }) {
      const task = await node.task(id, { signal })
      if (task !== null) return task
      throw new CarillonError(
        'NOT_FOUND',
        `Task "${id}" was not found. If the task has finished, look for it in the run history.`,
      )
    },
  }),
  route('PATCH /v1/tasks/{id}', 'update', {
    role: 'worker',
    summary: 'Update a task',
    description:
      'Changes only the options in the body, for example `{"priority":5,"timeout":null}`. `null` restores a default. The request never creates a task or an extra run.',
    isRepeatable: true,
    query: {
      ifUnchanged: text(
        40,
        "the task's `version`. If the task has changed since, the request fails with `CONFLICT`",
      ),
    },
    body: CHANGES_SCHEMA,
    isCheckedByCall: true,
    answer: view('Updated'),
    handle: (node, { id, body, query: { ifUnchanged }, signal, requestId }) =>
      node.update(id, body, { ifUnchanged, signal, requestId }),
  }),
  route('DELETE /v1/tasks/{id}', 'cancel', {
    role: 'worker',
    summary: 'Cancel a task or run',
    description: 'Pass a task id to cancel the task, or a run id to cancel only that run.',
    isRepeatable: true,
    answer: Type.Object({ id: Type.String(), cancelled: Type.Boolean() }),
    handle: async (node, { id, signal, requestId }) => {
      const options = { signal, requestId, [NEVER_DEFERRED]: true }
      return { id, cancelled: await node.cancel(id, options) }
    },
  }),
  route('POST /v1/tasks/{id}/pause', 'pause', {
    role: 'operator',
    summary: 'Pause a task',
    isRepeatable: true,
    answer: Type.Object({ id: Type.String(), paused: Type.Boolean() }),
    handle: (node, { id, signal, requestId }) =>
      node.pause(id, { signal, requestId }).then(() => ({ id, paused: true })),
  }),
  route('POST /v1/tasks/{id}/resume', 'resume', {
    role: 'operator',
    summary: 'Resume a paused task',
    description: '`resumed` is false if the task was not paused.',
    isRepeatable: true,
    answer: Type.Object({ id: Type.String(), resumed: Type.Boolean() }),
    handle: async (node, { id, signal, requestId }) => ({
      id,
      resumed: await node.resume(id, { signal, requestId }),
    }),
  }),
  route('POST /v1/tasks/{id}/trigger', 'trigger', {
    role: 'worker',
    summary: 'Run a task now',
    description:
      'A recurring or finished task gets an extra run. An unfinished one-off task starts early, and runs only once.',
    isRepeatable: true,
    answer: TASK_AND_RUN_ID_SCHEMA,
    handle: async (node, { id, signal, requestId }) => ({
      id,
      run: await node.trigger(id, { signal, requestId }),
    }),
  }),
  route('POST /v1/tasks/{id}/retry', 'retry', {
    role: 'operator',
    summary: 'Retry a failed or blocked run',
    description:
      'Pass a run id, or a task id to retry its latest failed or blocked run. A run that waits for its next attempt starts that attempt now. For a one-off task, `payload` replaces the payload and `merge` patches it (RFC 7396). For a workflow, `from` reruns from a named step, and `ignoreStepChanges` resumes a run whose recorded steps no longer match the handler.',
    isRepeatable: true,
    body: RETRY_BODY_SCHEMA,
    isBodyOptional: true,
    answer: TASK_AND_RUN_ID_SCHEMA,
    handle: async (node, { id, body, signal, requestId }) => ({
      id,
      run: await node.retry(id, { ...body, signal, requestId }),
    }),
  }),
  route('POST /v1/tasks/{id}/retry-plan', 'retryPlan', {
    role: 'viewer',
    summary: 'Preview a retry',
    description:
      'Takes the same body as a retry, and changes nothing. Fails if the retry would be rejected. Otherwise lists the finished workflow steps that the retry would reuse or repeat.',
    body: RETRY_BODY_SCHEMA,
    isBodyOptional: true,
    answer: view('RetryPlan'),
    handle: (node, { id, body, signal }) => node.retry(id, { ...body, signal, dryRun: true }),
  }),
  route('POST /v1/tasks/{id}/backfill', 'backfill', {
    role: 'operator',
    summary: 'Backfill a recurring task',
    description:
      'Runs each occurrence in a past time range, for example `{"since":"2030-01-24","until":"2030-01-31"}`. Repeating the request does not run an occurrence twice unless you change `key`.',
    body: BACKFILL_SCHEMA,
    answer: view('Backfill'),
    handle: (node, { id, body, signal }) => node.backfill(id, { ...(body as BackfillOptions), signal }),
  }),
  bulkRoute('pause', 'operator', 'Pause'),
  bulkRoute('resume', 'operator', 'Resume'),
  bulkRoute('trigger', 'worker', 'Trigger'),
  bulkRoute('retry', 'operator', 'Retry'),
  bulkRoute('cancel', 'worker', 'Cancel'),
  route('POST /v1/tasks/{id}/messages', 'send', {
    role: 'worker',
    summary: 'Send a message to a workflow',
    description:
      'Delivers a value to `run.waitFor(name)`, for example `{"name":"approved","value":{"by":"ann"}}`. You can send the message before the handler waits for it. Pass a run id, or a task id to address its current or next run.',
    isRepeatable: true,
    body: Type.Closed(
      {
        name: Type.String({
          minLength: 1,
          maxLength: 200,
          description: 'the message name used in `run.waitFor(name)`, 1 to 200 characters',
        }),
        value: Type.Optional(Type.Unknown()),
      },
      'an object { name, value }',
    ),
    advice: messageHint,
    answer: TASK_AND_RUN_ID_SCHEMA,
    handle: async (node, { id, body, signal, requestId }) => ({
      id,
      run: await node.send(id, body.name, body.value, { signal, requestId }),
    }),
  }),
]

const { cron, rrule, every, tz, dst, start, end, max, anchor, except, only, otherwise } =
  TASK_SCHEMA.properties

export const PREVIEW_ROUTE = route('POST /v1/preview', 'preview', {
  role: 'viewer',
  summary: 'Preview a schedule',
  description: 'Returns the next occurrences of a schedule without creating a task.',
  body: Type.Closed(
    {
      cron,
      rrule,
      every,
      tz,
      dst,
      start,
      end,
      max,
      anchor,
      except,
      only,
      otherwise,
      count: limit('occurrences to return, 5 by default'),
    },
    'an object with schedule options and an optional count',
  ),
  advice: optionHint,
  answer: Type.Object({ instants: Type.Array(Type.Number()) }),
  async handle(node, { body: { count = 5, ...rest } }) {
    if ((rest.cron ?? rest.rrule ?? rest.every) === undefined)
      throw invalid('the body', Object.keys(rest), 'a schedule: cron, rrule, or every')
    return { instants: await node.preview(rest as OccurrenceSpec, count) }
  },
})

/** Defines the bulk version of a single-task route. Each ID succeeds or fails independently. */
function bulkRoute<Call extends BulkOperation>(call: Call, role: Role, verb: string) {
  const id = Type.String({ minLength: 1, maxLength: 255, description: 'a task id or run id' })
  return route(`POST /v1/each/${call}`, `${call}Each`, {
    role,
    summary: `${verb} up to ${IDS_PER_REQUEST_MAX} tasks`,
    description:
      'The body is an array of ids, which succeed or fail independently. In the response, `done` counts the successes and `refused` lists the rejected ids with their errors. The `inOrder` tasks of a request keep their order.',
    isRepeatable: true,
    body: Type.Array(id, {
      minItems: 1,
      maxItems: IDS_PER_REQUEST_MAX,
      description: `an array of 1 to ${IDS_PER_REQUEST_MAX} ids`,
    }),
    answer: Type.Object({ done: Type.Integer(), refused: REJECTED_IDS }),
    async handle(node, { body, signal, requestId }) {
      const refused = await changeEach(node, call, body, { signal, requestId })
      return { done: body.length - refused.length, refused }
    },
  })
}

/** Suggests `value` for field names that other APIs use for a message's content. */
function messageHint(name: string): string | undefined {
  return ['payload', 'data', 'body', 'message', 'json'].includes(name.toLowerCase())
    ? 'write value'
    : undefined
}
