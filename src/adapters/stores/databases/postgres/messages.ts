/**
 * Mailboxes on PostgreSQL, stored in `carillon.messages`. NOTIFY wakes the receiver. If a pooler drops notifications,
 * the receiver polls at an adaptive interval.
 */

import { plainBytes } from '../../../../lib/bytes.ts'
import type { Message, MessageBox, OutgoingMessage } from '../../../network/database/messages.ts'
import { MessageWait } from '../message-wait.ts'
import { byteaArray, type Database, type Row } from './database.ts'

const CHANNEL = 'carillon_'
/** Maximum messages per read. */
const READ_MAX = 200
/** The fallback poll interval while notifications work. */
const LISTENING_MS = 5000
/** A node sends itself test notifications until one arrives. The interval doubles from the minimum to the maximum. */
const PROOF_MS_MIN = 100
const PROOF_MS_MAX = 60_000

export class PostgresMessages implements MessageBox {
  readonly #database: Database
  readonly #box: string
  /** IDs of delivered messages, which the next read deletes. */
  #read: string[] = []
  readonly #poll = new MessageWait()
  #listening: Promise<void> | undefined
  #proofMs = PROOF_MS_MIN
  #proofAt = Number.NEGATIVE_INFINITY
  /** Whether there may be unread messages. */
  #isNotified = true
  #isClosed = false

  constructor(database: Database, box: string) {
    this.#database = database
    this.#box = box
  }

  async send(messages: readonly OutgoingMessage[]): Promise<void> {
    const [receivers, bodies] = [messages.map(({ to }) => to), messages.map(({ bytes }) => bytes)]
    await this.#database.control(
      `with given as (select * from unnest($2::text[], $3::bytea[]) with ordinality as given (receiver, body, nr)),
         put as (insert into carillon.messages (receiver, sender, body)
           select receiver, $1, body from given order by nr)
       select pg_notify('${CHANNEL}' || receiver, ''), set_config('synchronous_commit', 'off', true)
       from (select distinct receiver from given) receivers`,
      [this.#box, receivers, byteaArray(bodies)],
    )
  }

  async receive(): Promise<readonly Message[]> {
    const database = this.#database
    this.#listening ??= database.listen(CHANNEL + this.#box, () => {
      this.#isNotified = true
      this.#poll.wake()
    })
    await this.#listening
    while (!this.#isClosed) {
      const wasNotifying = database.isNotifying
      if (!this.#isNotified) await this.#wait()
      if (this.#isClosed) break
      const isUntold = !this.#isNotified
      const rows = await this.#next()
      if (rows.length === 0) continue
      this.#poll.shorten()
      if (wasNotifying && isUntold && !this.#isNotified) database.isNotifying = false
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
      this.#database.unlisten(CHANNEL + this.#box),
      this.#database
        .query('delete from carillon.messages where receiver = $1', [this.#box])
        .catch(() => undefined),
    ])
  }

  /** Deletes the previous batch and reads the next one. */
  async #next(): Promise<readonly Row[]> {
    this.#isNotified = false
    try {
      const rows = await this.#database.control(
        // The SELECT still sees the rows that its own statement deletes, so it must exclude them.
        `with gone as (delete from carillon.messages where receiver = $1 and id = any($2::bigint[]))
         select m.id::text, sender, body from carillon.messages m
         where receiver = $1 and m.id <> all($2::bigint[]) order by m.id limit ${READ_MAX}`,
        [this.#box, this.#read],
      )
      this.#read = rows.map(([id]) => String(id))
      this.#isNotified ||= rows.length === READ_MAX
      return rows
    } catch (error) {
      this.#isNotified = true
      throw error
    }
  }

  /** Waits for a notification or the next poll. */
  #wait(): Promise<void> {
    const { isNotifying } = this.#database
    if (isNotifying) this.#proofMs = PROOF_MS_MIN
    else this.#prove()
    return this.#poll.wait(isNotifying ? LISTENING_MS : undefined)
  }

  #prove(): void {
    const now = performance.now()
    if (now - this.#proofAt < this.#proofMs) return
    this.#proofAt = now
    this.#proofMs = Math.min(PROOF_MS_MAX, 2 * this.#proofMs)
    this.#database.query('select pg_notify($1, $2)', [CHANNEL + this.#box, '']).catch(() => undefined)
  }
}
