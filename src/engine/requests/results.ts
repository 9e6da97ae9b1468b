/**
 * The results of runs: `task.result()`. A caller waits for the end of a task or a run, by its id, and is answered once, after the
 * commit that covers the end. The same end goes to those who watch runs, and to alerts.
 *
 * The end of a strict run reaches this module only after its commit, so it is final.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
import type { Definition } from '../../model/task/definition.ts'
import { parsedPayload, taskLabel } from '../../model/task/task-label.ts'
import type { RunView } from '../../model/task/views.ts'
import type { MeshCalls } from '../../model/wire/calls.ts'
import type { FailureReader, TroubledTask } from '../events/events.ts'
import { messageOf } from '../runs/attempt-log.ts'
import { LateEvents, type LateEventsParts, type LogPosition } from '../runs/commit-log.ts'
import type { Lifecycle } from '../runs/lifecycle.ts'
import type { LiveRecord, LiveRun } from '../runs/live-run.ts'
import type { Ownership } from '../runs/ownership.ts'
import { runView } from '../runs/views.ts'
import type { TaskStore } from '../store/task-store.ts'
import { NO_ROUND, type Round, type TaskOrder } from './call-order.ts'
import { idOf } from './change-tasks.ts'
import { notReplicatedYet, remoteEnd } from './merged-answers.ts'
import type { Queries } from './queries.ts'

/** The receiver of an answer: a session, or the forwarder of its calls. */
export interface Responder {
  answer(call: number, answer: object): void
  refuse(call: number, error: unknown): void
}

interface ResultCallsParts extends LateEventsParts {
  readonly store: TaskStore<LiveRun>
  readonly lifecycle: Lifecycle
  readonly order: TaskOrder
  readonly ownership: () => Ownership
  readonly mesh: () => MeshCalls | undefined
  readonly now: () => number
  readonly requestTurnEnd: () => void
  readonly queries: Queries
  /** Throws if this node can't say how the task is. */
  readonly check: (id: string, round: Round) => void
}

export class ResultCalls {
  readonly #parts: ResultCallsParts
  readonly #waiters: ResultWaiters<Responder>
  readonly #failures: Failures
  readonly #lateEvents: LateEvents

  constructor(waitersMax: number, parts: ResultCallsParts) {
    this.#parts = parts
    this.#waiters = new ResultWaiters(waitersMax)
    this.#failures = new Failures(parts.now)
    this.#lateEvents = new LateEvents(parts)
  }

  /** A run has ended at this node. `isInherited`: an earlier tenure proposed the end, so its process emits the event. */
  ended(record: LiveRecord, run: LiveRun, isInherited: boolean): void {
    const { events, store } = this.#parts
    if (events.troubles !== undefined) tellTrouble(events.troubles, record, run)
    if (!isInherited || store.mesh.drafts.undecided.takeEnd(record.range, run))
      return this.#announce(record, run)
    // That process may have crashed.
    events.watcher?.lost(record.definition.name)
    this.#answerWaiters(record, run)
  }

