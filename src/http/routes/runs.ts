/** The routes that tell what ran, what runs, what happens and what failed. */

import { CarillonError } from '../../errors.ts'
import { Type } from '../../lib/json-schema.ts'
import { parseRunId } from '../../task/ids.ts'
import { invalid } from '../../task/options/invalid-input.ts'
import { parseDuration } from '../../task/schedule/duration.ts'
import { RUN_ENDS } from '../../task/states.ts'
import type { RunView } from '../../task/views.ts'
import type { CallAnswers } from '../../wire/calls.ts'
import { EVENT_TYPES, type EventType } from '../../wire/events.ts'
import type { CopiedRuns } from '../../wire/history.ts'
import { HISTORY_ROLE, WAIT_MS_MAX } from '../contract.ts'
import * as failures from '../failures.ts'
import { checkedFilter, type NodeCalls, route } from '../route.ts'
import { after, BY_NAME, BY_TAG, CURSOR, EVENT, limit, orNull, PAGE_MAX, text } from '../schemas/shared.ts'
import { EXPLANATION, RUN, RUN_COUNT } from '../schemas/views.ts'

const RUNS = Type.Object({ runs: Type.Array(RUN), after: CURSOR })
const PERIOD = {
  since: text(60, 'ended at or after this instant, or that long ago, like 24h'),
  until: text(60, 'ended before this'),
  name: BY_NAME,
}
const stored = (what: string) => Type.Array(Type.Unknown(), `${what}, in a form for Carillon alone`)
const COPY = {
  runs: stored('runs with their attempts and lines'),
  starts: Type.Any('the nodes that ended them'),
  counts: stored('with the first page: counts by the hour'),
  successes: Type.Optional(stored('with the first page: last successes of recurring tasks')),
}

