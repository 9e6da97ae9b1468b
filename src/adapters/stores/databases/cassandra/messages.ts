/**
 * Mailboxes on Cassandra. To avoid scanning tombstones, rows are never deleted or reread. They expire by TTL in
 * partitions that are no longer queried.
 *
 * A sender numbers the rows that it writes to a mailbox and then updates its progress row. The receiver polls only the
 * progress rows.
 *
 *   page ''                    key: sender       body: the sender's next row number
 *   page 'sender number/64'    key: row number   body: u8 FIRST and LAST flags, then a chunk of the batch
 *
 * A batch contains the length-prefixed messages of one `send` call.
 */

import { ByteReader, ByteWriter, tryDecode } from '../../../../lib/bytes.ts'
import type { Mailbox, Message, OutgoingMessage } from '../../../network/database/messages.ts'
import type { Cluster } from './cluster.ts'

const PAGE_ROWS = 64
const CHUNK_BYTES = 256 * 1024
const FIRST_CHUNK_FLAG = 1
const LAST_CHUNK_FLAG = 2
/** The poll interval grows from the minimum to the maximum while idle. It trades database load against latency. */
const POLL_MS_MIN = 10
const POLL_MS_MAX = 200
const POLL_GROWTH = 1.2
const INSERT_MESSAGE_CQL = 'insert into carillon_messages (box, page, key, body) values (?, ?, ?, ?)'
const SELECT_MESSAGES_CQL = 'select key, body from carillon_messages where box = ? and page = ?'

interface Row {
  readonly key: string
  readonly body: Buffer
}

interface SenderReadState {
  /** The number of the first unread row. */
  next: number
  /** The chunks of a partly received batch. Undefined if no batch is in progress or a chunk was lost. */
  chunks: Buffer[] | undefined
}

export class CassandraMessages implements Mailbox {
  readonly #cluster: Cluster
  readonly #mailboxName: string
  /** The next row number for each recipient. Numbers from a failed send are not reused. */
  readonly #nextRowByRecipient = new Map<string, number>()
  readonly #senders = new Map<string, SenderReadState>()
  #sending: Promise<unknown> = Promise.resolve()
  #pollMs = POLL_MS_MIN
  #wake: () => void = () => undefined
  #isClosed = false

  constructor(cluster: Cluster, box: string) {
    this.#cluster = cluster
    this.#mailboxName = box
  }

  async send(messages: readonly OutgoingMessage[]): Promise<void> {
    const before = this.#sending
    const sent = [...Map.groupBy(messages, ({ to }) => to)].map(([to, some]) =>
      before.then(() => this.#sendTo(to, some)),
    )
    this.#sending = Promise.allSettled([before, ...sent]).then(() => undefined)
    await Promise.all(sent)
    // Poll quickly, because a response is likely to follow.
    this.#pollMs = POLL_MS_MIN
    this.#wake()
  }

  async receive(): Promise<readonly Message[]> {
    while (!this.#isClosed) {
      const progressRows = await this.#cluster.rows<Row>({
        query: SELECT_MESSAGES_CQL,
        params: [this.#mailboxName, ''],
      })
      // Fetch from all senders before advancing any position, because one of the reads may fail.
      const unread = await Promise.all(
        progressRows.map(({ key, body }) => this.#fetchUnread(key, Number(String(body)))),
      )
      const messages = unread.flatMap(take => take?.() ?? [])
      if (messages.length > 0) {
        this.#pollMs = POLL_MS_MIN
        return messages
      }
      if (unread.every(take => take === undefined) && !this.#isClosed) await this.#waitForNextPoll()
    }
    return []
  }

  /** Does nothing, because messages expire by TTL. */
  async clear(): Promise<void> {}

  async close(): Promise<void> {
    this.#isClosed = true
    this.#wake()
  }

  async #sendTo(to: string, messages: readonly OutgoingMessage[]): Promise<void> {
    const out = new ByteWriter()
    for (const { bytes } of messages) out.lenBytes(bytes)
    const all = out.view()
    const first = this.#nextRowByRecipient.get(to) ?? 0
    const end = first + Math.ceil(all.length / CHUNK_BYTES)
    this.#nextRowByRecipient.set(to, end)
    for (let number = first; number < end; number++) {
      const flags = (number === first ? FIRST_CHUNK_FLAG : 0) | (number === end - 1 ? LAST_CHUNK_FLAG : 0)
      const at = (number - first) * CHUNK_BYTES
      const body = Buffer.concat([Uint8Array.of(flags), all.subarray(at, at + CHUNK_BYTES)])
      await this.#cluster.write(
        [{ query: INSERT_MESSAGE_CQL, params: [to, pageOf(this.#mailboxName, number), keyOf(number), body] }],
        1n,
      )
    }
    await this.#cluster.write(
      [{ query: INSERT_MESSAGE_CQL, params: [to, '', this.#mailboxName, Buffer.from(String(end))] }],
      BigInt(end),
    )
  }

  /** Fetches a sender's unread rows, if any. The returned function marks them as read and returns their messages. */
  async #fetchUnread(from: string, written: number): Promise<(() => Message[]) | undefined> {
    const sender = this.#senders.get(from) ?? { next: 0, chunks: undefined }
    const end = Math.min(written, (Math.floor(sender.next / PAGE_ROWS) + 1) * PAGE_ROWS)
    if (end <= sender.next) return undefined
    const params = [this.#mailboxName, pageOf(from, sender.next), keyOf(sender.next), keyOf(end)]
    const rows = await this.#cluster.rows<Row>({
      query: `${SELECT_MESSAGES_CQL} and key >= ? and key < ?`,
      params,
    })
    return () => {
      this.#senders.set(from, sender)
      const messages = rows.flatMap(row => addRowToBatch(sender, row).map(bytes => ({ from, bytes })))
      if (sender.next !== end) sender.chunks = undefined
      sender.next = end
      return messages
    }
  }

  #waitForNextPoll(): Promise<void> {
    const ms = this.#pollMs
    this.#pollMs = Math.min(POLL_MS_MAX, ms * POLL_GROWTH)
    return new Promise(resolve => {
      const timer = setTimeout(resolve, ms)
      this.#wake = () => {
        clearTimeout(timer)
        resolve()
      }
    })
  }
}

/** Adds a row to the sender's batch. Returns the batch's messages if the row completes it. */
function addRowToBatch(sender: SenderReadState, { key, body }: Row): Uint8Array[] {
  const flags = body[0] as number
  if (flags & FIRST_CHUNK_FLAG) sender.chunks = []
  else if (Number(key) !== sender.next) sender.chunks = undefined
  sender.next = Number(key) + 1
  sender.chunks?.push(body.subarray(1))
  if (!(flags & LAST_CHUNK_FLAG) || sender.chunks === undefined) return []
  const reader = new ByteReader(Buffer.concat(sender.chunks))
  sender.chunks = undefined
  const messages: Uint8Array[] = []
  tryDecode(() => {
    while (reader.remaining > 0) messages.push(new Uint8Array(reader.lenBytes(reader.remaining)))
  })
  return messages
}

function pageOf(sender: string, number: number): string {
  return `${sender} ${Math.floor(number / PAGE_ROWS)}`
}

function keyOf(number: number): string {
  return String(number).padStart(12, '0')
}
