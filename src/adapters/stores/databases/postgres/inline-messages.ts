/**
 * Copies small messages into their notifications, which saves the receiver a query (see messages.ts). The payload is:
 *
 *     <row ID> <key ID> <encrypted message in base64>
 *
 * Every role of the database may listen and notify on any channel, so the copy is encrypted and authenticated. Each
 * sender has a random key, which it sends through the table as an ordinary message. A receiver that cannot decrypt a
 * payload reads the table instead.
 */

import { randomBytes } from 'node:crypto'
import { plainBytes } from '../../../../lib/bytes.ts'
import type { Message, OutgoingMessage } from '../../../network/database/messages.ts'
import { Cipher } from '../../cipher.ts'

/** A payload must be shorter than 8,000 bytes, including the IDs and the overhead of encryption and base64. */
export const INLINE_BYTES_MAX = 5800
/** The first bytes of a message that carries a key. */
const KEY_MESSAGE_PREFIX = Buffer.from('\xffkey', 'latin1')
/** A sender repeats its key at this interval, because a server crash may have lost the message. */
const KEY_INTERVAL_MS = 10_000
/** A receiver forgets all keys when it has this many. Live senders soon repeat theirs. */
const KEYS_MAX = 1000
const PAYLOAD_PATTERN = /^(\d{1,18}) ([0-9a-f]+) (\S+)$/

export interface NotifyingMessage extends OutgoingMessage {
  /** The notification's payload without the row ID. It is empty if the receiver must read the table. */
  readonly payload: string
}

export interface InlineMessage extends Message {
  readonly id: string
}

export class InlineEncoder {
  readonly #secret = randomBytes(32).toString('hex')
  readonly #cipher = new Cipher(this.#secret)
  readonly #receiversWithKey = new Set<string>()
  #keyIntervalStart = Number.NEGATIVE_INFINITY

  /** Adds a payload to each message, and prepends a key message for each receiver that may need one. */
  encode(messages: readonly OutgoingMessage[]): NotifyingMessage[] {
    const now = performance.now()
    if (now - this.#keyIntervalStart >= KEY_INTERVAL_MS) {
      this.#keyIntervalStart = now
      this.#receiversWithKey.clear()
    }
    const encoded: NotifyingMessage[] = []
    // One query reads all of a receiver's messages, so copies are useless if any message requires that query.
    const mustQuery = new Set<string>()
    for (const { to, bytes } of messages) {
      if (bytes.length > INLINE_BYTES_MAX) mustQuery.add(to)
      if (this.#receiversWithKey.has(to)) continue
      this.#receiversWithKey.add(to)
      mustQuery.add(to)
      encoded.push({ to, bytes: Buffer.concat([KEY_MESSAGE_PREFIX, Buffer.from(this.#secret)]), payload: '' })
    }
    for (const { to, bytes } of messages)
      encoded.push({ to, bytes, payload: mustQuery.has(to) ? '' : this.#payloadOf(to, bytes) })
    return encoded
  }

  #payloadOf(receiver: string, bytes: Uint8Array): string {
    const { buffer, byteOffset, length } = this.#cipher.encrypt(Buffer.from(receiver), bytes)
    return `${this.#cipher.id} ${Buffer.from(buffer, byteOffset, length).toString('base64')}`
  }
}

export class InlineDecoder {
  readonly #receiver: Uint8Array
  readonly #sendersByKeyId = new Map<string, { readonly from: string; readonly cipher: Cipher }>()

  constructor(receiver: string) {
    this.#receiver = Buffer.from(receiver)
  }

  /** Stores the key if the message carries one, and returns whether it did. Pass only messages from the table. */
  acceptKey({ from, bytes }: Message): boolean {
    if (!KEY_MESSAGE_PREFIX.equals(bytes.subarray(0, KEY_MESSAGE_PREFIX.length))) return false
    const cipher = new Cipher(Buffer.from(bytes.subarray(KEY_MESSAGE_PREFIX.length)).toString())
    if (this.#sendersByKeyId.size >= KEYS_MAX) this.#sendersByKeyId.clear()
    this.#sendersByKeyId.set(cipher.id, { from, cipher })
    return true
  }

  /**
   * Returns undefined unless the payload has an authentic message for this receiver. The row ID is not authenticated. A
   * forged ID can only make the receiver lose a message, which resets the connection between the two nodes.
   */
  decode(payload: string): InlineMessage | undefined {
    const [, id = '', keyId = '', text = ''] = PAYLOAD_PATTERN.exec(payload) ?? []
    const sender = this.#sendersByKeyId.get(keyId)
    const bytes = sender?.cipher.tryDecrypt(this.#receiver, Buffer.from(text, 'base64'))
    return sender && bytes && { id, from: sender.from, bytes: plainBytes(bytes) }
  }
}
