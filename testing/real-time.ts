/** Real delays, which the test mesh needs while a handler waits for real I/O. Fake timers do not affect them. */

import { defer, setTimer } from '../src/adapters/system/native-time.ts'

/** Resolves after one turn of the real event loop. */
export function nextRealLoopTurn(): Promise<void> {
  return new Promise(resolve => defer(resolve))
}

export function realSleep(ms: number): Promise<void> {
  return new Promise(resolve => setTimer(ms, resolve))
}

/** Sets a real timer and returns a function that cancels it. */
export function realTimer(ms: number, callback: () => void): () => void {
  return setTimer(ms, callback).cancel
}
