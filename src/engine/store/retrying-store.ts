/**
 * A store that waits while the disk is full, file descriptors are short, or a database does not answer. A batch that meets that is
 * neither lost nor skipped: the store is opened again, every retryMs, until that succeeds, and then takes the same batch. All
 * writers share one such wait; reads that fail with it are repeated. Every other error goes to the caller, and is never retried:
 * after a failed fsync the state of the disk is unknown.
 */

import { CarillonError, isCarillonError, isPassing } from '../../errors.ts'
import { withFullStop } from '../../lib/full-stop.ts'
import { sleep } from '../../lib/try-again.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { CursorOptions, KeyRange, Store, StoreCursor, StoreOp } from '../../ports/store.ts'

/** Called with the reason why writes wait, again if that is another one, and with undefined when they go on. */
type Full = (why: CarillonError | undefined) => void

/** The calls that other users of the store need. */
export type SharedStore = Pick<Store, 'getMany' | 'cursor' | 'write'>

export class RetryingStore {
  readonly store: Store
  /** The same as a Store. */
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
  /** What was refused, and has not been carried out since: a database may open again, and refuse the same. */
  readonly #refused = new Set<'read' | 'write'>()
  /** How often the store was opened again, or read again: older cursors have ended. */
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

  /** Why writes wait; undefined: they do not. */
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

  /** In ascending order. After the store was opened again the cursor goes on with a newer snapshot. */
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

  /** Stops waiting: writers that wait for space fail. */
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
          // A database that was full may have gone, or come back and be full.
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

  /** One pause for all that wait. */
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

// --- Reads for callers: while the database is away a caller waits for a bounded time, and is then told. What the engine reads for its
// own work waits on. A read that comes meanwhile begins only once the database is back, so that repeated calls do not pile up.

interface Waiting {
  /** When it was called, monotonic ms. */
  readonly since: number
  /** Runs while the database is away, or was since the call. */
  timer: Timer | undefined
  hasWaited: boolean
  /** Undefined: the read has begun. */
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

  /** Why the store waits; undefined: it goes on. A full one can be read. */
  storeWaits(why: CarillonError | undefined): void {
    this.#away = isCarillonError(why, 'STORE_UNREACHABLE') ? why : undefined
    for (const each of this.#waiting) this.#look(each)
  }

  /** Resolves with the read value; rejects with STORE_UNREACHABLE patienceMs after the call. */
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
