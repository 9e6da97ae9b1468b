/**
 * Stores a node's key and the mesh secret in its data directory or database.
 *
 * The Ed25519 key is generated on first start and determines the node ID. Without persistent storage, the key lasts
 * only as long as the process.
 */

import { createPrivateKey, createPublicKey, randomBytes } from 'node:crypto'
import { rm } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { CarillonError } from '../../errors.ts'
import type { Store } from '../../ports/store.ts'
import type { SharedDatabase } from '../stores/databases/shared-database.ts'
import { assertPrivate, readIfExists, storeError, writeAtomically } from '../system/atomic-files.ts'
import { parseUsedTokens, type UsedTokenStore } from './join-token.ts'
import { isRotatingFrom, type MeshAccess, parseMeshAccess } from './mesh-secret.ts'

export interface Credentials {
  /** Returns the 32-byte seed of the node's key. The first call generates and stores it, so the node ID is stable. */
  nodeKey(): Promise<Uint8Array>
  /** Returns the stored mesh name and secrets, or undefined if there are none. */
  access(): Promise<MeshAccess | undefined>
  /** Stores the mesh name and secrets. Resolves to the stored value, which differs if another node wrote first. */
  keep(access: MeshAccess): Promise<MeshAccess>
  /** Deletes the stored secrets if a rotation to the configured secrets has replaced them. */
  discardRotated(configured: readonly string[]): Promise<void>
  readonly usedTokens: UsedTokenStore
}

const KEY_FILE = 'NODE_KEY'
const SECRET_FILE = 'MESH_SECRET'
const TOKENS_FILE = 'TOKENS'

/**
 * Stores credentials in a data directory, in files that only their owner can read:
 *
 *     NODE_KEY     the node's private key
 *     MESH_SECRET  {"mesh":…,"secrets":[…]}: generated at bootstrap or obtained with a join token
 *     TOKENS       [{"id":…,"expiresAt":…}]: unexpired join tokens that were redeemed on this node
 */
export class FileCredentials implements Credentials {
  readonly #directory: string

  constructor(dataDir: string) {
    this.#directory = resolve(dataDir)
  }

