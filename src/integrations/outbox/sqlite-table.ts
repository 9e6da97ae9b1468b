/** The outbox table in SQLite. No lock is held while scheduling, because it would block all other writers. */

import { NATIVE_TIME } from '../../adapters/system/native-time.ts'
import { sleep } from '../../lib/time/try-again.ts'
import { isWithinTransaction, type Row, type SyncDatabase } from './sql.ts'
import {
  idsOf,
  markedNamespace,
  markOf,
  OLDEST_ROWS_SQL,
  type OutboxTable,
  PENDING_IDS_SQL,
  type RelayRows,
} from './table.ts'

const MARK_TRIGGER = 'carillon_outbox_namespace'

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

  /** SQLite has no table comments, so the mark is in a trigger that never fires. */
  async claimFor(namespace: string): Promise<string | undefined> {
    this.#db.prepare(createMarkSql(namespace)).run()
    const [row] = this.#db
      .prepare(`select sql from sqlite_master where name = '${MARK_TRIGGER}'`)
      .all() as Row[]
    return markedNamespace(row?.sql)
  }

  markSql(namespace: string): string {
    return `drop trigger ${MARK_TRIGGER}; ${createMarkSql(namespace)}`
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

function createMarkSql(namespace: string): string {
  return `create trigger if not exists ${MARK_TRIGGER} before update of id on carillon_outbox when 0 begin select '${markOf(namespace)}'; end`
}
