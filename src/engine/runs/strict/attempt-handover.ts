/**
 * Keeps an at-most-once or exactly-once attempt running after its node has lost ownership, as happens in every rolling
 * restart.
 *
 * Such an attempt is called detached. Its node may no longer change the run, so it stores each step and the outcome as
 * a report. The new owner accepts a report if the run still has the attempt's fencing token (staged-input.ts). Reports are
 * replicated records, so an outcome survives even if all nodes stop together.
 *
 * Invariants:
 * - Every event of an attempt is either committed or stored as a report. An event may be both, because accepting it
 *   twice has no effect.
 * - A handler continues after a step only when that step is committed.
 */

import { EarliestTimer } from '../../../lib/time/earliest-timer.ts'
import type { OwnershipPeriod } from '../../../model/task/record.ts'
import { toSortableKeyPart } from '../../../model/task/staged.ts'
import { isRunEnd } from '../../../model/task/states.ts'
import type { Dot } from '../../../model/task/versions.ts'
import type { CallResponses } from '../../../model/wire/calls.ts'
import { decodeSteps } from '../../../model/wire/steps.ts'
import { findStagedItems, writeStagedItem } from '../../store/strict/staged-records.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { StrictParts } from './parts.ts'
import { type AttemptEvent, cloneEvent, encodeReport } from './report.ts'
import type { StagedInput } from './staged-input.ts'

interface DetachedAttempt {
  readonly run: LiveRun
  /**
   * The ID of the latest change written for this attempt: its start or its latest report. The owner's response counts
   * only if the owner has applied this change.
   */
  dot: Dot
  /** The number of the handler's latest step message that is not confirmed yet, or 0. */
  unconfirmed: number
  /** The messages and child results that the handler received last. */
  news: string | null
  /** When the owner is polled next, monotonic ms. */
  pollAt: number
  pollMs: number
  isPolling: boolean
}

/** The owner is polled this soon after a report, ms. The interval then doubles up to the maximum. */
const POLL_MS_MIN = 10
const POLL_MS_MAX = 1000
/** Maximum concurrent polls. */
const POLLS_MAX = 100

export class AttemptHandover {
  readonly #parts: StrictParts
  readonly #stagedInput: StagedInput
  /** The detached attempts by task ID and then by fencing token. */
  readonly #detached = new Map<string, Map<number, DetachedAttempt>>()
  /** The ranges in which this node has written attempt reports that the owner may not have processed yet. */
  readonly #rangesWithReports = new Set<number>()
  readonly #timer: EarliestTimer
  #pollsInFlight = 0
  #reportCount = 0

  constructor(parts: StrictParts, stagedInput: StagedInput) {
    this.#parts = parts
    this.#stagedInput = stagedInput
    this.#timer = new EarliestTimer(parts.clock, () => this.#tick())
  }

  stop(): void {
    this.#timer.stop()
  }

  /**
   * Receives each event of an at-most-once or exactly-once attempt before the lifecycle does. Returns true if the
   * caller must not apply the event, because this node has lost ownership or the run is being cancelled.
   */
  diverts(run: LiveRun, given: AttemptEvent, fence = run.dispatchedFence): boolean {
    if (this.#stagedInput.isAccepting) return false
    const tenure = run.record.tenure as OwnershipPeriod
    const event = cloneEvent(given)
    const { attempt } = run
    const enteredAt = run.steps?.attemptStartedAt ?? 0
    const isCancelled = isRunEnd(run.state)
    // Pass a step that finished after the cancellation to the cleanup task now. The cleanup starts as soon as the
    // attempt ends, so the step cannot wait for the cancellation to commit.
    if (isCancelled && tenure.isOpen && event.kind === 'steps')
      this.#parts.lifecycle.steps.afterCancel(run, event.bytes)
    tenure.after(fate => {
      if (fate !== 'committed') this.#report(run, { event, fence, attempt, enteredAt })
      else if (isCancelled) this.#afterCancel(run, event)
    })
    return isCancelled || !tenure.isOpen
  }

  #afterCancel(run: LiveRun, event: AttemptEvent): void {
    const { lifecycle } = this.#parts
    if (event.kind === 'outcome' || event.kind === 'lost')
      lifecycle.attempts.lateEnd(
        run,
        lifecycle.runId(run),
        run.attempt,
        event.kind === 'outcome' ? event.outcome : undefined,
      )
  }

