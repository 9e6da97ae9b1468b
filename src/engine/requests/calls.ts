/**
 * Routes each call to the component that handles it. Commands go to commands.ts, and calls that wait for a run go to
 * results.ts. The `#handlers` table lists all other calls.
 */

import { CarillonError } from '../../errors.ts'
import type { StatusView } from '../../model/task/views.ts'
import {
  type CallRequest,
  type CallResponses,
  callDefinitionOf,
  decodeRangeSet,
  type FreezeCalls,
  isTaskRequest,
  type MeshRequest,
  type Method,
  type TasksRequest,
} from '../../model/wire/calls.ts'
import { CAPABILITIES } from '../../model/wire/capabilities.ts'
import type { PermitsRequest, PermitsResponse } from '../../model/wire/limits.ts'
import type { SettingName } from '../../model/wire/settings.ts'
import type { EventFeed } from '../events/mesh-events.ts'
import type { CallPermits } from '../limits/call-permits.ts'
import { CostQueries } from '../limits/cost-queries.ts'
import type { Pauses } from '../limits/pauses.ts'
import type { LiveRecord, LiveRun } from '../runs/live-run.ts'
import type { AuditStore } from '../store/audit-store.ts'
import { AlertHistory } from './alert-history.ts'
import { AttemptCalls } from './attempt-calls.ts'
import { AuditLog } from './audit-log.ts'
import { backfill } from './backfill.ts'
import { BackupCoordinator } from './backup-cut.ts'
import type { RetryRound, TaskCallSequencer } from './call-order.ts'
import { type Command, toTaskId } from './change-tasks.ts'
import { Commands, type CommandsParts, isCommand } from './commands.ts'
import { Explainer } from './explain/explainer.ts'
import { withIncidents } from './explain/incidents.ts'
import { type OtherTasks, waitReasons } from './explain/when.ts'
import { Forecaster } from './forecast/forecaster.ts'
import type { QueueParts } from './forecast/local-queues.ts'
import { HangingRunFinder } from './hanging.ts'
import { AttemptHistory, HistoryQueries, handleHistorySync } from './history.ts'
import { HistoryBackup } from './history-backup.ts'
import { mergedStatus } from './merge-responses.ts'
import { ProcessIncidents } from './process-incidents.ts'
import { Queries, RecentLogs } from './queries.ts'
import { type Responder, ResultCalls } from './results.ts'
import { RunDurations } from './run-durations.ts'
import { searchRuns } from './search/runs.ts'
import { TaskSearches } from './search/tasks.ts'
import { SettingRecords } from './setting-owner.ts'
import type { Settings } from './settings.ts'
import { TaskDetails } from './task-details.ts'

export interface CallsOptions {
  /** Limits on the in-memory logs: the number of tasks, and the lines per task. */
  readonly logTasksMax: number
  readonly logLinesMax: number
  /** The maximum number of calls that wait for a result. */
  readonly waitersMax: number
}

export interface CallsParts extends CommandsParts {
  readonly order: TaskCallSequencer
  readonly auditStore: AuditStore
  /** Reads the wall clock, instead of using the time cached for this turn. */
  readonly wallNow: () => number
  readonly status: () => StatusView
  /** Returns the runs of this node's tasks that workers are executing. */
  readonly running: () => readonly LiveRun[]
  /** Returns the addresses of all live members. */
  readonly addresses: () => readonly string[]
  /** Creates a join token. Returns undefined on a standalone node. */
  readonly token: (ttlMs: number | undefined) => string | undefined
  readonly freeze: FreezeCalls
  readonly otherTasks: OtherTasks
  readonly settingChanged: (name: SettingName) => void
  readonly watchSetting: Settings['when']
  readonly watch: EventFeed['poll']
  /** Handles another node's message about rate and concurrency limits. */
  readonly permits: (request: PermitsRequest) => PermitsResponse
  readonly callPermits: CallPermits
  readonly pauses: Pauses
  readonly queues: QueueParts
  /** Describes the limit that blocks runs of this handler and tenant, if there is one. */
  readonly waitsFor: (handler: string, tenant: string | undefined) => string | undefined
  /** Returns the ID of the task that is ahead of an `inOrder` task in its queue. */
  readonly before: (record: LiveRecord) => string | undefined
  readonly close: (graceMs: number) => Promise<void>
}

