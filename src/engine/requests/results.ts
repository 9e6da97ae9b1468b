/**
 * Implements `task.result()`. A caller waits for a task or run by ID, and gets one response after the outcome is
 * committed. Outcomes also go to event subscribers and alerts.
 *
 * The outcome of a strict run reaches this module only after its commit, so it is final.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
import type { Definition } from '../../model/task/definition.ts'
import { parseRunId, toTaskId } from '../../model/task/ids/ids.ts'
import { parsedPayload, taskLabel } from '../../model/task/task-label.ts'
import type { RunView } from '../../model/task/views.ts'
import type { MeshCalls } from '../../model/wire/calls/mesh-calls.ts'
import type { FailureReader, ProblemTask } from '../events/events.ts'
import { errorMessageOf } from '../runs/attempt-log.ts'
import { LateEvents, type LateEventsParts, type LogPosition } from '../runs/commit-log.ts'
import type { Lifecycle } from '../runs/lifecycle.ts'
import type { LiveRecord, LiveRun } from '../runs/live-run.ts'
import type { Ownership } from '../runs/ownership.ts'
import { runView } from '../runs/views.ts'
import type { TaskStore } from '../store/task-store.ts'
import { NO_RETRY_ROUND, type RetryRound, type TaskCallSequencer } from './call-order.ts'
import type { InboxReader } from './inbox/reader.ts'
import { missingDataError, remoteResult } from './merge-responses.ts'
import type { Queries } from './queries/queries.ts'

/** Receives the response to a call. It is a session or the forwarder. */
export interface Responder {
  answer(call: number, answer: object): void
  refuse(call: number, error: unknown): void
}

interface ResultCallsParts extends LateEventsParts {
  readonly store: TaskStore<LiveRun>
  readonly lifecycle: Lifecycle
  readonly order: TaskCallSequencer
  readonly inbox: InboxReader | undefined
  readonly ownership: () => Ownership
  readonly mesh: () => MeshCalls | undefined
  readonly now: () => number
  readonly requestTurnEnd: () => void
  readonly queries: Queries
  /** Throws if this node cannot respond for the task, for example because it is not the owner. */
  readonly check: (id: string, round: RetryRound) => void
}

const AWAITS_REPLICAS =
  'The responsible node is waiting for other nodes that may store the task. Retry the call.'

interface OutcomeEvents {
  /** False if the outcome causes no event. */
  readonly isEvent: boolean
  readonly failures: number
  readonly notifyWatcher: (() => void) | undefined
}

export class ResultCalls {
  readonly #parts: ResultCallsParts
  readonly #waiters: ResultWaiters<Responder>
  readonly #failures: FailureThrottle
  readonly #lateEvents: LateEvents

  constructor(waitersMax: number, parts: ResultCallsParts) {
    this.#parts = parts
    this.#waiters = new ResultWaiters(waitersMax)
    this.#failures = new FailureThrottle(parts.now)
    this.#lateEvents = new LateEvents(parts)
  }

  /**
   * Emits the events of a finished run and responds to the callers that await it. If `isInherited`, the outcome was
   * produced under an earlier ownership term, and only the process that produced it emits the events.
   */
  ended(record: LiveRecord, run: LiveRun, isInherited: boolean): void {
    const { events, store } = this.#parts
    if (events.failureReader !== undefined) reportFailure(events.failureReader, record, run)
    if (!isInherited || store.mesh.drafts.undecided.claimRunEndEvent(record.range, run))
      return this.#publishOutcome(record, run)
    // Another process should have emitted this event but may have crashed, so tell subscribers that an event may be
    // missing.
    events.watcher?.countDropped(record.definition.name)
    this.#resolveWaiters(record, run)
  }

  /** Emits a finished run's events and responds to its waiters, once the outcome is committed. */
  #publishOutcome(record: LiveRecord, run: LiveRun): void {
    const { events } = this.#parts
    const { wantsRuns, watcher } = events
    const notifyWatcher =
      watcher?.wants(record.definition.name) === true ? watcher.ended(record, run) : undefined
    const failures = run.state === 'failed' ? this.#failures.add(record.definition.name) : 0
    const isEvent = wantsRuns || failures > 0 || notifyWatcher !== undefined
    if (isEvent || this.#waiters.size > 0)
      this.#publishOnCommit(record, run, { isEvent, failures, notifyWatcher })
  }

