/**
 * Keeps `inOrder` tasks in order when the clock is set back. Tasks accepted before the change then have timestamps in
 * the future. New tasks would sort before them, and the due loader would not read them from the index.
 *
 * This class tracks the highest timestamp in each range, so that new tasks get higher ones. If earlier tasks lie beyond
 * the due loader's lookahead, it scans the index for them before any ordered task of the range starts. An upper bound
 * of the due times is stored for the next startup.
 */

import { isCarillonError, isTransientStoreError } from '../../../errors.ts'
import { readSortableF64 } from '../../../lib/bytes.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../../lib/checksum.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { NEVER } from '../../../model/task/record.ts'
import { firstDueKey, ORDER_HORIZON_KEY } from '../../store/keys.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { DUE_TIME_OFFSET, type DueLoaderOptions, SHORT_LOOKAHEAD_FRACTION } from '../../timers/due-loader.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'

interface OrderHorizonParts {
  readonly store: Pick<
    TaskStore<LiveRun>,
    'shared' | 'flushBatchWritten' | 'dueCursor' | 'loadDue' | 'release'
  >
  /** Returns the current time in epoch ms. */
  readonly now: () => number
  readonly adopt: (record: LiveRecord) => void
  /** Returns a promise if a scan must wait before it reads another page. */
  readonly backpressure: () => Promise<void> | undefined
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

export class OrderHorizon {
  readonly #parts: OrderHorizonParts
  readonly #pageMax: number
  /** The due loader always reads at least this far ahead, ms. */
  readonly #lookaheadMs: number
  /** The greatest timestamp in each range, in epoch microseconds. */
  readonly #maxTimestampByRange = new Map<number, number>()
  /** The latest unfinished index scan of each range. */
  readonly #scans = new Map<number, Promise<void>>()
  #lastScan: Promise<void> = Promise.resolve()
  /**
   * The latest due time among the FIFO tasks that were scheduled to run immediately, in epoch ms. The next field is its
   * persisted upper bound.
   */
  #latestDueAt = 0
  #savedDueBound = 0
  #isScanningAll = false
  #hasStarted = false
  #isStopped = false

  constructor(parts: OrderHorizonParts, { aheadMs, pageMax }: DueLoaderOptions) {
    this.#parts = parts
    this.#pageMax = pageMax
    this.#lookaheadMs = (aheadMs * SHORT_LOOKAHEAD_FRACTION) / 2
  }

  /** Finds the tasks that an earlier process accepted while the clock showed a later time. */
  async start(ranges: number): Promise<void> {
    this.#savedDueBound = await this.#readStored()
    const wasSetBack = this.#isBeyondLookahead(this.#savedDueBound)
    this.#isScanningAll = wasSetBack
    if (wasSetBack) for (let range = 0; range < ranges; range++) await this.#scan(range, this.#savedDueBound)
    this.#isScanningAll = false
    this.#hasStarted = true
    // Save the current bound. After the clock was set back this may lower it, which lets later restarts skip the scan.
    if (wasSetBack || this.#latestDueAt > this.#savedDueBound) this.#saveBound()
  }

  stop(): Promise<void> {
    this.#isStopped = true
    return this.#lastScan
  }

  /** Called for every ordered task in memory, on owners and replicas. */
  observe({ range, hlc, definition, gone }: LiveRecord): void {
    if (gone) return
    this.raiseMaxTimestamp(range, hlc)
    if (!isImmediate(definition) || definition.at <= this.#latestDueAt) return
    this.#latestDueAt = definition.at
    if (this.#hasStarted && definition.at > this.#savedDueBound) this.#saveBound()
  }

  raiseMaxTimestamp(range: number, stamp: number): void {
    if (stamp > this.stampOf(range)) this.#maxTimestampByRange.set(range, stamp)
  }

  stampOf(range: number): number {
    return this.#maxTimestampByRange.get(range) ?? 0
  }

  /**
   * Called when this node acquires the range. If the clock was set back, scans the index for FIFO tasks that now appear
   * too far in the future for the due loader to read.
   */
  acquired(range: number): void {
    if (!this.#maxTimestampByRange.has(range) || !this.#isBeyondLookahead(this.#latestDueAt)) return
    const scan = this.#lastScan
      .then(() => this.#scan(range, this.#latestDueAt))
      .then(() => {
        if (this.#scans.get(range) === scan) this.#scans.delete(range)
        this.#parts.requestTurnEnd()
      }, this.#parts.failed)
    this.#scans.set(range, scan)
    this.#lastScan = scan
  }

  /** Returns true while an index scan is searching the range for earlier tasks. */
  isScanning(range: number): boolean {
    return this.#isScanningAll || this.#scans.has(range)
  }

  /** Returns true once such a scan has ended or is known to be unnecessary. */
  isScanned(range: number): boolean {
    return this.#hasStarted && !this.isScanning(range)
  }

  /** Tasks that are due up to this time are left to the due loader, epoch ms. */
  get reach(): number {
    return this.#parts.now() + this.#lookaheadMs
  }

  #isBeyondLookahead(at: number): boolean {
    return at > this.reach
  }

  async #readStored(): Promise<number> {
    const [bytes] = await this.#parts.store.shared.getMany([ORDER_HORIZON_KEY])
    try {
      return bytes === undefined
        ? 0
        : parseChecksummedJson(bytes, 'the saved timestamp for inOrder tasks', Number)
    } catch (error) {
      // The saved timestamp is corrupt. Returning NEVER makes the caller scan the whole index instead.
      if (isCarillonError(error, 'STORE_CORRUPT')) return NEVER
      throw error
    }
  }

  /** Persists the upper bound. The bound has slack, so a busy node writes it only every few seconds. */
  #saveBound(): void {
    if (this.#isStopped) return
    const { store, failed } = this.#parts
    this.#savedDueBound = this.#latestDueAt + this.#lookaheadMs
    store.shared
      .write([{ type: 'put', key: ORDER_HORIZON_KEY, value: toChecksummedJson(this.#savedDueBound) }], {
        sync: true,
      })
      .catch(error => isTransientStoreError(error) || failed(error))
  }

  async #scan(range: number, until: number): Promise<void> {
    const { store, now, adopt } = this.#parts
    await store.flushBatchWritten()
    if (this.#isStopped) return
    const cursor = store.dueCursor(range, firstDueKey(range, now()))
    try {
      for (let hasMore = true; hasMore && !this.#isStopped; ) {
        const entries = await cursor.next(this.#pageMax)
        const keys = entries.map(([key]) => key).filter(key => readSortableF64(key, DUE_TIME_OFFSET) <= until)
        for (const { record } of await store.loadDue(keys)) {
          if (record === undefined) continue
          adopt(record)
          store.release(record)
        }
        const pressure = this.#parts.backpressure()
        if (pressure !== undefined) await pressure
        hasMore = keys.length === this.#pageMax
      }
    } finally {
      await cursor.close()
    }
  }
}

/**
 * Returns true if an ordered task was already due when it was scheduled. Such a task stays due even if the clock is set
 * back.
 */
export function isImmediate({ at, madeAt, policy }: Definition): boolean {
  return policy.inOrder === true && at <= madeAt
}
