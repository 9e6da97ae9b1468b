/**
 * Wraps a store to retry temporary failures: a full disk, a lack of file descriptors or an unreachable database. The
 * wrapper tries to reopen the store every `retryMs`, and then repeats the same batch. All writers share one recovery,
 * and failed reads are repeated too. Other errors are never retried, because the state of the disk is unknown after a
 * failed fsync.
 */

import { CarillonError, isCarillonError, isPassing } from '../../errors.ts'
import { withFullStop } from '../../lib/full-stop.ts'
import { sleep } from '../../lib/try-again.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { CursorOptions, KeyRange, Store, StoreCursor, StoreOp } from '../../ports/store.ts'

/** Called with the error when writes become blocked or the cause changes, and with undefined when they resume. */
type Full = (why: CarillonError | undefined) => void

/** The calls that other users of the store need. */
export type SharedStore = Pick<Store, 'getMany' | 'cursor' | 'write'>

export class RetryingStore {
  readonly store: Store
  /** This wrapper with the method signatures of `Store`. */
  readonly shared: SharedStore = {
    getMany: keys => this.getMany(keys),
    cursor: options => this.cursor(options),
    write: (ops, { sync }) => this.write(ops, sync),
  }
  readonly #clock: Clock
  readonly #retryMs: number
  readonly #full: Full
  #recovery: Promise<void> | undefined
  #why: CarillonError | undefined
  /** The kinds of operation that have failed and not succeeded since. A database may reopen and still reject them. */
  readonly #refused = new Set<'read' | 'write'>()
  /** The number of recoveries so far. A recovery invalidates all open cursors. */
  #recoveries = 0
  readonly #stopping = new AbortController()
  /** The shared wait for the next try. */
  #pause: Promise<void> | undefined

  constructor(store: Store, clock: Clock, retryMs: number, full: Full) {
    this.store = store
    this.#clock = clock
    this.#retryMs = retryMs
    this.#full = full
  }

  /** The error that is blocking writes, if any. */
  get writesWait(): CarillonError | undefined {
    return this.#why
  }

  write(ops: readonly StoreOp[], sync: boolean): Promise<void> {
    return this.#patiently(() => this.store.write(ops, { sync }))
  }

  clear(range: KeyRange): Promise<void> {
    return this.#patiently(() => this.store.clear(range))
  }

  getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    return this.#rereading(() => this.store.getMany(keys))
  }

  /** Opens an ascending cursor. If the store is reopened, the cursor resumes on a newer snapshot. */
  cursor(options: CursorOptions): StoreCursor {
    let inner = this.store.cursor(options)
    let recoveries = this.#recoveries
    let { gte } = options
    return {
      next: max =>
        this.#rereading(async () => {
          if (recoveries !== this.#recoveries) {
            await inner.close().catch(() => undefined)
            inner = this.store.cursor({ ...options, gte })
            recoveries = this.#recoveries
          }
          const entries = await inner.next(max)
          const last = entries.at(-1)
          if (last !== undefined) gte = Uint8Array.of(...last[0], 0)
          return entries
        }),
      close: () => inner.close(),
    }
  }

  async #rereading<T>(read: () => Promise<T>): Promise<T> {
    for (;;) {
      const recoveries = this.#recoveries
      try {
        const value = await read()
        this.#carriedOut('read')
        return value
      } catch (error) {
        if (this.#stopping.signal.aborted) throw error
        if (isCarillonError(error, 'STORE_UNREACHABLE')) {
          this.#refused.add('read')
          // Writes would not get through, either.
          this.#recovery ??= this.#recover(error)
          await this.#recovery
          continue
        }
        if (isPassing(error)) {
          await this.#retry()
          this.#recoveries++
          continue
        }
        if (!isCarillonError(error, 'CLOSED')) throw error
        if (this.#recovery !== undefined) await this.#recovery
        else if (recoveries === this.#recoveries) throw error
      }
    }
  }

  async #patiently(carryOut: () => Promise<void>): Promise<void> {
    for (;;) {
      if (this.#recovery !== undefined) await this.#recovery
      try {
        await carryOut()
        return this.#carriedOut('write')
      } catch (error) {
        const isGivenUp = this.#stopping.signal.aborted || !isPassing(error)
        if (isGivenUp && this.#recovery === undefined) this.#isOver()
        if (!isPassing(error)) throw error
        if (this.#stopping.signal.aborted) throw stoppedMeanwhile(error)
        this.#refused.add('write')
        this.#recovery ??= this.#recover(error)
      }
    }
  }

  /** Stops retrying. Blocked writes are rejected. */
  stop(): void {
    this.#stopping.abort()
  }

  #carriedOut(what: 'read' | 'write'): void {
    if (this.#why === undefined || this.#recovery !== undefined) return
    this.#refused.delete(what)
    if (this.#refused.size === 0) this.#isOver()
  }

  #isOver(): void {
    this.#refused.clear()
    if (this.#why !== undefined) this.#waitFor(undefined)
  }

  async #recover(why: CarillonError): Promise<void> {
    if (why.code !== this.#why?.code) this.#waitFor(why)
    try {
      for (;;) {
        await this.#retry()
        if (this.#stopping.signal.aborted) throw stoppedMeanwhile(this.#why ?? why)
        try {
          await this.store.reopen()
          return
        } catch (error) {
          if (!isPassing(error)) throw error
          // The cause can change, for example from a full database to an unreachable one.
          if (error.code !== this.#why?.code) this.#waitFor(error)
        }
      }
    } catch (error) {
      this.#isOver()
      throw error
    } finally {
      this.#recoveries++
      this.#recovery = undefined
    }
  }

  #waitFor(why: CarillonError | undefined): void {
    this.#why = why
    this.#full(why)
  }

  /** Waits for the retry delay. All waiters share one timer. */
  #retry(): Promise<void> {
    this.#pause ??= sleep(this.#clock, this.#retryMs, this.#stopping.signal).then(() => {
      this.#pause = undefined
    })
    return this.#pause
  }
}

function stoppedMeanwhile(why: CarillonError): CarillonError {
  const state = why.code === 'STORE_FULL' ? 'the disk was full' : 'the database was unreachable'
  return new CarillonError(why.code, `The node stopped while ${state}. Unacknowledged changes are lost.`)
}

// --- Reads for API calls. They time out while the database is unreachable, whereas the engine's own reads wait
// indefinitely. A new read starts only once the database is back, so that retried calls do not pile up.

interface Waiting {
  /** The time of the call, in monotonic ms. */
  readonly since: number
  /** The timeout. It is set once the database is found to be unreachable. */
  timer: Timer | undefined
  hasWaited: boolean
  /** Starts the read. Undefined once the read has started. */
  begin: (() => void) | undefined
  readonly refuse: (error: CarillonError) => void
}

export class CallerReads {
  readonly #clock: Clock
  readonly #patienceMs: number
  readonly #waiting = new Set<Waiting>()
  #away: CarillonError | undefined

  constructor(clock: Clock, patienceMs: number) {
    this.#clock = clock
    this.#patienceMs = patienceMs
  }

  /**
   * Sets or clears the store's current failure. Only an unreachable store blocks reads, because a full store is still
   * readable.
   */
  storeWaits(why: CarillonError | undefined): void {
    this.#away = isCarillonError(why, 'STORE_UNREACHABLE') ? why : undefined
    for (const each of this.#waiting) this.#look(each)
  }

  /** Runs `read`. If the database is unreachable, rejects with STORE_UNREACHABLE `timeoutMs` after the call. */
  patiently<T>(read: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const over = (): void => {
        waiting.timer?.cancel()
        this.#waiting.delete(waiting)
      }
      const begin = (): void => void read().then(resolve, reject).finally(over)
      const since = this.#clock.monotonic()
      const waiting: Waiting = { since, timer: undefined, hasWaited: false, begin, refuse: reject }
      this.#waiting.add(waiting)
      this.#look(waiting)
    })
  }

  #look(waiting: Waiting): void {
    const why = this.#away
    if (why === undefined) {
      const { begin } = waiting
      waiting.begin = undefined
      begin?.()
    } else if (waiting.hasWaited) {
      this.#waiting.delete(waiting)
      waiting.refuse(new CarillonError(why.code, `${withFullStop(why.message)} ${NOT_READ}`, { cause: why }))
    } else {
      const waited = this.#clock.monotonic() - waiting.since
      waiting.timer ??= this.#clock.setTimer(Math.max(0, this.#patienceMs - waited), () => {
        waiting.hasWaited = true
        this.#look(waiting)
      })
    }
  }
}

const NOT_READ = 'The call could not read from storage and has not changed anything. Retrying is safe.'
