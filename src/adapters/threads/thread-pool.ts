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
const SIZE = '16'
const PATIENCE_MS = 3000
const REST_MS = 2000

const USED_UP =
  'Carillon cannot read or write data, because the libuv thread pool (files, DNS, crypto and zlib) has been busy for 3 s. Find the calls that block it, or start the process with more threads: UV_THREADPOOL_SIZE=64'

let isOurs = false

/** Requests a larger pool unless the user sets a size. Call this as early as possible. */
export function widenThreadPool(): void {
  if (process.env.UV_THREADPOOL_SIZE !== undefined) return
  process.env.UV_THREADPOOL_SIZE = SIZE
  isOurs = true
}

/** Starts the pool to fix its size, and then removes the variable so that child processes do not inherit it. */
export function startThreadPool(): void {
  if (!isOurs) return
  isOurs = false
  stat('/', () => undefined)
  if (process.env.UV_THREADPOOL_SIZE === SIZE) delete process.env.UV_THREADPOOL_SIZE
}

/** Probes the pool periodically and warns once if it is exhausted. */
export function watchThreadPool(tell: (line: string) => void): void {
  let isTold = false
  const ask = (): void => {
    let isAnswered = false
    stat('/', () => {
      isAnswered = true
      if (!isTold) setTimeout(ask, REST_MS).unref()
    })
    const look = (): void => {
      if (isAnswered) return
      isTold = true
      tell(USED_UP)
    }
    // Process pending I/O first. After a system suspension, the timer fires before the completed probe's callback.
    setTimeout(() => setImmediate(look), PATIENCE_MS).unref()
  }
  ask()
}
