/**
 * Tracks held runs, which are blocked because their stored steps do not match the handler (api/steps/replay-guard.ts). The
 * list feeds the log, the status and alerts, and lets this node wake the runs when a handler changes.
 *
 * Invariant: a held run is rechecked after every change of its handler's workers, and after every change of its owner.
 * The list is not persisted. A held run is always due within the due loader's lookahead, so a starting node loads it.
 */

import { runIdOf } from '../../../model/task/ids/ids.ts'
import { handlerOf } from '../../../model/task/policy/policy-text.ts'
import {
  describeReplayMismatch,
  mismatchBeingRechecked,
  type ReplayMismatch,
  replayMismatchOf,
} from '../../../model/task/steps/notes.ts'
import type { HeldRuns as HeldView } from '../../../model/task/views.ts'
import type { Timer } from '../../../ports/clock.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'

interface HeldRun {
  readonly task: string
  readonly range: number
  readonly hold: ReplayMismatch
  readonly seenAt: number
}

interface HandlerHeldRuns {
  /** The handler's held runs, by run ID. */
  readonly runs: Map<string, HeldRun>
  reportedAt: number
}

/** Maximum tracked runs per handler. Further runs are not counted, and resume only through their periodic recheck. */
const RUNS_MAX = 100_000
/** A run that has not been rechecked for this long is assumed to be paused or to have resumed elsewhere. */
const STALE_AFTER_MS = 600_000
/** The minimum interval between `held` events for one handler. */
const REPORT_INTERVAL_MS = 60_000
/** Workers that register within this time cause only one wake-up. */
const WAKE_DEBOUNCE_MS = 200
const WAKE_BATCH_SIZE = 500

export class HeldRuns {
  readonly #parts: RunContext
  readonly #settle: (record: LiveRecord) => void
  readonly #byHandler = new Map<string, HandlerHeldRuns>()
  /** The ranges of other owners' tasks with a held run, by task ID. Those records may be evicted before a takeover. */
  readonly #unowned = new Map<string, number>()
  /** The tasks whose recheck is postponed until a worker has their handler, by handler name. */
  readonly #awaitingWorker = new Map<string, Set<string>>()
  readonly #handlersToWake = new Set<string>()
  readonly #tasksToWake = new Set<string>()
  #timer: Timer | undefined
  #isStopped = false

  constructor(parts: RunContext, settle: (record: LiveRecord) => void) {
    this.#parts = parts
    this.#settle = settle
  }

  /** Records why the run is held, or stops tracking the run if `hold` is undefined. */
  set({ record, instant }: LiveRun, hold: ReplayMismatch | undefined): void {
    if (hold === undefined && this.#byHandler.size === 0) return
    const { id: task, range, life, firstLife } = record
    const { name } = record.definition
    const run = runIdOf(task, life, firstLife, instant)
    const known = this.#byHandler.get(name) ?? { runs: new Map(), reportedAt: Number.NEGATIVE_INFINITY }
    const now = this.#parts.now()
    const isNew = !known.runs.has(run)
    if (hold === undefined) known.runs.delete(run)
    else if (!isNew || known.runs.size < RUNS_MAX) known.runs.set(run, { task, range, hold, seenAt: now })
    if (known.runs.size === 0) this.#byHandler.delete(name)
    else this.#byHandler.set(name, known)
    if (hold === undefined || !isNew || now - known.reportedAt < REPORT_INTERVAL_MS) return
    known.reportedAt = now
    this.#parts.events.record({ type: 'held', task, name, run, text: describeReplayMismatch(hold) })
  }

  /** Returns each handler's number of held runs, and the run that has been held longest. */
  views(): HeldView[] {
    const { now, ownership } = this.#parts
    return [...this.#byHandler].flatMap(([name, { runs }]) => {
      let first: [string, HeldRun] | undefined
      for (const each of runs) {
        const [run, { range, seenAt, hold }] = each
        if (!ownership().owns(range) || now() - seenAt > STALE_AFTER_MS) runs.delete(run)
        else if (first === undefined || hold.since < first[1].hold.since) first = each
      }
      if (first === undefined) return []
      const [run, { task, hold }] = first
      return { name, count: runs.size, task, run, text: describeReplayMismatch(hold), since: hold.since }
    })
  }

