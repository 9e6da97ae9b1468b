/**
 * Short-lived, single-use join tokens. A token contains the issuer's addresses and a key derived from the mesh key, the
 * token ID and the expiry time. A joining node proves that it has this key and receives the mesh secrets. Only the
 * issuer accepts the token.
 *
 * A token is bound to the first node that redeems it. That node may redeem it again, because the issuer cannot know
 * whether the secrets arrived.
 *
 * Anyone who reads an unused token can join until it expires. The issuer remembers redeemed tokens until they expire,
 * across restarts if it has persistent storage.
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
import { hashOf, proofOf } from './mesh-secret.ts'

export const TOKEN_ID_BYTES = 16
export const TOKEN_TTL_MS = 600_000
const PREFIX = 'crl1.'
const RANDOM_ID_BYTES = 8
const ADDRESSES_MAX = 16
const TOKEN_LENGTH_MAX = 4096

const text = utf8(TOKEN_LENGTH_MAX)
const TOKEN_CODEC = struct({
  id: bytes(TOKEN_ID_BYTES),
  /** Expiry time on the issuer's wall clock, in epoch milliseconds. */
  expiresAt: varuint,
  key: bytes(32),
  mesh: text,
  /** The node id of the issuer. */
  issuer: text,
  /** Where the issuer can be dialled. */
  addresses: clipped(list(text, 255, u8), all => all.slice(0, ADDRESSES_MAX)),
})
export type JoinToken = ValueOf<typeof TOKEN_CODEC>

/** The key of a token, which only members can compute from its id and expiry. */
export function tokenKey(meshKey: Uint8Array, id: Uint8Array, expiresAt: number): Uint8Array {
  return proofOf(meshKey, 'carillon join token', id, timestampBytes(expiresAt))
}

/**
 * Returns a token ID whose second half identifies the mesh. The name would not do, because meshes can share a name.
 */
export function tokenIdFor(meshId: string, random: Uint8Array): Uint8Array {
  const nonce = random.subarray(0, RANDOM_ID_BYTES)
  return Buffer.concat([nonce, hashOf('carillon token mesh', nonce, Buffer.from(meshId))], TOKEN_ID_BYTES)
}

/** Returns false for a token of another mesh. */
export function isTokenOfMesh({ id }: JoinToken, meshId: string): boolean {
  return Buffer.compare(id, tokenIdFor(meshId, id)) === 0
}

export function writeToken(token: JoinToken): string {
  return PREFIX + Buffer.from(encode(TOKEN_CODEC, token)).toString('base64url')
}

/** Parses a token, and throws INVALID if it is malformed. Only the issuer can check whether it is still redeemable. */
export function readToken(text: string): JoinToken {
  if (!text.startsWith(PREFIX) || text.length > TOKEN_LENGTH_MAX) throw malformedTokenError()
  try {
    const token = decode(TOKEN_CODEC, Buffer.from(text.slice(PREFIX.length), 'base64url'))
    for (const address of token.addresses) parseAddress(address, 'token')
    return token
  } catch (error) {
    if (error instanceof CorruptBytes || error instanceof CarillonError) throw malformedTokenError()
    throw error
  }
}

function malformedTokenError(): CarillonError {
  const message = `The join token is malformed. Copy the complete output of \`carillon token\`, which starts with ${PREFIX}`
  return new CarillonError('INVALID', message, { field: 'token' })
}

export function timestampBytes(at: number): Uint8Array {
  const bytes = Buffer.alloc(8)
  bytes.writeBigUInt64BE(BigInt(at))
  return bytes
}

/** Stores used tokens, so that a restart of the issuer doesn't make them valid again. */
export interface UsedTokenStore {
  load(): Promise<readonly UsedToken[]>
  /** Replaces the stored list. Resolves once the write is durable. */
  save(used: readonly UsedToken[]): Promise<void>
}

interface UsedToken {
  /** The token ID in hexadecimal. */
  readonly id: string
  readonly expiresAt: number
  /** The ID of the node that redeemed the token. Entries from older releases lack it and cannot be redeemed again. */
  readonly by?: string | undefined
}

/** Parses the stored list. A corrupt list counts as empty, which makes unexpired tokens redeemable again. */
export function parseUsedTokens(text: string | undefined): readonly UsedToken[] {
  try {
    const list: unknown = JSON.parse(text ?? '[]')
    return Array.isArray(list) ? list.filter(isUsedToken) : []
  } catch {
    return []
  }
}

function isUsedToken(each: unknown): each is UsedToken {
  const { id, expiresAt, by } = (each ?? {}) as Partial<UsedToken>
  return (
    typeof id === 'string' && Number.isSafeInteger(expiresAt) && (by === undefined || typeof by === 'string')
  )
}

/** Maximum number of remembered tokens. At the limit, new tokens are rejected until some entries expire. */
const REDEEMED_TOKENS_MAX = 10_000

export class UsedTokens {
  readonly #store: UsedTokenStore | undefined
  readonly #used = new Map<string, UsedToken>()
  #lastSave: Promise<void> = Promise.resolve()

  constructor(store: UsedTokenStore | undefined) {
    this.#store = store
  }

  async load(now: number): Promise<void> {
    for (const used of (await this.#store?.load()) ?? [])
      if (used.expiresAt > now) this.#used.set(used.id, used)
  }

  /** Marks the token as redeemed. Returns false if another node has redeemed it or the list is full. */
  async use(
    { id: bytes, expiresAt }: Pick<JoinToken, 'id' | 'expiresAt'>,
    by: string,
    now: number,
  ): Promise<boolean> {
    const id = Buffer.from(bytes).toString('hex')
    for (const [other, each] of this.#used) if (each.expiresAt <= now) this.#used.delete(other)
    const known = this.#used.get(id)
    if (known === undefined ? this.#used.size >= REDEEMED_TOKENS_MAX : known.by !== by) return false
    this.#used.set(id, { id, expiresAt, by })
    // Serialize saves, so that an older list cannot overwrite a newer one.
    const save = async (): Promise<void> => this.#store?.save([...this.#used.values()])
    const saved = this.#lastSave.then(save)
    this.#lastSave = saved.catch(() => {})
    await saved
    return true
  }
}
