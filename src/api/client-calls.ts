/** The methods of nodes and clients that need no local state. Each validates its arguments and sends requests to the engine. */

import { isQueueFilter } from '../model/task/bulk.ts'
import type { FreezeProgress, FreezeView, Thawed } from '../model/task/controls/freeze.ts'
import { type QueueList, toQueueList } from '../model/task/controls/queues.ts'
import { withinFailureGroup } from '../model/task/failures/failed-run.ts'
import { idsOfKey } from '../model/task/ids/derived-ids.ts'
import type { RunForecast } from '../model/task/monitoring/run-forecast.ts'
import { checkContentFilter } from '../model/task/options/content-filter.ts'
import { checkStepName, serializeMessage } from '../model/task/options/invalid-input.ts'
import type { Instant } from '../model/task/options/options.ts'
import {
  type HistorySource,
  PagedHistory,
  paginate,
  type RunHistory,
  type RunsFilter,
} from '../model/task/options/run-filter.ts'
import {
  checkBackfillShape,
  checkFilterShape,
  checkRunsFilterShape,
  checkTaskSearchShape,
  invalid,
} from '../model/task/options/schema.ts'
import { checkId } from '../model/task/options/validate.ts'
import { checkHasResult } from '../model/task/run-result.ts'
import { parseDuration } from '../model/task/schedule/duration.ts'
import { readInstant, readPastInstant } from '../model/task/schedule/instant.ts'
import { checkZone } from '../model/task/schedule/zone.ts'
import {
  isContentSearch,
  type RunSearchPage,
  SEARCH_PAGE_SIZE_MAX,
  type TaskSearchPage,
} from '../model/task/search.ts'
import { versionOf } from '../model/task/updated-definition.ts'
import type {
  BackfillView,
  DrainView,
  Explanation,
  RingView,
  RunLog,
  RunView,
  Skipped,
  StatusView,
  TaskView,
} from '../model/task/views.ts'
import type { AuditChange, AuditPage } from '../model/wire/audit.ts'
import type {
  BackupPage,
  BackupReadRequest,
  BackupSnapshotSet,
  PendingNotices,
} from '../model/wire/backup.ts'
import type { TaskFilter } from '../model/wire/calls/listings.ts'
import type { ForgottenStore } from '../model/wire/calls/node.ts'
import type { CallFields, CallResponses } from '../model/wire/calls.ts'
import { COMMAND_HANDLER } from '../model/wire/command-allowlist.ts'
import type { CopiedRuns, RunFilter } from '../model/wire/history.ts'
import { type RunsPerMinute, runsPerMinute } from '../model/wire/runs-per-minute.ts'
import { auditQueryOf } from './audit/audit-query.ts'
import { checkedCallOptions, checkSignal } from './calls/call-options.ts'
import type { CallSender } from './calls/call-sender.ts'
import type { AuditFilter } from './contracts/audit.ts'
import type {
  BackfillOptions,
  ExplainOptions,
  FreezeOptions,
  SkipOptions,
  TaskSearchFilter,
} from './contracts/common-calls.ts'
import { checkedFreeze, waitUntilFrozen } from './contracts/freeze.ts'
import { matchingRuns, matchingTasks } from './contracts/search.ts'
import type { CallOptions, ChangeOptions, RecoverOptions, TasksFilter, TokenOptions } from './types.ts'
import type { WorkerClock } from './workers/worker.ts'

type RunsOptions = CallOptions & { readonly limit?: number | undefined }

const PAGE_SIZE = 500
const TOKEN_TTL_MS_MAX = 7 * 86_400_000
const BACKFILL_OPTIONS = ['since', 'until', 'concurrency', 'key', 'dryRun'] as const

export class ClientCalls {
  readonly #sender: CallSender
  readonly #clock: WorkerClock

  constructor(sender: CallSender, clock: WorkerClock) {
    this.#sender = sender
    this.#clock = clock
  }

