/**
 * The thread pool of the Node process. fs, dns.lookup, crypto and zlib share it in all threads of the program, and so do the
 * store's writes. Four hanging calls, to a network share that is gone for example, use up its four threads, and then nothing
 * can be written.
 *
 * The store cannot have a pool of its own, as LevelDB's binding uses Node's. So the pool is enlarged, which works until its
 * first use, and the user is told if it is used up all the same.
 */

import { stat } from 'node:fs'

/** Higher: survives more hanging calls, but as many jobs, images for example, run at once, each with its memory. */
const SIZE = '16'
const PATIENCE_MS = 3000
const REST_MS = 2000

const USED_UP =
  'Carillon cannot read or write data, because the libuv thread pool (files, DNS, crypto and zlib) has been busy for 3 s. Find the calls that block it, or start the process with more threads: UV_THREADPOOL_SIZE=64'

let isOurs = false

/** To be called as early as possible. A size set by the user, before or after, has precedence. */
export function widenThreadPool(): void {
  if (process.env.UV_THREADPOOL_SIZE !== undefined) return
  process.env.UV_THREADPOOL_SIZE = SIZE
  isOurs = true
}

/**
 * To be called before the pool's first use. Its size is fixed from then on, and the variable would only affect child
 * processes.
 */
export function startThreadPool(): void {
  if (!isOurs) return
  isOurs = false
  stat('/', () => undefined)
  if (process.env.UV_THREADPOOL_SIZE === SIZE) delete process.env.UV_THREADPOOL_SIZE
}

/** Tells once if the pool is used up. */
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
    // After a sleep of the machine the timer fires before the answer, which has arrived, is processed.
    setTimeout(() => setImmediate(look), PATIENCE_MS).unref()
  }
  ask()
}
