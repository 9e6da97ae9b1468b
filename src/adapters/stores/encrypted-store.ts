/**
 * Wraps any store to encrypt its values (see cipher.ts). Storage keys stay in plaintext, because the index depends on
 * their order. The node's credentials and the metadata record are also unencrypted. That record identifies the
 * encryption key and has a format that releases without encryption reject.
 *
 * All values use the one key that the metadata record identifies. A wrong key is therefore detected up front, and a
 * value that fails to decrypt must be corrupt. Plaintext data or data under an older key is rewritten before the engine
 * starts. Each batch records its progress, so the rewrite resumes after a crash.
 *
 * The first start with a new key must wait for the whole rewrite, but the old key is not needed afterwards.
 */

import { META_KEY } from '../../engine/store/keys.ts'
import { ENCRYPTED_FORMAT, readStoreIds } from '../../engine/store/meta.ts'
import { hexOf } from '../../lib/bytes.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../lib/checksum.ts'
import type {
  BackupKey,
  CursorOptions,
  KeyRange,
  Space,
  Store,
  StoreCursor,
  StoreOp,
} from '../../ports/store.ts'
import { newBackupKey } from './backup-key.ts'
import { Cipher, missingKeyError } from './cipher.ts'
import type { KnownSlot } from './databases/slots.ts'

/** The value of META_KEY. */
interface EncryptedMeta {
  readonly format: typeof ENCRYPTED_FORMAT
  readonly store: string
  /** The ID of the encryption key. */
  readonly key: string
  /** The metadata record that the engine sees. */
  readonly meta: { readonly store: string }
  /**
   * Set during a rewrite. Values from the storage key `from` (hex) onwards still use the old encryption `key`, or are
   * plaintext if it is null.
   */
  readonly rest?: { readonly from: string; readonly key: string | null } | undefined
}

const CREDENTIALS_PREFIX = 0x6e
/** A lower bound for all storage keys, which begin with a letter. */
const FIRST_KEY = '01'
const END_KEY = Uint8Array.of(255)
/** Limits for one batch of a rewrite. Larger batches need fewer syncs but more memory. */
const BATCH_VALUES = 2000
const BATCH_BYTES = 4 * 1024 * 1024
const CURSOR_PAGE_ENTRIES = 200

/**
 * Wraps an open store to encrypt it with the first of `keys`. `slots` lists the slots of its database, if any. Rejects
 * with STORE_ENCRYPTED, without writing, if a required key is missing.
 */
export async function withEncryption(
  store: Store,
  keys: readonly string[],
  { slots = [], tell }: { readonly slots?: readonly KnownSlot[]; readonly tell: (line: string) => void },
): Promise<Store> {
  const ciphers = keys.map(key => new Cipher(key))
  const newest = ciphers[0] as Cipher
  const bytes = await store.get(META_KEY)
  const key = bytes && readStoreIds(bytes).key
  if (key === undefined) checkOtherSlotKeys(slots, ciphers)
  if (bytes === undefined) return new EncryptedStore(store, newest)
  const read = parseMeta(bytes)
  const known = key === undefined ? undefined : (read as EncryptedMeta)
  if (known?.rest !== undefined) await reencryptStore(store, known, ciphers, tell)
  if (key !== newest.id) {
    const rest = { from: FIRST_KEY, key: key ?? null }
    await reencryptStore(store, { ...wrapMeta(known?.meta ?? read, newest), rest }, ciphers, tell)
  }
  return new EncryptedStore(store, newest)
}

/** Checks that this node has a key that other slots use, because it may have to take them over. */
function checkOtherSlotKeys(slots: readonly KnownSlot[], ciphers: readonly Cipher[]): void {
  const used = slots.flatMap(({ key }) => key ?? [])
  if (used.length > 0 && !ciphers.some(({ id }) => used.includes(id)))
    throw missingKeyError('The data of other nodes in this database is', used[0] as string, ciphers)
}

