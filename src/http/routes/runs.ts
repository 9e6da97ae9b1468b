/** The routes for runs, the run history, events and failures. */

import { WAIT_MS_MAX } from '../../api/contracts/constants.ts'
import { checkedFilter } from '../../api/contracts/event-filter.ts'
import { CarillonError } from '../../errors.ts'
import { Type } from '../../lib/json-schema.ts'
import { parseRunId } from '../../model/task/ids/ids.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import { RUN_ENDS } from '../../model/task/states.ts'
import type { RunView } from '../../model/task/views.ts'
import type { CallResponses } from '../../model/wire/calls.ts'
import { EVENT_TYPES, type EventType } from '../../model/wire/events.ts'
import type { CopiedRuns } from '../../model/wire/history.ts'
import { RESTORE_HISTORY_ROLE } from '../contract.ts'
import * as failures from '../failures.ts'
import * as retries from '../retry-failures.ts'
import { type NodeCalls, route } from '../route.ts'
import {
  CURSOR,
  cursorParam,
  EVENT,
  HANDLER_FILTER_PARAM,
  limit,
  orNull,
  PAGE_SIZE_MAX,
  TAG_FILTER_PARAM,
  text,
} from '../schemas/shared.ts'
import { view } from '../schemas/views.ts'

const RUNS_PAGE_SCHEMA = Type.Object({ runs: Type.Array(view('Run')), after: CURSOR })
const PERIOD_QUERY_PARAMS = {
  since: text(60, 'a timestamp or a duration before now, such as 24h: only runs that finished since then'),
  until: text(60, 'a timestamp or a duration before now: only runs that finished before then'),
  name: HANDLER_FILTER_PARAM,
}
export const RUN_FILTER_PARAMS = {
  ...PERIOD_QUERY_PARAMS,
  state: Type.Optional(Type.Enum(RUN_ENDS, `one of ${RUN_ENDS.join(', ')}`)),
  tag: TAG_FILTER_PARAM,
  task: text(256, 'a task id'),
  key: text(512, 'the idempotency key of the task'),
  node: text(200, 'the id or id suffix of the node that executed the run'),
  failure: text(40, 'the id of an error group from GET /v1/failures'),
  retried: Type.Optional(
    Type.Enum(['true', 'false'], 'true (only runs that were retried manually) or false (only other runs)'),
  ),
}
const opaqueArraySchema = (what: string) => Type.Array(Type.Unknown(), `${what}, in an internal format`)
const HISTORY_EXPORT_FIELDS = {
  runs: opaqueArraySchema('runs with their attempts and log lines'),
  starts: Type.Any('the nodes that recorded the runs'),
  counts: opaqueArraySchema('hourly counts (first page only)'),
  successes: Type.Optional(opaqueArraySchema('the last success of each recurring task (first page only)')),
}