  /** This is a separate method, so that its closures cause no allocation for a run that nobody observes. */
  #publishOnCommit(
    record: LiveRecord,
    run: LiveRun,
    { isEvent, failures, notifyWatcher }: OutcomeEvents,
  ): void {
    const { events } = this.#parts
    const { wantsRuns } = events
    const runId = this.#parts.lifecycle.runId(run)
    const waiters = this.#takeWaiters(record, run, runId)
    if (!isEvent && waiters.length === 0) return

    const view = runView(record, run, runId)
    const commitLog = this.#parts.commitLog()
    const position = commitLog.position(record)

    const emitEvents = (): void => {
      notifyWatcher?.()
      if (wantsRuns) events.record({ type: 'run', run: view }, run.by?.worker)
      if (failures > 0) events.record({ type: 'failing', run: view, count: failures }, run.by?.worker)
    }
    commitLog.committed(position, error => {
      // A storage failure stops the engine, which notifies all callers. After other errors, a retry returns the
      // outcome.
      if (error?.code === 'STORE_FAILED') return
      if (error !== undefined) {
        for (const { owner, call } of waiters) owner.refuse(call, error)
        if (isEvent) this.#lateEvents.wait(view.name, position, error, emitEvents)
        return
      }
      for (const { owner, call } of waiters) owner.answer(call, { run: view })
      emitEvents()
    })
  }

  /** A triggered run can take the place of a one-off task's cancelled run. It then decides the task's result. */
  #takeWaiters(record: LiveRecord, run: LiveRun, runId: string): Array<Waiter<Responder>> {
    const isReplaced = run.state === 'cancelled' && !record.definition.recurring && record.hasOpenRequestedRun
    return [...this.#waiters.take(runId), ...(isReplaced ? [] : this.#waiters.take(record.id))]
  }

  /** Handles an outcome that was replicated from another node. */
  endedElsewhere(record: LiveRecord, run: LiveRun): void {
    if (this.#parts.store.mesh.drafts.undecided.claimRunEndEvent(record.range, run))
      this.#publishOutcome(record, run)
    else this.#resolveWaiters(record, run)
  }

  #resolveWaiters(record: LiveRecord, run: LiveRun): void {
    if (this.#waiters.size === 0) return
    const runId = this.#parts.lifecycle.runId(run)
    const waiters = this.#takeWaiters(record, run, runId)
    if (waiters.length === 0) return
    const view = runView(record, run, runId)
    const commitLog = this.#parts.commitLog()
    const position = commitLog.position()
    position.addEnd(run)
    commitLog.committed(position, error => {
      for (const { owner, call } of waiters) {
        if (error === undefined) owner.answer(call, { run: view })
        else if (error.code !== 'STORE_FAILED') owner.refuse(call, error)
      }
    })
  }

  /** Handles a run or task that ended on another node with an unknown outcome. Its waiters look up the result again. */
  forgotten(record: LiveRecord, run?: LiveRun): void {
    if (this.#waiters.size === 0) return
    const runs = run === undefined ? [] : [this.#parts.lifecycle.runId(run)]
    for (const id of [...runs, record.id]) {
      for (const { owner, call } of this.#waiters.take(id))
        this.answer(owner, call, id, true, NO_RETRY_ROUND).catch((error: unknown) =>
          owner.refuse(call, error),
        )
    }
  }

  /** Rejects the waiters in ranges that this node has released, so that they retry on the new owner. */
  released(ranges: ReadonlySet<number>): void {
    if (this.#waiters.size === 0) return
    const { store, ownership } = this.#parts
    const rangeOf = (key: string): number => store.rangeOf(toTaskId(key))
    for (const { key, waiters } of this.#waiters.takeAll(key => ranges.has(rangeOf(key)))) {
      const error = ownership().rejection(rangeOf(key)) ?? movedError(key)
      for (const { owner, call } of waiters) owner.refuse(call, error)
    }
  }

  /** Cancels one wait, or all of the client's waits if `call` is omitted. */
  forget(responder: Responder, call?: number): void {
    this.#waiters.remove(responder, call)
  }

  /** Responds with the result of a task or run. Without `wait`, an unfinished run gets `run: null`. */
  async answer(
    responder: Responder,
    call: number,
    id: string,
    wait: boolean,
    round: RetryRound,
  ): Promise<void> {
    this.#parts.check(id, round)
    // Wait for the task's uncommitted changes first. If the caller has just recreated the task, it must not get the
    // previous task's result.
    const decided = (): Promise<unknown> | undefined => this.#parts.store.whenCommitDecided(toTaskId(id))
    const proposed = decided()
    if (proposed !== undefined) await proposed
    // Register before the lookup, because the run may finish or the caller may cancel during the read.
    if (wait) this.#waiters.add(id, { owner: responder, call })
    const position = this.#parts.commitLog().position()
    const findEnd = (): Promise<RunView | undefined> => this.#findResult(id, wait, position)
    try {
      const run = await this.#parts.order.after(
        [{ id: toTaskId(id) }],
        () =>
          (proposed ?? decided() ?? this.#parts.inbox?.plainTasks.waitFor(toTaskId(id)))?.then(findEnd) ??
          findEnd(),
      )
      this.#parts.check(id, round)
      if (!wait && run === undefined) responder.answer(call, { run: null })
      else if (run !== undefined && (!wait || this.#waiters.remove(responder, call)))
        this.#respondAfterCommit(responder, call, run, position)
    } catch (error) {
      if (!wait || this.#waiters.remove(responder, call)) throw error
    }
  }

  /** Looks up the result locally, and then on the other replicas. Returns undefined if the run has not finished. */
  async #findResult(id: string, wait: boolean, position: LogPosition): Promise<RunView | undefined> {
    const mesh = this.#parts.mesh()
    const taskId = toTaskId(id)
    const absence = mesh?.missingData.absenceRejection(taskId)
    const moving = mesh?.missingData.historyRejection(this.#parts.store.rangeOf(taskId))
    const needsHistory = moving !== undefined && !this.#isInRecord(id)
    const hasFetched = needsHistory && (await mesh?.fetchHistoryOf(taskId)) === true
    const rejection = absence ?? (hasFetched ? undefined : moving)
    let run: RunView | undefined
    try {
      run = await this.#parts.queries.result(id, position)
    } catch (error) {
      if (mesh === undefined || !isCarillonError(error)) throw error
      const end = remoteResult(id, await mesh.others.known(toTaskId(id)))
      if (end !== 'open' && end !== undefined) {
        if (await this.#parts.queries.isOutdated(id, end)) throw rejection ?? error
        return end
      }
      if (rejection !== undefined && (error.code === 'NOT_FOUND' || error.code === 'NO_RESULT'))
        throw rejection
      if (end === undefined || error.code !== 'NOT_FOUND') throw error
      if (wait) throw missingDataError(toTaskId(id), AWAITS_REPLICAS, mesh.others.self)
      return undefined
    }
    // The local history may end with an earlier run of the task.
    if (run !== undefined && needsHistory && !hasFetched && id === taskId) throw moving
    return run
  }

  /** Whether the task's record in memory decides the result of this task or run. */
  #isInRecord(id: string): boolean {
    const record = this.#parts.store.inMemory(toTaskId(id))
    const instant = parseRunId(id)?.instant
    if (record === undefined) return false
    return instant === undefined || record.nextAt <= instant || record.findRun(instant) !== undefined
  }

  #respondAfterCommit(responder: Responder, call: number, view: RunView, position: LogPosition): void {
    this.#parts.commitLog().committed(position, error => {
      if (error === undefined) responder.answer(call, { run: view })
      else responder.refuse(call, error)
    })
    this.#parts.requestTurnEnd()
  }
}

function movedError(key: string): CarillonError {
  return new CarillonError('NOT_OWNER', `"${key}" has just moved to another node. Retry the call.`)
}

// --- Waiters, indexed by ID and by call. Removal takes constant time, because thousands may be cancelled together.

interface Waiter<Owner> {
  /** The client that made the call. */
  readonly owner: Owner
  readonly call: number
}

export class ResultWaiters<Owner extends object = object> {
  readonly #max: number
  readonly #byKey = new Map<string, Set<Waiter<Owner>>>()
  readonly #byOwner = new Map<Owner, Map<number, { readonly key: string; readonly waiter: Waiter<Owner> }>>()
  #count = 0

  constructor(max: number) {
    this.#max = max
  }

  get size(): number {
    return this.#count
  }

  /** Throws TOO_MANY. */
  add(key: string, waiter: Waiter<Owner>): void {
    if (this.#count >= this.#max) {
      throw new CarillonError(
        'TOO_MANY',
        `${this.#max} calls are already waiting for results, which is the maximum. Await fewer results at a time.`,
      )
    }
    const { owner, call } = waiter
    this.remove(owner, call)
    this.#count++
    const known = this.#byKey.get(key)
    if (known === undefined) this.#byKey.set(key, new Set([waiter]))
    else known.add(waiter)
    const calls = this.#byOwner.get(owner)
    if (calls === undefined) this.#byOwner.set(owner, new Map([[call, { key, waiter }]]))
    else calls.set(call, { key, waiter })
  }

  /** Removes and returns the waiters for a key. */
  take(key: string): readonly Waiter<Owner>[] {
    const waiters = this.#byKey.get(key)
    if (waiters === undefined) return NO_WAITERS
    this.#byKey.delete(key)
    this.#count -= waiters.size
    for (const { owner, call } of waiters) this.#forget(owner, call)
    return [...waiters]
  }

  /** Removes and returns the waiters for all matching keys. */
  takeAll(
    matches: (key: string) => boolean,
  ): ReadonlyArray<{ readonly key: string; readonly waiters: readonly Waiter<Owner>[] }> {
    return [...this.#byKey.keys()].filter(matches).map(key => ({ key, waiters: this.take(key) }))
  }

  /** Removes one or all of a client's waits. Returns false if there were none. */
  remove(owner: Owner, call?: number): boolean {
    const calls = this.#byOwner.get(owner)
    const before = this.#count
    for (const each of call === undefined ? [...(calls?.keys() ?? [])] : [call]) {
      const found = calls?.get(each)
      if (found === undefined) continue
      this.#forget(owner, each)
      this.#count--
      const waiters = this.#byKey.get(found.key)
      waiters?.delete(found.waiter)
      if (waiters?.size === 0) this.#byKey.delete(found.key)
    }
    return this.#count < before
  }

  #forget(owner: Owner, call: number): void {
    const calls = this.#byOwner.get(owner)
    calls?.delete(call)
    if (calls?.size === 0) this.#byOwner.delete(owner)
  }
}

const NO_WAITERS: readonly never[] = Object.freeze([])

// --- Throttling of failure reports
//
// A handler's first permanent failure is reported immediately. Further failures within a minute are only counted, and
// are included in the next report.

export const REPORT_INTERVAL_MS = 60_000
/** Beyond this many handlers, the least recently reported handler is evicted. */
const TRACKED_HANDLERS_MAX = 1000

interface LastReport {
  at: number
  /** The number of failures since the last report. */
  suppressed: number
}

export class FailureThrottle {
  readonly #now: () => number
  readonly #lastReportByHandler = new Map<string, LastReport>()

  constructor(now: () => number) {
    this.#now = now
  }

  /** Records a failure. Returns the number of failures to report now, or 0 if the report is suppressed. */
  add(name: string): number {
    const now = this.#now()
    const lastReport = this.#lastReportByHandler.get(name)
    if (lastReport !== undefined && Math.abs(now - lastReport.at) < REPORT_INTERVAL_MS) {
      lastReport.suppressed++
      return 0
    }
    this.#lastReportByHandler.delete(name)
    this.#lastReportByHandler.set(name, { at: now, suppressed: 0 })
    if (this.#lastReportByHandler.size > TRACKED_HANDLERS_MAX)
      this.#lastReportByHandler.delete(this.#lastReportByHandler.keys().next().value as string)
    return 1 + (lastReport?.suppressed ?? 0)
  }
}

/** Reports a failed run to the alerts, which track each task separately. */
function reportFailure(troubles: FailureReader, { id, definition }: LiveRecord, run: LiveRun): void {
  if (run.state !== 'failed' && run.state !== 'unknown') return
  troubles.failed(alertTaskOf(id, definition), run.attempt, errorMessageOf(run.body) ?? '')
}

export function alertTaskOf(id: string, { name, recurring, payload }: Definition): ProblemTask {
  const label = (): string => taskLabel({ id, name, payload: parsedPayload(payload) })
  return { id, handler: name, recurring, label }
}
