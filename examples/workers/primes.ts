/** A CPU-bound handler. The same file can run inline, in a worker thread or in a child process. */

import { isMainThread } from 'node:worker_threads'
import type { Run } from '../../src/index.ts'

export default function primes(run: Run<{ below: number }>): { count: number; isMainThread: boolean } {
  let count = 0
  for (let n = 2; n < run.payload.below; n++) if (isPrime(n)) count++
  return { count, isMainThread }
}

function isPrime(n: number): boolean {
  for (let i = 2; i * i <= n; i++) if (n % i === 0) return false
  return true
}
