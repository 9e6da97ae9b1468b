/**
 * Sends requests to the nodes of a mesh using only `fetch`, so it works in browsers and serverless functions. After a
 * timeout or a transient error, the request fails over to the next node.
 *
 * Retries are safe because writes carry an Idempotency-Key, which nodes remember for a minute. If the user repeats a
 * write whose outcome is unknown, the same key is reused.
 */

import { REAL_TIME } from '../adapters/system/real-time.ts'
import { AUTO_KEY_PREFIX } from '../api/contracts/constants.ts'
import { CarillonError, type ErrorCode, TRANSIENT_REMOTE_CODES } from '../errors.ts'
import { backoffMs, sleep } from '../lib/time/try-again.ts'
import { invalid } from '../model/task/options/invalid-input.ts'
import type { Origin } from '../model/task/policy/policy-text.ts'
import { ORIGIN_HEADER, type PROGRAM_ORIGIN } from './contract.ts'
import { nonCarillonResponseError } from './foreign-responses.ts'

export interface TransportOptions {
  /** The URL of one node, or the URLs of several nodes in the same mesh. */
  readonly url: string | readonly string[]
  readonly token?: string | undefined
  /** The timeout of one attempt, in addition to the request's long-poll time. */
  readonly timeoutMs: number
  /** How long to keep retrying, measured from the first attempt. The default of 0 disables retries. */
  readonly repeatMs?: number | undefined
  readonly fetch?: typeof globalThis.fetch | undefined
}

export interface HttpRequest {
  readonly query?: Readonly<Record<string, string | number | boolean | undefined>>
  readonly body?: string
  readonly waitMs?: number
  readonly signal?: AbortSignal | undefined
  /** The Idempotency-Key of a write. Generated if omitted. */
  readonly requestId?: string | undefined
  /** What is scheduling the task. Browsers omit this, because other nodes would have to allow the header in CORS. */
  readonly origin?: Origin | typeof PROGRAM_ORIGIN | undefined
  /** Disables retries, for a write that does not support an Idempotency-Key. */
  readonly isOnce?: boolean
  /** An HTTP status that counts as success in addition to 200 and 202. */
  readonly acceptStatus?: number
}

interface FailedRequest {
  readonly error: CarillonError
  /** True if a retry may succeed, on this node or another. */
  readonly isTransient: boolean
}

const TOKEN_PATTERN = /^[\x21-\x7e]+$/
const REQUEST_ID_PATTERN = /^[\x20-\x7e]{1,255}$/
/**
 * If the user repeats a write whose outcome is unknown within this time, the write reuses its idempotency key. Nodes
 * deduplicate requests for the same time.
 */
const IDEMPOTENCY_KEY_REUSE_MS = 60_000
/** The exponential backoff that applies after every node has been tried. */
const RETRY_BACKOFF = { firstMs: 100, maxMs: 2000 }

export class Transport {
  readonly #options: TransportOptions
  #urls: readonly string[]
  readonly #token: string | undefined
  /** The index of the URL to try first, which is the last node that responded. */
  #urlIndex = 0
  /** The idempotency keys of writes with an unknown outcome, by method, path and body. */
  readonly #unresolvedWrites = new Map<string, { readonly requestId: string; readonly madeAt: number }>()

