/**
 * The key and the secret of a node, and where they are kept: in its data directory, or in the store of a node that has
 * a database.
 *
 * The key is one of ed25519, made at the first start, and the id of the node follows from it. Without a place to keep
 * it, it lives as long as the process.
 */

import { createPrivateKey, createPublicKey, randomBytes } from 'node:crypto'
import { join, resolve } from 'node:path'
import { CarillonError } from '../../errors.ts'
import type { Store } from '../../ports/store.ts'
import type { SharedDatabase } from '../stores/databases/shared-database.ts'
import { assertPrivate, readIfThere, storeError, writeWhole } from '../system/atomic-files.ts'
import { type UsedTokenStore, usedTokensIn } from './join-token.ts'
import { accessIn, type MeshAccess } from './mesh-secret.ts'

export interface Credentials {
  /** The 32 secret bytes of the node's key, made at the first call: its id stays the same. */
  nodeKey(): Promise<Uint8Array>
  /** Undefined: none was kept. */
  access(): Promise<MeshAccess | undefined>
  /** Resolves to what is kept from now on: another node may have been faster. */
  keep(access: MeshAccess): Promise<MeshAccess>
  readonly usedTokens: UsedTokenStore
}

const KEY_FILE = 'NODE_KEY'
const SECRET_FILE = 'MESH_SECRET'
const TOKENS_FILE = 'TOKENS'

/**
 * The credentials in the files of a data directory, readable by their owner only:
 *
 *     NODE_KEY     the key
 *     MESH_SECRET  {"mesh":…,"secrets":[…]}: made by the node that started a mesh without a secret, or brought by a join token
 *     TOKENS       [{"id":…,"expiresAt":…}]: join tokens that were used here and have not expired
 */
export class MeshFiles implements Credentials {
  readonly #directory: string

  constructor(dataDir: string) {
    this.#directory = resolve(dataDir)
  }

