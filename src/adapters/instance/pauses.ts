/**
 * Spreads the preparation of a successor over time. Its thread also forwards the application's calls, and each call needs
 * several turns of the event loop. With a small CPU quota, a call would otherwise wait for a long step in each turn.
 */

import { sleep } from '../../lib/time/try-again.ts'
import type { Clock } from '../../ports/clock.ts'

/** Shorter work needs no pause, so a fast machine loses no time. */
const WORK_MS_MIN = 300
const PAUSE_MS_MAX = 600

/** Call this between two steps. */
export type Pause = () => Promise<void>

export function createPause(clock: Clock): Pause {
  let workingSince = clock.monotonic()
  return async () => {
    const workMs = clock.monotonic() - workingSince
    if (workMs < WORK_MS_MIN) return
    await sleep(clock, Math.min(workMs / 2, PAUSE_MS_MAX))
    workingSince = clock.monotonic()
  }
}
