/**
 * Executes a command on a task: loads the record, checks ownership, applies the change (change-tasks.ts), and responds after the commit.
 * A repeated command gets the response of the first one.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
import { waitUntil } from '../../lib/time/try-again.ts'
import type { RequestDedupEntry } from '../../model/task/change.ts'
import { parseRunId, runIdOf, toTaskId } from '../../model/task/ids/ids.ts'
import { isStrict } from '../../model/task/policy/policy.ts'
import { isBulkHandler } from '../../model/task/record-kind.ts'
import { mismatchBeingRechecked, NOTE, noteOf } from '../../model/task/steps/notes.ts'
import { deadRunOf, isTaskFinished } from '../../model/task/transitions.ts'
import type { MeshCalls } from '../../model/wire/calls/mesh-calls.ts'
import { type CallRequest, type CallResponses, callDefinitionOf } from '../../model/wire/calls.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Events } from '../events/events.ts'
import type { CommitLog, LogPosition } from '../runs/commit-log.ts'
import { notCommittedError } from '../runs/commit-log.ts'
import type { Lifecycle } from '../runs/lifecycle.ts'
import type { LiveRecord, LiveRun } from '../runs/live-run.ts'
import type { OwnedTask, Ownership } from '../runs/ownership.ts'
import type { TaskStore } from '../store/task-store.ts'
import type { Command, CommandParts } from './actions/command-parts.ts'
import { finishedTaskError } from './actions/command-parts.ts'
import {
  askParent,
  checkParentAllowsRetry,
  isAttachedChild,
  NO_ROLE,
  type ParentRole,
} from './actions/relatives.ts'
import { planRetry } from './actions/retry.ts'
import { reviveFailedRun } from './actions/revive-run.ts'
import { namesCalendars } from './actions/update.ts'
import { definitionOf, restore, retriedChildOf } from './backup/restore.ts'
import { meetsPrecondition } from './bulk/precondition.ts'
import { checkBulkRules, operationIdError } from './bulk/rejections.ts'
import type { RetryRound } from './call-order.ts'
import { applyCommand } from './change-tasks.ts'
import { hasCalendars } from './controls/calendars.ts'
import { journalResponse } from './journal-response.ts'
import { isOpenRemotely, notReplicatedYet } from './merge-responses.ts'
import type { HistoryQueries } from './queries/history.ts'
import { notFound } from './queries/queries.ts'
import type { RejectedRequests } from './rejected-requests.ts'
import type { Responder } from './results.ts'
import type { TaskCreator } from './schedule/task-creator.ts'
import type { WaitedCalls } from './schedule/waited-calls.ts'

export interface CommandsParts {
  readonly store: TaskStore<LiveRun>
  readonly lifecycle: Lifecycle
  readonly events: Events
  readonly clock: Clock
  /** Returns the time in fractional epoch ms. */
  readonly now: () => number
  readonly hlc: () => number
  /** Returns an error if the node currently accepts no new work. */
  readonly refusal: () => CarillonError | undefined
  readonly rearm: (record: LiveRecord) => void
  /** Returns undefined on a standalone node. */
  readonly mesh: () => MeshCalls | undefined
  readonly ownership: () => Ownership
  readonly commitLog: () => CommitLog
  readonly requestTurnEnd: () => void
  readonly waitedCalls: WaitedCalls
  readonly rejectedRequests: RejectedRequests
  readonly creator: TaskCreator
}

/**
 * How long the retry of a blocked workflow waits for a replay in progress. Later commands for the task wait too,
 * so the limit is short.
 */
const BLOCKED_REPLAY_WAIT = { pauseMs: 10, forMs: 3000 }

export class Commands {
  readonly #parts: CommandsParts
  readonly #history: HistoryQueries
  /** What each pending retry or import has learned from its task's parent. */
  readonly #parentRoles = new WeakMap<CallRequest, ParentRole>()
  #applyChanges: CommandParts['applyChanges']

  constructor(parts: CommandsParts, history: HistoryQueries, applyChanges: CommandParts['applyChanges']) {
    this.#applyChanges = applyChanges
    this.#parts = parts
    this.#history = history
  }

