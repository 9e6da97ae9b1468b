/**
 * The calls of clients: commands on tasks, and questions; who waits for an end does so in results.ts. A command is answered once the journal has
 * it; a repeated one gets the first one's answer.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
import { waitUntil } from '../../lib/try-again.ts'
import type { RequestMark } from '../../model/task/change.ts'
import { parseRunId } from '../../model/task/ids.ts'
import { isStrict } from '../../model/task/policy.ts'
import { holdInLook } from '../../model/task/steps/notes.ts'
import { Steps } from '../../model/task/steps.ts'
import type { StatusView } from '../../model/task/views.ts'
import { isWhen } from '../../model/task/when.ts'
import {
  type CallAnswers,
  type CallRequest,
  callOf,
  type FreezeCalls,
  isAboutTask,
  type KnownTask,
  type MeshCalls,
  type MeshRequest,
  type Method,
  rangesFrom,
  type TasksRequest,
} from '../../model/wire/calls.ts'
import type { PermitsRequest } from '../../model/wire/limits.ts'
import type { SettingName } from '../../model/wire/settings.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Events } from '../events/events.ts'
import type { Watching } from '../events/mesh-events.ts'
import { messageOf } from '../runs/attempt-log.ts'
import type { CommitLog, LogPosition } from '../runs/commit-log.ts'
import { notCommitted } from '../runs/commit-log.ts'
import type { Lifecycle } from '../runs/lifecycle.ts'
import { type LiveRecord, LiveRun } from '../runs/live-run.ts'
import type { Ownership } from '../runs/ownership.ts'
import type { EndedRun } from '../store/history/ended-run.ts'
import type { PastPage } from '../store/history/past-reader.ts'
import type { TaskStore } from '../store/task-store.ts'
import { AttemptCalls } from './attempt-calls.ts'
import { backfill } from './backfill.ts'
import { BackupCoordinator } from './backup-cut.ts'
import { hasCalendars } from './calendars.ts'
import type { Round, TaskOrder } from './call-order.ts'
import { type Command, carryOut, idOf } from './change-tasks.ts'
import { Explainer } from './explain.ts'
import { type OtherTasks, waitReasons } from './explain-when.ts'
import { Hanging } from './hanging.ts'
import { answerExchange, HistoryQueries, NotedRuns } from './history.ts'
import { HistoryBackup } from './history-backup.ts'
import { isOpenRemotely, mergedStatus, notReplicatedYet, runsElsewhere } from './merged-answers.ts'
import { LogBook, notFound, Queries, RUNS_MAX } from './queries.ts'
import { definitionOf, restore } from './restore.ts'
import { type Responder, ResultCalls, troubledTask } from './results.ts'
import { SettingRecords } from './setting-owner.ts'
import type { Settings } from './settings.ts'

export interface CallsOptions {
  /** Tasks whose log lines are kept, and lines of each. In memory only. */
  readonly logTasksMax: number
  readonly logLinesMax: number
  /** Most calls that wait for a result. */
  readonly waitersMax: number
}

export interface CallsParts {
  readonly store: TaskStore<LiveRun>
  readonly lifecycle: Lifecycle
  readonly events: Events
  readonly order: TaskOrder
  readonly clock: Clock
  /** Epoch ms with a fraction. */
  readonly now: () => number
  readonly hlc: () => number
  /** As it is at this moment, not when the turn began. */
  readonly wallNow: () => number
  /** Why no new work is taken now, if so. */
  readonly refusal: () => CarillonError | undefined
  readonly rearm: (record: LiveRecord) => void
  readonly status: () => StatusView
  /** Attempts of own tasks that are with a worker. */
  readonly running: () => readonly LiveRun[]
  /** Where live members of the mesh can be dialled. */
  readonly addresses: () => readonly string[]
  /** Undefined: the node has no network. */
  readonly token: (ttlMs: number | undefined) => string | undefined
  /** Undefined: the node is alone. */
  readonly mesh: () => MeshCalls | undefined
  readonly freeze: FreezeCalls
  readonly otherTasks: OtherTasks
  readonly settingChanged: (name: SettingName) => void
  readonly watchSetting: Settings['when']
  readonly watch: Watching['when']
  /** Another node has said something about limits. */
  readonly permits: (request: PermitsRequest) => void
  /** Why a limit holds runs of the handler and the tenant back, for people; undefined: none does. */
  readonly waitsFor: (handler: string, tenant: string | undefined) => string | undefined
  /** The task that has to end first, of one with `inOrder`. */
  readonly before: (record: LiveRecord) => string | undefined
  readonly close: (graceMs: number) => Promise<void>
  readonly ownership: () => Ownership
  readonly commitLog: () => CommitLog
  readonly requestTurnEnd: () => void
}

