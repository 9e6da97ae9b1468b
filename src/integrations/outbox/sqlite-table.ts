/** The outbox table in SQLite. No lock is held while scheduling, because it would block all other writers. */

import { NATIVE_TIME } from '../../adapters/system/native-time.ts'
import { sleep } from '../../lib/time/try-again.ts'
import { isWithinTransaction, type Row, type SyncDatabase } from './sql.ts'
import { idsOf, OLDEST_ROWS_SQL, type OutboxTable, PENDING_IDS_SQL, type RelayRows } from './table.ts'

export class SqliteOutboxTable implements OutboxTable {
  readonly #db: SyncDatabase
  #selectPending: ReturnType<SyncDatabase['prepare']> | undefined

  constructor(db: SyncDatabase) {
    this.#db = db
  }

  async prepare(): Promise<void> {
    this.#db
      .prepare(
        'create table if not exists carillon_outbox (id text primary key, tasks text not null, refused text)',
      )
      .run()
  }

  async mayHaveRows(): Promise<boolean> {
    return true
  }

  async pendingIds(): Promise<readonly string[]> {
    return isWithinTransaction(this.#db) ? [] : idsOf(this.#db.prepare(PENDING_IDS_SQL).all() as Row[])
  }

  async processBatch(relay: RelayRows): Promise<number> {
    // Inside the application's transaction, this connection would see uncommitted rows.
    if (isWithinTransaction(this.#db)) return 0
    this.#selectPending ??= this.#db.prepare(`select id, tasks ${OLDEST_ROWS_SQL}`)
    const rows = this.#selectPending.all() as Row[]
    if (rows.length === 0) return 0
    const { done, rejected, rewritten } = await relay(rows)
    await this.#waitForTransactionEnd()
    for (const [id, tasks] of rewritten ?? [])
      this.#db.prepare('update carillon_outbox set tasks = ? where id = ?').run(tasks, id)
    for (const id of done) this.#db.prepare('delete from carillon_outbox where id = ?').run(id)
    for (const [id, why] of rejected)
      this.#db.prepare('update carillon_outbox set refused = ? where id = ?').run(why, id)
    return rows.length
  }

  /** Waits for the application's transaction to end, because a rollback would restore the deleted rows. */
  async #waitForTransactionEnd(): Promise<void> {
    while (isWithinTransaction(this.#db)) await sleep(NATIVE_TIME, 1)
  }
}
