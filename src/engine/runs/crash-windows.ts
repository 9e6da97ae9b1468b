/**
 * Predicts when the restarted attempts of this owner may crash their process again. A slow poison run is no longer a
 * suspect by then, so without the prediction an isolated run would be blamed for the crash.
 */

import { crashMarkOf, crashWindowOf } from './crash-marks.ts'
import type { LiveRun } from './live-run.ts'

/** A single loss is no pattern. */
const LOSSES_MIN = 2

export class CrashWindows {
  readonly #monotonic: () => number
  /** In monotonic ms. */
  readonly #windows = new Map<LiveRun, { readonly from: number; readonly to: number }>()

  constructor(monotonic: () => number) {
    this.#monotonic = monotonic
  }

  /** The time until the next window opens. It is 0 during a window, and infinite if no window is left. */
  get msUntilNext(): number {
    const now = this.#monotonic()
    let ms = Number.POSITIVE_INFINITY
    for (const [run, { from, to }] of this.#windows)
      if (to <= now) this.#windows.delete(run)
      else ms = Math.min(ms, Math.max(0, from - now))
    return ms
  }

  /** Called when an attempt starts. */
  add(run: LiveRun): void {
    const { losses, longestMs } = crashMarkOf(run)
    if (losses < LOSSES_MIN || longestMs === undefined) return
    const { fromMs, toMs } = crashWindowOf(longestMs)
    const now = this.#monotonic()
    this.#windows.set(run, { from: now + fromMs, to: now + toMs })
  }

  /** Called when an attempt ends. */
  delete(run: LiveRun): void {
    this.#windows.delete(run)
  }
}
