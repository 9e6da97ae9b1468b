/**
 * Measures a thread's event loop delay in shared memory, so that another thread can read it even while the loop is
 * blocked. The delay is the lateness of a periodic timer. The maximum is retained for two time windows and is not reset
 * by reading, so independent scrapers see the same value.
 */

import { performance } from 'node:perf_hooks'
import type { Timer } from '../../ports/clock.ts'
import { monotonicNow, setRepeatingTimer } from '../system/native-time.ts'

const SAMPLE_INTERVAL_MS = 100
const WINDOW_MS = 30_000

/** Indexes into the shared array. Timestamps come from `now()`. */
const LAST_SAMPLE_TIME_INDEX = 0
const WINDOW_START_INDEX = 1
const MAX_DELAY_INDEX = 2
const PREVIOUS_MAX_DELAY_INDEX = 3
const FIELD_COUNT = 4

export class LoopDelay {
  readonly shared: SharedArrayBuffer
  readonly #fields: Float64Array
  #timer: Timer | undefined

  /** Pass another thread's `shared` buffer to read its delay. Omit the argument to measure this thread. */
  constructor(shared = new SharedArrayBuffer(FIELD_COUNT * Float64Array.BYTES_PER_ELEMENT)) {
    this.shared = shared
    this.#fields = new Float64Array(shared)
  }

  /** Starts measuring this thread's event loop delay. The timer does not keep the process alive. */
  start(): this {
    this.#fields.set([now(), now()])
    this.#timer = setRepeatingTimer(SAMPLE_INTERVAL_MS, () => this.#sampleDelay())
    return this
  }

  stop(): void {
    this.#timer?.cancel()
  }

  /** The longest delay in the last 30 to 60 seconds, including a delay that is still in progress. */
  get longestMs(): number {
    const [beatAt = 0, , longestMs = 0, longestBeforeMs = 0] = this.#fields
    return Math.max(longestMs, longestBeforeMs, now() - beatAt - SAMPLE_INTERVAL_MS)
  }

  #sampleDelay(): void {
    const at = now()
    const fields = this.#fields
    const delayMs = at - (fields[LAST_SAMPLE_TIME_INDEX] as number) - SAMPLE_INTERVAL_MS
    if (at - (fields[WINDOW_START_INDEX] as number) >= WINDOW_MS) {
      fields[PREVIOUS_MAX_DELAY_INDEX] = fields[MAX_DELAY_INDEX] as number
      fields[MAX_DELAY_INDEX] = 0
      fields[WINDOW_START_INDEX] = at
    }
    fields[MAX_DELAY_INDEX] = Math.max(fields[MAX_DELAY_INDEX] as number, delayMs)
    fields[LAST_SAMPLE_TIME_INDEX] = at
  }
}

/** Returns a timestamp that is comparable across threads, unlike `performance.now()`. */
function now(): number {
  return performance.timeOrigin + monotonicNow()
}