  /** Starts tracking the attempts that are still running here after this node lost ownership of their ranges. */
  detach(): void {
    for (const run of this.#parts.running())
      if (run.record.tenure?.isOpen === false) this.#trackDetachedAttempt(run)
  }

  #trackDetachedAttempt(run: LiveRun): DetachedAttempt {
    const { id, range } = run.record
    const ofTask = this.#detached.get(id) ?? new Map<number, DetachedAttempt>()
    this.#detached.set(id, ofTask)
    const known = ofTask.get(run.dispatchedFence)
    if (known?.run === run) return known
    const { actor, n } = this.#parts.store.stored(range, id)?.findRun(run.instant) ?? NO_CHANGE_ID
    const entry = {
      run,
      dot: { actor, n },
      unconfirmed: 0,
      news: null,
      pollAt: 0,
      pollMs: 0,
      isPolling: false,
    }
    ofTask.set(run.dispatchedFence, entry)
    this.#pollIn(entry, POLL_MS_MAX)
    return entry
  }

  /** True if the run's attempt is detached at this node, or has a report that is not accepted yet. Such an attempt is not lost. */
  isAlive({ record, fence }: LiveRun): boolean {
    return (
      this.#detached.get(record.id)?.has(fence) === true || this.#stagedInput.hasReport(record.range, fence)
    )
  }

  /**
   * Called when a stored record changes. Aborts the task's attempts on this node if their run has ended or was
   * restarted.
   */
  changed(record: LiveRecord): void {
    // Ignore outbox entries. They share the task's ID but have no runs, so its attempts would wrongly be aborted.
    if (this.#detached.size === 0 || record.outbox) return
    for (const [fence, entry] of this.#detached.get(record.id) ?? []) {
      const run = record.findRun(entry.run.instant)
      if (!record.gone && run?.state === 'running' && run.fence === fence) this.#pollIn(entry, 0)
      else this.#abort(entry, run?.state === 'cancelled')
    }
  }

  #abort({ run }: DetachedAttempt, isCancelled: boolean): void {
    const { dispatcher, steps } = this.#parts.lifecycle
    if (isCancelled) steps.late.cancelledElsewhere(run)
    if (run.place === 'sent') dispatcher.abort(run, isCancelled ? 'cancelled' : 'elsewhere')
  }