/** A retry of a held run waits for the end of a look at it. Longer: a cancel behind it waits too, where no worker has room. */
const HELD_LOOK = { pauseMs: 10, forMs: 3000 }

/** Commands (change-tasks.ts) and those who wait for an end (results.ts) are answered when the journal is so far. */
type Answered = Exclude<Method, Command | 'result' | 'end'>
type Answers = {
  readonly [M in Answered]: (
    request: CallRequest<M>,
    asker: Responder,
    round: Round,
  ) => CallAnswers[M] | Promise<CallAnswers[M]>
}

export class Calls {
  readonly #parts: CallsParts
  readonly #queries: Queries
  /** Those who wait for the end of a run. */
  readonly results: ResultCalls
  readonly #logs: LogBook
  readonly settings: SettingRecords
  readonly history: HistoryQueries
  readonly backup: HistoryBackup
  readonly backups: BackupCoordinator
  readonly #noted: NotedRuns
  readonly #explainer: Explainer
  readonly #attempts: AttemptCalls
  readonly #hanging: Hanging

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
      load: async id => (await store.loadStored([idOf(id)]))[0],
      known: id => this.#known(id),
    })
    this.#noted = new NotedRuns({ store, history: this.history, now: parts.now, mesh: parts.mesh })
    const { lifecycle, events, wallNow, running } = parts
    this.#hanging = new Hanging({
      ...{ store, running, totals: events.totals, now: wallNow },
      recurrence: record =>
        record.definition.isVeiled
          ? lifecycle.exceptions.recurrence(record)
          : lifecycle.occurrences.recurrence(record),
      runId: run => lifecycle.runId(run),
    })
    this.#explainer = new Explainer({
      ...{ store, history: this.history, noted: this.#noted, events: parts.events, now: parts.now },
      status: parts.status,
      exceptions: lifecycle.exceptions,
      isServed: name => parts.lifecycle.dispatcher.isServed(name),
      waitsFor: parts.waitsFor,
      before: parts.before,
      freeze: parts.freeze,
      waitReasons: (id, all) => waitReasons(id, all, lifecycle.when.waitsFor(id, all), parts.otherTasks),
      hanging: () => this.#hanging.find(),
    })
    this.#queries = new Queries(parts.store, this.history, lifecycle.exceptions)
    this.results = new ResultCalls(options.waitersMax, {
      ...parts,
      queries: this.#queries,

      check: (id, round) => this.#check(id, round),
    })
    this.#logs = new LogBook(options.logTasksMax, options.logLinesMax)
    parts.events.subscribe(this.#logs)
    this.settings = new SettingRecords(parts)
  }

  /** Answers the call, now or later; what it throws is the caller's error. */
  async answer(asker: Responder, call: number, request: CallRequest, round: Round): Promise<void> {
    const { method } = request
    const kind = callOf(method)?.kind
    if (kind === undefined)
      throw new CarillonError(
        'INVALID',
        `This node does not support the method "${method}". Check that it runs the same Carillon version as the caller.`,
        { field: 'method' },
      )
    if (method === 'result' || method === 'end')
      return this.results.answer(asker, call, request.id, method === 'result', round)
    if (isCommand(request))
      return this.#parts.order.change([{ id: idOf(request.id) }], () =>
        this.#command(asker, call, request, round),
      )
    if (isAboutTask(request) && kind === 'question')
      return this.#ask(asker, call, request.id, round, () =>
        Promise.resolve(this.#answerOf(request, asker, round)),
      )
    const answer = this.#answerOf(request, asker, round)
    asker.answer(call, answer instanceof Promise ? await answer : answer)
  }

  #answerOf<M extends Answered>(
    request: CallRequest<M>,
    asker: Responder,
    round: Round,
  ): object | Promise<object> {
    return this.#answers[request.method](request, asker, round)
  }

  readonly #answers: Answers = {
    task: ({ id }) => this.#task(id),
    runs: ({ id, limit }) => this.#runs(id, limit),
    logs: async ({ id }) => ({ logs: await this.#lines(id) }),
    explain: async ({ id, at }) => ({ explanation: await this.#explainer.explain(id, at) }),
    owned: async request => ({ owned: await this.#attempts.owned(request) }),
    news: async request => ({ news: await this.#attempts.news(request) }),
    attempt: request => this.#ofMesh(request),
    outbox: request => this.#ofMesh(request),
    tasks: request => this.tasks(request),
    history: ({ filter, after, limit, ranges }) => this.history.page(filter, after, limit, rangesOf(ranges)),
    'run-counts': async ({ filter, ranges }) => ({
      counts: await this.history.counts(filter, rangesOf(ranges)),
    }),
    'copy-history': ({ after, ranges }) => this.backup.page(after, rangesOf(ranges)),
    'restore-history': ({ copy, ranges }) => this.backup.restore(copy, rangesOf(ranges)),
    'backup-open': () => this.backups.open(),
    'backup-read': request => this.backups.read(request),
    'backup-close': ({ backup }) => this.backups.close(backup),
    'backup-step': ({ backup, step }) => this.backups.participant.step(backup, step),
    setting: request => this.settings.read(request),
    'change-setting': (request, _, round) =>
      this.#parts.order.change([{ id: request.id }], () => this.settings.change(request, round)),
    backfill: (request, _, round) =>
      this.#parts.order.change([{ id: request.id }], () => backfill(this.#parts, request, round)),
    'watch-setting': ({ name, known, waitMs }) => this.#parts.watchSetting(name, known, waitMs),
    status: async ({ own }) => ({ status: await this.#status(own === true) }),
    ready: async request =>
      this.#notTaken(request) ?? (this.#parts.mesh() === undefined ? ALONE : await this.#ofMesh(request)),
    watch: request => this.#parts.watch(request),
    forget: ({ call }, asker) => {
      this.results.forget(asker, call)
      return {}
    },
    peers: () => ({ addresses: this.#parts.addresses() }),
    token: ({ ttlMs }) => ({ token: this.#token(ttlMs) }),
    ring: request => this.#ofMesh(request),
    'forget-stores': request => this.#ofMesh(request),
    freeze: async ({ forMs, why }) => ({ freeze: await this.#parts.freeze.freeze(forMs, why) }),
    thaw: () => this.#parts.freeze.thaw(),
    frozen: () => this.#parts.freeze.progress(),
    older: async () => ({ nodes: await this.#parts.freeze.older() }),
    'freeze-state': ({ state }) => this.#parts.freeze.exchange(state),
    drain: request => this.#ofMesh(request),
    recover: request => this.#ofMesh(request),
    close: ({ graceMs }) => this.#parts.close(graceMs).then(() => ({})),
    clock: () => ({
      now: this.#parts.wallNow(),
      isConfirmed: this.#parts.mesh()?.isClockConfirmed === true,
      group: this.#parts.mesh()?.voters ?? null,
      commitsFirst: true,
      name: this.#parts.mesh()?.name,
      ...this.#parts.freeze.word,
    }),
    known: ({ id }) => this.#known(id),
    noted: ({ id, at }) => this.#noted.here(id, at),
    'past-runs': request => this.#exchange(request),
    'run-notes': request => this.#exchange(request),
    permits: request => {
      this.#parts.permits(request)
      return {}
    },
  }

  /** Tells alerts of runs of own tasks that failed since then, and whose task has not succeeded since: the newest, oldest first. */
  async tellFailedSince(at: number): Promise<void> {
    const { store, ownership, events } = this.#parts
    const isOwn = (range: number): boolean => ownership().refusal(range) === undefined
    const query = { since: at, until: Number.MAX_VALUE, state: 'failed', ranges: undefined } as const
    const { runs } = await store.readPast<Pick<PastPage, 'runs'>>(
      past =>
        past.page({
          ...query,
          after: undefined,
          limit: KNOWN_FAILURES,
          fits: ({ ended }) => isOwn(ended.range),
        }),
      { runs: [] },
    )
    const places = runs.map(({ ended: { range, taskId: id, life } }) => ({ range, id, life }))
    const successes = (await store.history.past?.successes.of(places)) ?? []
    for (const [i, { ended }] of [...runs.entries()].reverse()) {
      const { run, taskId, task } = ended
      if (task === undefined || (successes[i]?.endedAt ?? 0) > run.endedAt) continue
      const error = messageOf(run.body) ?? ''
      events.troubles?.failed(troubledTask(taskId, task.definition), run.attempt, error, run.endedAt)
    }
  }

  /** When the task succeeded last, or a task of that handler that ran once; 0: as far as this node knows or owns them none has. */
  async succeededAt(subject: string): Promise<number> {
    const { store, ownership, events } = this.#parts
    const handler = [...events.totals].find(({ name }) => name === subject)?.succeededAt ?? 0
    if (ownership().refusal(store.rangeOf(subject)) !== undefined) return handler
    const { task } = await this.#queries.task(subject)
    return Math.max(handler, task?.lastSuccess?.endedAt ?? 0)
  }

  async #task(id: string): Promise<CallAnswers['task']> {
    const { task } = await this.#queries.task(id)
    if (task === null || !isWhen(task.schedule)) return { task }
    const { when } = this.#parts.lifecycle
    const isWaiting = task.occurrences < (task.schedule.max ?? Number.POSITIVE_INFINITY)
    const waitsFor = isWaiting ? when.waitsFor(id, task.schedule.when.all) : []
    return { task: { ...task, waitsFor, ...(when.isUntold(id) && { isUntold: true }) } }
  }

  /** Of this node alone. */
  async ownStatus(): Promise<StatusView> {
    const hanging = await this.#hanging.find()
    return { ...this.#parts.status(), hanging, held: this.#parts.lifecycle.steps.held.views() }
  }

  async #status(isOwn: boolean): Promise<StatusView> {
    if (isOwn) return this.ownStatus()
    const [own, others] = await Promise.all([this.ownStatus(), this.#parts.mesh()?.others.statuses()])
    return mergedStatus(own, others ?? [])
  }

  #exchange<R extends CallRequest<'past-runs' | 'run-notes'>>(request: R): Promise<CallAnswers[R['method']]> {
    const { history, copies } = this.#parts.store
    if (history.past === undefined || copies === undefined)
      throw new CarillonError('CONFLICT', 'This node does not store run history.')
    return answerExchange(copies, history.past, request) as Promise<CallAnswers[R['method']]>
  }

  /** The knowledge of this store of a task, for the task's owner. */
  async #known(id: string): Promise<KnownTask> {
    const { task } = await this.#queries.task(id)
    const runs = this.#queries.runs(id, KNOWN_RUNS).catch((error: unknown) => {
      if (isCarillonError(error, 'NOT_FOUND')) return { runs: [] }
      throw error
    })
    return { task, ...(await runs) }
  }

  /** A page of the tasks that are here. */
  tasks({ filter, after, limit, ranges }: TasksRequest): Promise<CallAnswers['tasks']> {
    if (ranges === undefined) return this.#queries.tasks(filter, after, limit)
    const owns = (range: number): boolean => this.#parts.ownership().refusal(range) === undefined
    return this.#queries.tasksOf(rangesFrom(ranges), owns, filter, after, limit)
  }

  /** Only the owner of a task knows its state. */
  async #ask(
    asker: Responder,
    call: number,
    id: string,
    round: Round,
    answer: () => Promise<object>,
  ): Promise<void> {
    this.#check(id, round)
    // A query sees the caller's earlier changes, so it waits for their commit.
    const answered = await this.#parts.order.after(
      [{ id: idOf(id) }],
      () => this.#parts.store.decided(idOf(id))?.then(answer) ?? answer(),
    )
    this.#check(id, round)
    asker.answer(call, answered)
  }

  #check(id: string, round: Round): void {
    const { store, ownership } = this.#parts
    if (!ownership().isShared) return
    const range = store.rangeOf(idOf(id))
    const refusal = round.question(range, ownership().refusal(range))
    if (refusal !== undefined) throw refusal
  }

  #token(ttlMs: number | undefined): string {
    const token = this.#parts.token(ttlMs)
    if (token !== undefined) return token
    throw new CarillonError(
      'CONFLICT',
      'Cannot create a join token on a standalone node. Start the node with `listen` (`carillon up --listen`).',
    )
  }

  /** A call that only asks is told of a full disk as well; one that waits for the mesh does not wait for the disk. */
  #notTaken({ waitMs }: { readonly waitMs: number }): CallAnswers['ready'] | undefined {
    const refusal = waitMs === 0 ? this.#parts.refusal() : undefined
    return refusal && { ready: false, missing: refusal.message, isShutOut: false }
  }

  #ofMesh<R extends MeshRequest>(request: R): Promise<CallAnswers[R['method']]> {
    return this.#mesh().answer(request) as Promise<CallAnswers[R['method']]>
  }

  #mesh(): MeshCalls {
    const mesh = this.#parts.mesh()
    if (mesh === undefined)
      throw new CarillonError(
        'CONFLICT',
        'This operation needs a mesh, but the node is standalone. Start the node with `listen` (`carillon up --listen`).',
      )
    return mesh
  }

  /** At once, where nothing has to be read for it. */
  #command(
    asker: Responder,
    call: number,
    request: CallRequest<Command>,
    round: Round,
  ): void | Promise<void> {
    const peeked = isRetry(request.method) ? undefined : this.#parts.store.peek(idOf(request.id))
    const record = peeked === 'absent' ? undefined : peeked
    // What is restored is there from now on, whatever others know of it.
    const isNew = request.method === 'restore'
    if (
      peeked !== undefined &&
      !needsCalendars(request, record) &&
      (isNew || !this.#isUnheardOf(request.id, record))
    )
      return this.#carryOut(asker, call, request, round, record)
    return this.#loaded(request).then(loaded =>
      !isNew && this.#isUnheardOf(request.id, loaded)
        ? this.#askOthers(asker, call, request, round)
        : this.#carryOut(asker, call, request, round, loaded),
    )
  }

  /** This node owns the task, and knows of none. */
  #isUnheardOf(id: string, record: LiveRecord | undefined): boolean {
    const { store, ownership, mesh } = this.#parts
    if (record !== undefined || mesh() === undefined) return false
    const taskId = idOf(id)
    return store.lastLifeOf(taskId) === undefined && ownership().refusal(store.rangeOf(taskId)) === undefined
  }

  /** Meanwhile nothing else is done about the task. */
  async #askOthers(
    asker: Responder,
    call: number,
    request: CallRequest<Command>,
    round: Round,
  ): Promise<void> {
    const taskId = idOf(request.id)
    const known = await this.#mesh().others.known(taskId)
    const record = await this.#loaded(request)
    const { store, ownership } = this.#parts
    const range = store.rangeOf(taskId)
    if (record === undefined && isOpenRemotely(known))
      throw round.change(range, ownership().refusal(range) ?? notReplicatedYet(taskId))
    const hasEnded = known.answers.some(({ task, runs }) => task !== null || runs.length > 0)
    this.#carryOut(asker, call, request, round, record, hasEnded)
  }

  /** Loads the record of the command. */
  async #loaded(request: CallRequest<Command>): Promise<LiveRecord | undefined> {
    const { method, id } = request
    let record = await this.#load(idOf(id))
    if (needsCalendars(request, record)) {
      await this.#parts.lifecycle.exceptions.calendars.refresh()
      return this.#load(idOf(id))
    }
    if (!isRetry(method)) return record
    const isLookedAt = (): boolean => record?.runs.some(run => holdInLook(run) !== undefined) === true
    if (isLookedAt()) {
      await waitUntil(this.#parts.clock, () => !isLookedAt(), HELD_LOOK)
      record = await this.#load(idOf(id))
    }
    if (record === undefined) return record
    return this.#parts.ownership().ownsTask(record) ? this.#revived(record, id) : record
  }

  #carryOut(
    asker: Responder,
    call: number,
    request: CallRequest<Command>,
    round: Round,
    record: LiveRecord | undefined,
    hasEnded = false,
  ): void {
    const { store, lifecycle, now, hlc, rearm } = this.#parts
    const { requests } = store
    const { caller, n, method, id } = request
    const taskId = idOf(id)
    const range = store.rangeOf(taskId)
    const ownership = this.#parts.ownership()
    const definition = request.method === 'restore' ? definitionOf(request) : undefined
    const task =
      definition !== undefined && isStrict(definition.policy)
        ? { range, definition }
        : (record ?? store.subjectOf(taskId))
    const isEarly =
      store.isBeingCreated(taskId) ||
      (method === 'restore' && store.decided(taskId) !== undefined && record === undefined)
    const refused = ownership.refusalOf(task) ?? (isEarly ? notCommitted('stalled') : undefined)
    const elsewhere = round.change(range, refused)
    if (elsewhere !== undefined) throw elsewhere
    const isFirm = isStop(method)
    const known = requests.find(caller, n, request.madeAt, this.#parts.now())
    const position = this.#parts.commitLog().position()
    position.addStrict(task)
    if (known?.answer !== undefined) {
      if (known.dot !== undefined) position.addAll(known.dot.range, [known.dot])
      return this.#answerCommitted(asker, call, JSON.parse(known.answer) as object, position, isFirm)
    }
    const refusal = (isFirm ? undefined : this.#parts.refusal()) ?? ownership.quorumRefusal()
    if (refusal !== undefined) throw round.change(range, refusal)
    const isUnknown = record === undefined && !hasEnded && store.lastLifeOf(taskId) === undefined
    if (isUnknown && method === 'cancel') throw notFound(id)
    const parts = { lifecycle, ownership, now, hlc, rearm, store, request: { caller, n } }
    try {
      if (request.method === 'restore') {
        const restored = restore({ ...parts, events: this.#parts.events }, request, record)
        return this.#committed(asker, call, request, restored.record, restored.answer, position)
      }
      this.#committed(asker, call, request, record, carryOut(parts, request, record), position)
    } catch (error) {
      // The rejection is based on a draft. It holds only if the draft is committed and the epoch is still current.
      if (position.strict.size === 0 || !isCarillonError(error)) throw error
      this.#parts.commitLog().committed(position, failure => {
        if (failure !== undefined) asker.refuse(call, failure)
        else ownership.confirm(task, isHeld => asker.refuse(call, isHeld ? error : notCommitted('void')))
      })
    }
  }

  #committed(
    asker: Responder,
    call: number,
    { method, caller, n, madeAt }: CallRequest<Command>,
    record: LiveRecord | undefined,
    answer: object,
    position: LogPosition,
  ): void {
    // The answer about a task whose end is only proposed must not enter the request log.
    if (position.strict.size === 0 || record?.gone === false)
      this.#remember(record, { caller, n, answer: JSON.stringify(answer) }, madeAt)
    if (record !== undefined) position.addAll(record.range, record.dots)
    this.#answerCommitted(asker, call, answer, position, isStop(method))
  }

  /**
   * What changed something has its request in the journal. In a mesh the rest has to be there as well: a resume of what was
   * not paused, repeated at another node after a pause, would undo it.
   */
  #remember(record: LiveRecord | undefined, request: RequestMark, madeAt: number): void {
    const { store, ownership, now } = this.#parts
    const { caller, n, answer } = request
    if (!ownership().isShared || record === undefined || record.gone)
      return store.requests.add(caller, n, n, now(), answer)
    if (store.requests.find(caller, n, madeAt, now()) === undefined) store.updated(record, { request })
  }

  /** Answers once the position is committed; what stops a task also tells whether no store can start it any more. */
  #answerCommitted(
    asker: Responder,
    call: number,
    answer: object,
    position: LogPosition,
    isFirm: boolean,
  ): void {
    const commitLog = this.#parts.commitLog()
    commitLog.committed(position, (error, copies) => {
      if (error !== undefined) asker.refuse(call, error)
      else if (!isFirm) asker.answer(call, { ...answer, copies })
      else {
        commitLog.confirmed(position, (firm, confirmed) =>
          asker.answer(call, { ...answer, firm, copies: Math.max(copies, confirmed) }),
        )
      }
    })
    this.#parts.requestTurnEnd()
  }

  async #load(taskId: string): Promise<LiveRecord | undefined> {
    const peeked = this.#parts.store.peek(taskId)
    if (peeked !== undefined) return peeked === 'absent' ? undefined : peeked
    return (await this.#parts.store.load([taskId]))[0]
  }

  /** The record, with the run that is to be retried; it stays in memory while that is read. */
  async #revived(record: LiveRecord, id: string): Promise<LiveRecord | undefined> {
    record.pins++
    try {
      await this.#revive(record, id)
      return await this.#load(record.id)
    } finally {
      record.pins--
    }
  }

  /** A failed run of a recurring task may have left the record: it comes back to be retried. */
  async #revive(record: LiveRecord, id: string): Promise<void> {
    const instant = parseRunId(id)?.instant
    const kept = await this.#parts.store.endedRuns(record.id, record, Number.POSITIVE_INFINITY)
    const failed =
      kept.find(({ run }) => (instant === undefined ? run.state === 'failed' : run.instant === instant)) ??
      (instant === undefined ? undefined : await this.#pastRun(record, instant))
    if (failed === undefined || record.gone || record.findRun(failed.run.instant) !== undefined) return
    if (instant === undefined && record.runs.some(run => run.state === 'failed')) return
    const { run } = failed
    const revived = new LiveRun(record, run.instant, run.manual)
    revived.state = run.state
    revived.attempt = run.attempt
    revived.retryRound = run.retryRound
    revived.earlierAttempts = run.earlierAttempts
    revived.returned = run.returned
    revived.fence = run.fence
    // What it has done stays done. Other stores may have forgotten it.
    if (run.state === 'failed' && run.steps !== undefined && run.steps.version > 0) {
      revived.steps = new Steps()
      revived.steps.merge(run.steps)
      revived.steps.unsay()
    }
    record.addRun(revived)
  }

  /** The latest end of a run that its task no longer keeps: the history does, for weeks. */
  async #pastRun({ id, life }: LiveRecord, instant: number): Promise<EndedRun | undefined> {
    const ends = await this.history.pastOf(id, ENDS_MAX, instant)
    return ends.find(({ ended }) => ended.life === life)?.ended
  }

  /** Of ended runs their notes have all lines; those of others are in memory. */
  async #lines(id: string): Promise<CallAnswers['logs']['logs']> {
    const named = parseRunId(id)
    const past = await this.history.linesOf(idOf(id), named?.instant, LOGGED_RUNS)
    const ended = new Set(past.map(({ run }) => run))
    const open = this.#logs.of(idOf(id), named && id).filter(({ run }) => !ended.has(run))
    return [...past, ...open].sort((a, b) => a.at - b.at)
  }

  /** Of a task; or the one that the id names. */
  async #runs(id: string, limit: number): Promise<CallAnswers['runs']> {
    const taskId = idOf(id)
    if (taskId === id) return this.#runsOf(id, limit)
    const { runs } = await this.#runsOf(taskId, RUNS_MAX)
    const found = runs.filter(run => run.id === id)
    if (found.length === 0) throw notFound(id)
    return { runs: found }
  }

  async #runsOf(id: string, limit: number): Promise<CallAnswers['runs']> {
    try {
      return await this.#queries.runs(id, limit)
    } catch (error) {
      const mesh = this.#parts.mesh()
      if (mesh === undefined || !isCarillonError(error, 'NOT_FOUND')) throw error
      const runs = runsElsewhere(await mesh.others.known(id))
      if (runs === undefined) throw error
      return { runs: runs.slice(0, limit) }
    }
  }
}

