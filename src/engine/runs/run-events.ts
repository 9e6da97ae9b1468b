/**
 * What runs do, told to those who watch them, and counted for the status and the metrics. Ends are told by engine/requests/results.ts, once
 * they are committed; what is kept of steps is told then, too.
 */

import { dueAfter, type FreezeView } from '../../model/task/freeze.ts'
import type { RunEnd } from '../../model/task/states.ts'
import { isShown, type ShownStep, type StepEntry } from '../../model/task/steps/entries.ts'
import { NOTE, noteOf } from '../../model/task/steps/notes.ts'
import type { OutcomeMessage } from '../../model/wire/worker-protocol.ts'
import type { Events } from '../events/events.ts'
import { LateEvents, type LateEventsParts } from './commit-log.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'
import type { Missed } from './occurrences.ts'
import { runView } from './views.ts'

/** Outcomes of handlers that have ended. */
const ENDS: readonly OutcomeMessage['kind'][] = ['completed', 'failed', 'fatal']

export class RunEvents {
  readonly #events: Events
  readonly #freeze: () => FreezeView | undefined
  /** Runs that a rate lets begin one after the other: how late they begin says nothing of the node. */
  readonly #paced = new WeakSet<LiveRun>()

  /** `freeze`: the latest one, whose time counts as no lateness, and as no outage. */
  constructor(events: Events, freeze: () => FreezeView | undefined) {
    this.#events = events
    this.#freeze = freeze
  }

  /** Instants of the task have passed without a run. */
  missed(record: LiveRecord, { count, from, to, why }: Missed, now: number): void {
    const { counters, totals } = this.#events
    const { name } = record.definition
    counters.missed += count
    counters.missedMs = Math.max(counters.missedMs, now - dueAfter(this.#freeze(), from, now))
    totals.of(name).missed += count
    this.#events.record({ type: 'missed', task: record.id, name, count, from, to, why })
  }

  paced(run: LiveRun): void {
    this.#paced.add(run)
  }

  /** An attempt begins, or goes on after a wait. */
  started(run: LiveRun): void {
    const { watcher } = this.#events
    if (watcher?.wants(run.record.definition.name) !== true) return
    if ((run.steps?.enteredAt ?? 0) === 0) watcher.started(run.record, run)
    // A held run is only looked at.
    else if (noteOf(run.steps, NOTE.hold) === undefined) watcher.wentOn(run.record, run)
  }

  /** A handler has worked on the run. `goesOn`: it had begun before, and waited. */
  handled(run: LiveRun, { startedAt, endedAt }: OutcomeMessage, goesOn: boolean): void {
    const { lateness, totals } = this.#events
    const { name, policy, madeAt } = run.record.definition
    const handler = totals.of(name)
    handler.busyMs += Math.max(0, endedAt - startedAt)
    if (run.attempt !== 1 || run.manual || goesOn || policy.backfill !== undefined) return
    const instant = dueAfter(this.#freeze(), run.instant, startedAt)
    handler.lag.record(Math.max(0, startedAt - instant))
    // A task may be made for an instant that is past: nobody was late for that.
    const dueAt = Math.max(instant, madeAt)
    if (!this.#paced.has(run)) lateness.record(Math.max(0, startedAt - dueAt))
  }

  /** An attempt has failed, and another one follows. */
  retried(run: LiveRun, runId: () => string, nextAt: number): void {
    const { record } = run
    const { name } = record.definition
    const { counters, totals, watcher, wantsRuns } = this.#events
    counters.retried++
    totals.of(name).retried++
    if (watcher?.wants(name) === true) watcher.retried(record, run)
    if (wantsRuns) this.#events.record({ type: 'retry', run: runView(record, run, runId()), nextAt })
  }

  /** A run ends so. */
  count(state: RunEnd): void {
    const { counters } = this.#events
    if (state === 'completed') counters.completed++
    else if (state === 'failed' || state === 'unknown') counters.failed++
    else if (state === 'missed') counters.missed++
  }

  /** The end of the run was journaled. */
  ended(run: LiveRun): void {
    const { name, recurring } = run.record.definition
    const handler = this.#events.totals.of(name)
    handler.ends[run.state as RunEnd]++
    if (run.state === 'completed' && !recurring) handler.succeededAt = run.endedAt
  }

  /** The handler of an attempt that no longer counts has ended. */
  endedLate({ record }: LiveRun, run: string, attempt: number, outcome: OutcomeMessage | undefined): void {
    if (outcome === undefined || !ENDS.includes(outcome.kind)) return
    const ended = outcome.kind === 'completed' ? 'completed' : 'failed'
    const { name } = record.definition
    this.#events.record({ type: 'late-end', task: record.id, name, run, attempt, ended })
  }
}

/** What a run does in steps. */
export class StepEvents {
  readonly #parts: LateEventsParts
  readonly #late: LateEvents

  constructor(parts: LateEventsParts) {
    this.#parts = parts
    this.#late = new LateEvents(parts)
  }

  /** These steps of the run have ended, and were written. */
  ended(run: LiveRun, entries: readonly StepEntry[]): void {
    if (this.#parts.events.watcher === undefined) return
    for (const entry of entries) if (isShown(entry) && entry.state !== 'open') this.#onceCommitted(run, entry)
  }

  /** A step was tried in vain, and nothing was written of that. */
  tried(run: LiveRun, entries: readonly StepEntry[]): void {
    const { watcher } = this.#parts.events
    for (const entry of entries)
      if (isShown(entry) && watcher?.wants(run.record.definition.name) === true)
        watcher.step(run.record, run, entry)()
  }

  /** The run has begun to wait, and that was written. */
  waits(run: LiveRun): void {
    this.#onceCommitted(run, undefined)
  }

  #onceCommitted(run: LiveRun, step: ShownStep | undefined): void {
    const { events, commitLog } = this.#parts
    const { watcher } = events
    if (watcher?.wants(run.record.definition.name) !== true) return
    const { record } = run
    const tell = step === undefined ? watcher.waits(record, run) : watcher.step(record, run, step)
    const log = commitLog()
    const position = log.position(record)
    const told = (): void => {
      // One that has gone on at once has not waited for anybody who looks on.
      if (step !== undefined || run.state === 'waiting') tell()
    }
    log.committed(position, error => {
      if (error === undefined) told()
      else this.#late.wait(record.definition.name, position, error, told)
    })
  }
}
