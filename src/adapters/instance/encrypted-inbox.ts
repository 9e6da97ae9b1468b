/** Encrypts the rows of the task inbox. */

import type { InboxTable } from '../../ports/inbox.ts'
import type { KnownSlot } from '../stores/databases/slots.ts'
import { type Keyring, seal } from './keyring.ts'

interface EncryptedInboxOptions {
  readonly keyring: Keyring
  /** Returns the latest listing of the slots. */
  readonly slots: () => readonly KnownSlot[]
  /** True at the start that turns encryption on. Later, a plaintext row would let a process without a key add tasks. */
  readonly acceptsPlaintext: boolean
}

/** A row that cannot be decrypted is returned empty, so that the engine reports it as unreadable. */
export function encryptedInbox(
  table: InboxTable,
  { keyring, slots, acceptsPlaintext }: EncryptedInboxOptions,
): InboxTable {
  return {
    insert: ({ id, bytes }) => table.insert({ id, bytes: seal(keyring.cipherFor(slots()), id, bytes) }),
    page: async (after, max) =>
      (await table.page(after, max)).map(({ id, bytes }) => {
        const opened = keyring.unseal(id, bytes)
        const isTrusted = opened !== undefined && (opened.cipher !== undefined || acceptsPlaintext)
        return { id, bytes: isTrusted ? opened.bytes : new Uint8Array(0) }
      }),
    delete: ids => table.delete(ids),
  }
}
