/**
 * A join token admits one node, once, within a short time. It has the addresses of its issuer, and a key that only a member
 * can compute, from the mesh's key, the token's id and its expiry. The joiner proves to the issuer that it has that key, and
 * gets the mesh's secrets. Only the issuer accepts it.
 *
 * It belongs to the first node that proves to have it: that node may present it again, as its connection may break before the secrets
 * arrive, which the issuer can't know. Nobody else may.
 *
 * Hazard: until it expires or is used, anyone who reads the token can join. Used tokens are remembered until they would have
 * expired, also over restarts of the issuer if it has a data directory.
 */

import { CarillonError } from '../../errors.ts'
import { CorruptBytes } from '../../lib/bytes.ts'
import {
  bytes,
  clipped,
  decode,
  encode,
  list,
  struct,
  u8,
  utf8,
  type ValueOf,
  varuint,
} from '../../lib/layout.ts'
import { parseAddress } from './addresses.ts'
import { proofOf } from './mesh-secret.ts'

export const TOKEN_ID_BYTES = 16
export const TOKEN_TTL_MS = 600_000
const PREFIX = 'crl1.'
const ADDRESSES_MAX = 16
const LENGTH_MAX = 4096

const text = utf8(LENGTH_MAX)
const TOKEN = struct({
  id: bytes(TOKEN_ID_BYTES),
  /** Wall clock of the issuer, epoch milliseconds. */
  expiresAt: varuint,
  key: bytes(32),
  mesh: text,
  /** The node id of the issuer. */
  issuer: text,
  /** Where the issuer can be dialled. */
  addresses: clipped(list(text, 255, u8), all => all.slice(0, ADDRESSES_MAX)),
})
export type JoinToken = ValueOf<typeof TOKEN>

/** The key of a token, which only members can compute from its id and expiry. */
export function tokenKey(meshKey: Uint8Array, id: Uint8Array, expiresAt: number): Uint8Array {
  return proofOf(meshKey, 'carillon join token', id, instantBytes(expiresAt))
}

export function writeToken(token: JoinToken): string {
  return PREFIX + Buffer.from(encode(TOKEN, token)).toString('base64url')
}

/** Throws INVALID. Only the issuer knows whether the token is still valid. */
export function readToken(text: string): JoinToken {
  if (!text.startsWith(PREFIX) || text.length > LENGTH_MAX) throw invalid()
  try {
    const token = decode(TOKEN, Buffer.from(text.slice(PREFIX.length), 'base64url'))
    for (const address of token.addresses) parseAddress(address, 'token')
    return token
  } catch (error) {
    if (error instanceof CorruptBytes || error instanceof CarillonError) throw invalid()
    throw error
  }
}

function invalid(): CarillonError {
  const message = `The join token is malformed. Copy the complete output of \`carillon token\`, which starts with ${PREFIX}`
  return new CarillonError('INVALID', message, { field: 'token' })
}

export function instantBytes(at: number): Uint8Array {
  const bytes = Buffer.alloc(8)
  bytes.writeBigUInt64BE(BigInt(at))
  return bytes
}

/** Stores used tokens, so that a restart of the issuer doesn't make them valid again. */
export interface UsedTokenStore {
  load(): Promise<readonly UsedToken[]>
  /** Replaces the stored ones; resolves when that is on disk. */
  save(used: readonly UsedToken[]): Promise<void>
}

interface UsedToken {
  /** Hex digits. */
  readonly id: string
  readonly expiresAt: number
  /** The node id of its user. Missing: an earlier version wrote it, and nobody may use it again. */
  readonly by?: string | undefined
}

/** An unreadable list counts as empty: a used token may then be used again until it expires. */
export function usedTokensIn(text: string | undefined): readonly UsedToken[] {
  try {
    const list: unknown = JSON.parse(text ?? '[]')
    return Array.isArray(list) ? list.filter(isUsed) : []
  } catch {
    return []
  }
}

function isUsed(each: unknown): each is UsedToken {
  const { id, expiresAt, by } = (each ?? {}) as Partial<UsedToken>
  return (
    typeof id === 'string' && Number.isSafeInteger(expiresAt) && (by === undefined || typeof by === 'string')
  )
}

/** Most used tokens that are remembered; beyond, no token is accepted until some have expired. */
const USED_MAX = 10_000

export class UsedTokens {
  readonly #store: UsedTokenStore | undefined
  readonly #used = new Map<string, UsedToken>()
  #saved: Promise<void> = Promise.resolve()

  constructor(store: UsedTokenStore | undefined) {
    this.#store = store
  }

  async load(now: number): Promise<void> {
    for (const used of (await this.#store?.load()) ?? [])
      if (used.expiresAt > now) this.#used.set(used.id, used)
  }

  /** False if another node has used it, or there is no room to remember it. */
  async use(
    { id: bytes, expiresAt }: Pick<JoinToken, 'id' | 'expiresAt'>,
    by: string,
    now: number,
  ): Promise<boolean> {
    const id = Buffer.from(bytes).toString('hex')
    for (const [other, each] of this.#used) if (each.expiresAt <= now) this.#used.delete(other)
    const known = this.#used.get(id)
    if (known === undefined ? this.#used.size >= USED_MAX : known.by !== by) return false
    this.#used.set(id, { id, expiresAt, by })
    // In order: an overtaken save would bring back an older list.
    const save = async (): Promise<void> => this.#store?.save([...this.#used.values()])
    const saved = this.#saved.then(save)
    this.#saved = saved.catch(() => {})
    await saved
    return true
  }
}
