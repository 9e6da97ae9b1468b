/**
 * Stores slots as rows of `carillon.places`. Leases use the server's clock.
 *
 * Every write checks the row's epoch under a `for key share` lock. Taking a slot raises the epoch, which waits for
 * in-flight writes and blocks the old holder's later writes.
 */

import { META_KEY } from '../../../../engine/store/keys.ts'
import { readStoreIds } from '../../../../engine/store/meta.ts'
import { plainBytes } from '../../../../lib/bytes.ts'
import { MESH_KEY } from '../../../../protocols/membership/persistence.ts'
import type { Mailbox } from '../../../network/database/messages.ts'
import type { SlotHolder } from '../../../system/process-identity.ts'
import {
  type DatabaseSlots,
  FAILOVER_GRACE_MS,
  type HeldSlot,
  type KnownSlot,
  LEASE_MS,
  type Renewal,
  type SlotClaim,
} from '../slots.ts'
import type { Database, Row } from './database.ts'
import { PostgresMessages } from './messages.ts'
import { isLockFreeSql } from './session-lock.ts'
import { lastWriteIdSql } from './write-id.ts'

const LEASE_INTERVAL_SQL = `interval '${LEASE_MS} ms'`
const LEASE_EXPIRY_SQL = `clock_timestamp() + ${LEASE_INTERVAL_SQL}`
const IS_EXPIRED = `greatest(held_until, pg_postmaster_start_time() + ${LEASE_INTERVAL_SQL}) < clock_timestamp()`
const MS_SINCE_RENEWAL_SQL = `extract(epoch from clock_timestamp() - held_until) * 1000 + ${LEASE_MS}`
const SERVER_ADDRESS_SQL = `concat(inet_server_addr(), ' ', inet_server_port())`
const SERVER_START_SQL = 'extract(epoch from pg_postmaster_start_time())::text'
/** The holder's fields that identify the server on which it has last renewed its lease. */
const SERVER_FIELDS_SQL = `jsonb_build_object('server', ${SERVER_ADDRESS_SQL}, 'serverStart', ${SERVER_START_SQL})`
/**
 * Identifies this server if the lease was last renewed on another one, and is otherwise null. A server that has started
 * at the same address after that renewal has only been restarted.
 */
const NEW_PRIMARY_SQL = `case when holder ->> 'server' <> ${SERVER_ADDRESS_SQL} or (holder ->> 'serverStart' <> ${SERVER_START_SQL}
    and pg_postmaster_start_time() < held_until - ${LEASE_INTERVAL_SQL}) then ${SERVER_START_SQL} end`
const HELD_SLOT_COLUMNS = `place, epoch, token, holder, held_until::text, ${MS_SINCE_RENEWAL_SQL}, addresses, ${IS_EXPIRED}, ${NEW_PRIMARY_SQL}`
/**
 * Returns the columns of a KnownSlot. $1 is the key of the metadata record, which contains the member ID. $2 is the key
 * of this process's session lock, or 0 if it has none. Without a lock of its own, a process checks no other locks.
 */
const knownSlotColumns = (hasLock: boolean): string =>
  `${HELD_SLOT_COLUMNS}, (select value from carillon.entries e where e.place = p.place and key = $1),
   ${hasLock ? isLockFreeSql(`nullif(nullif((holder ->> 'sessionLock')::bigint, 0), $2)`) : 'nullif($2::bigint, 0)'}`
/**
 * Limits the wait for a row lock to 500 ms, because other slots share the connection. A suspended node, or a commit
 * that waits for a standby, could hold the lock for a long time.
 */
const SHORT_LOCK_TIMEOUT = `set_config('lock_timeout', '500ms', true)`

export class PostgresSlots implements DatabaseSlots {
  readonly #database: Database
  /** The latest primary on which this process has found a lease of another server, and when, in monotonic ms. */
  #newPrimary: { readonly id: unknown; readonly foundAt: number } | undefined

  constructor(database: Database) {
    this.#database = database
  }