export const RUN_ROUTES = [
  route('GET /v1/tasks/{id}/runs', 'runs', {
    role: 'viewer',
    summary: 'runs of a task, newest first',
    query: { limit: limit('runs, 100 by default'), after: after(300) },
    answer: RUNS,
    async handle(node, { id, query: { limit = 100, after }, signal }) {
      const most = after === undefined ? Math.min(limit + 1, PAGE_MAX) : PAGE_MAX
      return runsPage(await node.runs(id, { limit: most, signal }), limit, after)
    },
  }),
  route('GET /v1/runs', 'history', {
    role: 'viewer',
    summary: 'ended runs of all tasks, newest first, a page at a time',
    query: {
      ...PERIOD,
      state: Type.Optional(Type.Enum(RUN_ENDS, `one of ${RUN_ENDS.join(', ')}`)),
      tag: BY_TAG,
      task: text(256, 'the id of the task, or a part of it'),
      key: text(512, 'the idempotency key of the task'),
      node: text(200, 'the node that ran it, or the end of its name'),
      retried: Type.Optional(
        Type.Enum(['true', 'false'], 'false: not those that were driven again since; true: only those'),
      ),
      limit: limit('runs in the page, 100 by default'),
      after: after(600),
    },
    answer: RUNS,
    async handle(node, { query: { limit = 100, after, retried, ...filter }, signal }) {
      const again = retried === undefined ? {} : { retried: retried === 'true' }
      const page = await node.runs({ ...filter, ...again, limit, cursor: after, signal }).page()
      return { runs: page.runs, after: page.cursor }
    },
  }),
  route('GET /v1/runs/counts', 'runCounts', {
    role: 'viewer',
    summary: 'how many runs ended, by handler and hour, also those that are not kept one by one',
    query: PERIOD,
    answer: Type.Object({ counts: Type.Array(RUN_COUNT) }),
    handle: async (node, { query, signal }) => ({ counts: await node.runs({ ...query, signal }).counts() }),
  }),
  route('GET /v1/runs/copy', 'copyHistory', {
    role: 'viewer',
    summary: 'all past runs as they are stored, a page at a time, for `carillon backup`',
    query: { after: after(600) },
    answer: Type.Object({ ...COPY, after: CURSOR }),
    handle: (node, { query, signal }) => node.copyHistory(query.after, { signal }),
  }),
  route('POST /v1/runs/copy', 'restoreHistory', {
    role: HISTORY_ROLE,
    summary: 'take such a page in, for `carillon restore`; what is there already stays',
    body: Type.Closed(COPY),
    answer: Type.Object({}),
    async handle(node, { body, signal }) {
      await node.restoreHistory({ ...body, after: null } as CopiedRuns, { signal })
      return {}
    },
  }),
  route('GET /v1/tasks/{id}/explain', 'explain', {
    role: 'viewer',
    summary: 'why a task, or a run, ran, runs or does not run: at an instant, or the latest',
    query: { at: text(60, 'an instant, like 2030-01-31T09:00:00Z or epoch milliseconds') },
    answer: EXPLANATION,
    // A URL has no numbers.
    handle: (node, { id, query: { at }, signal }) =>
      node.explain(id, /^\d{12,}$/.test(at ?? '') ? Number(at) : at, { signal }),
  }),
  route('GET /v1/tasks/{id}/logs', 'logs', {
    role: 'viewer',
    summary: 'what handlers logged, of the latest runs of a task or of one run',
    answer: Type.Object({
      logs: Type.Array(Type.Object({ run: Type.String(), at: Type.Number(), line: Type.String() })),
    }),
    handle: async (node, { id, signal }) => ({ logs: await node.logs(id, { signal }) }),
  }),
  route('GET /v1/tasks/{id}/result', 'result', {
    role: 'viewer',
    summary:
      'the end of a task (of a recurring one: of its next run) or of a run, waiting for it up to `wait`',
    query: { wait: text(40, `a duration up to ${WAIT_MS_MAX / 1000} s, like 30s`) },
    answer: Type.Object({ run: orNull(RUN) }),
    otherStatus: { status: 202, when: ({ run }) => run === null },
    handle: async (node, { id, query, signal }) => ({
      run: await endWithin(node, id, waitOf(query.wait), signal),
    }),
  }),
  route('GET /v1/events', 'watch', {
    role: 'viewer',
    summary: 'what happens in the whole mesh from now on, as server-sent events',
    query: {
      types: text(300, `of: ${EVENT_TYPES.join(', ')}; several with commas between them`),
      name: text(200, 'of a handler'),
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
    summary: 'what failed for good, by its errors',
    query: failures.FAILURE_FILTER,
    answer: failures.FAILURES,
    handle: (node, { query, signal }) => failures.failuresOf(node, query, { signal }),
  }),
  route('POST /v1/failures/retry', 'retryFailures', {
    role: 'operator',
    summary: 'drive what failed for good again, a page of tasks at a time',
    query: failures.RETRY_FILTER,
    body: failures.RETRY_CHANGE,
    isBodyOptional: true,
    answer: failures.RETRIED,
    handle: (node, { query, body, signal }) => failures.retryFailures(node, query, body, { signal }),
  }),
]

/** A task has few runs: a page is cut out of all. `after` is the id of the last run of the page before. */
function runsPage(all: readonly RunView[], limit: number, after: string | undefined): CallAnswers['history'] {
  const at = after === undefined ? -1 : all.findIndex(({ id }) => id === after)
  // Of a run that is no longer kept its id still says when it was.
  const instant = after === undefined || at >= 0 ? undefined : parseRunId(after)?.instant
  if (after !== undefined && at < 0 && instant === undefined)
    throw invalid('after', after, 'the cursor that the page before came with')
  const rest = instant === undefined ? all.slice(at + 1) : all.filter(run => run.scheduledAt < instant)
  const runs = rest.slice(0, limit)
  return { runs, after: rest.length > limit ? (runs.at(-1)?.id ?? null) : null }
}

function waitOf(text: string | undefined): number {
  if (text === undefined) return 0
  const ms = parseDuration(/^\d+$/.test(text) ? Number(text) : text, 'wait')
  if (ms > WAIT_MS_MAX) throw invalid('wait', text, `a duration up to ${WAIT_MS_MAX / 1000} s`)
  return ms
}

/** The end of a task or run, if it comes within `waitMs`; otherwise null. */
export async function endWithin(
  node: Pick<NodeCalls, 'end'>,
  id: string,
  waitMs: number,
  signal: AbortSignal,
): Promise<RunView | null> {
  if (waitMs === 0) return node.end(id, { wait: false, signal })
  const over = AbortSignal.timeout(waitMs)
  try {
    return await node.end(id, { wait: true, signal: AbortSignal.any([signal, over]) })
  } catch (error) {
    if (error instanceof CarillonError && error.code === 'ABORTED' && over.aborted && !signal.aborted)
      return null
    throw error
  }
}
