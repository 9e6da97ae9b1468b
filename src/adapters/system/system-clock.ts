/**
 * Implements the Clock port with the system's clock and timers. Wall time is Date.now(), which can jump. Monotonic time
 * is performance.now(), which on Linux excludes system suspension (CLOCK_MONOTONIC), so lib/time/monotonic-clock.ts adds
 * that time. Timer delays are rounded up and clamped, because Node rounds down and treats delays above 2^31-1 ms as 1
 * ms.
 */

import { uptime } from 'node:os'
import { invariant } from '../../errors.ts'
import { microtask } from '../../lib/time/microtask.ts'
import { MonotonicClock } from '../../lib/time/monotonic-clock.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import { defer, isDateFaked, monotonicNow, setTimer, wallNow } from './native-time.ts'

const delayMsMax = 2 ** 31 - 1
const FAKED_DATE_WARNING =
  'Date is faked, but this node runs tasks by the real clock. To control time in a test, use createTestMesh() from carillon/testing.'

export class SystemClock implements Clock {
  readonly #time = new MonotonicClock({
    wall: wallNow,
    running: monotonicNow,
    uptime: uptimeMs,
  })

  #hasCheckedThisTurn = false
  readonly #endTurn = (): void => {
    this.#hasCheckedThisTurn = false
  }

  #warn: ((line: string) => void) | undefined

  /** `warn` is called once if the application fakes `Date`, because its test may then wait for a task forever. */
  constructor(warn?: (line: string) => void) {
    this.#warn = warn
  }

  now(): number {
    const warn = this.#warn
    if (warn !== undefined && isDateFaked()) {
      this.#warn = undefined
      warn(FAKED_DATE_WARNING)
    }
    return wallNow()
  }

  /** Checks for a system suspension only once per turn, because that check costs more than reading the time. */
  monotonic(): number {
    if (this.#hasCheckedThisTurn) return this.#time.nowUnchecked()
    this.#hasCheckedThisTurn = true
    microtask(this.#endTurn)
    return this.#time.now()
  }

  setTimer(delayMs: number, callback: () => void): Timer {
    invariant(!Number.isNaN(delayMs), 'a timer was set with a delay of NaN')
    return setTimer(Math.min(Math.max(Math.ceil(delayMs), 0), delayMsMax), callback)
  }

  defer(callback: () => void): void {
    defer(callback)
  }
}

/** Returns the system uptime, or undefined in sandboxes that do not report it. */
function uptimeMs(): number | undefined {
  try {
    return uptime() * 1000
  } catch {
    return undefined
  }
}
