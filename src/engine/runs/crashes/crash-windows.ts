/**
 * Predicts when the restarted attempts of this owner may crash their process again. A slow poison run is no longer a
 * suspect by then, so without the prediction an isolated run would be blamed for the crash.
 */

import type { LiveRun } from '../live-run.ts'
import { crashMarkOf, crashWindowOf, SUSPICION_MS } from './crash-marks.ts'

/** A single loss is no pattern. */
const LOSSES_MIN = 2
/** A longer window is unlikely to hit an isolation, and would keep a fast poison run from being identified for hours. */
const LENGTH_RATIO_MAX = 10

export class CrashWindows {
  readonly #monotonic: () => number
  /** In monotonic ms. */
  readonly #windows = new Map<LiveRun, { readonly from: number; readonly to: number }>()

  constructor(monotonic: () => number) {
    this.#monotonic = monotonic
  }

  /** Returns true if a window overlaps the next `ms`, unless that window is much longer. */
  overlap(ms: number): boolean {
    const now = this.#monotonic()
    for (const [run, { from, to }] of this.#windows)
      if (to <= now) this.#windows.delete(run)
      else if (from < now + ms && to - from <= LENGTH_RATIO_MAX * Math.max(ms, SUSPICION_MS)) return true
    return false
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