export const RUN_ROUTES = [
  route('GET /v1/tasks/{id}/runs', 'runs', {
    role: 'viewer',
    summary: "List a task's runs, newest first",
    query: { limit: limit('runs per page, 100 by default'), after: cursorParam(300) },
    answer: RUNS_PAGE_SCHEMA,
    async handle(node, { id, query: { limit = 100, after }, signal }) {
      const fetchLimit = after === undefined ? Math.min(limit + 1, PAGE_SIZE_MAX) : PAGE_SIZE_MAX
      return runsPage(await node.runs(id, { limit: fetchLimit, signal }), limit, after)
    },
  }),
  route('GET /v1/runs', 'history', {
    role: 'viewer',
    summary: 'Search the run history',
    description:
      'Returns a page of finished runs of all tasks, newest first. To get the next page, pass the `after` value of the response.',
    query: {
      ...RUN_FILTER_PARAMS,
      limit: limit('runs per page, 100 by default'),
      after: cursorParam(600),
    },
    answer: RUNS_PAGE_SCHEMA,
    async handle(node, { query: { limit = 100, after, retried, ...filter }, signal }) {
      const retriedFilter = retried === undefined ? {} : { retried: retried === 'true' }
      const page = await node.runs({ ...filter, ...retriedFilter, limit, cursor: after, signal }).page()
      return { runs: page.runs, after: page.cursor }
    },
  }),
  route('GET /v1/runs/counts', 'runCounts', {
    role: 'viewer',
    summary: 'Count finished runs by handler and hour',
    description: 'The counts include runs whose details are no longer retained.',
    query: PERIOD_QUERY_PARAMS,
    answer: Type.Object({ counts: Type.Array(view('RunCount')) }),
    handle: async (node, { query, signal }) => ({ counts: await node.runs({ ...query, signal }).counts() }),
  }),
  route('GET /v1/runs/counts/minutes', 'runsPerMinute', {
    role: 'viewer',
    summary: 'Count finished runs by minute',
    description:
      'Covers the current and the previous clock hour, and omits minutes without runs. Used by the dashboard.',
    answer: view('RunsPerMinute'),
    handle: (node, { signal }) => node.runsPerMinute({ signal }),
  }),
  route('GET /v1/runs/copy', 'copyHistory', {
    role: 'viewer',
    summary: 'Export a page of run history',
    description: 'Returns runs in their storage format. Used by `carillon backup`.',
    query: { after: cursorParam(600) },
    answer: Type.Object({ ...HISTORY_EXPORT_FIELDS, after: CURSOR }),
    handle: (node, { query, signal }) => node.copyHistory(query.after, { signal }),
  }),
  route('POST /v1/runs/copy', 'restoreHistory', {
    role: RESTORE_HISTORY_ROLE,
    summary: 'Upload a batch of exported run history',
    description:
      'Accepts a page from `GET /v1/runs/copy`. Existing runs stay unchanged. Used by `carillon restore`.',
    body: Type.Closed(HISTORY_EXPORT_FIELDS),
    answer: Type.Object({}),
    async handle(node, { body, signal }) {
      await node.restoreHistory({ ...body, after: null } as CopiedRuns, { signal })
      return {}
    },
  }),
  route('GET /v1/tasks/{id}/explain', 'explain', {
    role: 'viewer',
    summary: 'Explain why a task ran or did not run',
    description:
      'Select a past or future occurrence with `at` or with a run id. The default is the latest occurrence.',
    query: {
      at: text(60, 'a timestamp, such as 2030-01-31T09:00:00Z or epoch milliseconds'),
      forecast: Type.Optional(
        Type.Enum(['true', 'false'], 'false omits the position and estimated start of a queued run'),
      ),
    },
    answer: view('Explanation'),
    // Query parameters are always strings, so convert epoch milliseconds to a number.
    handle: (node, { id, query: { at, forecast }, signal }) =>
      node.explain(id, /^\d{12,}$/.test(at ?? '') ? Number(at) : at, {
        forecast: forecast !== 'false',
        signal,
      }),
  }),
  route('GET /v1/tasks/{id}/forecast', 'forecast', {
    role: 'viewer',
    summary: 'Estimate when a task will start',
    description:
      "Accepts a task id or a run id. A task id selects the task's oldest unfinished run, or else its next run.",
    answer: view('Forecast'),
    handle: (node, { id, signal }) => node.forecast(id, { signal }),
  }),
  route('GET /v1/tasks/{id}/logs', 'logs', {
    role: 'viewer',
    summary: 'Get handler logs',
    description: 'Pass a task id for the logs of its latest runs, or a run id for a single run.',
    answer: Type.Object({
      logs: Type.Array(Type.Object({ run: Type.String(), at: Type.Number(), line: Type.String() })),
    }),
    handle: async (node, { id, signal }) => ({ logs: await node.logs(id, { signal }) }),
  }),
  route('GET /v1/tasks/{id}/result', 'result', {
    role: 'viewer',
    summary: 'Wait for the result of a task or run',
    description:
      'Accepts a task id or a run id. For a recurring task, returns the result of the next run. Responds with 202 if the run does not finish within `wait`.',
    query: { wait: text(40, `a duration up to ${WAIT_MS_MAX / 1000} s, like 30s`) },
    answer: Type.Object({ run: orNull(view('Run')) }),
    otherStatus: { status: 202, when: ({ run }) => run === null },
    handle: async (node, { id, query, signal }) => ({
      run: await waitForResult(node, id, parseWaitMs(query.wait), signal),
    }),
  }),
  route('GET /v1/events', 'watch', {
    role: 'viewer',
    summary: 'Stream events',
    description:
      'Streams new events from all nodes as server-sent events. The data of each event is a JSON object. Lines that start with a colon keep the connection alive.',
    query: {
      types: text(300, `a comma-separated list of event types: ${EVENT_TYPES.join(', ')}`),
      name: text(200, 'a handler name'),
      tag: text(200, 'a tag of the task'),
    },
    answer: Type.Any(),
    events: EVENT,
    handle: async (_, { query }) =>
      checkedFilter({ ...query, types: query.types?.split(',') as EventType[] | undefined }),
  }),
]

