/**
 * Keeps a reserve of disk space on PostgreSQL, which reveals that its disk is full only by rejecting a write.
 *
 * The table `reserve` occupies the reserve as a file. At the first "disk full" error, that table is dropped, so
 * that the rejected write can succeed. The capacity is then known, and is recorded for all processes in a comment on the
 * table `version`. Nodes and clients treat it like the quota of any other database, until the disk has space again.
 *
 * Invariant: the table's files never fill the disk a second time. Free pages in one file are useless to another, so a
 * small index could not grow then. Writes therefore wait for a vacuum before dead rows can take the remaining space.
 */

import { reserveOf, SPACE_DEFAULTS } from '../../../../engine/disk-space.ts'
import { isCarillonError } from '../../../../errors.ts'
import type { Space } from '../../../../ports/store.ts'
import { UNLIMITED_SPACE } from '../database-store.ts'
import type { Database } from './database.ts'

/** A smaller table gets no reserve. It has not filled the disk, and can free nothing. */
const RESERVED_FROM_BYTES = 8 * 2 ** 20
/** A process measures again after it has written this much, so an idle process sends no statements. */
const UNMEASURED_BYTES_MAX = 2 ** 20
/** The reserve grows in steps of this size, so that it delays no write by more than a few milliseconds. */
const GROWTH_STEP_BYTES = 2 ** 20
/** The share of the free space that one process may write between two vacuums. Other processes write too. */
const UNVACUUMED_SHARE_MAX = 1 / 4
/** On a full disk, a measurement scans the table. The pause after it is this multiple of its duration. */
const PAUSE_FACTOR = 10
/** Writes may have freed space, so they end that pause after this long, or after the measurement's duration. */
const PAUSE_AFTER_WRITES_MS = 5000
/** The interval between checks of whether a full disk has space again. It doubles, because a failed check fills the disk. */
const PROBE_MS_MIN = 30_000
const PROBE_MS_MAX = 600_000

const STATE_SQL = `select pg_total_relation_size('carillon.entries'), pg_relation_size(to_regclass('carillon.reserve')),
  substring(obj_description('carillon.version'::regclass, 'pg_class') from '^The disk is full at (\\d+) bytes'),
  (select pg_has_role(relowner, 'usage') and has_schema_privilege(relnamespace, 'create')
    from pg_class where oid = 'carillon.version'::regclass)`
/** The constants estimate the unused parts of pages, a row's header and its index entry. */
const LIVE_BYTES_SQL =
  'select sum(1.05 * (2 * octet_length(key) + octet_length(value)) + 64) from carillon.entries'
/** Autovacuum would make the space of deleted rows reusable too late. */
const VACUUM_SQL = 'vacuum (skip_locked, truncate false) carillon.entries'
const LOCK_TIMEOUT_SQL = 'set local lock_timeout = 500;'

/** Each row takes a kilobyte of the file, but only one byte of a dump. The table is absent from the write-ahead log. */
const growSql = (table: 'reserve' | 'probe', bytes: number): string => `${LOCK_TIMEOUT_SQL}
  create unlogged table if not exists carillon.${table} (filler name) with (fillfactor = 10);
  do $$ begin
    while pg_relation_size('carillon.${table}') < ${bytes} loop
      insert into carillon.${table} select '' from generate_series(1, 250);
    end loop;
  end $$;`

interface State {
  readonly tableBytes: number
  readonly reserveBytes: number
  /** 0 unless the disk is full. */
  readonly capacityBytes: number
  /** False for a role that may only read and write rows. It respects a recorded capacity, but keeps no reserve. */
  readonly isOwner: boolean
}

export class PostgresSpace {
  readonly full = 'no disk space left'
  readonly #database: Database
  #measured: Space | undefined
  /** The database's `writtenBytes` when `#measured` was taken. */
  #measuredAtBytes = 0
  #liveBytes = Number.POSITIVE_INFINITY
  #refreshing: Promise<void> | undefined
  #releasing: Promise<void> | undefined
  /** These times are in monotonic ms. */
  #refreshAfterWritesAt = 0
  #refreshAt = 0
  /** Undefined unless the disk is full. */
  #probe: { readonly at: number; readonly pauseMs: number } | undefined