  /** Wakes the handler's held runs when its workers change. An outdated worker may take a recheck until it has left. */
  handlerChanged(queue: string): void {
    const name = handlerOf(queue)
    for (const task of this.#awaitingWorker.get(name) ?? []) this.#wakeSoon(task)
    this.#awaitingWorker.delete(name)
    if (!this.#byHandler.has(name)) return
    this.#handlersToWake.add(name)
    this.#scheduleWake()
  }

  /** Wakes a held run that this node has not checked. The handler may have changed since another owner checked it. */
  adopted(record: LiveRecord): void {
    const wasUnowned = this.#unowned.size > 0 && this.#unowned.delete(record.id)
    if (!record.runs.some(isHeld)) return
    const { id, range, life, firstLife, definition } = record
    if (!this.#parts.ownership().ownsTask(record)) {
      // Nothing removes the entry of a finished task, so drop the oldest entry.
      if (this.#unowned.size >= RUNS_MAX) this.#unowned.delete(this.#unowned.keys().next().value as string)
      this.#unowned.set(id, range)
      return
    }
    const tracked = this.#byHandler.get(definition.name)?.runs
    // A run beyond the limit is never tracked, and would otherwise wake at every adoption.
    const isTracked = ({ instant }: LiveRun): boolean =>
      tracked !== undefined &&
      (tracked.size >= RUNS_MAX || tracked.has(runIdOf(id, life, firstLife, instant)))
    if (wasUnowned || !record.runs.filter(isHeld).every(isTracked)) this.#wakeSoon(id)
  }

  /** Wakes the held runs of ranges that this node has taken over, if their records are not in memory. */
  acquired(ranges: readonly number[]): void {
    if (this.#unowned.size === 0) return
    const acquired = new Set(ranges)
    for (const [id, range] of this.#unowned) if (acquired.has(range)) this.#wakeSoon(id)
  }

  #wakeSoon(task: string): void {
    this.#tasksToWake.add(task)
    this.#scheduleWake()
  }

  #scheduleWake(): void {
    if (this.#isStopped) return
    this.#timer ??= this.#parts.clock.setTimer(WAKE_DEBOUNCE_MS, () => {
      this.#timer = undefined
      for (const name of this.#handlersToWake)
        for (const { task } of this.#byHandler.get(name)?.runs.values() ?? []) this.#tasksToWake.add(task)
      const ids = [...this.#tasksToWake]
      this.#handlersToWake.clear()
      this.#tasksToWake.clear()
      // A run that cannot be loaded now still wakes at its next periodic recheck.
      this.#wakeAll(ids).catch(() => undefined)
    })
  }

  async #wakeAll(ids: readonly string[]): Promise<void> {
    const { store } = this.#parts
    for (let from = 0; from < ids.length; from += WAKE_BATCH_SIZE)
      for (const record of await store.loadForEngine(ids.slice(from, from + WAKE_BATCH_SIZE))) {
        if (this.#isStopped) return
        if (record === undefined) continue
        this.#wake(record)
        store.release(record)
      }
  }

  #wake(record: LiveRecord): void {
    const { store, ownership, now, host } = this.#parts
    if (record.gone || record.paused || !ownership().ownsTask(record)) return
    this.#unowned.delete(record.id)
    const { name, queue } = record.definition
    if (!host.dispatcher.hasWorker(queue)) {
      const tasks = this.#awaitingWorker.get(name) ?? new Set()
      if (tasks.size < RUNS_MAX) this.#awaitingWorker.set(name, tasks.add(record.id))
      return
    }
    const held = record.runs.filter(run => isHeld(run) && record.isOpen(run))
    // A recheck in progress may be using the previous handler, so wait for its outcome.
    if (held.some(({ state }) => state === 'running')) this.#wakeSoon(record.id)
    const waiting = held.filter(({ state }) => state === 'waiting')
    if (waiting.length === 0) return
    for (const run of waiting) run.retryAt = now()
    store.updated(record, { times: true, runs: waiting })
    this.#settle(record)
    this.#parts.requestTurnEnd()
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
  }
}

function isHeld(run: LiveRun): boolean {
  return (replayMismatchOf(run) ?? mismatchBeingRechecked(run)) !== undefined
}
