/**
 * Mailboxes on PostgreSQL, stored in `carillon.messages`. NOTIFY wakes the receiver. If a pooler drops notifications,
 * the receiver polls at an adaptive interval.
 */

import { plainBytes } from '../../../../lib/bytes.ts'
import type { Mailbox, Message, OutgoingMessage } from '../../../network/database/messages.ts'
import { PollBackoff } from '../poll-backoff.ts'
import { byteaArray, type Database, type Row } from './database.ts'
import { prepared } from './prepared-statements.ts'

const CHANNEL = 'carillon_'
/** Maximum messages per read. */
const MESSAGES_PER_READ_MAX = 200
/** The fallback poll interval while notifications work. */
const FALLBACK_POLL_MS = 5000
/** A node sends itself test notifications until one arrives. The interval doubles from the minimum to the maximum. */
const NOTIFY_TEST_INTERVAL_MS_MIN = 100
const NOTIFY_TEST_INTERVAL_MS_MAX = 60_000

const SEND_SQL =
  prepared(`with given as (select * from unnest($2::text[], $3::bytea[]) with ordinality as given (receiver, body, nr)),
     put as (insert into carillon.messages (receiver, sender, body)
       select receiver, $1, body from given order by nr)
   select pg_notify('${CHANNEL}' || receiver, ''), set_config('synchronous_commit', 'off', true)
   from (select distinct receiver from given) receivers`)
/** The SELECT still sees the rows that its own statement deletes, so it must exclude them. */
const READ_SQL =
  prepared(`with gone as (delete from carillon.messages where receiver = $1 and id = any($2::bigint[]))
   select m.id::text, sender, body from carillon.messages m
   where receiver = $1 and m.id <> all($2::bigint[]) order by m.id limit ${MESSAGES_PER_READ_MAX}`)

export class PostgresMessages implements Mailbox {
  readonly #database: Database
  readonly #mailboxName: string
  /** IDs of delivered messages, which the next read deletes. */
  #deliveredIds: string[] = []
  readonly #poll = new PollBackoff()
  #listening: Promise<void> | undefined
  #notifyTestIntervalMs = NOTIFY_TEST_INTERVAL_MS_MIN
  #notifyTestedAt = Number.NEGATIVE_INFINITY
  /** Whether there may be unread messages. */
  #isNotified = true
  #isClosed = false

  constructor(database: Database, box: string) {
    this.#database = database
    this.#mailboxName = box
  }

  async send(messages: readonly OutgoingMessage[]): Promise<void> {
    const [receivers, bodies] = [messages.map(({ to }) => to), messages.map(({ bytes }) => bytes)]
    await this.#database.control(SEND_SQL, [this.#mailboxName, receivers, byteaArray(bodies)])
  }

  async receive(): Promise<readonly Message[]> {
    const database = this.#database
    this.#listening ??= database.listen(CHANNEL + this.#mailboxName, () => {
      this.#isNotified = true
      this.#poll.wake()
    })
    await this.#listening
    while (!this.#isClosed) {
      const wasNotifying = database.isNotifying
      if (!this.#isNotified) await this.#wait()
      if (this.#isClosed) break
      const isPoll = !this.#isNotified
      const rows = await this.#readNextBatch()
      if (rows.length === 0) continue
      this.#poll.reset()
      if (wasNotifying && isPoll && !this.#isNotified) database.isNotifying = false
      return rows.map(([, from, body]) => ({ from: String(from), bytes: plainBytes(body as Buffer) }))
    }
    return []
  }

  async clear(): Promise<void> {
    await this.#database.query(
      `delete from carillon.messages m where not exists
         (select from carillon.places where token = m.receiver)`,
      [],
    )
  }

  async close(): Promise<void> {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#poll.wake()
    await Promise.all([
      this.#database.unlisten(CHANNEL + this.#mailboxName),
      this.#database
        .query('delete from carillon.messages where receiver = $1', [this.#mailboxName])
        .catch(() => undefined),
    ])
  }

  /** Deletes the previous batch and reads the next one. */
  async #readNextBatch(): Promise<readonly Row[]> {
    this.#isNotified = false
    try {
      const rows = await this.#database.control(READ_SQL, [this.#mailboxName, this.#deliveredIds])
      this.#deliveredIds = rows.map(([id]) => String(id))
      this.#isNotified ||= rows.length === MESSAGES_PER_READ_MAX
      return rows
    } catch (error) {
      this.#isNotified = true
      throw error
    }
  }

  /** Waits for a notification or the next poll. */
  #wait(): Promise<void> {
    const { isNotifying } = this.#database
    if (isNotifying) this.#notifyTestIntervalMs = NOTIFY_TEST_INTERVAL_MS_MIN
    else this.#sendTestNotification()
    return this.#poll.wait(isNotifying ? FALLBACK_POLL_MS : undefined)
  }

  #sendTestNotification(): void {
    const now = performance.now()
    if (now - this.#notifyTestedAt < this.#notifyTestIntervalMs) return
    this.#notifyTestedAt = now
    this.#notifyTestIntervalMs = Math.min(NOTIFY_TEST_INTERVAL_MS_MAX, 2 * this.#notifyTestIntervalMs)
    this.#database.query('select pg_notify($1, $2)', [CHANNEL + this.#mailboxName, '']).catch(() => undefined)
  }
}
