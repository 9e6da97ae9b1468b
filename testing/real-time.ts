/**
 * The real timer functions, captured at load time so that a test framework's fake timers cannot stall the test mesh.
 * They are needed while a handler waits for real I/O.
 */

const {
  setImmediate: realSetImmediate,
  setTimeout: realSetTimeout,
  clearTimeout: realClearTimeout,
  performance: realPerformance,
} = globalThis

/** Resolves after one turn of the real event loop. */
export function nextRealLoopTurn(): Promise<void> {
  return new Promise(resolve => realSetImmediate(resolve))
}

export function realSleep(ms: number): Promise<void> {
  return new Promise(resolve => realSetTimeout(resolve, ms))
}

export function realNow(): number {
  return realPerformance.now()
}

/** Sets a real timer and returns a function that cancels it. */
export function realTimer(ms: number, callback: () => void): () => void {
  const timer = realSetTimeout(callback, ms)
  return () => realClearTimeout(timer)
}
