/**
 * The dashboard's data layer: the HTTP client with failover, a shared event stream, an offline cache and the polling
 * hook.
 */

import { createContext } from 'preact'
import { useContext, useEffect, useRef, useState } from 'preact/hooks'
import { CarillonError, isCarillonError, TRANSIENT_REMOTE_CODES } from '../../src/errors.ts'
import { HttpClient } from '../../src/http/client.ts'
import { Transport } from '../../src/http/transport.ts'
import type { QueueState } from '../../src/model/task/controls/queues.ts'
import { isHiddenAsEnded } from '../../src/model/task/pending.ts'
import type { FoundRun, TaskSearchPage } from '../../src/model/task/search.ts'
import type { TaskState } from '../../src/model/task/states.ts'
import type { RunCount, RunView, TaskView } from '../../src/model/task/views.ts'
import type { MeshEvent } from '../../src/model/wire/events.ts'
import type { RunsPerMinute } from '../../src/model/wire/runs-per-minute.ts'
import { refreshCalendars } from './calendars.ts'

const TIMEOUT_MS = 15_000
/** Requests are retried only briefly, so that the user quickly learns of an outage. */
const RETRY_WINDOW_MS = 4000
const RECONNECT_DELAY_MS = 2000
const DISCOVERY_INTERVAL_MS = 60_000
const HIDDEN_TAB_GRACE_MS = 10_000

export interface TasksFilter {
  readonly state?: TaskState | undefined
  readonly queueState?: QueueState | undefined
  readonly tenant?: string | undefined
  /** The ID of a failure group. */
  readonly failure?: string | undefined
  readonly name?: string | undefined
  readonly tag?: string | undefined
  /** The idempotency key. */
  readonly key?: string | undefined
}

export interface Page<T> {
  readonly items: readonly T[]
  /** The cursor of the next page, or null on the last page. */
  readonly after: string | null
}

/** The number of recent responses that are cached for display while disconnected. */
const CACHE_ENTRIES_MAX = 60
/** The `useLoaded` key of the request that checks the connection. */
export const CONNECTION_KEY = 'connection'
/** The delay before a failed load is retried. */
const RETRY_DELAY_MS = 3000
/** The API URLs of the other nodes. They are stored at module level so that they survive a new sign-in. */
let failoverUrls: readonly string[] = []

export class Mesh {
  readonly calls: HttpClient
  readonly #originUrl: string
  /**
   * True if the dashboard is mounted in an application. Its single URL reaches any live instance, so no failover is
   * needed.
   */
  readonly #isInApp: boolean
  readonly #transport: Transport
  readonly #eventListeners = new Set<(events: readonly MeshEvent[]) => void>()
  readonly #stopController = new AbortController()
  readonly #cache = new Map<string, Cached<unknown>>()
  #lastResponseAt = Date.now()
  /** The time of the last response before the current outage. Undefined while connected. */
  disconnectedSince: number | undefined
  readonly #connectionListeners = new Set<() => void>()
  #isFailoverDisabled = false
  #pendingEvents: MeshEvent[] = []