async function reencryptStore(
  store: Store,
  state: EncryptedMeta,
  ciphers: readonly Cipher[],
  tell: (line: string) => void,
): Promise<void> {
  const cipherOf = (id: string): Cipher => {
    const found = ciphers.find(each => each.id === id)
    if (found === undefined) throw missingKeyError('The stored data is', id, ciphers)
    return found
  }
  const { from: first = FIRST_KEY, key = null } = state.rest ?? {}
  const [next, former] = [cipherOf(state.key), key === null ? undefined : cipherOf(key)]
  const metaOp = (rest: EncryptedMeta['rest']): StoreOp => ({
    type: 'put',
    key: META_KEY,
    value: toChecksummedJson({ ...state, rest }),
  })
  for (let from = first; ; ) {
    const entries = await readBatchFrom(store, Buffer.from(from, 'hex'))
    const last = entries.at(-1)
    if (last === undefined) break
    from = `${hexOf(last[0])}00`
    const ops = entries
      .filter(
        ([storageKey, value]) => value.length > 0 && !isMeta(storageKey) && !isStoredUnencrypted(storageKey),
      )
      .map(([storageKey, value]): StoreOp => {
        const plain = former?.decrypt(storageKey, value) ?? value
        return { type: 'put', key: storageKey, value: next.encrypt(storageKey, plain) }
      })
    await store.write([...ops, metaOp({ from, key })], { sync: true })
  }
  await store.compact?.()
  await store.write([metaOp(undefined)], { sync: true })
  tell(
    `The stored data is now encrypted with key ${next.id}.${key === null ? '' : ` This node no longer needs key ${key}.`}`,
  )
}

/** Reads one batch with a new cursor. A long-lived cursor's snapshot would keep all old values on disk. */
async function readBatchFrom(store: Store, gte: Uint8Array): Promise<Array<[Uint8Array, Uint8Array]>> {
  const entries: Array<[Uint8Array, Uint8Array]> = []
  const cursor = store.cursor({ gte, lt: END_KEY })
  try {
    for (let bytes = 0; entries.length < BATCH_VALUES && bytes < BATCH_BYTES; ) {
      const page = await cursor.next(CURSOR_PAGE_ENTRIES)
      if (page.length === 0) break
      entries.push(...page)
      for (const [, value] of page) bytes += value.length
    }
    return entries
  } finally {
    await cursor.close()
  }
}

export class EncryptedStore implements Store {
  readonly durable: boolean
  readonly bytes?: () => Promise<number>
  readonly #store: Store
  readonly #cipher: Cipher

  /** All values in `store` must already use the cipher's key. */
  constructor(store: Store, cipher: Cipher) {
    this.durable = store.durable
    if (store.bytes !== undefined) this.bytes = store.bytes.bind(store)
    this.#store = store
    this.#cipher = cipher
  }

  newBackupKey(): BackupKey {
    return newBackupKey(this.#cipher)
  }

  open(): Promise<void> {
    return this.#store.open()
  }

  write(ops: readonly StoreOp[], options: { readonly sync: boolean }): Promise<void> {
    const stored = ops.map(op => (op.type === 'put' ? { ...op, value: this.#encode(op.key, op.value) } : op))
    return this.#store.write(stored, options)
  }

  async get(key: Uint8Array): Promise<Uint8Array | undefined> {
    const value = await this.#store.get(key)
    return value && this.#decode(key, value)
  }

  async getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    const values = await this.#store.getMany(keys)
    return values.map((value, i) => value && this.#decode(keys[i] as Uint8Array, value))
  }

  cursor(options: CursorOptions): StoreCursor {
    const cursor = this.#store.cursor(options)
    if (options.values === false) return cursor
    return {
      next: async max => (await cursor.next(max)).map(([key, value]) => [key, this.#decode(key, value)]),
      close: () => cursor.close(),
    }
  }

  clear(range: KeyRange): Promise<void> {
    return this.#store.clear(range)
  }

  reopen(): Promise<void> {
    return this.#store.reopen()
  }

  space(): Promise<Space> {
    return this.#store.space()
  }

  close(): Promise<void> {
    return this.#store.close()
  }

  #encode(key: Uint8Array, value: Uint8Array): Uint8Array {
    if (isMeta(key)) return toChecksummedJson(wrapMeta(parseMeta(value), this.#cipher))
    return isStoredUnencrypted(key) ? value : this.#cipher.encrypt(key, value)
  }

  #decode(key: Uint8Array, value: Uint8Array): Uint8Array {
    if (isMeta(key)) return toChecksummedJson((parseMeta(value) as EncryptedMeta).meta)
    return isStoredUnencrypted(key) ? value : this.#cipher.decrypt(key, value)
  }
}

function wrapMeta(meta: EncryptedMeta['meta'], { id }: Cipher): EncryptedMeta {
  return { format: ENCRYPTED_FORMAT, store: meta.store, key: id, meta }
}

function parseMeta(bytes: Uint8Array): EncryptedMeta['meta'] {
  return parseChecksummedJson(bytes, "the store's meta record", value => value as EncryptedMeta['meta'])
}

function isMeta(key: Uint8Array): boolean {
  return key.length === 1 && key[0] === META_KEY[0]
}

/**
 * Returns whether the key belongs to the node's credentials, which are stored unencrypted. A node reads and writes them
 * before the metadata record that identifies the encryption key, even if its startup then fails.
 */
function isStoredUnencrypted(key: Uint8Array): boolean {
  return key[0] === CREDENTIALS_PREFIX
}
