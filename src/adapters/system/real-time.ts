/**
 * The global timers, for code that needs delays but has no Clock (lib/time/try-again.ts). This file also works in browsers.
 * A test framework can fake these timers, so a node's code in the application's thread uses native-time.ts instead.
 */

import type { Clock } from '../../ports/clock.ts'

export const REAL_TIME: Pick<Clock, 'monotonic' | 'setTimer'> = {
  monotonic: () => performance.now(),
  setTimer: (ms, callback) => {
    const timeout = setTimeout(callback, ms)
    return { cancel: () => clearTimeout(timeout) }
  },
}
