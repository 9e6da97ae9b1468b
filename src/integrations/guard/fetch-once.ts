/**
 * Implements `fetchOnce()`. Every attempt of a run sends the same Idempotency-Key header, as defined by the IETF draft
 * and used by many payment APIs.
 *
 * Within an attempt, a request is retried if its outcome is unknown, if an earlier request with the key is in flight
 * (409), or if the server asks for a retry (429 or 503). Any other response is returned to the handler.
 */

import { REAL_TIME } from '../../adapters/system/real-time.ts'
import { parseRetryAfter } from '../../api/limits/retry-after.ts'
import { scopedKeyOf } from '../../lib/effect-scope.ts'
import { reportTooManyRequests, retryPermitOf } from '../../lib/retry-permit.ts'
import { backoffMs, sleep } from '../../lib/time/try-again.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import type { Duration } from '../../model/task/options/options.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import { effectKey, encodeFence, type KeyedRun } from './fence.ts'

/** Options for {@link fetchOnce}, in addition to the standard `fetch` options. */
export interface FetchOnceOptions extends RequestInit {
  /** A name that is added to the idempotency key. Required if a run sends several different requests. */
  readonly name?: string | undefined
  /**
   * Allows several steps or loop items to send the same request with one key, so that only the first takes effect.
   * @default false
   */
  readonly shared?: boolean | undefined
  /**
   * Whether the server supports the `Idempotency-Key` header. If `false`, a request is retried only if the
   * server certainly did not process it, or if the method is idempotent, such as PUT.
   * @default true
   */
  readonly keyed?: boolean | undefined
  /**
   * How long to wait for the response headers of each request.
   * @default '30s'
   */
  readonly timeout?: Duration | undefined
  /**
   * How long to keep retrying a failed request, measured from the first request. Pass 0 to disable retries.
   * @default '1m'
   */
  readonly repeatFor?: Duration | undefined
  /**
   * A custom `fetch` implementation.
   * @default globalThis.fetch
   */
  readonly fetch?: typeof globalThis.fetch | undefined
}

/**
 * The first argument of `fetchOnce()`: the `run` that a handler receives, or the context that a `run.step()`
 * callback receives.
 */
interface SendingRun extends KeyedRun {
  /** Aborts the HTTP request, for example when the run is cancelled or times out. */
  readonly signal: AbortSignal
  /** The run's fencing token, if any, which is sent in the `Fencing-Token` header. */
  readonly fence?: string | undefined
}

const IDEMPOTENT_METHODS = new Set(['GET', 'HEAD', 'OPTIONS', 'PUT', 'DELETE'])
/** These statuses mean that the server did not process the request. */
const NOT_PROCESSED_STATUSES = new Set([425, 429, 503])
/** With these statuses, a proxy may have lost either the request or the response. */
const UNKNOWN_OUTCOME_STATUSES = new Set([408, 502, 504])
/** On a server that supports idempotency keys, 409 means that an earlier request with the key is in flight. */
const IN_FLIGHT_STATUS = 409
/** These error codes mean that no connection was made, so the request was not sent. */
const CONNECT_ERROR_CODES =
  /^(?:ECONNREFUSED|ENOTFOUND|EAI_AGAIN|EHOSTUNREACH|ENETUNREACH|UND_ERR_CONNECT_TIMEOUT)$/
/** A loop uses a key for each item, so only an attempt's latest requests are remembered. */
const REMEMBERED_REQUESTS_MAX = 10_000
const RETRY_BACKOFF = { firstMs: 200, maxMs: 10_000 }

/** Each attempt's request hashes by idempotency key, to detect different requests that share a key. */
const sentRequests = new WeakMap<object, Map<string, string>>()

/**
 * Calls `fetch` with the run's idempotency key in the `Idempotency-Key` header, so that the server can
 * deduplicate retries. If the run has a fencing token, the token is sent as `Fencing-Token`. Headers that you
 * set yourself take precedence, and `run.signal` aborts the request.
 *
 * The request is retried after network errors, timeouts and the statuses 408, 409, 425, 429, 502, 503 and
 * 504. Retries honour `Retry-After`. When `repeatFor` has passed, the last response is returned or the last
 * network error is thrown. Each retry counts against the rate limit of the step, or else of the handler.
 * A 429 response pauses that limit in the whole mesh.
 * @example
 * ```ts
 * const response = await fetchOnce(run, 'https://bank.example/charges', {
 *   method: 'POST',
 *   body: JSON.stringify(run.payload),
 * })
 * if (!response.ok) throw new Error(`The charge failed with HTTP ${response.status}.`)
 * ```
 */
