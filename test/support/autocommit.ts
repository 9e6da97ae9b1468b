import { type Pool, run, type SqlTag, type Transaction } from '../../src/integrations/outbox/sql.ts'

/** Lets `enqueue()` write through a pool, where each row is a transaction of its own. */
export function autocommit(pool: Pool): SqlTag {
  return (strings, ...values) => run(pool as unknown as Transaction, strings, ...values)
}
