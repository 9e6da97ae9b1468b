/**
 * The record of what happens in a node: each event is recorded once, where it happens, and told to all readers at once. Runs
 * start and end 100,000 times a second, so they are counted, and an event is made of one only if a reader wants it.
 */

import { Buckets, Histogram } from '../../lib/histogram.ts'
import type { RunEnd } from '../../model/task/states.ts'
import type { RecordedEvent } from './event-types.ts'
import type { EventPublisher } from './publisher.ts'

export interface EventReader {
  read(event: RecordedEvent): void
  /** `run` and `retry` are to be recorded now. Asked at the end of each run. */
  readonly wantsRuns?: boolean
}

/** A task that did not run as it should. */
export interface TroubledTask {
  readonly id: string
  readonly handler: string
  readonly recurring: boolean
  /** What people call it. */
  readonly label?: () => string
}

/** Told of single runs, so it is there only while somebody wants to be alerted. */
export interface FailureReader {
  /** A run failed for good, or it is not known how it ended. `at`: when, if that was not now. */
  failed(task: TroubledTask, attempts: number, error: string, at?: number): void
  /** The task is due, another node owns it, and no attempt is known. Told again every few seconds. */
  overdue(task: TroubledTask, dueAt: number): void
  /** A task with `when` can't run, as the one that it waits for has failed for good. */
  heldUp(task: string, handler: string, by: string, error: string): void
}

export class Events {
  readonly #readers: EventReader[] = []
  /** Those that may want runs: each end asks them. */
  readonly #runReaders: EventReader[] = []
  troubles: FailureReader | undefined
  /** Since the start. */
  readonly counters = { created: 0, completed: 0, failed: 0, retried: 0, missed: 0, missedMs: 0 }
  /** Start of the handler minus scheduled instant, ms. Handlers with a rate are left out: their runs wait as they should. */
  readonly lateness = new Histogram()
  readonly totals = new RunTotals()
  /** There while somebody in the mesh watches runs. It is asked before an event is made for it. */
  watcher: EventPublisher | undefined

  subscribe(reader: EventReader): void {
    this.#readers.push(reader)
    if ('wantsRuns' in reader) this.#runReaders.push(reader)
  }

  record(event: RecordedEvent): void {
    for (const reader of this.#readers) reader.read(event)
  }

  get wantsRuns(): boolean {
    for (const reader of this.#runReaders) if (reader.wantsRuns === true) return true
    return false
  }
}

// --- Totals of runs by handler, since the start of the engine. Runs end 100,000 times a second, so each costs a look-up and a few
// additions, and no object. Names are given by users, and may be made by a program: handlers beyond `HANDLERS_MAX` are counted
// together, so that what reads the totals gets a bounded number of series.

/** Handlers with totals of their own: the first that have runs. */
export const HANDLERS_MAX = 100
/** The name that all further handlers are counted under. */
export const OTHER = 'other'

/** The name that a handler is counted under, where those in `known` have a count of their own. */
export function labelOf(name: string, known: { has(name: string): boolean; readonly size: number }): string {
  return known.has(name) || known.size < HANDLERS_MAX ? name : OTHER
}

/** The bounds of the lag, ms. The promises of precision are among them: 100 ms, 1 s, 10 s. */
const LAG_BOUNDS_MS = [
  1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 60_000, 600_000, 3_600_000,
]

export class HandlerTotals {
  readonly name: string
  /** Runs by their end. */
  readonly ends: Record<RunEnd, number> = {
    completed: 0,
    failed: 0,
    cancelled: 0,
    missed: 0,
    skipped: 0,
    unknown: 0,
  }
  /** When a task that runs once succeeded last; 0: none has. */
  succeededAt = 0
  /** Attempts that failed and are tried again. */
  retried = 0
  /** Instants that passed without a run. */
  missed = 0
  /** Time in handlers, ms. */
  busyMs = 0
  /** Start of the handler minus scheduled instant, ms, of first attempts. */
  readonly lag = new Buckets(LAG_BOUNDS_MS)

  constructor(name: string) {
    this.name = name
  }
}

export class RunTotals {
  readonly #byName = new Map<string, HandlerTotals>()
  /** Consecutive runs mostly have the same handler. */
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

  /** In the order in which they had their first runs. */
  [Symbol.iterator](): Iterator<HandlerTotals> {
    return this.#byName.values()
  }

  #add(name: string): HandlerTotals {
    const totals = new HandlerTotals(name)
    this.#byName.set(name, totals)
    return totals
  }
}