/**
 * The methods in the handler table. Commands (change-tasks.ts) and result calls (results.ts) send their own responses
 * after a commit.
 */
type TableMethod = Exclude<Method, Command | 'result' | 'end'>
type CallHandlers = {
  readonly [M in TableMethod]: (
    request: CallRequest<M>,
    responder: Responder,
    round: RetryRound,
  ) => CallResponses[M] | Promise<CallResponses[M]>
}

export class Calls {
  readonly #parts: CallsParts
  readonly #queries: Queries
  readonly #costQueries = new CostQueries()
  /** Handles the calls that wait for a run to finish. */
  readonly results: ResultCalls
  readonly #commands: Commands
  readonly #details: TaskDetails
  readonly incidents: ProcessIncidents
  readonly alertHistory: AlertHistory
  readonly audit: AuditLog
  readonly settings: SettingRecords
  readonly history: HistoryQueries
  readonly backup: HistoryBackup
  readonly backups: BackupCoordinator
  readonly #attemptHistory: AttemptHistory
  readonly forecaster: Forecaster
  readonly taskSearches: TaskSearches
  readonly #attempts: AttemptCalls
  readonly #hangingRunFinder: HangingRunFinder

  constructor(options: CallsOptions, parts: CallsParts) {
    this.#parts = parts
    this.history = new HistoryQueries(parts.store)
    this.backup = new HistoryBackup(parts)
    this.backups = new BackupCoordinator({
      ...parts,
      history: this.history,
      exceptions: parts.lifecycle.exceptions,
    })
    const { store, ownership } = parts
    this.#attempts = new AttemptCalls({
      ...{ store, ownership, mesh: parts.mesh },
      load: async id => (await store.loadStored([toTaskId(id)]))[0],
      known: id => this.#details.known(id),
    })
    this.#attemptHistory = new AttemptHistory({
      store,
      history: this.history,
      now: parts.now,
      mesh: parts.mesh,
    })
    const { lifecycle, events, wallNow, running } = parts
    const durations = new RunDurations(store, events.totals)
    this.#hangingRunFinder = new HangingRunFinder({
      ...{ store, running, durations, now: wallNow },
      recurrence: record =>
        record.definition.hasExtendedSchedule
          ? lifecycle.exceptions.recurrence(record)
          : lifecycle.occurrences.recurrence(record),
      runId: run => lifecycle.runId(run),
    })
    const explainer = new Explainer({
      ...{ store, history: this.history, noted: this.#attemptHistory, events: parts.events, now: parts.now },
      status: parts.status,
      exceptions: lifecycle.exceptions,
      isServed: name => parts.lifecycle.dispatcher.hasWorker(name),
      waitsFor: parts.waitsFor,
      before: parts.before,
      freeze: parts.freeze,
      waitReasons: (id, schedule) => waitReasons(id, schedule, lifecycle.when, parts.otherTasks),
      hanging: () => this.#hangingRunFinder.find(),
    })
    this.forecaster = new Forecaster({ ...parts, durations, explainer, exceptions: lifecycle.exceptions })
    this.#queries = new Queries(parts.store, this.history, lifecycle.exceptions)
    this.taskSearches = new TaskSearches(parts, this.#queries)
    this.results = new ResultCalls(options.waitersMax, {
      ...parts,
      queries: this.#queries,
      check: (id, round) => this.#assertOwner(id, round),
    })
    const logs = new RecentLogs(options.logTasksMax, options.logLinesMax)
    parts.events.subscribe(logs)
    this.#details = new TaskDetails({
      queries: this.#queries,
      history: this.history,
      logs,
      lifecycle,
      mesh: parts.mesh,
    })
    this.#commands = new Commands(parts, this.history)
    this.incidents = new ProcessIncidents(wallNow)
    this.alertHistory = new AlertHistory(parts, this.#queries)
    this.settings = new SettingRecords(parts)
    this.audit = new AuditLog(parts)
  }

  /** Handles a call. The response may be sent after the promise resolves. A thrown error becomes the error response. */
  async handle(responder: Responder, call: number, request: CallRequest, round: RetryRound): Promise<void> {
    const { method } = request
    const kind = callDefinitionOf(method)?.kind
    if (kind === undefined)
      throw new CarillonError(
        'INVALID',
        `This node does not support the method "${method}". Check that it runs the same Carillon version as the caller.`,
        { field: 'method' },
      )
    if (method === 'result' || method === 'end')
      return this.results.answer(responder, call, request.id, method === 'result', round)
    if (isCommand(request))
      return this.#parts.order.change([{ id: toTaskId(request.id) }], () =>
        this.#commands.execute(responder, call, request, round),
      )
    if (isTaskRequest(request) && kind === 'question')
      return this.#queryTask(responder, call, request.id, round, () =>
        Promise.resolve(this.#invokeHandler(request, responder, round)),
      )
    const handle = this.#invokeHandler(request, responder, round)
    responder.answer(call, handle instanceof Promise ? await handle : handle)
  }

  /** Ends the waits and releases the permits of a caller that has disconnected. */
  disconnected(caller: Responder): void {
    this.results.forget(caller)
    this.#parts.callPermits.disconnected(caller)
  }

  #invokeHandler<M extends TableMethod>(
    request: CallRequest<M>,
    responder: Responder,
    round: RetryRound,
  ): object | Promise<object> {
    return this.#handlers[request.method](request, responder, round)
  }

  readonly #handlers: CallHandlers = {
    task: ({ id }) => this.#details.task(id),
    runs: ({ id, limit }) => this.#details.runs(id, limit),
    logs: async ({ id }) => ({ logs: await this.#details.logs(id) }),
    forecast: async ({ id }) => ({ forecast: await this.forecaster.forecast(id) }),
    'queue-load': ({ handlers }) => this.forecaster.ownLoad(handlers),
    explain: async ({ id, at, forecast = true }) => {
      const explanation = await this.forecaster.explain(id, at, forecast)
      if (!this.incidents.mayAffect(explanation)) return { explanation }
      return { explanation: withIncidents(explanation, await this.#status(false)) }
    },
    owned: async request => ({ owned: await this.#attempts.owned(request) }),
    news: async request => ({ news: await this.#attempts.news(request) }),
    'remote-steps': async request => ({ state: await this.#parts.lifecycle.steps.remote.receive(request) }),
    attempt: request => this.#delegateToMesh(request),
    outbox: request => this.#delegateToMesh(request),
    tasks: request => this.tasks(request),
    history: ({ filter, after, limit, ranges }) => this.history.page(filter, after, limit, rangesOf(ranges)),
    'search-tasks': request => this.taskSearches.page(request),
    'search-runs': request => this.searchRuns(request),
    'run-counts': async ({ filter, ranges }) => ({
      counts: await this.history.counts(filter, rangesOf(ranges)),
    }),
    'copy-history': ({ after, ranges }) => this.backup.page(after, rangesOf(ranges)),
    'restore-history': ({ copy, ranges }) => this.backup.restore(copy, rangesOf(ranges)),
    'backup-open': () => this.backups.open(),
    'backup-read': request => this.backups.read(request),
    'backup-close': ({ backup }) => this.backups.close(backup),
    'backup-step': ({ backup, step }) => this.backups.participant.step(backup, step),
    audit: ({ query }) => this.audit.page(query),
    'audit-record': ({ changes }) => this.audit.record(changes).then(() => ({})),
    'audit-read': ({ query }) => this.audit.read(query),
    'audit-offer': async ({ positions }) => ({ missing: await this.#parts.auditStore.missing(positions) }),
    'audit-copy': ({ entries, truncatedAt }) =>
      this.#parts.auditStore.add(entries, truncatedAt).then(() => ({})),
    setting: request => this.settings.read(request),
    'change-setting': (request, _, round) =>
      this.#parts.order.change([{ id: request.id }], () => this.settings.change(request, round)),
    backfill: (request, _, round) =>
      this.#parts.order.change([{ id: request.id }], () => backfill(this.#parts, request, round)),
    'watch-setting': ({ name, known, waitMs }) => this.#parts.watchSetting(name, known, waitMs),
    status: async ({ own }) => ({ status: await this.#status(own === true) }),
    ready: async request =>
      this.#localNotReady(request) ??
      (this.#parts.mesh() === undefined ? STANDALONE_READY : await this.#delegateToMesh(request)),
    watch: request => this.#parts.watch(request),
    forget: ({ call }, responder) => {
      this.results.forget(responder, call)
      return {}
    },
    peers: () => ({ addresses: this.#parts.addresses() }),
    token: ({ ttlMs }) => ({ token: this.#createJoinToken(ttlMs) }),
    ring: request => this.#delegateToMesh(request),
    'forget-stores': request => this.#delegateToMesh(request),
    freeze: async ({ forMs, why }) => ({ freeze: await this.#parts.freeze.freeze(forMs, why) }),
    thaw: () => this.#parts.freeze.thaw(),
    frozen: () => this.#parts.freeze.progress(),
    older: () => ({ nodes: [] }),
    'freeze-state': ({ state }) => this.#parts.freeze.exchange(state),
    drain: request => this.#delegateToMesh(request),
    recover: request => this.#delegateToMesh(request),
    close: ({ graceMs }) => this.#parts.close(graceMs).then(() => ({})),
    clock: ({ store, crashedBoot }) => ({
      now: this.#parts.wallNow(),
      isConfirmed: this.#parts.mesh()?.isClockConfirmed === true,
      group: this.#parts.mesh()?.voters ?? null,
      capabilities: CAPABILITIES,
      name: this.#parts.mesh()?.name,
      ...this.#parts.freeze.word,
      outageAgeMs:
        store === undefined || crashedBoot === undefined
          ? undefined
          : this.#parts.mesh()?.membership.outageAgeMs(store, crashedBoot),
    }),
    known: ({ id }) => this.#details.known(id),
    noted: ({ id, at }) => this.#attemptHistory.here(id, at),
    'past-runs': request => this.#syncHistory(request),
    'run-notes': request => this.#syncHistory(request),
    permits: request => this.#parts.permits(request),
    'take-permit': (request, caller) => this.#parts.callPermits.take(caller, request).then(() => ({})),
    'end-permit': ({ permit, state }, caller) => {
      this.#parts.callPermits.end(caller, permit, state)
      return {}
    },
    'report-incident': ({ incident }) => {
      this.incidents.report(incident)
      return {}
    },
    'back-off': ({ forMs, name, handler }) => {
      this.#parts.pauses.backOff(forMs, name, handler)
      return {}
    },
    cost: ({ handler, payload, attempt }) => this.#costQueries.ask(handler, payload, attempt),
    'next-cost': ({ answer }) => this.#costQueries.next(answer),
  }

  /** Returns this node's status without querying other nodes. */
  async ownStatus(): Promise<StatusView> {
    const hanging = await this.#hangingRunFinder.find()
    const incidents = this.incidents.all
    return {
      ...this.#parts.status(),
      ...(incidents.length > 0 && { incidents }),
      hanging,
      held: this.#parts.lifecycle.steps.held.views(),
    }
  }

  async #status(isOwn: boolean): Promise<StatusView> {
    if (isOwn) return this.ownStatus()
    const [own, others] = await Promise.all([this.ownStatus(), this.#parts.mesh()?.others.statuses()])
    return mergedStatus(own, others ?? [])
  }

  #syncHistory<R extends CallRequest<'past-runs' | 'run-notes'>>(
    request: R,
  ): Promise<CallResponses[R['method']]> {
    const { history, historyTransfer: copies } = this.#parts.store
    if (history.runHistory === undefined || copies === undefined)
      throw new CarillonError('CONFLICT', 'This node does not store run history.')
    return handleHistorySync(copies, history.runHistory, request) as Promise<CallResponses[R['method']]>
  }

  searchRuns(request: CallRequest<'search-runs'>): Promise<CallResponses['search-runs']> {
    return searchRuns(this.#parts, this.history, request)
  }

  /** Returns a page of the tasks stored on this node. */
  tasks({ filter, after, limit, ranges }: TasksRequest): Promise<CallResponses['tasks']> {
    if (ranges === undefined) return this.#queries.tasks(filter, after, limit)
    const owns = (range: number): boolean => this.#parts.ownership().rejection(range) === undefined
    return this.#queries.tasksOf(decodeRangeSet(ranges), owns, filter, after, limit)
  }

  /**
   * Runs a query about a task. Only the owner has the current state, so ownership is checked before and after the read.
   */
  async #queryTask(
    responder: Responder,
    call: number,
    id: string,
    round: RetryRound,
    handle: () => Promise<object>,
  ): Promise<void> {
    this.#assertOwner(id, round)
    // A query sees the caller's earlier changes, so it waits for their commit.
    const answered = await this.#parts.order.after(
      [{ id: toTaskId(id) }],
      () => this.#parts.store.whenCommitDecided(toTaskId(id))?.then(handle) ?? handle(),
    )
    this.#assertOwner(id, round)
    responder.answer(call, answered)
  }

  #assertOwner(id: string, round: RetryRound): void {
    const { store, ownership } = this.#parts
    if (!ownership().isShared) return
    const range = store.rangeOf(toTaskId(id))
    const rejection = round.checkQuery(range, ownership().rejection(range))
    if (rejection !== undefined) throw rejection
  }

  #createJoinToken(ttlMs: number | undefined): string {
    const token = this.#parts.token(ttlMs)
    if (token !== undefined) return token
    throw new CarillonError(
      'CONFLICT',
      'Cannot create a join token on a standalone node. Start the node with `listen` (`carillon up --listen`).',
    )
  }

  /**
   * Returns a "not ready" response if a local problem, such as a full disk, blocks new work. This applies only to
   * immediate health checks (`waitMs` is 0), and not to calls that wait for the mesh to form.
   */
  #localNotReady({ waitMs }: { readonly waitMs: number }): CallResponses['ready'] | undefined {
    const rejection = waitMs === 0 ? this.#parts.refusal() : undefined
    return rejection && { ready: false, missing: rejection.message, isShutOut: false }
  }

  #delegateToMesh<R extends MeshRequest>(request: R): Promise<CallResponses[R['method']]> {
    const mesh = this.#parts.mesh()
    if (mesh === undefined)
      throw new CarillonError(
        'CONFLICT',
        'This operation needs a mesh, but the node is standalone. Start the node with `listen` (`carillon up --listen`).',
      )
    return mesh.answer(request) as Promise<CallResponses[R['method']]>
  }
}

function rangesOf(text: string | undefined): Set<number> | undefined {
  return text === undefined ? undefined : decodeRangeSet(text)
}

/** A standalone node has no mesh to wait for. */
const STANDALONE_READY: CallResponses['ready'] = { ready: true, missing: null, isShutOut: false }
