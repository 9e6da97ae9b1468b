/**
 * A store of any kind whose values are encrypted (cipher.ts). Its keys stay plain, as their order is the index. So do two values that are read
 * past it: the meta record, which names the user's key and has a format that no version without encryption opens; and the credentials of a node.
 *
 * The rule: all values are of the one key that the meta record names. So a wrong key is known before anything is read or written, and a value
 * that does not decrypt is damaged. A store that is plain, or of an older key, is rewritten before its engine starts, in the order of its keys.
 * Each batch says in the meta record how far that is: after a crash it goes on there.
 *
 * The trade: the first start with a new key takes as long as rewriting the store. In return the old key is not needed afterwards.
 */

import { META_KEY } from '../../engine/store/keys.ts'
import { ENCRYPTED, storeIn } from '../../engine/store/meta.ts'
import { CarillonError } from '../../errors.ts'
import { hexOf } from '../../lib/bytes.ts'
import { openJson, sealJson } from '../../lib/checksum.ts'
import type { CursorOptions, KeyRange, Space, Store, StoreCursor, StoreOp } from '../../ports/store.ts'
import { Cipher } from './cipher.ts'
import type { KnownSlot } from './databases/slots.ts'

/** The value of META_KEY. */
interface EncryptedMeta {
  readonly format: typeof ENCRYPTED
  readonly store: string
  /** The id of the user's key. */
  readonly key: string
  /** What the engine takes for the meta record. */
  readonly meta: { readonly store: string }
  /** While the store is rewritten: values from that key of the store on (hex) are of the former key of the user's; null: plain. */
  readonly rest?: { readonly from: string; readonly key: string | null } | undefined
}

const CREDENTIALS = 0x6e
/** All keys of the store begin with a letter. */
const FIRST_KEY = '01'
const END_KEY = Uint8Array.of(255)
/** Of one batch of the rewriting. More: fewer syncs, more memory. */
const BATCH_VALUES = 2000
const BATCH_BYTES = 4 * 1024 * 1024
const PAGE = 200

/**
 * Encrypts an open store by the first of the keys. `slots`: of its database. Rejects with STORE_ENCRYPTED, and has written nothing then, if it
 * needs a key that is not given.
 */
export async function encrypted(
  store: Store,
  keys: readonly string[],
  { slots = [], tell }: { readonly slots?: readonly KnownSlot[]; readonly tell: (line: string) => void },
): Promise<Store> {
  const ciphers = keys.map(key => new Cipher(key))
  const newest = ciphers[0] as Cipher
  const bytes = await store.get(META_KEY)
  const key = bytes && storeIn(bytes).key
  if (key === undefined) checkOthers(slots, ciphers)
  if (bytes === undefined) return new EncryptedStore(store, newest)
  const read = metaIn(bytes)
  const known = key === undefined ? undefined : (read as EncryptedMeta)
  if (known?.rest !== undefined) await rewrite(store, known, ciphers, tell)
  if (key !== newest.id) {
    const rest = { from: FIRST_KEY, key: key ?? null }
    await rewrite(store, { ...wrapped(known?.meta ?? read, newest), rest }, ciphers, tell)
  }
  return new EncryptedStore(store, newest)
}

/** Each node of a database may have to go on in the slot of another. */
function checkOthers(slots: readonly KnownSlot[], ciphers: readonly Cipher[]): void {
  const used = slots.flatMap(({ key }) => key ?? [])
  if (used.length > 0 && !ciphers.some(({ id }) => used.includes(id)))
    throw lacking('The data of other nodes in this database is', used[0] as string, ciphers)
}

function lacking(what: string, id: string, ciphers: readonly Cipher[]): CarillonError {
  return new CarillonError(
    'STORE_ENCRYPTED',
    `${what} encrypted with key ${id}, which is not among the configured keys (${ciphers.map(each => each.id).join(', ')}). Add it to \`encryption.keys\` (--encryption-keys, CARILLON_ENCRYPTION_KEYS). Nothing was changed.`,
  )
}

