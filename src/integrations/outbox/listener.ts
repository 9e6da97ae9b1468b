/**
 * Lets an idle relay wait for a PostgreSQL notification instead of polling.
 *
 * PostgreSQL commits notifying transactions one at a time, so a writer notifies only while the relays wait. One waiting
 * relay holds an advisory lock. The table's trigger tries to share that lock until its transaction ends, and notifies
 * if it cannot.
 *
 * Invariant: while the lock is held, every uncommitted row will notify. A writer that does not notify shares the lock, so
 * no relay can take the lock before that writer's row is visible. The relay looks for rows after it has taken the lock.
 * If the holder dies, the other relays notice at their next check. Tested by test/integrations/outbox/idle.long.test.ts.
 */

import { monotonicNow, setTimer } from '../../adapters/system/native-time.ts'
import { printable } from '../../lib/text.ts'
import { backoffMs } from '../../lib/time/try-again.ts'
import type { Timer } from '../../ports/clock.ts'
import type { Row } from './sql.ts'
import { IS_PENDING_SQL } from './table.ts'
import { LOCK_TIMEOUT_MS, TIMEOUT_MS, withTimeout } from './timed-pool.ts'

interface PgClient {
  /** The backend's process ID, according to the server that accepted the connection. */
  readonly processID?: number
  connect(): Promise<unknown>
  query(config: { text: string; query_timeout: number }): Promise<{ readonly rows: readonly Row[] }>
  end(): Promise<void>
  on(event: 'error' | 'notification', listener: () => void): unknown
  unref?(): void
}

interface PgPool extends Pick<PgClient, 'query'> {
  readonly Client: new (options: object) => PgClient
  readonly options: { readonly allowExitOnIdle?: boolean }
  readonly ending?: boolean
}

interface ListenerParts {
  readonly pool: PgPool
  readonly pollMs: number
  /** Called when the relay must resume polling. */
  readonly wake: () => void
  readonly log: (line: string) => void
}

/** The listener's connection, and the table that the pool's search path selects. */
interface Session {
  readonly client: PgClient
  readonly oid: number
  /** The quoted name of the table's schema. */
  readonly schema: string
}

/** The first key of the advisory lock. The second key is the table's OID. */
const LOCK_CLASS = 1667330668
/** How often a waiting relay checks its connection, the lock, and the table for rows that bypassed the trigger. */
const CHECK_MS = 2000
const RETRY = { firstMs: 1000, maxMs: 60_000 }
/** SQLSTATE classes that a retry cannot fix: a missing privilege, function or feature. */
const PERMANENT_STATES = /^(?:42501|42883|42601|0A)/

export function isPgPool(db: unknown): db is PgPool {
  const { Client, options } = db as Partial<PgPool>
  return typeof Client === 'function' && typeof options === 'object'
}

export class OutboxListener {
  readonly #parts: ListenerParts
  #client: PgClient | undefined
  #session: Session | undefined
  /** `starting` lasts from the request for the lock until the table is known to be empty. */
  #state: 'polling' | 'starting' | 'waiting' = 'polling'
  #holdsLock = false
  #isBusy = false
  #failures = 0
  #retryAt = 0
  #timer: Timer | undefined

  constructor(parts: ListenerParts) {
    this.#parts = parts
  }

  /** True if `wake` will be called for the next row, so the relay need not poll. */
  get isWaiting(): boolean {
    return this.#state === 'waiting'
  }