  get name(): string {
    return this.#database.name
  }

  async held(count: number): Promise<HeldSlot[]> {
    const rows = await this.#database.control(
      `select ${HELD_SLOT_COLUMNS} from carillon.places where place <= $1 and token is not null order by place`,
      [count],
    )
    return rows.map(row => this.#toHeldSlot(row))
  }

  async all(): Promise<KnownSlot[]> {
    const { key = 0 } = this.#database.sessionLock
    const rows = await this.#database.control(
      `select ${knownSlotColumns(key !== 0)} from carillon.places p order by place`,
      [META_KEY, key],
    )
    return rows.map(row => this.#toKnownSlot(row))
  }

  async take(slot: number, { token, holder, dead, asMesh }: SlotClaim): Promise<string | undefined> {
    // Insert separately. An upsert handles only one unique index, so concurrent inserts could fail on the other index.
    if (holder.isStandIn !== true)
      await this.#database.write(
        'insert into carillon.places (place, epoch) values ($1, 0) on conflict do nothing',
        [slot],
      )
    const [row] = await this.#database.write(
      `update carillon.places
       set epoch = epoch + 1, token = $2, holder = $3::jsonb || ${SERVER_FIELDS_SQL}, held_until = ${LEASE_EXPIRY_SQL}, addresses = ${asMesh ? `'[]'` : 'null'}
       ${holder.isStandIn === true ? `from ${SHORT_LOCK_TIMEOUT}` : ''}
       where place = $1 and (token is null or epoch = $4 or ${IS_EXPIRED}) returning epoch`,
      [slot, token, JSON.stringify(holder), dead],
    )
    return row && String(row[0])
  }

  async renew(slot: number, token: string, withSlots: boolean): Promise<Renewal | undefined> {
    const { key = 0 } = this.#database.sessionLock
    // Renewals are not synced, because every holder gets a full lease period after a server restart. Each renewal
    // publishes the session lock again, because a new connection may go through a pooler.
    const rows = await this.#database.control(
      `with renewed as (update carillon.places set held_until = ${LEASE_EXPIRY_SQL},
           holder = holder || jsonb_build_object('sessionLock', $2::bigint) || ${SERVER_FIELDS_SQL}
         from ${SHORT_LOCK_TIMEOUT} locks, set_config('synchronous_commit', 'off', true) syncs
         where place = $3 and token = $4 returning 1)
       select ${knownSlotColumns(key !== 0)}, ${lastWriteIdSql('$3')}
       from carillon.places p where exists (select from renewed) ${withSlots ? '' : 'and place = $3'} order by place`,
      [META_KEY, key, slot, token],
      { isUrgent: true },
    )
    if (rows.length === 0) return undefined
    return {
      mark: String(rows[0]?.at(-1) ?? ''),
      slots: withSlots ? rows.map(row => this.#toKnownSlot(row)) : undefined,
    }
  }

  watchConnection(onLost: () => void): () => void {
    const { lossWatchers } = this.#database.sessionLock
    lossWatchers.add(onLost)
    return () => void lossWatchers.delete(onLost)
  }

  get sessionKey(): number | undefined {
    return this.#database.sessionLock.key
  }

  async withoutSessions(keys: readonly number[]): Promise<number[]> {
    const own = this.sessionKey
    if (own === undefined) return []
    const rows = await this.#database.control(
      `select key from unnest($1::bigint[]) key where ${isLockFreeSql('key')}`,
      [`{${keys.filter(key => key !== own)}}`],
    )
    return rows.map(([key]) => Number(key))
  }

  async raiseEpoch(slot: number, token: string): Promise<string | undefined> {
    const [row] = await this.#database.write(
      `update carillon.places set epoch = epoch + 1, held_until = ${LEASE_EXPIRY_SQL} where place = $1 and token = $2 returning epoch`,
      [slot, token],
    )
    return row && String(row[0])
  }

  async release(slot: number, token: string): Promise<void> {
    await this.#database.write(
      'update carillon.places set token = null, held_until = null, addresses = null where place = $1 and token = $2',
      [slot, token],
    )
  }

  async requestHandover({ slot, epoch, holder }: HeldSlot): Promise<void> {
    await this.#database.write('update carillon.places set holder = $3 where place = $1 and epoch = $2', [
      slot,
      epoch,
      JSON.stringify({ ...holder, isAskedFor: true }),
    ])
  }

  async announce(slot: number, token: string, addresses: readonly string[]): Promise<void> {
    await this.#database.write(
      'update carillon.places set addresses = $3::jsonb where place = $1 and token = $2',
      [slot, token, JSON.stringify(addresses)],
    )
  }

  async isBootstrapped(slots: 'all' | 'held'): Promise<boolean> {
    // The lateral join looks up one key per slot instead of scanning the entries.
    const [row] = await this.#database.query(
      `select 1 from carillon.places p, lateral (
         select 1 from carillon.entries where place = p.place and key = $1 limit 1) found
       ${slots === 'held' ? `where token is not null and not (${IS_EXPIRED})` : ''} limit 1`,
      [MESH_KEY],
    )
    return row !== undefined
  }

  async announceWaiting(): Promise<void> {
    await this.#database.query(
      `insert into carillon.mesh (awaited_until) values (${LEASE_EXPIRY_SQL})
       on conflict (is_one) do update set awaited_until = excluded.awaited_until`,
      [],
    )
  }

  async hasWaitingNodes(): Promise<boolean> {
    const [row] = await this.#database.query(
      'select 1 from carillon.mesh where awaited_until > clock_timestamp()',
      [],
    )
    return row !== undefined
  }

  async identity(): Promise<string> {
    const [[oids] = []] = await this.#database.query(
      `select oid || '/' || 'carillon.places'::regclass::oid from pg_database where datname = current_database()`,
      [],
    )
    return String(oids)
  }

  async readMeshRecord(): Promise<string | undefined> {
    const [row] = await this.#database.query(
      'select access::text from carillon.mesh where access is not null',
      [],
    )
    return row && String(row[0])
  }

  async swapMeshRecord(before: string | undefined, next: string): Promise<boolean> {
    const rows = await this.#database.query(
      `insert into carillon.mesh (access) values ($2::jsonb)
       on conflict (is_one) do update set access = excluded.access
       where coalesce(mesh.access::text, '') = $1 returning 1`,
      [before ?? '', next],
    )
    return rows.length > 0
  }

  async messages(token: string): Promise<Mailbox> {
    return new PostgresMessages(this.#database, token)
  }

  #toKnownSlot(row: Row): KnownSlot {
    const [slot, epoch, token, holder] = row
    const meta = row[9] as Buffer | null
    return {
      slot: Number(slot),
      epoch: String(epoch),
      ...(meta === null ? { store: undefined } : readStoreIds(plainBytes(meta))),
      held: token === null ? undefined : this.#toHeldSlot(row),
      isAwaited: token === null && (holder as SlotHolder | null)?.isAskedFor === true,
      isDisconnected: (row[10] as boolean | null) ?? undefined,
    }
  }

  /** A lease of another server counts as just renewed during the grace period. */
  #toHeldSlot([slot, epoch, token, holder, until, silentMs, addresses, isOver, newPrimary]: Row): HeldSlot {
    const now = performance.now()
    if (newPrimary !== null && newPrimary !== this.#newPrimary?.id)
      this.#newPrimary = { id: newPrimary, foundAt: now }
    const hasGrace = newPrimary !== null && now - (this.#newPrimary?.foundAt ?? now) < FAILOVER_GRACE_MS
    return {
      slot: Number(slot),
      epoch: String(epoch),
      token: String(token),
      holder: holder as SlotHolder,
      until: String(until),
      silentMs: hasGrace ? 0 : Number(silentMs),
      isOver: isOver === true && !hasGrace,
      addresses: (addresses as readonly string[] | null) ?? undefined,
    }
  }
}