  /**
   * Made if there is none; the directory must have been opened. Rejects with INVALID if the file is no key or others may read it;
   * with STORE_FAILED or STORE_FULL if it can't be read or written.
   */
  async nodeKey(): Promise<Uint8Array> {
    const path = join(this.#directory, KEY_FILE)
    try {
      const text = await readIfThere(path)
      if (text !== undefined) {
        await assertPrivate(path, 'key file', 'delete the file to give the node a new id')
        return seedOf(text, path)
      }
      const seed = freshNodeKey()
      await writeWhole(this.#directory, KEY_FILE, `ed25519:${Buffer.from(seed).toString('base64url')}\n`)
      return seed
    } catch (error) {
      throw error instanceof CarillonError ? error : storeError(error, `Cannot read or write ${path}`)
    }
  }

  /** Undefined: there is no such file. Rejects with INVALID if it can't be used. */
  async access(): Promise<MeshAccess | undefined> {
    const text = await this.#read(SECRET_FILE)
    if (text === undefined) return undefined
    try {
      return accessIn(text)
    } catch (error) {
      // A JSON syntax error quotes the text around it.
      const why = error instanceof SyntaxError ? 'it is not JSON' : (error as Error).message
      throw new CarillonError(
        'INVALID',
        `The file ${join(this.#directory, SECRET_FILE)} is invalid (${why}). Restore it, or delete it and set mesh.secret.`,
      )
    }
  }

  async keep(access: MeshAccess): Promise<MeshAccess> {
    const { name: mesh, secrets } = access
    await this.#write(SECRET_FILE, { mesh, secrets })
    return access
  }

  readonly usedTokens: UsedTokenStore = {
    load: async () => usedTokensIn(await this.#read(TOKENS_FILE)),
    save: used => this.#write(TOKENS_FILE, used),
  }

  async #read(file: string): Promise<string | undefined> {
    const path = join(this.#directory, file)
    try {
      return await readIfThere(path)
    } catch (error) {
      throw storeError(error, `Cannot read ${path}`)
    }
  }

  async #write(file: string, content: unknown): Promise<void> {
    try {
      await writeWhole(this.#directory, file, `${JSON.stringify(content)}\n`)
    } catch (error) {
      throw storeError(error, `Cannot write ${join(this.#directory, file)}`)
    }
  }
}

const SEED_BYTES = 32
const PATTERN = /^ed25519:([A-Za-z0-9_-]{43})$/

/** The 32 secret bytes of a new key. */
export function freshNodeKey(): Uint8Array {
  return randomBytes(SEED_BYTES)
}

function seedOf(text: string, path: string): Uint8Array {
  const [, digits] = PATTERN.exec(text.trim()) ?? []
  const seed = Buffer.from(digits ?? '', 'base64url')
  if (seed.length === SEED_BYTES) return seed
  throw new CarillonError(
    'INVALID',
    `The key file ${path} does not contain a valid key. Restore it, or delete it to give the node a new id.`,
  )
}

/** Under the letter `n` of the store (engine/store/keys.ts). */
const NODE_KEY = Uint8Array.of(0x6e, 0x6b)
const TOKENS_KEY = Uint8Array.of(0x6e, 0x74)

/**
 * The credentials of a node whose store is in a database. Its key and its used tokens are in that store, so that
 * whoever takes the slot of a dead node goes on as that one; the secret of the mesh is there once, for all.
 */
export class DatabaseCredentials implements Credentials {
  readonly #store: Pick<Store, 'get' | 'write'>
  readonly #shared: Pick<SharedDatabase, 'access' | 'keep'>

  constructor(store: Pick<Store, 'get' | 'write'>, shared: Pick<SharedDatabase, 'access' | 'keep'>) {
    this.#store = store
    this.#shared = shared
  }

  async nodeKey(): Promise<Uint8Array> {
    const known = await this.#store.get(NODE_KEY)
    if (known !== undefined) return known
    const key = freshNodeKey()
    await this.#put(NODE_KEY, key)
    return key
  }

  access(): Promise<MeshAccess | undefined> {
    return this.#shared.access()
  }

  keep(access: MeshAccess): Promise<MeshAccess> {
    return this.#shared.keep(access)
  }

  readonly usedTokens: UsedTokenStore = {
    load: async () => {
      const bytes = await this.#store.get(TOKENS_KEY)
      return usedTokensIn(bytes && Buffer.from(bytes).toString())
    },
    save: used => this.#put(TOKENS_KEY, Buffer.from(JSON.stringify(used))),
  }

  #put(key: Uint8Array, value: Uint8Array): Promise<void> {
    return this.#store.write([{ type: 'put', key, value }], { sync: true })
  }
}

const DIGITS = '123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz'
/** A PKCS #8 key of ed25519 up to its 32 secret bytes. */
const SECRET_HEAD = Buffer.from('302e020100300506032b657004220420', 'hex')
const PUBLIC_BYTES = 32
/** The identity hash of 36 bytes: a key of type ed25519 with 32 bytes. */
const ID_HEAD = Buffer.from('002408011220', 'hex')

/**
 * The id of a node, of the 32 secret bytes of its key: the key itself in a frame, in base58, as libp2p writes it
 * (https://github.com/libp2p/specs/blob/master/peer-ids/peer-ids.md).
 */
export function nodeIdOf(seed: Uint8Array): string {
  const secret = createPrivateKey({ key: Buffer.concat([SECRET_HEAD, seed]), format: 'der', type: 'pkcs8' })
  const der = createPublicKey(secret).export({ format: 'der', type: 'spki' })
  return base58(Buffer.concat([ID_HEAD, der.subarray(-PUBLIC_BYTES)]))
}

function base58(bytes: Buffer): string {
  let rest = BigInt(`0x${bytes.toString('hex')}`)
  let digits = ''
  for (; rest > 0n; rest /= 58n) digits = DIGITS[Number(rest % 58n)] + digits
  const zeros = bytes.findIndex(byte => byte !== 0)
  return DIGITS[0]?.repeat(zeros) + digits
}