async function rewrite(
  store: Store,
  state: EncryptedMeta,
  ciphers: readonly Cipher[],
  tell: (line: string) => void,
): Promise<void> {
  const cipherOf = (id: string): Cipher => {
    const found = ciphers.find(each => each.id === id)
    if (found === undefined) throw lacking('The stored data is', id, ciphers)
    return found
  }
  const { from: first = FIRST_KEY, key = null } = state.rest ?? {}
  const [next, former] = [cipherOf(state.key), key === null ? undefined : cipherOf(key)]
  const metaOp = (rest: EncryptedMeta['rest']): StoreOp => ({
    type: 'put',
    key: META_KEY,
    value: sealJson({ ...state, rest }),
  })
  for (let from = first; ; ) {
    const entries = await batchFrom(store, Buffer.from(from, 'hex'))
    const last = entries.at(-1)
    if (last === undefined) break
    from = `${hexOf(last[0])}00`
    const ops = entries
      .filter(([place, value]) => value.length > 0 && !isMeta(place) && !isPlain(place))
      .map(([place, value]): StoreOp => {
        const plain = former?.decrypt(place, value) ?? value
        return { type: 'put', key: place, value: next.encrypt(place, plain) }
      })
    await store.write([...ops, metaOp({ from, key })], { sync: true })
  }
  await store.compact?.()
  await store.write([metaOp(undefined)], { sync: true })
  tell(
    `The stored data is now encrypted with key ${next.id}.${key === null ? '' : ` This node no longer needs key ${key}.`}`,
  )
}

/** A cursor for each batch: one that stayed open would keep all former values on the disk. */
async function batchFrom(store: Store, gte: Uint8Array): Promise<Array<[Uint8Array, Uint8Array]>> {
  const entries: Array<[Uint8Array, Uint8Array]> = []
  const cursor = store.cursor({ gte, lt: END_KEY })
  try {
    for (let bytes = 0; entries.length < BATCH_VALUES && bytes < BATCH_BYTES; ) {
      const page = await cursor.next(PAGE)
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

  /** All values of the store are of that cipher's key. */
  constructor(store: Store, cipher: Cipher) {
    this.durable = store.durable
    if (store.bytes !== undefined) this.bytes = store.bytes.bind(store)
    this.#store = store
    this.#cipher = cipher
  }

  open(): Promise<void> {
    return this.#store.open()
  }

  write(ops: readonly StoreOp[], options: { readonly sync: boolean }): Promise<void> {
    const stored = ops.map(op => (op.type === 'put' ? { ...op, value: this.#stored(op.key, op.value) } : op))
    return this.#store.write(stored, options)
  }

  async get(key: Uint8Array): Promise<Uint8Array | undefined> {
    const value = await this.#store.get(key)
    return value && this.#read(key, value)
  }

  async getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    const values = await this.#store.getMany(keys)
    return values.map((value, i) => value && this.#read(keys[i] as Uint8Array, value))
  }

  cursor(options: CursorOptions): StoreCursor {
    const cursor = this.#store.cursor(options)
    if (options.values === false) return cursor
    return {
      next: async max => (await cursor.next(max)).map(([key, value]) => [key, this.#read(key, value)]),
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

  #stored(key: Uint8Array, value: Uint8Array): Uint8Array {
    if (isMeta(key)) return sealJson(wrapped(metaIn(value), this.#cipher))
    return isPlain(key) ? value : this.#cipher.encrypt(key, value)
  }

  #read(key: Uint8Array, value: Uint8Array): Uint8Array {
    if (isMeta(key)) return sealJson((metaIn(value) as EncryptedMeta).meta)
    return isPlain(key) ? value : this.#cipher.decrypt(key, value)
  }
}

function wrapped(meta: EncryptedMeta['meta'], { id }: Cipher): EncryptedMeta {
  return { format: ENCRYPTED, store: meta.store, key: id, meta }
}

function metaIn(bytes: Uint8Array): EncryptedMeta['meta'] {
  return openJson(bytes, "the store's meta record", value => value as EncryptedMeta['meta'])
}

function isMeta(key: Uint8Array): boolean {
  return key.length === 1 && key[0] === META_KEY[0]
}

/** A node reads and writes its credentials before its meta record, also one that is refused then. */
function isPlain(key: Uint8Array): boolean {
  return key[0] === CREDENTIALS
}
