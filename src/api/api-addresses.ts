/**
 * The HTTP addresses of a mesh: a shared setting, in which each store announces where its node's API is called, and the hash of its token.
 * It outlives the node, as a page that it has served still wants to call the others when it is dead, or has left. The token of who is no
 * member any more opens nothing.
 *
 * What is known is read anew when somebody asks, so a mesh whose pages nobody uses has no work with it.
 */

import type { RingView, StatusView } from '../model/task/views.ts'
import { tokenHash } from './access-keys.ts'
import type { MemberApi, MemberApis } from './contracts/access.ts'
import { type SharedSettings, SingleFlight } from './settings.ts'
import type { CallOptions } from './types.ts'

interface HttpAddressesParts {
  readonly settings: SharedSettings
  readonly isAlone: boolean
  readonly ready: (options: CallOptions) => Promise<void>
  readonly status: (options: CallOptions) => Promise<StatusView>
  readonly ring: (options: CallOptions) => Promise<RingView>
  readonly now: () => number
}

export interface OwnApi {
  readonly urls: readonly string[]
  readonly token: string
  /** The token opens no other node, and that of another node not this one. */
  readonly ownTokenOnly: boolean
  /** Addresses of the loopback are for who is on the same one. */
  readonly machine: string
}

/** An entry of the setting; its name is the store. */
interface Announced {
  readonly urls: readonly string[]
  readonly machine: string
  /** SHA-256 of the token, in hex; '': it opens no other node. */
  readonly token: string
  /** Epoch ms. */
  readonly at: number
  /** Since when another node has not seen the store among the members. */
  readonly leftAt?: number
}

const SETTING = 'http-addresses'
/** Between two questions to the mesh, ms: whoever names strange origins must not keep it busy. */
const ASK_MS = 200
/** A list that is not older is as good as a new one, ms. */
const LIST_MS = 1000
/** What is known longer is asked for again, ms: a token that was replaced opens the others for no longer. */
const FRESH_MS = 5000
/** Time for the mesh to answer, ms. */
const ANSWER_MS = 3000
/** Between two tries to announce this node, ms. */
const AGAIN_MS = 2000
/** The entry of a store that is no member goes after so long, ms: its pages are still open, or it has just joined. */
const LEFT_MS = 24 * 3_600_000

interface Known extends MemberApi {
  readonly token: string
}

export class HttpAddresses implements MemberApis {
  readonly #parts: HttpAddressesParts
  readonly #stopped = new AbortController()
  readonly #asked: SingleFlight
  #own: OwnApi | undefined
  #store = ''
  #known: readonly Known[] = []
  /** Where pages come from: members, and who has left not long ago. */
  #pages: readonly string[] = []
  /** When the mesh gave its last answer, or none in time. */
  #knownAt = Number.NEGATIVE_INFINITY

  constructor(parts: HttpAddressesParts) {
    this.#parts = parts
    this.#asked = new SingleFlight(() => this.#ask(), ASK_MS)
  }

  /** The API is open: the mesh is told, as soon as it takes that. */
  announce(own: OwnApi): void {
    this.#own = own
    void this.#announce(own)
  }

  stop(): void {
    this.#stopped.abort()
  }

