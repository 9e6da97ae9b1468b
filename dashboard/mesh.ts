/**
 * The dashboard's data layer: the HTTP client with failover, a shared event stream, an offline cache and the polling
 * hook.
 */

import { createContext } from 'preact'
import { useContext, useEffect, useRef, useState } from 'preact/hooks'
import { CarillonError, isCarillonError, PASSING_THERE } from '../src/errors.ts'
import { HttpClient } from '../src/http/client.ts'
import { Transport } from '../src/http/transport.ts'
import { isHiddenAsEnded } from '../src/model/task/pending.ts'
import type { TaskState } from '../src/model/task/states.ts'
import type { RunCount, RunView, TaskView } from '../src/model/task/views.ts'
import type { MeshEvent } from '../src/model/wire/events.ts'
import { learnCalendars } from './calendars.ts'

const TIMEOUT_MS = 15_000
/** Requests are retried only briefly, so that the user quickly learns of an outage. */
const REPEAT_MS = 4000
const AGAIN_MS = 2000
const OTHERS_MS = 60_000
const UNSEEN_MS = 10_000

export interface TasksFilter {
  readonly state?: TaskState | undefined
  readonly name?: string | undefined
  readonly tag?: string | undefined
  /** The idempotency key. */
  readonly key?: string | undefined
}

export interface Page<T> {
  readonly items: readonly T[]
  readonly after: string | null
}

/** The number of recent responses that are cached for display while disconnected. */
const KNOWN_MAX = 30
/** The delay before a failed load is retried. */
const SILENT_AGAIN_MS = 3000
/** The API URLs of the other nodes. They are stored at module level so that they survive a new sign-in. */
let others: readonly string[] = []

export class Mesh {
  readonly calls: HttpClient
  readonly #origin: string
  /**
   * True if the dashboard is mounted in an application. Its single URL reaches any live instance, so no failover is
   * needed.
   */
  readonly #isInApp: boolean
  readonly #transport: Transport
  readonly #heard = new Set<(events: readonly MeshEvent[]) => void>()
  readonly #ended = new AbortController()
  readonly #known = new Map<string, Known<unknown>>()
  /** One token for each view whose requests currently get no response. */
  readonly #unanswered = new Set<object>()
  #answeredAt = Date.now()
  /** The time of the last response before the current outage. Undefined while all views get responses. */
  silentSince: number | undefined
  readonly #toldOfSilence = new Set<() => void>()
  #isAtOrigin = false
  #waiting: MeshEvent[] = []