  /** Runs synchronously if nothing has to be loaded. */
  execute(
    responder: Responder,
    call: number,
    request: CallRequest<Command>,
    round: RetryRound,
  ): void | Promise<void> {
    const peeked = request.method === 'retry' ? undefined : this.#parts.store.peek(toTaskId(request.id))
    const record = peeked === 'absent' ? undefined : peeked
    // A restore creates the task regardless of what other replicas know.
    const isNew = request.method === 'restore'
    if (
      peeked !== undefined &&
      (request.method !== 'update' || this.#applyChanges !== undefined) &&
      !needsCalendars(request, record) &&
      !mayRevokeRollback(request, record) &&
      (!isNew || retriedChildOf(request, record) === undefined) &&
      (isNew || !this.#isUnknownTask(request.id, record))
    )
      return this.#apply(responder, call, request, round, record)
    return this.#loadOrReject(request, round).then(loaded =>
      !isNew && this.#isUnknownTask(request.id, loaded)
        ? this.#checkReplicasAndApply(responder, call, request, round)
        : this.#apply(responder, call, request, round, loaded),
    )
  }

  /** Responds to the dry run of a retry. Rejects as the retry would. */
  async planRetry(request: CallRequest<'retry-plan'>): Promise<CallResponses['retry-plan']> {
    const { store, lifecycle } = this.#parts
    const taskId = toTaskId(request.id)
    const record = await this.#load(taskId)
    if (record === undefined || record.cancelled) throw finishedTaskError('retry', taskId)
    if (isBulkHandler(record.definition.name)) throw operationIdError(taskId)
    const role = await askParent(lifecycle.context, record)
    const revived = await reviveFailedRun(store, this.#history, record, request.id)
    await this.#loadRollbacks(revived === undefined ? record.runs : [...record.runs, revived])
    return planRetry(this.#parts, request, record, role, revived)
  }

  /** Whether this node owns the task's range but has no trace of the task. */
  #isUnknownTask(id: string, record: LiveRecord | undefined): boolean {
    const { store, ownership, mesh } = this.#parts
    if (record !== undefined || mesh() === undefined) return false
    const taskId = toTaskId(id)
    return (
      store.lastGenerationOf(taskId) === undefined &&
      ownership().rejection(store.rangeOf(taskId)) === undefined
    )
  }

  /** Checks with the other replicas before treating a task as missing. Other calls about the task wait meanwhile. */
  async #checkReplicasAndApply(
    responder: Responder,
    call: number,
    request: CallRequest<Command>,
    round: RetryRound,
  ): Promise<void> {
    const taskId = toTaskId(request.id)
    const known = await (this.#parts.mesh() as MeshCalls).others.known(taskId)
    const record = await this.#loadOrReject(request, round)
    const { store, ownership, mesh } = this.#parts
    const range = store.rangeOf(taskId)
    if (record === undefined && isOpenRemotely(known))
      throw round.checkChange(
        range,
        ownership().rejection(range) ??
          mesh()?.missingData.absenceRejection(taskId) ??
          notReplicatedYet(taskId),
      )
    const hasEnded = known.answers.some(({ task, runs }) => task !== null || runs.length > 0)
    this.#apply(responder, call, request, round, record, hasEnded)
  }

  /** Keeps a resend of the command from taking effect after later calls. */
  recordRejection(request: CallRequest<Command>, round: RetryRound, error: unknown): void {
    if (isCarillonError(error)) this.#parts.rejectedRequests.add(request, round, error)
  }

  #loadOrReject(request: CallRequest<Command>, round: RetryRound): Promise<LiveRecord | undefined> {
    const loading = this.#loadForCommand(request)
    loading.catch((error: unknown) => this.recordRejection(request, round, error))
    return loading
  }

  /** Loads the record, and any calendars or failed run that the command needs. */
  async #loadForCommand(request: CallRequest<Command>): Promise<LiveRecord | undefined> {
    const { method, id } = request
    if (method === 'update')
      this.#applyChanges ??= (await import('../../model/task/options/changes.ts')).applyChanges
    const record = await this.#load(toTaskId(id))
    const child = request.method === 'restore' ? retriedChildOf(request, record) : undefined
    if (child !== undefined || needsCalendars(request, record) || mayRevokeRollback(request, record)) {
      if (child !== undefined)
        this.#parentRoles.set(request, await askParent(this.#parts.lifecycle.context, child))
      if (needsCalendars(request, record)) await this.#parts.lifecycle.exceptions.calendars.refresh()
      if (mayRevokeRollback(request, record)) await this.#loadRollbacks(record?.runs ?? [])
      return this.#load(toTaskId(id))
    }
    return method === 'retry' && record !== undefined ? this.#prepareRetry(record, request) : record
  }

