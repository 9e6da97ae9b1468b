/**
 * Finds the finished records that have left memory, so that they can expire (record-retention.ts). The due loader reads
 * each of them only once, at its age limit, and a record may be needed for longer.
 *
 * Invariant: the due key of every evicted finished record lies within its range's span. A scan consumes the span up to
 * the present. A record that is still needed is evicted again, which adds it to the next span. The spans are not stored,
 * because the due loader reads all overdue keys after a restart.
 */

import type { Run, TaskRecord } from '../../model/task/record.ts'
import { PLACEHOLDER_VALUE } from '../../ports/store.ts'
import { firstDueKey, taskIdOfDueKey } from './keys.ts'
import type { ReplicaReads } from './replica-reads.ts'

type Reads = Pick<ReplicaReads<Run>, 'readDueKeys' | 'expire'>

/** Inclusive bounds of due times, in epoch ms. */
interface Span {
  readonly from: number
  readonly to: number
}

/** A page is small, because its records can have large payloads. */
const PAGE_SIZE = 16

export class EvictedEnds {
  readonly #intervalMs: number
  readonly #reads: Reads
  readonly #spanByRange = new Map<number, Span>()
  #scannedAt: number | undefined
  #isScanning = false

  constructor(intervalMs: number, reads: Reads) {
    this.#intervalMs = intervalMs
    this.#reads = reads
  }

  add({ range, indexedDue }: Pick<TaskRecord, 'range' | 'indexedDue'>): void {
    const { from = indexedDue, to = indexedDue } = this.#spanByRange.get(range) ?? {}
    this.#spanByRange.set(range, { from: Math.min(from, indexedDue), to: Math.max(to, indexedDue) })
  }

  /** Starts a scan once per interval. Call this frequently. */
  tick(now: number): void {
    // The clock may have been set back.
    this.#scannedAt = Math.min(this.#scannedAt ?? now, now)
    if (this.#isScanning || now < this.#scannedAt + this.#intervalMs) return
    this.#scannedAt = now
    const ranges = [...this.#spanByRange].flatMap(([range, { from }]) => (from <= now ? [range] : []))
    this.#scanRanges(ranges, now)
  }

  #scanRanges(ranges: number[], now: number): void {
    const range = ranges.pop()
    this.#isScanning = range !== undefined
    if (range === undefined) return
    const { from, to } = this.#spanByRange.get(range) as Span
    if (to > now) this.#spanByRange.set(range, { from: now, to })
    else this.#spanByRange.delete(range)
    const end = firstDueKey(range, Math.min(to, now) + 1)
    this.#scanKeys(range, firstDueKey(range, from), end, () => this.#scanRanges(ranges, now))
  }

  #scanKeys(range: number, from: Uint8Array, end: Uint8Array, done: () => void): void {
    this.#reads.readDueKeys(range, from, PAGE_SIZE, entries => {
      const page = entries.filter(([key]) => Buffer.compare(key, end) < 0)
      const lastKey = page.at(-1)?.[0]
      if (lastKey === undefined) return done()
      // Only a waiting task has a summary (due-summary.ts).
      const ids = page.flatMap(([key, value]) =>
        value.length > PLACEHOLDER_VALUE.length ? [] : taskIdOfDueKey(key),
      )
      this.#reads.expire(range, ids, () => this.#scanKeys(range, Uint8Array.of(...lastKey, 0), end, done))
    })
  }
}
