/** The mesh as the page calls it: the client of the HTTP API, pages of tasks, and the events of the mesh for all views together. */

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
/** Who looks at the page wants to know soon that nobody answers. */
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

/** What was loaded by views that are closed: so many, the latest. */
const KNOWN_MAX = 30
/** Looked at so soon again while there is no answer. */
const SILENT_AGAIN_MS = 3000
/** Where the other nodes are called: also who signs in anew may need them. */
let others: readonly string[] = []

export class Mesh {
  readonly calls: HttpClient
  readonly #origin: string
  /** Its one address leads to whichever instance is there. */
  readonly #isInApp: boolean
  readonly #transport: Transport
  readonly #heard = new Set<(events: readonly MeshEvent[]) => void>()
  readonly #ended = new AbortController()
  readonly #known = new Map<string, Known<unknown>>()
  /** Who asks, and gets no answer. */
  readonly #unanswered = new Set<object>()
  #answeredAt = Date.now()
  /** Since when somebody gets no answer; undefined: all do. */
  silentSince: number | undefined
  readonly #toldOfSilence = new Set<() => void>()
  #isAtOrigin = false
  #waiting: MeshEvent[] = []

  /** Throws INVALID for a text that is no token. Without one the app has let its user in. */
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

  /** The address of the node that answers: another one once that which served the page is gone. */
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

  /** Ended runs of all tasks, newest first. */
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

  /** Of each handler and hour, also of runs that are not kept one by one. */
  async counts(period: Readonly<Record<string, string>>, signal: AbortSignal): Promise<readonly RunCount[]> {
    const request = { query: period, signal }
    return (await this.#transport.request<{ counts: RunCount[] }>('GET', '/v1/runs/counts', request)).counts
  }

  /** While there is no answer: what was last loaded by that key, also by a view that was closed since. */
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

  /** A view gets no answer, until the returned function is called. */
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

  /** Events in the batches in which the page draws them. */
  listen(heard: (events: readonly MeshEvent[]) => void): () => void {
    this.#heard.add(heard)
    return () => this.#heard.delete(heard)
  }

  /** Watches until `stop()`, whatever becomes of the node. */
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
        // A node of an earlier version has no events.
        if (isCarillonError(error, 'NOT_FOUND')) return
      }
      // Views look again for what they have missed.
      this.#waiting.push({ type: 'gap', count: 0, at: Date.now(), node: '' })
      const isCut = !seen.signal.aborted
      seen.end()
      if (isCut) await new Promise(resolve => setTimeout(resolve, AGAIN_MS))
    }
  }

  stop(): void {
    this.#ended.abort()
  }

  /** The other nodes do not take this token. */
  stayAtOrigin(): void {
    this.#isAtOrigin = true
    this.#transport.useUrls([this.#origin])
  }

  /** Learns where the other nodes are called while one answers: later it may be too late to ask. */
  async #findOthers(): Promise<void> {
    if (this.#isInApp) return
    try {
      const members = await this.calls.members({ signal: this.#ended.signal })
      const away = members.filter(({ state, urls }) => state !== 'gone' && !urls.includes(this.#origin))
      // The likeliest address of each comes before the second one of any.
      const most = Math.max(0, ...away.map(({ urls }) => urls.length))
      const urls = Array.from({ length: most }, (_, i) => away.flatMap(member => member.urls[i] ?? [])).flat()
      // A page that came by TLS may call nobody without.
      others = [...new Set(urls)].filter(url => location.protocol !== 'https:' || url.startsWith('https:'))
      if (!this.#isAtOrigin) this.#transport.useUrls([this.#origin, ...others])
    } catch {
      // A node of an earlier version does not know; those that are known stay.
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
 * A browser has six connections to a node for all tabs together, and a stream of events takes one: tabs that nobody sees give theirs back.
 * `again` resolves when the page is seen; `signal` is aborted once it has not been for a while.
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

/** Since when there is no answer; undefined: all is answered. */
export function useSilence(): number | undefined {
  const mesh = useMesh()
  const [since, setSince] = useState(mesh.silentSince)
  useEffect(() => {
    setSince(mesh.silentSince)
    return mesh.onSilence(() => setSince(mesh.silentSince))
  }, [mesh])
  return since
}

/** Has the frame say that this view gets no answer, while that is so. */
export function useAnswered(error: unknown): void {
  const mesh = useMesh()
  const isSilent = error !== undefined && isSilence(error)
  useEffect(() => (isSilent ? mesh.silent() : undefined), [mesh, isSilent])
}

/** The node or its mesh gave no answer, which may pass; other errors are answers. */
export function isSilence(error: unknown): boolean {
  return PASSING_THERE.has(errorOf(error).code)
}

interface Known<T> {
  readonly value: T
  readonly at: number
}

/** For what somebody edits: it is not replaced while they write, and never one from before, which they would put back. */
export const ONCE = 2 ** 31 - 1

export interface Loaded<T> {
  /** That of the last answer, also while the next one is awaited or fails, and where a view is opened again while there is none. */
  readonly value: T | undefined
  /** When it was loaded. */
  readonly at: number | undefined
  readonly error: CarillonError | undefined
  readonly again: () => void
}

/**
 * What `load` gives: now, each `everyMs` while the page is visible, and soon after an event of the mesh for which `isNews` holds. `key`
 * says what is loaded; with another one the value begins anew.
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
