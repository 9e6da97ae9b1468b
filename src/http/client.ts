/** The HTTP API client. Error responses become CarillonErrors. It uses only APIs that browsers also provide. */

import { createParser } from 'eventsource-parser'
import { REAL_TIME } from '../adapters/system/real-time.ts'
import { fifoTargetsOf, throwIfBlocked } from '../api/bulk/fifo-targets.ts'
import type { AccessKeyCalls, ApiCaller, MemberApi } from '../api/contracts/access.ts'
import type { AuditFilter } from '../api/contracts/audit.ts'
import { checkFilterValues, pollUntilEnded, sumOfPages } from '../api/contracts/bulk.ts'
import type {
  Alerts,
  BackfillOptions,
  Bulk,
  Calendars,
  CallOptions,
  ChangeOptions,
  CommonCalls,
  ExplainOptions,
  FreezeOptions,
  LimitChange,
  PauseQueueOptions,
  QueuePaused,
  QueueResumed,
  RecoverOptions,
  ResumeQueueOptions,
  RetryChange,
  RetryPlan,
  RetryRunOptions,
  ScheduledBody,
  SetLimitOptions,
  SkipOptions,
  TaskSearchFilter,
  TasksFilter,
  TokenOptions,
  UpdateOptions,
  WatchFilter,
} from '../api/contracts/common-calls.ts'
import { WAIT_MS_MAX } from '../api/contracts/constants.ts'
import { checkedFreeze, waitUntilFrozen } from '../api/contracts/freeze.ts'
import { changesPayload, toJsonChange } from '../api/contracts/retry.ts'
import { matchingRuns, matchingTasks } from '../api/contracts/search.ts'
import { checkVersion, toJsonChanges } from '../api/contracts/update.ts'
import { CarillonError, isCarillonError, TRANSIENT_REMOTE_CODES } from '../errors.ts'
import { inParallel } from '../lib/in-parallel.ts'
import { isDate } from '../lib/is-date.ts'
import type { Static } from '../lib/json-schema.ts'
import type { BulkAction } from '../model/task/bulk.ts'
import type { FreezeProgress, FreezeView, Thawed } from '../model/task/controls/freeze.ts'
import { type QueueList, toQueueList } from '../model/task/controls/queues.ts'
import type { Failures } from '../model/task/failures/failure-groups.ts'
import { parseRunId } from '../model/task/ids/run-ids.ts'
import type { RunForecast } from '../model/task/monitoring/run-forecast.ts'
import type { TaskChanges } from '../model/task/options/changes.ts'
import { checkContentFilter } from '../model/task/options/content-filter.ts'
import { checkStepName, invalid, serializeMessage } from '../model/task/options/invalid-input.ts'
import type { Instant } from '../model/task/options/options.ts'
import {
  type HistorySource,
  PagedHistory,
  paginate,
  type RunHistory,
  type RunsFilter,
} from '../model/task/options/run-filter.ts'
import { checkScheduleIsSet } from '../model/task/options/unset-schedule.ts'
import type { OccurrenceSpec } from '../model/task/schedule/recurrence.ts'
import {
  isContentSearch,
  type RunSearchPage,
  SEARCH_PAGE_SIZE_MAX,
  type TaskSearchPage,
} from '../model/task/search.ts'
import type * as views from '../model/task/views.ts'
import type { AuditPage } from '../model/wire/audit.ts'
import type {
  BackupPage,
  BackupReadRequest,
  BackupSnapshotSet,
  PendingNotices,
} from '../model/wire/backup.ts'
import type { ForgottenStore } from '../model/wire/calls/node.ts'
import type { MeshEvent } from '../model/wire/events.ts'
import type { CopiedRuns } from '../model/wire/history.ts'
import { TASKS_PER_REQUEST_MAX } from './contract.ts'
import type { FailureFilter } from './failures.ts'
import type { Retried, RetryFilter } from './retry-failures.ts'
import type { BulkOperation } from './route.ts'
import type { Api } from './routes.ts'
import type { ErrorBody } from './schemas/shared.ts'
import { type HttpRequest, pause, Transport, type TransportOptions } from './transport.ts'

/**
 * Maximum characters per bulk request. At up to 3 UTF-8 bytes per character, this stays below the server's body limit.
 */