  /** Emits the events of an end and answers its waiters, once the end is committed. */
  #announce(record: LiveRecord, run: LiveRun): void {
    const { events } = this.#parts
    const { wantsRuns, watcher } = events
    const tell = watcher?.wants(record.definition.name) === true ? watcher.ended(record, run) : undefined
    const failures = run.state === 'failed' ? this.#failures.add(record.definition.name) : 0
    const isEvent = wantsRuns || failures > 0 || tell !== undefined
    if (!isEvent && this.#waiters.size === 0) return
    const runId = this.#parts.lifecycle.runId(run)
    const waiters = [...this.#waiters.take(runId), ...this.#waiters.take(record.id)]
    if (!isEvent && waiters.length === 0) return

    const view = runView(record, run, runId)
    const commitLog = this.#parts.commitLog()
    const position = commitLog.position(record)

    const told = (): void => {
      tell?.()
      if (wantsRuns) events.record({ type: 'run', run: view })
      if (failures > 0) events.record({ type: 'failing', run: view, count: failures })
    }
    commitLog.committed(position, error => {
      // A disk that failed ends the engine, which tells everybody. Else who asks again learns what became of it.
      if (error?.code === 'STORE_FAILED') return
      if (error !== undefined) {
        for (const { owner, call } of waiters) owner.refuse(call, error)
        if (isEvent) this.#lateEvents.wait(view.name, position, error, told)
        return
      }
      for (const { owner, call } of waiters) owner.answer(call, { run: view })
      told()
    })
  }

  /** A run has ended at another node, and its end has come here. */
  endedElsewhere(record: LiveRecord, run: LiveRun): void {
    if (this.#parts.store.mesh.drafts.undecided.takeEnd(record.range, run)) this.#announce(record, run)
    else this.#answerWaiters(record, run)
  }

  #answerWaiters(record: LiveRecord, run: LiveRun): void {
    if (this.#waiters.size === 0) return
    const runId = this.#parts.lifecycle.runId(run)
    const waiters = [...this.#waiters.take(runId), ...this.#waiters.take(record.id)]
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

  /** A run, or the task, has ended at another node, and nobody says how: who waits for it is told what is known, or waits on. */
  forgotten(record: LiveRecord, run?: LiveRun): void {
    if (this.#waiters.size === 0) return
    const runs = run === undefined ? [] : [this.#parts.lifecycle.runId(run)]
    for (const id of [...runs, record.id]) {
      for (const { owner, call } of this.#waiters.take(id))
        this.answer(owner, call, id, true, NO_ROUND).catch((error: unknown) => owner.refuse(call, error))
    }
  }

  /** This node no longer owns these ranges: callers that wait for an end there have to ask elsewhere. */
  released(ranges: ReadonlySet<number>): void {
    if (this.#waiters.size === 0) return
    const { store, ownership } = this.#parts
    const rangeOf = (key: string): number => store.rangeOf(idOf(key))
    for (const { key, waiters } of this.#waiters.takeAll(key => ranges.has(rangeOf(key)))) {
      const error = ownership().refusal(rangeOf(key)) ?? gone(key)
      for (const { owner, call } of waiters) owner.refuse(call, error)
    }
  }

  /** The client waits for this call no longer; undefined: it is gone. */
  forget(asker: Responder, call?: number): void {
    this.#waiters.remove(asker, call)
  }

  /** Answers with the end of the task or the run. `wait`: once there is one; else `run` is null until then. */
  async answer(asker: Responder, call: number, id: string, wait: boolean, round: Round): Promise<void> {
    this.#parts.check(id, round)
    // The caller may have proposed a new generation of the task. The end of the previous one is not what it waits for.
    const decided = (): Promise<unknown> | undefined => this.#parts.store.decided(idOf(id))
    const proposed = decided()
    if (proposed !== undefined) await proposed
    // Before it is looked for: it may end while it is, and whoever asked may give up.
    if (wait) this.#waiters.add(id, { owner: asker, call })
    const position = this.#parts.commitLog().position()
    const findEnd = (): Promise<RunView | undefined> => this.#endOf(id, wait, position)
    try {
      const run = await this.#parts.order.after(
        [{ id: idOf(id) }],
        () => (proposed ?? decided())?.then(findEnd) ?? findEnd(),
      )
      this.#parts.check(id, round)
      if (!wait && run === undefined) asker.answer(call, { run: null })
      else if (run !== undefined && (!wait || this.#waiters.remove(asker, call)))
        this.#answerEnd(asker, call, run, position)
    } catch (error) {
      if (!wait || this.#waiters.remove(asker, call)) throw error
    }
  }

  /** Undefined: it is still to come. What is not known here may be with others. */
  async #endOf(id: string, wait: boolean, position: LogPosition): Promise<RunView | undefined> {
    try {
      return await this.#parts.queries.result(id, position)
    } catch (error) {
      const mesh = this.#parts.mesh()
      if (mesh === undefined || !isCarillonError(error)) throw error
      const end = remoteEnd(id, await mesh.others.known(idOf(id)))
      if (end !== 'open' && end !== undefined) return end
      if (end === undefined || error.code !== 'NOT_FOUND') throw error
      if (wait) throw notReplicatedYet(id)
      return undefined
    }
  }

  #answerEnd(asker: Responder, call: number, view: RunView, position: LogPosition): void {
    this.#parts.commitLog().committed(position, error => {
      if (error === undefined) asker.answer(call, { run: view })
      else asker.refuse(call, error)
    })
    this.#parts.requestTurnEnd()
  }
}

function gone(key: string): CarillonError {
  return new CarillonError('NOT_OWNER', `"${key}" has just moved to another node. Retry the call.`)
}

// --- Who waits, by id and by call: to give one up costs the same however many wait, as clients go away by the thousand.

interface Waiter<Owner> {
  /** The client, and the number of its call. */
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

  /** Those who wait for this; they wait no longer. */
  take(key: string): readonly Waiter<Owner>[] {
    const waiters = this.#byKey.get(key)
    if (waiters === undefined) return NOBODY
    this.#byKey.delete(key)
    this.#count -= waiters.size
    for (const { owner, call } of waiters) this.#forget(owner, call)
    return [...waiters]
  }

  /** Those who wait for what fits; they wait no longer. */
  takeAll(
    fits: (key: string) => boolean,
  ): ReadonlyArray<{ readonly key: string; readonly waiters: readonly Waiter<Owner>[] }> {
    return [...this.#byKey.keys()].filter(fits).map(key => ({ key, waiters: this.take(key) }))
  }

  /** The owner gave one call up, or all of them. False: none waited. */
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

const NOBODY: readonly never[] = Object.freeze([])

// --- Runs that failed for good, by the name of their handler: the first is told of at once, those within a minute after that with the next
// one that fails. So who has a million of them is told a few times, and pays nothing for the rest.

export const PAUSE_MS = 60_000
/** Beyond, the name that was told of longest ago is forgotten. */
const NAMES_MAX = 1000

interface Told {
  at: number
  /** Since then. */
  more: number
}

export class Failures {
  readonly #now: () => number
  readonly #names = new Map<string, Told>()

  constructor(now: () => number) {
    this.#now = now
  }

  /** One more has failed: how many are to be told of now, with this one; 0: none. */
  add(name: string): number {
    const now = this.#now()
    const told = this.#names.get(name)
    if (told !== undefined && Math.abs(now - told.at) < PAUSE_MS) {
      told.more++
      return 0
    }
    this.#names.delete(name)
    this.#names.set(name, { at: now, more: 0 })
    if (this.#names.size > NAMES_MAX) this.#names.delete(this.#names.keys().next().value as string)
    return 1 + (told?.more ?? 0)
  }
}

/** For alerts, which tell tasks apart. */
function tellTrouble(troubles: FailureReader, { id, definition }: LiveRecord, run: LiveRun): void {
  if (run.state !== 'failed' && run.state !== 'unknown') return
  troubles.failed(troubledTask(id, definition), run.attempt, messageOf(run.body) ?? '')
}

export function troubledTask(id: string, { name, recurring, payload }: Definition): TroubledTask {
  const label = (): string => taskLabel({ id, name, payload: parsedPayload(payload) })
  return { id, handler: name, recurring, label }
}