  #report(
    run: LiveRun,
    about: { event: AttemptEvent; fence: number; attempt: number; enteredAt: number },
  ): void {
    const { store, lifecycle, clock, ownership } = this.#parts
    const { id, range, definition } = run.record
    const { event, fence } = about
    const message = event.kind === 'steps' ? decodeSteps(event.bytes) : undefined
    // The owner discards the steps if the attempt has been superseded, but a rollback must still undo them.
    if (message !== undefined) lifecycle.steps.late.completedAfterAbort(run, message)
    if (!ownership().isReplicaOf(range)) return
    const by = run.by && { node: run.by.node || (store.node ?? ''), worker: run.by.worker }
    const notes = event.kind === 'steps' ? undefined : run.notes
    const bytes = encodeReport({
      ...about,
      task: id,
      handler: definition.name,
      run: lifecycle.runId(run),
      by,
      notes,
      cleanUp: undefined,
    })
    const writer = store.actors.nameOf(store.identity.actor.index)
    const key = `${toSortableKeyPart(fence)}-${writer}-${toSortableKeyPart(++this.#reportCount)}`
    let last!: LiveRecord
    this.#parts.commitLog().atomically(store.changeTargetIn(range, false), () => {
      last = writeStagedItem(store, range, { kind: 'report', key, bytes }, clock.now()).at(-1) as LiveRecord
    })
    store.journal.syncNext()
    this.#rangesWithReports.add(range)
    this.#timer.fireBy(clock.monotonic() + POLL_MS_MAX)
    this.#stagedInput.scheduleProcessing(range)
    if (message === undefined || run.place !== 'sent' || run.dispatchedFence !== fence) return
    const entry = this.#trackDetachedAttempt(run)
    entry.dot = { actor: last.dotActor, n: last.dotN }
    entry.unconfirmed = Math.max(entry.unconfirmed, message.number)
    this.#pollIn(entry, POLL_MS_MIN)
  }

  #pollIn(entry: DetachedAttempt, ms: number): void {
    entry.pollMs = ms
    entry.pollAt = this.#parts.clock.monotonic() + ms
    this.#timer.fireBy(entry.pollAt)
  }

  #tick(): void {
    const { clock, store } = this.#parts
    const now = clock.monotonic()
    // Recheck unprocessed reports, because this node may have become the owner again.
    for (const range of this.#rangesWithReports)
      if (findStagedItems(store, range, 'report').length === 0) this.#rangesWithReports.delete(range)
      else this.#stagedInput.scheduleProcessing(range)
    const due: DetachedAttempt[] = []
    for (const [id, ofTask] of this.#detached) {
      for (const [fence, entry] of ofTask) {
        if (entry.run.place !== 'sent') ofTask.delete(fence)
        else if (entry.pollAt > now) this.#timer.fireBy(entry.pollAt)
        else if (!entry.isPolling) due.push(entry)
      }
      if (ofTask.size === 0) this.#detached.delete(id)
    }
    due.sort((a, b) => a.pollAt - b.pollAt)
    for (const entry of due.splice(0, POLLS_MAX - this.#pollsInFlight)) this.#poll(entry)
    if (due.length > 0) this.#timer.fireBy(now + POLL_MS_MAX / 10)
    else if (this.#detached.size + this.#rangesWithReports.size > 0) this.#timer.fireBy(now + POLL_MS_MAX)
  }

  /**
   * Asks the owner whether the attempt is still valid and its reports were accepted. Local state is not enough, because
   * this node may no longer replicate the range.
   */
  #poll(entry: DetachedAttempt): void {
    const { run, dot } = entry
    entry.isPolling = true
    this.#pollsInFlight++
    // After an error the next poll asks again.
    const query = this.#queryOwner(entry).catch(() => undefined)
    this.#parts.store.mesh.afterRead(query, response => {
      entry.isPolling = false
      this.#pollsInFlight--
      if (entry.dot !== dot) return this.#pollIn(entry, POLL_MS_MIN)
      if (response?.state === 'over' || response?.state === 'cancelled')
        this.#abort(entry, response.state === 'cancelled')
      else if (response?.state === 'running' && run.place === 'sent')
        this.#acknowledgeSteps(entry, response.news)
      const backoffMs = Math.min(POLL_MS_MAX, Math.max(POLL_MS_MIN, 2 * entry.pollMs))
      this.#pollIn(entry, entry.unconfirmed > 0 ? backoffMs : POLL_MS_MAX)
    })
  }

  async #queryOwner({ run, dot }: DetachedAttempt): Promise<CallResponses['attempt']> {
    const { store, lifecycle, ask } = this.#parts
    const actor = dot.n === 0 ? '' : store.actors.nameOf(dot.actor)
    const request = {
      method: 'attempt',
      id: lifecycle.runId(run),
      fence: run.dispatchedFence,
      actor,
      n: dot.n,
    } as const
    return ask<'attempt'>(request)
  }

  #acknowledgeSteps(entry: DetachedAttempt, news: string | null): void {
    const { lifecycle } = this.#parts
    if (entry.unconfirmed > 0) lifecycle.steps.acknowledge(entry.run, entry.unconfirmed)
    entry.unconfirmed = 0
    if (news !== null && news !== entry.news)
      lifecycle.dispatcher.sendStepUpdate(entry.run, Buffer.from(news, 'base64'))
    entry.news = news
  }
}

const NO_CHANGE_ID: Dot = { actor: -1, n: 0 }
