/**
 * The real timer functions, captured at load time so that a test framework's fake timers cannot stall the test mesh.
 * They are needed while a handler waits for real I/O.
 */

const { setImmediate: immediate, setTimeout: timeout, clearTimeout: clear, performance: machine } = globalThis

/** Resolves after one turn of the real event loop. */
export function realTurn(): Promise<void> {
  return new Promise(resolve => immediate(resolve))
}

export function realSleep(ms: number): Promise<void> {
  return new Promise(resolve => timeout(resolve, ms))
}

export function realNow(): number {
  return machine.now()
}

/** Sets a real timer and returns a function that cancels it. */
export function realTimer(ms: number, callback: () => void): () => void {
  const timer = timeout(callback, ms)
  return () => clear(timer)
}