  /** Throws INVALID for a malformed token. The token is undefined if the host application authenticates the user. */
  constructor(url: string, token: string | undefined, isInApp = false) {
    this.#origin = url
    this.#isInApp = isInApp
    this.#transport = new Transport({
      url: [url, ...others],
      token,
      timeoutMs: TIMEOUT_MS,
      repeatMs: REPEAT_MS,
    })
    this.calls = new HttpClient(this.#transport)
  }

  /** The URL of the node in use. After a failover, it differs from the node that served the dashboard. */
  get url(): string {
    return this.#transport.url
  }

  async tasks(
    filter: TasksFilter,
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
    await learnCalendars(this.calls, page.tasks)
    return { items: page.tasks.filter(task => !isHiddenAsEnded(task, filter)), after: page.after }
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

  /** Fetches run counts per handler and hour. They include runs whose details were not retained. */
  async counts(period: Readonly<Record<string, string>>, signal: AbortSignal): Promise<readonly RunCount[]> {
    const request = { query: period, signal }
    return (await this.#transport.request<{ counts: RunCount[] }>('GET', '/v1/runs/counts', request)).counts
  }

  /** Returns the last value loaded under the key, even by a closed view. Returns undefined while connected. */
  recall<T>(key: string): Known<T> | undefined {
    return this.silentSince === undefined ? undefined : (this.#known.get(key) as Known<T> | undefined)
  }

  keep<T>(key: string, value: T): Known<T> {
    const known = { value, at: Date.now() }
    this.#answeredAt = known.at
    this.#known.delete(key)
    this.#known.set(key, known)
    for (const old of this.#known.keys()) {
      if (this.#known.size <= KNOWN_MAX) break
      this.#known.delete(old)
    }
    return known
  }

  /** Records that a view gets no response, until the returned function is called. */
  silent(): () => void {
    const who = {}
    this.#unanswered.add(who)
    this.#lookAtSilence()
    return () => {
      this.#unanswered.delete(who)
      this.#lookAtSilence()
    }
  }

  onSilence(told: () => void): () => void {
    this.#toldOfSilence.add(told)
    return () => this.#toldOfSilence.delete(told)
  }

  #lookAtSilence(): void {
    const isSilent = this.#unanswered.size > 0
    if (isSilent === (this.silentSince !== undefined)) return
    this.silentSince = isSilent ? this.#answeredAt : undefined
    for (const told of this.#toldOfSilence) told()
  }

  /** Subscribes to mesh events, which are batched to limit rendering. Returns a function that unsubscribes. */
  listen(heard: (events: readonly MeshEvent[]) => void): () => void {
    this.#heard.add(heard)
    return () => this.#heard.delete(heard)
  }

  /** Streams events until `stop()`, reconnecting after failures. */
  async watch(): Promise<void> {
    const { signal } = this.#ended
    const timer = setInterval(() => this.#tell(), 500)
    const search = setInterval(() => void this.#findOthers(), OTHERS_MS)
    void this.#findOthers()
    signal.addEventListener('abort', () => {
      clearInterval(timer)
      clearInterval(search)
    })
    while (!signal.aborted) {
      const seen = seenPage(signal)
      try {
        await seen.again
        for await (const event of this.calls.watch({ signal: seen.signal })) this.#waiting.push(event)
      } catch (error) {
        // Earlier versions have no event stream.
        if (isCarillonError(error, 'NOT_FOUND')) return
      }
      // A `gap` event makes the views reload whatever they missed.
      this.#waiting.push({ type: 'gap', count: 0, at: Date.now(), node: '' })
      const isCut = !seen.signal.aborted
      seen.end()
      if (isCut) await new Promise(resolve => setTimeout(resolve, AGAIN_MS))
    }
  }

  stop(): void {
    this.#ended.abort()
  }

  /** Disables failover. Called when the other nodes reject the token. */
  stayAtOrigin(): void {
    this.#isAtOrigin = true
    this.#transport.useUrls([this.#origin])
  }

  /** Fetches the other nodes' URLs in advance, because they cannot be requested once this node has failed. */
  async #findOthers(): Promise<void> {
    if (this.#isInApp) return
    try {
      const members = await this.calls.members({ signal: this.#ended.signal })
      const away = members.filter(({ state, urls }) => state !== 'gone' && !urls.includes(this.#origin))
      // Try every node's preferred URL before any node's second URL.
      const most = Math.max(0, ...away.map(({ urls }) => urls.length))
      const urls = Array.from({ length: most }, (_, i) => away.flatMap(member => member.urls[i] ?? [])).flat()
      // Browsers block plain HTTP requests from an HTTPS page.
      others = [...new Set(urls)].filter(url => location.protocol !== 'https:' || url.startsWith('https:'))
      if (!this.#isAtOrigin) this.#transport.useUrls([this.#origin, ...others])
    } catch {
      // Keep the known URLs. Earlier versions do not have this route.
    }
  }

  #tell(): void {
    if (this.#waiting.length === 0) return
    const events = this.#waiting
    this.#waiting = []
    for (const heard of this.#heard) heard(events)
  }
}

/**
 * Lets hidden tabs release their event stream, because a browser allows only six connections per host across all tabs.
 * `again` resolves when the tab is visible. `signal` aborts once the tab has been hidden for a while.
 */
function seenPage(ended: AbortSignal): {
  readonly again: Promise<void>
  readonly signal: AbortSignal
  readonly end: () => void
} {
  const unseen = new AbortController()
  const signal = AbortSignal.any([ended, unseen.signal])
  const { promise: again, resolve } = Promise.withResolvers<void>()
  let timer: ReturnType<typeof setTimeout> | undefined
  const look = (): void => {
    clearTimeout(timer)
    if (document.visibilityState === 'visible') resolve()
    else timer = setTimeout(() => unseen.abort(), UNSEEN_MS)
  }
  document.addEventListener('visibilitychange', look)
  signal.addEventListener('abort', () => {
    clearTimeout(timer)
    document.removeEventListener('visibilitychange', look)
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
export function useSilence(): number | undefined {
  const mesh = useMesh()
  const [since, setSince] = useState(mesh.silentSince)
  useEffect(() => {
    setSince(mesh.silentSince)
    return mesh.onSilence(() => setSince(mesh.silentSince))
  }, [mesh])
  return since
}

/** Shows the "no response" banner for as long as `error` is a connectivity error. */
export function useAnswered(error: unknown): void {
  const mesh = useMesh()
  const isSilent = error !== undefined && isSilence(error)
  useEffect(() => (isSilent ? mesh.silent() : undefined), [mesh, isSilent])
}

/** Returns true for transient errors in which the node or its mesh did not respond. */
export function isSilence(error: unknown): boolean {
  return PASSING_THERE.has(errorOf(error).code)
}

interface Known<T> {
  readonly value: T
  readonly at: number
}

/**
 * An interval that disables polling and the cache, for data that the user edits. A refresh would disturb the edit, and
 * saving a cached value would restore stale data.
 */
export const ONCE = 2 ** 31 - 1

export interface Loaded<T> {
  /**
   * The last loaded value. It remains available during a reload or an error, and comes from the cache while
   * disconnected.
   */
  readonly value: T | undefined
  /** The time at which `value` was loaded. */
  readonly at: number | undefined
  readonly error: CarillonError | undefined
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
  isNews?: (event: MeshEvent) => boolean,
): Loaded<T> {
  const mesh = useMesh()
  const [answer, setAnswer] = useState<{ key: string; known?: Known<T>; error?: CarillonError }>({ key })
  const latest = useRef({ load, isNews })
  latest.current = { load, isNews }
  const again = useRef(() => {})
  useEffect(() => {
    const ended = new AbortController()
    let timer: ReturnType<typeof setTimeout> | undefined
    let isLoading = false
    let isAsked = false
    let askedAt = 0
    const next = (ms: number): void => {
      clearTimeout(timer)
      if (document.visibilityState === 'visible') timer = setTimeout(look, ms)
    }
    const look = async (): Promise<void> => {
      if (isLoading) {
        isAsked = true
        return
      }
      isLoading = true
      askedAt = Date.now()
      let pauseMs = everyMs
      try {
        const value = await latest.current.load(ended.signal)
        if (!ended.signal.aborted) setAnswer({ key, known: mesh.keep(key, value) })
      } catch (error) {
        pauseMs = Math.min(everyMs, SILENT_AGAIN_MS)
        if (!ended.signal.aborted)
          setAnswer(before => ({ ...(before.key === key ? before : { key }), error: errorOf(error) }))
      }
      isLoading = false
      if (ended.signal.aborted) return
      next(isAsked ? 500 : pauseMs)
      isAsked = false
    }
    again.current = () => void look()
    const seen = (): void => {
      if (document.visibilityState === 'visible') void look()
      else clearTimeout(timer)
    }
    document.addEventListener('visibilitychange', seen)
    const deaf = mesh.listen(events => {
      if (latest.current.isNews !== undefined && events.some(latest.current.isNews))
        next(Math.max(300, askedAt + everyMs / 5 - Date.now()))
    })
    void look()
    return () => {
      ended.abort()
      clearTimeout(timer)
      document.removeEventListener('visibilitychange', seen)
      deaf()
    }
  }, [mesh, key, everyMs])
  const { known, error } = answer.key === key ? answer : {}
  useAnswered(error)
  useSilence()
  const shown = known ?? (everyMs === ONCE ? undefined : mesh.recall<T>(key))
  return { value: shown?.value, at: shown?.at, error, again: () => again.current() }
}

export function errorOf(error: unknown): CarillonError {
  if (isCarillonError(error)) return error
  return new CarillonError('UNREACHABLE', error instanceof Error ? error.message : String(error))
}