  constructor(database: Database) {
    this.#database = database
    database.spaceGuard = { afterWrite: () => this.#awaitVacuum(), onFull: () => this.#release() }
  }

  /** Only the first call waits for the server. */
  async ask(): Promise<Space> {
    const now = performance.now()
    const isOutdated =
      this.#measured === UNLIMITED_SPACE
        ? this.#unmeasuredBytes >= UNMEASURED_BYTES_MAX
        : this.#unmeasuredBytes > 0 && now >= this.#refreshAfterWritesAt
    if (isOutdated || now >= this.#refreshAt) {
      const refreshing = this.#refreshOnce()
      if (this.#measured === undefined) await refreshing
      else refreshing.catch(() => undefined)
    }
    const { freeBytes, totalBytes } = this.#measured ?? UNLIMITED_SPACE
    // A store with no free bytes stays closed after an outage, but this figure is only an estimate.
    return { freeBytes: Math.max(1, freeBytes - this.#unmeasuredBytes), totalBytes }
  }

  #awaitVacuum(): Promise<void> | undefined {
    const bytesMax = UNVACUUMED_SHARE_MAX * (this.#measured ?? UNLIMITED_SPACE).freeBytes
    if (this.#unmeasuredBytes < Math.max(UNMEASURED_BYTES_MAX, bytesMax)) return undefined
    return this.#refreshOnce().catch(() => undefined)
  }

  #refreshOnce(): Promise<void> {
    this.#refreshing ??= this.#refresh().finally(() => {
      this.#refreshing = undefined
    })
    return this.#refreshing
  }

  get #unmeasuredBytes(): number {
    return this.#database.writtenBytes - this.#measuredAtBytes
  }

  async #refresh(): Promise<void> {
    const database = this.#database
    await this.#releasing
    const [startedAt, writtenBytes] = [performance.now(), database.writtenBytes]
    const { tableBytes, reserveBytes, capacityBytes, isOwner } = await this.#readState()
    // The state is about to change.
    if (this.#releasing !== undefined) return this.#refresh()
    if (capacityBytes === 0) {
      this.#remember(UNLIMITED_SPACE, writtenBytes, Number.POSITIVE_INFINITY)
      this.#probe = undefined
      this.#liveBytes = Number.POSITIVE_INFINITY
      if (isOwner && tableBytes >= RESERVED_FROM_BYTES && reserveBytes < reserveFor(tableBytes))
        await this.#grow(reserveBytes, reserveFor(2 * tableBytes))
      return
    }
    if (this.#unmeasuredBytes > 0) await database.maintain(VACUUM_SQL).catch(() => undefined)
    const rows = await database.maintain(LIVE_BYTES_SQL).catch(() => undefined)
    // After a failed scan, the previous size is the best estimate.
    if (rows !== undefined) this.#liveBytes = Math.ceil(Number(rows[0]?.[0]))
    const freeBytes = capacityBytes - Math.min(tableBytes, this.#liveBytes)
    const now = performance.now()
    const refreshAt = now + PAUSE_FACTOR * (now - startedAt)
    this.#remember({ freeBytes, totalBytes: capacityBytes }, writtenBytes, refreshAt)
    this.#refreshAfterWritesAt = now + Math.max(PAUSE_AFTER_WRITES_MS, now - startedAt)
    this.#probe ??= { at: now + PROBE_MS_MIN, pauseMs: PROBE_MS_MIN }
    if (!isOwner || now < this.#probe.at) return
    const pauseMs = Math.min(PROBE_MS_MAX, 2 * this.#probe.pauseMs)
    this.#probe = { at: now + pauseMs, pauseMs }
    // The disk must hold the largest reserve, and have room beside it.
    const probe = growSql('probe', reserveFor(2 * tableBytes) + reserveFor(tableBytes))
    await database
      .maintain(`${probe} drop table carillon.probe; comment on table carillon.version is null`)
      .catch(() => undefined)
  }

  /** Uses the write connection, because users size their connection limits for three per process. */
  async #grow(fromBytes: number, toBytes: number): Promise<void> {
    try {
      for (let bytes = fromBytes; bytes < toBytes; ) {
        if (this.#releasing !== undefined || this.#measured !== UNLIMITED_SPACE) return
        bytes = Math.min(toBytes, bytes + GROWTH_STEP_BYTES)
        await this.#database.betweenWrites(growSql('reserve', bytes))
      }
    } catch (error) {
      // After any other error, the next measurement tries again.
      if (isCarillonError(error, 'STORE_FULL')) await this.#release()
    }
  }

  #remember(space: Space, writtenBytes: number, refreshAt: number): void {
    this.#measured = space
    this.#measuredAtBytes = writtenBytes
    this.#refreshAt = refreshAt
  }

  /** Never rejects, because the next rejected write tries again. */
  #release(): Promise<void> {
    this.#releasing ??= this.#dropReserve()
      .catch(() => undefined)
      .finally(() => {
        this.#releasing = undefined
      })
    return this.#releasing
  }

  async #dropReserve(): Promise<void> {
    const database = this.#database
    const { tableBytes, reserveBytes, capacityBytes, isOwner } = await this.#readState()
    if (!isOwner || tableBytes + reserveBytes < RESERVED_FROM_BYTES) return
    // The comment needs disk space, which the drop frees only when it commits.
    await database.betweenWrites(`${LOCK_TIMEOUT_SQL} drop table if exists carillon.reserve`)
    this.#refreshAt = 0
    if (capacityBytes > 0) return void (await database.maintain(VACUUM_SQL))
    // Another process may have dropped the reserve just now.
    const freeBytes = Math.max(reserveBytes, Math.ceil(reserveOf(tableBytes, SPACE_DEFAULTS)))
    const totalBytes = tableBytes + freeBytes
    await database.betweenWrites(
      `${LOCK_TIMEOUT_SQL} comment on table carillon.version is 'The disk is full at ${totalBytes} bytes'`,
    )
    this.#remember({ freeBytes, totalBytes }, database.writtenBytes, 0)
  }

  async #readState(): Promise<State> {
    const [[table, reserve, capacity, isOwner] = []] = await this.#database.query(STATE_SQL, [])
    return {
      tableBytes: Number(table),
      reserveBytes: Number(reserve),
      capacityBytes: Number(capacity),
      isOwner: isOwner === true,
    }
  }
}

/** A small table can consist of the journal alone, whose flush temporarily needs as much space again. */
function reserveFor(tableBytes: number): number {
  return Math.min(tableBytes, SPACE_DEFAULTS.freeBytesMin)
}
