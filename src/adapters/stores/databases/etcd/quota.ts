/**
 * Tracks etcd's storage quota. At the quota, etcd raises an alarm that blocks all its clients until an operator disarms it.
 *
 * Invariant: a large write that would come close to the quota is rejected before it is sent, and succeeds once
 * compaction has freed space. Leases, deletions and other small writes always pass.
 */

import { noSpaceError, reserveOf, SPACE_DEFAULTS } from '../../../../engine/disk-space.ts'
import type { Space } from '../../../../ports/store.ts'
import { UNLIMITED_SPACE } from '../database-store.ts'

/** How long a measurement is used. A node that is low on space checks it on every call. */
const MEASUREMENT_MS = 2000
/** The metrics omit a write until etcd has committed it to its file, which it does every 100 ms by default. */
const METRICS_LAG_MS = 250
/** While the metrics are unavailable, a write counts for this long. A longer outage must not block all writes. */
const UNMEASURED_MS_MAX = 60_000
/** A write counts as large above the size of one page of etcd's file. */
const SMALL_WRITE_BYTES_MAX = 4096
/** The share of the reserve that no large write may use. It covers small writes, fragmentation and other processes. */
const MARGIN_SHARE = 1 / 4
/** A process measures again after it has written this share of the margin, so that it notices the writes of others. */
const UNMEASURED_SHARE_MAX = 1 / 4

export class Quota {
  readonly #name: string
  readonly #metrics: () => Promise<string | undefined>
  #measured: Space = UNLIMITED_SPACE
  #measuring: Promise<void> | undefined
  #measuredAt = Number.NEGATIVE_INFINITY
  #bytesSinceMeasuring = 0
  /** The large writes that `#measured` may lack. `endedAt` is in monotonic ms, and Infinity while a write is in flight. */
  #recentWrites: Array<{ readonly bytes: number; endedAt: number }> = []

  constructor(name: string, metrics: () => Promise<string | undefined>) {
    this.#name = name
    this.#metrics = metrics
  }

  async space(): Promise<Space> {
    await this.#refresh()
    return this.#estimate
  }

  /** Calls `write`, which stores this many bytes. Rejects with STORE_FULL instead if they do not fit. */
  async spend<T>(bytes: number, write: () => Promise<T>): Promise<T> {
    if (bytes <= SMALL_WRITE_BYTES_MAX) return write()
    await this.#refresh()
    const { freeBytes } = this.#estimate
    if (freeBytes - bytes < this.#marginBytes) throw noSpaceError(freeBytes, `in ${this.#name}`)
    const recent = { bytes, endedAt: Number.POSITIVE_INFINITY }
    this.#recentWrites.push(recent)
    this.#bytesSinceMeasuring += bytes
    return write().finally(() => {
      recent.endedAt = performance.now()
    })
  }

  get #estimate(): Space {
    const { freeBytes, totalBytes } = this.#measured
    const recentBytes = this.#recentWrites.reduce((sum, { bytes }) => sum + bytes, 0)
    return { freeBytes: Math.max(0, freeBytes - recentBytes), totalBytes }
  }

  get #marginBytes(): number {
    return MARGIN_SHARE * reserveOf(this.#measured.totalBytes, SPACE_DEFAULTS)
  }

  #refresh(): Promise<void> | undefined {
    const now = performance.now()
    const isCurrent =
      now - this.#measuredAt < MEASUREMENT_MS &&
      this.#bytesSinceMeasuring < UNMEASURED_SHARE_MAX * this.#marginBytes
    if (isCurrent) return this.#measuring
    this.#measuredAt = now
    this.#bytesSinceMeasuring = 0
    this.#measuring = this.#metrics().then(text => {
      const space = parseSpace(text ?? '')
      const since = now - (space === undefined ? UNMEASURED_MS_MAX : METRICS_LAG_MS)
      this.#measured = space ?? this.#measured
      this.#recentWrites = this.#recentWrites.filter(({ endedAt }) => endedAt > since)
    })
    return this.#measuring
  }
}

/**
 * Computes free space from the metrics. etcd reuses free pages, but rejects all writes once its file reaches the quota.
 */
function parseSpace(metrics: string): Space | undefined {
  const [quota = 0, file = 0, used = 0] = [
    'server_quota_backend_bytes',
    'mvcc_db_total_size_in_bytes',
    'mvcc_db_total_size_in_use_in_bytes',
  ].map(name => Number(new RegExp(`^etcd_${name} (\\S+)$`, 'm').exec(metrics)?.[1]))
  if (!(quota > 0 && used > 0)) return undefined
  return { freeBytes: file >= quota ? 0 : quota - used, totalBytes: quota }
}
