/**
 * `carillon/guard`: helpers that prevent a retried run from repeating an external side effect.
 * - For a SQL database, call `once()` or `latest()` inside your transaction. `guardTables()` creates their
 *   tables.
 * - For an HTTP API that supports the `Idempotency-Key` header, use `fetchOnce()`.
 * - For any storage with conditional writes, use `compareAndSet()`.
 */

export type { Pool, SqlTag, SyncDatabase, Transaction } from '../outbox/sql.ts'
export type { FencedRun, KeyedRun } from './fence.ts'
export { type Cell, compareAndSet, type Kept } from './fence.ts'
export { type FetchOnceOptions, fetchOnce } from './fetch-once.ts'
export { latest, type OnceOptions, once } from './in-transaction.ts'
export { type GuardTables, type GuardTablesOptions, guardTables } from './tables.ts'
