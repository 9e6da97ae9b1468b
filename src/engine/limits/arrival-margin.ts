/**
 * Decides how long a start under a shared limit stays uncounted. A server counts a request when it arrives, which is
 * between the start and the end of the handler. Counting at the end is safe, but slow handlers would waste the rate.
 *
 * A start is therefore counted at the handler's end or after a margin, whichever is sooner. Quick handlers save their
 * unused margin for an occasional slow one, so the average delay stays near the base margin.
 */

import type { Rate } from '../../model/task/controls/limits.ts'

/** The base margin, as a share of the period or of one second, whichever is shorter. */
const BASE_SHARE = 0.05
/** Clients load code and open connections at first, so the margin is COLD_FACTOR times as long for COLD_MS. */
const COLD_MS = 1000
const COLD_FACTOR = 5
/** The most savings, in base margins. */
const SAVINGS_MAX = 9

export class ArrivalMargin {
  #coldUntil: number | undefined
  #savedMs = 0

  allowedMs(now: number, rate: Rate | undefined): number {
    this.#coldUntil ??= now + COLD_MS
    return baseMsOf(rate) * (now < this.#coldUntil ? COLD_FACTOR : 1) + Math.max(0, this.#savedMs)
  }

  record(begunAt: number, countedAt: number, rate: Rate | undefined): void {
    const baseMs = baseMsOf(rate)
    const savedMs = baseMs - (countedAt - begunAt)
    if (savedMs < 0 && begunAt < (this.#coldUntil ?? 0)) return
    this.#savedMs = Math.min(this.#savedMs + savedMs, SAVINGS_MAX * baseMs)
  }
}

function baseMsOf(rate: Rate | undefined): number {
  return BASE_SHARE * Math.min(1000, rate?.periodMs ?? 0)
}