  /** The caller repeats the call until the run has ended here, or until the other node's changes have arrived. */
  #cancelRejection(record: LiveRecord | undefined): CarillonError | undefined {
    const { barrier } = this.#parts.lifecycle.steps
    if (!record?.runs.some(run => record.isOpen(run) && barrier.mayLackCompletion(run))) return undefined
    return new CarillonError(
      'NOT_OWNER',
      'An unreachable node may have completed this workflow, so it cannot be cancelled yet. Retry later, or remove a lost node with `carillon forget`.',
    )
  }

  #apply(
    responder: Responder,
    call: number,
    request: CallRequest<Command>,
    round: RetryRound,
    record: LiveRecord | undefined,
    hasEnded = false,
  ): void {
    const { store, lifecycle, now, hlc, rearm } = this.#parts
    const { requests } = store
    const { caller, n, method, id } = request
    const taskId = toTaskId(id)
    const range = store.rangeOf(taskId)
    const ownership = this.#parts.ownership()
    const definition = request.method === 'restore' ? definitionOf(request) : undefined
    const task =
      definition !== undefined && isStrict(definition.policy)
        ? { range, definition }
        : (record ?? store.changeTargetOf(taskId))
    const isEarly =
      store.isBeingCreated(taskId) ||
      (method === 'restore' && store.whenCommitDecided(taskId) !== undefined && record === undefined)
    const ownershipError = ownership.rejectionOf(task) ?? (isEarly ? notCommittedError('stalled') : undefined)
    const routingError = round.checkChange(range, ownershipError)
    if (routingError !== undefined) throw routingError
    const isFirm = preventsRuns(method)
    const known = requests.find(caller, n, request.madeAt, this.#parts.now())
    const position = this.#parts.commitLog().position()
    position.addStrict(task)
    position.needsMajority = true
    if (known?.answer !== undefined) {
      if (known.dot !== undefined) position.addAll(known.dot.range, [known.dot])
      return this.#respondAfterCommit(responder, call, JSON.parse(known.answer) as object, position, method)
    }
    const rejected = this.#parts.rejectedRequests.find(request, round)
    if (rejected !== undefined) {
      this.recordRejection(request, round, rejected.error)
      if (!rejected.isObsolete) throw rejected.error
      if (rejected.dot !== undefined) position.addAll(rejected.dot.range, [rejected.dot])
      return this.#finish(responder, call, request, record, { id, cancelled: false }, position)
    }
    const refusal =
      (isFirm ? undefined : this.#parts.refusal()) ??
      ownership.decisionRejection(range) ??
      (method === 'cancel' ? this.#cancelRejection(record) : undefined) ??
      (mayHaveRequestId(request, this.#parts.waitedCalls)
        ? store.requestIdRefusal(now(), isFirm ? 'essential' : 'ordinary')
        : undefined)
    if (refusal !== undefined) {
      this.recordRejection(request, round, refusal)
      throw round.checkChange(range, refusal)
    }
    const isOver =
      method !== 'restore' &&
      (record === undefined || (isTaskFinished(record) && deadRunOf(record) === undefined))
    const missing = isOver ? this.#parts.mesh()?.missingData.absenceRejection(taskId) : undefined
    if (missing !== undefined) throw round.checkChange(range, missing)
    if (!meetsPrecondition(request, record, now())) {
      // An earlier try of this change may be the cause, so wait until that try is committed.
      position.addAll(range, (record ?? store.stored(range, taskId))?.dots ?? [])
      if (record !== undefined) store.release(record)
      return this.#respondAfterCommit(responder, call, { id, skipped: true }, position, method)
    }
    if (request.method === 'cancel' && !this.#admitCancel(request, record))
      return this.#finish(responder, call, request, record, { id, cancelled: false }, position)
    const isUnknown = record === undefined && !hasEnded && store.lastGenerationOf(taskId) === undefined
    if (isUnknown && method === 'cancel') {
      const answer = this.#withOvertaken(request, round, task, () => ({ id, cancelled: false, isUnknown }))
      return this.#finish(responder, call, request, record, answer, position)
    }
    const parts = {
      lifecycle,
      ownership,
      now,
      hlc,
      rearm,
      store,
      request: { caller, n },
      creator: this.#parts.creator,
      applyChanges: this.#applyChanges,
    }
    try {
      if (record !== undefined) checkBulkRules(record)
      const role = this.#parentRoles.get(request) ?? NO_ROLE
      if (request.method === 'restore') {
        checkParentAllowsRetry(`task ${id}`, role)
        const restored = this.#withOvertaken(request, round, task, () =>
          restore({ ...parts, events: this.#parts.events }, request, record),
        )
        return this.#finish(responder, call, request, restored.record, restored.answer, position)
      }
      const answer = this.#withOvertaken(request, round, task, () =>
        applyCommand(parts, request, record, role),
      )
      // A retry with a new payload can give the task a new record.
      const changed = (method === 'retry' ? store.inMemory(taskId) : undefined) ?? record
      this.#finish(responder, call, request, changed, answer, position)
    } catch (error) {
      // A bulk operation can be rejected for more tasks than fit into memory.
      if (record !== undefined && 'ifUnchanged' in request) store.release(record)
      this.recordRejection(request, round, error)
      // For an at-most-once or exactly-once task, the error may rest on uncommitted state. Send it only after that
      // state has committed and Raft has confirmed that this node is still the owner.
      if (position.strict.size === 0 || !isCarillonError(error)) throw error
      this.#parts.commitLog().committed(position, failure => {
        if (failure !== undefined) responder.refuse(call, failure)
        else
          ownership.confirm(task, isHeld =>
            responder.refuse(call, isHeld ? error : notCommittedError('void')),
          )
      })
    }
  }

  /** Commits a command together with the responses to the rejected requests that it has overtaken. */
  #withOvertaken<T>(request: CallRequest<Command>, round: RetryRound, task: OwnedTask, apply: () => T): T {
    const { rejectedRequests } = this.#parts
    if (!rejectedRequests.mayOvertake(request, round)) return apply()
    let answer!: T
    this.#parts.commitLog().atomically(task, () => {
      // A cancellation removes the record with which a strict task's requests are committed.
      if (request.method === 'cancel') rejectedRequests.journalOvertaken(request, round)
      answer = apply()
      rejectedRequests.journalOvertaken(request, round)
    })
    return answer
  }

  /** Returns false if the cancellation has waited for a scheduler, and a later call has defined the task. */
  #admitCancel(request: CallRequest<'cancel'>, record: LiveRecord | undefined): boolean {
    const { waitedCalls } = this.#parts
    if (waitedCalls.isSuperseded(request)) return false
    // A caller who learns that nothing was cancelled must not remove a task that arrives later.
    const hasEffect = (record !== undefined && !isTaskFinished(record)) || waitedCalls.isDeferred(request)
    waitedCalls.executed(request, hasEffect)
    return true
  }

  #finish(
    responder: Responder,
    call: number,
    { method, id, caller, n, madeAt }: CallRequest<Command>,
    record: LiveRecord | undefined,
    answer: object,
    position: LogPosition,
  ): void {
    const request = { caller, n, answer: JSON.stringify(answer) }
    // Without a stored response, a repetition after a crash or a failover would cancel a newer task.
    if (record === undefined && method === 'cancel')
      journalResponse(this.#parts, toTaskId(id), request, position)
    // Store the response for deduplication. Skip that for an at-most-once or exactly-once task whose record is gone,
    // because the removal may not be committed yet.
    if (position.strict.size === 0 || record?.gone === false) this.#recordRequest(record, request, madeAt)
    if (record !== undefined) position.addAll(record.range, record.dots)
    this.#respondAfterCommit(responder, call, answer, position, method)
  }

  /**
   * Records the request for deduplication. A command that changed nothing is journaled too. Otherwise, a no-op resume
   * that is repeated after a crash or on another node could undo a later pause.
   */
  #recordRequest(record: LiveRecord | undefined, request: RequestDedupEntry, madeAt: number): void {
    const { store, now } = this.#parts
    const { caller, n, answer } = request
    if (record === undefined || record.gone) store.requests.add(caller, n, n, now(), answer)
    else if (store.requests.find(caller, n, madeAt, now()) === undefined) store.updated(record, { request })
  }

  /** The run history outlasts the recent results, so it can still show that the task has finished. */
  #answerUnknownCancel(responder: Responder, call: number, id: string, copies: number): void {
    this.#history.entriesOf(toTaskId(id), 1).then(
      runs =>
        runs.length === 0
          ? responder.refuse(call, notFound(id))
          : responder.answer(call, { id, cancelled: false, firm: true, copies }),
      (error: unknown) => responder.refuse(call, error),
    )
  }

  /**
   * Responds after the commit. For a cancel, pause or skip, `firm` also reports whether all replicas have the change.
   */
  #respondAfterCommit(
    responder: Responder,
    call: number,
    answer: object,
    position: LogPosition,
    method: Command,
  ): void {
    const commitLog = this.#parts.commitLog()
    commitLog.committed(position, (error, copies) => {
      if (error !== undefined) responder.refuse(call, error)
      else if ('isUnknown' in answer && 'id' in answer)
        this.#answerUnknownCancel(responder, call, String(answer.id), copies)
      else if (method === 'trigger') responder.answer(call, { ...this.#withCurrentRunId(answer), copies })
      else if (!preventsRuns(method)) responder.answer(call, { ...answer, copies })
      else {
        commitLog.confirmed(position, (firm, confirmed) =>
          responder.answer(call, { ...answer, firm, copies: Math.max(copies, confirmed) }),
        )
      }
    })
    this.#parts.requestTurnEnd()
  }

  /**
   * Corrects the run ID in a trigger's response if a merge has meanwhile moved the run to a newer generation of the task
   * (`misdirectedActions`).
   */
  #withCurrentRunId(answer: { readonly run?: string }): object {
    const run = parseRunId(answer.run ?? '')
    if (run === undefined || !this.#parts.ownership().isShared) return answer
    const record = this.#parts.store.peek(run.taskId)
    if (typeof record !== 'object' || record.firstLife || isStrict(record.definition.policy)) return answer
    return record.life < run.instant
      ? { ...answer, run: runIdOf(record.id, record.life, false, run.instant) }
      : answer
  }

  async #load(taskId: string): Promise<LiveRecord | undefined> {
    const peeked = this.#parts.store.peek(taskId)
    if (peeked !== undefined) return peeked === 'absent' ? undefined : peeked
    return (await this.#parts.store.load([taskId]))[0]
  }

  /**
   * Waits until the run to retry is not being replayed, and restores that run from the history if necessary. A replay
   * can start during the history read, so both steps may repeat. The record is pinned in memory meanwhile.
   */
  async #prepareRetry(record: LiveRecord, request: CallRequest<Command>): Promise<LiveRecord | undefined> {
    const { store, ownership, clock, lifecycle } = this.#parts
    const { id } = request
    const instant = parseRunId(id)?.instant
    const isIdle = (): boolean =>
      !record.runs.some(
        run =>
          (instant === undefined || run.instant === instant) && mismatchBeingRechecked(run) !== undefined,
      )
    const until = clock.monotonic() + BLOCKED_REPLAY_WAIT.forMs
    record.pins++
    try {
      if (isAttachedChild(record)) this.#parentRoles.set(request, await askParent(lifecycle.context, record))
      do {
        await waitUntil(clock, isIdle, { ...BLOCKED_REPLAY_WAIT, forMs: until - clock.monotonic() })
        const revived = ownership().ownsTask(record)
          ? await reviveFailedRun(store, this.#history, record, id)
          : undefined
        if (revived !== undefined && !record.gone && record.findRun(revived.instant) === undefined)
          record.addRun(revived)
      } while (!isIdle() && clock.monotonic() < until)
      await this.#loadRollbacks(record.runs)
      return await this.#load(record.id)
    } finally {
      record.pins--
    }
  }

  /** A retry may have to cancel its run's pending rollback. */
  async #loadRollbacks(runs: readonly LiveRun[]): Promise<void> {
    const rollbacks = runs.flatMap(({ steps }) => noteOf<string>(steps, NOTE.rollback) ?? [])
    if (rollbacks.length > 0) await this.#parts.store.load(rollbacks)
  }
}

