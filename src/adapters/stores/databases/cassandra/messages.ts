/**
 * Messages between nodes on Cassandra. Nothing is deleted, and nothing read twice: rows end by their time to live, in partitions that nobody comes back to.
 *
 * A sender numbers the rows that it writes to a box, and then notes there how far it has come. The receiver polls these notes alone.
 *
 *   page ''                    key: a sender     body: the number behind its last row
 *   page 'sender number/64'    key: the number   body: u8 FIRST and LAST; a piece of the messages of one call, each after its length
 */

import { ByteReader, ByteWriter, readable } from '../../../../lib/bytes.ts'
import type { Message, MessageBox, OutgoingMessage } from '../../../network/database/messages.ts'
import type { Cluster } from './cluster.ts'

const PAGE_ROWS = 64
const PIECE_BYTES = 256 * 1024
const FIRST = 1
const LAST = 2
/** The interval of polls grows from the first to the last. Lower: more statements; higher: calls wait longer. */
const POLL_MS_MIN = 10
const POLL_MS_MAX = 200
const POLL_GROWTH = 1.2
const PUT = 'insert into carillon_messages (box, page, key, body) values (?, ?, ?, ?)'
const READ = 'select key, body from carillon_messages where box = ? and page = ?'

interface Row {
  readonly key: string
  readonly body: Buffer
}

interface Sender {
  /** The number of the first row that was not read. */
  next: number
  /** Of a call whose last one has not come; undefined: there is none, or it lacks one. */
  pieces: Buffer[] | undefined
}

export class CassandraMessages implements MessageBox {
  readonly #cluster: Cluster
  readonly #box: string
  /** By box: the numbers that are used. Those of a call that failed are not used again. */
  readonly #numbers = new Map<string, number>()
  readonly #senders = new Map<string, Sender>()
  #sending: Promise<unknown> = Promise.resolve()
  #pollMs = POLL_MS_MIN
  #wake: () => void = () => undefined
  #isClosed = false

  constructor(cluster: Cluster, box: string) {
    this.#cluster = cluster
    this.#box = box
  }

  async send(messages: readonly OutgoingMessage[]): Promise<void> {
    const before = this.#sending
    const sent = [...Map.groupBy(messages, ({ to }) => to)].map(([to, some]) =>
      before.then(() => this.#sendTo(to, some)),
    )
    this.#sending = Promise.allSettled([before, ...sent]).then(() => undefined)
    await Promise.all(sent)
    // An answer may come soon.
    this.#pollMs = POLL_MS_MIN
    this.#wake()
  }

  async receive(): Promise<readonly Message[]> {
    while (!this.#isClosed) {
      const notes = await this.#cluster.rows<Row>({ query: READ, params: [this.#box, ''] })
      // All are read before any counts as read: one of the reads may fail.
      const unread = await Promise.all(notes.map(({ key, body }) => this.#unread(key, Number(String(body)))))
      const messages = unread.flatMap(take => take?.() ?? [])
      if (messages.length > 0) {
        this.#pollMs = POLL_MS_MIN
        return messages
      }
      if (unread.every(take => take === undefined) && !this.#isClosed) await this.#wait()
    }
    return []
  }

  /** They go by themselves. */
  async clear(): Promise<void> {}

  async close(): Promise<void> {
    this.#isClosed = true
    this.#wake()
  }

  async #sendTo(to: string, messages: readonly OutgoingMessage[]): Promise<void> {
    const out = new ByteWriter()
    for (const { bytes } of messages) out.lenBytes(bytes)
    const all = out.view()
    const first = this.#numbers.get(to) ?? 0
    const end = first + Math.ceil(all.length / PIECE_BYTES)
    this.#numbers.set(to, end)
    for (let number = first; number < end; number++) {
      const flags = (number === first ? FIRST : 0) | (number === end - 1 ? LAST : 0)
      const at = (number - first) * PIECE_BYTES
      const body = Buffer.concat([Uint8Array.of(flags), all.subarray(at, at + PIECE_BYTES)])
      await this.#cluster.write(
        [{ query: PUT, params: [to, pageOf(this.#box, number), keyOf(number), body] }],
        1n,
      )
    }
    await this.#cluster.write(
      [{ query: PUT, params: [to, '', this.#box, Buffer.from(String(end))] }],
      BigInt(end),
    )
  }

  /** Reads the next rows of a sender, if it has written any. What it returns takes them for read. */
  async #unread(from: string, written: number): Promise<(() => Message[]) | undefined> {
    const sender = this.#senders.get(from) ?? { next: 0, pieces: undefined }
    const end = Math.min(written, (Math.floor(sender.next / PAGE_ROWS) + 1) * PAGE_ROWS)
    if (end <= sender.next) return undefined
    const params = [this.#box, pageOf(from, sender.next), keyOf(sender.next), keyOf(end)]
    const rows = await this.#cluster.rows<Row>({ query: `${READ} and key >= ? and key < ?`, params })
    return () => {
      this.#senders.set(from, sender)
      const messages = rows.flatMap(row => takeRow(sender, row).map(bytes => ({ from, bytes })))
      if (sender.next !== end) sender.pieces = undefined
      sender.next = end
      return messages
    }
  }

  #wait(): Promise<void> {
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

/** The messages that are whole with it. */
function takeRow(sender: Sender, { key, body }: Row): Uint8Array[] {
  const flags = body[0] as number
  if (flags & FIRST) sender.pieces = []
  else if (Number(key) !== sender.next) sender.pieces = undefined
  sender.next = Number(key) + 1
  sender.pieces?.push(body.subarray(1))
  if (!(flags & LAST) || sender.pieces === undefined) return []
  const reader = new ByteReader(Buffer.concat(sender.pieces))
  sender.pieces = undefined
  const messages: Uint8Array[] = []
  readable(() => {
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
