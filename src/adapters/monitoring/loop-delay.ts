/**
 * Measures a thread's event loop delay in shared memory, so that another thread can read it even while the loop is
 * blocked. The delay is the lateness of a periodic timer. The maximum is retained for two time windows and is not reset
 * by reading, so independent scrapers see the same value.
 */

const BEAT_MS = 100
const WINDOW_MS = 30_000

/** Indexes into the shared array. Timestamps come from `now()`. */
const BEAT_AT = 0
const WINDOW_AT = 1
const LONGEST_MS = 2
const LONGEST_BEFORE_MS = 3
const FIELD_COUNT = 4

export class LoopDelay {
  readonly shared: SharedArrayBuffer
  readonly #fields: Float64Array
  #timer: NodeJS.Timeout | undefined

  /** Pass another thread's `shared` buffer to read its delay. Omit the argument to measure this thread. */
  constructor(shared = new SharedArrayBuffer(FIELD_COUNT * Float64Array.BYTES_PER_ELEMENT)) {
    this.shared = shared
    this.#fields = new Float64Array(shared)
  }

  /** Starts measuring this thread's event loop delay. The timer does not keep the process alive. */
  start(): this {
    this.#fields.set([now(), now()])
    this.#timer = setInterval(() => this.#beat(), BEAT_MS).unref()
    return this
  }

  stop(): void {
    clearInterval(this.#timer)
  }

  /** The longest delay in the last 30 to 60 seconds, including a delay that is still in progress. */
  get longestMs(): number {
    const [beatAt = 0, , longestMs = 0, longestBeforeMs = 0] = this.#fields
    return Math.max(longestMs, longestBeforeMs, now() - beatAt - BEAT_MS)
  }

  #beat(): void {
    const at = now()
    const fields = this.#fields
    const delayMs = at - (fields[BEAT_AT] as number) - BEAT_MS
    if (at - (fields[WINDOW_AT] as number) >= WINDOW_MS) {
      fields[LONGEST_BEFORE_MS] = fields[LONGEST_MS] as number
      fields[LONGEST_MS] = 0
      fields[WINDOW_AT] = at
    }
    fields[LONGEST_MS] = Math.max(fields[LONGEST_MS] as number, delayMs)
    fields[BEAT_AT] = at
  }
}

/** Returns a timestamp that is comparable across threads, unlike `performance.now()`. */
function now(): number {
  return performance.timeOrigin + performance.now()
}