  /** Throws INVALID for a malformed token or an empty list of URLs. */
  constructor(options: TransportOptions) {
    // Trimming is safe, because a bearer token cannot contain whitespace (RFC 6750, section 2.1).
    const token = options.token?.trim()
    if (token !== undefined && !TOKEN_PATTERN.test(token)) {
      // fetch() would also reject the token, but would reveal it in the error message.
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

  /** Replaces the node URLs. The current node stays preferred if it is still listed. */
  useUrls(urls: readonly string[]): void {
    if (urls.length === 0) return
    const latest = this.#urls[this.#urlIndex]
    this.#urls = urls.map(url => url.replace(/\/+$/, ''))
    this.#urlIndex = Math.max(0, this.#urls.indexOf(latest ?? ''))
  }

  /** The URL of the node that is tried first. */
  get url(): string {
    return this.#urls[this.#urlIndex] as string
  }

  async request<T>(method: string, path: string, request: HttpRequest = {}): Promise<T> {
    const { signal, isOnce = false } = request
    const isChange = method !== 'GET' && !isOnce
    const fingerprint = `${method} ${path} ${request.body ?? ''}`
    const autoKey =
      isChange && request.requestId === undefined ? this.#idempotencyKeyFor(fingerprint) : undefined
    const requestId = isChange ? (request.requestId ?? autoKey?.requestId) : undefined
    if (requestId !== undefined && !REQUEST_ID_PATTERN.test(requestId))
      throw invalid('requestId', requestId, '1 to 255 printable ASCII characters')
    const until = Date.now() + (isOnce ? 0 : (this.#options.repeatMs ?? 0))
    const failUnresolved = (error: unknown): never => {
      if (autoKey !== undefined) this.#unresolvedWrites.set(fingerprint, autoKey)
      throw error
    }
    for (let tries = 1; ; tries++) {
      const at = this.#urlIndex
      const answer = await this.#sendOnce<T>(method, path, request, requestId).catch(failUnresolved)
      if ('body' in answer) return answer.body
      const rounds = tries / this.#urls.length
      const pauseMs = Number.isInteger(rounds) ? backoffMs(RETRY_BACKOFF, rounds - 1, Math.random()) : 0
      if (!answer.isTransient) throw answer.error
      this.#failOver(at)
      if (Date.now() + pauseMs >= until) failUnresolved(answer.error)
      if (pauseMs > 0) await pause(pauseMs, signal).catch(failUnresolved)
    }
  }

  #idempotencyKeyFor(fingerprint: string): { readonly requestId: string; readonly madeAt: number } {
    const now = Date.now()
    for (const [each, { madeAt }] of this.#unresolvedWrites)
      if (now - madeAt > IDEMPOTENCY_KEY_REUSE_MS) this.#unresolvedWrites.delete(each)
    const autoKey = this.#unresolvedWrites.get(fingerprint) ?? {
      requestId: generateRequestId(),
      madeAt: now,
    }
    this.#unresolvedWrites.delete(fingerprint)
    return autoKey
  }

  /** Opens an event stream on the first node that provides one. Rejects with the same errors as `request`. */
  async stream(path: string, request: HttpRequest): Promise<ReadableStream<Uint8Array>> {
    const { signal } = request
    for (let tries = 1; ; tries++) {
      const at = this.#urlIndex
      const url = this.url
      const timeout = new AbortController()
      const timer = setTimeout(() => timeout.abort(), this.#options.timeoutMs)
      let failure: FailedRequest
      try {
        const response = await this.#fetch('GET', path, request, undefined, timeout.signal)
        const { body, status, headers } = response
        const isStream = headers.get('content-type')?.startsWith('text/event-stream') === true
        if (status === 200 && isStream && body !== null) return body
        const answer = parseResponse(url, status, await response.text(), undefined)
        failure =
          'error' in answer
            ? answer
            : {
                isTransient: false,
                error: unreachable(`${url} did not return an event stream. Check the URL.`),
              }
      } catch (error) {
        if (signal?.aborted === true) throw aborted(signal)
        failure = {
          isTransient: true,
          error: unreachable(`Cannot reach ${url}: ${describeNetworkError(error)}`, error),
        }
      } finally {
        clearTimeout(timer)
      }
      if (!failure.isTransient) throw failure.error
      this.#failOver(at)
      if (tries >= this.#urls.length) throw failure.error
    }
  }

  /** Switches to the next node, unless a concurrent call has already switched. */
  #failOver(at: number): void {
    if (this.#urlIndex === at) this.#urlIndex = (at + 1) % this.#urls.length
  }

  #fetch(
    method: string,
    path: string,
    { query = {}, body, signal, origin }: HttpRequest,
    requestId: string | undefined,
    timeoutSignal: AbortSignal,
  ): Promise<Response> {
    const { fetch = globalThis.fetch } = this.#options
    const params = new URLSearchParams()
    for (const [name, value] of Object.entries(query))
      if (value !== undefined) params.set(name, String(value))
    const search = params.toString()
    return fetch(`${this.#urls[this.#urlIndex]}${path}${search === '' ? '' : `?${search}`}`, {
      method,
      signal: signal === undefined ? timeoutSignal : AbortSignal.any([signal, timeoutSignal]),
      // Following a redirect could send the token to another server.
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

  async #sendOnce<T>(
    method: string,
    path: string,
    request: HttpRequest,
    requestId: string | undefined,
  ): Promise<{ readonly body: T } | FailedRequest> {
    const { waitMs = 0, signal, acceptStatus } = request
    const url = this.#urls[this.#urlIndex] as string
    const { timeoutMs } = this.#options
    const timeoutSignal = AbortSignal.timeout(timeoutMs + waitMs)
    let status: number
    let text: string
    try {
      const response = await this.#fetch(method, path, request, requestId, timeoutSignal)
      status = response.status
      text = await response.text()
    } catch (error) {
      if (signal?.aborted === true) throw aborted(signal)
      const why = timeoutSignal.aborted ? `no response within ${timeoutMs} ms` : describeNetworkError(error)
      return { isTransient: true, error: unreachable(`Cannot reach ${url}: ${why}`, error) }
    }
    if (status === 0 || (status >= 300 && status < 400))
      return {
        isTransient: false,
        error: unreachable(
          `Cannot reach ${url}: it responded with a redirect. Redirects are not followed, to protect the token. Use the final URL.`,
        ),
      }
    return parseResponse<T>(url, status, text, acceptStatus)
  }
}

/** The prefix shows the node that this client generated the key and serialised the body. */
export function generateRequestId(): string {
  return `${AUTO_KEY_PREFIX}${crypto.randomUUID()}`
}

function parseResponse<T>(
  url: string,
  status: number,
  text: string,
  acceptStatus: number | undefined,
): { readonly body: T } | FailedRequest {
  let body: { error?: { code?: unknown; message?: unknown; field?: string } } | null
  try {
    body = JSON.parse(text)
  } catch {
    body = null
  }
  const { code, message, field } = body?.error ?? {}
  if (typeof code === 'string' && typeof message === 'string') {
    const error = new CarillonError(code as ErrorCode, message, { field })
    return { error, isTransient: TRANSIENT_REMOTE_CODES.has(code) }
  }
  if (status === 200 || status === 202 || status === acceptStatus) {
    if (typeof body === 'object' && body !== null) return { body: body as T }
  }
  return {
    // A proxy returns these statuses while it is rate limiting or the node is down.
    isTransient: status === 429 || status >= 500,
    error: nonCarillonResponseError(url, status),
  }
}

function unreachable(message: string, cause?: unknown): CarillonError {
  return new CarillonError('UNREACHABLE', message, { cause })
}

function aborted(signal: AbortSignal): CarillonError {
  const message = 'The call was cancelled by its AbortSignal. The operation may still have taken effect.'
  return new CarillonError('ABORTED', message, { cause: signal.reason })
}

/** Sleeps for `ms`. Rejects with ABORTED if the signal aborts. */
export async function pause(ms: number, signal: AbortSignal | undefined): Promise<void> {
  await sleep(REAL_TIME, ms, signal)
  if (signal?.aborted === true) throw aborted(signal)
}

const NETWORK_ERROR_TEXTS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused. Is the node running?',
  ECONNRESET: 'the connection was closed unexpectedly',
  UND_ERR_SOCKET: 'the connection was closed unexpectedly',
  ENOTFOUND: 'the host name was not found',
  EAI_AGAIN: 'the DNS lookup failed',
  EHOSTUNREACH: 'the host is unreachable',
  ENETUNREACH: 'the network is unreachable',
  ERR_INVALID_URL: 'the URL is invalid',
}

function describeNetworkError(error: unknown): string {
  let cause: unknown = error
  while (cause instanceof Error && cause.cause instanceof Error) cause = cause.cause
  const { code = '', message = '' } = cause as { code?: string; message?: string }
  if (/^HPE_/.test(code) || /does not match the HTTP/.test(message)) return 'the response is not valid HTTP'
  return NETWORK_ERROR_TEXTS[code] ?? (message === '' ? String(error) : message)
}
