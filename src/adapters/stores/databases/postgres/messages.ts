/**
 * Mailboxes on PostgreSQL, stored in `carillon.messages`. NOTIFY wakes the receiver. If a pooler drops notifications,
 * the receiver polls at an adaptive interval.
 *
 * A notification can also carry a copy of its message (inline-messages.ts). Invariant: the receiver delivers a copy only
 * if every notification since the start of its last complete read also carried one. Otherwise it reads the table, so a
 * copy never overtakes an earlier message.
 */

import { plainBytes } from '../../../../lib/bytes.ts'
import {
  INSTANCE_MAILBOX_PREFIX,
  type Mailbox,
  type Message,
  type OutgoingMessage,
} from '../../../network/database/messages.ts'
import { PollBackoff } from '../poll-backoff.ts'
import { byteaArray, type Database } from './database.ts'
import { InlineDecoder, InlineEncoder, type InlineMessage } from './inline-messages.ts'
import { prepared } from './prepared-statements.ts'

const CHANNEL = 'carillon_'
/** Maximum messages per read. */
const MESSAGES_PER_READ_MAX = 200
/** Bounds the state that is kept about senders, most of which have stopped long ago. */
const SENDERS_MAX = 1000
/** The fallback poll interval while notifications work. */
const FALLBACK_POLL_MS = 5000
/** A node sends itself test notifications until one arrives. The interval doubles from the minimum to the maximum. */
const NOTIFY_TEST_INTERVAL_MS_MIN = 100
const NOTIFY_TEST_INTERVAL_MS_MAX = 60_000

const IS_FOR_INSTANCE_SQL = `receiver like '${INSTANCE_MAILBOX_PREFIX}%'`
/** Row IDs ascend in the order of the arrays, and the server delivers notifications in the order of the calls. */
const SEND_SQL = prepared(
  `with put as (insert into carillon.messages (receiver, sender, body)
     select receiver, $1, body from unnest($2::text[], $3::bytea[]) with ordinality as given (receiver, body, nr)
     order by nr returning id, receiver)
   select pg_notify('${CHANNEL}' || receiver, coalesce(id || ' ' || nullif(($4::text[])[nr], ''), '')),
     set_config('synchronous_commit', 'off', true)
   from (select id, receiver, row_number() over (order by id) as nr from put) numbered order by id`,
)
/** The SELECT still sees the rows that its own statement deletes, so it must exclude them. */
const READ_SQL =
  prepared(`with gone as (delete from carillon.messages where receiver = $1 and id = any($2::bigint[]))
   select m.id::text, sender, body from carillon.messages m
   where receiver = $1 and m.id <> all($2::bigint[]) order by m.id limit ${MESSAGES_PER_READ_MAX}`)

export class PostgresMessages implements Mailbox {
  readonly #database: Database
  readonly #mailboxName: string
  /** IDs of delivered messages, which the next read deletes. */
  #deliveredIds = new Set<string>()
  /** For each sender, the ID of its last message that was read from the table. */
  readonly #lastReadIds = new Map<string, number>()
  readonly #encoder = new InlineEncoder()
  readonly #decoder: InlineDecoder
  /** Copies of messages that arrived in notifications and have not been delivered. */
  #inlineMessages: InlineMessage[] = []
  readonly #poll = new PollBackoff()
  #listening: Promise<void> | undefined
  #notifyTestIntervalMs = NOTIFY_TEST_INTERVAL_MS_MIN
  #notifyTestedAt = Number.NEGATIVE_INFINITY
  /** Whether the table may hold unread messages that are not in `#inlineMessages`. */
  #mustRead = true
  #isClosed = false
  /** The highest message ID at the previous `clear()`. */
  #clearUpTo = '0'

  constructor(database: Database, box: string) {
    this.#database = database
    this.#mailboxName = box
    this.#decoder = new InlineDecoder(box)
  }