export const FAILURE_ROUTES = [
  route('GET /v1/failures', 'failures', {
    role: 'viewer',
    summary: 'List permanent failures, grouped by error',
    description:
      'For exact counts, pass `after=start`, follow the cursors, and add up the parts. A part ends after about 100,000 runs or 10 seconds. Without `after` and `state`, the response covers the first part and up to 100,000 runs from the run history. `isWhole` then refers only to the history.',
    query: failures.FAILURE_FILTER,
    answer: view('Failures'),
    handle: (node, { query, signal }) => failures.groupFailures(node, query, { signal }),
  }),
  route('POST /v1/failures/retry', 'retryFailures', {
    role: 'operator',
    summary: 'Retry permanently failed tasks',
    description:
      'Prefer `POST /v1/bulk`, which continues without the caller. Each request retries a part of the tasks. `inOrder` tasks come last, and keep their order. Repeat the request with the `after` value of the response until that value is null. The body is the same as for retrying a single task. With `ignoreStepChanges`, only workflows whose recorded steps no longer match their handler are retried.',
    query: retries.RETRY_FILTER,
    body: retries.RETRY_BODY_SCHEMA,
    isBodyOptional: true,
    answer: retries.RETRY_RESULT_SCHEMA,
    handle: (node, { query, body, signal }) => retries.retryFailures(node, query, body, { signal }),
  }),
]

/** Paginates in memory, because a task has few runs. `after` is the ID of the previous page's last run. */
function runsPage(
  all: readonly RunView[],
  limit: number,
  after: string | undefined,
): CallResponses['history'] {
  const at = after === undefined ? -1 : all.findIndex(({ id }) => id === after)
  // If the cursor's run has expired, continue from the scheduled time in its ID.
  const instant = after === undefined || at >= 0 ? undefined : parseRunId(after)?.instant
  if (after !== undefined && at < 0 && instant === undefined)
    throw invalid('after', after, 'the cursor from the previous page')
  const rest = instant === undefined ? all.slice(at + 1) : all.filter(run => run.scheduledAt < instant)
  const runs = rest.slice(0, limit)
  return { runs, after: rest.length > limit ? (runs.at(-1)?.id ?? null) : null }
}

function parseWaitMs(text: string | undefined): number {
  if (text === undefined) return 0
  const ms = parseDuration(/^\d+$/.test(text) ? Number(text) : text, 'wait')
  if (ms > WAIT_MS_MAX) throw invalid('wait', text, `a duration up to ${WAIT_MS_MAX / 1000} s`)
  return ms
}

/** Returns the finished run, or null if it does not finish within `waitMs`. */
export async function waitForResult(
  node: Pick<NodeCalls, 'end'>,
  id: string,
  waitMs: number,
  signal: AbortSignal,
): Promise<RunView | null> {
  if (waitMs === 0) return node.end(id, { wait: false, signal })
  const timeout = AbortSignal.timeout(waitMs)
  try {
    return await node.end(id, { wait: true, signal: AbortSignal.any([signal, timeout]) })
  } catch (error) {
    if (error instanceof CarillonError && error.code === 'ABORTED' && timeout.aborted && !signal.aborted)
      return null
    throw error
  }
}
