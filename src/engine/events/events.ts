/**
 * The node's internal event bus and counters. Each event is recorded once and passed synchronously to all readers. Runs
 * can finish 100,000 times a second, so they are only counted unless a reader wants their events.
 */

import { Buckets, Histogram } from '../../lib/histogram.ts'
import type { RunEnd } from '../../model/task/states.ts'
import { DeadlineTasks } from './deadline-tasks.ts'
import type { RecordedEvent } from './event-types.ts'
import type { EventPublisher } from './publisher.ts'
import { QueueRates } from './queue-rates.ts'

export interface EventReader {
  /** In an event about a run, `worker` names the process that executed the run. */
  read(event: RecordedEvent, worker?: string): void
  /** Whether the reader currently wants `run` and `retry` events. This is checked at the end of each run. */
  readonly wantsRuns?: boolean
}

/** A task that failed or is overdue. */
export interface ProblemTask {
  readonly id: string
  readonly handler: string
  readonly recurring: boolean
  /** Returns the task's display name. */
  readonly label?: () => string
}

/** Receives problems with individual runs. A reader is attached only while an alert is configured. */
export interface FailureReader {
  /** Called when a run fails permanently or its outcome is unknown. `at` defaults to now. */
  failed(task: ProblemTask, attempts: number, error: string, at?: number): void
  /** Called every few seconds while a task that another node owns is due and has no known attempt. */
  overdue(task: ProblemTask, dueAt: number): void
  /** Called when a task with `when` cannot run because its dependency failed permanently. */
  blockedByDependency(task: string, handler: string, by: string, error: string): void
  /** Called when `keep.deadLetters` has discarded dead tasks. */
  deadLettersDiscarded(count: number, limit: number): void
}

export class Events {
  readonly #readers: EventReader[] = []
  /** The readers that define `wantsRuns`. */
  readonly #runReaders: EventReader[] = []
  failureReader: FailureReader | undefined
  /** Totals since the engine started. */
  readonly counters = { created: 0, completed: 0, failed: 0, retried: 0, missed: 0, missedMs: 0 }
  /**
   * The delay from the scheduled time to the handler's start, in ms. Rate-limited handlers are excluded, because their
   * delay is intended.
   */
  readonly lateness = new Histogram()
  readonly totals = new RunTotals()
  readonly queueRates = new QueueRates()
  readonly deadlines = new DeadlineTasks()
  /** Set while any client in the mesh watches runs. Check `watcher.wants` before building an event. */
  watcher: EventPublisher | undefined

  subscribe(reader: EventReader): void {
    this.#readers.push(reader)
    if ('wantsRuns' in reader) this.#runReaders.push(reader)
  }

  record(event: RecordedEvent, worker?: string): void {
    for (const reader of this.#readers) reader.read(event, worker)
  }

  get wantsRuns(): boolean {
    for (const reader of this.#runReaders) if (reader.wantsRuns === true) return true
    return false
  }
}

// --- Run totals per handler since the engine started. Counting a run allocates nothing, because it is on the hot path.
// Handler names may be generated, so handlers beyond `HANDLERS_MAX` share one entry to bound the number of metric
// series.

/** The maximum number of handlers that get their own metrics. Further handlers are counted together. */
export const HANDLERS_MAX = 100
/** The name that all further handlers are counted under. */
export const OTHER_HANDLERS_LABEL = 'other'

/** Returns a handler's metric label. `known` holds the handlers that already have their own. */
export function labelOf(name: string, known: { has(name: string): boolean; readonly size: number }): string {
  return known.has(name) || known.size < HANDLERS_MAX ? name : OTHER_HANDLERS_LABEL
}

/** Histogram buckets for the start delay. They include the precision guarantees of 100 ms, 1 s and 10 s. */
const LAG_BOUNDS_MS = [
  1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 60_000, 600_000, 3_600_000,
]

export const RECENT_DURATIONS_MAX = 256

export class HandlerTotals {
  readonly name: string
  /** The number of runs with each outcome. */
  readonly ends: Record<RunEnd, number> = {
    completed: 0,
    failed: 0,
    cancelled: 0,
    missed: 0,
    skipped: 0,
    unknown: 0,
  }
  /** When a one-off task last succeeded, or 0 if none has. */
  succeededAt = 0
  /** The number of failed attempts that were retried. */
  retried = 0
  /** The number of missed occurrences. */
  missed = 0
  /** The total time spent in the handler. */
  busyMs = 0
  /** The durations of the latest attempts, as a ring buffer. */
  readonly recentMs: number[] = []
  #nextRecent = 0
  /** Like `recentMs`, but without failed attempts. */
  readonly recentSuccessMs: number[] = []
  #nextSuccess = 0
  /** The delay from the scheduled time to the start of the first attempt, in ms. */
  readonly lag = new Buckets(LAG_BOUNDS_MS)

  constructor(name: string) {
    this.name = name
  }

  recordDuration(ms: number, isSuccess: boolean): void {
    this.busyMs += ms
    this.recentMs[this.#nextRecent] = ms
    this.#nextRecent = (this.#nextRecent + 1) % RECENT_DURATIONS_MAX
    if (!isSuccess) return
    this.recentSuccessMs[this.#nextSuccess] = ms
    this.#nextSuccess = (this.#nextSuccess + 1) % RECENT_DURATIONS_MAX
  }
}

export class RunTotals {
  readonly #byName = new Map<string, HandlerTotals>()
  /** Caches the last lookup, because consecutive runs usually have the same handler. */
  #last = new HandlerTotals('')

  of(name: string): HandlerTotals {
    if (this.#last.name === name) return this.#last
    const known = this.#byName.get(name)
    if (known !== undefined) {
      this.#last = known
      return known
    }
    const label = labelOf(name, this.#byName)
    return this.#byName.get(label) ?? this.#add(label)
  }

  /** Returns undefined if the handler has no totals of its own. */
  find(name: string): HandlerTotals | undefined {
    return this.#byName.get(name)
  }

  /** Iterates over the handlers in the order of their first runs. */
  [Symbol.iterator](): Iterator<HandlerTotals> {
    return this.#byName.values()
  }

  #add(name: string): HandlerTotals {
    const totals = new HandlerTotals(name)
    this.#byName.set(name, totals)
    return totals
  }
}
