/**
 * Stores this node's copy of the audit log.
 *
 * - `ue <position>`: an entry, as checksummed JSON.
 * - `ut <task hash> <position>`: the index by task.
 *
 * A position has 40 hex digits: the inverted time (12), an inverted sequence number (7), the quota (1), the start ID of
 * the recording process (12) and the task hash (8). Storage keys are never encrypted, so they contain no names.
 */

import { hexOf, tryDecode, utf8Of } from '../../lib/bytes.ts'
import { parseChecksummedJson, toChecksummedJson, verifyChecksum } from '../../lib/checksum.ts'
import { hash32 } from '../../lib/hash.ts'
import {
  APP_PREFIX,
  type AuditChange,
  type AuditEntry,
  type AuditMatches,
  type AuditQuery,
  type StoredAuditEntry,
} from '../../model/wire/audit.ts'
import { PLACEHOLDER_VALUE, type StoreOp } from '../../ports/store.ts'
import { AUDIT_MARKER_KEY } from './keys.ts'
import type { Identity } from './meta.ts'
import type { SharedStore } from './retrying-store.ts'

const ENTRIES_MAX = 200_000
/** Each quota has its own size limit, so an application's frequent calls displace only each other. */
const QUOTAS = { operators: 'f', application: 'e', frequent: 'd' }
const QUOTA_DIGIT = 19
/** The size limit of each of the application's quotas, relative to that of operators. */
const APP_SHARE = 0.25
const FREQUENT_CALLS = ['schedule', 'cancel', 'send']
/** A buffered change keeps its own time within this bound, because a client's clock may be wrong. */
const BACKDATE_MS_MAX = 60_000
const PAGE_SIZE = 500
const SWEEP_INTERVAL_MS = 3_600_000
const TIME_MAX = 2 ** 48 - 1
const ENTRY_PREFIX = 'ue'
const INDEX_PREFIX = 'ut'
/** Sorts after every hex digit. */
const END = 'g'

interface AuditStoreParts {
  readonly store: { readonly shared: SharedStore; readonly identity: Pick<Identity, 'actor' | 'auditMarker'> }
  readonly now: () => number
  readonly retentionMs: number
}

export class AuditStore {
  readonly #parts: AuditStoreParts
  readonly #entriesMax: number
  #truncatedAt: number | undefined
  #sequence = 0
  /** The writes that wait for `#lastWrite`. They share one sync. */
  #batch: StoreOp[] | undefined
  #lastWrite: Promise<void> | undefined
  #sweptAt = 0
  #addedSinceSweep = 0

  constructor(parts: AuditStoreParts, entriesMax = ENTRIES_MAX) {
    this.#parts = parts
    this.#entriesMax = entriesMax
  }

  /** False until the first entry. An unused log causes no reads and no messages. */
  get isUsed(): boolean {
    return this.#lastWrite !== undefined || this.#parts.store.identity.auditMarker !== undefined
  }

  /** The time of the newest entry that was deleted because of the size limit, or 0. */
  get truncatedAt(): number {
    const { auditMarker } = this.#parts.store.identity
    this.#truncatedAt ??= Number(auditMarker && tryDecode(() => utf8Of(verifyChecksum(auditMarker)))) || 0
    return this.#truncatedAt
  }

