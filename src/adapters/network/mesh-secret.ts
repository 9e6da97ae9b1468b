/**
 * The mesh secret, and the keys derived from it. A node that has it is admitted; it is never sent, except in answer to a
 * join token. The key derivation is expensive (scrypt, salted with the mesh's name), so that a recorded handshake can't be
 * used to try many secrets. While the secret is being changed a node has two, the new one first.
 */

import { createHash, createHmac, randomBytes, scrypt, timingSafeEqual } from 'node:crypto'
import { CarillonError } from '../../errors.ts'

export interface MeshAccess {
  /** 1 to 100 characters. Tells meshes apart. */
  readonly name: string
  /** The newest first; at most two, while one replaces the other. None: a join token will bring them. */
  readonly secrets: readonly string[]
}

/** A key for each secret, in their order. */
export interface MeshKeys {
  readonly name: string
  /** Tells meshes apart without revealing the name. */
  readonly nameHash: Uint8Array
  readonly secrets: readonly string[]
  readonly keys: readonly Uint8Array[]
}

export const SECRET_LENGTH_MIN = 16
/** So short that two of them fit into an admission message. */
export const SECRET_BYTES_MAX = 256
export const SECRETS_MAX = 2
const NAME_LENGTH_MAX = 100
const KEY_BYTES = 32
/** 32 MiB and a tenth of a second for each guess. */
const SCRYPT = { N: 32_768, r: 8, p: 1, maxmem: 64 * 1024 * 1024 }

/** The content of a file MESH_SECRET. Throws if it has another form, or INVALID for an invalid secret. */
export function accessIn(text: string): MeshAccess {
  const { mesh, secrets } = JSON.parse(text) as { mesh: unknown; secrets: unknown }
  if (typeof mesh !== 'string' || !Array.isArray(secrets) || secrets.length === 0)
    throw new Error('unexpected format')
  for (const secret of secrets) checkSecret(secret)
  return { name: mesh, secrets: secrets as string[] }
}

/** A random secret. */
export function freshSecret(): string {
  return randomBytes(32).toString('base64url')
}

/** Rejects with INVALID for an invalid name or secret. */
export async function meshKeys({ name, secrets }: MeshAccess): Promise<MeshKeys> {
  checkName(name)
  if (secrets.length > SECRETS_MAX) {
    throw invalid(
      'mesh.secret',
      `${secrets.length} secrets. Expected at most ${SECRETS_MAX}: the old and the new secret during a rotation`,
    )
  }
  for (const secret of secrets) checkSecret(secret)
  const keys: Uint8Array[] = []
  for (const secret of secrets) keys.push(await derived(secret, name))
  return { name, nameHash: hashOf('carillon mesh', Buffer.from(name)), secrets, keys }
}

function checkName(name: unknown): void {
  if (typeof name === 'string' && name.length >= 1 && name.length <= NAME_LENGTH_MAX) return
  throw invalid('mesh.name', `${JSON.stringify(name)}. Expected 1 to ${NAME_LENGTH_MAX} characters`)
}

/** Throws INVALID; the message doesn't hold the secret. */
function checkSecret(secret: unknown): void {
  const length = typeof secret === 'string' ? secret.length : 0
  const isShort = length < SECRET_LENGTH_MIN
  if (!isShort && Buffer.byteLength(secret as string) <= SECRET_BYTES_MAX) return
  throw invalid(
    'mesh.secret',
    `${typeof secret === 'string' ? `a string of ${length} characters` : typeof secret}. Expected at least ${SECRET_LENGTH_MIN} characters and at most ${SECRET_BYTES_MAX} bytes. Generate a secret with \`openssl rand -base64 32\` and use it on all nodes`,
  )
}

function invalid(field: string, rest: string): CarillonError {
  return new CarillonError('INVALID', `${field} is ${rest}.`, { field })
}

function derived(secret: string, name: string): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    scrypt(secret, `carillon mesh ${name}`, KEY_BYTES, SCRYPT, (error, key) =>
      error === null ? resolve(key) : reject(error),
    )
  })
}

/** A hash over parts of known length, so that no two lists of parts are the same text. */
export function hashOf(label: string, ...parts: readonly Uint8Array[]): Uint8Array {
  const hash = createHash('sha256')
  for (const part of [Buffer.from(label), ...parts]) hash.update(lengthOf(part)).update(part)
  return hash.digest()
}

/** Proves that its maker has the key. */
export function proofOf(key: Uint8Array, label: string, ...parts: readonly Uint8Array[]): Uint8Array {
  const proof = createHmac('sha256', key)
  for (const part of [Buffer.from(label), ...parts]) proof.update(lengthOf(part)).update(part)
  return proof.digest()
}

/** In constant time. */
export function isSame(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && timingSafeEqual(a, b)
}

function lengthOf(part: Uint8Array): Uint8Array {
  const length = Buffer.alloc(4)
  length.writeUInt32BE(part.length)
  return length
}
