/**
 * Manages the access keys of the HTTP API. The hash of each key is stored in a mesh-wide setting. A node subscribes to
 * the setting only while callers use keys, and then receives each change within a second. An unknown key triggers an
 * immediate reload, so a new key works on every node as soon as it is created.
 *
 * A node that is partitioned from the mesh keeps using its cached keys.
 */

import { createHash, randomBytes } from 'node:crypto'
import { setTimer } from '../../adapters/system/native-time.ts'
import { CarillonError, isCarillonError } from '../../errors.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import type { Timer } from '../../ports/clock.ts'
import {
  ACCESS_KEY_PREFIX,
  type AccessKeyCalls,
  type AccessKeyView,
  type ApiCaller,
  type NewAccessKey,
  ROLES,
  type Role,
  TOKEN_CALLER_NAME,
} from '../contracts/access.ts'
import { type SettingEntries, type SharedSettings, SingleFlight } from './settings.ts'

const SETTING = 'access-keys'
const KEY_BYTES = 32
const NAME_PATTERN = /^[A-Za-z0-9_.:@-]{1,100}$/
/** The node unsubscribes from the setting if no request has used a key for this long. */
const UNSUBSCRIBE_AFTER_IDLE_MS = 60_000
/** Minimum time between reloads, so that requests with invalid keys cannot overload the mesh. */
const RELOAD_INTERVAL_MS = 200
const READ_TIMEOUT_MS = 5000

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
  #keysByHash: ReadonlyMap<string, AccessKeyView> = new Map()
  #unsubscribe: (() => void) | undefined
  #idleTimer: Timer | undefined
  readonly #reloader = new SingleFlight(() => this.#read(), RELOAD_INTERVAL_MS)

  constructor(settings: SharedSettings, now: () => number) {
    this.#settings = settings
    this.#now = now
  }

  async find(
    key: string,
    { signal }: { readonly signal?: AbortSignal } = {},
  ): Promise<ApiCaller | undefined> {
    const hash = tokenHash(key)
    if (this.#unsubscribe === undefined || !this.#keysByHash.has(hash)) await this.#reload(signal)
    const found = this.#keysByHash.get(hash)
    if (found !== undefined) this.#subscribe()
    if (found === undefined || (found.endsAt !== null && found.endsAt <= this.#now())) return undefined
    return { name: found.name, role: found.role }
  }

  async list(): Promise<readonly AccessKeyView[]> {
    return [...indexKeysByHash(await this.#settings.read(SETTING)).values()]
  }

  async add({ name, role, ttl }: NewAccessKey): Promise<AccessKeyView & { readonly key: string }> {
    if (typeof name !== 'string' || !NAME_PATTERN.test(name) || name === TOKEN_CALLER_NAME)
      throw invalid(
        'name',
        name,
        `a name of 1 to 100 letters, digits and _ . : @ - other than '${TOKEN_CALLER_NAME}'`,
      )
    if (!ROLES.includes(role)) throw invalid('role', role, `one of ${ROLES.join(', ')}`)
    const createdAt = Math.floor(this.#now())
    const endsAt = ttl === undefined ? null : createdAt + parseDuration(ttl, 'ttl')
    const key = ACCESS_KEY_PREFIX + randomBytes(KEY_BYTES).toString('base64url')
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
    let existed = false
    await this.#settings.update<StoredKey>(SETTING, name, stored => {
      existed = stored !== undefined
      return null
    })
    // Remove the key from the local cache now. Other nodes receive the change within a second.
    this.#keysByHash = new Map([...this.#keysByHash].filter(([, each]) => each.name !== name))
    return existed
  }

  async #reload(signal: AbortSignal | undefined): Promise<void> {
    await this.#reloader.refresh()
    signal?.throwIfAborted()
  }

  async #read(): Promise<void> {
    const timeout = AbortSignal.timeout(READ_TIMEOUT_MS)
    try {
      this.#updateCache(await this.#settings.read(SETTING, { signal: timeout }))
    } catch (error) {
      if (!timeout.aborted) throw error
      throw new CarillonError(
        'NOT_OWNER',
        'Cannot load the access keys, because the mesh is not responding. Try again.',
      )
    }
  }

  #updateCache(entries: SettingEntries): void {
    this.#keysByHash = indexKeysByHash(entries)
  }

  #subscribe(): void {
    this.#unsubscribe ??= this.#settings.watch(SETTING, entries => this.#updateCache(entries))
    this.#idleTimer?.cancel()
    const unsubscribe = (): void => {
      this.#unsubscribe?.()
      this.#unsubscribe = undefined
    }
    this.#idleTimer = setTimer(UNSUBSCRIBE_AFTER_IDLE_MS, unsubscribe, { ref: false })
  }
}

function indexKeysByHash(entries: SettingEntries): Map<string, AccessKeyView> {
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
