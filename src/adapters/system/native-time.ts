/**
 * The platform's clocks and timers, unaffected by a test framework's fakes, whether those are installed before or after
 * this module is loaded. Code in the application's thread must use them. Fakes do not reach the engine's thread, and the
 * two threads must agree on the time.
 */

import { performance } from 'node:perf_hooks'
import * as timers from 'node:timers'
import { scheduler } from 'node:timers/promises'
import { runInNewContext } from 'node:vm'
import { isOriginal } from '../../lib/time/microtask.ts'
import type { Clock, Timer } from '../../ports/clock.ts'

const { setTimeout, clearTimeout, setImmediate } = timers
const hasOriginalTimeouts = isOriginal(setTimeout, 'setTimeout') && isOriginal(clearTimeout, 'clearTimeout')

const isDateNative = /^function now\(\) \{\s*\[native code\]/.test(Function.prototype.toString.call(Date.now))
const nativeNow: () => number = isDateNative ? Date.now : runInNewContext('Date.now')

/**
 * Whether `Date` was replaced with a running clock before Carillon was loaded. A preloaded file does that to move the
 * whole process to another date, so Carillon follows that clock.
 */
export const isClockShifted = !isDateNative && !('clock' in Date) && isDateRunning()

let wallClock = isClockShifted ? Date.now.bind(Date) : nativeNow

/** Returns the epoch time in ms. */
export function wallNow(): number {
  return wallClock()
}

/** Whether the application's `Date` is faked, and is more than a second away from the real time. */
export function isDateFaked(): boolean {
  return Date.now !== wallClock && Math.abs(Date.now() - wallClock()) > 1000
}

/** Stops following a shifted `Date`, because the shift does not apply to the engine's thread. */
export function ignoreClockShift(): void {
  wallClock = nativeNow
}

/** Returns the real `performance.now()`. A spy replaces the method on the object, but not on its prototype. */
export const monotonicNow: () => number = (
  (isClockShifted ? undefined : Object.getPrototypeOf(performance).now) ?? performance.now
).bind(performance)

/** Calls `callback` in the next turn of the event loop. */
export const defer: (callback: () => void) => void = isOriginal(setImmediate, 'setImmediate')
  ? setImmediate
  : callback => void scheduler.yield().then(callback)

/** Calls `callback` after `ms`. With `ref: false`, the timer does not keep the process alive. */
export function setTimer(ms: number, callback: () => void, options?: { readonly ref: boolean }): Timer {
  if (hasOriginalTimeouts) {
    const timeout = setTimeout(callback, ms)
    if (options?.ref === false) timeout.unref()
    return { cancel: () => clearTimeout(timeout) }
  }
  // Vitest and node:test also replace the exports of node:timers, but not the scheduler's prototype.
  const { wait }: typeof scheduler = Object.getPrototypeOf(scheduler)
  const cancelled = new AbortController()
  wait.call(scheduler, ms, { ...options, signal: cancelled.signal }).then(callback, () => undefined)
  return { cancel: () => cancelled.abort() }
}

/** Calls `callback` every `ms`, without keeping the process alive. */
export function setRepeatingTimer(ms: number, callback: () => void): Timer {
  const fire = (): void => {
    timer = setTimer(ms, fire, { ref: false })
    callback()
  }
  let timer = setTimer(ms, fire, { ref: false })
  return { cancel: () => timer.cancel() }
}

/** The real timers, in the form that lib/time/try-again.ts takes. */
export const NATIVE_TIME: Pick<Clock, 'monotonic' | 'setTimer'> = { monotonic: monotonicNow, setTimer }

/** Blocks for up to 3 ms to distinguish a running `Date` from a frozen one. */
function isDateRunning(): boolean {
  const first = Date.now()
  const until = nativeNow() + 3
  while (nativeNow() < until) if (Date.now() !== first) return true
  return Date.now() !== first
}
