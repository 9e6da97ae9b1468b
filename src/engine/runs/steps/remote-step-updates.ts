/**
 * Delivers workflow messages and child results to a handler that is running here while another node owns its task.
 * Those entries are written at the owner, so this node polls for them.
 *
 * A handler that only waits is suspended and later resumes at the owner. Polling is for handlers that may still be
 * working, and so cannot be suspended yet (api/steps/waits.ts).
 */

import type { Steps } from '../../../model/task/steps/steps.ts'
import { decodeStepUpdate, encodeStepUpdate } from '../../../model/wire/steps.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'
import type { LiveRun } from '../live-run.ts'

interface RemoteStepParts {
  readonly clock: Clock
  /** Returns the runs that this node has dispatched to workers. */
  readonly running: () => readonly LiveRun[]
  readonly owns: (range: number) => boolean
  readonly runId: (run: LiveRun) => string
  /**
   * Fetches the run's incoming entries from its owner, in base64. Resolves to null unless the owner has more than
   * `known`.
   */
  readonly fetchUpdate: (id: string, known: number) => Promise<string | null>
  /** Sends a step update to the run's handler. */
  readonly sendUpdate: (run: LiveRun, bytes: Uint8Array) => void
}

/** The interval between polls of the owners. A higher value delays the waiting handlers. */
const POLL_INTERVAL_MS = 1000
/** Maximum concurrent polls. */
const POLLS_MAX = 100

export class RemoteStepUpdates {
  readonly #parts: RemoteStepParts
  readonly #polling = new Set<LiveRun>()
  /** The number of entries delivered to each run's handler. */
  readonly #deliveredCount = new WeakMap<LiveRun, number>()
  #timer: Timer | undefined
  /** The position in the list of runs at which the next round of polls starts. */
  #next = 0

  constructor(parts: RemoteStepParts) {
    this.#parts = parts
  }

  /** Starts polling. Called when this node has released ranges to other owners. */
  startPolling(): void {
    this.#timer ??= this.#parts.clock.setTimer(POLL_INTERVAL_MS, () => this.#pollAll())
  }

  stop(): void {
    this.#timer?.cancel()
  }

  #pollAll(): void {
    this.#timer = undefined
    const { running, owns } = this.#parts
    // Strict attempts receive their updates from strict/attempt-handover.ts.
    const runs = running().filter(({ record, isFenced }) => !isFenced && !owns(record.range))
    if (runs.length > 0) this.startPolling()
    const from = this.#next % Math.max(1, runs.length)
    for (const run of [...runs.slice(from), ...runs.slice(0, from)]) {
      if (this.#polling.size >= POLLS_MAX) return
      this.#next++
      // A run without steps needs no poll yet, but keeps the timer alive because it may start a step later.
      if (run.steps !== undefined && !this.#polling.has(run)) this.#poll(run, run.steps)
    }
  }

  #poll(run: LiveRun, steps: Steps): void {
    const { fetchUpdate, runId } = this.#parts
    // If this node is still a replica of the task, replication may already have delivered new entries.
    this.#deliver(run, steps)
    this.#polling.add(run)
    fetchUpdate(runId(run), steps.incomingCount)
      .then(
        update => {
          if (update === null || run.place !== 'sent' || run.steps !== steps) return
          for (const entry of decodeStepUpdate(Buffer.from(update, 'base64')).entries) steps.take(entry)
          this.#deliver(run, steps)
        },
        // Ignore errors: the next poll retries if the run is still open.
        () => undefined,
      )
      .finally(() => this.#polling.delete(run))
  }

  #deliver(run: LiveRun, steps: Steps): void {
    const count = steps.incomingCount
    if (count <= (this.#deliveredCount.get(run) ?? 0)) return
    this.#deliveredCount.set(run, count)
    this.#parts.sendUpdate(run, encodeStepUpdate({ committed: 0, entries: [...steps.incomingEntries()] }))
  }
}
