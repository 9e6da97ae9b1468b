/**
 * Tracks the HTTP API addresses of all mesh members. Each member publishes its URLs and the hash of its token in a
 * mesh-wide setting. An entry outlives its node, so that a dashboard loaded from a dead or departed node can still call
 * the other nodes. The token of a departed member is rejected.
 *
 * The setting is read on demand, so it costs nothing while nobody uses the dashboard.
 */

import { monotonicNow, setTimer } from '../../adapters/system/native-time.ts'
import type { RingView, StatusView } from '../../model/task/views.ts'
import type { MemberApi, MemberApis } from '../contracts/access.ts'
import type { CallOptions } from '../types.ts'
import { tokenHash } from './access-keys.ts'
import { type SharedSettings, SingleFlight } from './settings.ts'

interface HttpAddressesParts {
  readonly settings: SharedSettings
  readonly isStandalone: boolean
  readonly ready: (options: CallOptions) => Promise<void>
  readonly status: (options: CallOptions) => Promise<StatusView>
  readonly ring: (options: CallOptions) => Promise<RingView>
  readonly now: () => number
}

export interface OwnApi {
  readonly urls: readonly string[]
  readonly token: string
  /** If true, other nodes reject this node's token, and this node rejects their tokens. */
  readonly ownTokenOnly: boolean
  /** Identifies the host. Loopback URLs are listed only by nodes on the same host. */
  readonly machine: string
}

/** A member's entry in the setting, stored under its instance ID on a shared database, and otherwise under its store ID. */
interface AddressEntry {
  readonly urls: readonly string[]
  readonly machine: string
  /** The SHA-256 hash of the token, in hex. Empty if other nodes must not accept the token. */
  readonly token: string
  /** When the entry was published, in epoch ms. */
  readonly at: number
  /** When another node first noticed that this member had left the mesh. */
  readonly leftAt?: number
}

const SETTING = 'http-addresses'
/** Minimum time between reloads, so that requests from unknown origins cannot overload the mesh. */
const RELOAD_INTERVAL_MS = 200
/** How long `list()` may return the cached members. */
const LIST_CACHE_MS = 1000
/** How long cached tokens and origins are trusted. This limits how long other nodes accept a replaced token. */
const AUTH_CACHE_MS = 5000
const READ_TIMEOUT_MS = 3000
const ANNOUNCE_RETRY_MS = 2000
/** How long the entry of a non-member is retained. Its dashboard may still be open, or it may have only just joined. */
const DEPARTED_RETENTION_MS = 24 * 3_600_000
/** Autoscaling adds an entry for each start, and a setting has a size limit. */
const DEPARTED_MAX = 20

interface KeyedMember extends Pick<MemberApi, 'node' | 'store' | 'state'> {
  /** The name of the member's entry in the setting. */
  readonly key: string
}

interface CachedMember extends MemberApi {
  readonly token: string
}

export class HttpAddresses implements MemberApis {
  readonly #parts: HttpAddressesParts
  readonly #stopped = new AbortController()
  readonly #reloader: SingleFlight
  #ownApi: OwnApi | undefined
  /** The latest status. A member without a role reads it only once, for its store ID. */
  #status: StatusView | undefined
  #isAnnounced = false
  #members: readonly CachedMember[] = []
  /** Allowed dashboard origins: the URLs of current and recently departed members. */
  #dashboardOrigins: readonly string[] = []
  /** When the last reload finished or timed out. */
  #loadedAt = Number.NEGATIVE_INFINITY

  constructor(parts: HttpAddressesParts) {
    this.#parts = parts
    this.#reloader = new SingleFlight(() => this.#reload(), RELOAD_INTERVAL_MS)
  }

  /** Publishes this node's API address in the background, and retries until the mesh accepts the write. */
  announce(own: OwnApi): void {
    this.#ownApi = own
    this.#isAnnounced = false
    void this.#announce(own)
  }

  stop(): void {
    this.#stopped.abort()
  }

