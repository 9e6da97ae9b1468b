/**
 * Mailboxes for a RecordDriver. Messages are entries in the receiver's slot, and the receiver deletes them after
 * reading.
 *
 * The length-prefixed messages of one call to one mailbox form a batch, which is sent as sequential chunks.
 *
 *   key     receiver, sender, batch number and chunk number (12 digits each), separated by spaces
 *   value   u8 1 for the last chunk and 0 otherwise, followed by the chunk
 */

import { ByteReader, ByteWriter, fromLatin1, toLatin1, tryDecode } from '../../../../lib/bytes.ts'
import {
  INSTANCE_MAILBOX_PREFIX,
  type Mailbox,
  type Message,
  type OutgoingMessage,
} from '../../../network/database/messages.ts'
import { PollBackoff } from '../poll-backoff.ts'
import type { EntryOp, RecordDriver } from './driver.ts'
import { listKeys, splitIntoCalls, splitIntoChunks } from './entry-ops.ts'
import type { MailboxSlots } from './slots.ts'

const AREA = 'messages'
/** No node holds this slot. It stores the messages for instances. */
const INSTANCE_SLOT = 0
/** Maximum chunks per read. */
const CHUNKS_PER_READ_MAX = 200

export class RecordMessages implements Mailbox {
  readonly #driver: RecordDriver
  readonly #mailboxName: string
  readonly #slot: number
  readonly #listMailboxes: () => Promise<MailboxSlots>
  #slotsByMailbox: MailboxSlots
  #batchCount = 0
  /** The partly received batch of each sender. */
  readonly #partialBatches = new Map<string, { readonly batch: string; readonly chunks: Uint8Array[] }>()
  #deliveredKeys: Uint8Array[] = []
  readonly #poll = new PollBackoff()
  #mayHaveUnread = true
  #isClosed = false
  #keysAtLastClear: ReadonlySet<string> = new Set()

  private constructor(
    driver: RecordDriver,
    box: string,
    listMailboxes: () => Promise<MailboxSlots>,
    boxes: MailboxSlots,
  ) {
    this.#driver = driver
    this.#mailboxName = box
    this.#listMailboxes = listMailboxes
    this.#slotsByMailbox = boxes
    this.#slot = boxes.get(box) ?? INSTANCE_SLOT
  }

  static async open(
    driver: RecordDriver,
    box: string,
    listMailboxes: () => Promise<MailboxSlots>,
  ): Promise<RecordMessages> {
    const messages = new RecordMessages(driver, box, listMailboxes, await listMailboxes())
    // A failed cleanup only wastes space.
    messages.clear().catch(() => undefined)
    return messages
  }

  async send(messages: readonly OutgoingMessage[]): Promise<void> {
    if (messages.some(({ to }) => this.#slotOf(to) === undefined))
      this.#slotsByMailbox = await this.#listMailboxes()
    const batch = zeroPad(++this.#batchCount)
    const sent = [...Map.groupBy(messages, ({ to }) => to)].map(async ([to, some]) => {
      const slot = this.#slotOf(to)
      if (slot === undefined) return
      const out = new ByteWriter()
      for (const { bytes } of some) out.lenBytes(bytes)
      const chunks = splitIntoChunks(out.view(), this.#driver.limits.valueBytes - 1)
      for (const [at, chunk] of chunks.entries()) {
        const key = fromLatin1(`${to} ${this.#mailboxName} ${batch} ${zeroPad(at)}`)
        const value = Buffer.concat([Uint8Array.of(at === chunks.length - 1 ? 1 : 0), chunk])
        await this.#driver.apply(slot, [{ type: 'put', area: AREA, key, value }])
      }
    })
    // Wait for all sends before rejecting, so that a retry cannot overlap with them.
    await Promise.allSettled(sent)
    await Promise.all(sent)
    // Poll quickly, because a response is likely to follow.
    this.#poll.reset()
    this.#poll.wake()
  }

  #slotOf(box: string): number | undefined {
    return box.startsWith(INSTANCE_MAILBOX_PREFIX) ? INSTANCE_SLOT : this.#slotsByMailbox.get(box)
  }

  async receive(): Promise<readonly Message[]> {
    const range = {
      gte: fromLatin1(`${this.#mailboxName} `),
      lt: fromLatin1(`${this.#mailboxName}!`),
      reverse: false,
      values: true,
    }
    while (!this.#isClosed) {
      await this.#delete(this.#deliveredKeys)
      this.#deliveredKeys = []
      if (!this.#mayHaveUnread && !this.#isClosed) await this.#poll.wait()
      if (this.#isClosed) break
      this.#mayHaveUnread = false
      const page = await this.#driver.page(this.#slot, AREA, range, CHUNKS_PER_READ_MAX)
      if (page.length === 0) continue
      // Read again immediately, because even a short page may be followed by more entries.
      this.#mayHaveUnread = true
      this.#poll.reset()
      this.#deliveredKeys = page.map(([key]) => key)
      const messages = page.flatMap(([key, value]) => this.#addChunk(key, value))
      if (messages.length > 0) return messages
    }
    return []
  }

  /** Deletes messages for previous holders of this slot. */
  async clear(): Promise<void> {
    const keys = await listKeys(this.#driver, this.#slot, AREA)
    if (keys.length === 0) return
    if (this.#slot === INSTANCE_SLOT) {
      const unread = keys.filter(key => this.#keysAtLastClear.has(toLatin1(key)))
      this.#keysAtLastClear = new Set(keys.map(key => toLatin1(key)))
      return this.#delete(unread)
    }
    // List the mailboxes after the keys, so that a new mailbox's messages are never deleted.
    const boxes = await this.#listMailboxes()
    await this.#delete(keys.filter(key => !boxes.has(toLatin1(key).split(' ')[0] as string)))
  }

  async close(): Promise<void> {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#poll.wake()
    await this.#delete(this.#deliveredKeys).catch(() => undefined)
  }

  /** Adds a chunk and returns the batch's messages if it is complete. A failed batch is resent with a higher number. */
  #addChunk(key: Uint8Array, value: Uint8Array): Message[] {
    const [, from = '', batch = '', index] = toLatin1(key).split(' ')
    let partial = this.#partialBatches.get(from)
    if (partial === undefined || partial.batch < batch) {
      partial = { batch, chunks: [] }
      this.#partialBatches.set(from, partial)
    }
    if (partial.batch !== batch || partial.chunks.length !== Number(index)) return []
    partial.chunks.push(value.subarray(1))
    if (value[0] === 0) return []
    this.#partialBatches.delete(from)
    const reader = new ByteReader(Buffer.concat(partial.chunks))
    const messages: Message[] = []
    tryDecode(() => {
      while (reader.remaining > 0)
        messages.push({ from, bytes: new Uint8Array(reader.lenBytes(reader.remaining)) })
    })
    return messages
  }

  async #delete(keys: readonly Uint8Array[]): Promise<void> {
    const parts = keys.map((key): EntryOp => ({ type: 'del', area: AREA, key }))
    for (const call of splitIntoCalls(parts, this.#driver.limits)) await this.#driver.apply(this.#slot, call)
  }
}

function zeroPad(number: number): string {
  return String(number).padStart(12, '0')
}