const BULK_REQUEST_CHARS_MAX = 2 * 1024 * 1024
const PAGE_SIZE = 500
const IDS_PER_REQUEST = 500
/** How long `watch()` tries to reconnect after losing its node, and the pause between tries. */
const RECONNECT_TIMEOUT_MS = 30_000
const RECONNECT_DELAY_MS = 500
/** The duration of one long poll for a run's result. */
const LONG_POLL_MS = 30_000
const READY_POLL_MS = 500

type ResponseOf<At extends keyof Api> = Awaited<ReturnType<Api[At]['handle']>>
type RouteRequestOptions<At extends keyof Api> = Omit<HttpRequest, 'query'> & {
  /** The value of the path parameter, such as `{id}`. */
  readonly id?: string
  readonly query?: {
    readonly [Name in keyof Static<Api[At]['query']>]: string | number | boolean | undefined
  }
}
type RunsOptions = CallOptions & { readonly limit?: number | undefined }

export class HttpClient implements CommonCalls {
  readonly #transport: Transport

  /** Throws INVALID if the token is not a valid header value. */
  constructor(options: TransportOptions | Transport) {
    this.#transport = options instanceof Transport ? options : new Transport(options)
  }

  /** Calls a route. The query and response types are inferred from the route definition without importing its code. */
  async #call<At extends keyof Api>(
    at: At,
    { id, ...request }: RouteRequestOptions<At> = {},
  ): Promise<ResponseOf<At>> {
    const [method, path] = at.split(' ') as [string, string]
    const filled = path.replace(/\{(\w+)\}/, (_, field: string) => {
      const isMissingName = field === 'name' && !id
      // URLs treat '.' and '..' as relative path segments, even when they are percent-encoded.
      if (id !== '.' && id !== '..' && !isMissingName) return encodeURIComponent(String(id))
      throw invalid(
        field,
        id,
        field === 'id' ? 'a task id or run id' : "a name that is not empty, '.' or '..'",
      )
    })
    return this.#transport.request<ResponseOf<At>>(method, filled, request as HttpRequest)
  }

  /**
   * Returns one result or error per task, in order. If a task is invalid, rejects with INVALID, but tasks sent in
   * earlier chunks remain scheduled.
   */
  async scheduleEach(
    tasks: readonly object[],
    { signal, requestId: first }: ChangeOptions = {},
    origin?: HttpRequest['origin'],
  ): Promise<ReadonlyArray<ScheduledBody | ErrorBody>> {
    // JSON omits undefined values, so the server cannot make this check.
    for (const [i, task] of tasks.entries()) checkScheduleIsSet(task, tasks.length === 1 ? '' : `[${i}].`)
    const answers: Array<ScheduledBody | ErrorBody> = []
    for (const { from, bodies } of chunksOf(tasks)) {
      try {
        const body = `[${bodies.join(',')}]`
        const requestId = first && (from === 0 ? first : `${first} ${from}`)
        const answer = await this.#call('POST /v1/tasks', { body, signal, origin, requestId })
        answers.push(...('tasks' in answer ? answer.tasks : [answer]))
      } catch (error) {
        throw from === 0 ? error : offsetErrorIndex(error, from)
      }
    }
    return answers
  }

  /** Schedules one task for each process that has the handler. */
  async broadcast(task: object, call?: ChangeOptions): Promise<readonly ScheduledBody[]> {
    return (await this.#call('POST /v1/broadcast', { ...call, body: JSON.stringify(task) })).tasks
  }

  async task(id: string, call?: CallOptions): Promise<views.TaskView | null> {
    try {
      return await this.#call('GET /v1/tasks/{id}', { ...call, id })
    } catch (error) {
      if (error instanceof CarillonError && error.code === 'NOT_FOUND') return null
      throw error
    }
  }

  async *tasks({ signal, whole, ...fields }: TasksFilter = {}): AsyncGenerator<views.TaskView> {
    if (isContentSearch(fields)) return yield* matchingTasks(this, { ...fields, whole, signal })
    const query = { ...fields, whole: whole === true || undefined, limit: PAGE_SIZE }
    for await (const page of paginate(after =>
      this.#call('GET /v1/tasks', { query: { ...query, after }, signal }),
    ))
      yield* page.tasks
  }

  runs(id: string, options?: RunsOptions): Promise<readonly views.RunView[]>
  runs(filter: RunsFilter): RunHistory
  runs(
    of: string | RunsFilter,
    { limit, signal }: RunsOptions = {},
  ): Promise<readonly views.RunView[]> | RunHistory {
    if (typeof of === 'object' && of !== null)
      return isContentSearch(of) ? matchingRuns(this, of) : this.#history(of)
    return this.#call('GET /v1/tasks/{id}/runs', { id: of, query: { limit }, signal }).then(
      ({ runs }) => runs,
    )
  }

  #history({ signal, since, until, limit, cursor, ...fields }: RunsFilter): RunHistory {
    const period = { since: timeToQueryParam(since), until: timeToQueryParam(until), name: fields.name }
    const source: HistorySource = {
      page: (after, limit) =>
        this.#call('GET /v1/runs', { query: { ...fields, ...period, after, limit }, signal }),
      counts: async () => (await this.#call('GET /v1/runs/counts', { query: period, signal })).counts,
    }
    return new PagedHistory(source, { limit, cursor })
  }

  async searchTasks({ signal, cursor, ...filter }: TaskSearchFilter): Promise<TaskSearchPage> {
    const query = { ...filter, ...searchParams(filter), after: cursor }
    const { after, ...page } = await this.#call('GET /v1/search/tasks', { query, signal })
    return { ...page, cursor: after }
  }

  async searchRuns({ signal, cursor, since, until, ...filter }: RunsFilter): Promise<RunSearchPage> {
    const period = { since: timeToQueryParam(since), until: timeToQueryParam(until) }
    const query = { ...filter, ...searchParams(filter), ...period, after: cursor }
    const { after, ...page } = await this.#call('GET /v1/search/runs', { query, signal })
    return { ...page, cursor: after }
  }

  openBackup(): Promise<BackupSnapshotSet> {
    return this.#call('POST /v1/backups')
  }

  readBackup(id: string, read: BackupReadRequest): Promise<BackupPage> {
    return this.#call('GET /v1/backups/{id}', { id, query: read })
  }

  async closeBackup(id: string): Promise<void> {
    await this.#call('DELETE /v1/backups/{id}', { id })
  }

  async restoreInbox(id: string, inbox: PendingNotices): Promise<void> {
    await this.#call('POST /v1/tasks/{id}/inbox', { id, body: JSON.stringify(inbox) })
  }

  copyHistory(after: string | undefined): Promise<CopiedRuns> {
    return this.#call('GET /v1/runs/copy', { query: { after } })
  }

  async restoreHistory({ after: _, ...copy }: CopiedRuns): Promise<void> {
    await this.#call('POST /v1/runs/copy', { body: JSON.stringify(copy) })
  }

  forecast(id: string, call?: CallOptions): Promise<RunForecast> {
    return this.#call('GET /v1/tasks/{id}/forecast', { ...call, id })
  }

  explain(id: string, at?: Instant, { forecast, ...call }: ExplainOptions = {}): Promise<views.Explanation> {
    const query = { at: timeToQueryParam(at), forecast: forecast === false ? 'false' : undefined } as const
    return this.#call('GET /v1/tasks/{id}/explain', { ...call, id, query })
  }

  async logs(id: string, call?: CallOptions): Promise<views.RunLog> {
    return (await this.#call('GET /v1/tasks/{id}/logs', { ...call, id })).logs
  }

  audit({ signal, since, until, ...fields }: AuditFilter = {}): Promise<AuditPage> {
    const query = { ...fields, since: timeToQueryParam(since), until: timeToQueryParam(until) }
    return this.#call('GET /v1/audit', { query, signal })
  }

  async cancel(id: string, call?: ChangeOptions): Promise<boolean> {
    return (await this.#call('DELETE /v1/tasks/{id}', { ...call, id })).cancelled
  }

  async update(
    id: string,
    changes: TaskChanges,
    { ifUnchanged, ...call }: UpdateOptions = {},
  ): Promise<views.Updated> {
    checkVersion(ifUnchanged)
    const body = JSON.stringify(toJsonChanges(changes))
    return this.#call('PATCH /v1/tasks/{id}', { ...call, id, query: { ifUnchanged }, body })
  }

  async pause(id: string, call?: ChangeOptions): Promise<void> {
    await this.#call('POST /v1/tasks/{id}/pause', { ...call, id })
  }

  async resume(id: string, call?: ChangeOptions): Promise<boolean> {
    return (await this.#call('POST /v1/tasks/{id}/resume', { ...call, id })).resumed
  }

  skip(id: string, at?: Instant, { undo, tz, ...call }: SkipOptions = {}): Promise<views.Skipped> {
    return this.#call('POST /v1/tasks/{id}/skip', { ...call, id, body: JSON.stringify({ at, undo, tz }) })
  }

  async trigger(id: string, call?: ChangeOptions): Promise<string> {
    return (await this.#call('POST /v1/tasks/{id}/trigger', { ...call, id })).run
  }

  retry(id: string, options: RetryRunOptions & { readonly dryRun: true }): Promise<RetryPlan>
  retry(id: string, options?: RetryRunOptions): Promise<string>
  async retry(
    id: string,
    options: RetryRunOptions & { readonly dryRun?: boolean } = {},
  ): Promise<string | RetryPlan> {
    const { payload, merge, from, ignoreStepChanges, dryRun, ...call } = options
    if (dryRun === true)
      return this.#call('POST /v1/tasks/{id}/retry-plan', { signal: call.signal, id, ...retryBody(options) })
    const once = changesPayload(options) && { isOnce: true }
    return (await this.#call('POST /v1/tasks/{id}/retry', { ...call, id, ...retryBody(options), ...once }))
      .run
  }

  failures({ signal, since, name, tag, state, after }: FailureFilter & CallOptions = {}): Promise<Failures> {
    return this.#call('GET /v1/failures', { query: { since, name, tag, state, after }, signal })
  }

  /** Retries all failed tasks that match the filter. Yields the progress after each page. */
  retryFailures({ failure, name, tag }: RetryFilter = {}, change: RetryChange = {}): AsyncGenerator<Retried> {
    const body = retryBody(change)
    return paginate(after =>
      this.#call('POST /v1/failures/retry', { query: { failure, name, tag, after }, ...body }),
    )
  }

  readonly bulk: Bulk = {
    count: async (...args) => (await this.bulk.preview(...args)).count,
    preview: async (action, filter, { signal, ...options } = {}) => {
      checkFilterValues(filter)
      return sumOfPages(after =>
        this.#call('POST /v1/bulk/count', {
          body: JSON.stringify({ action, filter, ...options, after }),
          signal,
        }),
      )
    },
    start: async (action, filter, { signal, requestId, ...options } = {}) => {
      checkFilterValues(filter)
      const body = JSON.stringify({ action, filter, ...options, ...toJsonChange(options) })
      return this.#call('POST /v1/bulk', { body, signal, requestId })
    },
    get: (id, call) => this.#call('GET /v1/bulk/{id}', { ...call, id }),
    list: async call => (await this.#call('GET /v1/bulk', call)).operations,
    wait: (id, call) => pollUntilEnded(REAL_TIME, () => this.bulk.get(id, call), call?.signal),
    stop: (id, call) => this.#call('POST /v1/bulk/{id}/stop', { ...call, id }),
  }

  /**
   * Applies one operation to many tasks or runs. After each request, yields the number changed and the rejected
   * ids.
   */
  async *each(
    call: BulkOperation,
    ids: readonly string[],
    { signal }: CallOptions = {},
  ): AsyncGenerator<ResponseOf<'POST /v1/each/pause'>> {
    // The node keeps the order of `inOrder` tasks only within a request.
    const isSplit = ids.length > IDS_PER_REQUEST && call !== 'trigger'
    const fifoIds = new Set(isSplit ? await this.#fifoIdsInOrder(call, ids, { signal }) : [])
    const sorted = [...ids.filter(id => !fifoIds.has(id)), ...fifoIds]
    for (let from = 0; from < sorted.length; from += IDS_PER_REQUEST) {
      const body = JSON.stringify(sorted.slice(from, from + IDS_PER_REQUEST))
      const part = await this.#call(`POST /v1/each/${call}`, { body, signal })
      yield part
      if (from + IDS_PER_REQUEST < sorted.length)
        throwIfBlocked(part.refused.filter(({ id }) => fifoIds.has(id)))
    }
  }

  async #fifoIdsInOrder(action: BulkAction, ids: readonly string[], call: CallOptions): Promise<string[]> {
    const tasks = new Map<string, views.TaskView | null>()
    await inParallel(ids, async id => {
      const task = await this.task(parseRunId(id)?.taskId ?? id, call).catch((error: unknown) => {
        // The change reports an invalid ID.
        if (!isCarillonError(error, 'INVALID')) throw error
      })
      if (task?.fifoPosition !== undefined) tasks.set(id, task)
    })
    return fifoTargetsOf(action, tasks).map(([id]) => id)
  }

  /** Sends a message to a run and returns the run's ID. */
  async send(id: string, name: string, value?: unknown, call?: ChangeOptions): Promise<string> {
    const body = `{"name":${JSON.stringify(checkStepName(name, 'name'))},"value":${serializeMessage(value)}}`
    return (await this.#call('POST /v1/tasks/{id}/messages', { ...call, id, body })).run
  }

  /** Waits for the run to finish, with no time limit. */
  async result(id: string, call?: CallOptions): Promise<views.RunView> {
    for (;;) {
      const run = await this.endWithin(id, LONG_POLL_MS, call)
      if (run !== null) return run
    }
  }

  /** Returns the finished run, or null if it does not finish within `ms` (at most one minute). */
  async endWithin(id: string, ms: number, { signal }: CallOptions = {}): Promise<views.RunView | null> {
    const waitMs = Math.min(Math.max(0, Math.floor(ms)), WAIT_MS_MAX)
    const query = { wait: `${waitMs}ms` }
    return (await this.#call('GET /v1/tasks/{id}/result', { id, query, waitMs, signal })).run
  }

  async preview(spec: OccurrenceSpec, count = 5, call?: CallOptions): Promise<readonly number[]> {
    const body = JSON.stringify({ ...spec, count })
    return (await this.#call('POST /v1/preview', { ...call, body })).instants
  }

  backfill(id: string, { signal, ...options }: BackfillOptions): Promise<views.BackfillView> {
    return this.#call('POST /v1/tasks/{id}/backfill', { id, body: JSON.stringify(options), signal })
  }

  async freeze(options: FreezeOptions): Promise<FreezeView> {
    const { forMs, why } = checkedFreeze(options)
    const { signal, wait } = options
    const freeze = await this.#call('POST /v1/freeze', { body: JSON.stringify({ for: forMs, why }), signal })
    return wait === false ? freeze : waitUntilFrozen(this, freeze, { clock: REAL_TIME, signal })
  }

  frozen(call?: CallOptions): Promise<FreezeProgress> {
    return this.#call('GET /v1/freeze', call)
  }

  thaw(call?: CallOptions): Promise<Thawed> {
    return this.#call('POST /v1/thaw', call)
  }

  pauseQueue(id: string, { signal, ...scope }: PauseQueueOptions = {}): Promise<QueuePaused> {
    return this.#call('POST /v1/queues/{name}/pause', { id, body: JSON.stringify(scope), signal })
  }

  resumeQueue(id: string, { signal, ...scope }: ResumeQueueOptions = {}): Promise<QueueResumed> {
    return this.#call('POST /v1/queues/{name}/resume', { id, body: JSON.stringify(scope), signal })
  }

  setLimit(id: string, { signal, ...change }: SetLimitOptions): Promise<LimitChange> {
    return this.#call('POST /v1/limits/{name}', { id, body: JSON.stringify(change), signal })
  }

  /** Returns the name and role of this client's token or access key. */
  caller(call?: CallOptions): Promise<ApiCaller> {
    return this.#call('GET /v1/caller', call)
  }

  status(call?: CallOptions): Promise<views.StatusView> {
    return this.#call('GET /v1/status', call)
  }

  async queues(call?: CallOptions): Promise<QueueList> {
    return toQueueList(await this.#call('GET /v1/queues', call))
  }

  /** Lists the members of the mesh with the URLs of their HTTP APIs. */
  async members(call?: CallOptions): Promise<readonly MemberApi[]> {
    return (await this.#call('GET /v1/members', call)).members
  }

  async token({ ttl, signal }: TokenOptions = {}): Promise<string> {
    return (await this.#call('POST /v1/token', { query: { ttl }, signal, isOnce: true })).token
  }

  ring(id?: string, call?: CallOptions): Promise<views.RingView> {
    return this.#call('GET /v1/ring', { ...call, query: { id } })
  }

  async forget(who: string, { signal }: CallOptions = {}): Promise<readonly ForgottenStore[]> {
    return (await this.#call('POST /v1/forget', { query: { who }, signal, isOnce: true })).forgotten
  }

  async recover({ signal }: RecoverOptions): Promise<readonly string[]> {
    const query = { acceptDuplicates: true }
    return (await this.#call('POST /v1/recover', { query, signal, isOnce: true })).missed
  }

  /**
   * Streams new events from the whole mesh. After a disconnect, it reconnects to any available node and yields a `gap`
   * event. Rejects if no node responds.
   */
  async *watch({ signal, types, ...filter }: WatchFilter = {}): AsyncGenerator<MeshEvent> {
    const request = { query: { ...filter, types: types?.join(',') }, signal }
    let body = await this.#transport.stream('/v1/events', request)
    for (;;) {
      try {
        for await (const event of readServerSentEvents(body)) yield event as MeshEvent
      } catch (error) {
        if (!(error instanceof CarillonError) || error.code !== 'UNREACHABLE') throw error
      }
      if (signal?.aborted === true) return
      body = await this.#reconnectStream(request)
      yield { type: 'gap', count: 0, at: Date.now(), node: '' }
    }
  }

  async #reconnectStream(request: HttpRequest): Promise<ReadableStream<Uint8Array>> {
    const until = Date.now() + RECONNECT_TIMEOUT_MS
    for (;;) {
      await pause(RECONNECT_DELAY_MS, request.signal)
      try {
        return await this.#transport.stream('/v1/events', request)
      } catch (error) {
        const isTransient = error instanceof CarillonError && TRANSIENT_REMOTE_CODES.has(error.code)
        if (!isTransient || request.signal?.aborted === true || Date.now() >= until) throw error
      }
    }
  }

  /** Returns the reason why the mesh is not ready, or `null` if it is ready. */
  async missing(call?: CallOptions): Promise<string | null> {
    return (await this.#call('GET /v1/ready', { ...call, acceptStatus: 503 })).missing
  }

  async ready({ signal }: CallOptions = {}): Promise<void> {
    while ((await this.missing({ signal })) !== null) await pause(READY_POLL_MS, signal)
  }

  drain(): Promise<views.DrainView> {
    return this.#call('POST /v1/drain', { isOnce: true })
  }

  /** Access keys of the mesh. */
  readonly keys: Omit<AccessKeyCalls, 'find'> = {
    list: async () => (await this.#call('GET /v1/keys')).keys,
    add: options => this.#call('POST /v1/keys', { body: JSON.stringify(options), isOnce: true }),
    revoke: async id => (await this.#call('DELETE /v1/keys/{name}', { id, isOnce: true })).revoked,
  }

  readonly calendars: Calendars = {
    list: async call => (await this.#call('GET /v1/calendars', call)).calendars,
    set: (id, calendar, call) =>
      this.#call('POST /v1/calendars/{name}', { ...call, id, body: JSON.stringify(calendar) }),
    remove: async (id, call) => (await this.#call('DELETE /v1/calendars/{name}', { ...call, id })).removed,
  }

  readonly alerts: Alerts = {
    list: async call => (await this.#call('GET /v1/alerts', call)).alerts,
    set: (id, alert, call) =>
      this.#call('POST /v1/alerts/{name}', { ...call, id, body: JSON.stringify(alert) }),
    remove: async (id, call) => (await this.#call('DELETE /v1/alerts/{name}', { ...call, id })).removed,
    test: async (id, call) =>
      void (await this.#call('POST /v1/alerts/{name}/test', { ...call, id, isOnce: true })),
  }
}

/** Validates the conditions before they are serialized, because JSON would drop an undefined value. */
function searchParams({ where, text, limit }: Pick<RunsFilter, 'where' | 'text' | 'limit'>): {
  where: string | undefined
  limit: number | undefined
} {
  checkContentFilter({ where, text })
  return { where: JSON.stringify(where), limit: limit && Math.min(limit, SEARCH_PAGE_SIZE_MAX) }
}

function timeToQueryParam(instant: RunsFilter['since']): string | undefined {
  return isDate(instant) ? instant.toISOString() : instant === undefined ? undefined : String(instant)
}

function* chunksOf(tasks: readonly object[]): Generator<{ from: number; bodies: string[] }> {
  let from = 0
  let bodies: string[] = []
  let bytes = 0
  for (const task of tasks) {
    const body = jsonOf(task)
    const length = body.length + 1
    if (
      bodies.length === TASKS_PER_REQUEST_MAX ||
      (bodies.length > 0 && bytes + length > BULK_REQUEST_CHARS_MAX)
    ) {
      yield { from, bodies }
      from += bodies.length
      bodies = []
      bytes = 0
    }
    bodies.push(body)
    bytes += length
  }
  if (bodies.length > 0) yield { from, bodies }
}

function jsonOf(task: object): string {
  try {
    return JSON.stringify(task)
  } catch (error) {
    throw new CarillonError('INVALID', `Cannot serialize the task as JSON: ${(error as Error).message}`, {
      field: 'payload',
      cause: error,
    })
  }
}

/** Converts the task index in an error from a position in its chunk to a position in the whole list. */
function offsetErrorIndex(error: unknown, from: number): unknown {
  if (!(error instanceof CarillonError) || error.field === undefined) return error
  const moved = (text: string): string => text.replace(/^\[(\d+)\]/, (_, i) => `[${Number(i) + from}]`)
  return new CarillonError(error.code, moved(error.message), {
    field: moved(error.field),
    cause: error.cause,
  })
}

/**
 * The maximum length of an event. Real events have a few hundred characters, so a longer event means
 * that the server is not Carillon.
 */
const EVENT_LENGTH_MAX = 1024 * 1024
/** A node sends a keep-alive about every 15 s. A longer silence means that it died without closing the connection. */
const STREAM_IDLE_TIMEOUT_MS = 45_000

/**
 * Parses server-sent events and yields the JSON data of each. Rejects with UNREACHABLE if the stream is interrupted,
 * silent or malformed. See https://html.spec.whatwg.org/multipage/server-sent-events.html.
 */
export async function* readServerSentEvents(
  body: ReadableStream<Uint8Array>,
  silenceMsMax = STREAM_IDLE_TIMEOUT_MS,
): AsyncGenerator<unknown> {
  const reader = body.getReader()
  const decoder = new TextDecoder()
  const pending: string[] = []
  const parser = createParser({
    maxBufferSize: EVENT_LENGTH_MAX,
    onEvent: ({ data }) => pending.push(data),
    onError({ type }) {
      if (type === 'max-buffer-size-exceeded') throw invalidEventError('it exceeds the maximum length')
    },
  })
  try {
    for (;;) {
      const { done, value } = await withTimeout(reader.read(), silenceMsMax).catch(cause => {
        throw new CarillonError('UNREACHABLE', `The event stream was interrupted: ${String(cause)}`, {
          cause,
        })
      })
      if (done) return
      parser.feed(decoder.decode(value, { stream: true }))
      for (const json of pending.splice(0)) yield parseEvent(json)
    }
  } finally {
    // Close the connection when the consumer stops iterating.
    reader.cancel().catch(() => undefined)
  }
}

function withTimeout<T>(promise: Promise<T>, ms: number): Promise<T> {
  const { promise: over, reject } = Promise.withResolvers<never>()
  const timer = setTimeout(() => reject(new Error(`no data received for ${ms} ms`)), ms)
  return Promise.race([promise, over]).finally(() => clearTimeout(timer))
}

function parseEvent(json: string): unknown {
  try {
    return JSON.parse(json)
  } catch (cause) {
    throw invalidEventError('it is not valid JSON', cause)
  }
}

function invalidEventError(why: string, cause?: unknown): CarillonError {
  return new CarillonError(
    'UNREACHABLE',
    `Cannot read an event from the stream: ${why}. Check that the URL points to a Carillon node.`,
    { cause },
  )
}

/** Returns the body of a retry request, or no body if the retry changes nothing. */
function retryBody({ from, ignoreStepChanges, ...change }: RetryChange): { readonly body?: string } {
  const body = JSON.stringify({ ...toJsonChange(change), from, ignoreStepChanges })
  return body === '{}' ? {} : { body }
}