  async list(): Promise<readonly MemberApi[]> {
    if (monotonicNow() - this.#loadedAt > LIST_CACHE_MS) await this.#reloader.refresh()
    return this.#members.map(({ token: _, ...member }) => member)
  }

  /**
   * Returns whether an HTTP Origin belongs to a member's dashboard. A cached origin is accepted even if the cache is
   * stale, which is safe because the request still needs a token.
   */
  async isDashboardOrigin(origin: string): Promise<boolean> {
    const isKnown = (): boolean => this.#dashboardOrigins.some(url => isSameOrigin(url, origin))
    if (isKnown() && this.#isFresh()) return true
    const reloaded = this.#reloader.refresh().catch(() => undefined)
    if (isKnown()) return true
    await reloaded
    return isKnown()
  }

  /**
   * Returns whether the text is the API token of a mesh member. A stale cache is reloaded first, because the token may
   * have been replaced or its node may have left.
   */
  async isMemberToken(text: string): Promise<boolean> {
    if (this.#ownApi === undefined || this.#ownApi.ownTokenOnly) return false
    const hash = tokenHash(text)
    const isKnown = (): boolean => this.#members.some(({ token }) => token === hash)
    if (isKnown() && this.#isFresh()) return true
    await this.#reloader.refresh().catch(() => undefined)
    return isKnown()
  }

  #isFresh(): boolean {
    return monotonicNow() - this.#loadedAt < AUTH_CACHE_MS
  }

  /** Reloads the members' addresses. Keeps the cached addresses if the mesh does not respond. */
  async #reload(): Promise<void> {
    const { settings, isStandalone } = this.#parts
    const own = this.#ownApi
    if (own === undefined) return
    const signal = AbortSignal.any([this.#stopped.signal, AbortSignal.timeout(READ_TIMEOUT_MS)])
    try {
      const status = await this.#readStatus(signal)
      const self: CachedMember = {
        node: status.store,
        store: status.store,
        state: 'live',
        self: true,
        urls: own.urls,
        token: tokenHash(own.token),
      }
      if (this.#members.length === 0) {
        this.#members = [self]
        this.#dashboardOrigins = own.urls
      }
      if (!isStandalone) {
        const [entries, members] = await Promise.all([
          settings.read(SETTING, { signal }),
          this.#membersOf(status, signal),
        ])
        // Another node may have deleted the entry while this instance was disconnected.
        if (this.#isAnnounced && status.role !== undefined && !entries.has(ownKeyOf(status)))
          this.announce(own)
        const urlsOf = ({ urls, machine }: AddressEntry): readonly string[] =>
          urls.filter(url => machine === own.machine || !isLoopback(url))
        this.#members = members.flatMap(({ key, ...member }): CachedMember[] => {
          if (member.store === status.store) return [{ ...self, ...member }]
          const announced = entries.get(key)?.value as AddressEntry | undefined
          if (announced === undefined) return []
          return [{ ...member, self: false, urls: urlsOf(announced), token: announced.token }]
        })
        const others = [...entries.values()].flatMap(({ value }) => urlsOf(value as AddressEntry))
        this.#dashboardOrigins = [...own.urls, ...others]
      }
    } catch (error) {
      if (this.#members.length === 0) throw error
    }
    this.#loadedAt = monotonicNow()
  }

  async #announce(own: OwnApi): Promise<void> {
    const { signal } = this.#stopped
    while (!this.#parts.isStandalone && !signal.aborted) {
      try {
        await this.#write(own)
        this.#isAnnounced = true
        return void (await this.#reloader.refresh())
      } catch {
        // The mesh is unavailable.
        await new Promise<void>(resolve => setTimer(ANNOUNCE_RETRY_MS, resolve, { ref: false }))
      }
    }
  }

  async #write({ urls, machine, token, ownTokenOnly }: OwnApi): Promise<void> {
    const { settings, ready, now } = this.#parts
    const { signal } = this.#stopped
    await ready({ signal })
    const entries = await settings.read(SETTING, { signal })
    const status = await this.#readStatus(signal)
    const at = Math.floor(now())
    const value: AddressEntry = { urls, machine, token: ownTokenOnly ? '' : tokenHash(token), at }
    try {
      // A member that does not know a scheduler's instance ID looks under the store ID.
      for (const key of new Set([ownKeyOf(status), status.store])) {
        const known = entries.get(key)?.value as AddressEntry | undefined
        if (known === undefined || JSON.stringify({ ...known, at }) !== JSON.stringify(value))
          await settings.update<AddressEntry>(SETTING, key, () => value, { signal })
      }
    } finally {
      // This also makes room if the setting was full.
      await this.#expireDeparted(entries, await this.#membersOf(status, signal), at)
    }
  }

  async #readStatus(signal: AbortSignal): Promise<StatusView> {
    if (
      this.#status === undefined ||
      this.#status.role !== undefined ||
      this.#status.mesh?.admitted === false
    )
      this.#status = await this.#parts.status({ signal })
    return this.#status
  }

  /** The ring is cheaper to read than the status, but has no standbys. */
  async #membersOf({ role, mesh }: StatusView, signal: AbortSignal): Promise<KeyedMember[]> {
    if (role !== undefined && mesh !== null)
      return mesh.stores.map(({ node, store, state, instance }) => ({
        node,
        store,
        state,
        key: instance ?? store,
      }))
    const { nodes } = await this.#parts.ring({ signal })
    return nodes.flatMap(({ node, stores }) => stores.map(each => ({ ...each, node, key: each.store })))
  }

  async #expireDeparted(
    entries: Awaited<ReturnType<SharedSettings['read']>>,
    members: readonly KeyedMember[],
    at: number,
  ): Promise<void> {
    const { settings } = this.#parts
    const { signal } = this.#stopped
    const current = new Set(members.flatMap(({ key, store }) => [key, store]))
    const departed = [...entries]
      .flatMap(([name, { value, version }]) =>
        current.has(name) ? [] : { name, version, ...(value as AddressEntry) },
      )
      .sort((a, b) => (b.leftAt ?? at) - (a.leftAt ?? at))
    for (const [place, { name, version, leftAt, ...entry }] of departed.entries()) {
      if (leftAt !== undefined && leftAt >= at - DEPARTED_RETENTION_MS && place < DEPARTED_MAX) continue
      const changed = leftAt === undefined ? { ...entry, leftAt: at } : null
      // Ignore a conflict, because another node may have updated the entry first.
      await settings.change(SETTING, name, changed, version, { signal }).catch(() => undefined)
    }
  }
}

function ownKeyOf({ role, instance, store }: StatusView): string {
  return (role && instance) ?? store
}

/** Compares two origins, treating all loopback host names as equal. */
function isSameOrigin(url: string, origin: string): boolean {
  return (
    url === origin ||
    (isLoopback(origin) && isLoopback(url) && stripLoopbackHost(url) === stripLoopbackHost(origin))
  )
}

function stripLoopbackHost(url: string): string {
  return url.replace(LOOPBACK, '$1//')
}

const LOOPBACK = /^(https?:)\/\/(?:localhost|127(?:\.\d+){3}|\[::1\])(?=:|$)/

function isLoopback(url: string): boolean {
  return LOOPBACK.test(url)
}