export async function fetchOnce(
  run: SendingRun,
  url: string | URL,
  options: FetchOnceOptions = {},
): Promise<Response> {
  const {
    name,
    shared,
    keyed = true,
    timeout = '30s',
    repeatFor = '1m',
    fetch = globalThis.fetch,
    ...init
  } = options
  const timeoutMs = parseDuration(timeout, 'timeout')
  const until = Date.now() + parseDuration(repeatFor, 'repeatFor')
  const signal = init.signal ? AbortSignal.any([run.signal, init.signal]) : run.signal
  signal.throwIfAborted()
  const request = await prepareRequest(run, name, shared === true, new Request(url, init))
  const isRepeatable = keyed || IDEMPOTENT_METHODS.has(request.method)
  for (let tries = 1; ; tries++) {
    const permit = tries === 1 ? undefined : await retryPermitOf(run, signal)
    permit?.begin()
    const { response, error } = await attempt(fetch, String(url), { ...init, ...request }, signal, timeoutMs)
    const retryAfterMs = parseRetryAfter(response?.headers.get('retry-after'), Date.now())
    if (response?.status === 429) reportTooManyRequests(run, retryAfterMs)
    permit?.release()
    signal.throwIfAborted()
    const shouldRetry =
      response === undefined
        ? isRepeatable || isUnsent(error)
        : NOT_PROCESSED_STATUSES.has(response.status) ||
          (isRepeatable && UNKNOWN_OUTCOME_STATUSES.has(response.status)) ||
          (keyed && response.status === IN_FLIGHT_STATUS)
    const pauseMs = Math.max(backoffMs(RETRY_BACKOFF, tries - 1, Math.random()), retryAfterMs ?? 0)
    if (!shouldRetry || Date.now() + pauseMs >= until) {
      if (response === undefined) throw error
      return response
    }
    await response?.body?.cancel()
    await sleep(REAL_TIME, pauseMs, signal)
    signal.throwIfAborted()
  }
}

/**
 * Buffers the body so that retries send identical bytes. Multipart boundaries are random, and streams can be read only
 * once.
 */
async function prepareRequest(
  run: SendingRun,
  name: string | undefined,
  isShared: boolean,
  request: Request,
): Promise<{
  readonly method: string
  readonly headers: Headers
  readonly body: Uint8Array<ArrayBuffer> | null
}> {
  const { method, headers } = request
  // The key is computed before the first await, while the caller's loop item is still current.
  if (!headers.has('idempotency-key'))
    headers.set(
      'idempotency-key',
      effectKey(scopedKeyOf(run, name, isShared, method === 'GET' || method === 'HEAD'), name),
    )
  const body = request.body === null ? null : new Uint8Array(await request.arrayBuffer())
  if (run.fence !== undefined && !headers.has('fencing-token')) headers.set('fencing-token', encodeFence(run))
  const known = sentRequests.get(run) ?? new Map<string, string>()
  sentRequests.set(run, known)
  const fingerprint = hashText(`${method} ${request.url} ${Buffer.from(body ?? []).toString('base64')}`)
  const given = headers.get('idempotency-key') as string
  if ((known.get(given) ?? fingerprint) !== fingerprint)
    throw invalid(
      'name',
      undefined,
      'a distinct name for each request of a run, because a different request already used this idempotency key',
    )
  known.set(given, fingerprint)
  if (known.size > REMEMBERED_REQUESTS_MAX) known.delete(known.keys().next().value as string)
  return { method, headers, body }
}

/** Sends one request. The timeout covers only the response headers, so a large body may take longer. */
async function attempt(
  fetch: typeof globalThis.fetch,
  url: string,
  init: RequestInit,
  signal: AbortSignal,
  timeoutMs: number,
): Promise<{ readonly response?: Response; readonly error?: unknown }> {
  const deadline = new AbortController()
  const timer = setTimeout(
    () =>
      deadline.abort(new DOMException(`The server did not respond within ${timeoutMs} ms.`, 'TimeoutError')),
    timeoutMs,
  )
  try {
    return { response: await fetch(url, { ...init, signal: AbortSignal.any([signal, deadline.signal]) }) }
  } catch (error) {
    return { error }
  } finally {
    clearTimeout(timer)
  }
}

function isUnsent(error: unknown): boolean {
  const cause = error instanceof Error ? (error.cause as { code?: unknown } | undefined) : undefined
  return CONNECT_ERROR_CODES.test(String(cause?.code))
}