  async list(): Promise<readonly MemberApi[]> {
    if (performance.now() - this.#knownAt > LIST_MS) await this.#asked.answered()
    return this.#known.map(({ token: _, ...member }) => member)
  }

  /** Only who is not known yet has to wait for the mesh: without a token a page gets nothing. */
  async isPage(origin: string): Promise<boolean> {
    const isKnown = (): boolean => this.#pages.some(url => isSameOrigin(url, origin))
    if (isKnown() && this.#isFresh()) return true
    const asked = this.#asked.answered().catch(() => undefined)
    if (isKnown()) return true
    await asked
    return isKnown()
  }

  /** By what the mesh says now: the token may have been replaced, or its node may have left. */
  async isToken(text: string): Promise<boolean> {
    if (this.#own === undefined || this.#own.ownTokenOnly) return false
    const hash = tokenHash(text)
    const isKnown = (): boolean => this.#known.some(({ token }) => token === hash)
    if (isKnown() && this.#isFresh()) return true
    await this.#asked.answered().catch(() => undefined)
    return isKnown()
  }

  #isFresh(): boolean {
    return performance.now() - this.#knownAt < FRESH_MS
  }

  /** If the mesh does not answer, what was known stays. */
  async #ask(): Promise<void> {
    const { settings, ring, status, isAlone } = this.#parts
    const own = this.#own
    if (own === undefined) return
    const signal = AbortSignal.any([this.#stopped.signal, AbortSignal.timeout(ANSWER_MS)])
    try {
      if (this.#store === '') this.#store = (await status({ signal })).store
      const self: Known = {
        ...{ node: this.#store, store: this.#store, state: 'live', self: true, urls: own.urls },
        token: tokenHash(own.token),
      }
      if (this.#known.length === 0) {
        this.#known = [self]
        this.#pages = own.urls
      }
      if (!isAlone) {
        const [entries, { nodes }] = await Promise.all([settings.read(SETTING, { signal }), ring({ signal })])
        const stores = nodes.flatMap(({ node, stores }) => stores.map(each => ({ ...each, node })))
        const urlsOf = ({ urls, machine }: Announced): readonly string[] =>
          urls.filter(url => machine === own.machine || !isLoopback(url))
        this.#known = stores.flatMap((member): Known[] => {
          if (member.store === this.#store) return [{ ...self, ...member }]
          const announced = entries.get(member.store)?.value as Announced | undefined
          if (announced === undefined) return []
          return [{ ...member, self: false, urls: urlsOf(announced), token: announced.token }]
        })
        const others = [...entries.values()].flatMap(({ value }) => urlsOf(value as Announced))
        this.#pages = [...own.urls, ...others]
      }
    } catch (error) {
      if (this.#known.length === 0) throw error
    }
    this.#knownAt = performance.now()
  }

  async #announce(own: OwnApi): Promise<void> {
    const { signal } = this.#stopped
    while (!this.#parts.isAlone && !signal.aborted) {
      try {
        await this.#write(own)
        return void (await this.#asked.answered())
      } catch {
        // The mesh does not take it now, or does not know such a setting yet.
        await new Promise<void>(resolve => setTimeout(resolve, AGAIN_MS).unref())
      }
    }
  }

  async #write({ urls, machine, token, ownTokenOnly }: OwnApi): Promise<void> {
    const { settings, ready, status, ring, now } = this.#parts
    const { signal } = this.#stopped
    await ready({ signal })
    const { store } = await status({ signal })
    const at = Math.floor(now())
    const entries = await settings.read(SETTING, { signal })
    const known = entries.get(store)?.value as Announced | undefined
    const value: Announced = { urls, machine, token: ownTokenOnly ? '' : tokenHash(token), at }
    if (known === undefined || JSON.stringify({ ...known, at }) !== JSON.stringify(value))
      await settings.update<Announced>(SETTING, store, () => value, { signal })
    const members = new Set(
      (await ring({ signal })).nodes.flatMap(node => node.stores.map(each => each.store)),
    )
    for (const [name, { value: announced, version }] of entries) {
      if (members.has(name)) continue
      const { leftAt, ...entry } = announced as Announced
      if (leftAt !== undefined && leftAt >= at - LEFT_MS) continue
      const changed = leftAt === undefined ? { ...entry, leftAt: at } : null
      // Another node may have changed it first.
      await settings.change(SETTING, name, changed, version, { signal }).catch(() => undefined)
    }
  }
}

/** The names of the loopback mean the same. */
function isSameOrigin(url: string, origin: string): boolean {
  return url === origin || (isLoopback(origin) && isLoopback(url) && rootOf(url) === rootOf(origin))
}

function rootOf(url: string): string {
  return url.replace(LOOPBACK, '$1//')
}

const LOOPBACK = /^(https?:)\/\/(?:localhost|127(?:\.\d+){3}|\[::1\])(?=:|$)/

function isLoopback(url: string): boolean {
  return LOOPBACK.test(url)
}
