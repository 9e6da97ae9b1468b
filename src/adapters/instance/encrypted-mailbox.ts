/**
 * Encrypts an instance's messages. A message to a scheduler uses the key of that scheduler's slot, and the scheduler
 * replies with the sender's key. Instances with different key lists therefore work together during a rolling deploy.
 */

import type { Mailbox, Message, OutgoingMessage } from '../network/database/messages.ts'
import type { Cipher } from '../stores/cipher.ts'
import type { KnownSlot } from '../stores/databases/slots.ts'
import { type Keyring, seal, slotsInUse } from './keyring.ts'

/**
 * How long instances without keys are still served after a deploy has turned encryption on. At other times, a plaintext
 * session would reveal the tasks to anyone who can write to the database.
 */
const PLAINTEXT_GRACE_MS = 15 * 60_000
const SENDERS_MAX = 10_000

interface EncryptedMailboxParts {
  readonly mailbox: Mailbox
  readonly keyring: Keyring
  /** Returns the latest listing of the slots. */
  readonly slots: () => readonly KnownSlot[]
}

export class EncryptedMailbox implements Mailbox {
  readonly #parts: EncryptedMailboxParts
  readonly #self: string
  /** The cipher of each sender's last message, with the most recent sender last. */
  readonly #senders = new Map<string, Cipher | undefined>()
  #plaintextUntil = Number.NEGATIVE_INFINITY

  constructor(parts: EncryptedMailboxParts, self: string) {
    this.#parts = parts
    this.#self = self
    this.#extendPlaintextGrace()
  }

  send(messages: readonly OutgoingMessage[]): Promise<void> {
    return this.#parts.mailbox.send(
      messages.map(({ to, bytes }) => ({
        to,
        bytes: seal(this.#cipherFor(to), `${this.#self} ${to}`, bytes),
      })),
    )
  }

  async receive(): Promise<readonly Message[]> {
    const messages = await this.#parts.mailbox.receive()
    this.#extendPlaintextGrace()
    return messages.flatMap(({ from, bytes }) => {
      const opened = this.#parts.keyring.unseal(`${from} ${this.#self}`, bytes)
      if (opened === undefined) return []
      if (opened.cipher === undefined && performance.now() > this.#plaintextUntil) return []
      this.#senders.delete(from)
      this.#senders.set(from, opened.cipher)
      if (this.#senders.size > SENDERS_MAX) this.#senders.delete(this.#senders.keys().next().value as string)
      return { from, bytes: opened.bytes }
    })
  }

  clear(): Promise<void> {
    return this.#parts.mailbox.clear()
  }

  close(): Promise<void> {
    return this.#parts.mailbox.close()
  }

  #cipherFor(to: string): Cipher | undefined {
    const { keyring, slots } = this.#parts
    const slot = slots().find(({ held }) => held?.holder.instance === to)
    if (slot !== undefined) return isUnencrypted(slot) ? undefined : keyring.cipherFor([slot])
    return this.#senders.has(to) ? this.#senders.get(to) : keyring.cipherFor(slots())
  }

  #extendPlaintextGrace(): void {
    if (slotsInUse(this.#parts.slots()).some(isUnencrypted))
      this.#plaintextUntil = performance.now() + PLAINTEXT_GRACE_MS
  }
}

function isUnencrypted({ store, key }: KnownSlot): boolean {
  return store !== undefined && key === undefined
}
