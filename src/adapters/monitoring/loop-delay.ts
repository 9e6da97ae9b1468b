/**
 * How long the event loop of a thread was blocked, for another thread to read while it still is. The thread beats at a fixed
 * interval, and what a beat is late by is the delay. The longest is kept for two windows of time, so that several readers who come
 * now and then get the same.
 */

const BEAT_MS = 100
const WINDOW_MS = 30_000

/** The places in the shared memory; instants are those of `now()`. */
const BEAT_AT = 0
const WINDOW_AT = 1
const LONGEST_MS = 2
const LONGEST_BEFORE_MS = 3
const PLACES = 4

export class LoopDelay {
  readonly shared: SharedArrayBuffer
  readonly #places: Float64Array
  #timer: NodeJS.Timeout | undefined

  /** `shared`: that of a thread which beats; without it, this one is to. */
  constructor(shared = new SharedArrayBuffer(PLACES * Float64Array.BYTES_PER_ELEMENT)) {
    this.shared = shared
    this.#places = new Float64Array(shared)
  }

  /** The timer does not keep the process alive. */
  start(): this {
    this.#places.set([now(), now()])
    this.#timer = setInterval(() => this.#beat(), BEAT_MS).unref()
    return this
  }

  stop(): void {
    clearInterval(this.#timer)
  }

  /** The longest delay of the last half to whole minute, with one that goes on, ms. */
  get longestMs(): number {
    const [beatAt = 0, , longestMs = 0, longestBeforeMs = 0] = this.#places
    return Math.max(longestMs, longestBeforeMs, now() - beatAt - BEAT_MS)
  }

  #beat(): void {
    const at = now()
    const places = this.#places
    const delayMs = at - (places[BEAT_AT] as number) - BEAT_MS
    if (at - (places[WINDOW_AT] as number) >= WINDOW_MS) {
      places[LONGEST_BEFORE_MS] = places[LONGEST_MS] as number
      places[LONGEST_MS] = 0
      places[WINDOW_AT] = at
    }
    places[LONGEST_MS] = Math.max(places[LONGEST_MS] as number, delayMs)
    places[BEAT_AT] = at
  }
}

/** The same in all threads, which `performance.now()` is not. */
function now(): number {
  return performance.timeOrigin + performance.now()
}