  /** Throws INVALID for a malformed token. The token is undefined if the host application authenticates the user. */
  constructor(url: string, token: string | undefined, isInApp = false) {
    this.#originUrl = url
    this.#isInApp = isInApp
    this.#transport = new Transport({
      url: [url, ...failoverUrls],
      token,
      timeoutMs: TIMEOUT_MS,
      repeatMs: RETRY_WINDOW_MS,
    })
    this.calls = new HttpClient(this.#transport)
  }

  /** The URL of the node in use. After a failover, it differs from the node that served the dashboard. */
  get url(): string {
    return this.#transport.url
  }

  async tasks(
    filter: TasksFilter & { readonly horizon?: number },
    limit: number,
    after?: string,
    signal?: AbortSignal,
  ): Promise<Page<TaskView>> {
    const query = { ...filter, limit, after }
    const page = await this.#transport.request<{ tasks: TaskView[]; after: string | null }>(
      'GET',
      '/v1/tasks',
      {
        query,
        signal,
      },
    )
    await refreshCalendars(this.calls, page.tasks)
    return { items: page.tasks.filter(task => !isHiddenAsEnded(task, filter)), after: page.after }
  }

  async searchTasks(filter: Parameters<HttpClient['searchTasks']>[0]): Promise<TaskSearchPage> {
    const page = await this.calls.searchTasks(filter)
    await refreshCalendars(this.calls, page.tasks)
    return page
  }

  /** Fetches finished runs of all tasks, newest first. */
  async history(
    filter: Readonly<Record<string, string | undefined>>,
    limit: number,
    after?: string,
    signal?: AbortSignal,
  ): Promise<Page<RunView>> {
    const query = { ...filter, limit, after }
    const request = { query, signal }
    const page = await this.#transport.request<{ runs: RunView[]; after: string | null }>(
      'GET',
      '/v1/runs',
      request,
    )
    return { items: page.runs, after: page.after }
  }

  /** Like the first page of `history()`, but with payloads. Only a search returns them. */
  async runsWithPayloads(
    filter: Readonly<Record<string, string | undefined>>,
    limit: number,
    signal?: AbortSignal,
  ): Promise<Page<FoundRun>> {
    const items: FoundRun[] = []
    let cursor: string | undefined
    do {
      const page = await this.calls.searchRuns({ ...filter, limit: limit - items.length, cursor, signal })
      items.push(...page.runs)
      cursor = page.cursor ?? undefined
    } while (cursor !== undefined && items.length < limit)
    return { items, after: cursor ?? null }
  }

  runsPerMinute(signal: AbortSignal): Promise<RunsPerMinute> {
    return this.#transport.request<RunsPerMinute>('GET', '/v1/runs/counts/minutes', { signal })
  }

  /** Fetches run counts per handler and hour. They include runs whose details were not retained. */
  async counts(period: Readonly<Record<string, string>>, signal: AbortSignal): Promise<readonly RunCount[]> {
    const request = { query: period, signal }
    return (await this.#transport.request<{ counts: RunCount[] }>('GET', '/v1/runs/counts', request)).counts
  }

  /** Returns the last value loaded under the key, even by a closed view. Returns undefined while connected. */
  cachedIfOffline<T>(key: string): Cached<T> | undefined {
    return this.disconnectedSince === undefined ? undefined : (this.#cache.get(key) as Cached<T> | undefined)
  }

  cache<T>(key: string, value: T): Cached<T> {
    const known = { value, at: Date.now() }
    if (key === CONNECTION_KEY) this.#lastResponseAt = known.at
    this.#cache.delete(key)
    this.#cache.set(key, known)
    for (const old of this.#cache.keys()) {
      if (this.#cache.size <= CACHE_ENTRIES_MAX) break
      this.#cache.delete(old)
    }
    return known
  }

  onConnectionChange(listener: () => void): () => void {
    this.#connectionListeners.add(listener)
    return () => this.#connectionListeners.delete(listener)
  }

  /** Only the connection check calls this. A timeout of any other request concerns only the section that sent it. */
  setDisconnected(isSilent: boolean): void {
    if (isSilent === (this.disconnectedSince !== undefined)) return
    this.disconnectedSince = isSilent ? this.#lastResponseAt : undefined
    for (const listener of this.#connectionListeners) listener()
  }

  /** Subscribes to mesh events, which are batched to limit rendering. Returns a function that unsubscribes. */
  listen(listener: (events: readonly MeshEvent[]) => void): () => void {
    this.#eventListeners.add(listener)
    return () => this.#eventListeners.delete(listener)
  }

  /** Streams events until `stop()`, reconnecting after failures. */
  async watch(): Promise<void> {
    const { signal } = this.#stopController
    const timer = setInterval(() => this.#flushEvents(), 500)
    const search = setInterval(() => void this.#discoverNodes(), DISCOVERY_INTERVAL_MS)
    void this.#discoverNodes()
    signal.addEventListener('abort', () => {
      clearInterval(timer)
      clearInterval(search)
    })
    while (!signal.aborted) {
      const seen = trackVisibility(signal)
      try {
        await seen.again
        for await (const event of this.calls.watch({ signal: seen.signal })) this.#pendingEvents.push(event)
      } catch {
        // The next round reconnects.
      }
      // A `gap` event makes the views reload whatever they missed.
      this.#pendingEvents.push({ type: 'gap', count: 0, at: Date.now(), node: '' })
      const wasInterrupted = !seen.signal.aborted
      seen.end()
      if (wasInterrupted) await new Promise(resolve => setTimeout(resolve, RECONNECT_DELAY_MS))
    }
  }

  stop(): void {
    this.#stopController.abort()
  }

  /** Disables failover. Called when the other nodes reject the token. */
  disableFailover(): void {
    this.#isFailoverDisabled = true
    this.#transport.useUrls([this.#originUrl])
  }

  /** Fetches the other nodes' URLs in advance, because they cannot be requested once this node has failed. */
  async #discoverNodes(): Promise<void> {
    if (this.#isInApp) return
    try {
      const members = await this.calls.members({ signal: this.#stopController.signal })
      const peers = members.filter(({ state, urls }) => state !== 'gone' && !urls.includes(this.#originUrl))
      // Try every node's preferred URL before any node's second URL.
      const most = Math.max(0, ...peers.map(({ urls }) => urls.length))
      const urls = Array.from({ length: most }, (_, i) =>
        peers.flatMap(member => member.urls[i] ?? []),
      ).flat()
      // Browsers block plain HTTP requests from an HTTPS page.
      failoverUrls = [...new Set(urls)].filter(
        url => location.protocol !== 'https:' || url.startsWith('https:'),
      )
      if (!this.#isFailoverDisabled) this.#transport.useUrls([this.#originUrl, ...failoverUrls])
    } catch {
      // Keep the known URLs.
    }
  }

  #flushEvents(): void {
    if (this.#pendingEvents.length === 0) return
    const events = this.#pendingEvents
    this.#pendingEvents = []
    for (const listener of this.#eventListeners) listener(events)
  }
}

/**
 * Lets hidden tabs release their event stream, because a browser allows only six connections per host across all tabs.
 * `again` resolves when the tab is visible. `signal` aborts once the tab has been hidden for a while.
 */
function trackVisibility(ended: AbortSignal): {
  readonly again: Promise<void>
  readonly signal: AbortSignal
  readonly end: () => void
} {
  const unseen = new AbortController()
  const signal = AbortSignal.any([ended, unseen.signal])
  const { promise: again, resolve } = Promise.withResolvers<void>()
  let timer: ReturnType<typeof setTimeout> | undefined
  const refresh = (): void => {
    clearTimeout(timer)
    if (document.visibilityState === 'visible') resolve()
    else timer = setTimeout(() => unseen.abort(), HIDDEN_TAB_GRACE_MS)
  }
  document.addEventListener('visibilitychange', refresh)
  signal.addEventListener('abort', () => {
    clearTimeout(timer)
    document.removeEventListener('visibilitychange', refresh)
    resolve()
  })
  if (document.visibilityState === 'visible') resolve()
  return { again, signal, end: () => unseen.abort() }
}

export const MeshContext = createContext<Mesh | undefined>(undefined)

export function useMesh(): Mesh {
  const mesh = useContext(MeshContext)
  if (mesh === undefined) throw new Error('useMesh() was called before sign-in.')
  return mesh
}

/** Returns the time of the last response during an outage, and undefined while connected. */
export function useDisconnectedSince(): number | undefined {
  const mesh = useMesh()
  const [since, setSince] = useState(mesh.disconnectedSince)
  useEffect(() => {
    setSince(mesh.disconnectedSince)
    return mesh.onConnectionChange(() => setSince(mesh.disconnectedSince))
  }, [mesh])
  return since
}

/** Returns true for transient errors in which the node or its mesh did not respond. */
export function isConnectivityError(error: unknown): boolean {
  return TRANSIENT_REMOTE_CODES.has(errorOf(error).code)
}

interface Cached<T> {
  readonly value: T
  readonly at: number
}

/**
 * Pass this as the interval of `useLoaded` to disable polling and the offline cache. Use it for data that the user
 * edits: a refresh would disturb the edit, and saving a cached value would restore stale data.
 */
export const LOAD_ONCE = 2 ** 31 - 1

export interface LoadState<T> {
  /**
   * The last loaded value. It remains available during a reload or an error, and comes from the cache while
   * disconnected.
   */
  readonly value: T | undefined
  /** The time at which `value` was loaded. */
  readonly at: number | undefined
  readonly error: CarillonError | undefined
  /** Reloads the data now. */
  readonly again: () => void
}

/**
 * Calls `load` immediately, every `everyMs` while the tab is visible, and soon after a mesh event that matches
 * `isRelevant`. `key` identifies the data, and changing it resets the value.
 */
export function useLoaded<T>(
  key: string,
  load: (signal: AbortSignal) => Promise<T>,
  everyMs: number,
  isRelevant?: (event: MeshEvent) => boolean,
): LoadState<T> {
  const mesh = useMesh()
  const [answer, setAnswer] = useState<{ key: string; known?: Cached<T>; error?: CarillonError }>({ key })
  const latest = useRef({ load, isNews: isRelevant })
  latest.current = { load, isNews: isRelevant }
  const again = useRef(() => {})
  useEffect(() => {
    const ended = new AbortController()
    let timer: ReturnType<typeof setTimeout> | undefined
    let isLoading = false
    let isReloadQueued = false
    let isFinal = false
    let requestedAt = 0
    /** A slow request is followed by an equally long pause, so that events cannot keep a struggling node busy. */
    let restsUntil = 0
    const next = (ms: number): void => {
      clearTimeout(timer)
      if (document.visibilityState === 'visible')
        timer = setTimeout(refresh, Math.max(ms, restsUntil - Date.now()))
    }
    const refresh = async (): Promise<void> => {
      if (isLoading) {
        isReloadQueued = true
        return
      }
      isLoading = true
      requestedAt = Date.now()
      let pauseMs = everyMs
      try {
        const value = await latest.current.load(ended.signal)
        isFinal = everyMs === LOAD_ONCE
        restsUntil = Date.now() + Math.min(Date.now() - requestedAt, everyMs)
        if (!ended.signal.aborted) setAnswer({ key, known: mesh.cache(key, value) })
      } catch (error) {
        pauseMs = Math.min(everyMs, RETRY_DELAY_MS)
        if (!ended.signal.aborted)
          setAnswer(before => ({ ...(before.key === key ? before : { key }), error: errorOf(error) }))
      }
      isLoading = false
      if (ended.signal.aborted || isFinal) return
      next(isReloadQueued ? 500 : pauseMs)
      isReloadQueued = false
    }
    again.current = () => void refresh()
    const seen = (): void => {
      if (document.visibilityState === 'visible' && !isFinal) void refresh()
      else clearTimeout(timer)
    }
    document.addEventListener('visibilitychange', seen)
    const unsubscribe = mesh.listen(events => {
      if (latest.current.isNews !== undefined && events.some(latest.current.isNews))
        next(Math.max(300, requestedAt + everyMs / 5 - Date.now()))
    })
    void refresh()
    return () => {
      ended.abort()
      clearTimeout(timer)
      document.removeEventListener('visibilitychange', seen)
      unsubscribe()
    }
  }, [mesh, key, everyMs])
  const { known, error } = answer.key === key ? answer : {}
  useDisconnectedSince()
  const shown = known ?? (everyMs === LOAD_ONCE ? undefined : mesh.cachedIfOffline<T>(key))
  return { value: shown?.value, at: shown?.at, error, again: () => again.current() }
}

export function errorOf(error: unknown): CarillonError {
  if (isCarillonError(error)) return error
  return new CarillonError('UNREACHABLE', error instanceof Error ? error.message : String(error))
}