export function isCommand(request: CallRequest): request is CallRequest<Command> {
  const { method } = request
  return callDefinitionOf(method)?.kind === 'change' && method !== 'change-setting' && method !== 'backfill'
}

/**
 * Each `requestId` is a caller whose only request has the number 0. A deferred call does not count, because the
 * remembered requests do not age while it waits.
 */
export function mayHaveRequestId(
  request: CallRequest<Command>,
  waitedCalls: Pick<WaitedCalls, 'isDeferred'>,
): boolean {
  return request.n === 0 && !(request.method === 'cancel' && waitedCalls.isDeferred(request))
}

function preventsRuns(method: Command): boolean {
  return method === 'cancel' || method === 'pause' || method === 'skip'
}

/** Whether the command is an import that may retry a run whose rollback is pending. */
function mayRevokeRollback({ method }: CallRequest<Command>, record: LiveRecord | undefined): boolean {
  return (
    method === 'restore' &&
    record?.runs.some(({ steps }) => noteOf(steps, NOTE.rollback) !== undefined) === true
  )
}

/** Whether the command needs the next occurrence of a task that uses calendars. */
function needsCalendars(request: CallRequest<Command>, record: LiveRecord | undefined): boolean {
  if (request.method === 'restore') return hasCalendars(definitionOf(request))
  if (request.method === 'update' && namesCalendars(request.changes)) return true
  return hasCalendars(record?.definition) && ['skip', 'resume', 'send', 'update'].includes(request.method)
}
