/**
 * Collects the changes that the application makes, and writes them to the audit log in the background. No call waits for
 * a write, and neither the writes nor the entries grow with the rate of calls.
 */

import type { AuditChange } from '../../model/wire/audit.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { Change } from './audit-changes.ts'

interface AuditBufferParts {
  readonly by: string
  readonly clock: Pick<Clock, 'now' | 'setTimer'>
  /** Must not reject. */
  readonly write: (changes: readonly AuditChange[]) => Promise<void>
}

/** The calls of one operation within one minute. */
interface Window {
  readonly from: number
  listed: number
  unlisted: number
  /** Ends the window. It is set only if the window has unlisted calls. */
  timer?: Timer
}

const WINDOW_MS = 60_000
const LISTED_PER_WINDOW_MAX = 1000
const WRITE_INTERVAL_MS = 1000
/** While a write hangs, changes beyond this count are only counted. */
const PENDING_MAX = 10_000
const FLUSH_TIMEOUT_MS = 2000

export class AuditBuffer {
  readonly #parts: AuditBufferParts
  readonly #windows = new Map<string, Window>()
  #pending: AuditChange[] = []
  readonly #writes = new Set<Promise<void>>()
  #wroteAt = Number.NEGATIVE_INFINITY
  #timer: Timer | undefined
  #isClosed = false

  constructor(parts: AuditBufferParts) {
    this.#parts = parts
  }

  add(change: Change): void {
    const { by, clock } = this.#parts
    const at = clock.now()
    const window = this.#windowOf(change.call, at)
    if (window.listed < LISTED_PER_WINDOW_MAX && this.#pending.length < PENDING_MAX) {
      window.listed++
      this.#pending.push({ at, by, ...change })
      this.#writeSoon()
    } else if (window.unlisted++ === 0 && !this.#isClosed)
      window.timer = clock.setTimer(window.from + WINDOW_MS - at, () => this.#endWindow(change.call))
  }

  /** Writes the pending changes now, and waits briefly for all writes. Returns undefined if there are none. */
  flush(): Promise<void> | undefined {
    this.#write()
    if (this.#writes.size === 0) return undefined
    return new Promise(resolve => {
      const timer = this.#parts.clock.setTimer(FLUSH_TIMEOUT_MS, resolve)
      void Promise.all(this.#writes).then(() => {
        timer.cancel()
        resolve()
      })
    })
  }

  /** Flushes the changes and the counts. Later changes, from handlers that are finishing, are written without delay. */
  close(): Promise<void> | undefined {
    this.#isClosed = true
    for (const call of [...this.#windows.keys()]) this.#endWindow(call)
    return this.flush()
  }

  #windowOf(call: string, now: number): Window {
    const known = this.#windows.get(call)
    if (known !== undefined && Math.abs(now - known.from) < WINDOW_MS) return known
    this.#endWindow(call)
    const window = { from: now, listed: 0, unlisted: 0 }
    this.#windows.set(call, window)
    return window
  }

  #endWindow(call: string): void {
    const { unlisted = 0, timer } = this.#windows.get(call) ?? {}
    this.#windows.delete(call)
    timer?.cancel()
    if (unlisted === 0) return
    const { by, clock } = this.#parts
    this.#pending.push({ at: clock.now(), by, call, id: null, detail: `${unlisted} more, not listed` })
    this.#writeSoon()
  }

  #writeSoon(): void {
    if (this.#isClosed) return this.#write()
    if (this.#timer !== undefined || this.#writes.size > 0 || this.#pending.length === 0) return
    const { clock } = this.#parts
    const waitMs = WRITE_INTERVAL_MS - Math.abs(clock.now() - this.#wroteAt)
    if (waitMs > 0) this.#timer = clock.setTimer(waitMs, () => this.#write())
    else this.#write()
  }

  #write(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    if (this.#pending.length === 0) return
    const changes = this.#pending
    this.#pending = []
    this.#wroteAt = this.#parts.clock.now()
    const write = this.#parts.write(changes).then(() => {
      this.#writes.delete(write)
      this.#writeSoon()
    })
    this.#writes.add(write)
  }
}
