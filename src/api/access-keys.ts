/**
 * Manages the access keys of the HTTP API. The hash of each key is stored in a mesh-wide setting. A node subscribes to
 * the setting only while callers use keys, and then receives each change within a second. An unknown key triggers an
 * immediate reload, so a new key works on every node as soon as it is created.
 *
 * A node that is partitioned from the mesh keeps using its cached keys.
 */

import { createHash, randomBytes } from 'node:crypto'
import { CarillonError, isCarillonError } from '../errors.ts'
import { invalid } from '../model/task/options/invalid-input.ts'
import { parseDuration } from '../model/task/schedule/duration.ts'
import {
  type AccessKeyCalls,
  type AccessKeyView,
  type ApiCaller,
  KEY_HEAD,
  type NewAccessKey,
  OWNER,
  ROLES,
  type Role,
} from './contracts/access.ts'
import { type SettingEntries, type SharedSettings, SingleFlight } from './settings.ts'

const SETTING = 'access-keys'
const KEY_BYTES = 32
const NAME_PATTERN = /^[A-Za-z0-9_.:@-]{1,100}$/
/** The node unsubscribes from the setting if no request has used a key for this long. */
const IDLE_MS = 60_000
/** Minimum time between reloads, so that requests with invalid keys cannot overload the mesh. */
const ASK_MS = 200
const ANSWER_MS = 5000

/** An access key as stored in the setting, under the key's name. */
interface StoredKey {
  readonly role: Role
  /** The SHA-256 hash of the key, in hex. */
  readonly hash: string
  readonly createdAt: number
  readonly endsAt: number | null
}

export class AccessKeys implements AccessKeyCalls {
  readonly #settings: SharedSettings
  readonly #now: () => number
  /** Access keys by hash. The cache is only as fresh as the last reload, unless this node subscribes to the setting. */
  #known: ReadonlyMap<string, AccessKeyView> = new Map()
  #end: (() => void) | undefined
  #idle: ReturnType<typeof setTimeout> | undefined
  readonly #asked = new SingleFlight(() => this.#read(), ASK_MS)

  constructor(settings: SharedSettings, now: () => number) {
    this.#settings = settings
    this.#now = now
  }

  async find(
    key: string,
    { signal }: { readonly signal?: AbortSignal } = {},
  ): Promise<ApiCaller | undefined> {
    const hash = tokenHash(key)
    if (this.#end === undefined || !this.#known.has(hash)) await this.#ask(signal)
    const found = this.#known.get(hash)
    if (found !== undefined) this.#follow()
    if (found === undefined || (found.endsAt !== null && found.endsAt <= this.#now())) return undefined
    return { name: found.name, role: found.role }
  }

  async list(): Promise<readonly AccessKeyView[]> {
    return [...byHash(await this.#settings.read(SETTING)).values()]
  }

  async add({ name, role, ttl }: NewAccessKey): Promise<AccessKeyView & { readonly key: string }> {
    if (typeof name !== 'string' || !NAME_PATTERN.test(name) || name === OWNER)
      throw invalid('name', name, `a name of 1 to 100 letters, digits and _ . : @ - other than '${OWNER}'`)
    if (!ROLES.includes(role)) throw invalid('role', role, `one of ${ROLES.join(', ')}`)
    const createdAt = Math.floor(this.#now())
    const endsAt = ttl === undefined ? null : createdAt + parseDuration(ttl, 'ttl')
    const key = KEY_HEAD + randomBytes(KEY_BYTES).toString('base64url')
    const stored: StoredKey = { role, hash: tokenHash(key), createdAt, endsAt }
    try {
      await this.#settings.change(SETTING, name, stored, null)
    } catch (error) {
      if (!isCarillonError(error, 'CONFLICT')) throw error
      throw new CarillonError(
        'CONFLICT',
        `An access key named ${name} already exists. Revoke it first, or choose another name.`,
      )
    }
    return { name, role, createdAt, endsAt, key }
  }

  async revoke(name: string): Promise<boolean> {
    let wasThere = false
    await this.#settings.update<StoredKey>(SETTING, name, stored => {
      wasThere = stored !== undefined
      return null
    })
    // Remove the key from the local cache now. Other nodes receive the change within a second.
    this.#known = new Map([...this.#known].filter(([, each]) => each.name !== name))
    return wasThere
  }

  async #ask(signal: AbortSignal | undefined): Promise<void> {
    await this.#asked.answered()
    signal?.throwIfAborted()
  }

  async #read(): Promise<void> {
    const over = AbortSignal.timeout(ANSWER_MS)
    try {
      this.#learn(await this.#settings.read(SETTING, { signal: over }))
    } catch (error) {
      if (!over.aborted) throw error
      throw new CarillonError(
        'NOT_OWNER',
        'Cannot load the access keys, because the mesh is not responding. Try again.',
      )
    }
  }

  #learn(entries: SettingEntries): void {
    this.#known = byHash(entries)
  }

  #follow(): void {
    this.#end ??= this.#settings.watch(SETTING, entries => this.#learn(entries))
    if (this.#idle !== undefined) return void this.#idle.refresh()
    this.#idle = setTimeout(() => {
      this.#end?.()
      this.#end = undefined
      this.#idle = undefined
    }, IDLE_MS).unref()
  }
}

function byHash(entries: SettingEntries): Map<string, AccessKeyView> {
  const keys = new Map<string, AccessKeyView>()
  for (const [name, { value }] of entries) {
    const { hash, role, createdAt, endsAt } = value as StoredKey
    // Ignore keys with a role that only a newer Carillon version knows.
    if (ROLES.includes(role)) keys.set(hash, { name, role, createdAt, endsAt })
  }
  return keys
}

/** Hashes a token or access key. Only the hash is stored in the mesh. */
export function tokenHash(key: string): string {
  return createHash('sha256').update(key).digest('hex')
}
