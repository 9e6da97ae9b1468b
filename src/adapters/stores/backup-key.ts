/**
 * Each backup of an encrypted node has a random key, which the file holds in encrypted form. The process that writes the
 * file therefore never needs the node's key, and can read no other backup.
 */

import { randomBytes } from 'node:crypto'
import { CarillonError } from '../../errors.ts'
import type { BackupKey } from '../../ports/store.ts'
import { Cipher } from './cipher.ts'

const CONTEXT = Buffer.from('backup key')
const SECRET_BYTES = 32

export function newBackupKey(cipher: Cipher): BackupKey {
  const secret = randomBytes(SECRET_BYTES).toString('base64')
  const encrypted = Buffer.from(cipher.encrypt(CONTEXT, Buffer.from(secret)))
  return { secret, sealed: `${cipher.id}:${encrypted.toString('base64')}` }
}

/** Returns the secret of a backup. Throws STORE_ENCRYPTED if none of the keys has sealed it. */
export function unsealBackupKey(sealed: string, keys: readonly string[]): string {
  const [id, encrypted = ''] = sealed.split(':')
  const cipher = keys.map(key => new Cipher(key)).find(each => each.id === id)
  const secret = cipher?.tryDecrypt(CONTEXT, Buffer.from(encrypted, 'base64'))
  if (secret !== undefined) return Buffer.from(secret).toString()
  throw new CarillonError(
    'STORE_ENCRYPTED',
    `The backup is encrypted with key ${id}. Pass the file with that key to --encryption-keys, or set CARILLON_ENCRYPTION_KEYS. Nothing was restored.`,
  )
}