function isCommand(request: CallRequest): request is CallRequest<Command> {
  const { method } = request
  return callOf(method)?.kind === 'change' && method !== 'change-setting' && method !== 'backfill'
}

function rangesOf(text: string | undefined): Set<number> | undefined {
  return text === undefined ? undefined : rangesFrom(text)
}

/** It keeps runs from starting. */
function isStop(method: Command): boolean {
  return method === 'cancel' || method === 'pause' || method === 'skip'
}

/** It depends on the next instant of a task that has calendars. */
function needsCalendars(request: CallRequest<Command>, record: LiveRecord | undefined): boolean {
  if (request.method === 'restore') return hasCalendars(definitionOf(request))
  return hasCalendars(record?.definition) && ['skip', 'resume', 'send'].includes(request.method)
}

/** Its run may have left the record. */
function isRetry(method: Command): boolean {
  return method === 'retry' || method === 'redrive' || method === 'retry-steps'
}

/** Ends of one run that are read: it has one for each retry round. */
const ENDS_MAX = 100
/** Past runs of a task whose lines are told. */
const LOGGED_RUNS = 10
/** Those that are looked up for alerts. */
const KNOWN_FAILURES = 1000
/** Runs of one task that a node tells another of. */
const KNOWN_RUNS = 100

/** A node without a mesh takes work at once, unless its store has no room. */
const ALONE: CallAnswers['ready'] = { ready: true, missing: null, isShutOut: false }