  /**
   * Reads or creates the key. The data directory must be open. Rejects with INVALID if the file is malformed or
   * readable by other users, and with STORE_FAILED or STORE_FULL on I/O errors.
   */
  async nodeKey(): Promise<Uint8Array> {
    const path = join(this.#directory, KEY_FILE)
    try {
      const text = await readIfExists(path)
      if (text !== undefined) {
        await assertPrivate(path, 'key file', 'delete the file to give the node a new id')
        return parseKeyFile(text, path)
      }
      return await this.renewNodeKey()
    } catch (error) {
      throw error instanceof CarillonError ? error : storeError(error, `Cannot read or write ${path}`)
    }
  }

  /** Replaces the key, which gives the node a new ID. Rejects with STORE_FAILED or STORE_FULL. */
  async renewNodeKey(): Promise<Uint8Array> {
    const seed = generateNodeKey()
    await this.#write(KEY_FILE, `ed25519:${Buffer.from(seed).toString('base64url')}`)
    return seed
  }

  /** Returns undefined if the file does not exist. Rejects with INVALID if the file is malformed. */
  async access(): Promise<MeshAccess | undefined> {
    const text = await this.#read(SECRET_FILE)
    if (text === undefined) return undefined
    try {
      return parseMeshAccess(text)
    } catch (error) {
      // A SyntaxError quotes part of the input, which could leak the secret.
      const why = error instanceof SyntaxError ? 'it is not JSON' : (error as Error).message
      throw new CarillonError(
        'INVALID',
        `The file ${join(this.#directory, SECRET_FILE)} is invalid (${why}). Restore it, or delete it and set mesh.secret.`,
      )
    }
  }

  async keep(access: MeshAccess): Promise<MeshAccess> {
    const { name: mesh, secrets } = access
    await this.#write(SECRET_FILE, JSON.stringify({ mesh, secrets }))
    return access
  }

  async discardRotated(configured: readonly string[]): Promise<void> {
    // The configured secrets also replace an unreadable file.
    const stored = (await this.access().catch(() => undefined))?.secrets ?? []
    if (!isRotatingFrom(stored, configured)) return
    const path = join(this.#directory, SECRET_FILE)
    await rm(path, { force: true }).catch(error => Promise.reject(storeError(error, `Cannot delete ${path}`)))
  }

  readonly usedTokens: UsedTokenStore = {
    load: async () => parseUsedTokens(await this.#read(TOKENS_FILE)),
    save: used => this.#write(TOKENS_FILE, JSON.stringify(used)),
  }

  async #read(file: string): Promise<string | undefined> {
    const path = join(this.#directory, file)
    try {
      return await readIfExists(path)
    } catch (error) {
      throw storeError(error, `Cannot read ${path}`)
    }
  }

  async #write(file: string, line: string): Promise<void> {
    try {
      await writeAtomically(this.#directory, file, `${line}\n`)
    } catch (error) {
      throw storeError(error, `Cannot write ${join(this.#directory, file)}`)
    }
  }
}

/**
 * Stores only the mesh secret of a client, so that the client can restart after its join token is spent. The key is
 * never stored, because other clients or a node may use the same directory.
 */
export class ClientCredentials extends FileCredentials {
  /** Resolves when the latest write has ended, even if it failed. */
  saved: Promise<unknown> = Promise.resolve()

  override async nodeKey(): Promise<Uint8Array> {
    return generateNodeKey()
  }

  override keep(access: MeshAccess): Promise<MeshAccess> {
    const kept = super.keep(access)
    this.saved = kept.catch(() => undefined)
    return kept
  }
}

export const SEED_BYTES = 32
const KEY_FILE_PATTERN = /^ed25519:([A-Za-z0-9_-]{43})$/

/** Generates the 32-byte seed of a new node key. */
export function generateNodeKey(): Uint8Array {
  return randomBytes(SEED_BYTES)
}

function parseKeyFile(text: string, path: string): Uint8Array {
  const [, digits] = KEY_FILE_PATTERN.exec(text.trim()) ?? []
  const seed = Buffer.from(digits ?? '', 'base64url')
  if (seed.length === SEED_BYTES) return seed
  throw new CarillonError(
    'INVALID',
    `The key file ${path} does not contain a valid key. Restore it, or delete it to give the node a new id.`,
  )
}

/**
 * The storage keys of the node's private key ('nk') and of the redeemed join tokens ('nt'). See engine/store/keys.ts
 * for the other prefixes.
 */
const NODE_KEY = Uint8Array.of(0x6e, 0x6b)
const TOKENS_KEY = Uint8Array.of(0x6e, 0x74)

type SharedSecrets = Pick<SharedDatabase, 'access' | 'keep' | 'discardRotated'>

/**
 * Stores credentials in a database. The node key and redeemed tokens belong to the slot, so the slot's next holder
 * inherits the node's identity. All slots share the mesh secret.
 */
export class DatabaseCredentials implements Credentials {
  readonly #store: Pick<Store, 'get' | 'write'>
  readonly #shared: SharedSecrets

  constructor(store: Pick<Store, 'get' | 'write'>, shared: SharedSecrets) {
    this.#store = store
    this.#shared = shared
  }

  async nodeKey(): Promise<Uint8Array> {
    const known = await this.#store.get(NODE_KEY)
    if (known !== undefined) return known
    const key = generateNodeKey()
    await this.#put(NODE_KEY, key)
    return key
  }

  access(): Promise<MeshAccess | undefined> {
    return this.#shared.access()
  }

  keep(access: MeshAccess): Promise<MeshAccess> {
    return this.#shared.keep(access)
  }

  discardRotated(configured: readonly string[]): Promise<void> {
    return this.#shared.discardRotated(configured)
  }

  readonly usedTokens: UsedTokenStore = {
    load: async () => {
      const bytes = await this.#store.get(TOKENS_KEY)
      return parseUsedTokens(bytes && Buffer.from(bytes).toString())
    },
    save: used => this.#put(TOKENS_KEY, Buffer.from(JSON.stringify(used))),
  }

  #put(key: Uint8Array, value: Uint8Array): Promise<void> {
    return this.#store.write([{ type: 'put', key, value }], { sync: true })
  }
}

const BASE58_ALPHABET = '123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz'
/** The PKCS #8 prefix that precedes the 32-byte seed of an Ed25519 key. */
const PKCS8_PREFIX = Buffer.from('302e020100300506032b657004220420', 'hex')
const PUBLIC_KEY_BYTES = 32
/** The peer ID prefix: a 36-byte identity multihash that wraps a 32-byte Ed25519 public key. */
const PEER_ID_PREFIX = Buffer.from('002408011220', 'hex')

/**
 * Derives the node ID from the key's seed. The ID is a base58 libp2p peer ID
 * (https://github.com/libp2p/specs/blob/master/peer-ids/peer-ids.md).
 */
export function nodeIdOf(seed: Uint8Array): string {
  const secret = createPrivateKey({ key: Buffer.concat([PKCS8_PREFIX, seed]), format: 'der', type: 'pkcs8' })
  const der = createPublicKey(secret).export({ format: 'der', type: 'spki' })
  return base58(Buffer.concat([PEER_ID_PREFIX, der.subarray(-PUBLIC_KEY_BYTES)]))
}

function base58(bytes: Buffer): string {
  let rest = BigInt(`0x${bytes.toString('hex')}`)
  let digits = ''
  for (; rest > 0n; rest /= 58n) digits = BASE58_ALPHABET[Number(rest % 58n)] + digits
  const zeros = bytes.findIndex(byte => byte !== 0)
  return BASE58_ALPHABET[0]?.repeat(zeros) + digits
}
