/**
 * Enlarges and monitors the libuv thread pool. LevelDB shares this pool with fs, dns.lookup, crypto and zlib calls from
 * every thread. It has four threads by default, so four hung calls, such as reads of a dead network share, would block
 * all storage writes.
 *
 * LevelDB's binding cannot use a separate pool. The shared pool is therefore enlarged, which is possible only before
 * its first use, and a warning is emitted if it is exhausted anyway.
 */

import { stat } from 'node:fs'

/** A larger pool tolerates more hung calls, but also lets more memory-heavy jobs run concurrently. */
const POOL_SIZE = '16'
const PROBE_TIMEOUT_MS = 3000
const PROBE_INTERVAL_MS = 2000

const EXHAUSTED_WARNING =
  'Carillon cannot read or write data, because the libuv thread pool (files, DNS, crypto and zlib) has been busy for 3 s. Find the calls that block it, or start the process with more threads: UV_THREADPOOL_SIZE=64'

let didSetSize = false

/** Requests a larger pool unless the user sets a size. Call this as early as possible. */
export function widenThreadPool(): void {
  if (process.env.UV_THREADPOOL_SIZE !== undefined) return
  process.env.UV_THREADPOOL_SIZE = POOL_SIZE
  didSetSize = true
}

/** Starts the pool to fix its size, and then removes the variable so that child processes do not inherit it. */
export function startThreadPool(): void {
  if (!didSetSize) return
  didSetSize = false
  stat('/', () => undefined)
  if (process.env.UV_THREADPOOL_SIZE === POOL_SIZE) delete process.env.UV_THREADPOOL_SIZE
}

/** Probes the pool periodically and warns once if it is exhausted. */
export function watchThreadPool(warn: (line: string) => void): void {
  let hasWarned = false
  const probe = (): void => {
    let isDone = false
    stat('/', () => {
      isDone = true
      if (!hasWarned) setTimeout(probe, PROBE_INTERVAL_MS).unref()
    })
    const check = (): void => {
      if (isDone) return
      hasWarned = true
      warn(EXHAUSTED_WARNING)
    }
    // Process pending I/O first. After a system suspension, the timer fires before the completed probe's callback.
    setTimeout(() => setImmediate(check), PROBE_TIMEOUT_MS).unref()
  }
  probe()
}
