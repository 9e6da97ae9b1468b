/**
 * Enforces `keep.deadLetters`, which is the only way in which a dead task is discarded before it expires. Each node
 * finds the oldest dead tasks beyond the limit in its own store, discards those that it owns, and reports their number.
 */

import { NEVER } from '../../model/task/record.ts'
import { type DeadLetter, deadLetterOf } from '../store/dead-letters/entry.ts'
import type { EngineContext } from './context.ts'
import type { LiveRecord } from './live-run.ts'

/** The minimum pause between two passes. It also limits the rate of log lines. */
const PAUSE_MS_MIN = 10_000
/** A pass reads every entry of the index, so a larger index is read less often. */
const PAUSE_MS_PER_ENTRY = 0.1
/** The most tasks that one pass discards, which bounds its memory. */
const DISCARDS_PER_PASS_MAX = 25_000
const RECORDS_PER_READ = 50

interface DeadLetterLimitParts extends EngineContext {
  readonly isRunning: () => boolean
  readonly drop: (record: LiveRecord) => void
}

export class DeadLetterLimit {
  readonly #parts: DeadLetterLimitParts
  readonly #limit: number
  /** In monotonic ms. */
  #nextPassAt = 0

  constructor(parts: DeadLetterLimitParts) {
    this.#parts = parts
    this.#limit = parts.store.options.history.deadMax
  }

  /** Starts a pass if one is due. Call this at least every second. */
  enforce(): void {
    const { store, clock, failed, isRunning } = this.#parts
    if (!Number.isFinite(this.#limit) || clock.monotonic() < this.#nextPassAt) return
    const { count } = store.deadLetters
    this.#nextPassAt = count > this.#limit ? NEVER : clock.monotonic() + PAUSE_MS_MIN
    if (count <= this.#limit) return
    this.#discardExcess().then(
      hasMore => {
        const pauseMs = hasMore ? 0 : Math.max(PAUSE_MS_MIN, count * PAUSE_MS_PER_ENTRY)
        this.#nextPassAt = clock.monotonic() + pauseMs
      },
      (error: unknown) => isRunning() && failed(error),
    )
  }

  /** Returns true if another pass should follow immediately. */
  async #discardExcess(): Promise<boolean> {
    const { store, ownership, events, requestTurnEnd, isRunning, drop } = this.#parts
    const excess = await this.#findExcess()
    const owned = excess.filter(({ id }) => ownership().rejection(store.rangeOf(id)) === undefined)
    let count = 0
    while (owned.length > 0) {
      const letters = owned.splice(0, RECORDS_PER_READ)
      const records = await store.loadForEngine(letters.map(({ id }) => id))
      if (!isRunning()) break
      for (const [i, record] of records.entries()) {
        if (record === undefined || !ownership().ownsTask(record)) continue
        // The task may have been retried during the scan.
        if (deadLetterOf(record)?.failedAt !== letters[i]?.failedAt) continue
        drop(record)
        count++
      }
      requestTurnEnd()
    }
    if (count === 0) return false
    events.record({ type: 'dead-letters-discarded', count, limit: this.#limit })
    events.failureReader?.deadLettersDiscarded(count, this.#limit)
    return excess.length === DISCARDS_PER_PASS_MAX
  }

  async #findExcess(): Promise<DeadLetter[]> {
    let candidates: DeadLetter[] = []
    let count = 0
    for await (const page of this.#parts.store.deadLetters.pages()) {
      for (const letter of page) {
        if (letter.failedAt === NEVER) continue
        candidates.push(letter)
        count++
      }
      if (candidates.length >= 2 * DISCARDS_PER_PASS_MAX)
        candidates = oldest(candidates, DISCARDS_PER_PASS_MAX)
    }
    return oldest(candidates, Math.min(DISCARDS_PER_PASS_MAX, Math.max(0, count - this.#limit)))
  }
}

/** The sort is stable, so all replicas order simultaneous failures alike. */
function oldest(letters: DeadLetter[], count: number): DeadLetter[] {
  return letters.sort((a, b) => a.failedAt - b.failedAt).slice(0, count)
}