  /** Returns the reason why the mesh is not ready, or null if it is ready. */
  async missing(options?: CallOptions): Promise<string | null> {
    return (await this.#sender.query('ready', { waitMs: 0 }, options)).missing
  }

  /** Finds the running hosts whose crontabs have the lines of these tasks. */
  crontabHosts(
    tasks: readonly string[],
  ): Promise<Pick<CallResponses['hosts'], 'crontabHosts' | 'isComplete' | 'isHostDown'>> {
    return this.#sender.query('hosts', { name: COMMAND_HANDLER, tasks }, undefined)
  }

  /** Returns one page of matching tasks. `ranges` restricts the search to ranges that the queried node owns. */
  async taskPage(
    filter: TaskFilter,
    { after, limit, ranges }: Omit<CallFields<'tasks'>, 'filter'>,
    { signal }: CallOptions = {},
  ): Promise<CallResponses['tasks']> {
    checkFilterShape(filter)
    const { name, key, ...rest } = filter
    // The task ID is derived from the name and key, so a direct lookup replaces the scan.
    if (name !== undefined && key !== undefined && !isQueueFilter(filter)) {
      const found = await Promise.all(idsOfKey(name, key, rest.tenant).map(id => this.task(id, { signal })))
      return {
        tasks: found.filter(task => task !== null && matchesFilter(task, rest)) as TaskView[],
        after: null,
      }
    }
    return await this.#sender.query('tasks', { filter, after, limit, ranges }, { signal })
  }

  /**
   * Returns the finished run for a task or run ID (the next run, for a recurring task). Without `wait`, returns null if
   * the run has not finished.
   */
  async end(id: string, { wait, signal }: CallOptions & { readonly wait: boolean }): Promise<RunView | null> {
    return (await this.#sender.query(wait ? 'result' : 'end', { id }, { signal })).run
  }

  async task(id: string, options?: CallOptions): Promise<TaskView | null> {
    const { task } = await this.#sender.query('task', { id }, options)
    return task && { ...task, version: versionOf(task) }
  }

  async result(id: string, options?: CallOptions): Promise<RunView> {
    return checkHasResult((await this.#sender.query('result', { id }, options)).run)
  }

  async *tasks(filter: TasksFilter = {}): AsyncGenerator<TaskView> {
    if (typeof filter !== 'object' || filter === null)
      throw invalid('filter', filter, 'an object { state, name, tag, signal }')
    if (isContentSearch(filter)) return yield* matchingTasks(this, filter)
    const { signal, ...rest } = filter
    if (signal !== undefined) checkSignal(signal)
    for await (const page of paginate(after => this.taskPage(rest, { after, limit: PAGE_SIZE }, { signal })))
      yield* page.tasks
  }

  runs(id: string, options?: RunsOptions): Promise<readonly RunView[]>
  runs(filter: RunsFilter): RunHistory
  runs(of: string | RunsFilter, options?: RunsOptions): Promise<readonly RunView[]> | RunHistory {
    return typeof of === 'object' && of !== null ? this.#history(of) : this.#runsOf(of, options)
  }

  /** Queries the run history of all tasks. Throws INVALID for an invalid filter. */
  #history(filter: RunsFilter): RunHistory {
    const query = this.#runFilterOf(filter)
    if (isContentSearch(filter)) return matchingRuns(this, filter)
    const { signal, limit, cursor, failure } = filter
    const source: HistorySource = {
      page: async (after, pageSize) =>
        withinFailureGroup(
          await this.historyPage({ filter: query, after, limit: pageSize }, { signal }),
          failure,
        ),
      counts: async () => (await this.#sender.query('run-counts', { filter: query }, { signal })).counts,
    }
    return new PagedHistory(source, { limit, cursor })
  }

  /** Returns one page of the run history. Unlike `runs()`, this accepts the engine's own filters. */
  historyPage(request: CallFields<'history'>, options?: CallOptions): Promise<CallResponses['history']> {
    return this.#sender.query('history', request, options)
  }

  /** Counts the finished runs of each minute, in the current and the previous clock hour. */
  async runsPerMinute(options?: CallOptions): Promise<RunsPerMinute> {
    const filter = { ...this.#runFilterOf({ since: '1h' }), countsMinutes: true }
    const { counts, minutes = [] } = await this.#sender.query('run-counts', { filter }, options)
    return runsPerMinute(minutes, counts)
  }

  /** Validates the filter, and converts its times to epoch ms. The caller applies `failure`. Throws INVALID. */
  #runFilterOf(filter: RunsFilter): RunFilter {
    const { signal, since, until, limit, cursor, failure, ...rest } = filter
    checkRunsFilterShape({ ...rest, failure, since, until, limit, cursor })
    if (signal !== undefined) checkSignal(signal)
    const now = this.#clock.now()
    const instant = (value: RunsFilter['since'], field: string): number | undefined =>
      value === undefined ? undefined : readPastInstant(value, field, { now })
    return { ...rest, since: instant(since, 'since'), until: instant(until, 'until') }
  }

  async searchTasks(search: TaskSearchFilter): Promise<TaskSearchPage> {
    const { signal, limit, cursor, ...filter } = checkedSearch(search)
    checkTaskSearchShape({ ...filter, limit, cursor })
    return this.#sender.query('search-tasks', { filter, ...searchPaging(search) }, { signal })
  }

  async searchRuns(search: RunsFilter): Promise<RunSearchPage> {
    const filter = this.#runFilterOf(checkedSearch(search))
    const { signal } = search
    return withinFailureGroup(
      await this.#sender.query('search-runs', { filter, ...searchPaging(search) }, { signal }),
      search.failure,
    )
  }

  async #runsOf(id: string, options?: RunsOptions): Promise<readonly RunView[]> {
    const { signal, limit = 100 } = checkedCallOptions(options, ['limit', 'signal'])
    if (!Number.isSafeInteger(limit) || limit < 1 || limit > 1000)
      throw invalid('limit', limit, 'a whole number from 1 to 1000')
    return (await this.#sender.query('runs', { id, limit }, { signal })).runs
  }

  async explain(id: string, at?: Instant, options?: ExplainOptions): Promise<Explanation> {
    const { signal, forecast } = checkedCallOptions(options, ['forecast', 'signal'])
    if (forecast !== undefined && typeof forecast !== 'boolean')
      throw invalid('forecast', forecast, 'true or false')
    const instant = at === undefined ? undefined : readInstant(at, 'at', { now: this.#clock.now() })
    return (await this.#sender.query('explain', { id, at: instant, forecast }, { signal })).explanation
  }

  async forecast(id: string, options?: CallOptions): Promise<RunForecast> {
    return (await this.#sender.query('forecast', { id }, options)).forecast
  }

  async logs(id: string, options?: CallOptions): Promise<RunLog> {
    return (await this.#sender.query('logs', { id }, options)).logs
  }

  /** `hidden` lists the operations that the caller may not see. */
  async audit(filter?: AuditFilter, hidden?: readonly string[]): Promise<AuditPage> {
    const query = { ...auditQueryOf(filter, this.#clock.now()), hidden }
    if (hidden !== undefined && !Array.isArray(hidden))
      throw invalid('the second argument', hidden, 'a single filter object, which may include `signal`')
    return this.#sender.query('audit', { query }, { signal: filter?.signal })
  }

  async recordChanges(changes: readonly AuditChange[]): Promise<void> {
    for (let at = 0; at < changes.length; at += PAGE_SIZE)
      await this.#sender.query('audit-record', { changes: changes.slice(at, at + PAGE_SIZE) }, undefined)
  }

  async cancel(id: string, options?: ChangeOptions): Promise<boolean> {
    return (await this.#sender.change('cancel', { id }, options)).cancelled
  }

  async pause(id: string, options?: ChangeOptions): Promise<void> {
    await this.#sender.change('pause', { id }, options)
  }

  async resume(id: string, options?: ChangeOptions): Promise<boolean> {
    return (await this.#sender.change('resume', { id }, options)).resumed
  }

  async skip(id: string, at?: Instant, options?: SkipOptions): Promise<Skipped> {
    const { undo, tz, ...call } = checkedCallOptions(options, ['undo', 'tz', 'signal', 'requestId'])
    if (undo !== undefined && typeof undo !== 'boolean') throw invalid('undo', undo, 'true or false')
    if (tz !== undefined) checkZone(tz)
    // Strings are sent unparsed, because only the task's owner knows the task's time zone.
    const instant =
      at === undefined || typeof at === 'string' ? at : readInstant(at, 'at', { now: this.#clock.now() })
    const { instants, nextAt } = await this.#sender.change('skip', { id, at: instant, tz, undo }, call)
    return { id, instants, nextAt }
  }

  async trigger(id: string, options?: ChangeOptions): Promise<string> {
    return (await this.#sender.change('trigger', { id }, options)).run
  }

  async send(id: string, name: string, value?: unknown, options?: ChangeOptions): Promise<string> {
    const message = { name: checkStepName(name, 'name'), value: serializeMessage(value) }
    return (await this.#sender.change('send', { id, ...message }, options)).run
  }

  async backfill(id: string, options: BackfillOptions): Promise<BackfillView> {
    const { signal, ...query } = checkedCallOptions(options, [...BACKFILL_OPTIONS, 'signal'], () => undefined)
    checkBackfillShape(query)
    const { since, until, concurrency = 1, key, dryRun } = query as Partial<BackfillOptions>
    if (since === undefined)
      throw invalid(
        'since',
        since,
        "the start of the backfill: a date like '2030-01-24', or a duration before now like '7d'",
      )
    const toWireTime = (at: Instant, field: string): number | string =>
      typeof at === 'string' ? at : readInstant(at, field, { now: this.#clock.now() })
    const range = {
      since: toWireTime(since, 'since'),
      until: until === undefined ? until : toWireTime(until, 'until'),
    }
    return this.#sender.change('backfill', { id, ...range, concurrency, key, dryRun }, { signal })
  }

  async freeze(options: FreezeOptions): Promise<FreezeView> {
    const { signal, wait } = checkedCallOptions(options, ['for', 'why', 'wait', 'signal'])
    const { freeze } = await this.#sender.queryMember('freeze', checkedFreeze(options), { signal })
    return wait === false ? freeze : waitUntilFrozen(this, freeze, { clock: this.#clock, signal })
  }

  frozen(options?: CallOptions): Promise<FreezeProgress> {
    return this.#sender.queryMember('frozen', {}, options)
  }

  thaw(options?: CallOptions): Promise<Thawed> {
    return this.#sender.queryMember('thaw', { requestId: this.#sender.newRequestId() }, options)
  }

  async status(options?: CallOptions): Promise<StatusView> {
    return (await this.#sender.query('status', {}, options)).status
  }

  async queues(options?: CallOptions): Promise<QueueList> {
    return toQueueList(await this.#sender.query('queues', {}, options))
  }

  async token(options?: TokenOptions): Promise<string> {
    const { ttl, signal } = checkedCallOptions(options, ['ttl', 'signal'])
    const ttlMs = ttl === undefined ? undefined : parseDuration(ttl, 'ttl')
    if (ttlMs !== undefined && ttlMs > TOKEN_TTL_MS_MAX) throw invalid('ttl', ttl, 'a duration up to 7 days')
    return (await this.#sender.query('token', { ttlMs }, { signal })).token
  }

  async forget(nodeOrStore: string, options?: CallOptions): Promise<readonly ForgottenStore[]> {
    return (await this.#sender.query('forget-stores', { who: checkId(nodeOrStore) }, options)).forgotten
  }

  async recover(options: RecoverOptions): Promise<readonly string[]> {
    const { acceptDuplicates, signal } = checkedCallOptions(options, ['acceptDuplicates', 'signal'])
    if (acceptDuplicates !== true)
      throw invalid(
        'acceptDuplicates',
        acceptDuplicates,
        'true, to confirm that runs recorded only on the lost nodes may run twice',
      )
    return (await this.#sender.query('recover', {}, { signal })).missed
  }

  async drain(options?: CallOptions): Promise<DrainView> {
    return (await this.#sender.query('drain', {}, options)).drain
  }

  async ring(id?: string, options?: CallOptions): Promise<RingView> {
    return (await this.#sender.query('ring', { id: id === undefined ? id : checkId(id) }, options)).ring
  }

  /** Takes consistent snapshots on all nodes, for `carillon backup`. */
  openBackup(options?: CallOptions): Promise<BackupSnapshotSet> {
    return this.#sender.query('backup-open', {}, options)
  }

  readBackup(backup: string, read: BackupReadRequest, options?: CallOptions): Promise<BackupPage> {
    return this.#sender.query('backup-read', { backup, ...read }, options)
  }

  async closeBackup(backup: string, options?: CallOptions): Promise<void> {
    await this.#sender.query('backup-close', { backup }, options)
  }

  async restoreInbox(id: string, inbox: PendingNotices, options?: CallOptions): Promise<void> {
    await this.#sender.change('restore-inbox', { id, inbox }, options)
  }

  /** Returns one page of the run history in its stored format, for a backup. */
  copyHistory(after: string | undefined, options?: CallOptions): Promise<CopiedRuns> {
    return this.#sender.query('copy-history', { after }, options)
  }

  async restoreHistory(copy: CopiedRuns, options?: CallOptions): Promise<void> {
    await this.#sender.query('restore-history', { copy }, options)
  }
}

function checkedSearch<Filter extends TaskSearchFilter | RunsFilter>(filter: Filter): Filter {
  if (typeof filter !== 'object' || filter === null)
    throw invalid('filter', filter, 'an object { where, text }')
  checkContentFilter(filter)
  return filter
}

function searchPaging({ cursor, limit = 100 }: Pick<RunsFilter, 'cursor' | 'limit'>): {
  after: string | undefined
  limit: number
} {
  return { after: cursor, limit: Math.min(limit, SEARCH_PAGE_SIZE_MAX) }
}

function matchesFilter(
  { state, policy, tenant }: TaskView,
  filter: Pick<TaskFilter, 'state' | 'tag' | 'tenant'>,
): boolean {
  if (filter.tenant !== undefined && tenant !== filter.tenant) return false
  if (filter.state !== undefined && state !== filter.state) return false
  return filter.tag === undefined || policy.tags.includes(filter.tag)
}
