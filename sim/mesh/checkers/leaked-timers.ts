/** Checks that a graceful shutdown leaves no active timers. */

import type { MeshChecker } from './checker.ts'

export const noLeakedTimers: MeshChecker = {
  name: 'quiet',
  check(history, _plan, fail) {
    if (history.timersLeft > 0)
      fail(`${history.timersLeft} timers were still pending after a graceful shutdown`)
  },
}