  async send(messages: readonly OutgoingMessage[]): Promise<void> {
    const rows = this.#database.isNotifying
      ? this.#encoder.encode(messages)
      : messages.map(message => ({ ...message, payload: '' }))
    await this.#database.control(SEND_SQL, [
      this.#mailboxName,
      rows.map(({ to }) => to),
      byteaArray(rows.map(({ bytes }) => bytes)),
      rows.map(({ payload }) => payload),
    ])
  }

  async receive(): Promise<readonly Message[]> {
    this.#listening ??= this.#database.listen(CHANNEL + this.#mailboxName, payload => this.#onNotify(payload))
    await this.#listening
    while (!this.#isClosed) {
      const wasNotifying = this.#database.isNotifying
      if (!this.#mustRead && this.#inlineMessages.length === 0) await this.#wait()
      if (this.#isClosed) break
      const canSkipRead =
        !this.#mustRead && this.#inlineMessages.length > 0 && this.#deliveredIds.size < MESSAGES_PER_READ_MAX
      const messages = canSkipRead ? this.#takeInlineMessages() : await this.#readNextBatch(wasNotifying)
      if (messages.length === 0) continue
      this.#poll.reset()
      return messages
    }
    return []
  }

  async clear(): Promise<void> {
    if (this.#mailboxName.startsWith(INSTANCE_MAILBOX_PREFIX)) return this.#clearUnread()
    await this.#database.query(
      `delete from carillon.messages m where not ${IS_FOR_INSTANCE_SQL} and not exists
         (select from carillon.places where token = m.receiver)`,
      [],
    )
  }

  async #clearUnread(): Promise<void> {
    const [[highest] = []] = await this.#database.query(
      `with gone as (delete from carillon.messages where ${IS_FOR_INSTANCE_SQL} and id <= $1)
       select coalesce(max(id), 0)::text from carillon.messages`,
      [this.#clearUpTo],
    )
    this.#clearUpTo = String(highest)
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

  #onNotify(payload: string | undefined): void {
    const message = this.#mustRead || !payload ? undefined : this.#decoder.decode(payload)
    if (message === undefined || this.#inlineMessages.length >= MESSAGES_PER_READ_MAX) this.#mustRead = true
    else this.#inlineMessages.push(message)
    this.#poll.wake()
  }

  #takeInlineMessages(): Message[] {
    const messages: Message[] = []
    for (const message of this.#inlineMessages.splice(0)) {
      // A read can return a row before the row's notification arrives.
      if (this.#deliveredIds.has(message.id)) continue
      // A lower ID belongs to a row that was already deleted, or the IDs have restarted after a server crash. Only the
      // table can tell which.
      if (Number(message.id) <= (this.#lastReadIds.get(message.from) ?? 0)) {
        this.#mustRead = true
        break
      }
      this.#deliveredIds.add(message.id)
      messages.push(message)
    }
    return messages
  }

  /** Deletes the delivered messages and reads the next batch, which includes the queued inline messages. */
  async #readNextBatch(wasNotifying: boolean): Promise<Message[]> {
    const isPoll = !this.#mustRead && this.#inlineMessages.length === 0
    this.#mustRead = false
    this.#inlineMessages = []
    const rows = await this.#database
      .control(READ_SQL, [this.#mailboxName, [...this.#deliveredIds]])
      .catch((error: unknown) => {
        this.#mustRead = true
        throw error
      })
    const messages = rows.map(([id, from, body]) => ({
      id: String(id),
      from: String(from),
      bytes: plainBytes(body as Buffer),
    }))
    this.#deliveredIds = new Set(messages.map(({ id }) => id))
    if (this.#lastReadIds.size >= SENDERS_MAX) this.#lastReadIds.clear()
    for (const { id, from } of messages) this.#lastReadIds.set(from, Number(id))
    this.#mustRead ||= rows.length === MESSAGES_PER_READ_MAX
    const isUnannounced = isPoll && rows.length > 0 && !this.#mustRead && this.#inlineMessages.length === 0
    if (wasNotifying && isUnannounced) this.#database.isNotifying = false
    return messages.filter(message => !this.#decoder.acceptKey(message))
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
