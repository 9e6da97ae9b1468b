/**
 * Wraps a store to retry temporary failures: a full disk, a lack of file descriptors or an unreachable database. The
 * wrapper tries to reopen the store every `retryMs`, and then repeats the same batch. All writers share one recovery,
 * and failed reads are repeated too. Other errors are never retried, because the state of the disk is unknown after a
 * failed fsync.
 */

import { CarillonError, isCarillonError, isTransientStoreError } from '../../errors.ts'
import { withFullStop } from '../../lib/full-stop.ts'
import { sleep } from '../../lib/time/try-again.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { CursorOptions, KeyRange, Store, StoreCursor, StoreOp, TextPage } from '../../ports/store.ts'

/** Called with the error when writes become blocked or the cause changes, and with undefined when they resume. */
type BlockedListener = (failure: CarillonError | undefined) => void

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
  readonly #onBlocked: BlockedListener
  #recovery: Promise<void> | undefined
  #blockedBy: CarillonError | undefined
  /** The kinds of operation that have failed and not succeeded since. A database may reopen and still reject them. */
  readonly #failedOperations = new Set<'read' | 'write'>()
  /** The number of recoveries so far. A recovery invalidates all open cursors. */
  #recoveries = 0
  readonly #stopping = new AbortController()
  /** The shared wait for the next try. */
  #retryDelay: Promise<void> | undefined

  constructor(store: Store, clock: Clock, retryMs: number, onBlocked: BlockedListener) {
    this.store = store
    this.#clock = clock
    this.#retryMs = retryMs
    this.#onBlocked = onBlocked
  }

  /** The error that is blocking writes, if any. */
  get writesBlockedBy(): CarillonError | undefined {
    return this.#blockedBy
  }

  write(ops: readonly StoreOp[], sync: boolean): Promise<void> {
    return this.#retryWrite(() => this.store.write(ops, { sync }))
  }

  clear(range: KeyRange): Promise<void> {
    return this.#retryWrite(() => this.store.clear(range))
  }

  getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    return this.#retryRead(() => this.store.getMany(keys))
  }

  /** Returns undefined if the store does not support text reads. */
  readText(range: KeyRange, max: number): Promise<TextPage> | undefined {
    const read = this.store.readText?.bind(this.store, range, max)
    return read && this.#retryRead(read)
  }

  /** Opens an ascending cursor. If the store is reopened, the cursor resumes on a newer snapshot. */
  cursor(options: CursorOptions): StoreCursor {
    let inner = this.store.cursor(options)
    let recoveries = this.#recoveries
    let { gte } = options
    return {
      next: max =>
        this.#retryRead(async () => {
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

  async #retryRead<T>(read: () => Promise<T>): Promise<T> {
    for (;;) {
      const recoveries = this.#recoveries
      try {
        const value = await read()
        this.#onSuccess('read')
        return value
      } catch (error) {
        if (this.#stopping.signal.aborted) throw error
        if (isCarillonError(error, 'STORE_UNREACHABLE')) {
          this.#failedOperations.add('read')
          // Start the shared recovery, which also blocks writes, because they cannot reach the database either.
          this.#recovery ??= this.#recover(error)
          await this.#recovery
          continue
        }
        if (isTransientStoreError(error)) {
          await this.#waitForRetry()
          this.#recoveries++
          continue
        }
        if (!isCarillonError(error, 'CLOSED')) throw error
        if (this.#recovery !== undefined) await this.#recovery
        else if (recoveries === this.#recoveries) throw error
      }
    }
  }

  async #retryWrite(operation: () => Promise<void>): Promise<void> {
    for (;;) {
      if (this.#recovery !== undefined) await this.#recovery
      try {
        await operation()
        return this.#onSuccess('write')
      } catch (error) {
        const isGivenUp = this.#stopping.signal.aborted || !isTransientStoreError(error)
        if (isGivenUp && this.#recovery === undefined) this.#clearFailure()
        if (!isTransientStoreError(error)) throw error
        if (this.#stopping.signal.aborted) throw stoppedWhileBlockedError(error)
        this.#failedOperations.add('write')
        this.#recovery ??= this.#recover(error)
      }
    }
  }

  /** Stops retrying. Blocked writes are rejected. */
  stop(): void {
    this.#stopping.abort()
  }

  #onSuccess(what: 'read' | 'write'): void {
    if (this.#blockedBy === undefined || this.#recovery !== undefined) return
    this.#failedOperations.delete(what)
    if (this.#failedOperations.size === 0) this.#clearFailure()
  }

  #clearFailure(): void {
    this.#failedOperations.clear()
    if (this.#blockedBy !== undefined) this.#setBlocked(undefined)
  }

  async #recover(failure: CarillonError): Promise<void> {
    if (failure.code !== this.#blockedBy?.code) this.#setBlocked(failure)
    try {
      for (;;) {
        await this.#waitForRetry()
        if (this.#stopping.signal.aborted) throw stoppedWhileBlockedError(this.#blockedBy ?? failure)
        try {
          await this.store.reopen()
          return
        } catch (error) {
          if (!isTransientStoreError(error)) throw error
          // The cause can change, for example from a full database to an unreachable one.
          if (error.code !== this.#blockedBy?.code) this.#setBlocked(error)
        }
      }
    } catch (error) {
      this.#clearFailure()
      throw error
    } finally {
      this.#recoveries++
      this.#recovery = undefined
    }
  }

  #setBlocked(failure: CarillonError | undefined): void {
    this.#blockedBy = failure
    this.#onBlocked(failure)
  }

  /** Waits for the retry delay. All waiters share one timer. */
  #waitForRetry(): Promise<void> {
    this.#retryDelay ??= sleep(this.#clock, this.#retryMs, this.#stopping.signal).then(() => {
      this.#retryDelay = undefined
    })
    return this.#retryDelay
  }
}

function stoppedWhileBlockedError(failure: CarillonError): CarillonError {
  const state = failure.code === 'STORE_FULL' ? 'the disk was full' : 'the database was unreachable'
  return new CarillonError(failure.code, `The node stopped while ${state}. Unacknowledged changes are lost.`)
}

// --- Reads for API calls. They time out while the database is unreachable, whereas the engine's own reads wait
// indefinitely. A new read starts only once the database is back, so that retried calls do not pile up.

interface PendingRead {
  /** The time of the call, in monotonic ms. */
  readonly since: number
  /** The timeout. It is set once the database is found to be unreachable. */
  timer: Timer | undefined
  hasTimedOut: boolean
  /** Starts the read. Undefined once the read has started. */
  begin: (() => void) | undefined
  readonly reject: (error: CarillonError) => void
}

export class ApiReadTimeouts {
  readonly #clock: Clock
  readonly #timeoutMs: number
  readonly #waiting = new Set<PendingRead>()
  #unreachableError: CarillonError | undefined

  constructor(clock: Clock, timeoutMs: number) {
    this.#clock = clock
    this.#timeoutMs = timeoutMs
  }

  /**
   * Sets or clears the store's current failure. Only an unreachable store blocks reads, because a full store is still
   * readable.
   */
  setStoreFailure(failure: CarillonError | undefined): void {
    this.#unreachableError = isCarillonError(failure, 'STORE_UNREACHABLE') ? failure : undefined
    for (const each of this.#waiting) this.#startOrTimeOut(each)
  }

  /** Runs `read`. If the database is unreachable, rejects with STORE_UNREACHABLE `timeoutMs` after the call. */
  withTimeout<T>(read: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const cleanUp = (): void => {
        waiting.timer?.cancel()
        this.#waiting.delete(waiting)
      }
      const begin = (): void => void read().then(resolve, reject).finally(cleanUp)
      const since = this.#clock.monotonic()
      const waiting: PendingRead = { since, timer: undefined, hasTimedOut: false, begin, reject: reject }
      this.#waiting.add(waiting)
      this.#startOrTimeOut(waiting)
    })
  }

  #startOrTimeOut(waiting: PendingRead): void {
    const failure = this.#unreachableError
    if (failure === undefined) {
      const { begin } = waiting
      waiting.begin = undefined
      begin?.()
    } else if (waiting.hasTimedOut) {
      this.#waiting.delete(waiting)
      waiting.reject(
        new CarillonError(failure.code, `${withFullStop(failure.message)} ${READ_FAILED_ADVICE}`, {
          cause: failure,
        }),
      )
    } else {
      const waited = this.#clock.monotonic() - waiting.since
      waiting.timer ??= this.#clock.setTimer(Math.max(0, this.#timeoutMs - waited), () => {
        waiting.hasTimedOut = true
        this.#startOrTimeOut(waiting)
      })
    }
  }
}

const READ_FAILED_ADVICE =
  'The call could not read from storage and has not changed anything. Retrying is safe.'
