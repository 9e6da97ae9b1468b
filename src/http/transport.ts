/**
 * Requests to nodes of one mesh over `fetch` alone, which serverless functions and browsers have too. If a node gives no answer, or one
 * that says that it can't now, the same request goes to the next one. That is safe, since a change carries an Idempotency-Key: nodes
 * carry it out once. They remember it for a minute, so repetitions end before that. A change whose outcome was not known is the same
 * request when its user makes it again.
 */

import { REAL_TIME } from '../adapters/system/real-time.ts'
import { MADE_KEY } from '../api/contracts/constants.ts'
import { CarillonError, type ErrorCode, PASSING_THERE } from '../errors.ts'
import { backoffMs, sleep } from '../lib/try-again.ts'
import { invalid } from '../model/task/options/invalid-input.ts'
import type { Origin } from '../model/task/policy-text.ts'
import { ORIGIN_HEADER, type PROGRAM } from './contract.ts'
import { foreignError } from './foreign-answers.ts'

export interface TransportOptions {
  /** One node, or several of one mesh. */
  readonly url: string | readonly string[]
  readonly token?: string | undefined
  /** The time limit of one attempt, ms, in addition to the time that it asks the node to wait. */
  readonly timeoutMs: number
  /** No attempt begins later than so long after the first one, ms. Default: 0, a single attempt. */
  readonly repeatMs?: number | undefined
  readonly fetch?: typeof globalThis.fetch | undefined
}

export interface HttpRequest {
  readonly query?: Readonly<Record<string, string | number | boolean | undefined>>
  readonly body?: string
  readonly waitMs?: number
  readonly signal?: AbortSignal | undefined
  /** Of a change: without one it is made up. */
  readonly requestId?: string | undefined
  /** Who schedules. Left out by browsers: each header needs a permission of other nodes. */
  readonly origin?: Origin | typeof PROGRAM | undefined
  /** A change that takes no Idempotency-Key: it is not repeated. */
  readonly isOnce?: boolean
  /** Of a status besides 200 and 202 that is an answer too. */
  readonly alsoAnswers?: number
}

interface Refusal {
  readonly error: CarillonError
  /** Another node, or the same one later, may answer. */
  readonly isPassing: boolean
}

const TOKEN_PATTERN = /^[\x21-\x7e]+$/
const REQUEST_ID_PATTERN = /^[\x20-\x7e]{1,255}$/
/** How long a repeated call is the same request, ms: as long as nodes remember it. */
const SAME_MS = 60_000
/** Between two attempts once each node was asked, ms: it doubles from the first to the second. */
const PAUSES = { firstMs: 100, mostMs: 2000 }

export class Transport {
  readonly #options: TransportOptions
  #urls: readonly string[]
  readonly #token: string | undefined
  /** The node that answered last is asked first. */
  #at = 0
  /** By what they ask for: the keys of changes whose outcome is not known. */
  readonly #open = new Map<string, { readonly requestId: string; readonly madeAt: number }>()

  /** Throws INVALID for a token that can't be sent, and for no address. */
  constructor(options: TransportOptions) {
    // A token has no blanks, so a line break at its end is not part of it (RFC 6750, 2.1).
    const token = options.token?.trim()
    if (token !== undefined && !TOKEN_PATTERN.test(token)) {
      // fetch() would refuse it too, but show it in the error.
      throw new CarillonError(
        'INVALID',
        'The token is malformed (its value is not shown). Expected printable ASCII characters without spaces or line breaks.',
        { field: 'token' },
      )
    }
    const urls = typeof options.url === 'string' ? [options.url] : options.url
    if (urls.length === 0) throw invalid('url', urls, 'at least one node URL')
    this.#options = options
    this.#token = token
    this.#urls = urls.map(url => url.replace(/\/+$/, ''))
  }

  /** Nodes come and go: from now on these are asked, the one that answered last before the others. */
  useUrls(urls: readonly string[]): void {
    if (urls.length === 0) return
    const latest = this.#urls[this.#at]
    this.#urls = urls.map(url => url.replace(/\/+$/, ''))
    this.#at = Math.max(0, this.#urls.indexOf(latest ?? ''))
  }

