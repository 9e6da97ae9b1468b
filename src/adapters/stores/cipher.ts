/**
 * Encrypts individual values with AES-256-GCM. The value's storage key is the associated data, so values cannot be
 * swapped undetected. The stored format is:
 *
 *     12-byte salt, u32 counter, ciphertext, 16-byte tag
 *
 * Random nonces allow only 2^32 values per key (NIST SP 800-38D), which a busy mesh can exceed. Each Cipher therefore
 * derives its own key from the user's key and a random salt (HKDF), and uses a counter in its nonces.
 */

import {
  createCipheriv,
  createDecipheriv,
  createSecretKey,
  hkdfSync,
  type KeyObject,
  randomBytes,
} from 'node:crypto'
import { CarillonError } from '../../errors.ts'
import { plainBytes } from '../../lib/bytes.ts'

const ALGORITHM = 'aes-256-gcm'
const SALT_BYTES = 12
const HEADER_BYTES = SALT_BYTES + 4
/** The nonce is the last 12 bytes of the header. */
const NONCE_OFFSET = HEADER_BYTES - 12
const TAG_BYTES = 16
const ENCRYPTIONS_PER_KEY_MAX = 2 ** 30
/** Maximum number of cached derived keys. Each past startup that wrote values has its own key. */
const CACHED_KEYS_MAX = 1000
/** Prefix for values that fail to decrypt. No storage format starts with eight zeros, so decoding them fails. */
const CORRUPT_PREFIX = new Uint8Array(8)

export class Cipher {
  /** A fingerprint that identifies the key without revealing it. */
  readonly id: string
  readonly #secret: string
  readonly #derivedKeysBySalt = new Map<string, KeyObject>()
  #header: Buffer = Buffer.alloc(HEADER_BYTES)
  #writeKey: KeyObject | undefined
  #nonceCounter = 0

  constructor(secret: string) {
    this.#secret = secret
    this.id = Buffer.from(hkdfSync('sha256', secret, '', 'carillon key id', 8)).toString('hex')
  }

  /** Encrypts a value. Empty values stay empty, because they have no content to protect. */
  encrypt(storageKey: Uint8Array, value: Uint8Array): Uint8Array {
    if (value.length === 0) return value
    if (this.#writeKey === undefined || this.#nonceCounter === ENCRYPTIONS_PER_KEY_MAX) {
      this.#header = randomBytes(HEADER_BYTES)
      this.#writeKey = this.#deriveKey(this.#header)
      this.#nonceCounter = 0
    }
    this.#header.writeUInt32BE(this.#nonceCounter++, SALT_BYTES)
    const cipher = createCipheriv(ALGORITHM, this.#writeKey, this.#header.subarray(NONCE_OFFSET)).setAAD(
      storageKey,
    )
    return Buffer.concat([this.#header, cipher.update(value), cipher.final(), cipher.getAuthTag()])
  }

  /**
   * Decrypts a value. If authentication fails, returns the ciphertext prefixed with zeros, so that readers and repair
   * treat it like any other corrupt value. The caller must therefore verify the encryption key first.
   */
  decrypt(storageKey: Uint8Array, stored: Uint8Array): Uint8Array {
    if (stored.length === 0) return stored
    return plainBytes(this.tryDecrypt(storageKey, stored) ?? Buffer.concat([CORRUPT_PREFIX, stored]))
  }

  /** Decrypts a value, or returns undefined if authentication fails. */
  tryDecrypt(storageKey: Uint8Array, stored: Uint8Array): Uint8Array | undefined {
    if (stored.length <= HEADER_BYTES + TAG_BYTES) return undefined
    const decipher = createDecipheriv(
      ALGORITHM,
      this.#deriveKey(stored),
      stored.subarray(NONCE_OFFSET, HEADER_BYTES),
    )
    decipher.setAAD(storageKey).setAuthTag(stored.subarray(-TAG_BYTES))
    const value = decipher.update(stored.subarray(HEADER_BYTES, -TAG_BYTES))
    try {
      decipher.final()
      return value
    } catch {
      return undefined
    }
  }

  #deriveKey(head: Uint8Array): KeyObject {
    const salt = Buffer.from(head.buffer, head.byteOffset, SALT_BYTES)
    const name = salt.toString('latin1')
    let key = this.#derivedKeysBySalt.get(name)
    if (key === undefined) {
      key = createSecretKey(Buffer.from(hkdfSync('sha256', this.#secret, salt, 'carillon values', 32)))
      if (this.#derivedKeysBySalt.size >= CACHED_KEYS_MAX) this.#derivedKeysBySalt.clear()
      this.#derivedKeysBySalt.set(name, key)
    }
    return key
  }
}

/** The error for data whose key is not among the configured keys. */
export function missingKeyError(what: string, id: string, ciphers: readonly Cipher[]): CarillonError {
  return new CarillonError(
    'STORE_ENCRYPTED',
    `${what} encrypted with key ${id}, which is not among the configured keys (${ciphers.map(each => each.id).join(', ')}). Add it to \`encryption.keys\` (--encryption-keys, CARILLON_ENCRYPTION_KEYS). Nothing was changed.`,
  )
}
