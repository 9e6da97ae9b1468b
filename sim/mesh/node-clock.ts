/**
 * The clock of a simulated node. Like the production clock, it accounts for time spent suspended. Its wall clock can be
 * skewed.
 */

import { MonotonicClock } from '../../src/lib/time/monotonic-clock.ts'
import type { Clock } from '../../src/ports/clock.ts'

/**
 * Creates a node's clock from the process's clock (`running`), which stops during a suspension, and the `machine`
 * clock, which does not.
 */
export function nodeClock(running: Clock, machine: Clock, skewMs: () => number): Clock {
  const wall = (): number => running.now() + skewMs()
  const time = new MonotonicClock({
    wall,
    running: () => running.monotonic(),
    uptime: () => machine.monotonic(),
  })
  return {
    now: wall,
    monotonic: () => time.now(),
    setTimer: (delayMs, callback) => running.setTimer(delayMs, callback),
    defer: callback => running.defer(callback),
  }
}