  /** Tries to start waiting. The relay polls meanwhile, so a slow connection delays no task. */
  startWaiting(): void {
    if (!this.#isBusy && !this.isWaiting && monotonicNow() >= this.#retryAt)
      void this.#run(() => this.#start())
  }

  /** Disconnects if the application has ended the pool, because the connection would keep the process alive. */
  closeIfPoolEnded(): void {
    if (this.#parts.pool.ending === true) this.#giveUp()
  }

  async close(): Promise<void> {
    this.#retryAt = Number.POSITIVE_INFINITY
    this.#state = 'polling'
    // Release the lock, so that another relay can listen or poll in this relay's place.
    if (this.#session !== undefined) await this.#unlock(this.#session).catch(ignore)
    await this.#disconnect()
  }

  /** Executes one operation at a time, and releases the lock afterwards unless the relay waits. */
  async #run(operation?: () => Promise<void>): Promise<void> {
    this.#isBusy = true
    try {
      await operation?.()
      if (!this.isWaiting && this.#holdsLock && this.#session !== undefined) await this.#unlock(this.#session)
    } catch (error) {
      this.#fail(error)
    }
    this.#isBusy = false
  }

  async #start(): Promise<void> {
    const session = this.#session ?? (await this.#connect())
    if (session === undefined) return this.#giveUp()
    this.#state = 'starting'
    const { lock } = await firstRow(
      session.client,
      `select case when not ${hasTriggerSql(session)} then 'no trigger'
        when pg_try_advisory_lock(${lockOf(session)}) then 'own'
        when pg_try_advisory_xact_lock_shared(${lockOf(session)}) then 'writer' else 'other relay' end as lock`,
    )
    this.#holdsLock = lock === 'own'
    // The timeout frees the lock of a frozen process.
    if (this.#holdsLock) await firstRow(session.client, idleTimeoutSql(this.#checkMs + 2 * TIMEOUT_MS))
    // If the table has been replaced and has a trigger, this fails. The listener then reconnects and finds the new table.
    if (lock === 'no trigger') await firstRow(this.#parts.pool, createTriggerSql(session))
    if (lock === 'own' || lock === 'other relay') await this.#check(session)
    else this.#stopWaiting()
    this.#failures = 0
  }

  /** Returns undefined if the connection cannot be used for notifications. */
  async #connect(): Promise<Session | undefined> {
    const { pool } = this.#parts
    const client = new pool.Client(pool.options)
    this.#client = client
    client.on('error', () => this.#client === client && this.#fail(undefined))
    client.on('notification', () => this.#stopWaiting())
    await withTimeout(client.connect())
    if (pool.options.allowExitOnIdle === true) client.unref?.()
    // A pooler invents a process ID. It would lose notifications, and leave the lock on a shared connection.
    // A transaction that has notified cannot be prepared for a two-phase commit.
    const { usable } = await firstRow(
      client,
      `select pg_backend_pid() = ${client.processID ?? 0} and current_setting('max_prepared_transactions') = '0' as usable`,
    )
    if (usable !== true) return undefined
    const { oid, schema } = await firstRow(
      pool,
      "select oid, relnamespace::regnamespace::text as schema from pg_class where oid = 'carillon_outbox'::regclass",
    )
    const session = { client, oid: Number(oid), schema: String(schema) }
    // Other databases that speak this protocol fail here, before they get a trigger that would make inserts fail.
    await firstRow(
      client,
      `listen ${channelOf(session)}; set lock_timeout = ${LOCK_TIMEOUT_MS}; set default_transaction_isolation = 'read committed';
      select pg_try_advisory_xact_lock_shared(${lockOf(session)}), pg_notify('carillon_outbox_unused', '')`,
    )
    if (this.#client !== client) throw new Error('The connection was closed.')
    this.#session = session
    return session
  }

  get #checkMs(): number {
    return Math.ceil(Math.max(CHECK_MS, this.#parts.pollMs))
  }

  /** Waits until the next check if the table is empty and a relay holds the lock. */
  async #check(session: Session): Promise<void> {
    if (this.#parts.pool.ending === true) return this.#giveUp()
    const isLocked = this.#holdsLock ? 'true' : `not pg_try_advisory_xact_lock_shared(${lockOf(session)})`
    const { idle } = await firstRow(
      session.client,
      `select ${isLocked} and not exists (select from ${session.schema}.carillon_outbox where ${IS_PENDING_SQL}) as idle`,
    )
    if (idle !== true || this.#state === 'polling') return this.#stopWaiting()
    this.#state = 'waiting'
    this.#timer = setTimer(this.#checkMs, () => void this.#run(() => this.#check(session)), { ref: false })
  }

  #stopWaiting(): void {
    const wasWaiting = this.isWaiting
    this.#state = 'polling'
    this.#timer?.cancel()
    if (!wasWaiting) return
    if (!this.#isBusy) void this.#run()
    this.#parts.wake()
  }

  /** Also wakes the relays that rely on the lock. */
  async #unlock(session: Session): Promise<void> {
    this.#holdsLock = false
    // The connection is silent while the relay polls, so the timeout would close it.
    await firstRow(
      session.client,
      `select pg_advisory_unlock_all(), pg_notify('${channelOf(session)}', ''), (${idleTimeoutSql(0)})`,
    )
  }

  #fail(error: unknown): void {
    const { code = '', message = '' } = (error ?? {}) as { code?: string; message?: string }
    if (PERMANENT_STATES.test(code)) {
      this.#parts.log(
        `The outbox relay cannot wait for notifications, so it polls: ${printable(message)}. Create the trigger as described in the outbox guide, or pass listen: false.`,
      )
      return this.#giveUp()
    }
    this.#retryAt = Math.max(this.#retryAt, monotonicNow() + backoffMs(RETRY, ++this.#failures))
    void this.#disconnect()
  }

  #giveUp(): void {
    this.#retryAt = Number.POSITIVE_INFINITY
    void this.#disconnect()
  }

  async #disconnect(): Promise<void> {
    const client = this.#client
    this.#client = undefined
    this.#session = undefined
    this.#holdsLock = false
    this.#stopWaiting()
    if (client !== undefined) await withTimeout(client.end()).catch(ignore)
  }
}

function lockOf({ oid }: Session): string {
  return `${LOCK_CLASS}, ${oid | 0}`
}

function channelOf({ oid }: Session): string {
  return `carillon_outbox_${oid}`
}

/** Does nothing before PostgreSQL 14, which added the setting. */
function idleTimeoutSql(ms: number): string {
  return `select set_config('idle_session_timeout', '${ms}', false) where current_setting('server_version_num')::int >= 140000`
}

function hasTriggerSql({ oid }: Session): string {
  return `exists (select from pg_trigger where tgrelid = ${oid} and tgname = 'carillon_outbox_wake')`
}

/** Writers queue behind the table lock that this statement needs, so it waits only briefly. */
function createTriggerSql({ schema }: Session): string {
  return `set local lock_timeout = 20;
create or replace function ${schema}.carillon_outbox_wake() returns trigger language plpgsql as $$
begin
  if not pg_try_advisory_xact_lock_shared(${LOCK_CLASS}, tg_relid::int) then
    perform pg_notify('carillon_outbox_' || tg_relid, '');
  end if;
  return null;
end $$;
create trigger carillon_outbox_wake after insert or update on ${schema}.carillon_outbox
  for each statement execute procedure ${schema}.carillon_outbox_wake()`
}

async function firstRow(db: Pick<PgClient, 'query'>, text: string): Promise<Row> {
  // The driver's own timeout makes a pool discard the connection.
  return (await withTimeout(db.query({ text, query_timeout: TIMEOUT_MS }))).rows?.[0] ?? {}
}

function ignore(): void {}