  get #retainedSince(): number {
    return this.#parts.now() - this.#parts.retentionMs
  }

  /** Gives a change its time and its position. */
  stamp({ at: madeAt, ...change }: AuditChange): StoredAuditEntry {
    const now = this.#parts.now()
    const at = Math.floor(Math.min(now, Math.max(madeAt ?? now, now - BACKDATE_MS_MAX)))
    const start = hexOf(this.#parts.store.identity.actor.startId).slice(0, 12)
    return [
      timePrefix(at) +
        hex(~this.#sequence++ & 0xfffffff, 7) +
        quotaOf(change) +
        start +
        taskHash(change.task),
      { at, ...change },
    ]
  }

  /** Resolves when the entries are synced. Adding an entry twice has no effect. */
  add(entries: readonly StoredAuditEntry[], truncatedAt = 0): Promise<void> {
    this.#truncatedAt = Math.max(this.truncatedAt, truncatedAt)
    this.#addedSinceSweep += entries.length
    return this.#write(
      entries.flatMap(([position, entry]): StoreOp[] => [
        { type: 'put', key: entryKey(position), value: toChecksummedJson(entry) },
        { type: 'put', key: indexKey(position), value: PLACEHOLDER_VALUE },
      ]),
    )
  }

  async #write(ops: readonly StoreOp[]): Promise<void> {
    const batch = this.#batch ?? []
    for (const op of ops) batch.push(op)
    if (this.#batch !== undefined) return this.#lastWrite
    this.#batch = batch
    const flush = (): Promise<void> => {
      this.#batch = undefined
      batch.push({ type: 'put', key: AUDIT_MARKER_KEY, value: toChecksummedJson(this.truncatedAt) })
      return this.#parts.store.shared.write(batch, { sync: true })
    }
    this.#lastWrite = Promise.resolve(this.#lastWrite).then(flush, flush)
    return this.#lastWrite
  }

  /** Omits the positions that have no entry. */
  async get(positions: readonly string[]): Promise<StoredAuditEntry[]> {
    const values = await this.#parts.store.shared.getMany(positions.map(entryKey))
    return positions.flatMap((position, i): StoredAuditEntry[] => {
      const value = values[i]
      if (value === undefined) return []
      return [[position, parseChecksummedJson(value, 'an audit log entry', entry => entry as AuditEntry)]]
    })
  }

  async missing(positions: readonly string[]): Promise<string[]> {
    const values = await this.#parts.store.shared.getMany(positions.map(entryKey))
    const since = this.#retainedSince
    return positions.filter((position, i) => values[i] === undefined && timeOf(position) >= since)
  }

  /** Returns up to `limit + 1` matches, so that the caller knows whether another page follows. */
  async find(query: AuditQuery): Promise<AuditMatches> {
    const { task, until = TIME_MAX, after, limit } = query
    const since = Math.max(query.since ?? 0, this.#retainedSince)
    const prefix = task === undefined ? ENTRY_PREFIX : INDEX_PREFIX + taskHash(task)
    const entries: StoredAuditEntry[] = []
    for await (const page of this.positions(
      prefix,
      (after ?? timePrefix(until)) + END,
      timePrefix(since) + END,
    )) {
      entries.push(...(await this.get(page)).filter(([, entry]) => matches(entry, query)))
      if (entries.length > limit) break
    }
    return {
      entries: entries.slice(0, limit + 1),
      truncatedAt: this.truncatedAt >= since ? this.truncatedAt : 0,
    }
  }

  /** Yields pages of positions, newest first. No cursor stays open while the caller handles a page. */
  async *positions(prefix = ENTRY_PREFIX, from = '', to = END): AsyncGenerator<string[]> {
    for (let next = from; next < to; ) {
      const range = { gte: Buffer.from(prefix + next), lt: Buffer.from(prefix + to), values: false }
      const cursor = this.#parts.store.shared.cursor(range)
      const keys = await cursor.next(PAGE_SIZE).finally(() => cursor.close())
      if (keys.length === 0) return
      const page = keys.map(([key]) => utf8Of(key).slice(prefix.length))
      yield page
      next = page.at(-1) + END
    }
  }

  get isSweepDue(): boolean {
    if (!this.isUsed) return false
    const hasGrown = this.#addedSinceSweep > this.#entriesMax / 10
    return hasGrown || Math.abs(this.#parts.now() - this.#sweptAt) >= SWEEP_INTERVAL_MS
  }

  /** Deletes expired entries, and the oldest entries beyond each quota's size limit. */
  async sweep(): Promise<void> {
    this.#sweptAt = this.#parts.now()
    this.#addedSinceSweep = 0
    const since = this.#retainedSince
    const counts: Record<string, number> = {}
    for await (const page of this.positions()) {
      const ops: StoreOp[] = []
      for (const position of page) {
        const at = timeOf(position)
        if (at >= since) {
          const quota = position.charAt(QUOTA_DIGIT)
          counts[quota] = (counts[quota] ?? 0) + 1
          if (counts[quota] <= this.#entriesMax * (quota === QUOTAS.operators ? 1 : APP_SHARE)) continue
          this.#truncatedAt = Math.max(this.truncatedAt, at)
        }
        ops.push({ type: 'del', key: entryKey(position) }, { type: 'del', key: indexKey(position) })
      }
      if (ops.length > 0) await this.#write(ops)
    }
  }
}

function matches(entry: AuditEntry, query: AuditQuery): boolean {
  const { task = entry.task, by = entry.by, call = entry.call, hidden = [] } = query
  const isBy = by === entry.by || (by === APP_PREFIX && entry.by.startsWith(by))
  return task === entry.task && isBy && call === entry.call && !hidden.includes(entry.call)
}

function quotaOf({ by, call }: AuditChange): string {
  if (!by.startsWith(APP_PREFIX)) return QUOTAS.operators
  return FREQUENT_CALLS.includes(call) ? QUOTAS.frequent : QUOTAS.application
}

function hex(value: number, digits: number): string {
  return value.toString(16).padStart(digits, '0')
}

function timePrefix(at: number): string {
  return hex(TIME_MAX - Math.min(TIME_MAX, Math.max(0, Math.ceil(at))), 12)
}

function timeOf(position: string): number {
  return TIME_MAX - Number.parseInt(position.slice(0, 12), 16)
}

function taskHash(task = ''): string {
  return hex(hash32(task) >>> 0, 8)
}

function entryKey(position: string): Uint8Array {
  return Buffer.from(ENTRY_PREFIX + position)
}

function indexKey(position: string): Uint8Array {
  return Buffer.from(INDEX_PREFIX + position.slice(-8) + position)
}
