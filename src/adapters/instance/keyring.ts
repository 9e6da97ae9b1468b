/**
 * Encrypts the messages and inbox rows that processes leave for each other in their database. Each value names its key,
 * because processes have different key lists during a rotation.
 *
 *   u8 0xe0, 8-byte key ID, encrypted value (stores/cipher.ts)
 */

import { missingKeysError } from '../../engine/store/meta.ts'
import type { CarillonError } from '../../errors.ts'
import { hexOf, plainBytes } from '../../lib/bytes.ts'
import { Cipher, missingKeyError } from '../stores/cipher.ts'
import type { KnownSlot } from '../stores/databases/slots.ts'

/** A plaintext value begins with a small version number instead. */
const ENCRYPTED = 0xe0
const HEADER_BYTES = 9

export class Keyring {
  readonly #ciphers: readonly Cipher[]

  constructor(keys: readonly string[] = []) {
    this.#ciphers = keys.map(key => new Cipher(key))
  }

  /** Returns STORE_ENCRYPTED if this process lacks the key of the database's tasks. */
  errorFor(slots: readonly KnownSlot[]): CarillonError | undefined {
    const used = slotsInUse(slots).flatMap(({ key }) => key ?? [])
    if (used[0] === undefined || this.#ciphers.some(({ id }) => used.includes(id))) return undefined
    const what = slots.some(({ held }) => held !== undefined)
      ? 'The data of other nodes in this database is'
      : 'The stored data is'
    return this.#ciphers.length === 0 ? missingKeysError(what) : missingKeyError(what, used[0], this.#ciphers)
  }

  /** Prefers the key of the slots' data, because every scheduler must have that key. Returns undefined without keys. */
  cipherFor(slots: readonly KnownSlot[]): Cipher | undefined {
    const used = slotsInUse(slots)
    return this.#ciphers.find(({ id }) => used.some(({ key }) => key === id)) ?? this.#ciphers[0]
  }

  /** Reverses `seal`. Returns undefined if the key is missing or the value was altered. */
  unseal(
    context: string,
    stored: Uint8Array,
  ): { readonly bytes: Uint8Array; readonly cipher: Cipher | undefined } | undefined {
    if (stored[0] !== ENCRYPTED) return { bytes: stored, cipher: undefined }
    const keyId = hexOf(stored.subarray(1, HEADER_BYTES))
    const cipher = this.#ciphers.find(({ id }) => id === keyId)
    const bytes = cipher?.tryDecrypt(Buffer.from(context), stored.subarray(HEADER_BYTES))
    return bytes && { bytes: plainBytes(bytes), cipher }
  }
}

/** Encrypts a value if there is a cipher. Decryption needs the same `context`, so values cannot be swapped. */
export function seal(cipher: Cipher | undefined, context: string, bytes: Uint8Array): Uint8Array {
  if (cipher === undefined) return bytes
  const encrypted = cipher.encrypt(Buffer.from(context), bytes)
  return Buffer.concat([Uint8Array.of(ENCRYPTED), Buffer.from(cipher.id, 'hex'), encrypted])
}

/** Omits drained slots, which keep the key that they last had. */
export function slotsInUse(slots: readonly KnownSlot[]): readonly KnownSlot[] {
  const held = slots.filter(({ held, store }) => held !== undefined && store !== undefined)
  return held.length > 0 ? held : slots.slice(0, 1)
}
