/**
 * `carillon/outbox`: schedules tasks as part of a transaction in your own database.
 *
 * `enqueue()` inserts a row in your transaction. `relayOutbox()` schedules the tasks of committed rows and
 * then deletes the rows. Each task has a deduplication key, so a relay that crashes between these two actions
 * creates no duplicate.
 * @module
 */

export { type EnqueuedTask, enqueue } from './enqueue.ts'
export { type OutboxRelay, type RelayOptions, relayOutbox } from './relay.ts'
export type { Pool, SqlTag, SyncDatabase, Transaction } from './sql.ts'
