/**
 * Validates the mesh secret and derives keys from it. Any node that knows the secret is admitted. The secret is
 * transmitted only in exchange for a join token. Keys are derived with scrypt, salted with the mesh name, to slow down
 * brute-force attacks on a recorded handshake. During rotation, a node has two secrets.
 */

import { createHash, createHmac, randomBytes, scrypt, timingSafeEqual } from 'node:crypto'
import { CarillonError } from '../../errors.ts'

export interface MeshAccess {
  /** The name that identifies the mesh, 1 to 100 characters long. */
  readonly name: string
  /** The secrets, newest first. There are two during rotation, and none until a join token is redeemed. */
  readonly secrets: readonly string[]
}

/** The derived keys, in the same order as the secrets. */
export interface MeshKeys {
  readonly name: string
  /** Identifies the mesh without revealing its name. */
  readonly nameHash: Uint8Array
  readonly secrets: readonly string[]
  readonly keys: readonly Uint8Array[]
}

export const DEFAULT_MESH_NAME = 'carillon'
export const SECRET_LENGTH_MIN = 16
/** Two secrets of this size must fit into one admission message. */
export const SECRET_BYTES_MAX = 256
export const SECRETS_MAX = 2
const NAME_LENGTH_MAX = 100
const KEY_BYTES = 32
/** These parameters cost 32 MiB and about 100 ms per guess. */
const SCRYPT = { N: 32_768, r: 8, p: 1, maxmem: 64 * 1024 * 1024 }

/** Parses a MESH_SECRET file. Throws if the file is malformed, with code INVALID for an invalid secret. */
export function parseMeshAccess(text: string): MeshAccess {
  const { mesh, secrets } = JSON.parse(text) as { mesh: unknown; secrets: unknown }
  if (typeof mesh !== 'string' || !Array.isArray(secrets) || secrets.length === 0)
    throw new Error('unexpected format')
  for (const secret of secrets) checkSecret(secret)
  return { name: mesh, secrets: secrets as string[] }
}

export function generateSecret(): string {
  return randomBytes(32).toString('base64url')
}

/** Rejects with INVALID for an invalid name or secret. */
export async function deriveMeshKeys({ name, secrets }: MeshAccess): Promise<MeshKeys> {
  checkName(name)
  if (secrets.length > SECRETS_MAX) {
    throw invalid(
      'mesh.secret',
      `${secrets.length} secrets. Expected at most ${SECRETS_MAX}: the old and the new secret during a rotation`,
    )
  }
  for (const secret of secrets) checkSecret(secret)
  const keys: Uint8Array[] = []
  for (const secret of secrets) keys.push(await deriveKey(secret, name))
  return { name, nameHash: hashOf('carillon mesh', Buffer.from(name)), secrets, keys }
}

function checkName(name: unknown): void {
  if (typeof name === 'string' && name.length >= 1 && name.length <= NAME_LENGTH_MAX) return
  throw invalid('mesh.name', `${JSON.stringify(name)}. Expected 1 to ${NAME_LENGTH_MAX} characters`)
}

/** Throws INVALID if the secret is too short or too long. The message never includes the secret. */
export function checkSecret(secret: unknown, field = 'mesh.secret'): void {
  const length = typeof secret === 'string' ? secret.length : 0
  const isShort = length < SECRET_LENGTH_MIN
  if (!isShort && Buffer.byteLength(secret as string) <= SECRET_BYTES_MAX) return
  throw invalid(
    field,
    `${typeof secret === 'string' ? `a string of ${length} characters` : typeof secret}. Expected at least ${SECRET_LENGTH_MIN} characters and at most ${SECRET_BYTES_MAX} bytes. Generate a secret with \`openssl rand -base64 32\` and use it on all nodes`,
  )
}

function invalid(field: string, rest: string): CarillonError {
  return new CarillonError('INVALID', `${field} is ${rest}.`, { field })
}

function deriveKey(secret: string, name: string): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    scrypt(secret, `carillon mesh ${name}`, KEY_BYTES, SCRYPT, (error, key) =>
      error === null ? resolve(key) : reject(error),
    )
  })
}

/** Computes SHA-256 over the parts. Each part is length-prefixed, so different lists never produce the same input. */
export function hashOf(label: string, ...parts: readonly Uint8Array[]): Uint8Array {
  const hash = createHash('sha256')
  for (const part of [Buffer.from(label), ...parts]) hash.update(lengthPrefix(part)).update(part)
  return hash.digest()
}

/** Computes an HMAC over the parts, which proves possession of the key. */
export function proofOf(key: Uint8Array, label: string, ...parts: readonly Uint8Array[]): Uint8Array {
  const proof = createHmac('sha256', key)
  for (const part of [Buffer.from(label), ...parts]) proof.update(lengthPrefix(part)).update(part)
  return proof.digest()
}

export function constantTimeEqual(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && timingSafeEqual(a, b)
}

function lengthPrefix(part: Uint8Array): Uint8Array {
  const length = Buffer.alloc(4)
  length.writeUInt32BE(part.length)
  return length
}

/** Each step of a rotation shares a secret with the step before it: [old], [new, old], [new]. */
export function continuesRotation(stored: readonly string[], next: readonly string[]): boolean {
  return next.some(secret => stored.includes(secret))
}

/** True if `next` continues a rotation, and makes a stored secret obsolete. */
export function isRotatingFrom(stored: readonly string[], next: readonly string[]): boolean {
  return continuesRotation(stored, next) && stored.some(each => each !== next[0])
}