  /** Of the node that is asked first. */
  get url(): string {
    return this.#urls[this.#at] as string
  }

  async request<T>(method: string, path: string, request: HttpRequest = {}): Promise<T> {
    const { signal, isOnce = false } = request
    const isChange = method !== 'GET' && !isOnce
    const what = `${method} ${path} ${request.body ?? ''}`
    const made = isChange && request.requestId === undefined ? this.#madeKey(what) : undefined
    const requestId = isChange ? (request.requestId ?? made?.requestId) : undefined
    if (requestId !== undefined && !REQUEST_ID_PATTERN.test(requestId))
      throw invalid('requestId', requestId, '1 to 255 printable ASCII characters')
    const until = Date.now() + (isOnce ? 0 : (this.#options.repeatMs ?? 0))
    for (let tries = 1; ; tries++) {
      const at = this.#at
      const answer = await this.#attempt<T>(method, path, request, requestId)
      if ('body' in answer) return answer.body
      const rounds = tries / this.#urls.length
      const pauseMs = Number.isInteger(rounds) ? backoffMs(PAUSES, rounds - 1, Math.random()) : 0
      if (!answer.isPassing) throw answer.error
      this.#passOver(at)
      if (Date.now() + pauseMs >= until) {
        if (made !== undefined) this.#open.set(what, made)
        throw answer.error
      }
      if (pauseMs > 0) await pause(pauseMs, signal)
    }
  }

  #madeKey(what: string): { readonly requestId: string; readonly madeAt: number } {
    const now = Date.now()
    for (const [each, { madeAt }] of this.#open) if (now - madeAt > SAME_MS) this.#open.delete(each)
    const made = this.#open.get(what) ?? { requestId: `${MADE_KEY}${crypto.randomUUID()}`, madeAt: now }
    this.#open.delete(what)
    return made
  }

  /** The body of an answer that goes on, of the first node that gives one. Rejects as `request` does. */
  async stream(path: string, request: HttpRequest): Promise<ReadableStream<Uint8Array>> {
    const { signal } = request
    for (let tries = 1; ; tries++) {
      const at = this.#at
      const url = this.url
      const late = new AbortController()
      const timer = setTimeout(() => late.abort(), this.#options.timeoutMs)
      let refusal: Refusal
      try {
        const response = await this.#fetch('GET', path, request, undefined, late.signal)
        const { body, status, headers } = response
        const isStream = headers.get('content-type')?.startsWith('text/event-stream') === true
        if (status === 200 && isStream && body !== null) return body
        const answer = answerOf(url, status, await response.text(), undefined)
        refusal =
          'error' in answer
            ? answer
            : {
                isPassing: false,
                error: unreachable(`${url} did not return an event stream. Check the URL.`),
              }
      } catch (error) {
        if (signal?.aborted === true) throw aborted(signal)
        refusal = { isPassing: true, error: unreachable(`Cannot reach ${url}: ${reasonOf(error)}`, error) }
      } finally {
        clearTimeout(timer)
      }
      if (!refusal.isPassing) throw refusal.error
      this.#passOver(at)
      if (tries >= this.#urls.length) throw refusal.error
    }
  }

  /** The next node is asked from now on, unless another call has found that out already. */
  #passOver(at: number): void {
    if (this.#at === at) this.#at = (at + 1) % this.#urls.length
  }

  #fetch(
    method: string,
    path: string,
    { query = {}, body, signal, origin }: HttpRequest,
    requestId: string | undefined,
    over: AbortSignal,
  ): Promise<Response> {
    const { fetch = globalThis.fetch } = this.#options
    const params = new URLSearchParams()
    for (const [name, value] of Object.entries(query))
      if (value !== undefined) params.set(name, String(value))
    const search = params.toString()
    return fetch(`${this.#urls[this.#at]}${path}${search === '' ? '' : `?${search}`}`, {
      method,
      signal: signal === undefined ? over : AbortSignal.any([signal, over]),
      // Followed, a redirect would send the token to another server.
      redirect: 'manual',
      headers: {
        ...(this.#token === undefined ? {} : { authorization: `Bearer ${this.#token}` }),
        ...(body === undefined ? {} : { 'content-type': 'application/json' }),
        ...(requestId === undefined ? {} : { 'idempotency-key': requestId }),
        ...(origin === undefined ? {} : { [ORIGIN_HEADER]: origin }),
      },
      ...(body === undefined ? {} : { body }),
    })
  }

  async #attempt<T>(
    method: string,
    path: string,
    request: HttpRequest,
    requestId: string | undefined,
  ): Promise<{ readonly body: T } | Refusal> {
    const { waitMs = 0, signal, alsoAnswers } = request
    const url = this.#urls[this.#at] as string
    const { timeoutMs } = this.#options
    const over = AbortSignal.timeout(timeoutMs + waitMs)
    let status: number
    let text: string
    try {
      const response = await this.#fetch(method, path, request, requestId, over)
      status = response.status
      text = await response.text()
    } catch (error) {
      if (signal?.aborted === true) throw aborted(signal)
      const why = over.aborted ? `no response within ${timeoutMs} ms` : reasonOf(error)
      return { isPassing: true, error: unreachable(`Cannot reach ${url}: ${why}`, error) }
    }
    if (status === 0 || (status >= 300 && status < 400))
      return {
        isPassing: false,
        error: unreachable(
          `Cannot reach ${url}: it responded with a redirect. Redirects are not followed, to protect the token. Use the final URL.`,
        ),
      }
    return answerOf<T>(url, status, text, alsoAnswers)
  }
}

function answerOf<T>(
  url: string,
  status: number,
  text: string,
  alsoAnswers: number | undefined,
): { readonly body: T } | Refusal {
  let body: { error?: { code?: unknown; message?: unknown; field?: string } } | null
  try {
    body = JSON.parse(text)
  } catch {
    body = null
  }
  const { code, message, field } = body?.error ?? {}
  if (typeof code === 'string' && typeof message === 'string') {
    const error = new CarillonError(code as ErrorCode, message, { field })
    return { error, isPassing: PASSING_THERE.has(code) }
  }
  if (status === 200 || status === 202 || status === alsoAnswers) {
    if (typeof body === 'object' && body !== null) return { body: body as T }
  }
  return {
    // A proxy before the node answers so while that is away.
    isPassing: status === 429 || status >= 500,
    error: foreignError(url, status),
  }
}

function unreachable(message: string, cause?: unknown): CarillonError {
  return new CarillonError('UNREACHABLE', message, { cause })
}

function aborted(signal: AbortSignal): CarillonError {
  const message = 'The call was cancelled by its AbortSignal. The operation may still have taken effect.'
  return new CarillonError('ABORTED', message, { cause: signal.reason })
}

/** Resolves after that time. Rejects with ABORTED. */
export async function pause(ms: number, signal: AbortSignal | undefined): Promise<void> {
  await sleep(REAL_TIME, ms, signal)
  if (signal?.aborted === true) throw aborted(signal)
}

const REASONS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused. Is the node running?',
  ECONNRESET: 'the connection was closed unexpectedly',
  UND_ERR_SOCKET: 'the connection was closed unexpectedly',
  ENOTFOUND: 'the host name was not found',
  EAI_AGAIN: 'the DNS lookup failed',
  EHOSTUNREACH: 'the host is unreachable',
  ENETUNREACH: 'the network is unreachable',
  ERR_INVALID_URL: 'the URL is invalid',
}

function reasonOf(error: unknown): string {
  let cause: unknown = error
  while (cause instanceof Error && cause.cause instanceof Error) cause = cause.cause
  const { code = '', message = '' } = cause as { code?: string; message?: string }
  if (/^HPE_/.test(code) || /does not match the HTTP/.test(message)) return 'the response is not valid HTTP'
  return REASONS[code] ?? (message === '' ? String(error) : message)
}
