/**
 * Applies two settings to every statement, whatever the defaults of the role or database are.
 *
 * - The isolation level is read committed. At a stricter level, concurrent lease renewals abort each other.
 * - Waits for locks have a timeout. A session that waits for a lock does not notice that its connection has closed, so
 *   abandoned statements would use up the server's connections. The timeout must be set before the statement is parsed,
 *   because parsing takes the table locks.
 *
 * A direct session is configured once. Behind a pooler, the settings precede each statement in the same pipeline. The
 * server runs a pipeline as one transaction, which needs neither BEGIN nor another round trip.
 */

import { isDirectSession } from './prepared-statements.ts'

/** The parts of a `pg` client that send statements and protocol messages. */
interface Client {
  readonly connection: {
    readonly stream: { cork(): void; uncork(): void }
    parse(statement: { name: string; text: string; types: [] }, more: boolean): void
    bind(portal: object, more: boolean): void
    describe(portal: { type: string }, more: boolean): void
    execute(portal: object, more: boolean): void
  }
  query(
    config: string | QueryConfig,
  ): Promise<{ readonly rows: unknown[][]; readonly rowCount: number | null }>
}

interface QueryConfig {
  readonly text: string
  readonly queryMode?: 'extended'
}

const preludes = new WeakMap<Client, readonly string[]>()

/** Call this in a new session, after `enablePreparedStatements`. */
export async function configureTransactions(client: Client, lockTimeoutMs: number): Promise<void> {
  if (isDirectSession(client)) {
    await client.query(
      `set lock_timeout = ${lockTimeoutMs}; set default_transaction_isolation = 'read committed'`,
    )
    return
  }
  const stricter = await client.query(
    `select 1 where current_setting('transaction_isolation') <> 'read committed'`,
  )
  // SET TRANSACTION and SET LOCAL would each log a warning, because the transaction has no BEGIN.
  preludes.set(client, [
    ...(stricter.rowCount === 0 ? [] : [`set transaction_isolation = 'read committed'`]),
    `select set_config('lock_timeout', '${lockTimeoutMs}', true)`,
  ])
}

/** Runs a statement with the settings. The client must be idle. */
export async function queryWithSettings(client: Client, config: QueryConfig): Promise<unknown[][]> {
  const prelude = preludes.get(client)
  if (prelude === undefined) return (await client.query(config)).rows
  const { connection } = client
  connection.stream.cork()
  for (const text of prelude) {
    connection.parse({ name: '', text, types: [] }, true)
    connection.bind({}, true)
    connection.describe({ type: 'P' }, true)
    connection.execute({}, true)
  }
  // The driver ends the pipeline, and returns one result for each of its statements.
  const results = client.query({ ...config, queryMode: 'extended' })
  connection.stream.uncork()
  return [await results].flat().at(-1)?.rows ?? []
}
